//! Decides what is wrong with a cluster, and says what to do. The console and `dohle status` share these findings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use dohle_balancer::Racks;
use dohle_model::{BrokerId, TopicName};
use dohle_seams::reserve_bytes;

use super::{
    BrokerCondition, BrokerDown, BrokerRequirement, ClusterHealth, HiddenPart, Liveness, LogDirDescription,
    MirrorFinding, OpenTransaction, PartitionHealth, QuorumInfo, TieringFinding, counted,
};
use crate::cluster::Node;
use crate::fetcher::PartitionName;

/// The number of partitions or transactions that a finding names.
const NAMED_MAX: usize = 5;
/// A controller that has been silent for longer is reported. It normally answers many times a second.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// A problem of a cluster. It is displayed as one line without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// A registered broker is fenced, or does not answer while no controller is active.
    BrokerDown {
        /// Its id.
        broker: i32,
        /// How that shows.
        reason: String,
    },
    /// These brokers do not answer this client, but no controller has fenced them.
    BrokersUnreachable {
        /// Their ids.
        brokers: Vec<i32>,
        /// How that shows at the first one.
        reason: String,
    },
    /// A broker is up, but has not described all its log directories, groups and settings.
    ReportMissing {
        /// Its id.
        broker: i32,
        /// The error of the request.
        reason: String,
    },
    /// A log directory is offline.
    DirectoryFailed {
        /// The id of its broker.
        broker: i32,
        /// Its path.
        path: String,
    },
    /// The disk of a log directory has less than its reserve free.
    DiskAlmostFull {
        /// The id of its broker.
        broker: i32,
        /// The path of the log directory.
        path: String,
    },
    /// No controller leads the metadata quorum.
    NoActiveController {
        /// Why the quorum cannot be described, if it cannot.
        error: Option<String>,
    },
    /// The active controller does not hear from this voter.
    ControllerSilent(ControllerState),
    /// These partitions have no leader.
    NoLeader(AffectedPartitions),
    /// These partitions have fewer in-sync replicas than `min.insync.replicas`.
    UnderMinIsr(AffectedPartitions),
    /// These partitions have enough in-sync replicas, but not all.
    UnderReplicated(AffectedPartitions),
    /// The loss of one rack would leave these partitions fewer replicas than `min.insync.replicas`, although other
    /// brokers would not.
    BadlySpread(AffectedPartitions),
    /// The coordinators of these transactions cannot finish their commit or abort.
    TransactionsStuck(Vec<OpenTransaction>),
    /// The dead-letter topic of a share group would lose letters, or the records in them.
    WrongDeadLetterTopic {
        /// The id of the group, which may not exist yet.
        group: String,
        /// What is wrong with which topic.
        reason: String,
    },
    /// Something is wrong with tiered storage.
    Tiering(TieringFinding),
    /// Something is wrong with a mirror.
    Mirror(MirrorFinding),
    /// Something needs more brokers than are up.
    TooFewBrokers {
        /// What needs them.
        requirement: BrokerRequirement,
        /// The number of brokers that are up.
        up: usize,
    },
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It is not known whether all is well.
    Unknown,
    /// Clients still work, but the cluster survives fewer failures than planned.
    Warning,
    /// Some requests of clients fail.
    Critical,
}

/// The partitions with the same problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedPartitions {
    /// Their number, at least 1.
    pub count: usize,
    /// The first five.
    pub first: Vec<PartitionName>,
}

/// A voter of the metadata quorum, compared with its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerState {
    /// Its id.
    pub id: i32,
    /// Whether it leads.
    pub is_active: bool,
    /// The number of entries of the metadata log that it lacks.
    pub entries_behind: i64,
    /// The time since the active controller last heard from it. `None` if it has not since it became active.
    pub silence: Option<Duration>,
}

/// The number of partitions on a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The partitions that it leads.
    pub leaders: usize,
    /// The partitions of which it has a replica.
    pub replicas: usize,
    /// Those of its replicas that are not in sync.
    pub out_of_sync: usize,
}

impl Finding {
    /// Whether clients are affected.
    #[must_use]
    pub fn severity(&self) -> Severity {
        match self {
            Self::BrokersUnreachable { .. } | Self::ReportMissing { .. } => Severity::Unknown,
            Self::BrokerDown { .. }
            | Self::DirectoryFailed { .. }
            | Self::ControllerSilent(_)
            | Self::UnderReplicated(_)
            | Self::BadlySpread(_)
            | Self::WrongDeadLetterTopic { .. } => Severity::Warning,
            Self::DiskAlmostFull { .. }
            | Self::NoActiveController { .. }
            | Self::NoLeader(_)
            | Self::UnderMinIsr(_)
            | Self::TransactionsStuck(_)
            | Self::TooFewBrokers { .. } => Severity::Critical,
            Self::Tiering(finding) => finding.severity(),
            Self::Mirror(finding) => finding.severity(),
        }
    }

    /// What an operator can do, in whole sentences.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match self {
            Self::BrokerDown { .. } => {
                "Read its log, and start it again. If it is gone for good, move its replicas and unregister it."
            }
            Self::BrokersUnreachable { .. } => {
                "The controller fences a dead broker within seconds. If this lasts, check the way from here: the \
                 advertised address, the network, and the login, with Kerberos also each KDC."
            }
            Self::ReportMissing { .. } => {
                "Its coordinators may be loading, or lack replicas. If this lasts, read its log."
            }
            Self::DirectoryFailed { .. } => "Repair or replace the disk, and restart the broker.",
            Self::DiskAlmostFull { .. } => {
                "Enlarge the disk, lower the retention of large topics, or move replicas away."
            }
            Self::NoActiveController { .. } => {
                "Start a majority of the controllers, and check that they reach each other. If their disks are lost, see `dohle recover --help`."
            }
            Self::ControllerSilent(_) => {
                "Start it again, or check its network. The cluster needs a majority of its controllers."
            }
            Self::NoLeader(_) => "Start a broker that was in sync last. An unclean election may lose records.",
            Self::UnderMinIsr(_) => {
                "Bring the other replicas back in sync. Lowering min.insync.replicas risks records."
            }
            Self::UnderReplicated(_) => "Stop no other broker until these replicas have caught up.",
            Self::BadlySpread(_) => "`dohle rebalance` spreads their replicas over the racks.",
            Self::TransactionsStuck(_) => {
                "`dohle status transactions` names the partitions. If they are all in sync, restart the coordinator, \
                 which then sends the markers again."
            }
            Self::WrongDeadLetterTopic { .. } => {
                "Correct this before a record fails, or change the group's errors.deadletterqueue.topic.name."
            }
            Self::Tiering(finding) => finding.advice(),
            Self::Mirror(finding) => finding.advice(),
            Self::TooFewBrokers { .. } => "Start more brokers, or lower the property.",
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BrokerDown { broker, reason } => write!(f, "broker {broker} is down: {reason}"),
            Self::BrokersUnreachable { brokers, reason } => {
                let (noun, verb) = if brokers.len() == 1 { ("broker", "does") } else { ("brokers", "do") };
                let ids: Vec<_> = brokers.iter().map(i32::to_string).collect();
                write!(f, "the state of {noun} {}, which {verb} not answer, is unknown: {reason}", ids.join(", "))
            }
            Self::ReportMissing { broker, reason } => {
                write!(f, "broker {broker} is up, but its groups or disks are unknown: {reason}")
            }
            Self::DirectoryFailed { broker, path } => write!(f, "broker {broker}: log directory {path} has failed"),
            Self::DiskAlmostFull { broker, path } => {
                write!(f, "broker {broker}: the disk of {path} is almost full; producers are refused")
            }
            Self::NoActiveController { error: None } => f.write_str("no active controller"),
            Self::NoActiveController { error: Some(error) } => write!(f, "no active controller: {error}"),
            Self::ControllerSilent(ControllerState { id, silence: None, .. }) => {
                write!(f, "controller {id} has been silent since the active controller was elected")
            }
            Self::ControllerSilent(ControllerState { id, silence: Some(time), .. }) => {
                write!(f, "controller {id} has been silent for {} s", time.as_secs())
            }
            Self::NoLeader(partitions) => write!(f, "no leader for {partitions}"),
            Self::UnderMinIsr(partitions) => write!(f, "too few in-sync replicas for acks=all in {partitions}"),
            Self::UnderReplicated(partitions) => write!(f, "replicas out of sync in {partitions}"),
            Self::BadlySpread(partitions) => write!(f, "the loss of one rack would stop {partitions}"),
            Self::TransactionsStuck(transactions) => {
                let named = transactions.iter().take(NAMED_MAX).map(|OpenTransaction { id, description, .. }| {
                    let end = if description.state == "PrepareCommit" { "commit" } else { "abort" };
                    format!("{id} in its {end} at coordinator {}", description.coordinator)
                });
                let more = if transactions.len() > NAMED_MAX { ", ..." } else { "" };
                write!(
                    f,
                    "{}: {}{more}",
                    counted(transactions.len(), "stuck transaction"),
                    Vec::from_iter(named).join(", ")
                )
            }
            Self::WrongDeadLetterTopic { group, reason } => {
                write!(f, "the dead-letter topic of {group} is wrong: {reason}")
            }
            Self::Tiering(finding) => write!(f, "{finding}"),
            Self::Mirror(finding) => write!(f, "{finding}"),
            Self::TooFewBrokers { requirement: BrokerRequirement { consequence, property, brokers }, up } => {
                let verb = if *up == 1 { "is" } else { "are" };
                write!(f, "{consequence}: {property} is {brokers}, and {} {verb} up", counted(*up, "broker"))
            }
        }
    }
}

impl fmt::Display for AffectedPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.first.iter().map(|(topic, index)| format!("{topic}-{index}")).collect();
        let more = if self.count > names.len() { ", ..." } else { "" };
        write!(f, "{}: {}{more}", counted(self.count, "partition"), names.join(", "))
    }
}

/// Names the part, and the permission that it needs.
impl fmt::Display for HiddenPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LogDirs => "log directories: needs Describe on the cluster",
            Self::Controllers => "controllers: needs Describe on the cluster",
            Self::ShareGroups => "the work of share groups: needs Describe on the cluster",
            Self::Mirrors => "mirrors, if there are any: needs Describe on the cluster",
            Self::BrokerConfigs => "settings of brokers: needs DescribeConfigs on the cluster",
            Self::TopicConfigs => "min.insync.replicas of some topics: needs DescribeConfigs on them",
        })
    }
}

impl ControllerState {
    /// Whether the active controller has not heard from it for too long.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        !self.is_active && self.silence.is_none_or(|time| time > SILENT_MAX)
    }
}

impl QuorumInfo {
    /// The voters, compared with the leader.
    #[must_use]
    pub fn controllers(&self) -> Vec<ControllerState> {
        let leader = self.leader().cloned().unwrap_or_default();
        let controllers = self.voters.iter().map(|voter| ControllerState {
            id: voter.replica_id,
            is_active: voter.replica_id == self.leader_id,
            entries_behind: (leader.log_end_offset - voter.log_end_offset).max(0),
            silence: (voter.last_fetch_timestamp >= 0).then(|| {
                let milliseconds = leader.last_fetch_timestamp - voter.last_fetch_timestamp;
                Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0))
            }),
        });
        controllers.collect()
    }
}

impl LogDirDescription {
    /// Whether less than the reserve is free, so that a broker of Dohle refuses records.
    #[must_use]
    pub fn is_almost_full(&self) -> bool {
        self.usable_bytes.zip(self.total_bytes).is_some_and(|(free, total)| free < reserve_bytes(total))
    }
}

pub(super) fn racks<'a>(nodes: impl Iterator<Item = &'a Node>) -> Racks<'a> {
    Racks::new(nodes.map(|node| (BrokerId(node.id), node.rack.as_deref())))
}

impl PartitionHealth {
    pub(super) fn is_under_min_isr(&self) -> bool {
        self.leader.is_some() && self.isr.len() < self.min_isr
    }

    /// Whether it has enough in-sync replicas, but not all.
    pub(super) fn is_under_replicated(&self) -> bool {
        self.leader.is_some() && (self.min_isr..self.replicas.len()).contains(&self.isr.len())
    }

    /// Whether it would take records with `acks=all` after the loss of any rack. A cluster with one rack is not meant
    /// to.
    fn survives_rack(&self, racks: &Racks<'_>) -> bool {
        racks.count() < 2 || self.can_lose(racks.spread(self.replicas.iter().copied().map(BrokerId)))
    }

    fn could_survive_rack(&self, racks: &Racks<'_>) -> bool {
        self.can_lose(racks.best_spread(self.replicas.iter().copied().map(BrokerId)))
    }

    fn can_lose(&self, replicas: usize) -> bool {
        self.replicas.len() >= replicas + self.min_isr.max(1)
    }
}

impl ClusterHealth {
    /// What is wrong, as far as the client may see it: first with brokers, then with controllers, partitions,
    /// transactions, settings and mirrors.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let liveness = self.liveness();
        let mut findings = liveness.findings_of_brokers();
        findings.extend(self.findings_in_brokers());
        findings.extend(self.remote_storage.findings().into_iter().map(Finding::Tiering));
        findings.extend(liveness.finding_of_quorum());
        let controllers = self.quorum.iter().flatten().flat_map(QuorumInfo::controllers);
        findings.extend(controllers.filter(ControllerState::is_silent).map(Finding::ControllerSilent));
        findings.extend(self.affected(|it| it.leader.is_none()).map(Finding::NoLeader));
        findings.extend(self.affected(PartitionHealth::is_under_min_isr).map(Finding::UnderMinIsr));
        findings.extend(self.affected(PartitionHealth::is_under_replicated).map(Finding::UnderReplicated));
        let racks = racks(self.brokers.iter().map(|broker| &broker.node));
        let badly_spread = self.affected(|it| !it.survives_rack(&racks) && it.could_survive_rack(&racks));
        findings.extend(badly_spread.map(Finding::BadlySpread));
        if !self.stuck_transactions.is_empty() {
            findings.push(Finding::TransactionsStuck(self.stuck_transactions.clone()));
        }
        let wrong = self.share_groups.values().filter(|group| !group.dead_letter_topic_problem.is_empty());
        findings.extend(wrong.map(|group| Finding::WrongDeadLetterTopic {
            group: group.group_id.clone(),
            reason: group.dead_letter_topic_problem.clone(),
        }));
        let up = self.brokers.iter().filter(|it| liveness.condition(it.node.id) != BrokerCondition::Down).count();
        let unmet = self.requirements.iter().filter(|requirement| requirement.brokers > up);
        findings.extend(unmet.map(|requirement| Finding::TooFewBrokers { requirement: requirement.clone(), up }));
        let mirrors = self.mirrors.by_name.values();
        findings.extend(mirrors.flat_map(|mirror| mirror.troubles(self.examined_at_ms)).map(Finding::Mirror));
        findings
    }

    /// Which of its nodes have answered.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        let brokers = self.brokers.iter().map(|it| (it.node.clone(), it.state.as_ref().err().cloned()));
        Liveness { id: self.id.clone(), brokers: brokers.collect(), quorum: self.quorum.clone() }
    }

    /// The number of partitions whose leaders and in-sync replicas are not known, whatever the metadata says.
    #[must_use]
    pub fn unknown_partition_count(&self) -> usize {
        let liveness = self.liveness();
        self.partitions.iter().filter(|partition| !liveness.confirms(&partition.isr)).count()
    }

    /// Whether every group has a coordinator, and every coordinator has listed its groups.
    #[must_use]
    pub fn has_all_groups(&self) -> bool {
        let has_listed = |state: &Result<super::BrokerState, BrokerDown>| match state {
            Ok(state) => state.failure.is_none(),
            Err(down) => matches!(down, BrokerDown::Fenced),
        };
        self.brokers.iter().all(|broker| has_listed(&broker.state))
            && self.partitions.iter().all(|it| it.leader.is_some() || it.topic != "__consumer_offsets")
    }

    /// The partitions that the loss of one rack would stop wherever their replicas were, such as those with one
    /// replica. That follows from an operator's choice, and is no finding.
    #[must_use]
    pub fn dependent_on_one_rack(&self) -> Option<AffectedPartitions> {
        let racks = racks(self.brokers.iter().map(|broker| &broker.node));
        self.affected(|it| !it.survives_rack(&racks) && !it.could_survive_rack(&racks))
    }

    /// The internal topics with a partition that has one replica, if there are at least three brokers. The loss of one
    /// broker then stops groups or transactions. An operator may have chosen that, so it is no finding.
    #[must_use]
    pub fn unreplicated_internal_topics(&self) -> BTreeSet<&str> {
        if self.brokers.len() < 3 {
            return BTreeSet::new();
        }
        let unreplicated = self.partitions.iter().filter(|partition| partition.replicas.len() == 1);
        let topics: BTreeSet<&str> = unreplicated.map(|partition| partition.topic.as_str()).collect();
        topics.into_iter().filter(|topic| TopicName::from(*topic).is_internal()).collect()
    }

    /// The partitions of each broker that has any.
    #[must_use]
    pub fn replica_counts(&self) -> BTreeMap<i32, ReplicaCounts> {
        let mut by_broker = BTreeMap::<i32, ReplicaCounts>::new();
        for partition in &self.partitions {
            for broker in &partition.replicas {
                let counts = by_broker.entry(*broker).or_default();
                counts.leaders += usize::from(partition.leader == Some(*broker));
                counts.replicas += 1;
                counts.out_of_sync += usize::from(!partition.isr.contains(broker));
            }
        }
        by_broker
    }

    /// What the brokers that are up report about themselves.
    fn findings_in_brokers(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (broker, state) in self.brokers.iter().filter_map(|it| Some((it.node.id, it.state.as_ref().ok()?))) {
            let failed = state.log_dirs.iter().filter(|directory| directory.error.is_some());
            findings.extend(failed.map(|it| Finding::DirectoryFailed { broker, path: it.path.clone() }));
            let full = state.log_dirs.iter().filter(|directory| directory.is_almost_full());
            findings.extend(full.map(|it| Finding::DiskAlmostFull { broker, path: it.path.clone() }));
            findings
                .extend(state.failure.iter().map(|error| Finding::ReportMissing { broker, reason: error.message() }));
        }
        findings
    }

    fn affected(&self, is_affected: impl Fn(&PartitionHealth) -> bool) -> Option<AffectedPartitions> {
        let affected = || self.partitions.iter().filter(|partition| is_affected(partition));
        let first: Vec<_> = affected().take(NAMED_MAX).map(|it| (it.topic.clone(), it.index)).collect();
        (!first.is_empty()).then(|| AffectedPartitions { count: affected().count(), first })
    }
}

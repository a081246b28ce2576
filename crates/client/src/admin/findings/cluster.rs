//! Derives the findings of a cluster from what its nodes have answered.

use dohle_protocol::messages::describe_share_group_health_response::ShareGroupHealth;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use dohle_balancer::Racks;
use dohle_model::{BrokerId, TopicName, Uuid};

use super::{AffectedPartitions, Finding, NAMED_MAX};
use crate::admin::{
    BlockingCause, BrokerCondition, BrokerDown, BrokerState, ClusterHealth, HangingTransactions,
    HiddenPart, Liveness, PartitionHealth, QuorumInfo, Syncs,
};
use crate::cluster::Node;

/// How long a controller may be silent before it is reported. It normally answers many times a second.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// A voter of the metadata quorum, compared with its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerState {
    /// The voter's id.
    pub id: i32,
    /// Whether the voter leads.
    pub is_active: bool,
    /// The number of entries of the metadata log that the voter lacks.
    pub entries_behind: i64,
    /// The time since the active controller last heard from the voter. `None` if it has not since it became active.
    pub silence: Option<Duration>,
}

/// The number of partitions on a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The partitions that the broker leads.
    pub leaders: usize,
    /// The partitions of which the broker has a replica.
    pub replicas: usize,
    /// The broker's replicas that are not in sync.
    pub out_of_sync: usize,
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
            Self::HangingTransactions => {
                "hanging transactions: needs Describe on the cluster, on __transaction_state and on all transactional \
                 ids, and Read on the topics"
            }
        })
    }
}

impl ControllerState {
    /// Whether the active controller has not heard from the voter for too long.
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

pub(in crate::admin) fn racks<'a>(nodes: impl Iterator<Item = &'a Node>) -> Racks<'a> {
    Racks::new(nodes.map(|node| (BrokerId(node.id), node.rack.as_deref())))
}

impl PartitionHealth {
    pub(in crate::admin) fn is_under_min_isr(&self) -> bool {
        self.leader.is_some() && self.isr.len() < self.min_isr
    }

    /// Whether the partition has enough in-sync replicas, but not all.
    pub(in crate::admin) fn is_under_replicated(&self) -> bool {
        self.leader.is_some() && (self.min_isr..self.replicas.len()).contains(&self.isr.len())
    }

    /// Whether the partition would take records with `acks=all` after the loss of any rack. A cluster with one rack is
    /// not meant to.
    fn survives_rack(&self, racks: &Racks<'_>) -> bool {
        racks.count() < 2
            || self.can_lose(racks.spread(self.replicas.iter().copied().map(BrokerId)))
    }

    fn could_survive_rack(&self, racks: &Racks<'_>) -> bool {
        self.can_lose(racks.best_spread(self.replicas.iter().copied().map(BrokerId)))
    }

    fn can_lose(&self, replicas: usize) -> bool {
        self.replicas.len() >= replicas + self.min_isr.max(1)
    }
}

impl ClusterHealth {
    /// All findings, as far as the client may see them: first about brokers, then about controllers, partitions,
    /// transactions, groups, settings and mirrors.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let liveness = self.liveness();
        let mut findings = liveness.findings_of_brokers();
        findings.extend(self.findings_in_brokers());
        findings.extend(self.remote_storage.findings());
        findings.extend(liveness.finding_of_quorum());

        let controllers = self
            .quorum
            .iter()
            .flatten()
            .flat_map(QuorumInfo::controllers);
        findings.extend(
            controllers
                .filter(ControllerState::is_silent)
                .map(Finding::ControllerSilent),
        );
        findings.extend(self.controllers_without_vote());
        findings.extend(self.security.iter().cloned());
        findings.extend(self.topic_rules.iter().cloned());

        let is_down = |id: &i32| liveness.condition(*id) == BrokerCondition::Down;
        let stalled = self.affected(|it| {
            liveness.lacks_controller() && it.leader.is_some() && it.isr.iter().any(is_down)
        });
        findings.extend(stalled.map(Finding::AcksAllStalled));

        let leaderless = self.affected(|it| {
            it.leader.is_none() && !self.remote_storage.is_waiting(&it.topic, it.index)
        });
        findings.extend(leaderless.map(Finding::NoLeader));
        findings.extend(
            self.affected(PartitionHealth::is_under_min_isr)
                .map(Finding::UnderMinIsr),
        );

        findings.extend(
            self.affected(PartitionHealth::is_under_replicated)
                .map(Finding::UnderReplicated),
        );
        findings.extend(self.damage.findings());

        let racks = racks(self.brokers.iter().map(|broker| &broker.node));
        let badly_spread =
            self.affected(|it| !it.survives_rack(&racks) && it.could_survive_rack(&racks));
        findings.extend(badly_spread.map(Finding::BadlySpread));

        let depending =
            self.affected(|it| !it.survives_rack(&racks) && !it.could_survive_rack(&racks));
        findings.extend(depending.map(Finding::DependsOnOneRack));
        findings.extend(self.unreplicated_internal_topics());
        findings.extend(self.unsynced_brokers());

        findings.extend(
            self.hanging_transactions
                .as_ref()
                .and_then(HangingTransactions::finding),
        );

        if !self.stuck_transactions.is_empty() {
            findings.push(Finding::TransactionsStuck(self.stuck_transactions.clone()));
        }

        for (broker, error) in &self.silent_on_transactions {
            findings.push(Finding::TransactionsUnknown {
                broker: *broker,
                reason: error.message(),
            });
        }

        findings.extend(self.findings_in_groups());
        findings.extend(self.applications.iter().cloned());
        findings.extend(self.unmet_requirements());

        let mirrors = self.mirrors.by_name.values();
        findings.extend(mirrors.flat_map(|mirror| mirror.findings(self.examined_at_ms)));
        findings
    }

    /// Which of the cluster's nodes have answered.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        let brokers = self
            .brokers
            .iter()
            .map(|it| (it.node.clone(), it.state.as_ref().err().cloned()));

        Liveness {
            id: self.id.clone(),
            brokers: brokers.collect(),
            quorum: self.quorum.clone(),
        }
    }

    /// The number of partitions whose leaders and in-sync replicas are not known, whatever the metadata says.
    #[must_use]
    pub fn unknown_partition_count(&self) -> usize {
        let liveness = self.liveness();
        self.partitions
            .iter()
            .filter(|partition| !liveness.confirms(&partition.isr))
            .count()
    }

    /// Whether every group has a coordinator, and every coordinator has listed its groups.
    #[must_use]
    pub fn has_all_groups(&self) -> bool {
        let has_listed = |state: &Result<BrokerState, BrokerDown>| match state {
            Ok(state) => state.failure.is_none(),
            Err(down) => matches!(down, BrokerDown::Fenced),
        };

        self.brokers.iter().all(|broker| has_listed(&broker.state))
            && self
                .partitions
                .iter()
                .all(|it| it.leader.is_some() || it.topic != "__consumer_offsets")
    }

    /// Whether the leaders of all partitions have counted the deliveries to a share group.
    #[must_use]
    pub fn has_all_deliveries(&self, group: &ShareGroupHealth) -> bool {
        self.silent_on_share_groups.is_empty()
            && !self.liveness().is_in_doubt()
            && group.unknown_partition_count == 0
    }

    /// The findings about what needs more brokers than there are. The controller also places replicas on brokers that
    /// are fenced, but not on those that are cordoned.
    fn unmet_requirements(&self) -> Vec<Finding> {
        let is_cordoned = |it: &BrokerState| {
            !it.log_dirs.is_empty() && it.log_dirs.iter().all(|it| it.is_cordoned)
        };
        let cordoned = self
            .brokers
            .iter()
            .filter(|broker| broker.state.as_ref().is_ok_and(is_cordoned));
        let cordoned = Vec::from_iter(cordoned.map(|broker| broker.node.id));
        let registered = self.brokers.len();
        let unmet = self
            .requirements
            .iter()
            .filter(|it| it.brokers > registered - cordoned.len())
            .cloned();

        let findings = unmet.map(|requirement| match requirement.brokers > registered {
            true => Finding::TooFewBrokers {
                requirement,
                registered,
            },
            false => Finding::BrokersCordoned {
                requirement,
                cordoned: cordoned.clone(),
            },
        });

        findings.collect()
    }

    /// The controllers that run without a vote, if one failure would stop the quorum and their votes would cure that.
    fn controllers_without_vote(&self) -> Option<Finding> {
        const VOTERS_MIN: usize = 3;

        let quorum = self.quorum.as_ref()?.as_ref().ok()?;
        let leader = quorum
            .leader()
            .filter(|it| it.replica_directory_id != Uuid::default())?;
        let is_controller = |id: i32| match self.brokers.iter().find(|broker| broker.node.id == id)
        {
            Some(broker) => broker.state.as_ref().is_ok_and(|state| state.is_combined),
            None => true,
        };

        let running = quorum.observers.iter().filter(|it| {
            let silence_ms = leader
                .last_fetch_timestamp
                .saturating_sub(it.last_fetch_timestamp);
            Duration::from_millis(u64::try_from(silence_ms).unwrap_or(0)) <= SILENT_MAX
        });

        let has_vote = |id: i32| quorum.voters.iter().any(|voter| voter.replica_id == id);
        let ids: BTreeSet<_> = running
            .map(|it| it.replica_id)
            .filter(|id| is_controller(*id) && !has_vote(*id))
            .collect();

        let voters = quorum.voters.len();
        (voters < VOTERS_MIN && voters + ids.len() >= VOTERS_MIN).then(|| {
            Finding::ControllersWithoutVote {
                controllers: Vec::from_iter(ids),
                voters,
            }
        })
    }

    fn unreplicated_internal_topics(&self) -> Option<Finding> {
        if self.brokers.len() < 3 {
            return None;
        }

        let unreplicated = self
            .partitions
            .iter()
            .filter(|partition| partition.replicas.len() == 1);
        let topics: BTreeSet<&str> = unreplicated
            .map(|partition| partition.topic.as_str())
            .collect();
        let internal = topics
            .into_iter()
            .filter(|topic| TopicName::from(*topic).is_internal());
        let internal: Vec<String> = internal.map(str::to_owned).collect();
        (!internal.is_empty()).then_some(Finding::UnreplicatedInternalTopics(internal))
    }

    /// An operator who has turned the syncs of all brokers off needs no reminder.
    fn unsynced_brokers(&self) -> Option<Finding> {
        let hosts: BTreeSet<_> = self.partitions.iter().flat_map(|it| &it.replicas).collect();
        let known = self.brokers.iter().filter_map(|broker| {
            let syncs = broker.state.as_ref().ok()?.syncs?;
            Some((broker.node.id, syncs))
        });

        let hosting: Vec<_> = known.filter(|(id, _)| hosts.contains(id)).collect();
        if hosting.iter().all(|(_, syncs)| *syncs == Syncs::TurnedOff) {
            return None;
        }

        let unsynced = hosting.iter().filter(|(_, syncs)| *syncs != Syncs::Always);
        let ids: Vec<_> = unsynced.map(|(id, _)| *id).collect();
        (!ids.is_empty()).then_some(Finding::BrokersUnsynced(ids))
    }

    fn findings_in_groups(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (group, health) in &self.share_groups {
            if !health.dead_letter_topic_problem.is_empty() {
                let reason = health.dead_letter_topic_problem.clone();
                findings.push(Finding::WrongDeadLetterTopic {
                    group: group.clone(),
                    reason,
                });
            }

            let mut by_cause = BTreeMap::<_, Vec<_>>::new();
            for it in &health.blocking_records {
                let records = by_cause
                    .entry(BlockingCause::from_code(it.cause))
                    .or_default();
                records.push(((it.topic_name.clone(), it.partition_index), it.offset));
            }

            for (cause, records) in by_cause {
                findings.push(Finding::ShareGroupBlocked {
                    group: group.clone(),
                    cause,
                    records,
                });
            }
        }

        findings.extend(
            self.silent_on_share_groups
                .iter()
                .map(|broker| Finding::ShareGroupsUnknown { broker: *broker }),
        );

        for (group, cause) in &self.waiting_streams_groups {
            findings.push(Finding::StreamsGroupNotReady {
                group: group.clone(),
                cause: cause.clone(),
            });
        }

        findings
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
        for (broker, state) in self
            .brokers
            .iter()
            .filter_map(|it| Some((it.node.id, it.state.as_ref().ok()?)))
        {
            let failed = state
                .log_dirs
                .iter()
                .filter(|directory| directory.error.is_some());
            findings.extend(failed.map(|it| Finding::DirectoryFailed {
                broker,
                path: it.path.clone(),
            }));

            let full = state
                .log_dirs
                .iter()
                .filter(|directory| directory.is_almost_full);
            findings.extend(full.map(|it| Finding::DiskAlmostFull {
                broker,
                path: it.path.clone(),
            }));

            findings.extend(state.is_too_old.then_some(Finding::BrokerTooOld(broker)));
            findings.extend(state.failure.iter().map(|error| Finding::ReportMissing {
                broker,
                reason: error.message(),
            }));
        }

        findings
    }

    fn affected(
        &self,
        is_affected: impl Fn(&PartitionHealth) -> bool,
    ) -> Option<AffectedPartitions> {
        let affected = || {
            self.partitions
                .iter()
                .filter(|partition| is_affected(partition))
        };
        let first: Vec<_> = affected()
            .take(NAMED_MAX)
            .map(|it| (it.topic.clone(), it.index))
            .collect();

        (!first.is_empty()).then(|| AffectedPartitions {
            count: affected().count(),
            first,
        })
    }
}

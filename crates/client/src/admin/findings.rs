//! What can be wrong with a cluster, and what to do about it. `dohle status` with its subcommands, `dohle mirror
//! describe` and the console all show this one type, and judge nothing themselves.

mod cluster;
mod codes;

use std::fmt;
use std::time::Duration;

use dohle_model::readable::size;

pub(super) use self::cluster::racks;
pub use self::cluster::{ControllerState, ReplicaCounts};
pub use self::codes::{FindingCode, Severity};
use super::damage::some_of;
use super::{
    ApplicationFinding, BlockingCause, BrokerRequirement, DamagedRecords, LagFinding,
    MirrorFinding, NotReadyCause, OpenTransaction, PartitionTransaction, SecurityFinding,
    TieringFinding, counted, named, rounded_time,
};
use crate::fetcher::PartitionName;

/// The number of partitions or transactions that a finding names.
pub(super) const NAMED_MAX: usize = 5;

/// Something that an operator should know about a cluster. It is displayed as one line without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// A registered broker is fenced, or does not answer while no controller is active.
    BrokerDown {
        /// The id of the broker.
        broker: i32,
        /// How the broker's absence shows.
        reason: String,
    },
    /// These brokers do not answer this client, but no controller has fenced them.
    BrokersUnreachable {
        /// The ids of the brokers.
        brokers: Vec<i32>,
        /// Why the first of the brokers has not answered.
        reason: String,
    },
    /// A broker is up, but has not described all its log directories, groups and settings.
    ReportMissing {
        /// The id of the broker.
        broker: i32,
        /// The error of the request.
        reason: String,
    },
    /// This broker runs a release of Dohle before 0.4.0.
    BrokerTooOld(i32),
    /// A log directory is offline.
    DirectoryFailed {
        /// The id of the broker.
        broker: i32,
        /// The path of the log directory.
        path: String,
    },
    /// The disk of a log directory has less than its reserve free.
    DiskAlmostFull {
        /// The id of the broker.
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
    /// One failure would stop the metadata quorum, although enough controllers run.
    ControllersWithoutVote {
        /// The ids of the controllers that only observe the quorum.
        controllers: Vec<i32>,
        /// The number of voters.
        voters: usize,
    },
    /// These partitions have an in-sync replica that is down, and no controller can remove it.
    AcksAllStalled(AffectedPartitions),
    /// These partitions have no leader.
    NoLeader(AffectedPartitions),
    /// These partitions have fewer in-sync replicas than `min.insync.replicas`.
    UnderMinIsr(AffectedPartitions),
    /// These partitions have enough in-sync replicas, but not all.
    UnderReplicated(AffectedPartitions),
    /// No replica can provide these records.
    RecordsLost(Vec<DamagedRecords>),
    /// Replicas lack these records, which others have or may have.
    ReplicasDamaged(Vec<DamagedRecords>),
    /// These replicas, each with its broker, are offline although their log directories work.
    ReplicasOffline(Vec<(PartitionName, i32)>),
    /// A broker keeps records that it has removed from its logs.
    RecordsSetAside {
        /// The id of the broker.
        broker: i32,
        /// The size of the files with the records.
        size_bytes: u64,
    },
    /// Brokers have partitions of these topics that the metadata of a rebuilt quorum lacks.
    StrayTopics(Vec<String>),
    /// The clock of a broker is far ahead of most others.
    ClockAhead {
        /// The id of the broker.
        broker: i32,
        /// By how much the clock is ahead.
        lead: Duration,
    },
    /// The clock of a broker is far behind most others.
    ClockBehind {
        /// The id of the broker.
        broker: i32,
        /// By how much the clock is behind.
        lag: Duration,
    },
    /// The loss of one rack would leave these partitions fewer replicas than `min.insync.replicas`, although other
    /// brokers would not.
    BadlySpread(AffectedPartitions),
    /// The loss of one rack would stop these partitions wherever their replicas were, as those with one replica.
    DependsOnOneRack(AffectedPartitions),
    /// These internal topics have a partition with one replica, although there are at least three brokers.
    UnreplicatedInternalTopics(Vec<String>),
    /// These brokers have replicas, and acknowledge records that are not on their disks.
    BrokersUnsynced(Vec<i32>),
    /// Records wait long for the syncs of a log directory.
    DiskTooSlow {
        /// The id of the broker.
        broker: i32,
        /// The path of the log directory.
        path: String,
    },
    /// A stored rule for topics is malformed, or contradicts another one. The text begins with its name.
    TopicRuleInvalid(String),
    /// The cluster has rules for topics, but these nodes run Apache Kafka or an earlier release.
    TopicRulesIgnored(Vec<i32>),
    /// The files of these nodes have other rules for topics than those of most nodes.
    TopicRulesDiffer(Vec<i32>),
    /// Some topics break a rule, which may be newer than they are.
    TopicRulesBroken {
        /// The names of the topics.
        topics: Vec<String>,
        /// How the first one breaks which rule.
        example: String,
    },
    /// A broker is up, but may have stuck transactions that it has not reported.
    TransactionsUnknown {
        /// The id of the broker.
        broker: i32,
        /// The error of the request.
        reason: String,
    },
    /// The coordinators of these transactions cannot finish their commit or abort.
    TransactionsStuck(Vec<OpenTransaction>),
    /// No coordinator will end these transactions.
    TransactionsHanging(Vec<PartitionTransaction>),
    /// The dead-letter topic of a share group would refuse letters, or lose the records in them.
    WrongDeadLetterTopic {
        /// The id of the group, which may not exist yet.
        group: String,
        /// What is wrong with which topic.
        reason: String,
    },
    /// Records keep a share group from going on. A slow member causes that, too.
    ShareGroupBlocked {
        /// The id of the group.
        group: String,
        /// Why the records are unfinished.
        cause: BlockingCause,
        /// The partition and the offset of each record.
        records: Vec<(PartitionName, i64)>,
    },
    /// A broker is up, but has not reported on share groups. Apache Kafka never does.
    ShareGroupsUnknown {
        /// The id of the broker.
        broker: i32,
    },
    /// A streams group is not ready. A new application waits for a moment, too.
    StreamsGroupNotReady {
        /// The id of the group.
        group: String,
        /// What the group waits for.
        cause: NotReadyCause,
    },
    /// Something about a group that its lag does not show.
    Lag {
        /// The id of the group.
        group: String,
        /// What the lag does not show.
        finding: LagFinding,
    },
    /// An application is in trouble.
    Application(ApplicationFinding),
    /// Something about the security of a node.
    Security {
        /// The id of the broker or controller.
        node: i32,
        /// What is wrong there.
        finding: SecurityFinding,
    },
    /// Something is wrong with tiered storage.
    Tiering(TieringFinding),
    /// Something is wrong with a mirror.
    Mirror(MirrorFinding),
    /// Something needs more brokers than are registered.
    TooFewBrokers {
        /// What needs the brokers.
        requirement: BrokerRequirement,
        /// The number of registered brokers.
        registered: usize,
    },
    /// Something needs more brokers than take new replicas.
    BrokersCordoned {
        /// What needs the brokers.
        requirement: BrokerRequirement,
        /// The ids of the brokers whose log directories are all cordoned.
        cordoned: Vec<i32>,
    },
}

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// The metadata quorum, or several kinds of things.
    Cluster,
    /// The brokers with these ids.
    Brokers(&'a [i32]),
    /// The voter with this id.
    Controller(i32),
    /// A log directory.
    LogDirectory {
        /// The id of the broker.
        broker: i32,
        /// The path of the log directory.
        path: &'a str,
    },
    /// The topics with these names.
    Topics(&'a [String]),
    /// Some partitions.
    Partitions(&'a AffectedPartitions),
    /// Some records of replicas.
    Records(&'a [DamagedRecords]),
    /// Some transactions.
    Transactions(&'a [OpenTransaction]),
    /// Some transactions whose transactional ids are not known.
    PartitionTransactions(&'a [PartitionTransaction]),
    /// The group with this id.
    Group(&'a str),
    /// The mirror with this name.
    Mirror(&'a str),
}

/// The partitions with the same problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedPartitions {
    /// The number of partitions, at least 1.
    pub count: usize,
    /// The first five partitions.
    pub first: Vec<PartitionName>,
}

impl Finding {
    /// The finding's kind, which has a name that does not change between releases.
    #[must_use]
    pub fn code(&self) -> FindingCode {
        match self {
            Self::BrokerDown { .. } => FindingCode::BrokerDown,
            Self::BrokersUnreachable { .. } => FindingCode::BrokerUnreachable,
            Self::ReportMissing { .. } => FindingCode::BrokerReportMissing,
            Self::BrokerTooOld(_) => FindingCode::BrokerTooOld,
            Self::DirectoryFailed { .. } => FindingCode::LogDirectoryFailed,
            Self::DiskAlmostFull { .. } => FindingCode::DiskAlmostFull,
            Self::NoActiveController { .. } => FindingCode::NoActiveController,
            Self::ControllerSilent(_) => FindingCode::ControllerSilent,
            Self::ControllersWithoutVote { .. } => FindingCode::ControllersWithoutVote,
            Self::AcksAllStalled(_) => FindingCode::AcksAllStalled,
            Self::NoLeader(_) => FindingCode::NoLeader,
            Self::UnderMinIsr(_) => FindingCode::UnderMinIsr,
            Self::UnderReplicated(_) => FindingCode::UnderReplicated,
            Self::RecordsLost(_) => FindingCode::RecordsLost,
            Self::ReplicasDamaged(_) => FindingCode::ReplicaDamaged,
            Self::ReplicasOffline(_) => FindingCode::ReplicaOffline,
            Self::RecordsSetAside { .. } => FindingCode::RecordsSetAside,
            Self::StrayTopics(_) => FindingCode::StrayTopics,
            Self::ClockAhead { .. } => FindingCode::ClockAhead,
            Self::ClockBehind { .. } => FindingCode::ClockBehind,
            Self::BadlySpread(_) => FindingCode::RacksBadlyUsed,
            Self::DependsOnOneRack(_) => FindingCode::RacksTooFew,
            Self::UnreplicatedInternalTopics(_) => FindingCode::InternalTopicUnreplicated,
            Self::BrokersUnsynced(_) => FindingCode::BrokerUnsynced,
            Self::DiskTooSlow { .. } => FindingCode::DiskTooSlow,
            Self::TopicRuleInvalid(_) => FindingCode::TopicRuleInvalid,
            Self::TopicRulesIgnored(_) => FindingCode::TopicRulesIgnored,
            Self::TopicRulesDiffer(_) => FindingCode::TopicRulesDiffer,
            Self::TopicRulesBroken { .. } => FindingCode::TopicRulesBroken,
            Self::TransactionsHanging(_) => FindingCode::TransactionHanging,
            Self::TransactionsUnknown { .. } => FindingCode::TransactionsUnknown,
            Self::TransactionsStuck(_) => FindingCode::TransactionStuck,
            Self::WrongDeadLetterTopic { .. } => FindingCode::DeadLetterTopicWrong,
            Self::ShareGroupBlocked { .. } => FindingCode::ShareGroupBlocked,
            Self::ShareGroupsUnknown { .. } => FindingCode::ShareGroupsUnknown,
            Self::StreamsGroupNotReady { .. } => FindingCode::StreamsGroupNotReady,
            Self::TooFewBrokers { .. } => FindingCode::TooFewBrokers,
            Self::BrokersCordoned { .. } => FindingCode::BrokersCordoned,
            Self::Lag { finding, .. } => finding.code(),
            Self::Application(finding) => finding.code(),
            Self::Security { finding, .. } => finding.code(),
            Self::Tiering(finding) => finding.code(),
            Self::Mirror(finding) => finding.code(),
        }
    }

    /// Whether clients are affected.
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.code().severity()
    }

    /// What the finding is about.
    #[must_use]
    pub fn subject(&self) -> Subject<'_> {
        match self {
            Self::NoActiveController { .. }
            | Self::ControllersWithoutVote { .. }
            | Self::ReplicasOffline(_)
            | Self::StrayTopics(_)
            | Self::TopicRuleInvalid(_)
            | Self::TopicRulesIgnored(_)
            | Self::TopicRulesDiffer(_)
            | Self::Security { .. }
            | Self::TooFewBrokers { .. } => Subject::Cluster,
            Self::BrokerDown { broker, .. }
            | Self::ReportMissing { broker, .. }
            | Self::BrokerTooOld(broker)
            | Self::RecordsSetAside { broker, .. }
            | Self::ClockAhead { broker, .. }
            | Self::ClockBehind { broker, .. }
            | Self::TransactionsUnknown { broker, .. }
            | Self::ShareGroupsUnknown { broker } => Subject::Brokers(std::slice::from_ref(broker)),
            Self::BrokersUnreachable { brokers, .. }
            | Self::BrokersUnsynced(brokers)
            | Self::BrokersCordoned {
                cordoned: brokers, ..
            } => Subject::Brokers(brokers),
            Self::ControllerSilent(voter) => Subject::Controller(voter.id),
            Self::DirectoryFailed { broker, path }
            | Self::DiskAlmostFull { broker, path }
            | Self::DiskTooSlow { broker, path } => Subject::LogDirectory {
                broker: *broker,
                path,
            },
            Self::UnreplicatedInternalTopics(topics) | Self::TopicRulesBroken { topics, .. } => {
                Subject::Topics(topics)
            }
            Self::NoLeader(partitions)
            | Self::AcksAllStalled(partitions)
            | Self::UnderMinIsr(partitions)
            | Self::UnderReplicated(partitions)
            | Self::BadlySpread(partitions)
            | Self::DependsOnOneRack(partitions) => Subject::Partitions(partitions),
            Self::RecordsLost(records) | Self::ReplicasDamaged(records) => {
                Subject::Records(records)
            }
            Self::TransactionsStuck(transactions) => Subject::Transactions(transactions),
            Self::TransactionsHanging(transactions) => Subject::PartitionTransactions(transactions),
            Self::WrongDeadLetterTopic { group, .. }
            | Self::ShareGroupBlocked { group, .. }
            | Self::StreamsGroupNotReady { group, .. }
            | Self::Lag { group, .. } => Subject::Group(group),
            Self::Application(finding) => finding.subject(),
            Self::Tiering(finding) => finding.subject(),
            Self::Mirror(finding) => Subject::Mirror(&finding.mirror),
        }
    }

    /// What an operator can do, in whole sentences.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::BrokerDown { .. } => {
                "Read its log, and start it again. If it is gone for good, move its replicas and unregister it."
            }
            Self::BrokersUnreachable { .. } => {
                "The controller fences a dead broker within seconds. If this lasts, check the way from here: its \
                 advertised.listeners, the network, and the login, with Kerberos also each KDC."
            }
            Self::ReportMissing { .. } => {
                "Its coordinators may be loading, or lack replicas. If this lasts, read its log."
            }
            Self::BrokerTooOld(_) => {
                "Releases after 0.4.0 cannot work with it, and refuse to start beside it. Upgrade it through each release."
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
            Self::ControllersWithoutVote { .. } => {
                "Run `dohle kafka-metadata-quorum add-controller` with the configuration of each of them."
            }
            Self::AcksAllStalled(_) => {
                "Start the brokers that are down, or a majority of the controllers."
            }
            Self::NoLeader(_) => {
                "Start the brokers that have their replicas. An unclean election may lose records."
            }
            Self::UnderMinIsr(_) => {
                "Bring the other replicas back in sync. Lowering min.insync.replicas risks records."
            }
            Self::UnderReplicated(_) => "Stop no other broker until these replicas have caught up.",
            Self::RecordsLost(_) => {
                "Unless a backup, the bucket or the source of a mirror has them, give them up with \
                 `dohle recover accept-loss --topic TOPIC`."
            }
            Self::ReplicasDamaged(_) => {
                "The broker fetches them from another replica. Start all brokers of the partition, and check the disk."
            }
            Self::ReplicasOffline(_) => {
                "The broker's log names the cause. Restart it, and the replica goes on with the files that it has."
            }
            Self::RecordsSetAside { .. } => {
                "After a crash, an unclean election or a recovery, they may be the last copy. The broker's log names the \
                 folders and the reason. They expire by themselves."
            }
            Self::StrayTopics(_) => {
                "`dohle recover topics` lists these partitions, and makes topics of them again."
            }
            Self::ClockAhead { .. } | Self::ClockBehind { .. } => {
                "Correct the clock that is wrong. Until then, records may expire late on this broker."
            }
            Self::BadlySpread(_) => "`dohle rebalance` spreads their replicas over the racks.",
            Self::TransactionsStuck(_) => {
                "`dohle status transactions` names the partitions. If they are all in sync, restart the coordinator, \
                 which then sends the markers again."
            }
            Self::WrongDeadLetterTopic { .. } => {
                "Correct this, or change the group's errors.deadletterqueue.topic.name. A record whose letter the topic \
                 refuses stays unfinished."
            }
            Self::DependsOnOneRack(_) => {
                "Add replicas or racks if these partitions have to survive that."
            }
            Self::UnreplicatedInternalTopics(_) => {
                "The loss of one broker stops some groups or transactions. Add replicas with `dohle kafka-reassign-partitions`."
            }
            Self::BrokersUnsynced(_) => {
                "A power cut of all replicas can lose acknowledged records until all brokers run a release of Dohle after \
                 0.4.0, with log.fsync.enable=true."
            }
            Self::DiskTooSlow { .. } => {
                "Use a faster disk, or move replicas away. With log.fsync.enable=false, nothing waits for the disk, but a \
                 power cut of all replicas can lose acknowledged records."
            }
            Self::TopicRuleInvalid(_) => {
                "A malformed rule protects nothing, and a contradiction refuses every topic. Correct it with `dohle \
                 kafka-configs --alter --broker-defaults`."
            }
            Self::TopicRulesIgnored(_) => {
                "Clients can break the rules through these nodes. Upgrade them, or remove the settings topic.rules.*."
            }
            Self::TopicRulesDiffer(_) => {
                "Which rules hold depends on the node that decides. Give all files the same topic.rules.*, and restart \
                 the nodes whose files have changed."
            }
            Self::TopicRulesBroken { .. } => {
                "These topics work as before. Change them, or add a set of rules for their prefix."
            }
            Self::TransactionsHanging(_) => {
                "No coordinator will end them, so consumers with read_committed wait until you abort them. \
                 `dohle status transactions` prints the command for each one."
            }
            Self::TransactionsUnknown { .. } => {
                "Its coordinators may be loading. If this lasts, read its log."
            }
            Self::ShareGroupBlocked { cause, .. } => cause.remedy(),
            Self::ShareGroupsUnknown { .. } => {
                "Apache Kafka never does. If it runs Dohle and this lasts, read its log."
            }
            Self::StreamsGroupNotReady { cause, .. } => cause.advice(),
            Self::Lag { finding, .. } => finding.remedy(),
            Self::Application(finding) => finding.remedy(),
            Self::Security { finding, .. } => finding.remedy(),
            Self::Tiering(finding) => finding.remedy(),
            Self::Mirror(finding) => finding.remedy(),
            Self::TooFewBrokers { .. } => "Start more brokers, or lower the property.",
            Self::BrokersCordoned { .. } => {
                "Add brokers, lower the property, or lift a cordon with `dohle drain ID --cancel`."
            }
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BrokerDown { broker, reason } => write!(f, "broker {broker} is down: {reason}"),
            Self::BrokersUnreachable { brokers, reason } => {
                let (noun, verb) = if brokers.len() == 1 {
                    ("broker", "does")
                } else {
                    ("brokers", "do")
                };

                let ids: Vec<_> = brokers.iter().map(i32::to_string).collect();
                write!(
                    f,
                    "the state of {noun} {}, which {verb} not answer, is unknown: {reason}",
                    ids.join(", ")
                )
            }
            Self::ReportMissing { broker, reason } => {
                write!(
                    f,
                    "broker {broker} is up, but its groups or disks are unknown: {reason}"
                )
            }
            Self::BrokerTooOld(broker) => {
                write!(f, "broker {broker} runs a release of Dohle before 0.4.0")
            }
            Self::DirectoryFailed { broker, path } => {
                write!(f, "broker {broker}: log directory {path} has failed")
            }
            Self::DiskAlmostFull { broker, path } => {
                write!(
                    f,
                    "broker {broker}: the disk of {path} is almost full; producers are refused"
                )
            }
            Self::Security { node, finding } => write!(f, "node {node}: {finding}"),
            Self::NoActiveController { error: None } => f.write_str("no active controller"),
            Self::NoActiveController { error: Some(error) } => {
                write!(f, "no active controller: {error}")
            }
            Self::ControllerSilent(ControllerState {
                id, silence: None, ..
            }) => {
                write!(
                    f,
                    "controller {id} has been silent since the active controller was elected"
                )
            }
            Self::ControllerSilent(ControllerState {
                id,
                silence: Some(time),
                ..
            }) => {
                write!(
                    f,
                    "controller {id} has been silent for {} s",
                    time.as_secs()
                )
            }
            Self::ControllersWithoutVote {
                controllers,
                voters,
            } => {
                let voters = counted(*voters, "voter");
                let others = named("controller", controllers);
                write!(
                    f,
                    "the metadata quorum survives no failure: it has {voters}, and lacks the vote of {others}"
                )
            }
            Self::AcksAllStalled(partitions) => {
                write!(
                    f,
                    "producers with acks=all wait for an in-sync replica that is down in {partitions}"
                )
            }
            Self::NoLeader(partitions) => write!(f, "no leader for {partitions}"),
            Self::UnderMinIsr(partitions) => {
                write!(f, "too few in-sync replicas for acks=all in {partitions}")
            }
            Self::UnderReplicated(partitions) => write!(f, "replicas out of sync in {partitions}"),
            Self::RecordsLost(records) => write!(f, "no replica can provide {}", some_of(records)),
            Self::ReplicasDamaged(records) => write!(
                f,
                "damaged records await their repair: {}",
                some_of(records)
            ),
            Self::ReplicasOffline(replicas) => {
                let names = replicas
                    .iter()
                    .map(|((topic, index), broker)| format!("{topic}-{index} on broker {broker}"));
                write!(
                    f,
                    "offline until a restart: {}",
                    named("replica", &Vec::from_iter(names))
                )
            }
            Self::RecordsSetAside { broker, size_bytes } => {
                write!(
                    f,
                    "broker {broker} has set aside {} of records",
                    size(*size_bytes)
                )
            }
            Self::StrayTopics(topics) => {
                write!(
                    f,
                    "brokers have partitions that the rebuilt metadata lacks, of {}",
                    named("topic", topics)
                )
            }
            Self::ClockAhead { broker, lead } => {
                write!(
                    f,
                    "the clock of broker {broker} is {} ahead of most other brokers'",
                    rounded_time(*lead)
                )
            }
            Self::ClockBehind { broker, lag } => {
                write!(
                    f,
                    "the clock of broker {broker} is {} behind most other brokers'",
                    rounded_time(*lag)
                )
            }
            Self::BadlySpread(partitions) => {
                write!(f, "the loss of one rack would stop {partitions}")
            }
            Self::TransactionsStuck(transactions) => {
                let named = transactions.iter().take(NAMED_MAX).map(
                    |OpenTransaction {
                         id, description, ..
                     }| {
                        let end = if description.state == "PrepareCommit" {
                            "commit"
                        } else {
                            "abort"
                        };

                        format!(
                            "{id} in its {end} at coordinator {}",
                            description.coordinator
                        )
                    },
                );

                let more = if transactions.len() > NAMED_MAX {
                    ", ..."
                } else {
                    ""
                };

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
            Self::DependsOnOneRack(partitions) => {
                write!(
                    f,
                    "too few replicas or racks to survive the loss of one rack in {partitions}"
                )
            }
            Self::UnreplicatedInternalTopics(topics) => {
                write!(
                    f,
                    "internal topics with only one replica: {}",
                    topics.join(", ")
                )
            }
            Self::TopicRuleInvalid(mistake) => write!(f, "a rule for topics is invalid: {mistake}"),
            Self::TopicRulesIgnored(nodes) => {
                write!(
                    f,
                    "the rules for topics are not enforced by {}",
                    named("node", nodes)
                )
            }
            Self::TopicRulesDiffer(nodes) => {
                write!(
                    f,
                    "the rules for topics are not the same in all files: they differ on {}",
                    named("node", nodes)
                )
            }
            Self::TopicRulesBroken { topics, example } => {
                write!(
                    f,
                    "rules are broken by {}: {example}",
                    named("topic", topics)
                )
            }
            Self::BrokersUnsynced(brokers) => {
                write!(
                    f,
                    "acknowledged records are not synced by {}",
                    named("broker", brokers)
                )
            }
            Self::DiskTooSlow { broker, path } => {
                write!(
                    f,
                    "broker {broker}: the disk of {path} is too slow for its load, so records wait for their syncs"
                )
            }
            Self::TransactionsHanging(transactions) => {
                let named =
                    Vec::from_iter(transactions.iter().take(NAMED_MAX).map(ToString::to_string));
                let more = if transactions.len() > NAMED_MAX {
                    ", ..."
                } else {
                    ""
                };

                write!(
                    f,
                    "{}: {}{more}",
                    counted(transactions.len(), "hanging transaction"),
                    named.join(", ")
                )
            }
            Self::TransactionsUnknown { broker, reason } => {
                write!(
                    f,
                    "broker {broker} does not report on transactions: {reason}"
                )
            }
            Self::ShareGroupBlocked {
                group,
                cause,
                records,
            } => {
                let named = records
                    .iter()
                    .take(NAMED_MAX)
                    .map(|((topic, index), offset)| match cause {
                        BlockingCause::Record => {
                            format!("the record at offset {offset} blocks {topic}-{index}")
                        }
                        BlockingCause::DeadLetters => {
                            format!(
                                "unwritten dead letters block {topic}-{index} at offset {offset}"
                            )
                        }
                        BlockingCause::Pauses => {
                            format!(
                                "too many paused records block {topic}-{index} at offset {offset}"
                            )
                        }
                    });

                let more = if records.len() > NAMED_MAX {
                    ", ..."
                } else {
                    ""
                };
                write!(f, "{group}: {}{more}", Vec::from_iter(named).join(", "))
            }
            Self::ShareGroupsUnknown { broker } => {
                write!(f, "broker {broker} does not report on share groups")
            }
            Self::StreamsGroupNotReady { group, cause } => {
                write!(f, "streams group {group} is not ready: {cause}")
            }
            Self::Lag { group, finding } => write!(f, "{group}: {finding}"),
            Self::Application(finding) => write!(f, "{finding}"),
            Self::Tiering(finding) => write!(f, "{finding}"),
            Self::Mirror(finding) => fmt::Display::fmt(finding, f),
            Self::BrokersCordoned {
                requirement:
                    BrokerRequirement {
                        consequence,
                        property,
                        brokers,
                    },
                cordoned,
            } => {
                let cordoned = named("broker", cordoned);
                write!(
                    f,
                    "{consequence}: {property} is {brokers}, and a cordon keeps replicas off {cordoned}"
                )
            }
            Self::TooFewBrokers {
                requirement:
                    BrokerRequirement {
                        consequence,
                        property,
                        brokers,
                    },
                registered,
            } => {
                write!(
                    f,
                    "{consequence}: {property} is {brokers}, and the cluster has {}",
                    counted(*registered, "broker")
                )
            }
        }
    }
}

impl fmt::Display for AffectedPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self
            .first
            .iter()
            .map(|(topic, index)| format!("{topic}-{index}"))
            .collect();
        let more = if self.count > names.len() {
            ", ..."
        } else {
            ""
        };

        write!(
            f,
            "{}: {}{more}",
            counted(self.count, "partition"),
            names.join(", ")
        )
    }
}

//! Reasons why metadata cannot change hands between an Apache Kafka and this broker.

use std::io;
use std::path::{Path, PathBuf};

use dohle_metadata::ReplayError;

use crate::error::QuorumError;

/// The remedy for a log that cannot be released as it is.
const SETTLE: &str = "Start this controller with Dohle again, while a majority of the voters runs Dohle or a majority runs Apache \
    Kafka. Wait until it has caught up, or logs that Apache Kafka leads. Then stop it with SIGTERM, and release it. \
    If neither has a majority, adopt the released voters again first";

/// Why the metadata of an Apache Kafka cannot be adopted. Unless the disk failed, nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    /// There is nothing to adopt.
    #[error(
        "{0} holds no metadata of an Apache Kafka. Folders that are only formatted need no adoption"
    )]
    NotKafkas(PathBuf),
    /// The metadata has been adopted already, or has never belonged to an Apache Kafka.
    #[error("{0} belongs to Dohle already: start the node with `dohle server --config FILE`")]
    Dohles(PathBuf),
    /// The metadata is on its way back to an Apache Kafka.
    #[error(
        "{0}: `dohle storage release` was interrupted. Run it again first: it continues where it stopped"
    )]
    Releasing(PathBuf),
    /// The metadata is incomplete or damaged, for example because Apache Kafka is still to recover it.
    #[error(
        "{0}. If Apache Kafka can read its metadata, start it once, shut it down cleanly, and try again"
    )]
    Damaged(String),
    /// Other controllers have a vote, and this node has both roles.
    #[error(
        "the metadata quorum has the voters {0:?}, and a node with both roles can change between Apache Kafka and Dohle only if it is \
         the whole cluster: separate its roles with `dohle storage split` first"
    )]
    Voters(Vec<i32>),
    /// Other brokers are registered, and this node has both roles.
    #[error(
        "the cluster has other brokers ({0:?}), and a node with both roles can change between Apache Kafka and Dohle only if it is \
         the whole cluster: separate its roles with `dohle storage split`, or unregister them with `kafka-cluster.sh unregister`"
    )]
    OtherBrokers(Vec<i32>),
    /// These brokers could not follow the controllers of this broker.
    #[error(
        "the brokers {0:?} still run Apache Kafka, and cannot follow Dohle's controllers. Start this controller with Apache Kafka \
         again. Then replace them by Dohle, or unregister them with `kafka-cluster.sh unregister` if they are gone"
    )]
    KafkaBrokers(Vec<i32>),
    /// The configuration would give this broker other voters than Apache Kafka has.
    #[error(
        "controller.quorum.voters lists {configured:?}, but Apache Kafka has last run with the voters {last_used:?}. With different \
         voters, both could have a majority: use the same list as the other controllers"
    )]
    OtherVoters {
        /// The voters in the configuration.
        configured: Vec<i32>,
        /// The voters in `quorum-state`.
        last_used: Vec<i32>,
    },
    /// The controller is an observer.
    #[error(
        "controller {0} is not a voter, as far as its log shows. Start it with Apache Kafka and make it one, or leave it stopped \
         until the voters run Dohle, and then format it again"
    )]
    NotVoter(i32),
    /// A feature has a level that this release does not support.
    #[error(
        "{0}. Lower the level with `kafka-features.sh downgrade`, or use a later release of Dohle"
    )]
    Level(ReplayError),
    /// The level of `metadata.version` is below that of Kafka 3.9.
    #[error(
        "metadata.version is {0}, but voters can be converted only from 21 on: raise it with `kafka-features.sh upgrade --metadata 3.9`"
    )]
    EarlyMetadataVersion(i16),
    /// ZooKeeper is still in use.
    #[error(
        "the migration from ZooKeeper is unfinished: start Apache Kafka again, and finalize it"
    )]
    Migrating,
    /// Only an adopted voter has a way back to end.
    #[error(
        "{0} does not belong to an adopted voter, so there is nothing to finalize. Adopt and start all voters first"
    )]
    NothingToFinalize(PathBuf),
    /// The way back must stay open while Apache Kafka has voters.
    #[error(
        "the voters {0:?} are not known to run Dohle. Convert them, let this controller run until they have registered, and finalize \
         it then"
    )]
    UnconvertedVoters(Vec<i32>),
    /// The broker in the process of this voter would get no metadata.
    #[error(
        "as far as this controller knows, Dohle does not lead the metadata quorum, and a node with both roles cannot follow Apache \
         Kafka's controllers. Start its two processes again, and merge them once all controllers are converted. To go back to Apache \
         Kafka, run `dohle storage release` first"
    )]
    NotTakenOver,
    /// A change of the metadata has not been completed.
    #[error(
        "a metadata transaction is open: start Apache Kafka once, which completes or aborts it, and shut it down cleanly"
    )]
    OpenTransaction,
    /// There is metadata that this release does not serve.
    #[error(
        "this release does not support what the cluster uses: {found}. Remove it with Apache Kafka's tools first"
    )]
    Unserved {
        /// What was found.
        found: String,
    },
    /// A record belongs to a newer Apache Kafka.
    #[error(
        "the metadata record at offset {offset} (type {kind}, version {version}) is unknown: it is newer than this release"
    )]
    UnknownRecord {
        /// The offset of the record.
        offset: i64,
        /// The type of the record.
        kind: u32,
        /// The version of the type.
        version: i16,
    },
    /// A record cannot be applied.
    #[error("the metadata record at offset {offset} cannot be applied: {source}")]
    Record {
        /// The offset of the record.
        offset: i64,
        /// Why the record cannot be applied.
        #[source]
        source: ReplayError,
    },
    /// The disk failed. The command can be repeated.
    #[error("{}", dohle_seams::with_path(path, source))]
    Storage {
        /// The file or folder.
        path: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
}

impl AdoptionError {
    pub(crate) fn damaged(path: &Path, reason: &str) -> Self {
        Self::Damaged(format!("{}: {reason}", path.display()))
    }

    pub(crate) fn storage(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::InvalidData => Self::Damaged(source.to_string()),
            _ => Self::Storage {
                path: path.to_owned(),
                source,
            },
        }
    }
}

/// Why metadata cannot be given back to an Apache Kafka. Unless the disk failed, nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    /// The metadata has been given back already, or has never been adopted.
    #[error("{0} holds the metadata of an Apache Kafka already")]
    Kafkas(PathBuf),
    /// The node has never run.
    #[error("{0} holds no metadata, so there is nothing to release")]
    Empty(PathBuf),
    /// The Apache Kafka would store ACLs for these networks, but neither allow nor deny anything by them.
    #[error(
        "Kafka 4.3 would ignore the ACLs for these networks: {}. Replace them by ACLs for single addresses, or use --kafka-version 4.4",
        .0.join(", ")
    )]
    Networks(Vec<String>),
    /// This topic, and perhaps others, may have records only in the bucket.
    #[error(
        "the topic {0} is tiered, and Apache Kafka cannot read Dohle's remote segments. Copy the cluster, or set \
         remote.storage.enable=false,remote.log.delete.on.disable=true for each such topic, which deletes them"
    )]
    TieredTopic(String),
    /// This mirror, and perhaps others, would end without the reset of its producers.
    #[error(
        "Apache Kafka cannot continue the mirror {0}. End it with `dohle mirror stop` and `dohle mirror delete`"
    )]
    Mirror(String),
    /// This topic, and perhaps others, would admit producers again.
    #[error(
        "the topic {0} is read-only, and Apache Kafka would admit producers. Run `dohle mirror writable` first"
    )]
    ReadOnlyTopic(String),
    /// These brokers would serve Apache Kafka's tiered topics from a bucket with another layout.
    #[error(
        "the brokers {0:?} have remote storage, which does not work under Apache Kafka's controllers. Restart them \
         without remote.log.storage.system.enable while this controller runs"
    )]
    BrokersWithBucket(Vec<i32>),
    /// The controller has no Apache Kafka to return to.
    #[error(
        "{0} was not adopted from a voter of Apache Kafka. If it belongs to a single node that was split, run `dohle storage merge` \
         first. If it was added to an adopted quorum, remove it with `kafka-metadata-quorum.sh remove-controller`"
    )]
    NotAdoptedVoter(PathBuf),
    /// The way back has ended.
    #[error(
        "{0} was finalized with `dohle storage adopt --finalize`, and cannot return to Apache Kafka"
    )]
    Finalized(PathBuf),
    /// The brokers of these nodes would lose their controller.
    #[error(
        "the nodes {0:?} have both roles, and such a broker cannot follow Apache Kafka's controllers. Run `dohle storage split` on \
         each, start its two processes with Dohle, and release the controllers once all are running"
    )]
    CombinedNodes(Vec<i32>),
    /// These voters could not return to Apache Kafka together with this one.
    #[error(
        "the voters {0:?} cannot return to Apache Kafka, because they were finalized or added after the conversion. Start this \
         controller with Dohle again, and remove them from the quorum first"
    )]
    FinalVoters(Vec<i32>),
    /// The configuration would give Apache Kafka other voters than the quorum has.
    #[error(
        "controller.quorum.voters lists {configured:?}, but the quorum has the fixed voters {voters:?}. Apache Kafka would count only \
         those in the list, so both programs could have a majority: list all voters, as before the adoption"
    )]
    OtherVoters {
        /// The voters in the configuration.
        configured: Vec<i32>,
        /// The voters of the quorum.
        voters: Vec<i32>,
    },
    /// The log has an end that may be neither put into a checkpoint nor dropped.
    #[error(
        "the entries {from} to {to} of the metadata log are not known to be committed. {SETTLE}"
    )]
    Uncommitted {
        /// The index of the first such entry.
        from: u64,
        /// The index of the last such entry.
        to: u64,
    },
    /// The log ends between the two steps of a change of the voters.
    #[error("a change of the voters is unfinished. {SETTLE}")]
    ChangingVoters,
    /// Apache Kafka would vote without knowing of the missing entries.
    #[error("this controller lacks entries of the metadata log that it had confirmed. {SETTLE}")]
    LostEntries,
    /// Apache Kafka would hand out a broker epoch again.
    #[error("a broker epoch lies beyond the end of the metadata log. {SETTLE}")]
    BrokerEpochs,
    /// The former Apache Kafka would not start.
    #[error(
        "{feature} is at level {level}, but the former Apache Kafka of this controller supports at most {highest}. Start \
         this controller with Dohle again, and lower the level with `kafka-features.sh downgrade`"
    )]
    RaisedLevel {
        /// The name of the feature.
        feature: String,
        /// The level of the feature.
        level: i16,
        /// The highest level of Apache Kafka.
        highest: i16,
    },
    /// The same conditions apply as to an adoption, and Apache Kafka's former metadata must be readable.
    #[error(transparent)]
    Condition(#[from] AdoptionError),
    /// This broker's metadata cannot be read, or the disk failed. The command can be repeated.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

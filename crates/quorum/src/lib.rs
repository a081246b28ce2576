//! Commits the controller's decisions: a replica of the metadata log, the single controller actor, snapshots.
//!
//! An entry of the log contains the metadata records of a decision, and is applied by replaying them.
//!
//! # Main types
//! - [`Quorum`] is a running replica on a controller. Its [`ReplicaService`] answers the other replicas.
//! - [`ControllerHandle`] lets any node ask the active controller, in this process or through a [`ControllerLink`].
//! - [`MetadataFeed`] serves committed metadata to other processes, where a [`MetadataFollower`] receives it. A
//!   [`DeltaSubscription`] delivers the changes within a process.
//! - [`MetadataLogStore`] is the contract of the store that keeps the log.
//! - [`Adoption`] and [`Release`] take metadata over from Apache Kafka and give it back. [`Recovery`] replaces it after
//!   a disaster.
//!
//! # The way of a request
//! 1. [`ControllerHandle::ask`] puts the request into the mailbox of the controller's task, or sends it to the node of
//!    the active controller.
//! 2. That task (`controller/actor.rs`) decides the waiting requests with the crate `controller`, and proposes all
//!    their records as one entry.
//! 3. Once a majority of the voters has stored the entry, each replica replays it (`consensus/state_machine.rs`) and
//!    publishes the change to its subscribers.
//! 4. The task sends the responses, and decides the requests that have arrived meanwhile.
//!
//! # Folders
//! `quorum.rs` starts and stops a replica, and wires the folders together:
//! - `consensus/` replicates the log among the controllers.
//! - `controller/` makes the decisions while this replica leads, and lets any node ask for them.
//! - `store/` keeps the log and the snapshots on disk.
//! - `following/` delivers committed metadata to brokers.
//! - `kraft/` reads and converts the metadata log of Apache Kafka.
//! - `recovery/` inspects and replaces the metadata of a stopped node after a disaster.
//!
//! # What this crate may not do
//! A request is answered only after its changes are committed and applied on this replica. Subscriptions only deliver
//! committed changes. A replica that has lost durable data, or that cannot replay an entry, stops for good.
//!
//! Only this crate refers to the consensus library, and nothing on disk is in the library's formats. The crate opens no
//! connections and does not know RocksDB: its caller passes in the links and the store.

mod consensus;
mod controller;
mod error;
mod following;
mod kraft;
mod long_work;
mod quorum;
mod recovery;
mod store;

#[cfg(test)]
mod tests;

pub use consensus::network::{Lane, ReplicaLink, StandaloneLink};
pub use consensus::new_cluster::NewCluster;
pub use consensus::quorum_state::{Progress, QuorumState, ReplicaState, ReplicaStatus};
pub use consensus::replica::{Endpoint, Endpoints, ReplicaKey};
pub use consensus::replica_service::ReplicaService;
pub use consensus::voter_change_error::VoterChangeError;
pub use consensus::voter_changes::{VoterChanges, VoterRequest};
pub use controller::handle::{
    CLUSTER_METADATA, CommittedResponse, ControllerCall, ControllerHandle, ControllerKind,
    ControllerLink, ControllerResponse, EitherCall, EitherResponse, describe_quorum_request,
};
pub use controller::operation::{ControllerRequest, Decide, ResponseTimeout};
pub use controller::statistics::DecisionStatistics;
pub use error::{QuorumError, QuorumFailure};
pub use following::error::ResponseReplayError;
pub use following::feed::MetadataFeed;
pub use following::follower::{MetadataFollower, replay_response};
pub use following::subscription::{DeltaSubscription, MetadataProvenance, OwnFounding};
pub use kraft::adoption::{
    AdoptedMetadata, Adoption, AdoptionError, Finalization, Release, ReleaseError, ReleaseTarget,
    ReleasedLog, ReleasedMetadata, WayBack,
};
pub use kraft::observer::error::{KafkaResponseError, ObserverError};
pub use kraft::observer::{KafkaObserver, KafkaQuorumView, Observation};
pub use kraft::translation::{KafkaQuorum, TranslatedBatch, TranslationError, Translator};
pub use long_work::{is_large, offload_if};
pub use quorum::{Quorum, QuorumOptions};
pub use recovery::{MetadataOrigin, Recovery, RecoveryError, StoppedNode, StoredMetadata};
pub use store::file_store::FileStore;
pub use store::folder::{METADATA_FOLDER, has_metadata_log, lock_kafka_out};
pub use store::{Change, MetadataLogStore, OpenStore, StoredValue, SyncCallback, conformance};

//! Commits the controller's decisions: a replica of the metadata log, the single controller actor, snapshots.
//!
//! An entry of the log contains the metadata records of a decision, and is applied by replaying them. Only this crate
//! refers to the consensus library. All data on disk is in our own formats, in a store behind [`MetadataLogStore`].
//!
//! Invariants: a request is answered only after its changes are committed and applied on this replica.
//! Subscriptions only deliver committed changes. A replica that has lost durable data, or that cannot
//! replay an entry, stops for good.

mod adoption;
mod batch;
mod codec;
pub mod conformance;
mod controller_actor;
mod controller_handle;
mod decisions;
mod error;
mod feed;
mod file_store;
mod folder;
mod follower;
mod founding;
mod log_store;
mod lost_entries;
mod membership;
mod network;
mod new_cluster;
mod observer;
mod observers;
mod operation;
mod peer_codec;
mod quorum;
mod quorum_state;
mod replica;
mod replica_service;
mod room;
mod runtime;
mod snapshot;
mod snapshot_store;
mod snapshot_trigger;
mod stalls;
mod state_machine;
mod store;
mod subscription;
mod synced_end;
mod timeouts;
mod translation;
mod types;

mod voter_changes;

#[cfg(test)]
mod tests;

pub use adoption::{
    AdoptedMetadata, Adoption, AdoptionError, Finalization, Release, ReleaseError, ReleaseTarget, ReleasedLog,
    ReleasedMetadata, WayBack,
};
pub use controller_handle::{
    CLUSTER_METADATA, CommittedResponse, ControllerCall, ControllerHandle, ControllerKind, ControllerLink,
    ControllerResponse, EitherCall, EitherResponse, describe_quorum_request,
};
pub use decisions::DecisionStatistics;
pub use error::{QuorumError, QuorumFailure};
pub use feed::MetadataFeed;
pub use file_store::FileStore;
pub use folder::{METADATA_FOLDER, has_metadata_log, lock_kafka_out};
pub use follower::{MetadataFollower, replay_response};
pub use network::{Lane, ReplicaLink, StandaloneLink};
pub use new_cluster::NewCluster;
pub use observer::KafkaQuorumView;
pub use observer::{KafkaObserver, Observation};
pub use operation::{ControllerRequest, Decide, ResponseTimeout};
pub use quorum::{Quorum, QuorumOptions};
pub use quorum_state::{Progress, QuorumState, ReplicaState, ReplicaStatus};
pub use replica::{Endpoint, Endpoints, ReplicaKey};
pub use replica_service::ReplicaService;
pub use store::{Change, MetadataLogStore, OpenStore, StoredValue, SyncCallback};
pub use subscription::{DeltaSubscription, MetadataProvenance};
pub use translation::{KafkaQuorum, TranslatedBatch, TranslationError, Translator};
pub use voter_changes::{VoterChangeError, VoterChanges, VoterRequest};

//! Cluster metadata: an immutable [`Image`], the [`Delta`] between two images, and the [`Replay`] of records that turns
//! one image into the next. No async, no IO, no clock: the same records give the same image on every node.
//!
//! All changes are expressed in Kafka's metadata records, and three of our own ([`dohle_state`], [`mirrors`],
//! [`bucket_tokens`]). A record
//! that is unknown, belongs to an unsupported feature, or contradicts the image causes a [`ReplayError`]. The node must
//! then stop, because its view of the cluster would differ from that of the other nodes.

mod accounts;
mod broker_image;
pub mod bucket_tokens;
mod config_resource;
mod controller_image;
mod delta;
pub mod dohle_state;
pub mod features;
pub mod founding;
mod image;
pub mod joining;
pub mod metadata_versions;
mod mirror_copy;
pub mod mirrors;
mod partition_counts;
pub mod remote_storage;
mod replay;
mod replay_accounts;
mod replay_error;
mod snapshot;
mod topic_image;

#[cfg(test)]
mod tests;

pub use accounts::{Accounts, QuotaEntity, ScramCredential};
pub use broker_image::{BrokerEndpoint, BrokerImage};
pub use config_resource::{ConfigResource, config_resource_type};
pub use controller_image::ControllerImage;
pub use delta::{ChangedKeys, Delta};
pub use features::FeatureRange;
pub use image::Image;
pub use mirror_copy::MirrorCopy;
pub use partition_counts::{BrokerCounts, PartitionCounts};
pub use remote_storage::BucketClaim;
pub use replay::Replay;
pub use replay_error::ReplayError;
pub use topic_image::{LeaderRecoveryState, PartitionImage, TopicImage};

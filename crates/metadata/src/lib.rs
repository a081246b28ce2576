//! The metadata of a cluster: its brokers, topics, settings, ACLs and features, and the replay of the records that
//! change them.
//!
//! An [`Image`] is the metadata as of one entry of the metadata log. It never changes, and its clones share their data.
//!
//! # The way of one entry
//! [`Replay::new`] starts from the current image, [`Replay::apply`] applies each record of the entry to a copy, and
//! [`Replay::finish`] returns a [`Delta`]: the image before, the image after, and the [`ChangedKeys`] that show readers
//! where to look. A snapshot is a list of the same records ([`Image::to_records`], [`Image::from_records`]).
//!
//! All changes are expressed in Kafka's metadata records, and in three of our own ([`dohle_state`], [`mirrors`],
//! [`bucket_tokens`]). A record that is unknown, belongs to an unsupported feature, or contradicts the image causes a
//! [`ReplayError`]. The node must then stop, because its view of the cluster would differ from that of the other nodes.
//!
//! # What this crate may not do
//! It has no async code, no I/O and no clock, so the same records give the same image on every node. Which records are
//! written is decided in `dohle-controller`.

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

//! The errors of tiered storage, in words for an operator.

use dohle_bucket::BucketError;
use dohle_log::RemoteError;
use dohle_model::{BrokerId, LeaderEpoch, Offset};
use dohle_replication::PartitionError;

/// Why something could not be done with the bucket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TieringError {
    /// An operation has failed.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// The node has only just started, or its check has failed.
    #[error("the bucket has not passed its check yet")]
    NotReady,
    /// The key of an object that has to exist.
    #[error("the object {0} is missing")]
    Missing(String),
    /// A listing lacks objects of segments that the manifest has.
    #[error(
        "the bucket lacks objects of {count} of the listed segments, first in {first}: check its lifecycle rules"
    )]
    SegmentsMissing {
        /// The number of incomplete segments.
        count: usize,
        /// The key of the first incomplete segment's folder.
        first: String,
    },
    /// The key of an object with a wrong checksum or content.
    #[error("the object {0} is damaged, or a later release has written it")]
    Damaged(String),
    /// The first and the last offset of records that are neither local nor remote.
    #[error(
        "the manifest lacks the offsets from {0} to {1}: put its newest version back, or delete these records"
    )]
    Gap(Offset, Offset),
    /// The first and the last offset of records that were uploaded in tails.
    #[error(
        "the folder tails lacks the offsets from {0} to {1}, so the later records there cannot be restored either"
    )]
    TailsMissing(Offset, Offset),
    /// A leader has yet to fit the manifest to its log.
    #[error("the manifest does not match this replica yet")]
    Outdated,
    /// Another leader has written the manifest.
    #[error(
        "the manifest has the later leader epoch {0}; if that lasts, the metadata is older than the bucket"
    )]
    LaterLeader(LeaderEpoch),
    /// `dohle restore` has given the bucket to another cluster.
    #[error("a restored cluster has taken over the bucket, so this one no longer writes there")]
    TakenOver,
    /// The key of the token, which the metadata does not know.
    #[error(
        "the metadata does not know {0}, so another cluster with the same past has written it, or this one has come \
         back from older disks. Stop the other one. If this one is to go on, run `dohle recover claim-bucket`"
    )]
    ForeignToken(String),
    /// The addresses of the controllers of the cluster that has written last.
    #[error(
        "the bucket belongs to the cluster whose controllers are at {0}, so this one may be a copy of it, and only \
         reads there. If that cluster has moved here for good, run `dohle recover claim-bucket`"
    )]
    OtherAddresses(String),
    /// The token is unknown, but the broker may have missed its renewal.
    #[error(
        "this broker has no contact with the controller or is catching up, so it cannot verify the token of the bucket"
    )]
    StaleMetadata,
    /// The partitions whose records keep this cluster from claiming the bucket.
    #[error(
        "it would hide the later records that the bucket has for {0}. If this cluster has come back from older disks, \
         rebuild its quorum, so that its leaders continue after them. If a copy has written them, leave its segments \
         out with `dohle recover manifest --without`, and move the folder tails away. Then claim the bucket again"
    )]
    LaterRecords(String),
    /// A partition that keeps this cluster from claiming the bucket.
    #[error(
        "{0} is offline, so the bucket may have records that it lacks. Claim it once all partitions have a leader"
    )]
    Offline(String),
    /// The key of the token, which this cluster has written.
    #[error(
        "{0} is missing, so this is another bucket than the cluster's: correct the rsm.config settings. If the object \
         was deleted, or no topic is tiered yet, run `dohle recover claim-bucket`"
    )]
    MissingToken(String),
    /// A broker, and the key of the object that it should have written.
    #[error(
        "broker {0} has not written {1}, so it uses another bucket or prefix, or cannot use this one"
    )]
    OtherBucket(BrokerId, String),
    /// The topic's settings are from before it was tiered, or were lost.
    #[error(
        "the log has remote records, and no retention applies until the topic has remote.storage.enable=true again"
    )]
    NotTiered,
    /// This cluster must not write.
    #[error("this cluster is the rehearsal of a restore, and only reads the bucket")]
    ReadOnly,
    /// An upload has ended before records that must not reach the bucket.
    #[error(
        "the records have secrets of Kafka Connect, and remote.log.backup.topics does not name their topic"
    )]
    LeftOut,
    /// The gate has refused a removal that its reason does not permit.
    #[error("a check has failed, and the bucket keeps its records: {0}")]
    Forbidden(String),
    /// The local log cannot be used.
    #[error("{0}")]
    Local(String),
}

impl From<PartitionError> for TieringError {
    fn from(error: PartitionError) -> Self {
        Self::Local(error.to_string())
    }
}

impl TieringError {
    /// Whether the cluster stops writing until an operator decides.
    pub(crate) fn needs_operator(&self) -> bool {
        matches!(
            self,
            Self::TakenOver
                | Self::ForeignToken(_)
                | Self::MissingToken(_)
                | Self::OtherAddresses(_)
        )
    }

    /// Whether records are lost, unless an operator brings objects back.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged(_) | Self::Gap(..))
    }
}

impl From<TieringError> for RemoteError {
    fn from(error: TieringError) -> Self {
        let text = error.to_string().into();
        if error.is_damage() {
            Self::Damaged(text)
        } else {
            Self::Unavailable(text)
        }
    }
}

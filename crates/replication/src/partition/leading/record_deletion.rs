//! DeleteRecords on one partition: raises the log start offset, and reports how far the live replicas have followed.

use dohle_model::{BrokerId, Offset};
use dohle_protocol::ErrorCode;

use crate::partition::leading::record_source::ReadOnly;
use crate::partition::offsets::Movement;
use crate::partition::removal::{Removal, RemovalError};
use crate::partition::{Partition, PartitionError};

/// Why records cannot be deleted.
#[derive(Debug, thiserror::Error)]
pub enum DeleteRecordsError {
    /// The topic's only cleanup policy is compaction, which removes records by key.
    #[error("records of a topic with cleanup.policy=compact cannot be deleted by offset")]
    CompactedOnly,
    /// The topic is a mirror, or is read-only for a cut-over.
    #[error(transparent)]
    ReadOnly(ReadOnly),
    /// The offset is negative or above the high watermark.
    #[error("offset {requested} is not between 0 and the high watermark {high_watermark}")]
    OutOfRange {
        /// The requested offset.
        requested: Offset,
        /// One past the last committed record.
        high_watermark: Offset,
    },
    /// This broker does not lead the partition, or its disk has failed.
    #[error(transparent)]
    Partition(#[from] PartitionError),
}

impl DeleteRecordsError {
    /// The error code returned to the client.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::CompactedOnly => ErrorCode::PolicyViolation,
            Self::ReadOnly(reason) => reason.error_code(),
            Self::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Partition(error) => error.error_code(),
        }
    }
}

impl Partition {
    /// Deletes all records before `before`, or all committed records if `None`. Never lowers the log start offset.
    /// Readers see the new start at once; segments that lie entirely before it are deleted by the next retention check.
    /// Returns the offset that the low watermark must reach. Blocks.
    ///
    /// # Errors
    /// See [`DeleteRecordsError`].
    pub fn delete_records(&self, before: Option<Offset>) -> Result<Offset, DeleteRecordsError> {
        self.check_leadership(None)?;

        if let Some(reason) = self.role.leader().and_then(|leader| leader.read_only()) {
            return Err(DeleteRecordsError::ReadOnly(reason));
        }

        let policy = self.config().cleanup_policy;
        if policy.compact && !policy.delete {
            return Err(DeleteRecordsError::CompactedOnly);
        }

        let mut log = self.lock_log();
        let high_watermark = self.high_watermark();
        let requested = before.unwrap_or(high_watermark);
        if requested.0 < 0 || requested > high_watermark {
            return Err(DeleteRecordsError::OutOfRange {
                requested,
                high_watermark,
            });
        }

        match log.remove(Removal::DeleteRecords { start: requested }) {
            Ok(()) => drop(log),
            Err(RemovalError::Outdated) => return Err(self.why_not_leading().into()),
            Err(error) => return Err(PartitionError::Offline(error.to_string().into()).into()),
        }

        self.wake_watchers();
        Ok(requested)
    }

    /// Whether the log start offset has moved since it was stored.
    pub(crate) fn is_storing_log_start(&self) -> bool {
        self.offsets.stored_log_start() < self.reader().log_start_offset()
    }

    /// Notes the log start offset that the checkpoint has, on a leader or a follower.
    pub(crate) fn on_log_start_stored(&self, start: Offset) {
        if self.offsets.set_stored_log_start(start) == Movement::Moved {
            self.wake_watchers();
        }
    }

    /// The first offset that some live replica may still have a record for, even after a crash. Returns `None` if a
    /// live follower has not yet reported its log start.
    ///
    /// # Errors
    /// If this broker does not lead the partition.
    pub fn low_watermark(
        &self,
        is_live: impl Fn(BrokerId) -> bool,
    ) -> Result<Option<Offset>, PartitionError> {
        self.check_leadership(None)?;

        let start = self.offsets.stored_log_start();
        let low = self
            .role
            .leader()
            .map(|leader| leader.low_watermark(start, is_live));
        low.ok_or_else(|| self.why_not_leading())
    }
}

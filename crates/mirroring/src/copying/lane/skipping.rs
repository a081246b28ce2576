//! Passes over offsets that cannot be copied, where that is permitted.

use std::sync::Arc;

use dohle_metadata::Image;
use dohle_metadata::mirrors::MirrorFailure;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::mirrors::{MirrorFailureCause, is_repartition_topic};
use dohle_replication::{MirrorError, MirrorPosition, MirrorWriter};
use dohle_seams::OffloadExt;

use super::CopyError;
use crate::copying::assigning::copied_topic;
use crate::copying::checks::Failure;
use crate::copying::{LedPartition, Shared};

impl LedPartition {
    /// The failure from which an operator lets this leader recover.
    pub(super) fn recovery<'a>(&self, image: &'a Image) -> Option<&'a MirrorFailure> {
        let (id, index) = self.partition.key();
        image
            .mirrors()
            .last_failure(id, index)
            .filter(|it| it.recovery_epoch == Some(self.leader_epoch))
    }

    pub(super) fn is_empty_at(&self, end: Offset) -> bool {
        self.partition.reader().log_start_offset() == end
    }

    /// Whether an operator lets the log keep its records, and continue at the start of a source that has overtaken it.
    pub(super) fn may_pass_gap(&self, shared: &Shared, end: Offset) -> bool {
        let image = shared.image.load();
        let is_compacted = self.partition.config().cleanup_policy.compact;
        let has_own_retention =
            copied_topic(&image, self.partition.key()).is_some_and(|it| it.has_own_retention);
        let cause = self
            .recovery(&image)
            .map(|it| it.cause)
            .filter(|it| *it == MirrorFailureCause::Overtaken);

        cause.is_some_and(|cause| cause.keeps_records(has_own_retention, is_compacted))
            && !self.is_empty_at(end)
            && !self.progress.lock().has_caught_up()
    }

    /// Continues at `start`, as [`Self::may_pass_gap`] has permitted. Returns the new end.
    pub(super) async fn pass_gap(&self, end: Offset, start: Offset) -> Result<Offset, CopyError> {
        if start <= end {
            return Ok(end);
        }
        let passed = self.pass(end, start, None, true).await?;
        passed.ok_or_else(|| CopyError::Failed(Failure::narrow_gap(end)))
    }

    /// Continues after a damaged batch or a gap, if an operator has permitted exactly that. `epoch` is the leader
    /// epoch for the skipped offsets.
    pub(super) async fn pass_damage_or_fail(
        &self,
        shared: &Shared,
        end: Offset,
        epoch: Option<LeaderEpoch>,
        failure: Failure,
    ) -> Result<Offset, CopyError> {
        let image = shared.image.load_full();
        let topic = copied_topic(&image, self.partition.key()).ok_or(MirrorError::Outdated)?;

        let is_planned = |it: &MirrorFailure| {
            (it.cause, it.recovery_offset) == (failure.cause, failure.recovery_offset)
        };
        if failure.recovery_offset <= end || !self.recovery(&image).is_some_and(is_planned) {
            return Err(CopyError::Failed(failure));
        }

        let passed = self
            .pass(
                end,
                failure.recovery_offset,
                epoch.filter(|it| *it < topic.base_epoch),
                false,
            )
            .await?;

        passed.ok_or(CopyError::Failed(failure))
    }

    async fn pass(
        &self,
        end: Offset,
        to: Offset,
        epoch: Option<LeaderEpoch>,
        aborts: bool,
    ) -> Result<Option<Offset>, MirrorError> {
        let partition = Arc::clone(&self.partition);
        let at = MirrorPosition {
            leader_epoch: self.leader_epoch,
            end,
        };
        let pass = move || MirrorWriter::new(&partition, at).pass(to, epoch, aborts);
        let passed = self.partition.directory().pools().upkeep.run(pass).await?;
        if passed.is_some() {
            let topic_partition = self.partition.topic_partition();
            tracing::warn!(%topic_partition, from = end.0, to = to.0, "a mirror skips offsets, and keeps its records");
        }

        Ok(passed)
    }

    /// Empties the log, and continues at the recovery offset, if that is permitted. Returns the new end.
    pub(super) async fn skip_or_fail(
        &self,
        shared: &Shared,
        end: Offset,
        failure: Failure,
    ) -> Result<Offset, CopyError> {
        let image = shared.image.load_full();
        let topic = copied_topic(&image, self.partition.key()).ok_or(MirrorError::Outdated)?;
        let recovery = self.recovery(&image);
        let is_empty = self.is_empty_at(end);
        let (has_caught_up, was_empty) = {
            let progress = self.progress.lock();
            (progress.has_caught_up(), progress.empty_at.is_some())
        };

        // Kafka Streams often deletes these records within a round trip.
        let name = &self.partition.topic_partition().topic;
        let is_purged = topic.follows_log_start()
            && (name.ends_with("-repartition")
                || is_repartition_topic(name, self.partition.config().segment_bytes));
        let is_permitted = match failure.cause {
            MirrorFailureCause::OldFormat => {
                !has_caught_up && is_empty && recovery.is_some_and(|it| it.cause == failure.cause)
            }
            _ if is_purged => true,
            // Records that this leader has not copied itself may be the last copy, as after a reversal.
            _ => {
                !has_caught_up
                    && (recovery.is_some() || !topic.has_caught_up)
                    && (is_empty || (was_empty && topic.follows_log_start()))
            }
        };

        if !is_permitted {
            return Err(CopyError::Failed(failure));
        }

        if end.0 > 0 && !is_purged {
            let topic_partition = self.partition.topic_partition();
            let to = failure.recovery_offset.0;
            tracing::warn!(%topic_partition, to, reason = failure.message, "a mirror that has not caught up yet skips offsets");
        }

        let partition = Arc::clone(&self.partition);
        let at = MirrorPosition {
            leader_epoch: self.leader_epoch,
            end,
        };
        let skip = move || MirrorWriter::new(&partition, at).skip(failure.recovery_offset);
        Ok(self.partition.directory().pools().upkeep.run(skip).await?)
    }
}

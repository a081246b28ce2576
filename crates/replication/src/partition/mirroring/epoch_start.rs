//! What the leader of a mirror does to its log when an epoch begins: it recovers from a failure, or resets the
//! producers of the source after a stop.

use std::sync::Arc;

use dohle_log::FollowError;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::mirrors::MirrorFailureCause;
use dohle_seams::OffloadExt;

use crate::directories::SHORTAGE_DELAY;
use crate::partition::Partition;
use crate::partition::leading::leader_state::LeaderState;
use crate::partition::leading::record_source::{MirrorLeadership, RecordSource};
use crate::partition::locked_log::LockedLog;
use crate::partition::removal::Removal;

impl LockedLog<'_> {
    /// Carries out the recovery or the reset with which the epoch of `state` begins, if any. Blocks.
    pub(in crate::partition) fn begin_mirror_epoch(&mut self, state: &mut LeaderState) {
        let partition = self.partition();
        let epoch = state.leader_epoch();
        let Some(mirror) = &mut state.mirror else {
            return;
        };

        let is_compacted = partition.config().cleanup_policy.compact;
        if let Some((cause, offset)) = mirror.recovery.take()
            && partition.restoring_epoch().is_none()
            && !cause.keeps_records(mirror.has_own_retention, is_compacted)
        {
            // The high watermark may go back, which ends all that has relied on it.
            partition.resign();
            self.recover_mirror(cause, offset);
        }

        mirror.lacks_reset = self.lacks_reset(state.source, mirror);
        if mirror.lacks_reset {
            // The followers of the former epoch may be ahead, and must not commit the reset.
            change_mirror(partition, |former| former.holds_high_watermark = true);

            if let Some(aborted) = self.try_reset(epoch) {
                mirror.lacks_reset = false;
                mirror.aborted_transactions = aborted;
            }
        }
    }

    /// Whether the log still has producers of the source, although the topic is no longer mirrored. Without any, it
    /// gets no reset, because some applications wait for the record before the end offset.
    fn lacks_reset(&mut self, source: RecordSource, mirror: &MirrorLeadership) -> bool {
        let partition = self.partition();
        let reader = partition.reader();
        let end = reader.log_end_offset();
        let last_epoch = reader
            .leader_epoch_at(end.plus(-1))
            .or_else(|| reader.leader_epoch_at(end));
        let has_own_records = last_epoch.is_some_and(|epoch| epoch >= mirror.base_epoch);

        match source {
            RecordSource::Mirror => false,
            RecordSource::Reset => self.knows_producers(),
            // An unclean leader may have missed the stop, or have only some of its markers. Any other one may know
            // producers that had expired on the leader of the stop.
            RecordSource::Producers | RecordSource::Markers if has_own_records => {
                copied_end(partition, mirror.base_epoch).is_some_and(|end| {
                    self.knows_producer_before(end) && !self.forget_producers_before(end)
                })
            }
            RecordSource::Producers | RecordSource::Markers if last_epoch.is_some() => {
                self.knows_producers()
            }
            // A log without records may know only the times of producers.
            RecordSource::Producers | RecordSource::Markers => {
                let last_write_ms = self
                    .producers()
                    .iter()
                    .map(|producer| producer.last_timestamp)
                    .max();
                last_write_ms.is_some_and(|time_ms| time_ms < mirror.changed_at_ms)
            }
        }
    }

    fn recover_mirror(&mut self, cause: MirrorFailureCause, offset: Offset) {
        let partition = self.partition();
        let shares_records = cause == MirrorFailureCause::Diverged && offset != Offset(0);
        if shares_records && offset < partition.truncation_limit() {
            // More would be lost than the failure has reported. The partition fails again, with the present facts.
            return;
        }

        let removal = if shares_records {
            Removal::MirrorTruncation { end: offset }
        } else {
            Removal::MirrorRestart { start: offset }
        };
        let from = partition.reader().log_end_offset().0;

        // An error has taken the partition offline.
        if self.remove(removal).is_ok() {
            let topic_partition = partition.topic_partition();
            let to = partition.reader().log_end_offset().0;
            let cause = cause.name();
            tracing::warn!(%topic_partition, cause, from, to, "a failed mirror continues at another offset");
        }
    }

    /// Resets the producers of the source. Returns the number of aborted transactions. After an error, such as a full
    /// disk, it tries again later.
    fn try_reset(&mut self, epoch: LeaderEpoch) -> Option<usize> {
        let partition = self.partition();
        let now_ms = partition.environment.clock.now_ms();
        let reset = partition.write_records(self, now_ms, |log| log.reset_producers(epoch, now_ms));
        if let (Err(FollowError::Storage(error)), Some(this)) = (&reset, partition.this.upgrade()) {
            partition.fail(error);
            partition.environment.control_runtime.spawn(async move {
                tokio::time::sleep(SHORTAGE_DELAY).await;
                let pool = Arc::clone(&this.directory().pools().roles);
                let retry = move || {
                    let mut log = this.lock_log();
                    if !this.is_closed() {
                        log.retry_reset(epoch);
                    }
                };
                pool.run(retry).await;
            });
        }

        if let Ok(transactions @ 1..) = reset {
            let topic_partition = partition.topic_partition();
            tracing::warn!(%topic_partition, transactions, "aborted the transactions that a stopped mirror has left open");
        }

        reset.ok()
    }

    fn retry_reset(&mut self, epoch: LeaderEpoch) {
        let partition = self.partition();

        if partition.leader_epoch() == Some(epoch)
            && let Some(aborted) = self.try_reset(epoch)
        {
            if let Some(leader) = partition.role.write().leader_mut() {
                leader.begin_at(partition.reader().log_end_offset());
            }

            change_mirror(partition, |mirror| {
                mirror.lacks_reset = false;
                mirror.aborted_transactions = aborted;
            });
            partition.wake_followers();
            partition.advance_high_watermark();
        }
    }
}

fn change_mirror(partition: &Partition, change: impl FnOnce(&mut MirrorLeadership)) {
    if let Some(leader) = partition.role.write().leader_mut()
        && let Some(mirror) = &mut leader.mirror
    {
        change(mirror);
    }
}

/// Where the copied records end, if the log still has the last of them.
fn copied_end(partition: &Partition, base_epoch: LeaderEpoch) -> Option<Offset> {
    let (_, end) = partition
        .reader()
        .end_offset_for_epoch(LeaderEpoch(base_epoch.0 - 1))?;
    let last_epoch = partition.reader().leader_epoch_at(end.plus(-1))?;
    (last_epoch < base_epoch).then_some(end)
}

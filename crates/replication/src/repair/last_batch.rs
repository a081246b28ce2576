//! What a replica does with a last batch that nothing has confirmed at its start. It keeps the batch while the
//! partition has no leader, but wins no election by it. As a follower, it takes the leader's batch instead.

use dohle_log::UnconfirmedBatch;
use dohle_model::{LeaderEpoch, Offset};

use crate::following::FollowedLeader;
use crate::partition::Partition;

impl Partition {
    /// Looks at the last batch of a log that has just been opened. Blocks.
    pub(crate) fn note_unconfirmed_batch(&self) {
        self.take_unconfirmed_batch();

        let log_directory = self.directory().log_directory();
        let is_end_confirmed = log_directory.was_cleanly_shut_down()
            || log_directory.high_watermark(self.topic_partition())
                == self.reader().log_end_offset();

        // A segment that cannot be read is checked when a reader needs it.
        if let Ok(Some(batch)) = self.reader().unconfirmed_last_batch(is_end_confirmed) {
            self.repairs()
                .unconfirmed_batches
                .lock()
                .insert(self.key(), batch);
        }
    }

    /// Forgets that the last batch is unconfirmed, and returns it if it was.
    pub(crate) fn take_unconfirmed_batch(&self) -> Option<UnconfirmedBatch> {
        self.repairs()
            .unconfirmed_batches
            .lock()
            .remove(&self.key())
    }

    /// The leader epoch of the last record and the log end offset, without what damage may have added to them.
    pub(crate) fn certain_end(&self) -> (Option<LeaderEpoch>, Offset) {
        let end = self.reader().log_end_offset();
        // An epoch in which this replica has led without a record does not count, unless retention has left no other.
        let epoch = self
            .certain_epoch_before(end)
            .or_else(|| self.reader().leader_epoch_at(end));

        let unconfirmed = self
            .repairs()
            .unconfirmed_batches
            .lock()
            .get(&self.key())
            .copied();
        let Some(batch) = unconfirmed else {
            return (epoch, end);
        };

        let epoch = batch
            .earlier_epoch
            .map_or(epoch, |earlier| epoch.min(Some(earlier)));
        let end = if batch.follows_gap {
            batch.previous_end
        } else {
            end
        };
        (epoch, end)
    }

    /// Sets an unconfirmed last batch aside. This has to precede the first fetch: a raised offset would make that skip
    /// records, and a raised epoch would hide a divergence. Blocks.
    pub(crate) fn give_up_unconfirmed_batch(&self, followed: FollowedLeader) {
        let Some(batch) = self.take_unconfirmed_batch() else {
            return;
        };

        // A restart takes a replica out of the ISR. One that is in it nevertheless must keep all its records.
        if followed.was_in_sync {
            return;
        }

        tracing::info!(
            topic_partition = %self.topic_partition(),
            offset = batch.previous_end.0,
            "nothing confirms the offset or the leader epoch of the last batch; fetching it again"
        );

        // Already reported: a failure has taken the partition or its directory offline.
        let _ = self.truncate_as_follower(followed.leader_epoch, || batch.previous_end);
    }
}

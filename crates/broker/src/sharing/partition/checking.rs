//! Checks the batches of records before a write archives them, so that one damaged copy loses no job.
//!
//! A window that has met damage is discarded without that write, as at a change of the leader. Its successor delivers
//! the same records again, once the partition is repaired.

use std::ops::Range;
use std::sync::Arc;

use dohle_log::ReadError;
use dohle_model::Offset;
use dohle_protocol::ErrorCode;
use dohle_replication::PartitionError;

use super::{Refusal, SharePartition, State};

/// Why the offsets of a write must not be archived.
pub(super) struct Doubt {
    reason: String,
    /// An offset in the segment that has to be checked, unless the log knows its damage already.
    suspected: Option<Offset>,
}

impl Doubt {
    /// The answer to the acknowledgements in the write.
    pub(super) fn refusal(&self) -> Refusal {
        let message = format!("The records are delivered again, because {}.", self.reason);
        Refusal::new(ErrorCode::KafkaStorageError, message)
    }
}

impl SharePartition {
    /// Notes the log's damage before a read, unless that would hide a change since an earlier one.
    pub(super) fn note_damage_changes(&self, state: &mut State) {
        let changes = self.log.reader().damage_changes();
        if changes != state.damage_changes && !state.window.depends_on_earlier_reads() {
            state.damage_changes = changes;
        }
    }

    /// Checks that the log has given the window intact batches at these offsets.
    pub(super) async fn check_batches(&self, ranges: Vec<Range<Offset>>) -> Result<(), Doubt> {
        if ranges.is_empty() {
            return Ok(());
        }

        let verified = self.log.verify_offsets(ranges).await;

        // This is read last, because a repair may have replaced the batches just before their verification.
        let changes = self.log.reader().damage_changes();
        let has_changed = changes != self.state.lock().damage_changes;

        let (reason, suspected) = match verified {
            Ok(()) if !has_changed => return Ok(()),
            Ok(()) => ("the log was damaged when they were read".to_owned(), None),
            Err(PartitionError::Read(ReadError::Damaged(offsets))) => (
                format!("the leader's copy is damaged at offset {}", offsets.start),
                Some(offsets.start),
            ),
            // The error has started a check, or has taken the log directory offline.
            Err(_) => ("the leader cannot read its copy".to_owned(), None),
        };

        Err(Doubt { reason, suspected })
    }

    /// Discards the window, and loads the stored state again once the log keeps readers from the damage.
    pub(super) fn discard_doubtful_window(self: &Arc<Self>, doubt: &Doubt) {
        tracing::warn!(
            group = %self.key.group_id(), partition = %self.log.topic_partition(), reason = doubt.reason,
            "the records that a share group was about to archive are delivered again"
        );

        let must_load = self.discard_window(&mut self.state.lock(), &doubt.refusal());
        let share = Arc::clone(self);
        let suspected = doubt.suspected;

        self.services.spawn(async move {
            if let Some(offset) = suspected {
                share.log.check_segment_at(offset).await;
            }
            if must_load {
                share.start_loading();
            }
        });
    }
}

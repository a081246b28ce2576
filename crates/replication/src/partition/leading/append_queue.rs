//! The appends of one partition, from their arrival to their acknowledgement. They wait first for the log. With
//! `acks=all` they then wait for the high watermark, and otherwise for the disk if `flush.messages` asks for that.
//!
//! Everything written belongs to the leadership in which it was written, and is refused when that ends: from then on,
//! other records may take the same offsets.

use std::collections::VecDeque;
use std::sync::Arc;

use dohle_log::LogAppendInfo;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::validation::ValidatedBatch;
use parking_lot::Mutex;

use crate::partition::leading::append_completion::{AppendCompletion, ProduceError};
use crate::partition::leading::committing::Progress;
use crate::partition::leading::refused_batches::BatchSequence;

/// Which acknowledgements an append needs, and when it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAcks {
    /// None, or only the leader's: `acks=0` and `acks=1`.
    Leader,
    /// All in-sync replicas: `acks=all`.
    All,
    /// Requires enough in-sync replicas, but completes as soon as the leader has the batch. For callers that watch the
    /// high watermark themselves.
    AllToldEarly,
}

impl RequiredAcks {
    pub(crate) fn needs_insync_replicas(self) -> bool {
        match self {
            Self::Leader => false,
            Self::All | Self::AllToldEarly => true,
        }
    }

    fn waits_for_commit(self) -> bool {
        match self {
            Self::All => true,
            Self::Leader | Self::AllToldEarly => false,
        }
    }
}

/// A validated batch that is not in the log yet.
pub(crate) struct PendingAppend {
    pub(crate) batch: ValidatedBatch,
    pub(crate) required_acks: RequiredAcks,
    pub(crate) completion: Arc<AppendCompletion>,
    pub(crate) index: usize,
    /// The batch may only be written in the leadership that includes this epoch. `None` if any will do.
    pub(crate) only_in: Option<LeaderEpoch>,
}

impl PendingAppend {
    pub(crate) fn refuse(self, error: ProduceError) {
        self.completion.complete(self.index, Err(error));
    }

    fn slot(&self) -> Slot {
        let sequence = BatchSequence::of(&self.batch.header);
        Slot {
            completion: Arc::clone(&self.completion),
            index: self.index,
            sequence,
        }
    }
}

/// A batch that is in the log, and its place there.
pub(crate) type WrittenAppend = (PendingAppend, LogAppendInfo);

/// An append that is in the leader's log and waits for the disk or the high watermark.
struct DelayedAppend {
    end_offset: Offset,
    appended: LogAppendInfo,
    slot: Slot,
}

impl DelayedAppend {
    fn complete(self) {
        self.slot
            .completion
            .complete(self.slot.index, Ok(self.appended));
    }
}

/// The appends that wait for the disk.
#[derive(Default)]
struct UnflushedAppends {
    unflushed: Vec<DelayedAppend>,
    /// The appends that a thread other than their own is writing.
    being_written: Vec<Slot>,
}

/// The place for the result of an append.
struct Slot {
    completion: Arc<AppendCompletion>,
    index: usize,
    sequence: Option<BatchSequence>,
}

/// The appends that wait for one leadership, in the order of their arrival.
#[derive(Default)]
struct Purgatory {
    /// The epoch in which the leadership began; `None` while this broker does not lead.
    leadership: Option<LeaderEpoch>,
    /// The appends that complete once they are on disk. Few topics need this, and each partition would pay for it with
    /// memory.
    for_disk: Option<Box<UnflushedAppends>>,
    /// The appends that complete once they are committed.
    for_commit: VecDeque<DelayedAppend>,
}

/// The appends of a leadership that has ended.
#[must_use = "they have to be refused"]
#[derive(Default)]
pub(crate) struct AbortedAppends(Vec<Slot>);

impl AbortedAppends {
    /// Refuses the appends. Calls `note` for each before its producer can learn of the error.
    pub(crate) fn refuse(self, error: &ProduceError, note: impl Fn(Option<BatchSequence>)) {
        for slot in self.0 {
            note(slot.sequence);
            slot.completion.complete(slot.index, Err(error.clone()));
        }
    }
}

/// The waiting appends of one partition. None of its locks is held while another one is taken.
#[derive(Default)]
pub(crate) struct AppendQueue {
    arrived: Mutex<Vec<PendingAppend>>,
    written: Mutex<Purgatory>,
}

impl AppendQueue {
    pub(crate) fn push(&self, append: PendingAppend) {
        self.arrived.lock().push(append);
    }

    /// Whether no append waits for the log.
    pub(crate) fn is_empty(&self) -> bool {
        self.arrived.lock().is_empty()
    }

    /// Takes the appends that wait for the log.
    pub(crate) fn take_arrived(&self) -> Vec<PendingAppend> {
        std::mem::take(&mut *self.arrived.lock())
    }

    /// Sets the appends that are being written, so that they end with the leadership. To be called under the log's
    /// lock.
    pub(crate) fn set_being_written(&self, appends: &[PendingAppend]) {
        let slots = appends.iter().map(PendingAppend::slot).collect();
        self.written
            .lock()
            .for_disk
            .get_or_insert_default()
            .being_written = slots;
    }

    /// Ends the leadership, and begins the next one if there is any. To be called while the role is locked.
    pub(crate) fn change_leadership(&self, next: Option<LeaderEpoch>) -> AbortedAppends {
        let next = Purgatory {
            leadership: next,
            ..Purgatory::default()
        };
        let Purgatory {
            for_disk,
            for_commit,
            ..
        } = std::mem::replace(&mut *self.written.lock(), next);
        let UnflushedAppends {
            unflushed,
            being_written,
        } = *for_disk.unwrap_or_default();

        let waiting = unflushed
            .into_iter()
            .chain(for_commit)
            .map(|waiting| waiting.slot);
        AbortedAppends(waiting.chain(being_written).collect())
    }

    /// Completes an append of a leadership, or lets it wait. `progress` is what that leadership has reached. If it has
    /// ended, the append is passed to `refuse`. Returns whether the append waits.
    pub(crate) fn acknowledge(
        &self,
        (append, appended): WrittenAppend,
        progress: &Progress,
        refuse: impl FnOnce(PendingAppend),
    ) -> bool {
        let end_offset = appended.last_offset.plus(1);
        let waits_for_commit = append.required_acks.waits_for_commit();
        let reached = match append.required_acks {
            RequiredAcks::Leader => progress.released_end,
            RequiredAcks::All => progress.high_watermark,
            RequiredAcks::AllToldEarly => end_offset,
        };
        if end_offset <= reached {
            append.completion.complete(append.index, Ok(appended));
            return false;
        }

        let mut written = self.written.lock();
        if written.leadership != Some(progress.leadership) {
            drop(written);
            refuse(append);
            return false;
        }

        let PendingAppend {
            batch,
            completion,
            index,
            ..
        } = append;
        completion.note_appended(index, &appended);

        let slot = Slot {
            completion,
            index,
            sequence: BatchSequence::of(&batch.header),
        };
        let waiting = DelayedAppend {
            end_offset,
            appended,
            slot,
        };

        if waits_for_commit {
            written.for_commit.push_back(waiting);
        } else {
            written
                .for_disk
                .get_or_insert_default()
                .unflushed
                .push(waiting);
        }

        true
    }

    /// Completes the appends that need not wait any longer. Does nothing if the leadership has ended.
    pub(crate) fn complete(&self, progress: &Progress) {
        let mut written = self.written.lock();
        if written.leadership != Some(progress.leadership) {
            return;
        }

        if let Some(for_disk) = written.for_disk.as_deref_mut() {
            // A repeated batch has its old, lower offsets, so the list is not always in log order.
            for_disk
                .unflushed
                .extract_if(.., |waiting| waiting.end_offset <= progress.released_end)
                .for_each(DelayedAppend::complete);
        }

        let is_committed =
            |waiting: &mut DelayedAppend| waiting.end_offset <= progress.high_watermark;
        while let Some(waiting) = written.for_commit.pop_front_if(is_committed) {
            waiting.complete();
        }
    }
}

//! How batches reach a partition's log.
//!
//! Appends of all connections are collected in a queue. The caller that gets the log's lock drains it with one
//! gathered write. A caller that finds the lock taken leaves its batch in the queue and moves on, so no worker
//! blocks on the lock. While workers avoid disks, a thread of the log directory drains the queue.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_log::{AppendError, PartitionLog, ProducerStateError};
use dohle_model::LeaderEpoch;
use dohle_protocol::validation::ValidatedBatch;

use crate::directories::hosted_directory::is_no_space;
use crate::partition::Partition;
use crate::partition::leading::append_completion::{AppendCompletion, ProduceError};
use crate::partition::leading::append_queue::{PendingAppend, RequiredAcks, WrittenAppend};
use crate::traffic::TopicCount;

/// Who drains a queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writer {
    /// The task that has queued the batches, or most of them.
    Producer,
    /// Any other task or thread. The producers must learn that the leadership has ended even if the write never does.
    Other,
}

impl Partition {
    /// Queues a validated batch. Nothing is written until [`Self::drain_appends`] is called. The result is stored in
    /// slot `index` of `completion`. With `only_in`, the batch is refused with [`ProduceError::NotLeader`] unless it is
    /// written in the leadership that includes this epoch.
    pub fn enqueue_append(
        &self,
        batch: ValidatedBatch,
        required_acks: RequiredAcks,
        completion: &Arc<AppendCompletion>,
        index: usize,
        only_in: Option<LeaderEpoch>,
    ) {
        let completion = Arc::clone(completion);
        self.appends.push(PendingAppend {
            batch,
            required_acks,
            completion,
            index,
            only_in,
        });
    }

    /// Writes the queued appends, unless another caller holds the log: that one will write them.
    pub fn drain_appends(&self) {
        self.drain_here(Writer::Producer);
    }

    /// Like [`Self::drain_appends`], for a task that partitions in other log directories depend on, so that it must not
    /// block even once. If there are such directories, this costs a change of threads.
    pub fn drain_appends_without_blocking(&self) {
        if self.has_other_directories() {
            self.drain_in_pool()
        } else {
            self.drain_appends()
        }
    }

    /// Writes the appends that were queued while the caller held the log.
    pub(crate) fn drain_appends_of_others(&self) {
        if !self.appends.is_empty() {
            self.drain_here(Writer::Other);
        }
    }

    fn drain_here(&self, writer: Writer) {
        loop {
            match self.try_disk(|| self.write_queued(writer)) {
                Some(true) => {}
                Some(false) => return,
                None => return self.drain_in_pool(),
            }
        }
    }

    /// Leaves the queued appends to a thread of the log directory. A partition has at most one such job in the queue of
    /// the pool, however many producers wait.
    fn drain_in_pool(&self) {
        self.refuse_if_closed();

        let Some(this) = self.this.upgrade() else {
            return;
        };
        if self.is_drain_queued.swap(true, Ordering::AcqRel) {
            return;
        }

        self.directory().pools().appends.spawn(Box::new(move || {
            this.is_drain_queued.swap(false, Ordering::AcqRel);

            // Other partitions may use the thread before the next write.
            let has_more = this
                .environment
                .workers
                .measure(|| this.write_queued(Writer::Other));
            if has_more {
                this.drain_in_pool();
            }
        }));
    }

    /// Refuses the queued appends of a closed partition. Appends that arrive just after the partition was closed must
    /// not wait for a thread that may hang with its disk.
    fn refuse_if_closed(&self) {
        if self.is_closed() {
            self.refuse_arrived(&self.why_not_appending());
        }
    }

    /// Refuses the appends that wait for the log.
    pub(crate) fn refuse_arrived(&self, error: &ProduceError) {
        for append in self.appends.take_arrived() {
            self.refuse(append, error.clone());
        }
    }

    /// Performs one gathered write, unless another caller holds the log. Returns whether another one has to follow.
    fn write_queued(&self, writer: Writer) -> bool {
        let Some(mut log) = self.try_lock_for_appends() else {
            self.refuse_if_closed();
            return false;
        };

        let pending = self.appends.take_arrived();
        if !pending.is_empty() {
            if writer == Writer::Other {
                self.appends.set_being_written(&pending);
            }
            self.append(&mut log, pending);
            if writer == Writer::Other {
                self.appends.set_being_written(&[]);
            }
        }

        drop(log);

        // A caller that queued a batch while the lock was held did not wait for it, so check again after unlocking.
        !self.appends.is_empty()
    }

    fn append(&self, log: &mut PartitionLog, mut pending: Vec<PendingAppend>) {
        let standing = self.leader_state().map(|state| {
            let is_outdated = |append: &mut PendingAppend| {
                append.only_in.is_some_and(|epoch| !state.includes(epoch))
            };
            pending
                .extract_if(.., is_outdated)
                .for_each(|append| append.refuse(ProduceError::NotLeader));
            state.refuse_unwanted(&mut pending, |append, error| self.refuse(append, error));

            let required = state.effective_min_insync_replicas();
            (
                state.leading_since(),
                state.leader_epoch(),
                state.isr().len(),
                required,
            )
        });

        let Some((leadership, leader_epoch, insync, required)) = standing else {
            let error = self.why_not_appending();
            for append in pending {
                self.refuse(append, error.clone());
            }
            return;
        };

        if let Some(refusal) = self.refusal_for_space() {
            // Open transactions can still end.
            let refused = pending.extract_if(.., |append| !append.batch.header.is_control());
            refused.for_each(|append| self.refuse(append, refusal.clone()));
        }

        if insync < required {
            let refused =
                pending.extract_if(.., |append| append.required_acks.needs_insync_replicas());
            refused.for_each(|append| {
                self.refuse(append, ProduceError::NotEnoughReplicas { insync, required })
            });
        }

        self.refuse_overtaking(log, &mut pending);

        let now_ms = self.environment.clock.now_ms();
        let batches: Vec<&ValidatedBatch> = pending.iter().map(|append| &append.batch).collect();

        let results = self.write_records(log, now_ms, |log| {
            let _operation = self.directory().operation();
            log.append_as_leader(&batches, leader_epoch, now_ms)
        });

        self.traffic()
            .add(TopicCount::ProduceRequests, pending.len());

        let mut appended = Vec::with_capacity(pending.len());
        let mut bytes = 0;
        let mut records = 0;
        let mut failure = None;
        for (append, result) in pending.into_iter().zip(results) {
            match result {
                Ok(result) => {
                    if !result.duplicate {
                        bytes += append.batch.bytes.len();
                        records += usize::try_from(append.batch.header.record_count).unwrap_or(0);
                    }
                    appended.push((append, result));
                }
                Err(AppendError::Storage(error)) => {
                    self.refuse(append, self.not_written(&error));
                    failure = Some(error);
                }
                // The error code alone would send the user looking for replicas. The log notes this refusal itself,
                // within the memory for producers.
                Err(error @ AppendError::Producer(ProducerStateError::NoRoom(_))) => {
                    append.refuse(ProduceError::NoSpace(error.to_string().into()));
                }
                Err(error) => append.refuse(ProduceError::Append(Arc::new(error))),
            }
        }

        self.traffic().add(TopicCount::BytesIn, bytes);
        self.traffic().add(TopicCount::RecordsIn, records);

        if let Some(error) = failure {
            self.fail(&error);
        }

        if !appended.is_empty() {
            // Followers need not wait for the high watermark: it waits for them.
            self.wake_followers();
        }

        let has_marker = appended
            .iter()
            .any(|(append, _)| append.batch.header.is_control());
        if has_marker {
            // A marker moves the last stable offset before it is committed itself.
            self.mark();
        }

        if self.reader().unflushed_offset().is_some() {
            self.flush_in_background();
        }

        if !appended.is_empty() {
            self.finish_appends(leadership, appended);
        }
    }

    fn not_written(&self, error: &Arc<io::Error>) -> ProduceError {
        if !is_no_space(error) {
            return ProduceError::Append(Arc::new(AppendError::Storage(Arc::clone(error))));
        }

        let path = self.directory().path().display();
        ProduceError::NoSpace(format!("cannot write to {path}: {error}").into())
    }

    /// Called once the appends of `leadership` are in the log. Commits what can be committed, and completes the appends
    /// that need not wait any longer.
    fn finish_appends(&self, leadership: LeaderEpoch, appended: Vec<WrittenAppend>) {
        let progress = self.advance_high_watermark();
        let Some(progress) = progress.filter(|progress| progress.leadership == leadership) else {
            let error = self.why_not_appending();
            for (append, _) in appended {
                self.refuse(append, error.clone());
            }
            return;
        };

        let mut waits = false;
        for append in appended {
            waits |= self.appends.acknowledge(append, &progress, |append| {
                self.refuse(append, self.why_not_appending())
            });
        }

        // They may have been committed or flushed just before they began to wait.
        if waits && let Some(progress) = self.advance_high_watermark() {
            self.appends.complete(&progress);
        }
    }

    /// Why records of producers are refused, if they are. Records of internal topics are accepted as long as there is
    /// any room.
    pub(crate) fn refusal_for_space(&self) -> Option<ProduceError> {
        let is_refused =
            self.directory().is_almost_full() && !self.topic_partition().topic.is_internal();
        is_refused.then(|| ProduceError::NoSpace(self.directory().refusal().into()))
    }
}

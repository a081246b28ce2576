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
use crate::partition::leading::append_completion::{AppendCompletion, ProduceError};
use crate::partition::leading::append_queue::{PendingAppend, RequiredAcks, WrittenAppend};
use crate::partition::{CloseReason, Partition};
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
        let appender = Appender {
            partition: self,
            writer: Writer::Producer,
        };
        appender.drain_here();
    }

    /// Like [`Self::drain_appends`], for a task that partitions in other log directories depend on, so that it must not
    /// block even once. If there are such directories, this costs a change of threads.
    pub fn drain_appends_without_blocking(&self) {
        if self.has_other_directories() {
            Appender::for_others(self).drain_in_pool()
        } else {
            self.drain_appends()
        }
    }

    /// Why records of producers are refused, if they are. Records of internal topics are accepted as long as there is
    /// any room.
    pub(in crate::partition) fn refusal_for_space(&self) -> Option<ProduceError> {
        let is_refused =
            self.directory().is_almost_full() && !self.topic_partition().topic.is_internal();
        is_refused.then(|| ProduceError::NoSpace(self.directory().refusal().into()))
    }
}

/// The task or thread that takes the queued appends of a partition, and writes or refuses them.
pub(in crate::partition) struct Appender<'a> {
    pub(super) partition: &'a Partition,
    writer: Writer,
}

impl<'a> Appender<'a> {
    /// An appender for batches that other tasks have queued.
    pub(in crate::partition) fn for_others(partition: &'a Partition) -> Self {
        Self {
            partition,
            writer: Writer::Other,
        }
    }

    /// Writes the queued appends, if there are any.
    pub(in crate::partition) fn drain(&self) {
        if !self.partition.appends.is_empty() {
            self.drain_here();
        }
    }

    fn drain_here(&self) {
        loop {
            match self.partition.try_disk(|| self.write_queued()) {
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

        let Some(this) = self.partition.this.upgrade() else {
            return;
        };
        if self.partition.is_drain_queued.swap(true, Ordering::AcqRel) {
            return;
        }

        self.partition
            .directory()
            .pools()
            .appends
            .spawn(Box::new(move || {
                this.is_drain_queued.swap(false, Ordering::AcqRel);

                // Other partitions may use the thread before the next write.
                let appender = Appender::for_others(&this);
                let has_more = this.environment.workers.measure(|| appender.write_queued());
                if has_more {
                    appender.drain_in_pool();
                }
            }));
    }

    /// Refuses the queued appends of a closed partition. Appends that arrive just after the partition was closed must
    /// not wait for a thread that may hang with its disk.
    fn refuse_if_closed(&self) {
        if self.partition.is_closed() {
            self.refuse_arrived(&self.why_not_appending());
        }
    }

    /// Refuses the appends that wait for the log.
    pub(in crate::partition) fn refuse_arrived(&self, error: &ProduceError) {
        for append in self.partition.appends.take_arrived() {
            self.refuse(append, error.clone());
        }
    }

    /// Performs one gathered write, unless another caller holds the log. Returns whether another one has to follow.
    fn write_queued(&self) -> bool {
        let Some(mut log) = self.partition.log.try_lock() else {
            self.refuse_if_closed();
            return false;
        };

        let pending = self.partition.appends.take_arrived();
        if !pending.is_empty() {
            if self.writer == Writer::Other {
                self.partition.appends.set_being_written(&pending);
            }
            self.append(&mut log, pending);
            if self.writer == Writer::Other {
                self.partition.appends.set_being_written(&[]);
            }
        }

        drop(log);

        // A caller that queued a batch while the lock was held did not wait for it, so check again after unlocking.
        !self.partition.appends.is_empty()
    }

    fn append(&self, log: &mut PartitionLog, mut pending: Vec<PendingAppend>) {
        let standing = self.partition.role.leader().map(|state| {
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

        if let Some(refusal) = self.partition.refusal_for_space() {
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

        let now_ms = self.partition.environment.clock.now_ms();
        let batches: Vec<&ValidatedBatch> = pending.iter().map(|append| &append.batch).collect();

        let results = self.partition.write_records(log, now_ms, |log| {
            let _operation = self.partition.directory().operation();
            log.append_as_leader(&batches, leader_epoch, now_ms)
        });

        self.partition
            .traffic()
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

        self.partition.traffic().add(TopicCount::BytesIn, bytes);
        self.partition.traffic().add(TopicCount::RecordsIn, records);

        if let Some(error) = failure {
            self.partition.fail(&error);
        }

        if !appended.is_empty() {
            // Followers need not wait for the high watermark: it waits for them.
            self.partition.wake_followers();
        }

        let has_marker = appended
            .iter()
            .any(|(append, _)| append.batch.header.is_control());
        if has_marker {
            // A marker moves the last stable offset before it is committed itself.
            self.partition.mark();
        }

        if !appended.is_empty() {
            self.finish_appends(leadership, appended);
        }
    }

    fn not_written(&self, error: &Arc<io::Error>) -> ProduceError {
        if !is_no_space(error) {
            return ProduceError::Append(Arc::new(AppendError::Storage(Arc::clone(error))));
        }

        let path = self.partition.directory().path().display();
        ProduceError::NoSpace(format!("cannot write to {path}: {error}").into())
    }

    /// Called once the appends of `leadership` are in the log. Commits what can be committed, and completes the appends
    /// that need not wait any longer.
    fn finish_appends(&self, leadership: LeaderEpoch, appended: Vec<WrittenAppend>) {
        let progress = self.partition.advance_high_watermark();
        let Some(progress) = progress.filter(|progress| progress.leadership == leadership) else {
            let error = self.why_not_appending();
            for (append, _) in appended {
                self.refuse(append, error.clone());
            }
            return;
        };

        let mut waits = false;
        for append in appended {
            waits |= self
                .partition
                .appends
                .acknowledge(append, &progress, |append| {
                    self.refuse(append, self.why_not_appending())
                });
        }

        // They may have been committed or flushed just before they began to wait.
        if waits && let Some(progress) = self.partition.advance_high_watermark() {
            self.partition.appends.complete(&progress);
        }
    }

    /// Why an append is rejected, given that this broker does not lead.
    pub(in crate::partition) fn why_not_appending(&self) -> ProduceError {
        match self.partition.closed.load().as_deref() {
            Some(CloseReason::NotHosted) => ProduceError::NotHosted,
            Some(CloseReason::Offline(reason)) => ProduceError::Storage(Arc::clone(reason)),
            Some(CloseReason::Stopped) | None => ProduceError::NotLeader,
        }
    }
}

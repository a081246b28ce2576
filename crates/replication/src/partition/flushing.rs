//! When the records of a partition are on disk, and who waits for that.
//!
//! With `log.fsync.enable`, a record counts as replicated or committed only once it is durable. `flush.messages` and
//! `flush.ms` hold back some records in the same way, and also their acknowledgement with `acks=1`.
//!
//! Which records still have to be flushed depends on the log, not on the role of this broker: records that a follower
//! has copied must be flushed before they count as replicated, and also before a leader commits them if this broker
//! leads meanwhile. Truncation ends it for the records that it removes.
//!
//! Small appends become durable in the journal of the log directory, which serves all its partitions with one write.
//! Everything else takes a flush of the log.
//!
//! A partition has at most one flush that is running or queued, so that a slow disk does not take all threads for
//! blocking work. Records written meanwhile share the next flush.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_log::PartitionLog;
use dohle_model::Offset;
use dohle_seams::{Fault, OffloadExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::directories::SHORTAGE_DELAY;
use crate::directories::journaling::JournalWaiter;
use crate::partition::Partition;

/// No offset of a record reaches this.
const NOWHERE: Offset = Offset(i64::MAX);

/// Which records `flush.messages` and `flush.ms` hold back, and whether a flush is on its way.
#[derive(Debug)]
struct State {
    /// Whether a flush is running or queued.
    is_scheduled: bool,
    /// Whether another flush has to follow the current one.
    is_wanted: bool,
    /// Records from here on must not be committed before everything below `held_until` is on disk. `NOWHERE` if none
    /// wait.
    held_from: Offset,
    /// The end of the records that have to be on disk. It is `NOWHERE` while batches are being written that may need a
    /// flush, and nothing else waits for one.
    held_until: Offset,
}

impl State {
    fn requires_flush(&self) -> bool {
        self.held_from != NOWHERE && self.held_until != NOWHERE
    }
}

/// The flushes of one partition.
#[derive(Debug)]
pub(crate) struct Flushes(Mutex<State>);

impl Default for Flushes {
    fn default() -> Self {
        Self(Mutex::new(State {
            is_scheduled: false,
            is_wanted: false,
            held_from: NOWHERE,
            held_until: NOWHERE,
        }))
    }
}

impl Flushes {
    /// Holds back what is about to be written from `start` on, until [`Self::end_writing`] decides. Both are called
    /// under the log's lock.
    fn begin_writing(&self, start: Offset) {
        let mut state = self.0.lock();
        // Records that are held back already also hold back the later ones.
        if state.held_from == NOWHERE {
            state.held_from = start;
            state.held_until = NOWHERE;
        }
    }

    /// Ends the uncertainty: `unflushed` are the written records, if they have to be on disk before they count.
    fn end_writing(&self, unflushed: Option<Range<Offset>>) {
        let mut state = self.0.lock();
        if let Some(Range { start, end }) = unflushed.filter(|unflushed| !unflushed.is_empty()) {
            state.held_from = state.held_from.min(start);
            state.held_until = end;
        } else if !state.requires_flush() {
            state.held_from = NOWHERE;
        }
    }

    /// One past the last record that is not held back, in a log that ends at `end`.
    pub(super) fn released_end(&self, end: Offset) -> Offset {
        end.min(self.0.lock().held_from)
    }

    /// Applies the durable end. Returns whether this releases any records. It is read under the lock, because a
    /// truncation lowers it before other records are held at the same offsets.
    fn on_durable(&self, durable_end: impl FnOnce() -> Offset) -> bool {
        let mut state = self.0.lock();
        let end = durable_end();
        if !state.requires_flush() || end <= state.held_from {
            return false;
        }

        state.held_from = if end >= state.held_until {
            NOWHERE
        } else {
            end
        };

        true
    }

    /// Applies that the log ends at `end` now, and all later records are gone. To be called under the log's lock.
    pub(super) fn on_truncated(&self, end: Offset) {
        let mut state = self.0.lock();
        state.held_until = state.held_until.min(end);
        if state.held_from >= state.held_until {
            state.held_from = NOWHERE;
        }
    }

    /// Asks for a flush. Returns whether the caller has to start one.
    fn request(&self) -> bool {
        let mut state = self.0.lock();
        state.is_wanted = state.is_scheduled;
        !std::mem::replace(&mut state.is_scheduled, true)
    }

    /// The flush begins: later requests are for the next one.
    fn begin(&self) {
        self.0.lock().is_wanted = false;
    }

    /// The flush has ended. Returns whether another one has to follow, which then counts as queued.
    fn end(&self) -> bool {
        let mut state = self.0.lock();
        state.is_scheduled = state.is_wanted;
        state.is_scheduled
    }
}

impl Partition {
    /// Makes everything in the log durable and advances the recovery point. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error; the log directory is then offline.
    pub fn flush_log(&self) -> io::Result<()> {
        // One flush at a time: otherwise a second one could return before the first has synced the folder for both.
        let _flushing = self.flushing.lock();
        let Some(work) = self.with_open_log(PartitionLog::flush_work) else {
            return Ok(());
        };

        let operation = self.directory().operation();
        let flushed = work.run_reporting(|| operation.advance());
        drop(operation);

        let flushed = flushed.inspect_err(|error| {
            self.with_open_log(PartitionLog::on_flush_failed);
            self.fail(error);
        })?;

        match self.with_open_log(|log| log.on_flushed(flushed)) {
            Some(true) => self.settle(),
            // The log was truncated meanwhile, and the records before that point may still wait.
            Some(false) => self.flush_in_background(),
            None => {}
        }

        Ok(())
    }

    /// Releases what has waited for the durable end.
    fn settle(&self) {
        let has_released = self.flushes.on_durable(|| self.reader().durable_end());

        match self.advance_high_watermark() {
            Some(progress) if has_released => self.appends.complete(&progress),
            Some(_) => {}
            // The fetcher waits for this before it reports the records to the leader.
            None => self.wake_watchers(),
        }
    }

    /// Runs [`Self::flush_log`] on a thread of the log directory.
    ///
    /// # Errors
    /// Returns the disk's error, or one of its own if the directory fails meanwhile.
    pub async fn flush(self: &Arc<Self>) -> io::Result<()> {
        let partition = Arc::clone(self);
        let directory = self.directory();
        let flushed = directory.pools().flushes.run(move || partition.flush_log());
        directory
            .unless_failed(flushed)
            .await
            .unwrap_or_else(|| Err(io::Error::other("the log directory has failed")))
    }

    /// Flushes the log if `flush.messages` or `flush.ms` asks for that now. Blocks.
    pub(crate) fn flush_if_due(&self, now_ms: i64) {
        let is_due = self.with_open_log(|log| log.needs_flush(now_ms));
        if is_due == Some(true) {
            // Already reported: a failure has taken the directory offline.
            let _ = self.flush_log();
        }
    }

    /// Flushes the log without making anyone wait. If a flush is queued already, it serves this request, too.
    pub(crate) fn flush_in_background(&self) {
        if self.flushes.request()
            && let Some(this) = self.this.upgrade()
        {
            BackgroundFlush(this).queue();
        }
    }

    /// Lets `write` append records to the locked log, and sends them on their way to the disk. Leaders, followers
    /// and mirrors all append through this.
    pub(crate) fn write_records<T>(
        &self,
        log: &mut PartitionLog,
        now_ms: i64,
        write: impl FnOnce(&mut PartitionLog) -> T,
    ) -> T {
        let start = self.reader().log_end_offset();
        let may_need_flush = log.may_need_flushes();
        if may_need_flush {
            self.flushes.begin_writing(start);
        }

        let written = write(log);

        let end = self.reader().log_end_offset();
        let is_held_back = may_need_flush && log.needs_flush(now_ms);
        if may_need_flush {
            self.flushes.end_writing(is_held_back.then_some(start..end));
        }

        let needs_flush = is_held_back || (end != start && log.needs_fsync());
        if log.take_rolled() || (needs_flush && !send_to_journal(self, log)) {
            self.flush_in_background();
        }
        write_back_in_background(self, log);

        written
    }

    /// The part of the records before `released_end` that may count as replicated.
    pub(super) fn settled_end(&self, released_end: Offset) -> Offset {
        if self.config.load().fsync_enable {
            released_end.min(self.reader().durable_end())
        } else {
            released_end
        }
    }

    /// Whether records have to reach the disk before this replica commits them, or reports them to its leader.
    pub(crate) fn awaits_flush(&self) -> bool {
        let end = self.reader().log_end_offset();
        // After a failed flush, the partition is closed and nothing settles any more.
        !self.is_closed() && self.settled_end(self.flushes.released_end(end)) < end
    }

    /// Whether only this broker's own disk keeps the last records from being committed, because the partition has no
    /// other replica.
    #[must_use]
    pub fn awaits_only_its_disk(&self) -> bool {
        // The high watermark follows the durable end a moment later. A mirror may hold it for other reasons.
        self.is_sole_replica.load(Ordering::Relaxed)
            && self.high_watermark() < self.reader().log_end_offset()
            && self.mirror_epoch().is_none()
    }
}

impl JournalWaiter for Partition {
    fn on_journaled(&self) {
        self.settle();
    }

    fn on_journal_refused(&self) {
        self.flush_in_background();
    }
}

/// Hands the records that are not durable to the journal. Returns false if they need a flush instead.
fn send_to_journal(partition: &Partition, log: &mut PartitionLog) -> bool {
    let directory = partition.directory();
    if !directory.log_directory().journal().is_ready() {
        return false;
    }

    let Some(tail) = log.journal_tail(partition.topic_id()) else {
        return false;
    };

    directory.journal(tail, partition.this.clone());
    true
}

/// The one flush of a partition that is queued or running. It goes on for as long as further ones are wanted.
struct BackgroundFlush(Arc<Partition>);

impl BackgroundFlush {
    fn queue(self) {
        let pool = Arc::clone(&self.0.directory().pools().flushes);
        let queued_at = Instant::now();
        pool.spawn(Box::new(move || self.run(queued_at)));
    }

    fn run(self, queued_at: Instant) {
        let partition = &self.0;
        partition.flushes.begin();

        let flushed = if partition.awaits_flush() {
            let directory = partition.directory();
            directory.run_awaited_sync(queued_at, || partition.flush_log())
        } else {
            partition.flush_log()
        };

        match flushed {
            // The records are in the log, and must not be committed before they are on disk.
            Err(error) if Fault::of(&error) == Fault::Shortage && !partition.is_closed() => {
                let runtime = partition.environment.control_runtime.clone();
                runtime.spawn(async move {
                    tokio::time::sleep(SHORTAGE_DELAY).await;
                    self.queue();
                });
            }
            // Others may use the thread before the next one. Any other error has closed the partition.
            _ => {
                if !partition.is_closed() && partition.flushes.end() {
                    self.queue();
                }
            }
        }
    }
}

/// Starts the writeback of what appends have finished, if there is any. A disk that is only slow at this does not
/// count as stalled, because no record waits for it.
fn write_back_in_background(partition: &Partition, log: &mut PartitionLog) {
    let Some(writeback) = log.take_writeback() else {
        return;
    };

    let this = partition.this.clone();
    let run = move || {
        let written = writeback.run();
        match (written, this.upgrade()) {
            (Ok(()), Some(this)) => this.directory().on_written_back(),
            (Err(error), Some(this)) => this.fail(&error),
            (_, None) => {}
        }
    };

    let pool = &partition.directory().pools().writebacks;
    pool.spawn_optional(Box::new(run));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes that the records in a range have to be flushed.
    fn hold(flushes: &Flushes, start: i64, end: i64) {
        flushes.begin_writing(Offset(start));
        flushes.end_writing(Some(Offset(start)..Offset(end)));
    }

    fn released_of_100(flushes: &Flushes) -> i64 {
        flushes.released_end(Offset(100)).0
    }

    #[test]
    fn records_are_held_until_everything_required_is_on_disk() {
        let flushes = Flushes::default();
        flushes.begin_writing(Offset(90));
        assert_eq!(
            released_of_100(&flushes),
            90,
            "it is not known yet whether they need a flush"
        );

        flushes.end_writing(None);
        assert_eq!(released_of_100(&flushes), 100);

        hold(&flushes, 50, 60);
        hold(&flushes, 60, 80);
        assert_eq!(released_of_100(&flushes), 50);
        assert!(!flushes.on_durable(|| Offset(40)) && flushes.on_durable(|| Offset(60)));
        assert_eq!(released_of_100(&flushes), 60);
        assert!(flushes.on_durable(|| Offset(80)));
        assert_eq!(
            released_of_100(&flushes),
            100,
            "nothing after 80 requires a flush"
        );
    }

    #[test]
    fn truncated_records_hold_nothing_back() {
        let flushes = Flushes::default();
        hold(&flushes, 50, 80);
        flushes.on_truncated(Offset(70));
        assert_eq!(released_of_100(&flushes), 50);
        assert!(flushes.on_durable(|| Offset(70)));

        hold(&flushes, 70, 90);
        flushes.on_truncated(Offset(70));
        assert_eq!(released_of_100(&flushes), 100);
    }

    #[test]
    fn one_flush_at_a_time_serves_all_requests() {
        let flushes = Flushes::default();
        assert!(flushes.request());
        assert!(!flushes.request() && !flushes.request(), "it is queued");

        flushes.begin();
        assert!(!flushes.request());
        assert!(flushes.end(), "that request came after it had begun");

        flushes.begin();
        assert!(!flushes.end());
        assert!(flushes.request());
    }
}

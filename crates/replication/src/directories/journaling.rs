//! The thread that writes the journal of a log directory, and the checkpoints that free it again.
//!
//! There is no timer. The logs that begin to wait during one write share the next one.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Weak};

use dohle_log::{GROUP_RECORD_BYTES_MAX, LogKey, LogTail};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::directories::hosted_directory::HostedDirectory;

/// The owner of a log. Its methods run on the journal's thread, so they must not wait for the log's lock or the disk.
pub(crate) trait JournalWaiter: Debug + Send + Sync {
    /// The durable end of the log has reached the end of the tail.
    fn on_journaled(&self);

    /// The journal has not taken the tail, so the log needs a flush.
    fn on_journal_refused(&self);
}

type WaitingTail = (LogTail, Weak<dyn JournalWaiter>);

/// The tails that wait for the journal.
#[derive(Debug, Default)]
pub(crate) struct JournalQueue(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    /// A later tail of a log includes the earlier one.
    tails: BTreeMap<LogKey, WaitingTail>,
    /// When the first of these tails has come.
    since: Option<Instant>,
    /// Whether the thread is at work, or about to be.
    is_scheduled: bool,
}

impl JournalQueue {
    /// Returns whether the caller has to start the thread.
    fn push(&self, waiting: WaitingTail) -> bool {
        let mut queue = self.0.lock();
        queue.tails.insert(waiting.0.log(), waiting);
        queue.since.get_or_insert_with(Instant::now);

        !std::mem::replace(&mut queue.is_scheduled, true)
    }

    /// Takes all tails, with the time of the first. If there are none, the thread has to end.
    fn take(&self) -> Option<(Instant, Vec<WaitingTail>)> {
        let mut queue = self.0.lock();
        let tails = std::mem::take(&mut queue.tails);
        queue.is_scheduled = !tails.is_empty();

        Some((queue.since.take()?, tails.into_values().collect()))
    }
}

impl HostedDirectory {
    /// Makes the tail of a log durable in the background, and tells `waiter` how that has ended.
    pub(crate) fn journal(self: &Arc<Self>, tail: LogTail, waiter: Weak<dyn JournalWaiter>) {
        if self.journal_queue().push((tail, waiter)) {
            let directory = Arc::clone(self);
            let write = move || directory.write_waiting_tails();
            self.pools().journal.spawn(Box::new(write));
        }
    }

    fn write_waiting_tails(self: &Arc<Self>) {
        while let Some((since, tails)) = self.journal_queue().take() {
            let mut rest = &tails[..];

            while !rest.is_empty() {
                let (group, later) = rest.split_at(count_for_one_group(rest));
                self.run_awaited_sync(since, || self.write_group(group));
                rest = later;
            }
        }
    }

    fn write_group(self: &Arc<Self>, group: &[WaitingTail]) {
        // The partitions of a failed directory are closed, which ends all waits.
        if self.failure().is_some() {
            return;
        }

        let tails: Vec<_> = group.iter().map(|(tail, _)| tail).collect();
        let operation = self.operation();
        let written = self
            .log_directory()
            .journal()
            .write(&tails, self.randomness());
        drop(operation);

        let written = match written {
            Ok(written) => written,
            Err(error) => return self.fail(&error),
        };

        for ((_, waiter), is_durable) in group.iter().zip(written.are_durable) {
            match waiter.upgrade() {
                Some(waiter) if is_durable => waiter.on_journaled(),
                Some(waiter) => waiter.on_journal_refused(),
                None => {}
            }
        }

        if written.needs_checkpoint {
            let directory = Arc::clone(self);
            let checkpoint = move || directory.checkpoint_journal();
            self.pools().upkeep.spawn(Box::new(checkpoint));
        }
    }

    /// Syncs the logs in the older file of the journal, and frees that file. After a shortage, the next periodic
    /// checkpoint does that. Blocks.
    pub(crate) fn checkpoint_journal(&self) {
        if let Err(error) = self.try_checkpoint_journal() {
            self.fail(&error);
        }
    }

    fn try_checkpoint_journal(&self) -> io::Result<()> {
        let journal = self.log_directory().journal();
        let Some(checkpoint) = journal.begin_checkpoint() else {
            return journal.erase_if_empty();
        };

        let operation = self.operation();
        let synced = checkpoint.sync(|| operation.advance())?;

        // A sync succeeds if another one has just reported the loss of the same pages.
        if self.failure().is_some() {
            return Ok(());
        }

        journal.end_checkpoint(&synced)
    }
}

/// How many of the first tails fit into one group. Each tail is much smaller than that.
fn count_for_one_group(tails: &[WaitingTail]) -> usize {
    let mut size_bytes = 0;
    let fitting = tails.iter().take_while(|(tail, _)| {
        size_bytes += tail.size_bytes();
        size_bytes <= GROUP_RECORD_BYTES_MAX
    });

    fitting.count()
}

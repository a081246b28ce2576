//! The single thread that makes changes durable and reports it, in the order in which they were written.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, JoinHandle};

use dohle_quorum::SyncCallback;
use rocksdb::DB;

use crate::store::to_io_error;

/// The size of the thread's stack. The thread only waits for the disk and runs callbacks.
const STACK_BYTES: usize = 256 * 1024;

#[derive(Debug)]
pub(crate) struct SyncThread {
    waiting: Sender<SyncCallback>,
    thread: JoinHandle<()>,
}

impl SyncThread {
    pub(crate) fn start(database: Arc<DB>) -> io::Result<Self> {
        let (waiting, queue) = channel();

        #[expect(
            clippy::disallowed_methods,
            reason = "RocksDB is never part of a simulation"
        )]
        let builder = Builder::new()
            .name("dohle-quorum-sync".to_owned())
            .stack_size(STACK_BYTES);

        let thread = builder.spawn(move || run(&database, &queue))?;
        Ok(Self { waiting, thread })
    }

    /// Calls `when_durable` once everything written so far is durable.
    pub(crate) fn sync(&self, when_durable: SyncCallback) {
        if let Err(unsent) = self.waiting.send(when_durable) {
            unsent.0(Err(io::Error::other(
                "the sync thread of the metadata log has terminated",
            )));
        }
    }

    /// Waits until all callbacks have run.
    pub(crate) fn finish(self) {
        drop(self.waiting);
        if self.thread.join().is_err() {
            tracing::error!("the sync thread of the metadata log panicked");
        }
    }
}

fn run(database: &DB, queue: &Receiver<SyncCallback>) {
    // An error is final: once a disk has failed, its later results cannot be trusted.
    let mut failed: Option<(io::ErrorKind, String)> = None;
    while let Ok(first) = queue.recv() {
        let group: Vec<SyncCallback> = std::iter::once(first).chain(queue.try_iter()).collect();

        if failed.is_none()
            && let Err(error) = database.flush_wal(true)
        {
            let error = to_io_error(error);
            failed = Some((error.kind(), error.to_string()));
        }

        for when_durable in group {
            when_durable(match &failed {
                None => Ok(()),
                Some((kind, reason)) => Err(io::Error::new(*kind, reason.clone())),
            });
        }
    }
}

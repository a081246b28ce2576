//! The replicas that are on their way to another log directory. `directory_moves` moves them, and the checkpoints of
//! their targets have to list them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use dohle_log::CopyProgress;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::{Partition, PartitionKey};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Copying,
    /// The folders are being renamed. A move that is cancelled now ends only if this fails.
    Switching {
        is_cancelled: bool,
    },
    Cancelled,
    /// The partition is in the target directory.
    Done,
}

/// A replica on its way to another log directory.
pub(crate) struct Move {
    pub(crate) partition: Arc<Partition>,
    pub(crate) target: Arc<HostedDirectory>,
    /// The digits in the names of the folders.
    pub(crate) unique: String,
    /// The phase of the move. It is never locked while the disk works.
    pub(crate) phase: Mutex<Phase>,
    pub(crate) cancelled: Notify,
    /// Whether the checkpoints of the target contain the partition.
    pub(crate) is_arriving: AtomicBool,
    pub(crate) copied_bytes: AtomicU64,
    pub(crate) copied_end: AtomicI64,
}

impl Move {
    pub(crate) fn is_over(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Cancelled | Phase::Done)
    }

    /// Ends the move. Returns whether it is certain that the replica stays where it is.
    pub(crate) fn cancel(&self) -> bool {
        let mut phase = self.phase.lock();
        if let Phase::Switching { is_cancelled } = &mut *phase {
            *is_cancelled = true;
        }

        if *phase == Phase::Copying {
            *phase = Phase::Cancelled;
            self.cancelled.notify_one();
        }

        *phase == Phase::Cancelled
    }

    /// Ends the renaming of folders.
    pub(crate) fn end_switch(&self, is_done: bool) {
        let mut phase = self.phase.lock();
        *phase = match *phase {
            _ if is_done => Phase::Done,
            Phase::Switching { is_cancelled: true } => Phase::Cancelled,
            _ => Phase::Copying,
        };
    }

    /// The number of records that the copy lacks.
    pub(crate) fn lag(&self) -> i64 {
        self.partition.reader().log_end_offset().0 - self.copied_end.load(Ordering::Relaxed)
    }

    pub(crate) fn note(&self, progress: &CopyProgress) {
        self.copied_bytes
            .store(progress.size_bytes, Ordering::Relaxed);
        self.copied_end
            .store(progress.end_offset.0, Ordering::Relaxed);
    }
}

/// The moves that have begun, and have not been cleaned up yet.
#[derive(Default)]
pub(crate) struct RunningMoves(Mutex<BTreeMap<PartitionKey, Arc<Move>>>);

impl RunningMoves {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionKey, Arc<Move>>> {
        self.0.lock()
    }

    /// The moves to a directory that are not over.
    pub(crate) fn to(&self, directory: &Arc<HostedDirectory>) -> Vec<Arc<Move>> {
        let running = self.lock();
        running
            .values()
            .filter(|it| Arc::ptr_eq(&it.target, directory) && !it.is_over())
            .cloned()
            .collect()
    }

    /// The replicas that may move to a directory at any moment.
    pub(crate) fn arriving_in(&self, directory: &Arc<HostedDirectory>) -> Vec<Arc<Partition>> {
        let moves = self.to(directory);
        let arriving = moves
            .iter()
            .filter(|it| it.is_arriving.load(Ordering::Relaxed));
        arriving.map(|it| Arc::clone(&it.partition)).collect()
    }
}

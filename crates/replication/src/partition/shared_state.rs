//! What all partitions of a broker share.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use dohle_seams::Environment;
use parking_lot::Mutex;

use crate::clocks::Clocks;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::damage::CheckRequests;
use crate::partition::leading::refused_batches::RefusedBatches;
use crate::traffic::rate_limit::RateLimit;

/// The state of the whole broker that its partitions need. It holds the locks of the log directories, so no task may
/// keep it alive while it waits for its next turn.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub(crate) environment: Arc<Environment>,
    /// A partition refers to its own directory by the position, so that a move is a single store, and reading it costs
    /// no more than a pointer.
    pub(crate) directories: Vec<Arc<HostedDirectory>>,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) checks: Arc<CheckRequests>,
    /// `log.repair.io.max.bytes.per.second`, from the start of the background tasks on.
    pub(crate) repair_limit: OnceLock<Arc<RateLimit>>,
    pub(crate) refused_batches: Mutex<RefusedBatches>,
}

impl SharedState {
    pub(crate) fn new(
        environment: Arc<Environment>,
        directories: Vec<Arc<HostedDirectory>>,
    ) -> Arc<Self> {
        let last_used_ms = directories
            .iter()
            .filter_map(|directory| directory.log_directory().last_used_ms())
            .max();

        Arc::new(Self {
            clocks: Arc::new(Clocks::new(Arc::clone(&environment.clock), last_used_ms)),
            environment,
            directories,
            checks: Arc::default(),
            repair_limit: OnceLock::new(),
            refused_batches: Mutex::default(),
        })
    }

    /// Returns the position of a directory.
    ///
    /// # Panics
    /// If it does not belong to this broker.
    pub(crate) fn position_of(&self, directory: &Arc<HostedDirectory>) -> u16 {
        let at = self
            .directories
            .iter()
            .position(|known| Arc::ptr_eq(known, directory));
        at.and_then(|at| u16::try_from(at).ok())
            .expect("one of the broker's log directories")
    }

    /// Returns the directory that contains `path`, if it is another one than `current`.
    pub(super) fn other_directory_with(
        &self,
        current: &HostedDirectory,
        path: &Path,
    ) -> Option<&Arc<HostedDirectory>> {
        if path.starts_with(current.path()) {
            return None;
        }

        self.directories
            .iter()
            .find(|directory| path.starts_with(directory.path()))
    }

    /// Whether followers wait for space in any working log directory.
    pub(crate) fn has_directory_without_space(&self) -> bool {
        self.directories
            .iter()
            .any(|it| it.reserve().stops_followers() && it.failure().is_none())
    }
}

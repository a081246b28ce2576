//! The lowest floor: one log directory, with its threads, its free space, its journal, its checkpoint files, and the
//! folders that it sets aside or deletes. It knows no partition.

pub(crate) mod deleting;
pub(crate) mod directory_pools;
pub(crate) mod disk_reserve;
pub(crate) mod folders;
pub(crate) mod hosted_directory;
pub(crate) mod journaling;
pub(crate) mod set_aside;
pub(crate) mod slow_syncs;
pub(crate) mod spare_space;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The delay before work is repeated that failed for lack of open files or memory.
pub(crate) const SHORTAGE_DELAY: Duration = Duration::from_millis(100);

/// A log directory that could not be opened.
#[derive(Clone, Debug)]
pub struct UnopenedDirectory {
    /// The directory's position among all configured directories.
    pub position: usize,
    /// The path as configured.
    pub path: PathBuf,
    /// Why the directory could not be opened.
    pub reason: Arc<str>,
}

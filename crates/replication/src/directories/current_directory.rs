//! Which log directory holds a partition.

use std::path::Path;
use std::sync::Arc;

use crate::directories::hosted_directory::HostedDirectory;

/// The log directories of a broker. A partition refers to its own by the position, so that a move is a single store,
/// and reading it costs no more than a pointer.
pub(crate) type Directories = Arc<Vec<Arc<HostedDirectory>>>;

/// One of the log directories of a broker.
pub(crate) struct ChosenDirectory {
    pub(crate) all: Directories,
    pub(crate) at: u16,
}

impl ChosenDirectory {
    pub(crate) fn new(all: &Directories, directory: &Arc<HostedDirectory>) -> Self {
        Self {
            all: Arc::clone(all),
            at: position_of(all, directory),
        }
    }
}

/// Returns the position of a directory.
///
/// # Panics
/// If it does not belong to this broker.
pub(crate) fn position_of(all: &Directories, directory: &Arc<HostedDirectory>) -> u16 {
    let at = all.iter().position(|known| Arc::ptr_eq(known, directory));
    at.and_then(|at| u16::try_from(at).ok())
        .expect("one of the broker's log directories")
}

/// Returns the directory that contains `path`, if it is another one than `current`.
pub(crate) fn other_with<'a>(
    all: &'a Directories,
    current: &HostedDirectory,
    path: &Path,
) -> Option<&'a Arc<HostedDirectory>> {
    if path.starts_with(current.path()) {
        return None;
    }

    all.iter()
        .find(|directory| path.starts_with(directory.path()))
}

#[cfg(test)]
impl From<Arc<HostedDirectory>> for ChosenDirectory {
    fn from(only: Arc<HostedDirectory>) -> Self {
        Self {
            all: Arc::new(vec![only]),
            at: 0,
        }
    }
}

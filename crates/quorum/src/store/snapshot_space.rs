//! Room on the disk that snapshots leave for the log: without a snapshot a replica continues, without its log it does
//! not.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_seams::Disk;

/// The most room that is left for the log, which is more than it needs while a snapshot is being written.
const KEPT_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The room for one snapshot. Created before its first byte is written.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotSpace {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    kept_bytes: u64,
}

impl SnapshotSpace {
    /// Looks at the disk that holds `folder`. A small rest is shared equally. Blocks.
    pub(crate) fn of(disk: &Arc<dyn Disk>, folder: &Path) -> io::Result<Self> {
        let kept_bytes = KEPT_BYTES_MAX.min(disk.space(folder)?.usable_bytes / 2);
        Ok(Self {
            disk: Arc::clone(disk),
            folder: folder.to_owned(),
            kept_bytes,
        })
    }

    /// Checks that there is room for `size_bytes` more. Blocks.
    ///
    /// # Errors
    /// `StorageFull`, or the disk's error.
    pub(crate) fn check(&self, size_bytes: usize) -> io::Result<()> {
        let usable_bytes = self.disk.space(&self.folder)?.usable_bytes;
        if usable_bytes.saturating_sub(size_bytes as u64) >= self.kept_bytes {
            return Ok(());
        }

        let reason =
            format!("the disk has {usable_bytes} bytes left, which the metadata log may need");
        Err(io::Error::new(io::ErrorKind::StorageFull, reason))
    }
}

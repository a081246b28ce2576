//! Reads that may or may not wait for the disk.

use std::io;

use dohle_seams::DiskFile;

/// Whether a read may wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// The read may wait. For threads reserved for blocking work.
    ForDisk,
    /// The read fails with [`io::ErrorKind::WouldBlock`] if any of the data is not in memory.
    Never,
}

impl Waiting {
    pub(crate) fn read_at(
        self,
        file: &dyn DiskFile,
        buffer: &mut [u8],
        position: u64,
    ) -> io::Result<usize> {
        match self {
            Self::ForDisk => file.read_at(buffer, position),
            Self::Never => file.read_in_memory(buffer, position),
        }
    }
}

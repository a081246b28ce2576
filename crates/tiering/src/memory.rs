//! The memory of transfers.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::Bytes;
use dohle_seams::DiskFile;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most memory for transfers in one direction. It is enough for 1 GB/s from a store that is 60 ms away.
const TRANSFERS_BYTES_MAX: usize = 64 << 20;

/// A budget for the objects that are in memory. An object that exceeds it gets the whole budget.
#[derive(Debug)]
pub(crate) struct TransferMemory {
    pub(crate) size_bytes: usize,
    free: Arc<Semaphore>,
}

impl TransferMemory {
    pub(crate) fn new(budget_bytes: Option<usize>) -> Self {
        let size_bytes = budget_bytes.unwrap_or(usize::MAX).min(TRANSFERS_BYTES_MAX);
        Self {
            size_bytes,
            free: Arc::new(Semaphore::new(size_bytes)),
        }
    }

    /// Waits until an object fits into the budget. A small object counts with the buffers of its connection.
    pub(crate) async fn take(&self, size_bytes: usize) -> OwnedSemaphorePermit {
        let permits =
            u32::try_from(size_bytes.max(1 << 20).min(self.size_bytes)).expect("the budget fits");
        Arc::clone(&self.free)
            .acquire_many_owned(permits)
            .await
            .expect("never closed")
    }

    /// Whether a transfer would begin at once.
    pub(crate) fn has_room(&self, size_bytes: usize) -> bool {
        self.free.available_permits() >= size_bytes
    }
}

/// A downloaded chunk for which the disk has no room. It keeps its part of the budget.
#[derive(Debug)]
pub(crate) struct MemoryFile {
    pub(crate) bytes: Bytes,
    pub(crate) _permit: OwnedSemaphorePermit,
}

impl DiskFile for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut rest = usize::try_from(position)
            .ok()
            .and_then(|at| self.bytes.get(at..))
            .unwrap_or_default();
        io::Read::read(&mut rest, buffer)
    }

    fn read_in_memory(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buffer, position)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.bytes.len() as u64)
    }

    fn is_in_memory(&self, _: u64, _: usize) -> bool {
        true
    }

    fn load(&self, _: u64, _: usize) -> io::Result<()> {
        Ok(())
    }

    fn region_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn write_vectored_at(&self, _: &[io::IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_size(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn reserve(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

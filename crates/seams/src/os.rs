//! The system calls that only Linux has, each with a portable fallback.
//!
//! Other systems always use the fallbacks. On Linux, `DOHLE_PORTABLE=1` chooses them, so that the tests can run them.

#[cfg(target_os = "linux")]
mod linux;
mod portable;

use std::fs::File;
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::LazyLock;

/// Calls the function of this system.
macro_rules! of_this_system {
    ($function:ident($($argument:expr),*)) => {{
        #[cfg(target_os = "linux")]
        if !is_portable() {
            return linux::$function($($argument),*);
        }
        portable::$function($($argument),*)
    }};
}

/// Whether the fallbacks are in use.
#[inline]
#[must_use]
pub fn is_portable() -> bool {
    static IS_CHOSEN: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("DOHLE_PORTABLE").is_some_and(|it| it == "1"));
    cfg!(not(target_os = "linux")) || *IS_CHOSEN
}

/// Reads what the page cache has, or fails with [`io::ErrorKind::WouldBlock`]. The fallback waits for the disk.
#[inline]
pub(crate) fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    of_this_system!(read_cached(file, buffer, position))
}

/// Whether the page cache has the byte at `position`, or the system cannot tell.
#[inline]
pub(crate) fn may_be_cached(file: &File, position: u64) -> bool {
    of_this_system!(may_be_cached(file, position))
}

/// Whether the page cache has every page of a region. `None` if it has none, or if the system cannot count them, as
/// before Linux 6.5.
#[inline]
pub(crate) fn is_all_cached(file: &File, position: u64, size_bytes: NonZeroU64) -> Option<bool> {
    of_this_system!(is_all_cached(file, position, size_bytes))
}

/// Makes reads and writes of `file` bypass the page cache, or use it again. Fails with [`io::ErrorKind::InvalidInput`]
/// if they cannot bypass it.
pub(crate) fn bypass_cache(file: &File, is_bypassed: bool) -> io::Result<()> {
    of_this_system!(bypass_cache(file, is_bypassed))
}

/// Whether the file system of `path` reports its free inodes truly. Some network file systems always report none.
pub(crate) fn limits_inodes(path: &Path) -> bool {
    of_this_system!(limits_inodes(path))
}

/// Allocates blocks without changing the size of the file, where the system can.
pub(crate) fn reserve(file: &File, position: u64, size_bytes: u64) -> io::Result<()> {
    of_this_system!(reserve(file, position, size_bytes))
}

/// Writes the dirty pages at these positions to the disk. The fallback leaves that to the system: POSIX only has a
/// sync, which is expensive, and would take the error that the next sync has to report.
pub(crate) fn write_back(file: &File, positions: Range<u64>) -> io::Result<()> {
    of_this_system!(write_back(file, positions))
}

/// Advises the system to read a region ahead.
pub(crate) fn read_ahead(file: &File, position: u64, size_bytes: u64) {
    of_this_system!(read_ahead(file, position, size_bytes));
}

/// Fills the beginning of `bytes` with random ones, and returns their number.
pub(crate) fn read_random(bytes: &mut [u8]) -> io::Result<usize> {
    of_this_system!(read_random(bytes))
}

/// A number that no other living thread of this process has.
pub(crate) fn thread_id() -> i32 {
    of_this_system!(thread_id())
}

/// Whether a thread of this process is known to be running or ready to run.
pub(crate) fn is_runnable(thread_id: i32) -> bool {
    of_this_system!(is_runnable(thread_id))
}

/// Lowers the priority of the calling thread. The fallback does nothing, because it would lower that of the process.
///
/// # Errors
/// The system refuses.
pub fn lower_thread_priority(niceness: i32) -> io::Result<()> {
    of_this_system!(lower_thread_priority(niceness))
}

/// Prevents the kernel from using huge pages for this process.
///
/// # Errors
/// The system refuses.
pub fn use_small_pages() -> io::Result<()> {
    of_this_system!(use_small_pages())
}

/// Has the kernel kill this process when the thread that has started it ends. The fallback does nothing.
///
/// # Errors
/// The system refuses.
pub fn end_with_parent() -> io::Result<()> {
    of_this_system!(end_with_parent())
}

/// Sends `parts` on a socket, and returns the number of bytes sent. `has_more` lets the kernel wait for more bytes.
///
/// # Errors
/// The errors of `sendmsg`.
#[inline]
pub fn send(
    socket: BorrowedFd<'_>,
    parts: &[IoSlice<'_>],
    has_more: bool,
) -> rustix::io::Result<usize> {
    of_this_system!(send(socket, parts, has_more))
}

/// Sends a region of a file without copying it, and returns the number of bytes sent.
///
/// # Errors
/// The errors of `sendfile`, and `ENOSYS` if [`is_portable`].
#[inline]
pub fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    position: u64,
    size_bytes: usize,
) -> rustix::io::Result<usize> {
    of_this_system!(send_file(socket, file, position, size_bytes))
}

/// The number to pass to `SO_SNDBUF` or `SO_RCVBUF` for a buffer of `size_bytes`.
#[must_use]
pub fn socket_buffer_option(size_bytes: usize) -> usize {
    // Linux doubles the number.
    if cfg!(target_os = "linux") {
        size_bytes / 2
    } else {
        size_bytes
    }
}

//! The fallbacks, which need only POSIX. The parent module describes the calls.
#![expect(
    clippy::disallowed_methods,
    reason = "this module implements the abstractions of the operating system"
)]

use std::fs::File;
use std::io::{self, IoSlice, Read};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::io::Errno;

pub(super) fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    file.read_at(buffer, position)
}

pub(super) fn may_be_cached(_: &File, _: u64) -> bool {
    true
}

pub(super) fn is_all_cached(_: &File, _: u64, _: NonZeroU64) -> Option<bool> {
    None
}

pub(super) fn limits_inodes(_: &Path) -> bool {
    false
}

pub(super) fn bypass_cache(_: &File, is_bypassed: bool) -> io::Result<()> {
    if is_bypassed {
        Err(io::ErrorKind::InvalidInput.into())
    } else {
        Ok(())
    }
}

/// `posix_fallocate` would change the size of the file.
pub(super) fn reserve(_: &File, _: u64, _: u64) -> io::Result<()> {
    Ok(())
}

pub(super) fn write_back(_: &File, _: Range<u64>) -> io::Result<()> {
    Ok(())
}

pub(super) fn read_ahead(_: &File, _: u64, _: u64) {}

pub(super) fn read_random(bytes: &mut [u8]) -> io::Result<usize> {
    // It stays open, because a node may run out of file descriptors later.
    static SOURCE: OnceLock<File> = OnceLock::new();

    let mut source = match SOURCE.get() {
        Some(source) => source,
        None => {
            let opened = File::open("/dev/urandom")?;
            SOURCE.get_or_init(|| opened)
        }
    };

    source.read_exact(bytes)?;
    Ok(bytes.len())
}

pub(super) fn thread_id() -> i32 {
    static NEXT: AtomicI32 = AtomicI32::new(1);
    thread_local! {
        static OWN: i32 = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    OWN.with(|id| *id)
}

pub(super) fn is_runnable(_: i32) -> bool {
    false
}

pub(super) fn lower_thread_priority(_: i32) -> io::Result<()> {
    Ok(())
}

pub(super) fn use_small_pages() -> io::Result<()> {
    Ok(())
}

pub(super) fn end_with_parent() -> io::Result<()> {
    Ok(())
}

/// A Rust program ignores SIGPIPE, so it needs no flag against it.
pub(super) fn send(
    socket: BorrowedFd<'_>,
    parts: &[IoSlice<'_>],
    _: bool,
) -> rustix::io::Result<usize> {
    rustix::io::writev(socket, parts)
}

pub(super) fn send_file(
    _: BorrowedFd<'_>,
    _: BorrowedFd<'_>,
    _: u64,
    _: usize,
) -> rustix::io::Result<usize> {
    Err(Errno::NOSYS)
}

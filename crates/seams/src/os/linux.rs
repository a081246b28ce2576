//! The calls of Linux. The parent module describes them.
#![expect(
    clippy::disallowed_methods,
    reason = "this module implements the abstractions of the operating system"
)]

use std::ffi::{c_int, c_long, c_uint};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, FsWord, OFlags};
use rustix::io::{Errno, ReadWriteFlags, retry_on_intr};
use rustix::net::{SendAncillaryBuffer, SendFlags};
use rustix::process::Signal;
use rustix::rand::GetRandomFlags;

const SYNC_FILE_RANGE_WRITE: c_uint = 2;
const SYNC_FILE_RANGE_WAIT_AFTER: c_uint = 4;
/// The number of the call `cachestat`, which the C library does not wrap.
const SYS_CACHESTAT: c_long = 451;

// SAFETY: The signatures are those of `fcntl.h` and `unistd.h`. `sync_file_range` takes no pointer, and changes neither
// the content of a file nor a descriptor. rustix has neither call.
#[expect(unsafe_code, reason = "calls the C library")]
unsafe extern "C" {
    safe fn sync_file_range(file: c_int, position: i64, size_bytes: i64, flags: c_uint) -> c_int;
    fn syscall(number: c_long, ...) -> c_long;
}

#[inline]
pub(super) fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    match rustix::io::preadv2(
        file,
        &mut [IoSliceMut::new(buffer)],
        position,
        ReadWriteFlags::NOWAIT,
    ) {
        // The file system does not support this, or an emulator such as QEMU lacks the call.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.read_at(buffer, position),
        other => other.map_err(io::Error::from),
    }
}

#[inline]
pub(super) fn may_be_cached(file: &File, position: u64) -> bool {
    let read = rustix::io::preadv2(
        file,
        &mut [IoSliceMut::new(&mut [0])],
        position,
        ReadWriteFlags::NOWAIT,
    );

    // Other errors do not mean that the data is not cached: the file system may not support this.
    !matches!(read, Ok(0) | Err(Errno::AGAIN))
}

#[inline]
#[expect(unsafe_code, reason = "calls the C library")]
pub(super) fn is_all_cached(file: &File, position: u64, size_bytes: NonZeroU64) -> Option<bool> {
    let range = [position, size_bytes.get()];
    let mut counts = [0_u64; 5];

    // SAFETY: The kernel reads two numbers from `range`, and writes five to `counts`.
    let status = unsafe {
        syscall(
            SYS_CACHESTAT,
            c_long::from(file.as_raw_fd()),
            range.as_ptr(),
            counts.as_mut_ptr(),
            c_long::default(),
        )
    };

    let page_bytes = rustix::param::page_size() as u64;
    let pages = (position + size_bytes.get()).div_ceil(page_bytes) - position / page_bytes;
    let [cached, ..] = counts;

    // overlayfs and ZFS keep their pages elsewhere, and always report none.
    (status == 0 && cached > 0).then_some(cached >= pages)
}

pub(super) fn bypass_cache(file: &File, is_bypassed: bool) -> io::Result<()> {
    let mut flags = rustix::fs::fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, is_bypassed);
    Ok(rustix::fs::fcntl_setfl(file, flags)?)
}

pub(super) fn limits_inodes(path: &Path) -> bool {
    const EXT4: FsWord = 0xEF53;
    const XFS: FsWord = 0x5846_5342;

    rustix::fs::statfs(path).is_ok_and(|it| matches!(it.f_type, EXT4 | XFS))
}

pub(super) fn reserve(file: &File, position: u64, size_bytes: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, position, size_bytes) {
        Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn write_back(file: &File, positions: Range<u64>) -> io::Result<()> {
    // Linux reports an error once to each opening of a file, so a wait with `file` would take it from the next sync.
    let Ok(reopened) = File::open(format!("/proc/self/fd/{}", file.as_raw_fd())) else {
        return Ok(());
    };

    let start = i64::try_from(positions.start).map_err(io::Error::other)?;
    let end = i64::try_from(positions.end).map_err(io::Error::other)?;
    let flags = SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
    if sync_file_range(reopened.as_raw_fd(), start, end - start, flags) == 0 {
        return Ok(());
    }

    let error = io::Error::last_os_error();
    match Errno::from_io_error(&error) {
        Some(Errno::IO | Errno::NOSPC | Errno::DQUOT) => Err(error),
        // The pages are still dirty. For example, a sandbox may lack the call, or forbid it.
        _ => Ok(()),
    }
}

pub(super) fn read_ahead(file: &File, position: u64, size_bytes: u64) {
    // If the kernel ignores the advice, it still reads ahead by itself.
    let _ = rustix::fs::fadvise(
        file,
        position,
        NonZeroU64::new(size_bytes),
        Advice::WillNeed,
    );
}

pub(super) fn read_random(bytes: &mut [u8]) -> io::Result<usize> {
    Ok(retry_on_intr(|| {
        rustix::rand::getrandom(&mut *bytes, GetRandomFlags::empty())
    })?)
}

pub(super) fn thread_id() -> i32 {
    rustix::thread::gettid().as_raw_pid()
}

pub(super) fn is_runnable(thread_id: i32) -> bool {
    let stat =
        std::fs::read_to_string(format!("/proc/self/task/{thread_id}/stat")).unwrap_or_default();
    stat.rsplit_once(')')
        .is_some_and(|(_, rest)| rest.starts_with(" R"))
}

pub(super) fn lower_thread_priority(niceness: i32) -> io::Result<()> {
    rustix::process::nice(niceness)?;
    Ok(())
}

pub(super) fn use_small_pages() -> io::Result<()> {
    Ok(rustix::thread::disable_transparent_huge_pages(true)?)
}

pub(super) fn end_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(
        Signal::KILL,
    ))?)
}

#[inline]
pub(super) fn send(
    socket: BorrowedFd<'_>,
    parts: &[IoSlice<'_>],
    has_more: bool,
) -> rustix::io::Result<usize> {
    let flags = if has_more {
        SendFlags::NOSIGNAL | SendFlags::MORE
    } else {
        SendFlags::NOSIGNAL
    };

    match parts {
        [part] => rustix::net::send(socket, part, flags),
        parts => rustix::net::sendmsg(socket, parts, &mut SendAncillaryBuffer::default(), flags),
    }
}

#[inline]
pub(super) fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    mut position: u64,
    size_bytes: usize,
) -> rustix::io::Result<usize> {
    rustix::fs::sendfile(socket, file, Some(&mut position), size_bytes)
}

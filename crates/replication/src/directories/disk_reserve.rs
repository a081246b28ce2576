//! Keeps a part of each disk free, so that a node whose disk fills up continues to work.
//!
//! While less than the reserve is free, producers are refused, and followers stop fetching. If others are in sync, the
//! replicas are withdrawn (`reported_directories`), so that producers continue with brokers that have room. Everything
//! else may use the reserve: internal topics, transaction markers, metadata, checkpoints, and the files that deletions
//! write.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dohle_model::readable::size;
use dohle_seams::{Disk, DiskSpace, Environment, reserve_bytes};

use crate::directories::hosted_directory::HostedDirectory;
use crate::directories::spare_space;

/// The free space is read this often if nothing can use it up before.
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Reading the free space takes microseconds, but wakes a thread.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Producers are expected to fill the page cache no faster than this.
const WRITTEN_BYTES_PER_MS_MAX: u64 = 4 * 1024 * 1024;

/// The size and free space of the disk that holds a log directory, with its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectorySpace {
    /// The total size in bytes. Some file systems do not know it, and report 0.
    pub total_bytes: u64,
    /// The space available to this process, in bytes.
    pub usable_bytes: u64,
    /// The space that producers leave free, in bytes.
    pub reserve_bytes: u64,
}

impl DirectorySpace {
    /// The number of free bytes from which producers may continue. More than the reserve, so that each deletion does
    /// not let in a few records at a time.
    pub(crate) fn resume_bytes(self) -> u64 {
        self.reserve_bytes + self.reserve_bytes / 2
    }

    /// The bytes that the disk lacks until producers are safe from being refused.
    pub(crate) fn missing_bytes(self) -> u64 {
        self.resume_bytes().saturating_sub(self.usable_bytes)
    }

    fn of_disk(self) -> DiskSpace {
        DiskSpace {
            total_bytes: self.total_bytes,
            usable_bytes: self.usable_bytes,
        }
    }
}

/// Whether the disk has too little space for records of producers, given whether it had before.
fn is_short(space: DirectorySpace, was_short: bool) -> bool {
    let needed = if was_short {
        space.resume_bytes()
    } else {
        space.reserve_bytes
    };
    space.usable_bytes < needed
}

/// Whether even the reserve is used up, given whether it was before. The spare space may just have been released.
fn is_used_up(space: DirectorySpace, was_used_up: bool) -> bool {
    spare_space::is_needed(space.of_disk())
        || (was_used_up && space.usable_bytes < space.reserve_bytes / 2)
}

/// When to read the free space again: before the fastest producer could use up the reserve.
fn next_sample(space: DirectorySpace, is_short: bool) -> Duration {
    if is_short {
        return SAMPLE_INTERVAL_MAX;
    }

    let left = space.usable_bytes.saturating_sub(space.reserve_bytes);
    Duration::from_millis(left / WRITTEN_BYTES_PER_MS_MAX)
        .clamp(SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX)
}

/// The reserve of the disk that holds a log directory.
#[derive(Debug, Default)]
pub(crate) struct DiskReserve {
    /// `log.dir.reserve.max.bytes`
    bytes_max: u64,
    is_short: AtomicBool,
    is_used_up: AtomicBool,
    /// The free space as it was last read, for messages and metrics.
    usable_bytes: AtomicU64,
    total_bytes: AtomicU64,
}

impl DiskReserve {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    fn applied_to(
        &self,
        DiskSpace {
            total_bytes,
            usable_bytes,
        }: DiskSpace,
    ) -> DirectorySpace {
        DirectorySpace {
            total_bytes,
            usable_bytes,
            reserve_bytes: reserve_bytes(total_bytes, self.bytes_max),
        }
    }

    /// Whether records of producers are refused. Read for every append.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Whether even the reserve is gone.
    pub(crate) fn is_used_up(&self) -> bool {
        self.is_used_up.load(Ordering::Relaxed)
    }

    /// Whether the followers of any topics wait for space.
    pub(crate) fn stops_followers(&self) -> bool {
        self.is_short() || self.is_used_up()
    }

    /// The size and free space of the disk, as last read. Zeros before that.
    fn space(&self) -> DirectorySpace {
        self.applied_to(DiskSpace {
            total_bytes: self.total_bytes.load(Ordering::Relaxed),
            usable_bytes: self.usable_bytes.load(Ordering::Relaxed),
        })
    }

    /// Stores a reading of the disk. Returns whether replicas have lost or gained room.
    fn set(&self, space: DirectorySpace, is_short: bool) -> bool {
        self.total_bytes.store(space.total_bytes, Ordering::Relaxed);
        self.usable_bytes
            .store(space.usable_bytes, Ordering::Relaxed);

        let is_used_up = is_used_up(space, self.is_used_up.load(Ordering::Relaxed));
        let was_used_up = self.is_used_up.swap(is_used_up, Ordering::Relaxed);
        self.is_short.swap(is_short, Ordering::Relaxed) != is_short || was_used_up != is_used_up
    }
}

impl HostedDirectory {
    /// Whether the disk is almost full, so that records of producers are refused.
    #[must_use]
    pub fn is_almost_full(&self) -> bool {
        self.reserve().is_short()
    }

    /// The size and free space of the disk as of the last look, at most a second ago. Zeros before the first one.
    #[must_use]
    pub fn recent_space(&self) -> DirectorySpace {
        self.reserve().space()
    }

    /// Reads the size and free space of the disk. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn read_space(&self, disk: &dyn Disk) -> io::Result<DirectorySpace> {
        Ok(self.reserve().applied_to(disk.space(self.path())?))
    }

    /// Tells a producer why its records are refused while the disk is almost full.
    pub(crate) fn refusal(&self) -> String {
        let space = self.recent_space();
        let path = self.path().display();
        let free = size(space.usable_bytes);
        let needed = size(space.resume_bytes());
        format!(
            "the disk of {path} is almost full: {free} free, {needed} needed to accept records again"
        )
    }

    /// Applies a look at the disk's free space. Returns when to look again. `prepare` runs before producers may
    /// continue; they wait for another look if it returns false. Blocks as long as `prepare` does.
    pub(crate) fn on_space(
        &self,
        space: DirectorySpace,
        prepare: impl FnOnce() -> bool,
    ) -> Duration {
        let was_short = self.is_almost_full();
        let is_short = is_short(space, was_short) || (was_short && !prepare());
        if self.reserve().set(space, is_short) {
            self.notify();
        }

        let directory = self.path().display();
        let free_bytes = space.usable_bytes;
        let needed_bytes = space.resume_bytes();
        if is_short && !was_short {
            tracing::warn!(
                %directory,
                free_bytes,
                needed_bytes,
                "the disk is almost full; producers have to wait: delete records, topics or other files, enlarge the \
                 disk, or lower log.dir.reserve.max.bytes"
            );
        } else if was_short && !is_short {
            tracing::info!(%directory, free_bytes, needed_bytes, "the disk has room again; producers may continue");
        }

        next_sample(space, is_short)
    }

    /// Reads the free space, deletes what is set aside and in the way, and applies the result as [`Self::on_space`]
    /// does. Returns when to look again. Blocks.
    pub(crate) fn look_at_space(
        &self,
        environment: &Environment,
        counts_set_aside: bool,
        prepare: impl FnOnce() -> bool,
    ) -> Duration {
        let disk = &*environment.disk;
        // If this fails, the next write shows whether the disk works.
        let Ok(mut space) = self.read_space(disk) else {
            return SAMPLE_INTERVAL_MAX;
        };

        if counts_set_aside || self.has_set_aside_in_the_way(space) {
            self.delete_set_aside_for_room(environment, space);
            space = self.read_space(disk).unwrap_or(space);
        }

        let interval = self.on_space(space, prepare);

        if spare_space::is_needed(space.of_disk()) {
            spare_space::release_if_needed(disk, self.path());
        } else if space.usable_bytes >= space.resume_bytes() {
            // Without it, a node whose disk is filled by other programs may have to wait for space when it starts.
            let _ = spare_space::allocate(disk, self.path(), space.of_disk());
        }

        interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * 1024 * 1024;

    fn space(total_bytes: u64, usable_bytes: u64) -> DirectorySpace {
        DiskReserve::new(2 * GIB).applied_to(DiskSpace {
            total_bytes,
            usable_bytes,
        })
    }

    #[test]
    fn reserve_is_five_percent_and_at_most_its_limit() {
        let cases = [
            (0, 0),
            (20_000, 1000),
            (20 * GIB, GIB),
            (40 * GIB, 2 * GIB),
            (8000 * GIB, 2 * GIB),
        ];

        for (total, reserve) in cases {
            assert_eq!(space(total, 0).reserve_bytes, reserve, "of {total}");
        }
    }

    #[test]
    fn producers_continue_at_one_and_a_half_times_the_reserve() {
        // In percent of a disk with 100 GiB, of which 2 are reserved.
        let mut was_short = false;
        let free = [50, 3, 2, 1, 0, 2, 2, 3, 2, 1, 50];
        let short = free.map(|gib| {
            was_short = is_short(space(100 * GIB, gib * GIB), was_short);
            was_short
        });
        assert_eq!(
            short,
            [
                false, false, false, true, true, true, true, false, false, true, false
            ]
        );
        assert!(
            !is_short(space(0, 0), false),
            "some file systems do not know their size"
        );
    }

    #[test]
    fn internal_topics_lose_their_room_with_the_reserve() {
        let mut was_used_up = false;
        let used_up = [1000, 100, 9, 7, 17, 1000, 1100, 9].map(|mib| {
            was_used_up = is_used_up(space(100 * GIB, mib * 1024 * 1024), was_used_up);
            was_used_up
        });
        assert_eq!(
            used_up,
            [false, false, false, true, true, true, false, false]
        );
        assert!(!is_used_up(space(0, 0), false));
    }

    #[test]
    fn free_space_is_read_before_producers_can_use_up_the_reserve() {
        let total = 100 * GIB;
        let mut usable = total;

        // The fastest producer, seen by the sampler only.
        while !is_short(space(total, usable), false) {
            let pause = next_sample(space(total, usable), false);
            usable -= u64::try_from(pause.as_millis()).unwrap() * WRITTEN_BYTES_PER_MS_MAX;
        }

        assert!(usable > 2 * GIB * 8 / 10, "{usable} bytes are left");
        assert_eq!(next_sample(space(total, usable), true), SAMPLE_INTERVAL_MAX);
    }
}

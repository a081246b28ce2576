//! The free space of the disks while a plan grows. Brokers and partitions are indexes here.

use std::collections::HashMap;

use crate::placement::weight;
use crate::{Broker, Disk};

/// More than all replicas together can take.
const UNLIMITED: i128 = i128::MAX / 2;

/// How many bytes moves may add to a disk of which producers leave `reserve_bytes` free. Moves leave twice as much, and
/// at least a twentieth of the disk, so that producers go on. `usable_bytes` includes the copies that the broker
/// would delete for a move. `None` if the size of the disk is not known.
#[must_use]
pub fn room_bytes(total_bytes: u64, usable_bytes: u64, reserve_bytes: u64) -> Option<u64> {
    (total_bytes > 0)
        .then(|| usable_bytes.saturating_sub((2 * reserve_bytes).max(total_bytes / 20)))
}

/// The bytes that still fit on each disk of a broker, and the disks that its new replicas have taken them from.
#[derive(Clone)]
pub(crate) struct Room {
    /// The free bytes of each disk. They are negative for a disk that takes not even an empty replica.
    free: Vec<i128>,
    booked: HashMap<usize, usize>,
}

impl Room {
    /// The room before any move. A broker that is not listed or names no disks has no limit.
    pub(crate) fn of(broker: Option<&Broker>) -> Self {
        let free = |disk: &Disk| match disk.room_bytes {
            _ if disk.is_cordoned => -UNLIMITED,
            Some(0) => -1,
            Some(bytes) => weight(bytes),
            None => UNLIMITED,
        };

        let disks = broker
            .map(|broker| &broker.disks)
            .filter(|disks| !disks.is_empty());
        Self {
            free: disks.map_or(vec![UNLIMITED], |disks| disks.iter().map(free).collect()),
            booked: HashMap::new(),
        }
    }

    /// The size of the largest replica that fits.
    pub(crate) fn largest(&self) -> i128 {
        self.free.iter().copied().max().unwrap_or(UNLIMITED)
    }

    pub(crate) fn free_on(&self, disk: usize) -> i128 {
        self.free[disk]
    }

    /// The disk of a replica that the plan brings here.
    pub(crate) fn booked(&self, partition: usize) -> Option<usize> {
        self.booked.get(&partition).copied()
    }

    /// Puts a new replica on the disk with the most room.
    pub(crate) fn book(&mut self, partition: usize, size: i128) {
        let disk = (0..self.free.len())
            .max_by_key(|disk| self.free[*disk])
            .unwrap_or(0);
        self.book_on(disk, partition, size);
    }

    pub(crate) fn book_on(&mut self, disk: usize, partition: usize, size: i128) {
        self.booked.insert(partition, disk);
        self.free[disk] -= size;
    }

    /// Undoes the booking of a replica, if it has one.
    pub(crate) fn release(&mut self, partition: usize, size: i128) {
        if let Some(disk) = self.booked.remove(&partition) {
            self.free[disk] += size;
        }
    }

    /// Counts the bytes of a replica that was here before the plan and leaves, or negative bytes if it stays after all.
    pub(crate) fn add(&mut self, disk: usize, size: i128) {
        self.free[disk] += size;
    }
}

//! Makes the records of a fetch ready to be sent. What needs a disk happens on the threads of its log directory.

use std::sync::Arc;

use dohle_log::{ReadError, Waiting};
use dohle_replication::{Fetcher, HostedDirectory, Partition};

use super::{FetchOperation, ReadResult, Records};
use crate::fetching::cold_read::ColdRead;

/// The size of the judged copies that a response keeps. Further records are read again when the connection has room.
const COPIED_BYTES_MAX: usize = 256 * 1024;

impl FetchOperation {
    /// Loads the records that need no disk, and returns whether these are all.
    pub(crate) fn load_from_memory(&mut self) -> bool {
        self.load_where(None);
        !self.results.iter().any(ReadResult::needs_disk)
    }

    /// Reads and loads what needs a disk. Each disk is read once: memory may be too short to keep everything until the
    /// response is sent. A directory that is offline, or keeps others waiting, is skipped.
    pub(crate) async fn load(&mut self) {
        let fetcher = if self.limits.follower.is_some() {
            Fetcher::Follower
        } else {
            Fetcher::Consumer
        };

        let mut read = Vec::new();
        while !self.load_from_memory()
            && let Some(directory) = self.next_disk(&read)
        {
            let cold_read = ColdRead::new(
                &directory,
                fetcher,
                self.partitions.iter().flatten(),
                self.context.has_idle(),
            );

            let copy = self.clone();
            let at = Arc::clone(&directory);
            let loading = cold_read.run(&mut self.limits.deadline, move || copy.wait_for_disk(&at));
            if let Some(loaded) = loading.await {
                *self = loaded;
                read.push(directory);
            } else {
                self.skipped_directories.push(directory);
                // Others get the room that its partitions have taken.
                self.read(None);
                read.clear();
            }
        }

        // A replica may just have moved to a disk that has had its turn. The next fetch gets its records.
        for result in &mut self.results {
            result.records.take_if(|it| matches!(it, Records::Found(_)));
        }
    }

    /// The log directory of the first partition that needs the disk, unless it is one of `read`.
    fn next_disk(&self, read: &[Arc<HostedDirectory>]) -> Option<Arc<HostedDirectory>> {
        let results = self.partitions.iter().zip(&self.results);
        let mut results =
            results.filter_map(|(partition, result)| Some((partition.as_ref()?, result)));
        let is_read = |partition: &Partition| {
            read.iter()
                .any(|known| Arc::ptr_eq(known, partition.directory()))
        };

        let next = results.find(|(partition, result)| !is_read(partition) && result.needs_disk());
        next.map(|(partition, _)| Arc::clone(partition.directory()))
    }

    /// Reads the remaining partitions in a log directory, and loads their records into memory. Blocks.
    fn wait_for_disk(mut self, directory: &Arc<HostedDirectory>) -> Self {
        if self.has_unread() {
            self.read(Some(directory));
        }

        self.load_where(Some(directory));
        self
    }

    /// Loads the records in `directory`, or without one those that need no disk.
    fn load_where(&mut self, directory: Option<&Arc<HostedDirectory>>) {
        let is_follower = self.limits.follower.is_some();
        let mut copied_bytes = 0;

        let targets = self.context.targets.iter().zip(&self.partitions);
        for ((target, partition), result) in targets.zip(&mut self.results) {
            let Some(partition) = partition else { continue };
            let mut slice = match result.records.take() {
                Some(Records::Found(slice)) => slice,
                other => {
                    result.records = other;
                    continue;
                }
            };

            let reader = partition.reader();
            let mut load = |waiting| {
                if is_follower {
                    reader.load(&slice, waiting).map(|()| None)
                } else {
                    reader.judge(&mut slice, waiting)
                }
            };

            let loaded = match directory {
                None => partition.try_disk(|| load(Waiting::Never)),
                Some(directory) => Arc::ptr_eq(directory, partition.directory()).then(|| {
                    let _reading = directory.reading();
                    load(Waiting::ForDisk)
                }),
            };

            result.records = match loaded {
                Some(Ok(Some(copy))) if copied_bytes < COPIED_BYTES_MAX => {
                    copied_bytes += copy.len();
                    Some(Records::Copied(copy.into()))
                }
                Some(Ok(_)) => Some(Records::Loaded(slice)),
                None => Some(Records::Found(slice)),
                Some(Err(ReadError::NotInMemory)) if directory.is_none() => {
                    Some(Records::Found(slice))
                }
                Some(Err(error)) => {
                    let error = partition.read_error(error).error_code();
                    *result = ReadResult::failed(target.partition, error, true);
                    self.is_urgent = true;
                    None
                }
            };
        }
    }
}

impl ReadResult {
    /// Whether the records have not been found yet, or are not ready to be sent.
    fn needs_disk(&self) -> bool {
        self.is_unread || matches!(self.records, Some(Records::Found(_)))
    }
}

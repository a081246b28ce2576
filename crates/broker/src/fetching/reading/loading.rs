//! Loads the records of a fetch that are not in memory, on the threads of their log directories.

use std::sync::Arc;

use dohle_model::Offset;
use dohle_replication::{Fetcher, HostedDirectory, Partition};

use super::{FetchOperation, ReadResult};
use crate::fetching::cold_read::ColdRead;

impl FetchOperation {
    /// Whether a disk must be read before a response can be sent without waiting.
    pub(crate) fn needs_disk(&self) -> bool {
        self.next_disk(&[]).is_some()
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
        while let Some(directory) = self.next_disk(&read) {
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

        let next = results
            .find(|(partition, result)| !is_read(partition) && needs_disk(partition, result));
        next.map(|(partition, _)| Arc::clone(partition.directory()))
    }

    /// Reads the remaining partitions in a log directory, and loads their records into memory. Blocks.
    fn wait_for_disk(mut self, directory: &Arc<HostedDirectory>) -> Self {
        if self.has_unread() {
            self.read(Some(directory));
        }

        for index in 0..self.results.len() {
            let partition = self.partitions[index]
                .as_ref()
                .filter(|it| Arc::ptr_eq(it.directory(), directory));
            let (Some(partition), Some(slice)) = (partition, &self.results[index].records) else {
                continue;
            };

            let _reading = directory.reading();

            // Recent records are only likely to be in memory, and the check of a region leaves out its start.
            if !slice.is_recent && slice.file.is_in_memory(slice.position, slice.size_bytes) {
                continue;
            }

            let target = &self.context.targets[index];
            let offset = Offset(target.position.offset);
            if let Err(error) = partition.reader().load(slice, offset) {
                let error = partition.read_error(error).error_code();
                self.results[index] = ReadResult::failed(target.partition, error, true);
                self.is_urgent = true;
            }
        }

        self
    }
}

/// Whether the records have not been found yet, or sending them would wait for the disk.
fn needs_disk(partition: &Partition, result: &ReadResult) -> bool {
    let Some(slice) = result.records.as_ref().filter(|slice| !slice.is_recent) else {
        return result.is_unread;
    };
    partition.try_disk(|| slice.file.is_in_memory(slice.position, slice.size_bytes)) != Some(true)
}

//! Makes the list of leader epochs agree with the batches that a start has found.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};

use super::LogLoader;
use crate::leader_epochs::LeaderEpochs;
use crate::segment::Segment;

impl LogLoader<'_> {
    pub(super) fn read_epochs(&self) -> io::Result<LeaderEpochs> {
        let disk = Arc::clone(&self.folder.disk);
        match LeaderEpochs::open(Arc::clone(&disk), &self.folder.path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%error, "cannot read the leader epochs; taking them from the batches");
                Ok(LeaderEpochs::empty(disk, &self.folder.path))
            }
            other => other,
        }
    }

    /// Makes the epochs of the file those of a log with these segments and offsets.
    pub(super) fn complete_epochs(
        &self,
        epochs: &mut LeaderEpochs,
        segments: &[Arc<Segment>],
        Range { start, end }: Range<Offset>,
    ) -> io::Result<()> {
        let mut found = Vec::new();

        if epochs.is_empty() {
            let mut latest = -1;
            for segment in segments {
                segment.for_each_batch(segment.base_offset(), |header, _| {
                    if header.partition_leader_epoch > latest {
                        latest = header.partition_leader_epoch;
                        found.push((latest, header.base_offset));
                    }
                })?;
            }
        } else {
            // Remove the epochs of missing batches, so that they do not conflict with those of existing ones.
            epochs.truncate_to(end)?;
            found.extend(self.credible_epochs());
        }

        for (epoch, offset) in found {
            epochs.assign(LeaderEpoch(epoch), Offset(offset))?;
        }

        epochs.truncate_to(end)?;
        epochs.trim_to(start)
    }

    /// The recovered epochs, without those that are above the next one or the partition's. No checksum covers the epoch
    /// of a batch. With one that damage has raised, this log would be mistaken for the best, and list no further epoch.
    fn credible_epochs(&self) -> impl Iterator<Item = (i32, i64)> {
        let current = self.options.leader_epoch.map_or(i32::MAX, |epoch| epoch.0);
        let found = &self.recovered_epochs;
        let bounds = found
            .iter()
            .skip(1)
            .map(move |(next, _)| current.min(*next))
            .chain([current]);

        found
            .iter()
            .zip(bounds)
            .filter(|((epoch, _), bound)| epoch <= bound)
            .map(|(entry, _)| *entry)
    }
}

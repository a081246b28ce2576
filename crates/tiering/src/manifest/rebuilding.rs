//! Makes a manifest from the objects of a partition, for `dohle recover manifest`.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use dohle_log::batch_headers;
use dohle_model::{LeaderEpoch, Offset};

use super::{Manifest, RemoteSegment, SegmentId, epochs_in};
use crate::encoding::checksum;
use crate::error::TieringError;
use crate::segment_index::{ChunkEntry, SegmentIndex};
use crate::store::RemotePartition;

/// A segment as its objects describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSegment {
    /// The segment's entry for a manifest.
    pub segment: RemoteSegment,
    /// Whether none of the segment's objects is missing, and none of those that were read is damaged.
    pub is_complete: bool,
    /// The leader epochs of the segment's batches, each with offsets that are known to have it.
    epochs: Vec<(LeaderEpoch, Range<Offset>)>,
}

/// Two segments of different histories, as an unclean election leaves them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the segments {earlier} and {later} belong to different histories: the second one has a later leader epoch from \
     offset {offset} on, which the first one still reaches"
)]
pub struct Ambiguity {
    /// The segment with the earlier leader epoch.
    pub earlier: SegmentId,
    /// The segment with the later leader epoch.
    pub later: SegmentId,
    /// Where the later epoch begins.
    pub offset: Offset,
}

/// The result of a rebuild.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuiltManifest {
    /// The new manifest, which has neither a generation nor a count of writes yet.
    pub manifest: Manifest,
    /// The segments whose records others have as well.
    pub redundant: Vec<SegmentId>,
}

impl RebuiltManifest {
    /// Lists as many of the records as possible, and prefers complete segments.
    ///
    /// # Errors
    /// If the segments do not follow one history of leader epochs.
    pub fn of(mut stored: Vec<StoredSegment>) -> Result<Self, Ambiguity> {
        let epochs = common_epochs(&stored)?;
        let uploaders = stored.iter().map(|it| it.segment.id.leader_epoch);
        let leader_epoch = uploaders
            .chain(epochs.last().map(|(epoch, _)| *epoch))
            .max()
            .unwrap_or(LeaderEpoch(-1));

        stored.sort_by_key(|it| {
            (
                it.segment.id.base_offset,
                !it.is_complete,
                Reverse(it.segment.stored_end),
            )
        });

        let start = stored
            .first()
            .map_or(Offset(0), |first| first.segment.id.base_offset);
        let mut manifest = Manifest {
            leader_epoch,
            offsets: start..start,
            ..Manifest::default()
        };

        let mut redundant = Vec::new();
        for StoredSegment { segment, .. } in stored {
            if segment.stored_end <= manifest.offsets.end {
                redundant.push(segment.id);
                continue;
            }

            let offsets = segment.id.base_offset.max(manifest.offsets.end)..segment.stored_end;
            manifest.offsets.end = offsets.end;
            manifest.segments.push(RemoteSegment { offsets, ..segment });
        }

        manifest.epochs = epochs_in(&epochs, &manifest.offsets);
        Ok(Self {
            manifest,
            redundant,
        })
    }
}

/// The start offsets of all leader epochs. In one history, each epoch ends before the next one begins.
fn common_epochs(stored: &[StoredSegment]) -> Result<Vec<(LeaderEpoch, Offset)>, Ambiguity> {
    /// The bounds of an epoch, with the segments that show them.
    struct Bounds {
        start: (Offset, SegmentId),
        end: (Offset, SegmentId),
    }

    let mut all = BTreeMap::<LeaderEpoch, Bounds>::new();
    for StoredSegment {
        segment, epochs, ..
    } in stored
    {
        for (epoch, offsets) in epochs {
            let start = (offsets.start, segment.id);
            let end = (offsets.end, segment.id);
            let bounds = all.entry(*epoch).or_insert(Bounds { start, end });
            bounds.start = bounds.start.min(start);
            bounds.end = bounds.end.max(end);
        }
    }

    for (earlier, later) in all.values().zip(all.values().skip(1)) {
        if earlier.end.0 > later.start.0 {
            return Err(Ambiguity {
                earlier: earlier.end.1,
                later: later.start.1,
                offset: later.start.0,
            });
        }
    }

    Ok(all
        .into_iter()
        .map(|(epoch, bounds)| (epoch, bounds.start.0))
        .collect())
}

impl RemotePartition {
    /// Reads the index of a segment, and as few chunks as show its leader epochs. `None` if it has no usable index or
    /// no records, as after an interrupted upload.
    ///
    /// # Errors
    /// If the bucket fails.
    pub async fn stored_segment(
        &self,
        id: SegmentId,
    ) -> Result<Option<StoredSegment>, TieringError> {
        let bucket = self.store.bucket();
        let index = bucket
            .get(&self.index_key(id))
            .await?
            .and_then(|object| SegmentIndex::decode(&object.bytes));
        let Some((offsets, index)) = index.and_then(|index| Some((index.offsets()?, index))) else {
            return Ok(None);
        };

        let folder = self.segment_folder(id);
        let names = bucket.list(&folder).await?.objects;
        let keys: BTreeSet<String> = names
            .iter()
            .map(|name| format!("{folder}/{name}"))
            .collect();

        let is_there =
            |chunk: &&ChunkEntry| keys.contains(&self.chunk_key(id, chunk.offsets.start));
        let chunks: Vec<&ChunkEntry> = index.chunks.iter().filter(is_there).collect();
        let mut is_complete =
            chunks.len() == index.chunks.len() && keys.contains(&self.snapshot_key(id));

        // Epochs ascend, so the chunks between two with the same one have that, too.
        let mut read = BTreeMap::<usize, Vec<(LeaderEpoch, Range<Offset>)>>::new();
        let mut spans = Vec::from_iter(chunks.len().checked_sub(1).map(|last| (0, last)));
        while let Some((first, last)) = spans.pop() {
            for at in [first, last] {
                if let Entry::Vacant(unread) = read.entry(at) {
                    let epochs = self.epochs_of(id, chunks[at]).await?;
                    is_complete &= epochs.is_some();
                    unread.insert(epochs.unwrap_or_default());
                }
            }

            let before = read[&first].last();
            let after = read[&last].first();
            let is_one_epoch = before
                .zip(after)
                .is_some_and(|(before, after)| before.0 == after.0);
            if last - first > 1 && !is_one_epoch {
                spans.extend([(first, first.midpoint(last)), (first.midpoint(last), last)]);
            }
        }

        let epochs: Vec<_> = read.into_values().flatten().collect();

        let segment = RemoteSegment {
            id,
            stored_end: offsets.end,
            // Without timestamps, only the manifest knew its age. It then expires by size or on request alone.
            newest_ms: index
                .chunks
                .iter()
                .map(|it| it.max_timestamp)
                .max()
                .filter(|it| *it >= 0)
                .unwrap_or(i64::MAX),
            stored_bytes: index
                .chunks
                .iter()
                .map(|chunk| chunk.size_bytes)
                .fold(0, u32::saturating_add),
            offsets,
        };

        let is_usable = !epochs.is_empty()
            && segment.offsets.start == id.base_offset
            && id.base_offset >= Offset(0);
        Ok(is_usable.then_some(StoredSegment {
            segment,
            is_complete,
            epochs,
        }))
    }

    /// The offsets of each leader epoch in a chunk. `None` if it is missing or damaged.
    async fn epochs_of(
        &self,
        id: SegmentId,
        chunk: &ChunkEntry,
    ) -> Result<Option<Vec<(LeaderEpoch, Range<Offset>)>>, TieringError> {
        let object = self
            .store
            .bucket()
            .get(&self.chunk_key(id, chunk.offsets.start))
            .await?;
        let Some(object) = object.filter(|object| checksum(&object.bytes) == chunk.checksum) else {
            return Ok(None);
        };

        let mut epochs: Vec<(LeaderEpoch, Range<Offset>)> = Vec::new();
        for header in batch_headers(&object.bytes) {
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            let end = Offset(header.last_offset().saturating_add(1));

            match epochs.last_mut() {
                Some((last, offsets)) if *last == epoch => offsets.end = end,
                _ => epochs.push((epoch, Offset(header.base_offset)..end)),
            }
        }

        Ok(Some(epochs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(attempt: u32, epochs: &[(i32, Range<i64>)]) -> StoredSegment {
        let epochs: Vec<_> = epochs
            .iter()
            .map(|(epoch, it)| (LeaderEpoch(*epoch), Offset(it.start)..Offset(it.end)))
            .collect();
        let (leader_epoch, last) = epochs[epochs.len() - 1].clone();
        let offsets = epochs[0].1.start..last.end;
        let id = SegmentId {
            base_offset: offsets.start,
            leader_epoch,
            attempt,
        };
        let segment = RemoteSegment {
            id,
            stored_end: offsets.end,
            offsets,
            newest_ms: 1,
            stored_bytes: 1,
        };

        StoredSegment {
            segment,
            is_complete: true,
            epochs,
        }
    }

    #[test]
    fn overlaps_of_one_history_are_resolved_and_gaps_stay() {
        let incomplete = StoredSegment {
            is_complete: false,
            ..stored(1, &[(0, 0..10)])
        };
        let segments = vec![
            stored(4, &[(2, 30..40)]),
            incomplete.clone(),
            stored(2, &[(0, 0..10)]),
            stored(3, &[(0, 5..12), (2, 12..20)]),
        ];

        let RebuiltManifest {
            manifest,
            redundant,
        } = RebuiltManifest::of(segments).unwrap();
        let listed: Vec<_> = manifest
            .segments
            .iter()
            .map(|it| (it.id.attempt, it.offsets.start.0))
            .collect();
        assert_eq!(
            (listed, redundant),
            (vec![(2, 0), (3, 10), (4, 30)], vec![incomplete.segment.id])
        );
        assert_eq!(
            manifest.epochs,
            [(LeaderEpoch(0), Offset(0)), (LeaderEpoch(2), Offset(12))]
        );
        assert_eq!(manifest.summary().gap, Some(Offset(20)..Offset(30)));
        assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest));
    }

    #[test]
    fn two_histories_are_refused_even_without_a_common_offset() {
        for former in [stored(2, &[(0, 10..20)]), stored(2, &[(0, 40..50)])] {
            let later = stored(3, &[(1, 15..30)]);
            let expected = Ambiguity {
                earlier: former.segment.id,
                later: later.segment.id,
                offset: Offset(15),
            };
            assert_eq!(
                RebuiltManifest::of(vec![stored(1, &[(0, 0..10)]), former, later]),
                Err(expected)
            );
        }
    }
}

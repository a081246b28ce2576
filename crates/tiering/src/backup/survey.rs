//! Finds out how much of a partition can be restored. It only reads the bucket.

use std::collections::BTreeSet;
use std::ops::Range;

use dohle_model::{LeaderEpoch, Offset};

use crate::encoding::checksum;
use crate::error::TieringError;
use crate::manifest::RemoteSegment;
use crate::store::RemotePartition;

/// What the bucket has of a partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionSurvey {
    /// Whether its manifest could be read.
    pub has_manifest: bool,
    /// From the log start offset to the offset at which a restored log continues.
    pub offsets: Range<Offset>,
    /// The latest epoch that the manifest knows.
    pub leader_epoch: LeaderEpoch,
    /// The time of the newest record in milliseconds since 1970, if there are any.
    pub newest_ms: Option<i64>,
    /// The size of the records.
    pub size_bytes: u64,
    /// The start of the oldest transaction that is open at the end.
    pub open_transaction: Option<Offset>,
    /// Gaps, and missing or damaged objects.
    pub damage: Vec<TieringError>,
}

/// Tells damage, which is a finding, from a failure of the bucket.
fn finding<T>(result: Result<T, TieringError>) -> Result<Result<T, TieringError>, TieringError> {
    match result {
        Err(error) if !error.is_damage() => Err(error),
        other => Ok(other),
    }
}

impl RemotePartition {
    /// Checks that each segment has its folder, and that a log can continue after the last one. With `reads_all`, it
    /// downloads and verifies all records.
    ///
    /// # Errors
    /// If the bucket fails. Damage is part of the result.
    pub async fn survey(&self, reads_all: bool) -> Result<PartitionSurvey, TieringError> {
        let manifest = match finding(self.manifest().await)? {
            Ok(Some((manifest, _))) => manifest,
            Ok(None) if self.stored_segments().await?.is_empty() => return Ok(PartitionSurvey::default()),
            other => {
                let error = other.err().unwrap_or_else(|| TieringError::Missing(self.manifest_key()));
                return Ok(PartitionSurvey { damage: vec![error], ..PartitionSurvey::default() });
            }
        };
        let (end, snapshot_damage) = match finding(self.restorable_state(&manifest).await)? {
            Ok((state, damage)) => (state.offset, damage),
            Err(damage) => (manifest.restorable_end(), Some(damage)),
        };
        let offsets = manifest.offsets.start..end;
        let mut survey = PartitionSurvey {
            has_manifest: true,
            offsets: offsets.clone(),
            leader_epoch: manifest.leader_epoch,
            ..Default::default()
        };
        let (stored, mut damage) = (BTreeSet::from_iter(self.stored_segments().await?), Vec::new());
        for segment in manifest.segments_in(offsets.clone()) {
            let segment = match segment {
                Ok(segment) => segment,
                Err(gap) => {
                    damage.push((gap.end, TieringError::Gap(gap.start, gap.end.plus(-1))));
                    continue;
                }
            };
            survey.size_bytes += u64::from(segment.stored_bytes);
            survey.newest_ms = survey.newest_ms.max(Some(segment.newest_ms));
            let is_last = segment.offsets.end == offsets.end;
            if reads_all || is_last || !stored.contains(&segment.id) {
                match finding(self.check_segment(segment, reads_all).await)? {
                    Ok(stable) => survey.open_transaction = Some(stable).filter(|it| is_last && *it < offsets.end),
                    Err(error) => damage.push((segment.offsets.end, error)),
                }
            }
        }
        damage.extend(snapshot_damage.map(|error| (manifest.restorable_end(), error)));
        // The retention of a running cluster may have deleted segments meanwhile.
        if !damage.is_empty() {
            let start = self.manifest().await?.map_or(offsets.start, |(manifest, _)| manifest.offsets.start);
            survey.damage = damage.into_iter().filter(|(end, _)| *end > start).map(|(_, error)| error).collect();
        }
        Ok(survey)
    }

    /// Returns the last stable offset at the end of the segment.
    async fn check_segment(&self, segment: &RemoteSegment, reads_all: bool) -> Result<Offset, TieringError> {
        let index = self.index(segment).await?;
        if reads_all {
            for chunk in index.chunks_in(segment.offsets.clone()) {
                let key = self.chunk_key(segment.id, chunk.offsets.start);
                if checksum(&self.get(&key).await?) != chunk.checksum {
                    return Err(TieringError::Damaged(key));
                }
            }
        }
        Ok(index.last_stable_offset)
    }
}

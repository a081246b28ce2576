//! Finds out how much of a partition can be restored. It only reads the bucket.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};

use crate::connect::has_connect_secrets;
use crate::encoding::checksum;
use crate::error::TieringError;
use crate::manifest::{Manifest, RemoteSegment};
use crate::store::RemotePartition;
use crate::tails::{LogEnd, Tail, continuation};

/// What the bucket has of a partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionSurvey {
    /// Whether the partition's manifest could be read.
    pub has_manifest: bool,
    /// From the log start offset to the offset at which a restored log continues.
    pub offsets: Range<Offset>,
    /// The latest leader epoch in which the partition's objects were written.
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

impl PartitionSurvey {
    /// Adds the tails that continue the surveyed records.
    fn add_tails(&mut self, manifest: &Manifest, tails: &[Tail]) {
        let end = LogEnd::of(self.offsets.end, &manifest.epochs);
        for tail in continuation(tails, end) {
            self.leader_epoch = self.leader_epoch.max(tail.leader_epoch);
            self.offsets.end = tail.offsets.end;
            self.size_bytes += tail.size_bytes;
            self.newest_ms = self
                .newest_ms
                .max(Some(tail.newest_ms).filter(|ms| *ms >= 0));
            self.open_transaction =
                Some(tail.last_stable_offset).filter(|stable| *stable < tail.offsets.end);
        }

        // One leader leaves no gap between its tails.
        let own = tails
            .iter()
            .filter(|tail| tail.leader_epoch == manifest.leader_epoch);
        let later_start = own
            .map(|tail| tail.offsets.start)
            .filter(|start| *start > self.offsets.end)
            .min();
        if let Some(start) = later_start
            && self.damage.is_empty()
        {
            self.damage
                .push(TieringError::TailsMissing(self.offsets.end, start.plus(-1)));
        }
    }
}

/// How a partition is surveyed.
#[derive(Clone, Copy, Debug, Default)]
pub struct SurveyOptions<'a> {
    /// Whether all records are downloaded and verified.
    pub reads_all: bool,
    /// Whether the objects are the backup of a compacted log, which ends at the first damage.
    pub is_backup: bool,
    /// The partition's tails. They have to be read before the manifest, which may make them obsolete.
    pub tails: &'a [Tail],
}

/// Separates damage, which is a finding, from a failure of the bucket.
fn finding<T>(result: Result<T, TieringError>) -> Result<Result<T, TieringError>, TieringError> {
    match result {
        Err(error) if !error.is_damage() => Err(error),
        other => Ok(other),
    }
}

impl RemotePartition {
    /// Checks that each segment has its folder, and that a log can continue after the last one.
    ///
    /// # Errors
    /// If the bucket fails. Damage is part of the result.
    pub async fn survey(
        &self,
        options: SurveyOptions<'_>,
    ) -> Result<PartitionSurvey, TieringError> {
        let SurveyOptions {
            reads_all,
            is_backup,
            tails,
        } = options;

        let manifest = match finding(self.manifest().await)? {
            Ok(Some((manifest, _))) => manifest,
            Ok(None) if self.stored_segments().await?.is_empty() => {
                return Ok(PartitionSurvey::default());
            }
            other => {
                let error = other
                    .err()
                    .unwrap_or_else(|| TieringError::Missing(self.manifest_key()));
                return Ok(PartitionSurvey {
                    damage: vec![error],
                    ..PartitionSurvey::default()
                });
            }
        };

        let is_backup = is_backup || manifest.is_backup;

        // The producers of a backup follow from its batches.
        let state = if is_backup {
            None
        } else {
            Some(finding(self.restorable_state(&manifest).await)?)
        };
        let (end, snapshot_damage) = match state {
            None => (manifest.offsets.end, None),
            Some(Ok((state, damage))) => (state.offset, damage),
            Some(Err(damage)) => (manifest.restorable_end(), Some(damage)),
        };

        let offsets = manifest.offsets.start..end;
        let mut survey = PartitionSurvey {
            has_manifest: true,
            offsets: offsets.clone(),
            leader_epoch: manifest.leader_epoch,
            ..Default::default()
        };

        let stored = BTreeSet::from_iter(self.stored_segments().await?);
        let mut damage = Vec::new();
        for segment in manifest.segments_in(offsets.clone()) {
            let segment = match segment {
                Ok(segment) => segment,
                Err(gap) => {
                    damage.push((gap.clone(), TieringError::Gap(gap.start, gap.end.plus(-1))));
                    continue;
                }
            };

            survey.size_bytes += u64::from(segment.stored_bytes);
            survey.newest_ms = survey.newest_ms.max(Some(segment.newest_ms));

            let is_last = segment.offsets.end == offsets.end;
            if reads_all || is_last || !stored.contains(&segment.id) {
                match finding(self.check_segment(segment, reads_all).await)? {
                    Ok(stable) => {
                        survey.open_transaction =
                            Some(stable).filter(|it| is_last && *it < offsets.end)
                    }
                    Err(error) => damage.push((segment.offsets.clone(), error)),
                }
            }
        }

        damage.extend(snapshot_damage.map(|error| (end..manifest.restorable_end(), error)));

        // The retention of a running cluster may have deleted segments meanwhile.
        if !damage.is_empty() {
            let start = self
                .manifest()
                .await?
                .map_or(offsets.start, |(manifest, _)| manifest.offsets.start);
            damage.retain(|(damaged, _)| damaged.end > start);
        }

        if is_backup && let Some((damaged, _)) = damage.first() {
            survey.offsets.end = damaged.start.max(offsets.start);
        }

        survey.damage = damage.into_iter().map(|(_, error)| error).collect();

        if !is_backup || manifest.has_backup() {
            survey.add_tails(&manifest, tails);
        }

        Ok(survey)
    }

    /// Whether the first chunk of a backup has configurations of Kafka Connect. A damaged backup counts as one without.
    ///
    /// # Errors
    /// If the bucket fails.
    pub async fn begins_with_connect_secrets(&self) -> Result<bool, TieringError> {
        let first = finding(self.first_chunk().await)?.unwrap_or_default();
        Ok(first.is_some_and(|batches| has_connect_secrets(&batches)))
    }

    async fn first_chunk(&self) -> Result<Option<Bytes>, TieringError> {
        let segments = self.manifest().await?.map(|(it, _)| it.segments);
        let with_batches = segments.iter().flatten().find(|it| it.stored_bytes > 0);
        let Some(segment) = with_batches else {
            return Ok(None);
        };

        let key = self.chunk_key(segment.id, segment.id.base_offset);
        self.get(&key).await.map(Some)
    }

    /// Returns the last stable offset at the end of the segment.
    async fn check_segment(
        &self,
        segment: &RemoteSegment,
        reads_all: bool,
    ) -> Result<Offset, TieringError> {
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

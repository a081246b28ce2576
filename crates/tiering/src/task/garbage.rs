//! Compares a partition's folder with its manifest, and deletes the unlisted segments after their grace period.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use dohle_seams::Backoff;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::leading::Leadership;
use super::listing::Listing;
use super::{Backlog, ReplicaTask};
use crate::error::TieringError;
use crate::manifest::{Manifest, RemoteSegment, SegmentId, UnlistedSegment};
use crate::removal::{BucketRemoval, ManifestChange};
use crate::status::RemoteCount;

/// By this time after a failure or a change of the leader, the last write that was given up has arrived.
const SWEEP_DELAY: Duration = Duration::from_mins(2);
/// The time between two listings otherwise.
const SWEEP_INTERVAL: Duration = Duration::from_hours(24);
/// The time between two listings while segments are missing, which an operator may put back.
const MISSING_INTERVAL: Duration = Duration::from_mins(15);
/// The most segments that are deleted between two uploads.
const DELETIONS_PER_ROUND: usize = 16;
/// The delays between the attempts to delete one segment. Stores report a held object like any other failure.
const DELETION_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(15));
/// The number of failed attempts that make a finding.
const LASTING_FAILURES: u32 = 3;

/// The attempts to delete a segment, all of which have failed.
struct FailedDeletion {
    count: u32,
    retry_at: Instant,
    error: TieringError,
}

/// The unlisted segments of a partition that may still have objects.
pub(super) struct Garbage {
    segments: BTreeMap<SegmentId, UnlistedSegment>,
    failed: BTreeMap<SegmentId, FailedDeletion>,
    sweep_at: Instant,
    /// The time until which objects may still appear that no manifest lists.
    unsettled_until: Instant,
}

impl Garbage {
    pub(super) fn new() -> Self {
        let soon = Instant::now() + SWEEP_DELAY;
        Self {
            segments: BTreeMap::new(),
            failed: BTreeMap::new(),
            sweep_at: soon,
            unsettled_until: soon,
        }
    }

    pub(super) fn expect_unlisted_objects(&mut self) {
        self.unsettled_until = Instant::now() + SWEEP_DELAY;
        self.sweep_at = self.sweep_at.min(self.unsettled_until);
    }

    /// Adopts the segments that an earlier write has left in the manifest.
    pub(super) fn inherit(&mut self, manifest: &Manifest) {
        self.segments.extend(
            manifest
                .unlisted
                .iter()
                .map(|segment| (segment.id, *segment)),
        );
    }

    /// The garbage once `changed` is written, which lacks the `unlisted` segments from `now_ms` on.
    pub(super) fn after(
        &self,
        changed: &Manifest,
        unlisted: &[RemoteSegment],
        now_ms: i64,
    ) -> Vec<UnlistedSegment> {
        let mut segments = self.segments.clone();
        for &RemoteSegment {
            id, stored_bytes, ..
        } in unlisted
        {
            segments.insert(
                id,
                UnlistedSegment {
                    id,
                    since_ms: now_ms,
                    stored_bytes,
                },
            );
        }

        // An operator may have put back a manifest that lists them.
        if !segments.is_empty() {
            for segment in changed.listed() {
                segments.remove(&segment.id);
            }
        }

        segments.into_values().collect()
    }

    pub(super) fn set(&mut self, segments: Vec<UnlistedSegment>) {
        self.segments = segments
            .into_iter()
            .map(|segment| (segment.id, segment))
            .collect();
        self.failed.retain(|id, _| self.segments.contains_key(id));
    }

    /// The segments that were unlisted by `latest_ms`.
    fn due(&self, latest_ms: i64) -> impl Iterator<Item = &UnlistedSegment> {
        self.segments
            .values()
            .filter(move |segment| segment.since_ms <= latest_ms)
    }

    /// The next segments to delete.
    fn next(&self, latest_ms: i64) -> Vec<SegmentId> {
        let may_try = |id: &SegmentId| {
            self.failed
                .get(id)
                .is_none_or(|failed| failed.retry_at <= Instant::now())
        };

        self.due(latest_ms)
            .map(|segment| segment.id)
            .filter(may_try)
            .take(DELETIONS_PER_ROUND)
            .collect()
    }
}

impl ReplicaTask {
    /// Lists the folder if that is due, and deletes some of the segments whose grace period has ended.
    pub(super) async fn delete_garbage(
        &self,
        leadership: &mut Leadership,
    ) -> Result<Backlog, TieringError> {
        if Instant::now() >= leadership.garbage.sweep_at {
            self.sweep(leadership).await?;
        }

        let latest_ms = self.latest_deletable_ms();
        let deleted = self.delete_next(leadership, latest_ms).await;

        let garbage = &leadership.garbage;
        let sizes: Vec<_> = garbage
            .due(latest_ms)
            .map(|segment| u64::from(segment.stored_bytes))
            .collect();
        let mut progress = self.replica.progress.lock();
        progress.delete_lag = (sizes.len(), sizes.iter().sum());

        let lasting = garbage
            .failed
            .values()
            .find(|failed| failed.count >= LASTING_FAILURES);
        progress.deletion_problem = lasting.map(|failed| failed.error.clone());

        deleted.map(|()| {
            if garbage.next(latest_ms).is_empty() {
                Backlog::None
            } else {
                Backlog::More
            }
        })
    }

    /// The time by which a segment must have been unlisted to be deleted now, in milliseconds since 1970.
    fn latest_deletable_ms(&self) -> i64 {
        match self.replica.services.delete_delay_ms() {
            0 => i64::MAX,
            delay_ms => self
                .partition
                .expiry_time_ms()
                .map_or(i64::MIN, |now_ms| now_ms.saturating_sub(delay_ms)),
        }
    }

    async fn delete_next(
        &self,
        leadership: &mut Leadership,
        latest_ms: i64,
    ) -> Result<(), TieringError> {
        let next = leadership.garbage.next(latest_ms);
        if next.is_empty() {
            return Ok(());
        }

        let remote = &self.replica.remote()?;
        let permit = self.replica.services.manifests.acquire().await;
        let (manifest, _) = self.claimed(leadership).await?;
        let permitted = next.iter().map(|id| {
            let removal = BucketRemoval::unlisted_segment(remote, &manifest, *id)?;
            Ok((*id, removal))
        });
        let permitted: Vec<_> = permitted.collect::<Result<_, TieringError>>()?;
        drop((manifest, permit));

        let delete = |(id, removal): (SegmentId, BucketRemoval)| async move {
            let _permit = self.replica.services.deletions.acquire().await;
            (id, remote.store.remove(removal).await)
        };

        let garbage = &mut leadership.garbage;
        let mut errors = Vec::new();
        for (id, deleted) in join_all(permitted.into_iter().map(delete)).await {
            self.replica.count_attempt(
                RemoteCount::DeleteRequests,
                RemoteCount::DeleteErrors,
                &deleted,
            );

            let count = garbage.failed.remove(&id).map_or(0, |failed| failed.count);
            let Err(error) = deleted else {
                garbage.segments.remove(&id);
                continue;
            };

            if count + 1 == LASTING_FAILURES {
                self.replica
                    .warn(&error, "cannot delete a segment from the bucket; retrying");
            }

            let retry_at = Instant::now() + DELETION_BACKOFF.delay_after(count);
            garbage.failed.insert(
                id,
                FailedDeletion {
                    count: count.saturating_add(1),
                    retry_at,
                    error: error.clone(),
                },
            );

            errors.push(error);
        }

        // That is probably an outage, in which the other segments need not be tried at once.
        if errors.len() == DELETIONS_PER_ROUND {
            Err(errors.remove(0))
        } else {
            Ok(())
        }
    }

    /// Finds the listed segments that lack objects, and those that this leader or an earlier one has left unlisted.
    /// No leader can list the latter any more.
    async fn sweep(&self, leadership: &mut Leadership) -> Result<(), TieringError> {
        let remote = self.replica.remote()?;
        let deletions = self.replica.services.deletions.acquire().await;
        let began = Instant::now();
        let summary = leadership.summary()?;
        let listing = Listing::of(&remote, &summary).await?;

        let permit = self.replica.services.manifests.acquire().await;

        // A quiet partition has no other occasion to miss its manifest.
        let (manifest, _) = self.read_claimed(leadership).await?;

        let mut lacking = manifest
            .segments
            .iter()
            .filter(|segment| !listing.is_complete(segment));
        let missing = lacking.next().map(|first| TieringError::SegmentsMissing {
            count: 1 + lacking.count(),
            first: remote.segment_folder(first.id),
        });
        let listed: HashSet<SegmentId> = manifest.listed().map(|segment| segment.id).collect();

        // The objects for a gap may still be there, if only the manifest is old.
        let has_gap = leadership.summary()?.gap.is_some();
        drop((manifest, permit, deletions));

        let epoch = leadership.epoch();
        let since_ms = self.replica.services.timestamp_ms();
        let garbage = &mut leadership.garbage;
        let known_count = garbage.segments.len();

        let is_garbage =
            |id: &SegmentId| !has_gap && id.leader_epoch <= epoch && !listed.contains(id);
        for id in listing.stored.into_iter().filter(is_garbage) {
            garbage.segments.entry(id).or_insert(UnlistedSegment {
                id,
                since_ms,
                stored_bytes: 0,
            });
        }

        let has_found_more = garbage.segments.len() > known_count;

        let interval = match &missing {
            _ if began < garbage.unsettled_until => SWEEP_DELAY,
            Some(_) => MISSING_INTERVAL,
            None if has_gap => MISSING_INTERVAL,
            None => SWEEP_INTERVAL,
        };
        garbage.sweep_at = began + interval;

        let before = std::mem::replace(&mut self.replica.progress.lock().missing, missing.clone());
        if before.is_none()
            && let Some(error) = missing
        {
            let topic_partition = self.partition.topic_partition();
            tracing::error!(%topic_partition, %error, "records are missing from the bucket");
        }

        if has_found_more && self.replica.services.guards_bucket() {
            self.change(leadership, ManifestChange::Sweep).await?;
        }

        Ok(())
    }
}

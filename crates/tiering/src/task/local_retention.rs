//! Deletes the local segments whose records are in the bucket.
//!
//! A manifest does not prove that, because a lifecycle rule may have deleted the objects. So each replica lists them
//! just before it deletes, and keeps the records that they lack, even if its disk fills up.

use std::time::Duration;

use dohle_model::Offset;
use dohle_replication::{Partition, Removal};
use dohle_seams::Backoff;
use tokio::time::Instant;

use super::leading::Leadership;
use super::listing::Listing;
use super::{ReplicaTask, wants_uploads};
use crate::error::TieringError;
use crate::manifest::{LocalLog, Manifest, RemoteSegment, SegmentId};
use crate::status::RemoteSummary;

/// The delays between two looks for objects that are missing, which an operator may put back.
const MISSING_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(15));

/// The segment before which local retention has stopped, because it lacks objects.
#[derive(Debug)]
pub(super) struct MissingCopy {
    segment: SegmentId,
    earlier_looks: u32,
    look_at: Instant,
    pub(super) error: TieringError,
}

/// The remote segments that take the place of the local records before `end`.
struct Copies {
    end: Offset,
    segments: Vec<RemoteSegment>,
    /// The summary of the manifest that lists the segments.
    summary: RemoteSummary,
}

impl ReplicaTask {
    /// The offset below which local retention wants to delete segments, if there are any.
    pub(super) async fn locally_expired_end(&self) -> Result<Option<Offset>, TieringError> {
        let reader = self.partition.reader();
        let now_ms = self.now_ms();
        let mut end = None;

        if wants_uploads(&self.partition.config())
            && reader.first_base_offset() < reader.log_end_offset()
        {
            let find = move |it: &Partition| it.locally_expired_end(now_ms);
            end = Some(self.on_disk(find).await?).filter(|end| *end > reader.first_base_offset());
        }

        if end.is_none() {
            self.replica.progress.lock().missing_copy = None;
        }

        Ok(end)
    }

    /// Applies the local retention of a leader.
    pub(super) async fn delete_uploaded(
        &self,
        leadership: &mut Leadership,
        expired_end: Offset,
    ) -> Result<(), TieringError> {
        // After a write has failed, it is unknown what the manifest lists.
        let Ok(summary) = leadership.summary() else {
            return Ok(());
        };

        let end = summary.offsets.end.min(expired_end);
        // The next leader would set the uploads after a claim aside, too.
        if self.replica.remote()?.store.is_freshly_claimed() || !self.has_segment_before(end) {
            return Ok(());
        }

        let permit = self.replica.services.manifests.acquire().await;
        // An operator may have replaced the manifest, to have the records of a missing object uploaded again.
        let copies = self.copies(&self.read_claimed(leadership).await?.0, end);
        drop(permit);

        let end = self.complete_end(copies).await?;
        let epoch = leadership.epoch();
        self.remove_records(move |partition| {
            let is_current = partition.leader_epoch() == Some(epoch);
            is_current.then(|| Removal::Upload {
                end: end.min(partition.high_watermark()),
            })
        })
        .await
    }

    /// Applies the local retention of a follower. It asks the bucket rather than its leader, which may have been given
    /// another one.
    pub(super) async fn follow(&self) -> Result<(), TieringError> {
        if self.replica.services.only_reads() {
            return Ok(());
        }
        let Some(expired_end) = self.locally_expired_end().await? else {
            return Ok(());
        };

        let remote = self.replica.remote()?;
        // While the token is foreign, so may be the records that the manifest lists.
        remote.store.writable().await?;

        if remote.store.is_freshly_claimed() {
            return Ok(());
        }

        let permit = self.replica.services.manifests.acquire().await;
        let (manifest, version) = remote
            .manifest()
            .await?
            .ok_or_else(|| TieringError::Missing(remote.manifest_key()))?;
        let cached = self.replica.publish(manifest, version);
        drop(permit);

        let end = cached
            .manifest
            .uploaded_end(&LocalLog::of(self.partition.reader()))
            .min(expired_end);
        if !self.has_segment_before(end) {
            return Ok(());
        }

        let end = self
            .complete_end(self.copies(&cached.manifest, end))
            .await?;
        self.remove_records(move |partition| {
            // The log may have been truncated meanwhile.
            let uploaded_end = cached
                .manifest
                .uploaded_end(&LocalLog::of(partition.reader()));
            Some(Removal::Upload {
                end: end.min(uploaded_end).min(partition.high_watermark()),
            })
        })
        .await
    }

    /// Whether a whole local segment lies before `end`. Otherwise, a listing would be paid for in vain.
    fn has_segment_before(&self, end: Offset) -> bool {
        let reader = self.partition.reader();
        reader
            .sealed_segment(reader.first_base_offset())
            .is_some_and(|first| first.offsets.end <= end)
    }

    fn copies(&self, manifest: &Manifest, end: Offset) -> Copies {
        let local = self.partition.reader().local_log_start_offset()..end;
        Copies {
            end,
            segments: manifest.segments_in(local).flatten().cloned().collect(),
            summary: manifest.summary(),
        }
    }

    /// The offset up to which the bucket has all objects of the copies.
    async fn complete_end(
        &self,
        Copies {
            end,
            mut segments,
            summary,
        }: Copies,
    ) -> Result<Offset, TieringError> {
        let known = self
            .replica
            .progress
            .lock()
            .missing_copy
            .as_ref()
            .and_then(|missing| {
                let segment = segments
                    .iter()
                    .find(|segment| segment.id == missing.segment)?;
                Some((
                    segment.offsets.start,
                    missing.earlier_looks,
                    missing.look_at,
                ))
            });

        // The last look has found the earlier ones complete.
        if let Some((start, _, look_at)) = known
            && Instant::now() < look_at
        {
            return Ok(start);
        }

        let remote = self.replica.remote()?;
        let permit = self.replica.services.deletions.acquire().await;
        let listing = Listing::with(&segments, &remote, &summary).await?;
        segments.retain(|segment| !listing.is_complete(segment));

        // A store that lists other sizes than it serves must not fill the disks.
        while let Some(first) = segments.first() {
            match self.verify(first).await {
                Err(error) if error.is_damage() => break,
                verified => verified?,
            }
            segments.remove(0);
        }

        drop(permit);

        let missing = segments.first().map(|first| {
            let error = TieringError::SegmentsMissing {
                count: segments.len(),
                first: remote.segment_folder(first.id),
            };
            self.replica.warn(
                &error,
                "local retention stops before records that are missing from the bucket",
            );

            let earlier_looks = known.map_or(0, |(_, looks, _)| looks.saturating_add(1));
            let look_at = Instant::now() + MISSING_BACKOFF.delay_after(earlier_looks);
            MissingCopy {
                segment: first.id,
                earlier_looks,
                look_at,
                error,
            }
        });

        self.replica.progress.lock().missing_copy = missing;
        Ok(segments.first().map_or(end, |first| first.offsets.start))
    }

    /// Fails unless the bucket serves all chunks of a segment intact. Reads none if an object is missing.
    async fn verify(&self, segment: &RemoteSegment) -> Result<(), TieringError> {
        let remote = self.replica.remote()?;
        let index = remote.index(segment).await?;
        let objects = remote.objects_of(segment.id).await?;
        if !objects.are_as_many_as_in(&index) {
            return Err(TieringError::Missing(remote.segment_folder(segment.id)));
        }

        for chunk in &index.chunks {
            drop(self.download(segment, chunk).await?);
        }

        Ok(())
    }
}

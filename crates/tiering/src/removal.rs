//! The gate through which records leave the bucket. `docs/architecture.md` has the table of its reasons.
//!
//! They go in two steps. A [`ManifestChange`] unlists segments, as far as its reason permits. Once that manifest is
//! written, a [`BucketRemoval`] deletes their objects. No other module deletes an object, apart from the bucket's
//! check. The crate's `clippy.toml` forbids those calls.

#![expect(clippy::disallowed_methods, reason = "this is the gate")]

use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;
use dohle_metadata::Image;
use dohle_model::{LeaderEpoch, Offset, TopicId, TopicPartition};
use futures_util::{StreamExt, stream};

use crate::error::TieringError;
use crate::manifest::{LocalLog, Manifest, RemoteSegment, Retention, SegmentId};
use crate::store::{RemotePartition, Store};
use crate::tails::Tail;

/// The number of a deleted topic's segments that are deleted at a time.
const DELETIONS_MAX: usize = 4;

/// Why a leader changes the manifest of its partition.
#[derive(Debug)]
pub(crate) enum ManifestChange {
    /// The leader begins to lead in this epoch. Segments that its log does not share are set aside, and stay listed.
    Claim(LeaderEpoch),
    /// A claim for a tiered topic that was compacted. Its backup has deleted keys, so it cannot become its history.
    ClaimAfterBackup(LeaderEpoch),
    /// The leader of a compacted partition begins in this epoch. The backup stays until another one is complete.
    BackupClaim(LeaderEpoch),
    /// The leader has uploaded a compacted log again, with these offsets.
    NewBackup(Range<Offset>, Vec<RemoteSegment>),
    /// The leader has uploaded the next segment.
    Upload(RemoteSegment),
    /// Segments are beyond the total retention, or before the log start offset.
    Retention(Retention),
    /// The settings give up all remote records.
    RemoteStorageDisabled,
    /// A listing has found objects that the manifest lacks, and their grace period begins.
    Sweep,
}

impl ManifestChange {
    /// The word for this change in the node's log and in the manual.
    fn reason(&self) -> &'static str {
        match self {
            Self::Claim(_) | Self::BackupClaim(_) => "new-leader",
            Self::NewBackup(..) => "new-backup",
            Self::Upload(_) => "upload",
            Self::Retention(_) => "remote-retention",
            Self::RemoteStorageDisabled | Self::ClaimAfterBackup(_) => "remote-storage-disabled",
            Self::Sweep => "sweep",
        }
    }

    /// Whether this change may unlist `segment`, given the manifest after the change.
    fn may_unlist(&self, segment: &RemoteSegment, changed: &Manifest) -> bool {
        let is_before_start = segment.offsets.end <= changed.offsets.start;

        match self {
            Self::Upload(_) | Self::BackupClaim(_) | Self::Sweep => false,
            Self::NewBackup(..) => segment.offsets.end <= changed.offsets.end,
            Self::Claim(_) => is_before_start,
            // Segments that were set aside lie beside the log, and expire by their age.
            Self::Retention(retention) => is_before_start || retention.is_old(segment),
            Self::RemoteStorageDisabled | Self::ClaimAfterBackup(_) => true,
        }
    }
}

/// The segments that a change has taken out of a manifest.
#[derive(Debug)]
pub(crate) struct UnlistedSegments {
    reason: &'static str,
    /// The unlisted segments. One may appear twice, if an unclean election has divided it.
    pub(crate) segments: Vec<RemoteSegment>,
}

impl UnlistedSegments {
    /// Logs the removal. To be called once the manifest is written.
    pub(crate) fn log(&self, topic_partition: &TopicPartition) {
        let starts = self.segments.iter().map(|segment| segment.offsets.start);
        let Some(start) = starts.min() else {
            return;
        };
        let ends = self.segments.iter().map(|segment| segment.offsets.end);
        let end = ends.max().unwrap_or(start);

        tracing::info!(
            %topic_partition,
            reason = %self.reason,
            first_offset = start.0,
            last_offset = end.0 - 1,
            size_bytes = self.segments.iter().map(|segment| u64::from(segment.stored_bytes)).sum::<u64>(),
            "removed records from the bucket"
        );
    }
}

/// Applies `change` to the manifest of a leader with this `log`.
///
/// # Errors
/// If the reason of the change does not permit the result. The manifest must not be written then.
pub(crate) fn change_manifest(
    manifest: &mut Manifest,
    change: ManifestChange,
    log: &LocalLog,
) -> Result<UnlistedSegments, TieringError> {
    let reason = change.reason();
    let mut segments: Vec<RemoteSegment> = manifest.listed().cloned().collect();

    match &change {
        ManifestChange::Claim(epoch) => manifest.fit(log, *epoch),
        ManifestChange::ClaimAfterBackup(epoch) => {
            manifest.clear(log.start);
            manifest.fit(log, *epoch);
        }
        ManifestChange::BackupClaim(epoch) => {
            manifest.leader_epoch = *epoch;
            // The segments of a topic that was tiered begin a backup.
            manifest.is_backup = manifest.has_backup();
        }
        ManifestChange::NewBackup(offsets, segments) => {
            manifest.replace(offsets.clone(), segments.clone(), log)
        }
        ManifestChange::Upload(segment) if segment.offsets.start != manifest.offsets.end => {
            let end = manifest.offsets.end;
            return Err(TieringError::Forbidden(format!(
                "{} does not continue the manifest at {end}",
                segment.id
            )));
        }
        ManifestChange::Upload(segment) => manifest.append(segment.clone(), log),
        ManifestChange::Retention(retention) => manifest.expire(log.start, *retention),
        ManifestChange::RemoteStorageDisabled => manifest.clear(log.start),
        ManifestChange::Sweep => {}
    }

    let still_listed: HashSet<SegmentId> = manifest.listed().map(|segment| segment.id).collect();
    segments.retain(|segment| !still_listed.contains(&segment.id));

    let forbidden = segments
        .iter()
        .find(|segment| !change.may_unlist(segment, manifest));
    if let Some(segment) = forbidden {
        return Err(TieringError::Forbidden(format!(
            "a change for {reason} would unlist {}",
            segment.id
        )));
    }

    Ok(UnlistedSegments { reason, segments })
}

/// The permission to delete objects. Each constructor checks what its reason requires.
#[derive(Debug)]
pub struct BucketRemoval(Objects);

#[derive(Debug)]
enum Objects {
    /// The key of a segment's folder.
    UnlistedSegment(String),
    DeletedTopic(TopicId),
    /// The key of the object, and its new content if some tails remain.
    ObsoleteTails(String, Option<Bytes>),
    /// The key of the object.
    ForeignTails(String),
    /// The key of the object.
    OldBackup(String),
    /// The key of the folder.
    Probes(String),
    /// The key of the object.
    FormerEpoch(String),
}

impl BucketRemoval {
    /// The objects of a segment, given the manifest that the leader has written last.
    pub(crate) fn unlisted_segment(
        partition: &RemotePartition,
        manifest: &Manifest,
        segment: SegmentId,
    ) -> Result<Self, TieringError> {
        if !manifest.is_garbage(segment) {
            return Err(TieringError::Forbidden(format!(
                "a manifest lists {segment}, or may still do so"
            )));
        }

        Ok(Self(Objects::UnlistedSegment(
            partition.segment_folder(segment),
        )))
    }

    /// All objects of a topic whose deletion a backup of the metadata has recorded. `None` if `image` has the topic.
    #[must_use]
    pub fn deleted_topic(topic: TopicId, image: &Image) -> Option<Self> {
        image
            .topic_by_id(topic)
            .is_none()
            .then_some(Self(Objects::DeletedTopic(topic)))
    }

    /// The tails in an object, apart from the `needed` ones, whose records are neither listed nor expired.
    pub(crate) fn obsolete_tails(key: String, needed: &[Tail]) -> Self {
        Self(Objects::ObsoleteTails(
            key,
            (!needed.is_empty()).then(|| Tail::encode_all(needed)),
        ))
    }

    /// An object with tails that may be those of the cluster from which an operator claims the bucket. It is moved.
    pub(crate) fn foreign_tails(key: String) -> Self {
        Self(Objects::ForeignTails(key))
    }

    /// The kept copy of a backup, which has long had a successor. It has no records.
    pub(crate) fn old_backup(key: String) -> Self {
        Self(Objects::OldBackup(key))
    }

    /// What the checks of the bucket have left in a node's folder of probes. It has no records.
    pub(crate) fn probes(folder: String) -> Self {
        Self(Objects::Probes(folder))
    }

    /// The object with which a former process of this broker has shown that it used this bucket. It has no records.
    pub(crate) fn former_epoch(key: String) -> Self {
        Self(Objects::FormerEpoch(key))
    }
}

impl Store {
    /// Deletes objects.
    ///
    /// # Errors
    /// If this cluster does not own the bucket, or some of the objects may be left.
    pub async fn remove(&self, removal: BucketRemoval) -> Result<(), TieringError> {
        match removal.0 {
            Objects::UnlistedSegment(folder) => {
                self.delete_objects_in(&folder).await?;
                tracing::debug!(reason = %"unlisted-segment", folder, "deleted a segment from the bucket");
            }
            Objects::DeletedTopic(topic_id) => {
                self.delete_topic(topic_id).await?;
                tracing::info!(reason = %"deleted-topic", %topic_id, "removed a deleted topic from the bucket");
            }
            Objects::ObsoleteTails(key, remaining) => {
                match remaining {
                    Some(object) => self.put(&key, object).await?,
                    None => {
                        self.writable()
                            .await?
                            .delete(std::slice::from_ref(&key))
                            .await?
                    }
                }

                tracing::debug!(reason = %"obsolete-tails", key, "deleted temporary copies from the bucket");
            }
            // The token is still the other cluster's.
            Objects::ForeignTails(key) => {
                let Some(object) = self.bucket().get(&key).await? else {
                    return Ok(());
                };

                let kept = self.key(&format!("kept/{}", key.trim_start_matches(&self.key(""))));
                self.bucket().put(&kept, object.bytes).await?;
                self.bucket().delete(std::slice::from_ref(&key)).await?;
                tracing::info!(reason = %"foreign-tails", kept, "moved temporary copies of records in the bucket");
            }
            Objects::OldBackup(key) => {
                self.writable()
                    .await?
                    .delete(std::slice::from_ref(&key))
                    .await?;
                tracing::info!(key, "deleted an old copy of a backup");
            }
            Objects::Probes(folder) => self.delete_objects_in(&folder).await?,
            Objects::FormerEpoch(key) => self.writable().await?.delete(&[key]).await?,
        }

        Ok(())
    }

    async fn delete_topic(&self, topic: TopicId) -> Result<(), TieringError> {
        let folder = self.key(&format!("{}/{topic}", Self::TOPICS));
        let mut result = Ok(());
        for partition in self.bucket().list(&folder).await?.folders {
            let partition = &format!("{folder}/{partition}");
            // The manifest goes first, so that it does not list what is gone. If the store refuses to delete it, the
            // records still go.
            result = result.and(self.delete_objects_in(partition).await);

            let segments = stream::iter(self.bucket().list(partition).await?.folders);
            let delete = |name: String| async move {
                self.delete_objects_in(&format!("{partition}/{name}")).await
            };
            let mut deletions = segments.map(delete).buffered(DELETIONS_MAX);
            while let Some(deleted) = deletions.next().await {
                result = result.and(deleted);
            }
        }

        result
    }

    /// Deletes the objects in the folder with this key, but not those in its folders.
    async fn delete_objects_in(&self, folder: &str) -> Result<(), TieringError> {
        let objects = self.bucket().list(folder).await?.objects;
        let keys: Vec<String> = objects
            .iter()
            .map(|name| format!("{folder}/{name}"))
            .collect();
        if !keys.is_empty() {
            self.writable().await?.delete(&keys).await?;
        }

        Ok(())
    }
}

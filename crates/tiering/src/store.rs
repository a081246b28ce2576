//! The part of the bucket that belongs to one cluster: the names of its objects, and who may write them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_bucket::{Bucket, BucketError, Version};
use dohle_log::LogState;
use dohle_metadata::BucketClaim;
use dohle_model::{Offset, PartitionIndex, TopicId};
use futures_util::future::try_join;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::error::TieringError;
use crate::manifest::{Manifest, RemoteSegment, SegmentId};
use crate::segment_index::SegmentIndex;
use crate::token::KnownTokens;

/// A cluster begins no write unless it has seen within this time that it is still the owner.
pub const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The object with the generation of the cluster that has taken over, as text. It is missing until one does.
const OWNER: &str = "owner";
/// The most segments at the end that an empty log skips because their snapshots are missing.
const SKIPPED_SEGMENTS_MAX: usize = 16;
/// The delays between attempts. One failure among hundreds of objects should not waste all of them.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

/// Repeats an operation a few times while its error is transient.
pub(crate) async fn retrying<T, F: Future<Output = Result<T, TieringError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, TieringError> {
    for delay in RETRY_DELAYS {
        match attempt().await {
            Err(TieringError::Bucket(error)) if error.is_transient() => {}
            result => return result,
        }
        sleep(delay).await;
    }

    attempt().await
}

/// A cluster's folder in a bucket. The names that its methods take are relative to that folder.
#[derive(Debug)]
pub struct Store {
    bucket: Arc<dyn Bucket>,
    claim: BucketClaim,
    /// When the owner was last asked for, and its generation.
    owner: Mutex<Option<(Instant, u32)>>,
    /// The cluster's tokens. `None` in a command, and in a cluster that only reads.
    pub(crate) tokens: Option<KnownTokens>,
    /// When the token was last asked for, and why it forbids writes.
    token_check: Mutex<Option<(Instant, Option<TieringError>)>>,
}

impl Store {
    /// The folder that has a subfolder for each topic, named by the topic's id.
    pub const TOPICS: &str = "topics";

    /// Creates the store of a command. It reads nothing yet.
    #[must_use]
    pub fn new(bucket: Arc<dyn Bucket>, claim: BucketClaim) -> Arc<Self> {
        Arc::new(Self {
            bucket,
            claim,
            owner: Mutex::new(None),
            tokens: None,
            token_check: Mutex::new(None),
        })
    }

    /// The store of a broker, which also obeys the token.
    pub(crate) fn of_broker(
        bucket: Arc<dyn Bucket>,
        claim: BucketClaim,
        tokens: KnownTokens,
    ) -> Arc<Self> {
        let tokens = (!claim.is_read_only).then_some(tokens);
        Arc::new(Self {
            bucket,
            claim,
            owner: Mutex::new(None),
            tokens,
            token_check: Mutex::new(None),
        })
    }

    /// The folder, and this cluster's right to it.
    #[must_use]
    pub fn claim(&self) -> &BucketClaim {
        &self.claim
    }

    /// The key of an object or a folder.
    #[must_use]
    pub fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.claim.folder)
    }

    /// The bucket, for reading.
    #[must_use]
    pub fn bucket(&self) -> &dyn Bucket {
        &*self.bucket
    }

    /// The bucket, for one write or deletion.
    ///
    /// # Errors
    /// If this cluster is not the owner, or cannot find out.
    pub async fn writable(&self) -> Result<&dyn Bucket, TieringError> {
        if self.claim.is_read_only {
            return Err(TieringError::ReadOnly);
        }

        let is_known = || {
            self.owner
                .lock()
                .is_some_and(|(asked_at, _)| asked_at.elapsed() < OWNER_CHECK_INTERVAL)
        };
        let is_recent = is_known() && self.recent_token_check().is_some();
        if !is_recent && !self.is_taken_over() {
            let asked_at = Instant::now();
            let (_, objection) = try_join(self.owner(), self.check_token()).await?;

            // A broker that waits for a renewal must not miss it.
            if objection == Some(TieringError::NotReady) && !self.is_taken_over() {
                return Err(TieringError::NotReady);
            }

            *self.token_check.lock() = Some((asked_at, objection));
        }

        if self.is_taken_over() {
            return Err(TieringError::TakenOver);
        }

        let check = if is_known() {
            self.recent_token_check()
        } else {
            None
        };
        match check {
            Some(None) => Ok(&*self.bucket),
            Some(Some(objection)) => Err(objection),
            None => {
                let slow = format!(
                    "reading {} took more than {OWNER_CHECK_INTERVAL:?}",
                    self.key(OWNER)
                );
                Err(BucketError::Unavailable(slow).into())
            }
        }
    }

    /// Writes an object with records, also if the first attempts fail.
    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> Result<(), TieringError> {
        retrying(|| async { Ok(self.writable().await?.put(key, bytes.clone()).await?) }).await
    }

    fn recent_token_check(&self) -> Option<Option<TieringError>> {
        let check = self.token_check.lock();
        check
            .as_ref()
            .filter(|(asked_at, _)| asked_at.elapsed() < OWNER_CHECK_INTERVAL)
            .map(|it| it.1.clone())
    }

    /// Forgets an objection, because the token has been replaced.
    pub(crate) fn forget_token_check(&self) {
        self.token_check
            .lock()
            .take_if(|(_, objection)| objection.is_some());
    }

    /// Whether a later generation is known to own the folder.
    pub(crate) fn is_taken_over(&self) -> bool {
        self.owner
            .lock()
            .is_some_and(|(_, generation)| generation > self.claim.generation)
    }

    /// Reads the generation of the owner, and the version of its object if there is one.
    ///
    /// # Errors
    /// If the object cannot be read, or a restored cluster was given another bucket than its own.
    pub async fn owner(&self) -> Result<(u32, Option<Version>), TieringError> {
        let key = self.key(OWNER);
        let asked_at = Instant::now();
        let object = self.bucket.get(&key).await?;
        let generation = object.as_ref().map_or(Some(0), |it| {
            str::from_utf8(&it.bytes).ok()?.trim().parse().ok()
        });
        let generation = generation.ok_or(TieringError::Damaged(key))?;

        let (is_own, expected) = if self.claim.is_read_only {
            let backups = self.bucket.list(&self.key("backups")).await?;
            (!backups.objects.is_empty(), "backups/metadata".to_owned())
        } else {
            (
                generation >= self.claim.generation,
                format!("{OWNER} with the text {}", self.claim.generation),
            )
        };

        if !is_own {
            let bucket = &self.bucket;
            let key = self.key(&expected);
            let remedy = "use the rsm.config settings with which the cluster was restored, or put the object back";
            return Err(BucketError::Unsuitable(format!("{bucket} lacks {key}: {remedy}")).into());
        }

        // A slow answer must not replace a later generation that another request has found.
        let mut owner = self.owner.lock();
        *owner = (*owner)
            .filter(|(_, known)| *known > generation)
            .or(Some((asked_at, generation)));

        Ok((generation, object.map(|object| object.version)))
    }

    /// Makes this generation the owner, in place of the one whose object has the version `former`.
    ///
    /// # Errors
    /// If the object cannot be replaced.
    pub async fn become_owner(&self, former: Option<&Version>) -> Result<(), TieringError> {
        let text = format!("{}\n", self.claim.generation);
        self.bucket
            .put_if(&self.key(OWNER), text.into(), former)
            .await?;
        Ok(())
    }

    /// The topics that have a folder.
    ///
    /// # Errors
    /// If the bucket fails.
    pub async fn stored_topics(&self) -> Result<BTreeSet<TopicId>, TieringError> {
        let folders = self.bucket().list(&self.key(Self::TOPICS)).await?.folders;
        Ok(folders
            .iter()
            .filter_map(|name| name.parse().ok().map(TopicId))
            .collect())
    }

    /// The objects of a partition.
    #[must_use]
    pub fn partition(self: &Arc<Self>, topic: TopicId, index: PartitionIndex) -> RemotePartition {
        RemotePartition {
            store: Arc::clone(self),
            folder: self.key(&format!("{}/{topic}/{}", Self::TOPICS, index.0)),
        }
    }
}

/// What a listing has found of one segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SegmentObjects {
    has_index: bool,
    has_snapshot: bool,
    chunk_count: usize,
    chunk_bytes: u64,
}

impl SegmentObjects {
    fn add(&mut self, name: &str, size_bytes: u64) {
        match name {
            "index" => self.has_index = true,
            "snapshot" => self.has_snapshot = true,
            _ => {
                self.chunk_count += 1;
                self.chunk_bytes += size_bytes;
            }
        }
    }

    /// Whether these are all objects of `segment`.
    pub(crate) fn are_complete(&self, segment: &RemoteSegment) -> bool {
        self.has_index && self.has_snapshot && self.chunk_bytes >= u64::from(segment.stored_bytes)
    }

    /// Like [`Self::are_complete`], but judges by the number of objects alone.
    pub(crate) fn are_as_many_as_in(&self, index: &SegmentIndex) -> bool {
        self.has_index && self.has_snapshot && self.chunk_count >= index.chunks.len()
    }
}

/// The folder of a partition: its manifest, and a folder for each segment.
#[derive(Clone, Debug)]
pub struct RemotePartition {
    pub(crate) store: Arc<Store>,
    folder: String,
}

impl RemotePartition {
    /// The key of the manifest.
    #[must_use]
    pub fn manifest_key(&self) -> String {
        format!("{}/manifest", self.folder)
    }

    /// The key of the folder with a segment's objects.
    pub(crate) fn segment_folder(&self, segment: SegmentId) -> String {
        format!("{}/{segment}", self.folder)
    }

    /// The key of a segment's [`SegmentIndex`].
    #[must_use]
    pub fn index_key(&self, segment: SegmentId) -> String {
        format!("{}/{segment}/index", self.folder)
    }

    /// The key of the producer snapshot at a segment's end, which has Kafka's format.
    #[must_use]
    pub fn snapshot_key(&self, segment: SegmentId) -> String {
        format!("{}/{segment}/snapshot", self.folder)
    }

    /// The key of a chunk, which has the name and the format of one of Kafka's segments.
    #[must_use]
    pub fn chunk_key(&self, segment: SegmentId, base_offset: Offset) -> String {
        format!("{}/{segment}/{:020}.log", self.folder, base_offset.0)
    }

    /// Reads an object that has to exist.
    pub(crate) async fn get(&self, key: &str) -> Result<Bytes, TieringError> {
        match self.store.bucket.get(key).await? {
            Some(object) => Ok(object.bytes),
            None => Err(TieringError::Missing(key.to_owned())),
        }
    }

    /// Reads the manifest. `None` if no leader has written one.
    ///
    /// # Errors
    /// If the bucket fails, or the manifest is damaged.
    pub async fn manifest(&self) -> Result<Option<(Manifest, Version)>, TieringError> {
        let key = self.manifest_key();
        let Some(object) = self.store.bucket.get(&key).await? else {
            return Ok(None);
        };

        let manifest = Manifest::decode(&object.bytes).ok_or(TieringError::Damaged(key))?;
        Ok(Some((manifest, object.version)))
    }

    /// Replaces the manifest with the version `former`, in the name of this generation.
    ///
    /// # Errors
    /// If this cluster is not the owner, or the bucket fails. In the second case, the write may still be applied.
    pub async fn write_manifest(
        &self,
        manifest: &mut Manifest,
        former: Option<&Version>,
    ) -> Result<Version, TieringError> {
        if manifest.generation > self.store.claim.generation {
            return Err(TieringError::TakenOver);
        }

        if !manifest.is_ordered() {
            // Decoding would refuse such a manifest.
            return Err(TieringError::Forbidden(
                "the segments of the new manifest are out of order".to_owned(),
            ));
        }

        manifest.generation = self.store.claim.generation;
        manifest.write_count = manifest.write_count.wrapping_add(1);

        let bucket = self.store.writable().await?;
        let key = self.manifest_key();
        Ok(bucket.put_if(&key, manifest.encode(), former).await?)
    }

    /// Reads the index of a segment.
    ///
    /// # Errors
    /// If the bucket fails, or the index is missing or damaged.
    pub async fn index(&self, segment: &RemoteSegment) -> Result<SegmentIndex, TieringError> {
        let key = self.index_key(segment.id);
        let stored = segment.id.base_offset..segment.stored_end;
        let index = SegmentIndex::decode(&self.get(&key).await?);
        index
            .filter(|index| index.offsets() == Some(stored))
            .ok_or(TieringError::Damaged(key))
    }

    /// Reads what an empty log needs to continue at [`Manifest::restorable_end`]. If the snapshot there is missing or
    /// damaged, the log continues after an earlier segment, and the second value says why.
    ///
    /// # Errors
    /// If the bucket fails, or the snapshots of all recent segments are missing or damaged.
    pub async fn restorable_state(
        &self,
        manifest: &Manifest,
    ) -> Result<(LogState, Option<TieringError>), TieringError> {
        self.state_before(manifest, Offset(i64::MAX)).await
    }

    /// Like [`Self::restorable_state`], among the segments that end at or before `end`.
    pub(crate) async fn state_before(
        &self,
        manifest: &Manifest,
        end: Offset,
    ) -> Result<(LogState, Option<TieringError>), TieringError> {
        let log_start_offset = manifest.offsets.start;
        let epochs = manifest.epochs.clone();
        let mut state = LogState {
            log_start_offset,
            offset: log_start_offset,
            epochs,
            producer_snapshot: Bytes::new(),
        };

        let mut damage = None;
        let candidates = manifest.restorable().filter(|it| it.stored_end <= end);
        for (skipped_count, segment) in candidates.enumerate() {
            if let Some(damage) = damage.take_if(|_| skipped_count > SKIPPED_SEGMENTS_MAX) {
                return Err(damage);
            }

            let key = self.snapshot_key(segment.id);
            let Some(object) = self.store.bucket.get(&key).await? else {
                damage.get_or_insert(TieringError::Missing(key));
                continue;
            };

            let found = LogState {
                offset: segment.stored_end,
                producer_snapshot: object.bytes,
                ..state.clone()
            };
            if !found.producer_snapshot.is_empty() && found.is_valid() {
                state = found;
                break;
            }

            damage.get_or_insert(TieringError::Damaged(key));
        }

        match damage {
            Some(damage) if state.offset == log_start_offset => Err(damage),
            damage => Ok((state, damage)),
        }
    }

    /// Lists the objects of all segments that have any, whether or not the manifest has them.
    pub(crate) async fn segment_objects(
        &self,
    ) -> Result<BTreeMap<SegmentId, SegmentObjects>, TieringError> {
        let mut segments = BTreeMap::<_, SegmentObjects>::new();
        let mut note = |key: &str, size_bytes: u64| {
            let Some((folder, name)) = key.split_once('/') else {
                return;
            };

            if let Some(id) = SegmentId::parse(folder) {
                segments.entry(id).or_default().add(name, size_bytes);
            }
        };

        self.store.bucket.walk(&self.folder, &mut note).await?;
        Ok(segments)
    }

    /// Lists the objects of one segment.
    pub(crate) async fn objects_of(
        &self,
        segment: SegmentId,
    ) -> Result<SegmentObjects, TieringError> {
        let mut objects = SegmentObjects::default();
        let mut note = |name: &str, size_bytes: u64| objects.add(name, size_bytes);
        self.store
            .bucket
            .walk(&self.segment_folder(segment), &mut note)
            .await?;

        Ok(objects)
    }

    /// Lists the segments that have a folder, whether or not the manifest has them.
    ///
    /// # Errors
    /// If the bucket fails.
    pub async fn stored_segments(&self) -> Result<Vec<SegmentId>, TieringError> {
        let folders = self.store.bucket.list(&self.folder).await?.folders;
        Ok(folders
            .iter()
            .filter_map(|it| SegmentId::parse(it))
            .collect())
    }
}

//! Reads what a bucket has of a cluster, and decides where partitions and groups continue.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, bail};
use dohle_config::TopicConfig;
use dohle_group_coordinator::SavedOffsets;
use dohle_metadata::dohle_state::PartitionKey;
use dohle_metadata::joining::is_tiered;
use dohle_metadata::{Image, TopicImage};
use dohle_model::{Offset, PartitionIndex, TopicId};
use dohle_protocol::mirrors::{Truncation, Truncations};
use dohle_tiering::backup::{Backup, PartitionSurvey, Subject, SurveyOptions, retention_defaults};
use dohle_tiering::{Store, Tail, TieringError};

use super::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, Source, with_progress};

/// What a restore would bring back.
#[derive(Debug)]
pub struct Plan {
    pub(super) folder: String,
    /// The cluster that has written the metadata.
    pub(super) cluster_id: String,
    /// The number of takeovers so far.
    pub(super) generation: u32,
    pub(super) metadata: Backup,
    pub(super) image: Image,
    /// The topics of applications that are compacted in the new cluster.
    pub(super) compacted: BTreeSet<TopicId>,
    /// The topics whose backups have configurations of Kafka Connect.
    pub(super) of_connect: BTreeSet<TopicId>,
    /// All partitions with a folder, even if the metadata lacks them.
    pub(super) partitions: BTreeMap<PartitionKey, PartitionSurvey>,
    /// For each partition of `__consumer_offsets`, the time of its backup and the offsets as they are restored.
    pub(super) offsets: BTreeMap<i32, (i64, Vec<SavedOffsets>)>,
    /// The number of offsets that were beyond the restored records.
    pub(super) lowered_offsets: usize,
    /// The former defaults of retention that become those of the cluster, because the new brokers would keep less.
    pub(super) kept_defaults: Vec<(&'static str, i64)>,
    /// What is missing or damaged, for the user.
    pub(super) damage: Vec<String>,
}

/// The tails of all partitions, without their batches.
#[derive(Default)]
struct StoredTails {
    by_partition: BTreeMap<PartitionKey, Vec<Tail>>,
    damage: Vec<String>,
}

impl StoredTails {
    async fn read(store: &Store, image: &Image, out: &mut dyn Write) -> anyhow::Result<Self> {
        let read = |key: String| async move {
            let without_batches = |tail| Tail {
                batches: Default::default(),
                ..tail
            };

            match store.tails(&key).await {
                Err(TieringError::Bucket(error)) => Err(error),
                found => Ok(found.map(|tails| {
                    let valid = tails
                        .into_iter()
                        .filter_map(|tail| tail.without_given_up(image));
                    Vec::from_iter(valid.map(without_batches))
                })),
            }
        };

        let mut stored = Self::default();
        let reads = store.tail_keys().await?.into_iter().map(read);
        for found in with_progress("Reading the newest records", reads, out).await? {
            match found {
                Ok(tails) => tails.into_iter().for_each(|it| {
                    stored
                        .by_partition
                        .entry(it.partition)
                        .or_default()
                        .push(it)
                }),
                Err(error) => stored.damage.push(format!(
                    "quiet partitions may lose their newest records: {error}"
                )),
            }
        }

        Ok(stored)
    }
}

/// Whether a topic is compacted. `defaults` are those in the file of a new broker, which the defaults in the metadata
/// override.
pub(super) fn is_compacted(image: &Image, topic: &TopicImage, defaults: &TopicConfig) -> bool {
    let mut overrides = image.topic_overrides(&topic.name);

    if let Some(policy) = image.broker_overrides(None).remove("log.cleanup.policy") {
        overrides
            .entry("cleanup.policy".to_owned())
            .or_insert(policy);
    }

    let config = TopicConfig::resolve(defaults, &overrides);
    config.cleanup_policy.compact && !is_tiered(image, &topic.name) && !topic.name.is_internal()
}

/// See [`Plan::kept_defaults`]. `defaults` are those in the file of a new broker.
fn kept_defaults(image: &Image, defaults: &TopicConfig) -> Vec<(&'static str, i64)> {
    let dynamic = image.broker_overrides(None);
    let reach = |limit: i64| u64::try_from(limit).unwrap_or(u64::MAX);
    let kept = |(name, limit): (&'static str, i64)| {
        let former = image.former_default(name)?;
        (reach(former) > reach(limit) && !dynamic.contains_key(name)).then_some((name, former))
    };

    let limits = retention_defaults(defaults);
    limits.into_iter().filter_map(kept).collect()
}

impl Plan {
    /// Makes the plan, and changes nothing. `defaults` are those of the new brokers. With `reads_all`, it also verifies
    /// all records.
    ///
    /// # Errors
    /// If the bucket fails, or has no usable backup of the metadata.
    pub async fn read(
        source: &Source,
        defaults: &TopicConfig,
        reads_all: bool,
        out: &mut dyn Write,
    ) -> anyhow::Result<Self> {
        let (metadata, cluster_id, image) = source
            .metadata()
            .await
            .context("cannot read the backup of the metadata")?;
        let store = &source.store();
        let tails = StoredTails::read(store, &image, out).await?;

        let compacted = image
            .topics()
            .filter(|topic| is_compacted(&image, topic, defaults));
        let compacted: BTreeSet<TopicId> = compacted.map(|topic| topic.id).collect();
        let survey = |key: PartitionKey| {
            let tails = tails.by_partition.get(&key).map_or(&[][..], Vec::as_slice);
            let options = SurveyOptions {
                reads_all,
                is_backup: compacted.contains(&key.0),
                tails,
            };

            async move {
                store
                    .partition(key.0, key.1)
                    .survey(options)
                    .await
                    .map(|survey| (key, survey))
            }
        };

        let surveys = source.partitions(out).await?.into_iter().map(survey);
        let partitions = with_progress("Checking partitions", surveys, out)
            .await?
            .into_iter()
            .collect();
        let mut plan = Self {
            folder: source.folder.clone(),
            cluster_id,
            generation: store.owner().await?.0.max(metadata.generation),
            metadata,
            kept_defaults: kept_defaults(&image, defaults),
            image,
            compacted,
            of_connect: BTreeSet::new(),
            partitions,
            offsets: BTreeMap::new(),
            lowered_offsets: 0,
            damage: Vec::new(),
        };

        let restored = plan
            .image
            .topics()
            .filter_map(|topic| plan.restored_topic(topic.id));
        plan.damage = restored
            .flat_map(|topic| plan.damage_of(topic))
            .chain(tails.damage)
            .collect();
        plan.of_connect = plan.find_connect_backups(store, out).await?;
        plan.read_offsets(store, out).await?;

        Ok(plan)
    }

    /// The brokers may have stopped adding to these backups long ago.
    async fn find_connect_backups(
        &self,
        store: &Arc<Store>,
        out: &mut dyn Write,
    ) -> anyhow::Result<BTreeSet<TopicId>> {
        // Connect refuses a topic with more partitions, and each look costs a download.
        let restored = self
            .compacted
            .iter()
            .filter_map(|id| self.restored_topic(*id));
        let candidates: Vec<TopicId> = restored
            .filter(|topic| topic.partition_count() == 1)
            .map(|topic| topic.id)
            .collect();

        let look = |id: TopicId| async move {
            let partition = store.partition(id, PartitionIndex(0));
            let found = partition.begins_with_connect_secrets().await;
            found.map(|is_found| is_found.then_some(id))
        };

        let looks = candidates.into_iter().map(look);
        let found = with_progress("Reading backups", looks, out).await?;
        Ok(found.into_iter().flatten().collect())
    }

    fn damage_of(&self, topic: &TopicImage) -> Vec<String> {
        let name = &topic.name;
        let mut lines = Vec::new();
        for index in (0..self.partition_count(topic)).map(PartitionIndex) {
            let survey = self.partitions.get(&(topic.id, index));
            lines.extend(
                survey
                    .iter()
                    .flat_map(|it| &it.damage)
                    .map(|error| format!("{name}-{index}: {error}")),
            );

            if self.awaits_manifest(topic.id, index) {
                lines.push(format!(
                    "{name}-{index} will wait for its manifest, and its committed offsets stay as they are"
                ));
            } else if survey.is_none_or(|it| !it.has_manifest) {
                lines.push(format!(
                    "{name}-{index} has no objects, and begins empty; only a very new partition has none"
                ));
            }
        }

        lines
    }

    /// Whether the end of a partition is unknown.
    fn awaits_manifest(&self, topic: TopicId, index: PartitionIndex) -> bool {
        let survey = self
            .restored_topic(topic)
            .and(self.partitions.get(&(topic, index)));
        survey.is_some_and(|it| !it.has_manifest && !it.damage.is_empty())
    }

    async fn read_offsets(&mut self, store: &Store, out: &mut dyn Write) -> anyhow::Result<()> {
        let Some(topic) = self.image.topic(OFFSETS_TOPIC) else {
            if !store
                .bucket()
                .list(&store.key(Subject::OFFSETS))
                .await?
                .objects
                .is_empty()
            {
                self.damage.push(format!(
                    "all groups lose their offsets: the metadata is older than {OFFSETS_TOPIC}"
                ));
            }

            return Ok(());
        };

        let read = |index| async move {
            let subject = Subject::Offsets(index);
            let decode = |backup: Backup| match SavedOffsets::decode_all(&backup.content) {
                Ok(saved) => Ok((backup.taken_at_ms, saved)),
                Err(_) => Err(TieringError::Damaged(subject.key(store))),
            };

            match Backup::read(store, subject).await {
                Err(TieringError::Bucket(error)) => Err(error),
                found => Ok((index, found.and_then(decode))),
            }
        };

        let indexes = 0..i32::try_from(topic.partition_count())?;
        let truncations = self.image.mirrors().truncations();
        for (index, found) in with_progress("Reading offsets", indexes.map(read), out).await? {
            let (taken_at_ms, mut saved) = found.unwrap_or_else(|error| {
                self.damage.push(format!(
                    "the groups of {OFFSETS_TOPIC}-{index} lose their offsets: {error}"
                ));
                (0, Vec::new())
            });

            saved.retain_mut(|saved| self.fit(saved, taken_at_ms, &truncations));
            self.offsets.insert(index, (taken_at_ms, saved));
        }

        Ok(())
    }

    /// Lowers offsets to the restored ends, and to where a mirror has truncated since their backup, so that they skip
    /// no new record. Removes those of partitions that are not restored. Returns whether any are left.
    fn fit(
        &mut self,
        saved: &mut SavedOffsets,
        taken_at_ms: i64,
        truncations: &Truncations,
    ) -> bool {
        let Some(topic) = self.image.topic(&saved.topic) else {
            return false;
        };

        // The metadata may be older than the first share group.
        if saved.is_share && self.image.topic(SHARE_STATE_TOPIC).is_none() {
            let problem = format!(
                "all share groups lose their offsets: the metadata is older than {SHARE_STATE_TOPIC}"
            );
            if !self.damage.contains(&problem) {
                self.damage.push(problem);
            }
            return false;
        }

        let id = topic.id;
        let count = self.partition_count(topic);
        saved
            .partitions
            .retain(|it| it.partition < count && (it.topic_id.is_zero() || it.topic_id == id.0));

        for committed in &mut saved.partitions {
            let index = PartitionIndex(committed.partition);
            let restored = (!self.awaits_manifest(id, index)).then(|| self.end_of(id, index));
            let truncated = truncations
                .get(&(id, index))
                .and_then(|it| Truncation::end_since(it, taken_at_ms));
            let Some(Offset(end)) = restored.into_iter().chain(truncated).min() else {
                continue;
            };

            self.lowered_offsets += usize::from(committed.offset > end);
            committed.offset = committed.offset.min(end);
        }

        !saved.partitions.is_empty()
    }

    /// A topic whose records come back: it is tiered, or has a backup.
    pub(super) fn restored_topic(&self, id: TopicId) -> Option<&TopicImage> {
        let mut stored = self
            .partitions
            .range((id, PartitionIndex(0))..(id, PartitionIndex(i32::MAX)));
        let has_backup = self.compacted.contains(&id)
            && stored.any(|(_, it)| !it.offsets.is_empty() || !it.damage.is_empty());

        Some(
            self.image
                .topic_by_id(id)
                .filter(|topic| has_backup || is_tiered(&self.image, &topic.name))?,
        )
    }

    /// The number of partitions of a topic, including the partitions that were added after the backup of the metadata,
    /// as far as the bucket has them.
    pub(super) fn partition_count(&self, topic: &TopicImage) -> i32 {
        let stored = self
            .partitions
            .range((topic.id, PartitionIndex(0))..(topic.id, PartitionIndex(i32::MAX)));
        let last = stored
            .rev()
            .find(|(_, survey)| survey.offsets.end.0 > 0)
            .map_or(-1, |((_, index), _)| index.0);

        i32::try_from(topic.partition_count())
            .unwrap_or(i32::MAX)
            .max(last + 1)
    }

    /// The offset after the restored records of a partition. It is 0 for one that comes back empty.
    #[must_use]
    pub fn end_of(&self, topic: TopicId, index: PartitionIndex) -> Offset {
        self.restored_topic(topic)
            .and(self.partitions.get(&(topic, index)))
            .map_or(Offset(0), |it| it.offsets.end)
    }

    pub(super) fn check_damage(&self, is_accepted: bool) -> anyhow::Result<()> {
        match self.damage.first() {
            Some(first) if !is_accepted => bail!(
                "the backup is incomplete ({first}). Put the objects back, or add --accept-damage to restore the rest"
            ),
            _ => Ok(()),
        }
    }
}

//! The mirrors of a cluster, their topics, and the topics that are read-only for a cut-over. `MirrorRecord` changes
//! them, from `dohle.version` 2 on. `docs/decisions/mirroring.md` has the design.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId};
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorState, Truncation, Truncations};
use dohle_protocol::records::metadata::mirror_record::{
    ConfigEntry, CopyEntry, FailureEntry, MirrorEntry, ReadOnlyEntry, TopicEntry, TruncationEntry,
};
use dohle_protocol::records::metadata::{MetadataRecord, MirrorRecord};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::features::has_mirrors;
use crate::{Delta, Image, Replay, ReplayError};

/// How far the leader epochs of a mirror topic begin ahead of those of its source. They are raised again once half of
/// that distance is left.
pub const EPOCH_DISTANCE: i32 = 100_000;

/// The number of truncations that a partition keeps apart. Earlier ones count as one, so a group that has been idle
/// since then may read records again.
const TRUNCATIONS_MAX: usize = 8;
/// The setting that is stored in a tagged field. Release 0.3.0 would not run a mirror with a setting that it lacks.
const UNCHECKED_TOPICS: &str = "mirror.delete.retention.check.exclude";

/// Begins the key among a mirror's copies for the name of a moved topic. Release 0.2.0 keeps unknown keys.
const MOVED_PREFIX: &str = "moved ";
/// Begins the key for a copy that a deleted mirror of the same source has added.
const INHERITED_PREFIX: &str = "inherited ";
/// Begins the key for a former copy that a client has set, too.
const RELEASED_PREFIX: &str = "released ";

/// The setting that says whether a topic deletes or compacts.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
/// The settings that say for how long a topic keeps records.
pub const RETENTION_LIMITS: [&str; 3] =
    ["min.compaction.lag.ms", "retention.bytes", "retention.ms"];

/// A mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorImage {
    /// The name of the mirror.
    pub name: String,
    /// Whether new topics, ACLs and quotas follow. Each topic has a state of its own.
    pub state: MirrorState,
    /// The id of the source cluster. Nothing is copied from a cluster with another id.
    pub source_cluster_id: String,
    /// The settings of the mirror, in which secrets are references to config providers.
    pub configs: BTreeMap<String, String>,
}

impl MirrorImage {
    /// The entry that creates or replaces the mirror. An entry with the state 0 removes it.
    #[must_use]
    pub fn to_entry(&self) -> MirrorEntry {
        let Self {
            name,
            state,
            source_cluster_id,
            mut configs,
        } = self.clone();

        let unchecked_topics = configs.remove(UNCHECKED_TOPICS);
        let configs = configs
            .into_iter()
            .map(|(name, value)| ConfigEntry { name, value })
            .collect();

        MirrorEntry {
            name,
            state: state.code(),
            source_cluster_id,
            configs,
            unchecked_topics,
        }
    }
}

/// A topic that is or was mirrored. This outlasts the mirror, because a reversal and unclean leaders need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorTopic {
    /// The name of the topic's mirror. Empty once the mirror is deleted.
    pub mirror_name: String,
    /// The state of the topic.
    pub state: MirrorState,
    /// When the topic was created, paused or resumed, or began to stop, in milliseconds since 1970.
    pub changed_at_ms: i64,
    /// The id of the cluster that the records come from.
    pub source_cluster_id: String,
    /// The id of the topic in the source cluster. Zero if the source has no ids.
    pub source_topic_id: TopicId,
    /// The base epoch. Copied batches have lower leader epochs, and the mirrored partitions have at least this one.
    pub base_epoch: LeaderEpoch,
    /// The topic has all records that the source had at this time, or else the copy began then. In milliseconds since
    /// 1970.
    pub complete_at_ms: i64,
    /// Whether the first copy has reached the end of the source.
    pub has_caught_up: bool,
    /// The partitions that have reached the end of the source while others have not. Empty once the topic has.
    pub caught_up_partitions: BTreeSet<PartitionIndex>,
    /// Whether diverged partitions recover by themselves until the topic has caught up, as confirmed for a reversal.
    pub may_truncate: bool,
    /// Whether this cluster was the source of the topic before, and so has the originals of the other cluster's ACLs.
    pub is_reversed: bool,
    /// Whether the topic's own retention applies instead of the log start offsets of the source.
    pub has_own_retention: bool,
    /// The sum of the offsets at which the copied records end, once the topic is stopped. Otherwise -1.
    pub mirrored_end_sum: i64,
}

impl MirrorTopic {
    /// The entry that creates or replaces the mirror topic.
    #[must_use]
    pub fn to_entry(&self, id: TopicId) -> TopicEntry {
        TopicEntry {
            topic_id: id.0,
            mirror_name: self.mirror_name.clone(),
            state: self.state.code(),
            changed_at_ms: self.changed_at_ms,
            source_cluster_id: self.source_cluster_id.clone(),
            source_topic_id: self.source_topic_id.0,
            base_epoch: self.base_epoch.0,
            complete_at_ms: self.complete_at_ms,
            has_caught_up: self.has_caught_up,
            may_truncate: self.may_truncate,
            is_reversed: self.is_reversed,
            has_own_retention: self.has_own_retention,
            mirrored_end_sum: self.mirrored_end_sum,
            caught_up_partitions: self.caught_up_partitions.iter().map(|it| it.0).collect(),
        }
    }

    fn from_entry(entry: &TopicEntry) -> Option<Self> {
        let caught_up = entry.caught_up_partitions.iter().copied();

        Some(Self {
            mirror_name: entry.mirror_name.clone(),
            state: MirrorState::from_code(entry.state)?,
            changed_at_ms: entry.changed_at_ms,
            source_cluster_id: entry.source_cluster_id.clone(),
            source_topic_id: TopicId(entry.source_topic_id),
            base_epoch: LeaderEpoch(entry.base_epoch),
            complete_at_ms: entry.complete_at_ms,
            has_caught_up: entry.has_caught_up,
            caught_up_partitions: caught_up.map(PartitionIndex).collect(),
            may_truncate: entry.may_truncate,
            is_reversed: entry.is_reversed,
            has_own_retention: entry.has_own_retention,
            mirrored_end_sum: entry.mirrored_end_sum,
        })
    }

    /// Whether the first copy of a partition has reached the end of the source.
    #[must_use]
    pub fn has_caught_up_in(&self, index: PartitionIndex) -> bool {
        self.has_caught_up || self.caught_up_partitions.contains(&index)
    }

    /// Whether the topic has kept a limit of its retention at a reversal. Its mirror then only raises that.
    #[must_use]
    pub fn keeps_setting(&self, name: &str) -> bool {
        self.is_reversed && self.has_own_retention && RETENTION_LIMITS.contains(&name)
    }

    /// Whether only the log start offsets of the source delete the records of the topic.
    #[must_use]
    pub fn follows_log_start(&self) -> bool {
        self.state.follows_source() && !self.has_own_retention
    }

    /// Whether the topic's own retention deletes nothing. A paused topic would not learn that the source has raised a
    /// limit.
    #[must_use]
    pub fn suspends_retention(&self) -> bool {
        self.follows_log_start() || (self.is_reversed && self.state == MirrorState::Paused)
    }
}

/// The last failure of a mirror partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorFailure {
    /// The cause of the failure.
    pub cause: MirrorFailureCause,
    /// Where the log ends after a recovery.
    pub recovery_offset: Offset,
    /// The epoch whose leader carries out the recovery. The partition is failed while there is none.
    pub recovery_epoch: Option<LeaderEpoch>,
    /// What has happened, as a sentence.
    pub message: String,
}

impl MirrorFailure {
    /// The entry that creates or replaces the failure. An entry with the cause 0 removes it.
    #[must_use]
    pub fn to_entry(&self, topic: TopicId, index: PartitionIndex) -> FailureEntry {
        let (cause, is_damaged) = self.cause.to_stored();
        FailureEntry {
            topic_id: topic.0,
            partition_index: index.0,
            cause,
            is_damaged,
            recovery_offset: self.recovery_offset.0,
            recovery_epoch: self.recovery_epoch.map_or(-1, |epoch| epoch.0),
            message: self.message.clone(),
        }
    }
}

/// What `MirrorRecord`s have set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirrors {
    by_name: RedBlackTreeMapSync<String, MirrorImage>,
    topics: RedBlackTreeMapSync<TopicId, MirrorTopic>,
    failures: RedBlackTreeMapSync<(TopicId, PartitionIndex), MirrorFailure>,
    /// The truncations of each partition, in ascending order of their ends. They outlast the mirror, because a
    /// coordinator may be down until then.
    truncations: RedBlackTreeMapSync<(TopicId, PartitionIndex), Vec<Truncation>>,
    copies: RedBlackTreeMapSync<String, RedBlackTreeSetSync<String>>,
    read_only: RedBlackTreeSetSync<TopicId>,
}

impl Mirrors {
    /// The mirrors, ordered by name.
    pub fn all(&self) -> impl Iterator<Item = &MirrorImage> {
        self.by_name.values()
    }

    /// Finds a mirror.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&MirrorImage> {
        self.by_name.get(name)
    }

    /// The topics that are or were mirrored.
    pub fn topics(&self) -> impl Iterator<Item = (TopicId, &MirrorTopic)> {
        self.topics.iter().map(|(id, topic)| (*id, topic))
    }

    /// The topics of one mirror, in all states.
    pub fn topics_of<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (TopicId, &'a MirrorTopic)> {
        self.topics()
            .filter(move |(_, topic)| topic.mirror_name == name)
    }

    /// The topics that any mirror has copied from the source of this one, and that no longer follow it.
    pub fn stopped_topics_of_source(&self, name: &str) -> impl Iterator<Item = TopicId> {
        let source = self.get(name).map(|mirror| &mirror.source_cluster_id);
        let is_stopped = move |it: &MirrorTopic| {
            Some(&it.source_cluster_id) == source && !it.state.follows_source()
        };

        self.topics()
            .filter(move |(_, topic)| is_stopped(topic))
            .map(|(id, _)| id)
    }

    /// Whether groups may have moved here from the source of this mirror. What they need must then outlast their
    /// deletion there.
    #[must_use]
    pub fn may_have_moved_groups(&self, name: &str) -> bool {
        self.stopped_topics_of_source(name).next().is_some()
            || self.moved_topics(name).next().is_some()
    }

    /// Finds a topic that is or was mirrored.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&MirrorTopic> {
        self.topics.get(&id)
    }

    /// The last failures of a topic's partitions, including those with a recovery.
    pub fn last_failures(
        &self,
        id: TopicId,
    ) -> impl Iterator<Item = (PartitionIndex, &MirrorFailure)> {
        let failures = self
            .failures
            .range((id, PartitionIndex(0))..=(id, PartitionIndex(i32::MAX)));
        failures.map(|((_, index), failure)| (*index, failure))
    }

    /// The last failure of a partition, even if it has a recovery.
    #[must_use]
    pub fn last_failure(&self, id: TopicId, index: PartitionIndex) -> Option<&MirrorFailure> {
        self.failures.get(&(id, index))
    }

    /// Why a partition is failed, if it is.
    #[must_use]
    pub fn failure(&self, id: TopicId, index: PartitionIndex) -> Option<&MirrorFailure> {
        self.last_failure(id, index)
            .filter(|failure| failure.recovery_epoch.is_none())
    }

    /// Where and when recoveries have truncated partitions.
    #[must_use]
    pub fn truncations(&self) -> Truncations {
        self.truncations
            .iter()
            .map(|(key, truncations)| (*key, truncations.clone()))
            .collect()
    }

    /// The offset from which recoveries have given up the records that a partition had in this leader epoch.
    #[must_use]
    pub fn truncated_end(
        &self,
        partition: (TopicId, PartitionIndex),
        leader_epoch: LeaderEpoch,
    ) -> Option<Offset> {
        self.truncations
            .get(&partition)?
            .iter()
            .filter(|truncation| truncation.leader_epoch > leader_epoch)
            .map(|truncation| truncation.end)
            .min()
    }

    /// The keys of the ACLs, quotas and settings that a mirror has added, and so may remove.
    pub fn copies(&self, name: &str) -> impl Iterator<Item = &str> {
        self.copies
            .get(name)
            .into_iter()
            .flatten()
            .map(String::as_str)
    }

    /// Whether [`Self::copies`] has a key.
    #[must_use]
    pub fn has_copied(&self, name: &str, key: &str) -> bool {
        self.copies.get(name).is_some_and(|keys| keys.contains(key))
    }

    /// The keys of the copies that deleted mirrors of the same source have added. The mirror neither removes these,
    /// nor adds them again.
    pub fn inherited_copies(&self, name: &str) -> impl Iterator<Item = &str> {
        self.copies(name)
            .filter_map(|key| key.strip_prefix(INHERITED_PREFIX))
    }

    /// Whether [`Self::inherited_copies`] has a key.
    #[must_use]
    pub fn has_inherited(&self, name: &str, key: &str) -> bool {
        self.has_copied(name, &format!("{INHERITED_PREFIX}{key}"))
    }

    /// Whether a client has set what was a copy of this mirror.
    #[must_use]
    pub fn has_released(&self, name: &str, key: &str) -> bool {
        self.has_copied(name, &format!("{RELEASED_PREFIX}{key}"))
    }

    /// The record by which a copy belongs to the client that has set it. `None` if it is no copy.
    #[must_use]
    pub fn release_record(&self, key: &str) -> Option<MirrorRecord> {
        self.renaming_record(key, &format!("{RELEASED_PREFIX}{key}"))
    }

    /// The record by which a released copy is noted again when a client removes it, so that the mirror does not add it
    /// again. `None` if it has never been a copy.
    #[must_use]
    pub fn revocation_record(&self, key: &str) -> Option<MirrorRecord> {
        self.renaming_record(&format!("{RELEASED_PREFIX}{key}"), key)
    }

    fn renaming_record(&self, from: &str, to: &str) -> Option<MirrorRecord> {
        let mirror = self.all().find(|it| self.has_copied(&it.name, from))?;
        let entry = |key: &str, is_removed| CopyEntry {
            mirror_name: mirror.name.clone(),
            key: key.to_owned(),
            is_removed,
        };

        Some(MirrorRecord {
            copies: vec![entry(from, true), entry(to, false)],
            ..Default::default()
        })
    }

    /// The names of the topics that were stopped, and then deleted here. They belong to this cluster.
    pub fn moved_topics(&self, name: &str) -> impl Iterator<Item = &str> {
        let keys = self
            .copies
            .get(name)
            .into_iter()
            .flat_map(|keys| keys.range(MOVED_PREFIX.to_owned()..));
        keys.map_while(|key| key.strip_prefix(MOVED_PREFIX))
    }

    /// Whether [`Self::moved_topics`] has a name.
    #[must_use]
    pub fn has_moved(&self, name: &str, topic: &str) -> bool {
        self.has_copied(name, &format!("{MOVED_PREFIX}{topic}"))
    }

    /// The topics that an operator has made read-only.
    pub fn read_only_topics(&self) -> impl Iterator<Item = TopicId> {
        self.read_only.iter().copied()
    }

    /// Whether an operator has made a topic read-only.
    #[must_use]
    pub fn is_read_only(&self, id: TopicId) -> bool {
        self.read_only.contains(&id)
    }

    /// One record for each entry, so that none outgrows a batch.
    pub(crate) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let none = MirrorRecord::default;
        let mirrors = self.all().map(move |it| MirrorRecord {
            mirrors: vec![it.to_entry()],
            ..none()
        });

        let topics = self.topics().map(move |(id, it)| MirrorRecord {
            topics: vec![it.to_entry(id)],
            ..none()
        });
        let failures = self
            .failures
            .iter()
            .map(|((id, index), it)| it.to_entry(*id, *index));

        let truncations = self
            .truncations
            .iter()
            .flat_map(|((id, index), truncations)| {
                truncations
                    .iter()
                    .map(|truncation| truncation_record(*id, *index, *truncation))
            });

        let copies = self.copies.iter().flat_map(|(name, keys)| {
            keys.iter().map(|key| CopyEntry {
                mirror_name: name.clone(),
                key: key.clone(),
                is_removed: false,
            })
        });

        let read_only = self.read_only_topics().map(|id| ReadOnlyEntry {
            topic_id: id.0,
            is_read_only: true,
        });

        mirrors
            .chain(topics)
            .chain(failures.map(move |it| MirrorRecord {
                failures: vec![it],
                ..none()
            }))
            .chain(truncations)
            .chain(copies.map(move |it| MirrorRecord {
                copies: vec![it],
                ..none()
            }))
            .chain(read_only.map(move |it| MirrorRecord {
                read_only_topics: vec![it],
                ..none()
            }))
            .map(MetadataRecord::from)
    }

    fn set_mirror(&mut self, entry: &MirrorEntry) -> Option<()> {
        let MirrorEntry {
            name,
            state,
            source_cluster_id,
            configs,
            unchecked_topics,
        } = entry.clone();

        if state == 0 {
            for (id, _) in self.clone().topics_of(&name) {
                self.topics.get_mut(&id)?.mirror_name.clear();
            }

            self.copies.remove_mut(&name);
            return self.by_name.remove_mut(&name).then_some(());
        }

        let state = MirrorState::from_code(state)?;
        let waiver = unchecked_topics.map(|value| (UNCHECKED_TOPICS.to_owned(), value));
        let configs = configs
            .into_iter()
            .map(|it| (it.name, it.value))
            .chain(waiver);

        if !self.copies.contains_key(&name) {
            self.copies
                .insert_mut(name.clone(), RedBlackTreeSetSync::default());
        }

        self.by_name.insert_mut(
            name.clone(),
            MirrorImage {
                name,
                state,
                source_cluster_id,
                configs: configs.collect(),
            },
        );

        Some(())
    }

    fn set_failure(&mut self, entry: &FailureEntry) -> Option<()> {
        let key = (
            TopicId(entry.topic_id),
            PartitionIndex(entry.partition_index),
        );
        self.topic(key.0)?;

        if entry.cause == 0 {
            self.failures.remove_mut(&key);
            return Some(());
        }

        let failure = MirrorFailure {
            cause: MirrorFailureCause::from_stored(entry.cause, entry.is_damaged)?,
            recovery_offset: Offset(entry.recovery_offset),
            recovery_epoch: (entry.recovery_epoch >= 0)
                .then_some(LeaderEpoch(entry.recovery_epoch)),
            message: entry.message.clone(),
        };

        self.failures.insert_mut(key, failure);
        Some(())
    }

    fn add_truncation(&mut self, entry: &TruncationEntry) -> Option<()> {
        let key = (
            TopicId(entry.topic_id),
            PartitionIndex(entry.partition_index),
        );
        self.topic(key.0)?;

        let mut truncations = self.truncations.get(&key).cloned().unwrap_or_default();
        // The times ascend even if the clock of a controller is behind that of its predecessor.
        let at_ms = truncations.last().map_or(entry.at_ms, |last| {
            entry.at_ms.max(last.at_ms.saturating_add(1))
        });

        truncations.retain(|earlier| earlier.end.0 < entry.end_offset);
        truncations.push(Truncation {
            end: Offset(entry.end_offset),
            at_ms,
            leader_epoch: LeaderEpoch(entry.leader_epoch),
        });

        if truncations.len() > TRUNCATIONS_MAX {
            let first = truncations.remove(0);
            truncations[0].end = first.end;
        }

        self.truncations.insert_mut(key, truncations);
        Some(())
    }

    fn remove_failures(&mut self, id: TopicId) {
        for (index, _) in self.clone().last_failures(id) {
            self.failures.remove_mut(&(id, index));
        }
    }
}

/// The record that adds a name to [`Mirrors::moved_topics`], or removes it.
#[must_use]
pub fn moved_record(mirror: &str, topic: &str, has_moved: bool) -> MirrorRecord {
    let key = format!("{MOVED_PREFIX}{topic}");
    MirrorRecord {
        copies: vec![CopyEntry {
            mirror_name: mirror.to_owned(),
            key,
            is_removed: !has_moved,
        }],
        ..Default::default()
    }
}

/// The record that adds a key to [`Mirrors::inherited_copies`].
#[must_use]
pub fn inherited_record(mirror: &str, key: &str) -> MirrorRecord {
    let key = format!("{INHERITED_PREFIX}{key}");
    MirrorRecord {
        copies: vec![CopyEntry {
            mirror_name: mirror.to_owned(),
            key,
            is_removed: false,
        }],
        ..Default::default()
    }
}

/// The record that notes a truncation.
#[must_use]
pub fn truncation_record(
    id: TopicId,
    index: PartitionIndex,
    truncation: Truncation,
) -> MirrorRecord {
    let entry = TruncationEntry {
        topic_id: id.0,
        partition_index: index.0,
        end_offset: truncation.end.0,
        at_ms: truncation.at_ms,
        leader_epoch: truncation.leader_epoch.0,
    };

    MirrorRecord {
        truncations: vec![entry],
        ..Default::default()
    }
}

impl Delta {
    /// The truncations that this change adds.
    #[must_use]
    pub fn new_truncations(&self) -> Truncations {
        let before = &self.from.mirrors.truncations;
        let after = &self.to.mirrors.truncations;
        let changed = after
            .iter()
            .take_while(|_| self.touched.mirrors)
            .filter_map(|(key, truncations)| {
                let known = before.get(key).and_then(|known| known.last());
                let is_new = |truncation: &&Truncation| {
                    known.is_none_or(|known| truncation.at_ms > known.at_ms)
                };
                let added: Vec<_> = truncations.iter().filter(is_new).copied().collect();
                (!added.is_empty()).then_some((*key, added))
            });

        changed.collect()
    }
}

impl Image {
    /// The mirrors and their topics.
    #[must_use]
    pub fn mirrors(&self) -> &Mirrors {
        &self.mirrors
    }

    /// The broker that copies the metadata and offsets of mirrors: the active one that has been registered longest, so
    /// that a broker that returns does not take the work away.
    #[must_use]
    pub fn mirror_coordinator(&self) -> Option<BrokerId> {
        self.brokers()
            .filter(|broker| broker.is_active())
            .min_by_key(|broker| broker.epoch)
            .map(|broker| broker.id)
    }
}

impl Replay {
    pub(crate) fn change_mirrors(&mut self, record: &MirrorRecord) -> Result<(), ReplayError> {
        if !has_mirrors(&self.to) {
            return Err(ReplayError::DohleVersion);
        }

        let impossible = |field| ReplayError::ImpossibleField {
            record: "MirrorRecord",
            field,
        };
        self.touched.mirrors = true;

        for entry in &record.mirrors {
            self.to
                .mirrors
                .set_mirror(entry)
                .ok_or(impossible("Mirrors"))?;
        }

        for entry in &record.topics {
            self.set_mirror_topic(entry).ok_or(impossible("Topics"))?;
        }

        for entry in &record.failures {
            self.to
                .mirrors
                .set_failure(entry)
                .ok_or(impossible("Failures"))?;
        }

        for entry in &record.truncations {
            self.to
                .mirrors
                .add_truncation(entry)
                .ok_or(impossible("Truncations"))?;
        }

        for CopyEntry {
            mirror_name,
            key,
            is_removed,
        } in &record.copies
        {
            let keys = self
                .to
                .mirrors
                .copies
                .get_mut(mirror_name)
                .ok_or(impossible("Copies"))?;

            *keys = if *is_removed {
                keys.remove(key)
            } else {
                keys.insert(key.clone())
            };
        }

        for entry in &record.read_only_topics {
            let id = self
                .to
                .topic_by_id(TopicId(entry.topic_id))
                .ok_or(impossible("ReadOnlyTopics"))?
                .id;

            let ids = &mut self.to.mirrors.read_only;
            *ids = if entry.is_read_only {
                ids.insert(id)
            } else {
                ids.remove(&id)
            };
        }

        record
            .raised_epochs
            .iter()
            .try_for_each(|id| self.raise_leader_epochs(TopicId(*id)))
    }

    fn set_mirror_topic(&mut self, entry: &TopicEntry) -> Option<()> {
        let id = TopicId(entry.topic_id);
        let topic = MirrorTopic::from_entry(entry)?;
        let name = self.to.topic_by_id(id)?.name.clone();

        if self
            .to
            .mirrors
            .topic(id)
            .is_some_and(MirrorTopic::suspends_retention)
            != topic.suspends_retention()
        {
            self.touched.topic_configs.insert(name);
        }

        if !topic.state.follows_source() {
            self.to.mirrors.remove_failures(id);
        }

        self.to.mirrors.topics.insert_mut(id, topic);
        Some(())
    }

    /// Begins a new epoch in the partitions with a leader, and brings those of a mirror up to its base epoch.
    fn raise_leader_epochs(&mut self, id: TopicId) -> Result<(), ReplayError> {
        let mirrored = self
            .to
            .mirrors
            .topic(id)
            .filter(|topic| topic.state.follows_source());
        let base = mirrored.map_or(0, |topic| topic.base_epoch.0);
        let partitions = self.partitions_of(id)?;
        for (index, before) in &partitions.clone() {
            let mut partition = before.clone();
            partition.leader_epoch.0 = before
                .leader_epoch
                .0
                .saturating_add(before.leader.is_some().into())
                .max(base);
            partition.partition_epoch.0 = before.partition_epoch.0.wrapping_add(1);
            partitions.insert_mut(*index, partition);
        }

        Ok(())
    }

    /// Forgets the mirror state of a topic. To be called when a topic is deleted.
    pub(crate) fn end_mirror_topic(&mut self, id: TopicId) {
        let mirrors = &mut self.to.mirrors;
        mirrors.remove_failures(id);

        for (key, _) in mirrors
            .truncations
            .clone()
            .range((id, PartitionIndex(0))..=(id, PartitionIndex(i32::MAX)))
        {
            mirrors.truncations.remove_mut(key);
        }

        self.touched.mirrors |= mirrors.topics.remove_mut(&id) | mirrors.read_only.remove_mut(&id);
    }
}

//! The committed offsets, by group, topic and partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_coordinator_runtime::footprint::{block_bytes, entry_bytes, text_bytes, tree_bytes};
use dohle_model::{LeaderEpoch, TopicName, Uuid};
use dohle_protocol::records::group::OffsetCommitValue;

/// One committed offset.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct CommittedOffset {
    /// The offset from which to resume.
    pub(crate) offset: i64,
    /// The leader epoch of the last record consumed (KIP-320).
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// Metadata supplied by the client.
    pub(crate) metadata: String,
    /// When the offset was committed.
    pub(crate) commit_timestamp_ms: i64,
    /// When the offset expires, if the request specified it (OffsetCommit versions 2 to 4).
    pub(crate) expire_timestamp_ms: Option<i64>,
    /// The topic's id; zero if unknown.
    pub(crate) topic_id: Uuid,
    /// Whether a mirror has copied the offset, and no client has committed it here.
    pub(crate) is_copied: bool,
    /// Offset of the record in `__consumer_offsets`; -1 until it is appended.
    pub(crate) record_offset: i64,
}

impl CommittedOffset {
    /// Whether the offset belongs to the topic with this id, and not to another one that had the same name. An offset
    /// without an id belongs to any topic of that name.
    pub(crate) fn is_of_topic(&self, topic_id: Uuid) -> bool {
        self.topic_id.is_zero() || self.topic_id == topic_id
    }

    pub(crate) fn to_value(&self) -> OffsetCommitValue {
        OffsetCommitValue {
            offset: self.offset,
            leader_epoch: self.leader_epoch.map_or(-1, |epoch| epoch.0),
            metadata: self.metadata.clone(),
            commit_timestamp: self.commit_timestamp_ms,
            expire_timestamp: self.expire_timestamp_ms.unwrap_or(-1),
            topic_id: self.topic_id,
            is_copied: self.is_copied,
        }
    }

    pub(crate) fn from_value(value: OffsetCommitValue) -> Self {
        Self {
            offset: value.offset,
            leader_epoch: leader_epoch(value.leader_epoch),
            metadata: value.metadata,
            commit_timestamp_ms: value.commit_timestamp,
            expire_timestamp_ms: (value.expire_timestamp >= 0).then_some(value.expire_timestamp),
            topic_id: value.topic_id,
            is_copied: value.is_copied,
            record_offset: 0,
        }
    }
}

/// Converts a leader epoch of a request or record: -1 means none. Other negative numbers are kept as they are, as in
/// Kafka.
pub(crate) fn leader_epoch(number: i32) -> Option<LeaderEpoch> {
    (number != -1).then_some(LeaderEpoch(number))
}

/// The offsets of one group by topic name and partition. A topic without offsets has no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Offsets(BTreeMap<TopicName, BTreeMap<i32, CommittedOffset>>);

impl Offsets {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.0.get(topic)?.get(&partition)
    }

    pub(crate) fn put(&mut self, topic: TopicName, partition: i32, committed: CommittedOffset) {
        // Most commits replace an existing offset; avoid storing the key again.
        match self.0.get_mut(&topic) {
            Some(partitions) => {
                partitions.insert(partition, committed);
            }
            None => {
                self.0
                    .insert(topic, BTreeMap::from([(partition, committed)]));
            }
        }
    }

    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        if let Some(partitions) = self.0.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.0.remove(topic);
            }
        }
    }

    /// The stored instance of a topic's name, if the topic has offsets.
    pub(crate) fn stored_name(&self, topic: &str) -> Option<&TopicName> {
        self.0.get_key_value(topic).map(|(name, _)| name)
    }

    pub(crate) fn topic(
        &self,
        topic: &str,
    ) -> Option<(&TopicName, &BTreeMap<i32, CommittedOffset>)> {
        self.0.get_key_value(topic)
    }

    pub(crate) fn topics(
        &self,
    ) -> impl Iterator<Item = (&TopicName, &BTreeMap<i32, CommittedOffset>)> {
        self.0.iter()
    }
}

/// The offsets of all groups of a shard, by group id. Every group that has offsets also exists. One without any has no
/// entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GroupOffsets(BTreeMap<Arc<str>, Offsets>);

impl GroupOffsets {
    pub(crate) fn of_group(&self, group_id: &str) -> Option<&Offsets> {
        self.0.get(group_id)
    }

    /// The topics for which a group has offsets, with the offsets by partition.
    pub(crate) fn topics_of(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = (&TopicName, &BTreeMap<i32, CommittedOffset>)> {
        self.of_group(group_id)
            .into_iter()
            .flat_map(Offsets::topics)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = (&Arc<str>, &Offsets)> {
        self.0.iter()
    }

    pub(crate) fn get(
        &self,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> Option<&CommittedOffset> {
        self.of_group(group_id)?.get(topic, partition)
    }

    pub(crate) fn put(
        &mut self,
        group_id: &Arc<str>,
        topic: TopicName,
        partition: i32,
        committed: CommittedOffset,
    ) {
        match self.0.get_mut(group_id) {
            Some(offsets) => offsets.put(topic, partition, committed),
            None => self
                .0
                .entry(Arc::clone(group_id))
                .or_default()
                .put(topic, partition, committed),
        }
    }

    pub(crate) fn remove(&mut self, group_id: &str, topic: &str, partition: i32) {
        if let Some(offsets) = self.0.get_mut(group_id) {
            offsets.remove(topic, partition);
            if offsets.is_empty() {
                self.0.remove(group_id);
            }
        }
    }

    /// An estimate of the memory of the offsets, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let topic_bytes = |(name, partitions): (&TopicName, &BTreeMap<i32, CommittedOffset>)| {
            let metadata = partitions
                .values()
                .map(|committed| block_bytes(committed.metadata.len()));
            text_bytes(name.as_str())
                + tree_bytes::<i32, CommittedOffset>(partitions.len())
                + metadata.sum::<usize>()
        };

        let group_bytes = |(id, offsets): (&Arc<str>, &Offsets)| {
            entry_bytes::<Arc<str>, Offsets>()
                + text_bytes(id)
                + tree_bytes::<TopicName, BTreeMap<i32, CommittedOffset>>(offsets.0.len())
                + offsets.topics().map(topic_bytes).sum::<usize>()
        };

        self.groups().map(group_bytes).sum()
    }
}

//! Offsets committed in transactions that are still open, as found in a log.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_coordinator_runtime::footprint::{block_bytes, entry_bytes};
use dohle_model::TopicName;

use crate::offsets::store::CommittedOffset;

/// An offset that takes effect when its transaction commits.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PendingOffset {
    pub(crate) group_id: Arc<str>,
    pub(crate) topic: TopicName,
    pub(crate) partition: i32,
    pub(crate) committed: CommittedOffset,
}

/// Pending offsets by producer id, oldest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PendingTransactions(BTreeMap<i64, Vec<PendingOffset>>);

impl PendingTransactions {
    pub(crate) fn add(
        &mut self,
        producer_id: i64,
        group_id: Arc<str>,
        topic: TopicName,
        partition: i32,
        committed: CommittedOffset,
    ) {
        self.0.entry(producer_id).or_default().push(PendingOffset {
            group_id,
            topic,
            partition,
            committed,
        });
    }

    /// Removes and returns the pending offsets of the producer's transaction.
    pub(crate) fn end(&mut self, producer_id: i64) -> Vec<PendingOffset> {
        self.0.remove(&producer_id).unwrap_or_default()
    }

    /// Discards the pending offsets of a partition whose offset was removed after them.
    pub(crate) fn remove(&mut self, group_id: &str, topic: &str, partition: i32) {
        self.0.retain(|_, pending| {
            pending.retain(|offset| !offset.is_for(group_id, topic, partition));
            !pending.is_empty()
        });
    }

    /// Whether an open transaction may still change the partition's offset.
    pub(crate) fn contains(&self, group_id: &str, topic: &str, partition: i32) -> bool {
        self.0
            .values()
            .flatten()
            .any(|offset| offset.is_for(group_id, topic, partition))
    }

    /// The pending offsets of a group.
    pub(crate) fn of_group<'a>(
        &'a self,
        group_id: &'a str,
    ) -> impl Iterator<Item = &'a PendingOffset> {
        self.0
            .values()
            .flatten()
            .filter(move |offset| offset.group_id.as_ref() == group_id)
    }

    /// All pending offsets.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &PendingOffset> {
        self.0.values().flatten()
    }

    /// An estimate of the memory of the pending offsets, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let lists = self.0.values().map(|pending| {
            entry_bytes::<i64, Vec<PendingOffset>>()
                + block_bytes(pending.capacity() * size_of::<PendingOffset>())
        });
        let metadata = self
            .iter()
            .map(|offset| block_bytes(offset.committed.metadata.len()));
        lists.chain(metadata).sum()
    }
}

impl PendingOffset {
    fn is_for(&self, group_id: &str, topic: &str, partition: i32) -> bool {
        self.partition == partition
            && self.topic.as_str() == topic
            && self.group_id.as_ref() == group_id
    }
}

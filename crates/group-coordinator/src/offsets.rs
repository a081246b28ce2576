//! The offsets of all groups: committed ones, and those of open transactions. They change only once their records are
//! in the log.

mod admission;
pub(crate) mod backup;
pub(crate) mod commit;
pub(crate) mod copies;
mod deletion;
pub(crate) mod expiry;
pub(crate) mod fetch;
pub(crate) mod store;
mod transactions;
mod truncation;

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_coordinator_runtime::RecordPosition;
use dohle_model::TopicName;

use self::admission::{first_of_group_bytes, first_of_topic_bytes};
use self::store::{CommittedOffset, GroupOffsets};
use self::transactions::PendingTransactions;
use crate::groups::Groups;
use crate::records::GroupRecord;

/// A committed offset, or its removal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OffsetRecord {
    pub(crate) group_id: Arc<str>,
    pub(crate) topic: TopicName,
    pub(crate) partition: i32,
    pub(crate) committed: Option<CommittedOffset>,
}

fn tombstone(group_id: &Arc<str>, topic: &TopicName, partition: i32) -> GroupRecord {
    GroupRecord::Offset(OffsetRecord {
        group_id: Arc::clone(group_id),
        topic: topic.clone(),
        partition,
        committed: None,
    })
}

/// Owns the offsets of a shard. Every group that has offsets exists.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct OffsetManager {
    committed: GroupOffsets,
    pending: PendingTransactions,
}

impl OffsetManager {
    pub(crate) fn has_offsets(&self, group_id: &str) -> bool {
        self.committed.of_group(group_id).is_some()
    }

    /// The topics in which a group has committed offsets.
    pub(crate) fn topic_names(&self, group_id: &str) -> impl Iterator<Item = &str> {
        self.committed
            .of_group(group_id)
            .into_iter()
            .flat_map(|offsets| offsets.topics())
            .map(|(name, _)| name.as_str())
    }

    pub(crate) fn has_pending_offsets(&self, group_id: &str) -> bool {
        self.pending.of_group(group_id).next().is_some()
    }

    /// An estimate of the memory of all offsets, in bytes. Pending ones include what their commit will add, which
    /// cannot be refused.
    pub(crate) fn memory_bytes(&self) -> usize {
        let mut bytes = self.committed.memory_bytes() + self.pending.memory_bytes();
        let mut groups = BTreeSet::new();
        let mut topics = BTreeSet::new();
        for pending in self.pending.iter() {
            let group_id = &*pending.group_id;
            let topic = pending.topic.as_str();
            let offsets = self.committed.of_group(group_id);
            if offsets.is_none() && groups.insert(group_id) {
                bytes += first_of_group_bytes(group_id);
            }
            if offsets.is_none_or(|offsets| offsets.topic(topic).is_none())
                && topics.insert((group_id, topic))
            {
                bytes += first_of_topic_bytes(topic);
            }
        }

        bytes
    }

    /// Applies a record that is in the log. The first offset of a missing group creates a simple group.
    pub(crate) fn apply(
        &mut self,
        groups: &mut Groups,
        record: OffsetRecord,
        position: RecordPosition,
    ) {
        let OffsetRecord {
            group_id,
            topic,
            partition,
            committed,
        } = record;

        let Some(mut committed) = committed else {
            self.committed.remove(&group_id, &topic, partition);
            self.pending.remove(&group_id, &topic, partition);
            return;
        };

        committed.record_offset = position.offset;
        groups.ensure_exists(&group_id);

        match position.transactional_producer_id {
            Some(producer_id) => {
                self.pending
                    .add(producer_id, group_id, topic, partition, committed)
            }
            None => self.committed.put(&group_id, topic, partition, committed),
        }
    }

    /// Commits or discards the offsets of a producer's transaction.
    pub(crate) fn end_transaction(
        &mut self,
        groups: &mut Groups,
        producer_id: i64,
        is_commit: bool,
    ) {
        for pending in self.pending.end(producer_id) {
            groups.ensure_exists(&pending.group_id);

            // A regular commit may have overtaken the transaction; the later record wins.
            let current = self
                .committed
                .get(&pending.group_id, &pending.topic, pending.partition);
            if is_commit
                && current
                    .is_none_or(|current| current.record_offset < pending.committed.record_offset)
            {
                self.committed.put(
                    &pending.group_id,
                    pending.topic,
                    pending.partition,
                    pending.committed,
                );
            }
        }
    }

    /// Lets the offsets of a group that a record may have removed outlive it, in a simple group.
    pub(crate) fn keep_group(&self, groups: &mut Groups, group_id: &Arc<str>) {
        if self.has_offsets(group_id) {
            groups.ensure_exists(group_id);
        }
    }
}

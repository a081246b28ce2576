//! Decides for each offset of a commit whether there is memory for it. One that only replaces another always passes.

use std::collections::BTreeMap;

use dohle_coordinator_runtime::footprint::{block_bytes, entry_bytes, text_bytes, tree_bytes};
use dohle_coordinator_runtime::{Allowance, Growth};
use dohle_model::TopicName;

use crate::footprint::group_bytes;
use crate::offsets::commit::{Commit, CommitPartition};
use crate::offsets::store::{CommittedOffset, Offsets};
use crate::offsets::transactions::PendingOffset;

type PartitionOffsets = BTreeMap<i32, CommittedOffset>;

/// The memory that the first committed offset of a group needs for that group.
pub(super) fn first_of_group_bytes(group_id: &str) -> usize {
    group_bytes(group_id) + tree_bytes::<TopicName, PartitionOffsets>(1)
}

/// The memory that a group's first committed offset in a topic needs for that topic.
pub(super) fn first_of_topic_bytes(topic: &str) -> usize {
    text_bytes(topic) + tree_bytes::<i32, CommittedOffset>(1)
}

/// Admits the offsets of one topic in a commit.
pub(super) struct OffsetAdmission<'a> {
    commit: &'a Commit,
    stored: Option<&'a PartitionOffsets>,
    /// The memory that the first offset needs for its topic and its group.
    first_bytes: usize,
}

impl<'a> OffsetAdmission<'a> {
    /// Starts the admission for one topic. `offsets` are the committed offsets of the group.
    pub(super) fn new(commit: &'a Commit, offsets: Option<&'a Offsets>, topic: &str) -> Self {
        let stored = offsets
            .and_then(|offsets| offsets.topic(topic))
            .map(|(_, partitions)| partitions);

        let mut first_bytes = 0;
        if stored.is_none() {
            first_bytes += first_of_topic_bytes(topic);
        }
        if offsets.is_none() {
            first_bytes += first_of_group_bytes(&commit.group_id);
        }

        Self {
            commit,
            stored,
            first_bytes,
        }
    }

    /// Takes the memory for an offset. Returns `false` if there is not enough.
    pub(super) fn admit(&mut self, partition: &CommitPartition, memory: &mut Allowance) -> bool {
        let is_member = self.commit.generation_id >= 0;
        let metadata_bytes = block_bytes(partition.metadata.len());

        let (growth, mut bytes) = match self
            .stored
            .and_then(|stored| stored.get(&partition.partition))
        {
            Some(known) => {
                let further_bytes =
                    metadata_bytes.saturating_sub(block_bytes(known.metadata.len()));
                let growth = if is_member || further_bytes == 0 {
                    Growth::Running
                } else {
                    Growth::New
                };
                (growth, further_bytes)
            }
            None => {
                let bytes =
                    self.first_bytes + entry_bytes::<i32, CommittedOffset>() + metadata_bytes;
                let growth = if is_member {
                    Growth::Joining
                } else {
                    Growth::New
                };
                (growth, bytes)
            }
        };

        if self.commit.transaction.is_some() {
            // A list that grows has room for up to twice its entries.
            bytes += 2 * size_of::<PendingOffset>() + metadata_bytes;
        }

        let fits = memory.try_take(growth, bytes);
        if fits {
            self.first_bytes = 0;
        }

        fits
    }
}

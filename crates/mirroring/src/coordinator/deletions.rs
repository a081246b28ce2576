//! Lets the deletion of offsets follow, with which an operator makes a group start over. Only offsets that this
//! coordinator has copied are deleted, because the others may belong to readers in this cluster. Once a topic has
//! stopped, none are: its groups have moved here, and may read topics that are still mirrored.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::{TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::sync_mirror_request::{CopiedGroup, CopiedOffset};
use dohle_protocol::mirrors::AHEAD_OF_SOURCE;

use super::snapshot::OffsetCopy;

/// Stands for the deletion of an offset.
const NO_OFFSET: i64 = -1;

/// Deletes the offsets of a group in these partitions, unless a client has committed them here since a time.
pub(super) fn deletion(
    group_id: String,
    is_share_group: bool,
    partitions: &BTreeSet<(Uuid, i32)>,
    overrides_before_ms: i64,
) -> CopiedGroup {
    let offsets = partitions
        .iter()
        .map(|&(topic_id, partition_index)| CopiedOffset {
            topic_id,
            partition_index,
            offset: NO_OFFSET,
            overrides_before_ms,
            ..Default::default()
        });

    CopiedGroup {
        group_id,
        is_share_group,
        offsets: offsets.collect(),
    }
}

/// The partitions with copied offsets, by the id of the group and whether it is a share group.
#[derive(Debug, Default)]
pub(super) struct CopiedPartitions(BTreeMap<(String, bool), BTreeSet<(Uuid, i32)>>);

impl CopiedPartitions {
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.0.values().flatten().map(|(id, _)| TopicId(*id))
    }

    /// Forgets the groups that are no longer included, which thus keep their offsets.
    pub(super) fn retain_groups(&mut self, is_included: impl Fn(&str) -> bool) {
        self.0.retain(|(id, _), _| is_included(id));
    }

    /// Notes a copy that has all groups of the source, and adds the deletions of what it lacks. Returns these.
    pub(super) fn add_deletions(&mut self, copy: &mut OffsetCopy) -> Self {
        let mut deleted = self.0.clone();
        for group in &copy.groups {
            let key = (group.group_id.clone(), group.is_share_group);
            let present: BTreeSet<_> = group
                .offsets
                .iter()
                .map(|it| (it.topic_id, it.partition_index))
                .collect();
            deleted
                .entry(key.clone())
                .or_default()
                .retain(|partition| !present.contains(partition));
            self.0.entry(key).or_default().extend(present);
        }

        deleted.retain(|(group_id, is_share_group), partitions| {
            partitions.retain(|(id, _)| copy.whole_topics.contains(&TopicId(*id)));

            if !partitions.is_empty() {
                copy.groups
                    .push(deletion(group_id.clone(), *is_share_group, partitions, 0));
            }

            !partitions.is_empty()
        });

        Self(deleted)
    }

    /// Forgets the deletions that have succeeded, and the groups that have moved to this cluster.
    pub(super) fn settle(&mut self, deleted: &Self, refused: &BTreeMap<String, ErrorCode>) {
        self.0.retain(|key, partitions| {
            let has_moved = matches!(
                refused.get(&key.0),
                Some(
                    &(ErrorCode::NonEmptyGroup
                        | ErrorCode::GroupIdNotFound
                        | ErrorCode::UnsupportedVersion
                        | AHEAD_OF_SOURCE)
                )
            );
            if has_moved {
                partitions.clear();
            } else if !refused.contains_key(&key.0)
                && let Some(deleted) = deleted.0.get(key)
            {
                partitions.retain(|partition| !deleted.contains(partition));
            }

            !partitions.is_empty()
        });
    }
}

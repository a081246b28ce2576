//! Moves offsets back when a mirror has truncated a partition. They would skip the records that come to their places.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::{PartitionIndex, TopicId};

use super::fetch::current_id;
use super::store::CommittedOffset;
use super::{OffsetManager, OffsetRecord};
use crate::context::Context;
use crate::inputs::GroupTimer;
use crate::records::GroupRecord;

/// The time until the offsets are checked again after a change, whose append may fail.
const RECHECK_DELAY: Duration = Duration::from_millis(500);

impl OffsetManager {
    pub(crate) fn follow_truncations(&self, context: &mut Context<'_>) {
        let (truncations, mut records) = (context.cluster.truncations(), Vec::new());
        if truncations.is_empty() {
            return;
        }
        for (group_id, offsets) in self.committed.groups() {
            for (topic, partitions) in offsets.topics() {
                let Some(id) = current_id(context.cluster, topic) else { continue };
                records.extend(partitions.iter().filter_map(|(&partition, stored)| {
                    let cut = truncations.get(&(TopicId(id), PartitionIndex(partition)))?;
                    (stored.offset > cut.offset && stored.commit_timestamp_ms <= cut.at_ms).then(|| {
                        let committed =
                            Some(CommittedOffset { offset: cut.offset, leader_epoch: None, ..stored.clone() });
                        OffsetRecord { group_id: Arc::clone(group_id), topic: topic.clone(), partition, committed }
                    })
                }));
            }
        }
        if !records.is_empty() {
            tracing::info!(offsets = records.len(), "moving offsets back to where a mirror has truncated");
            context.effects.records.extend(records.into_iter().map(GroupRecord::Offset));
            context.effects.allow_split();
            context.effects.set_timer(GroupTimer::Truncations, context.now.instant + RECHECK_DELAY);
        }
    }
}

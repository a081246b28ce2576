//! Moves offsets back when a mirror has truncated a partition. They would skip the records that come to their places.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::mirrors::{Truncation, Truncations};

use super::fetch::current_id;
use super::store::CommittedOffset;
use super::{OffsetManager, OffsetRecord};
use crate::context::Context;
use crate::inputs::GroupTimer;
use crate::records::GroupRecord;

/// The time until the offsets are checked again after a change, whose append may fail.
const RECHECK_DELAY: Duration = Duration::from_millis(500);

impl OffsetManager {
    pub(crate) fn follow_truncations(&self, context: &mut Context<'_>, truncations: &Truncations) {
        if truncations.is_empty() {
            return;
        }

        let mut records = Vec::new();
        for (group_id, offsets) in self.committed.groups() {
            for (topic, partitions) in offsets.topics() {
                let Some(id) = current_id(context.cluster, topic) else {
                    continue;
                };

                records.extend(partitions.iter().filter_map(|(&partition, stored)| {
                    let truncations = truncations.get(&(TopicId(id), PartitionIndex(partition)))?;
                    let end = Truncation::end_since(truncations, stored.commit_timestamp_ms)?.0;
                    if stored.offset <= end {
                        return None;
                    }

                    Some(OffsetRecord {
                        group_id: Arc::clone(group_id),
                        topic: topic.clone(),
                        partition,
                        committed: Some(CommittedOffset {
                            offset: end,
                            leader_epoch: None,
                            ..stored.clone()
                        }),
                    })
                }));
            }
        }

        if !records.is_empty() {
            tracing::info!(
                offsets = records.len(),
                "moving offsets back to where a mirror has truncated"
            );
            context
                .effects
                .records
                .extend(records.into_iter().map(GroupRecord::Offset));

            context.effects.allow_split();
            context
                .effects
                .set_timer(GroupTimer::Truncations, context.now.instant + RECHECK_DELAY);
        }
    }
}

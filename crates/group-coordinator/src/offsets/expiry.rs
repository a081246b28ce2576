//! The expiry of offsets that no member uses, and of groups that have none left.

use std::collections::BTreeSet;

use dohle_model::TopicId;

use super::fetch::current_id;
use super::{OffsetManager, tombstone};
use crate::cluster_view::Mirroring;
use crate::context::Context;
use crate::groups::Groups;
use crate::inputs::GroupTimer;

/// Schedules the next check for expired offsets.
pub(crate) fn schedule_expiry(context: &mut Context<'_>) {
    context.effects.set_timer(
        GroupTimer::Expiry,
        context.now.instant + context.config.offsets_retention_check_interval,
    );
}

impl OffsetManager {
    /// Removes the offsets that have expired at `now_ms`, and empty groups that have none left.
    ///
    /// A mirror topic keeps its offsets unless it is `just_copied`, which has renewed those that the source still has.
    /// After a stop they get the whole retention time.
    pub(crate) fn expire(
        &self,
        groups: &Groups,
        context: &mut Context<'_>,
        just_copied: &BTreeSet<TopicId>,
        now_ms: i64,
    ) {
        let Context {
            config,
            cluster,
            effects,
            ..
        } = context;
        effects.allow_split();

        let retention_ms = i64::try_from(config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
        for group in groups.iter() {
            let group_id = group.id();
            let mut keeps_offsets = false;
            for (topic, partitions) in self.committed.topics_of(group_id) {
                let id = current_id(*cluster, topic);
                let mirroring = id.and_then(|id| cluster.mirroring(TopicId(id)));
                let is_just_copied = id.is_some_and(|id| just_copied.contains(&TopicId(id)));

                for (partition, committed) in partitions {
                    // No member uses the offset of a deleted topic. It is kept as long as others, because the topic may
                    // return with a backup of the metadata.
                    let is_current = id.is_some_and(|id| committed.is_of_topic(id));
                    let unused_since = if is_current {
                        let since = group.unused_since_ms(topic, committed);
                        since.and_then(|since| match mirroring {
                            None => Some(since),
                            Some(Mirroring::Following) => {
                                is_just_copied.then(|| since.max(committed.commit_timestamp_ms))
                            }
                            Some(Mirroring::StoppedAt(stopped_at)) => Some(since.max(stopped_at)),
                        })
                    } else {
                        Some(committed.commit_timestamp_ms)
                    };

                    let expired =
                        unused_since.is_some_and(|since| match committed.expire_timestamp_ms {
                            Some(expires_at) => now_ms >= expires_at,
                            None => now_ms.saturating_sub(since) >= retention_ms,
                        });
                    if expired && !self.pending.contains(group_id, topic, *partition) {
                        effects.append(tombstone(group_id, topic, *partition));
                    } else {
                        keeps_offsets = true;
                    }
                }
            }

            let in_use = keeps_offsets
                || !group.is_empty()
                || group.is_permanent()
                || group.awaits_members()
                || self.has_pending_offsets(group_id);
            if !in_use {
                tracing::info!(%group_id, "removing an unused group");
                effects.records.extend(group.tombstones());
            }
        }
    }
}

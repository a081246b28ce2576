//! Decides when the offsets of the source may be committed, and which.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::TopicId;
use dohle_protocol::messages::describe_mirrors_response::DescribedFinding;
use dohle_protocol::messages::sync_mirror_request::{CopiedGroup, CopiedOffset};
use dohle_protocol::mirrors::MirrorState;

use super::ends::SourceEnds;
use super::groups::SourceGroups;
use super::progress::{Progress, Shortfall};
use super::status::topic_warning;
use crate::local_mirror::find_topic;

/// Offsets, and ends that were read after them. These include all output for the input before the offsets.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) groups: SourceGroups,
    pub(super) ends: SourceEnds,
    /// Whether there are earlier copies, whose deletion has to wait like a commit.
    pub(super) follows_copies: bool,
}

/// What may be committed of a snapshot.
#[derive(Debug, Default)]
pub(super) struct OffsetCopy {
    /// The offset of the metadata with which this copy was decided.
    pub(super) metadata_offset: i64,
    pub(super) groups: Vec<CopiedGroup>,
    /// The topics of which no partition is left out.
    pub(super) whole_topics: BTreeSet<TopicId>,
    pub(super) left_out: Vec<DescribedFinding>,
}

impl Snapshot {
    /// Takes note of ends that were read later. Returns `false` if the snapshot has to be given up.
    pub(super) fn refresh(&mut self, newer: &SourceEnds) -> bool {
        self.ends
            .topics
            .retain(|name, _| newer.topics.contains_key(name));
        self.ends
            .topics
            .iter_mut()
            .all(|(name, ends)| newer.topics.get(name).is_some_and(|it| ends.refresh(it)))
    }

    /// Returns what to commit, or the first partition that has to be waited for.
    pub(super) fn decide(
        &self,
        mirror: &str,
        progress: &Progress,
    ) -> Result<OffsetCopy, DescribedFinding> {
        let image = &progress.image;
        let mut copy = OffsetCopy::default();
        let mut reached = BTreeMap::new();
        copy.metadata_offset = image.metadata_offset();

        let mut topics_with_offsets = self
            .groups
            .groups
            .values()
            .flat_map(|group| group.offsets.keys());
        if !self.follows_copies
            && !topics_with_offsets.any(|name| self.ends.topics.contains_key(name))
        {
            let ids = image.mirrors().topics_of(mirror).map(|(id, _)| id);
            let is_listed = |id: &TopicId| {
                self.ends
                    .of(*id, MirrorState::Mirroring)
                    .is_some_and(|topic| topic.ends.iter().all(Result::is_ok))
            };
            return Ok(OffsetCopy {
                whole_topics: ids.filter(is_listed).collect(),
                ..copy
            });
        }

        for (name, ends) in &self.ends.topics {
            let id = match find_topic(image, mirror, name) {
                Some((topic, mirrored)) if mirrored.state == MirrorState::Mirroring => {
                    let is_replaced = self
                        .ends
                        .image
                        .topic(name)
                        .is_some_and(|earlier| earlier.id != topic.id);

                    if is_replaced || ends.replaces(mirrored) {
                        copy.leave_out(name, "it was deleted and created again");
                        continue;
                    }

                    topic.id
                }
                _ if image.topic(name).is_some() => continue,
                _ => TopicId::default(),
            };

            let mut first_left_out = None;
            for (index, end) in ends.partitions() {
                let stable_end = progress
                    .reaches((id, index), end)
                    .and_then(|(reported, end)| {
                        if reported.stable_end < end {
                            Err(Shortfall::OpenTransaction(reported.stable_end))
                        } else {
                            Ok(end)
                        }
                    });

                match stable_end {
                    Ok(end) => {
                        reached.insert((name, index.0), (id, end));
                    }
                    Err(cause @ (Shortfall::Failed | Shortfall::Deleted)) => {
                        first_left_out
                            .get_or_insert_with(|| format!("its partition {index} {cause}"));
                    }
                    Err(cause) => {
                        return Err(topic_warning(
                            name,
                            format!("The offsets wait for {name}-{index}, which {cause}."),
                        ));
                    }
                }
            }

            match first_left_out {
                Some(reason) => copy.leave_out(name, &reason),
                None => {
                    copy.whole_topics.insert(id);
                }
            }
        }

        let paused = image
            .mirrors()
            .topics_of(mirror)
            .filter(|(_, topic)| topic.state == MirrorState::Paused);
        for topic in paused.filter_map(|(id, _)| image.topic_by_id(id)) {
            copy.leave_out(&topic.name, "it is paused");
        }

        for (group_id, group) in &self.groups.groups {
            let all = group
                .offsets
                .iter()
                .flat_map(|(name, offsets)| offsets.iter().map(move |offset| (name, offset)));
            let offsets = all.filter_map(|(name, source)| {
                let &(id, end) = reached.get(&(name, source.partition))?;

                // What a former source has committed before its reversal has not moved here.
                let reversal = image.mirrors().topic(id).filter(|topic| topic.is_reversed);
                let changed_after_ms = group.overrides_before_ms.get(name).copied().unwrap_or(0);
                let copied_at_ms = group.copied_at_ms.get(name).copied().unwrap_or(0);
                let overrides_before_ms = match reversal {
                    Some(topic) if group.is_share_group && copied_at_ms <= topic.changed_at_ms => {
                        i64::MAX
                    }
                    Some(topic) => changed_after_ms.max(topic.changed_at_ms),
                    None => changed_after_ms,
                };

                Some(CopiedOffset {
                    overrides_before_ms,
                    topic_id: id.0,
                    partition_index: source.partition,
                    // A client can commit any number.
                    offset: source.offset.min(end),
                    leader_epoch: source.leader_epoch,
                    metadata: source.metadata.clone(),
                })
            });

            let offsets: Vec<_> = offsets.collect();
            if !offsets.is_empty() {
                copy.groups.push(CopiedGroup {
                    group_id: group_id.clone(),
                    is_share_group: group.is_share_group,
                    offsets,
                });
            }
        }

        Ok(copy)
    }
}

impl OffsetCopy {
    fn leave_out(&mut self, topic: &str, reason: &str) {
        let message = format!(
            "Offsets in {topic} are left out, and the others do not wait for it, because {reason}."
        );
        self.left_out.push(topic_warning(topic, message));
    }
}

//! Decides what stands in the way of a planned cut-over. Each obstacle is a sentence or two.

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::Image;
use dohle_model::{TopicId, TopicName};
use dohle_protocol::messages::MetadataResponse;
use dohle_protocol::mirrors::MirrorState;

use super::ends::{End, SourceEnds, UnknownEnd};
use super::groups::{SourceGroup, SourceGroups};
use super::progress::{Progress, Shortfall};
use super::status::group_warning;

/// What a cut-over is to stop.
#[derive(Debug)]
pub(super) struct Selection<'a> {
    pub(super) mirror: &'a str,
    pub(super) is_whole_mirror: bool,
    /// The selected topics that still follow the source.
    pub(super) topics: BTreeMap<TopicName, TopicId>,
}

impl Selection<'_> {
    pub(super) fn ids(&self) -> Vec<TopicId> {
        self.topics.values().copied().collect()
    }

    pub(super) fn is_used_by(&self, group: &SourceGroup) -> bool {
        group
            .offsets
            .keys()
            .chain(&group.pending_topics)
            .any(|name| self.topics.contains_key(name))
    }

    pub(super) fn obstacles_in_states(&self, image: &Image) -> Vec<String> {
        let mirrors = image.mirrors();
        let mut obstacles = Vec::new();

        // Even if the topics are resumed, their ACLs do not follow then.
        if mirrors
            .get(self.mirror)
            .is_some_and(|mirror| mirror.state == MirrorState::Paused)
        {
            return vec!["The mirror is paused. Run `dohle mirror resume` first.".to_owned()];
        }

        for (name, id) in &self.topics {
            match mirrors.topic(*id).map(|topic| topic.state) {
                Some(MirrorState::Mirroring) => {}
                Some(MirrorState::Paused) => obstacles.push(format!(
                    "The topic {name} is paused. Run `dohle mirror resume` first."
                )),
                _ => obstacles.push(format!(
                    "The topic {name} has just been stopped or deleted."
                )),
            }
        }

        let following = mirrors
            .topics_of(self.mirror)
            .filter(|(_, topic)| topic.state.follows_source());
        if self.is_whole_mirror && following.count() > self.topics.len() {
            obstacles.push("The mirror has just got another topic.".to_owned());
        }

        obstacles
    }

    /// Compares the partitions with the log ends of the source.
    pub(super) fn obstacles_in_records(
        &self,
        ends: &SourceEnds,
        progress: &Progress,
    ) -> Vec<String> {
        let mut obstacles = self.obstacles_in_states(&progress.image);
        obstacles.extend(self.missing_topics(ends));

        for (name, id) in &self.topics {
            let count = progress
                .image
                .topic_by_id(*id)
                .map_or(0, |topic| topic.partition_count());
            let Some(topic) = ends
                .of(*id, MirrorState::Mirroring)
                .filter(|topic| topic.ends.len() >= count)
            else {
                obstacles.push(format!("The topic {name} has just changed."));
                continue;
            };

            for (index, end) in topic.partitions() {
                let cause = match progress.reaches((*id, index), end) {
                    Ok((it, _)) if it.is_damaged => Shortfall::Damaged,
                    Ok((it, end)) if it.mirrored_end != end => {
                        Shortfall::Elsewhere(it.mirrored_end, end)
                    }
                    Ok((it, end)) if it.has_open_transaction || it.stable_end < end => {
                        Shortfall::OpenTransaction(it.stable_end)
                    }
                    Ok(_) => continue,
                    Err(cause) => cause,
                };

                let has_remedy = matches!(cause, Shortfall::Failed | Shortfall::Deleted);
                let hint = if has_remedy {
                    " `dohle mirror describe` shows the remedy."
                } else {
                    ""
                };
                obstacles.push(format!("The partition {name}-{index} {cause}.{hint}"));
            }
        }

        obstacles
    }

    fn missing_topics(&self, ends: &SourceEnds) -> Vec<String> {
        let missing = ends
            .topics
            .keys()
            .filter(|name| self.is_whole_mirror && ends.image.topic(name).is_none());

        missing
            .map(|name| format!("The topic {name} of the source has not been created here yet."))
            .collect()
    }

    pub(super) fn obstacles_in_groups(&self, read: &SourceGroups) -> Vec<String> {
        let mut findings = read.problems();
        let moving = read
            .groups
            .iter()
            .filter(|(_, group)| self.is_used_by(group));
        for (id, group) in moving {
            let is_pending = group
                .pending_topics
                .iter()
                .any(|name| self.topics.contains_key(name));
            let predicate = match group.is_empty {
                Some(false) => {
                    "still has members at the source. Stop them. Kafka Streams and static members leave only after \
                     their session timeout"
                }
                None => "may still have members, because the source does not report its state",
                Some(true) if is_pending => "has offsets in an open transaction at the source",
                Some(true) => continue,
            };

            findings.push(group_warning(id, predicate));
        }

        findings
            .into_iter()
            .map(|finding| finding.message)
            .collect()
    }

    /// Lets the share groups without lag and members start at `ends`, which were read before them. Kafka stores a start
    /// offset only with the next acknowledgement, so the last jobs always lie beyond it. Returns whether any has moved.
    pub(super) fn finish_share_groups(&self, read: &mut SourceGroups, ends: &SourceEnds) -> bool {
        let mut has_moved = false;
        let idle = read
            .groups
            .values_mut()
            .filter(|group| group.is_empty == Some(true));
        let selected = idle
            .flat_map(|group| &mut group.offsets)
            .filter(|(name, _)| self.topics.contains_key(*name));
        for (name, offsets) in selected {
            for source in offsets.iter_mut().filter(|it| it.is_drained) {
                let index = usize::try_from(source.partition).unwrap_or(usize::MAX);
                if let Some(topic) = ends.topics.get(name)
                    && let Some(Ok(end)) = topic.ends.get(index)
                {
                    has_moved |= source.offset < end.offset;
                    source.offset = source.offset.max(end.offset);
                }
            }
        }

        has_moved
    }

    /// Warns of the share groups that keep their start offsets.
    pub(super) fn unfinished_share_groups<'a>(
        &'a self,
        read: &'a SourceGroups,
    ) -> impl Iterator<Item = String> + 'a {
        let has_lag = |group: &SourceGroup| {
            let selected = group
                .offsets
                .iter()
                .filter(|(name, _)| self.topics.contains_key(*name));

            selected
                .flat_map(|(_, offsets)| offsets)
                .any(|offset| !offset.is_drained)
        };

        let predicate = "has a lag, or one that the source does not report. It continues at its start offsets, and so may \
                         deliver acknowledged records again";
        let unfinished = read
            .groups
            .iter()
            .filter(move |(_, group)| group.is_share_group && has_lag(group));
        unfinished.map(move |(id, _)| group_warning(id, predicate).message)
    }

    pub(super) fn moved_offsets(&self, before: &SourceGroups, after: &SourceGroups) -> Vec<String> {
        let ids = BTreeSet::from_iter(before.groups.keys().chain(after.groups.keys()));
        let none = BTreeMap::new();
        let has_moved = |id: &&String| {
            let [before, after] = [before, after].map(|read| {
                let offsets = read.groups.get(*id).map_or(&none, |group| &group.offsets);
                offsets
                    .iter()
                    .filter(|(name, _)| self.topics.contains_key(*name))
            });

            before.ne(after)
        };

        let moved = ids.into_iter().filter(has_moved);
        moved
            .map(|id| {
                group_warning(
                    id,
                    "still commits offsets at the source. Stop its consumers",
                )
                .message
            })
            .collect()
    }

    /// Finds the topics in which a broker of the source knows of later leaders, or of more partitions.
    pub(super) fn outdated_ends(
        &self,
        ends: &SourceEnds,
        metadata: &MetadataResponse,
    ) -> Vec<String> {
        let outdated = metadata.topics.iter().filter_map(|topic| {
            let name = topic
                .name
                .as_deref()
                .filter(|name| self.topics.contains_key(*name))?;
            let epoch = |index| {
                let topic = ends.topics.get(name)?;
                let end = topic.ends.get(usize::try_from(index).ok()?)?;
                Some(end.as_ref().ok()?.leader_epoch)
            };

            topic
                .partitions
                .iter()
                .any(|it| Some(it.leader_epoch) > epoch(it.partition_index))
                .then_some(name)
        });

        outdated
            .map(|name| format!("The brokers of the source do not agree on the leaders of {name}."))
            .collect()
    }

    pub(super) fn moved_ends(&self, before: &SourceEnds, after: &SourceEnds) -> Vec<String> {
        let mut obstacles = self.missing_topics(after);
        for name in self.topics.keys() {
            let [before, after] =
                [before, after].map(|read| read.topics.get(name).map_or(&[][..], |it| &it.ends));

            // A new leader may have other records before the same end.
            let position = |end: &Result<End, UnknownEnd>| {
                end.as_ref().ok().map(|end| (end.offset, end.leader_epoch))
            };

            let has_grown = before
                .iter()
                .zip(after)
                .any(|pair| matches!(pair, (Ok(old), Ok(new)) if new.offset > old.offset));
            if has_grown {
                obstacles.push(format!(
                    "The topic {name} still receives records at the source. Stop its producers."
                ));
            } else if before.iter().map(position).ne(after.iter().map(position)) {
                obstacles.push(format!(
                    "The partitions or leaders of {name} have just changed at the source."
                ));
            }
        }

        obstacles
    }
}

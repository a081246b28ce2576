//! The decisions that remove the state of share partitions: for DeleteShareGroupOffsets, for DeleteGroups, and for
//! deleted topics.
//!
//! A topic is recorded as deleting until its state is gone. It is not assigned meanwhile, and a repeated request
//! completes the work.

use std::sync::Arc;

use dohle_model::{TopicId, TopicName, Uuid};

use super::group::ShareGroup;
use super::manager::ShareGroupManager;
use super::state_lock::{Attempt, StateLock};
use super::state_partitions::StatePartitions;
use crate::cluster_view::KnownTopic;
use crate::context::Context;
use crate::error::GroupError;
use crate::groups::Groups;
use crate::modern::group::ModernGroup as _;

/// The topics whose state the persister has to delete.
#[derive(Debug)]
pub(crate) struct Deletion {
    pub(crate) lock: StateLock,
    pub(crate) topics: Vec<KnownTopic>,
}

impl ShareGroupManager {
    /// Starts to delete the state of the `topics` that may have any, and ends the wait for them.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND` and `NON_EMPTY_GROUP`.
    pub(super) fn delete_offsets(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &str,
        mut topics: Vec<KnownTopic>,
    ) -> Result<Attempt<Deletion>, GroupError> {
        let group = ShareGroup::require(group_id, groups.get(group_id))?;
        group.check_empty()?;

        Ok(self.locks.attempt(Arc::clone(&group.id), |lock| {
            let state = &group.state_partitions;
            topics.retain(|topic| state.has_topic(topic.id) || state.awaits(topic.name.as_str()));

            let mut draft = self.sessions.draft(groups, context, group_id);
            draft.update_state_partitions(|state| {
                for topic in &topics {
                    state.start_deleting(topic);
                }
            });
            draft.submit(context.effects);

            Deletion { lock, topics }
        }))
    }

    /// Starts to delete all state of a group, if it is an empty share group. The share coordinator removes that of
    /// deleted topics by itself.
    pub(super) fn delete_state(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &str,
    ) -> Attempt<Option<Deletion>> {
        let Some(group) = groups
            .get(group_id)
            .and_then(ShareGroup::of)
            .filter(|group| group.members.is_empty())
        else {
            return Attempt::Started(None);
        };

        self.locks.attempt(Arc::clone(&group.id), |lock| {
            let ids = group.state_partitions.topic_ids();
            let topics: Vec<_> = ids
                .into_iter()
                .filter_map(|id| context.cluster.topic_by_id(id))
                .collect();

            let mut draft = self.sessions.draft(groups, context, group_id);
            draft.update_state_partitions(|state| {
                *state = StatePartitions::default();
                for topic in &topics {
                    state.start_deleting(topic);
                }
            });
            draft.submit(context.effects);

            Some(Deletion { lock, topics })
        })
    }

    /// Records that `topics` have no state any more.
    ///
    /// # Errors
    /// `NOT_COORDINATOR` if the shard was loaded again since the start.
    pub(super) fn finish_deletion(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        lock: StateLock,
        topics: &[TopicId],
    ) -> Result<(), GroupError> {
        let group_id = self.locks.release(lock)?;
        let mut draft = self.sessions.draft(groups, context, &group_id);
        draft.update_state_partitions(|state| topics.iter().for_each(|id| state.remove(*id)));
        draft.submit(context.effects);
        Ok(())
    }

    /// Removes deleted topics from all share groups.
    pub(crate) fn forget_topics(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        deleted: &[(TopicName, Uuid)],
    ) {
        let ids = || deleted.iter().map(|(_, id)| TopicId(*id));
        for group in groups.iter().filter_map(ShareGroup::of) {
            if ids().any(|id| group.state_partitions.has_topic(id)) {
                let mut draft = self.sessions.draft(groups, context, &group.id);
                draft
                    .update_state_partitions(|state| ids().for_each(|id| state.forget_deleted(id)));
                draft.submit(context.effects);
            }
        }
    }
}

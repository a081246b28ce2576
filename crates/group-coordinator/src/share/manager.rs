//! The requests about share groups, and their state that is not in the log. A new coordinator starts without that.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_coordinator_runtime::Responder;
use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_group_describe_response::DescribedGroup;
use tokio::time::Instant;

use super::deletion::Deletion;
use super::describe::{describe, initialized_partitions};
use super::group::ShareGroup;
use super::heartbeat::{Heartbeat, HeartbeatReply};
use super::initialization::{Initialization, InitializationOutcome, JoinPreparation, StartOffset};
use super::state_lock::{Attempt, StateLock, StateLocks};
use crate::cluster_view::{KnownTopic, TopicFilter};
use crate::context::Context;
use crate::error::GroupError;
use crate::groups::Groups;
use crate::modern::epochs::JOIN_EPOCH;
use crate::modern::manager::ModernGroupManager;
use crate::modern::partitions::Partition;

/// Answers a request that can fail.
pub(crate) type ShareResponder<T> = Responder<Result<T, GroupError>>;

/// The requests about share groups that a shard accepts.
#[derive(Debug)]
pub(crate) enum ShareRequest {
    Heartbeat(Box<Heartbeat>, ShareResponder<HeartbeatReply>),
    /// Precedes the heartbeat with which a member joins. The reply is `None` if there is nothing to wait for.
    PrepareJoin {
        group_id: String,
        member_id: String,
        topics: Vec<String>,
        responder: ShareResponder<Option<JoinPreparation>>,
    },
    Describe(String, ShareResponder<DescribedGroup>),
    InitializedPartitions(String, ShareResponder<Vec<Partition>>),
    /// Refused unless the filter has all topics at the time of the decision.
    AlterOffsets(
        String,
        Vec<StartOffset>,
        TopicFilter,
        ShareResponder<Attempt<Initialization>>,
    ),
    Initialized(Box<InitializationOutcome>, ShareResponder<()>),
    DeleteOffsets(String, Vec<KnownTopic>, ShareResponder<Attempt<Deletion>>),
    /// Ends a [`Deletion`] with the topics for which it has succeeded.
    Deleted(StateLock, Vec<TopicId>, ShareResponder<()>),
    /// Precedes the deletion of a group of any kind. The reply is `None` unless it is an empty share group.
    DeleteState(String, ShareResponder<Attempt<Option<Deletion>>>),
}

impl ShareRequest {
    pub(crate) fn may_create_group(&self) -> bool {
        match self {
            Self::Heartbeat(heartbeat, _) => heartbeat.request.member_epoch == JOIN_EPOCH,
            request => matches!(request, Self::PrepareJoin { .. } | Self::AlterOffsets(..)),
        }
    }
}

/// Decides about the share groups of a shard.
#[derive(Debug, Default)]
pub(crate) struct ShareGroupManager {
    pub(crate) sessions: ModernGroupManager<ShareGroup>,
    pub(super) locks: StateLocks,
    /// When the groups whose initialization has failed may try again.
    pub(super) retry_times: BTreeMap<Arc<str>, Instant>,
}

impl ShareGroupManager {
    pub(crate) fn request(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        request: ShareRequest,
    ) {
        match request {
            ShareRequest::Heartbeat(heartbeat, responder) => {
                self.heartbeat(groups, context, *heartbeat, responder)
            }
            ShareRequest::PrepareJoin {
                group_id,
                member_id,
                topics,
                responder,
            } => {
                let preparation =
                    self.prepare_join(groups, context, &group_id, &member_id, &topics);

                // Without a record, the reply promises nothing: the heartbeat that follows waits for the log.
                if context.effects.records.is_empty() {
                    context.effects.reply_at_once(responder, Ok(preparation));
                } else {
                    context.effects.reply(responder, Ok(preparation));
                }
            }
            ShareRequest::Describe(group_id, responder) => {
                context
                    .effects
                    .reply_at_once(responder, describe(groups, context.cluster, group_id));
            }
            ShareRequest::InitializedPartitions(group_id, responder) => {
                context
                    .effects
                    .reply_at_once(responder, Ok(initialized_partitions(groups.get(&group_id))));
            }
            ShareRequest::AlterOffsets(group_id, offsets, permitted, responder) => {
                let attempt = if offsets.iter().all(|start| permitted.includes(&start.topic)) {
                    self.alter_offsets(groups, context, &group_id, offsets)
                } else {
                    Err(ErrorCode::OperationNotAttempted.into())
                };
                context.effects.reply(responder, attempt);
            }
            ShareRequest::Initialized(outcome, responder) => {
                let result = self.finish_initialization(groups, context, *outcome);
                context.effects.reply(responder, result);
            }
            ShareRequest::DeleteOffsets(group_id, topics, responder) => {
                let attempt = self.delete_offsets(groups, context, &group_id, topics);
                context.effects.reply(responder, attempt);
            }
            ShareRequest::Deleted(lock, topics, responder) => {
                let result = self.finish_deletion(groups, context, lock, &topics);
                context.effects.reply(responder, result);
            }
            ShareRequest::DeleteState(group_id, responder) => {
                let attempt = self.delete_state(groups, context, &group_id);

                // A deletion that is repeated writes no record, but the record of the first one may not be committed
                // yet.
                if matches!(attempt, Attempt::Started(Some(_))) {
                    context.effects.reply(responder, Ok(attempt));
                } else {
                    context.effects.reply_at_once(responder, Ok(attempt));
                }
            }
        }
    }
}

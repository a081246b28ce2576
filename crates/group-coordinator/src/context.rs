//! What every decision about a group receives besides the state that it concerns.

use dohle_coordinator_runtime::{Effects, Now, Responder};
use dohle_protocol::ErrorCode;

use crate::cluster_view::ClusterView;
use crate::config::GroupCoordinatorConfig;
use crate::error::GroupError;
use crate::shard::GroupShard;

/// The records, replies and timers that decisions about groups produce.
pub(crate) type GroupEffects = Effects<GroupShard>;

/// The surroundings of one decision, and the place for its effects.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a GroupCoordinatorConfig,
    pub(crate) cluster: &'a dyn ClusterView,
    pub(crate) now: Now,
    pub(crate) effects: &'a mut GroupEffects,
}

impl Context<'_> {
    /// Sends a client a reply about its membership. `error_code` is the one in the reply.
    ///
    /// Such a reply need not wait for the log: members join, and generations begin, before any record names them, and
    /// assignments are committed before they are handed out. Only `FENCED_INSTANCE_ID` waits. It ends a client for
    /// good, so the record of its successor must be committed.
    pub(crate) fn reply_to_member<T: Send + 'static>(
        &mut self,
        responder: Responder<T>,
        error_code: i16,
        reply: T,
    ) {
        if error_code == ErrorCode::FencedInstanceId.code() {
            self.effects.reply(responder, reply);
        } else {
            self.effects.reply_at_once(responder, reply);
        }
    }

    /// Answers a heartbeat of a modern group. A response that only `repeats` the request reveals nothing of the log, so
    /// a slow follower need not delay it.
    pub(crate) fn reply_to_heartbeat<T: Send + 'static>(
        &mut self,
        responder: Responder<Result<T, GroupError>>,
        decided: Result<T, GroupError>,
        repeats: impl FnOnce(&T) -> bool,
    ) {
        if self.effects.records.is_empty() && decided.as_ref().is_ok_and(repeats) {
            self.effects.reply_at_once(responder, decided);
        } else {
            self.effects.reply(responder, decided);
        }
    }
}

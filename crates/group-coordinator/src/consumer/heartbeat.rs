//! ConsumerGroupHeartbeat: members join, report their partitions, receive their assignments, and leave.

use std::net::IpAddr;
use std::sync::Arc;

use dohle_coordinator_runtime::{Allowance, Responder};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use dohle_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use dohle_protocol::rebalances::RebalanceReason;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::assignors::Assignor;
use super::draft::ConsumerDraft;
use super::group::ConsumerGroup;
use super::reconciliation::{CurrentAssignment, MemberState};
use crate::cluster_view::TopicFilter;
use crate::context::{Context, GroupEffects};
use crate::error::GroupError;
use crate::group::Group;
use crate::groups::Groups;
use crate::modern::epochs::{JOIN_EPOCH, STATIC_LEAVE_EPOCH, validate_member_epoch};
use crate::modern::group::ModernGroup as _;
use crate::modern::heartbeat_timing::{
    HeartbeatKind, HeartbeatTiming, UNCHANGED_TIMEOUT, interval_ms,
};
use crate::modern::manager::ModernGroupManager;
use crate::modern::offsets::CommittingGroup as _;
use crate::modern::partitions::{Partitions, by_topic, of_topic};
use crate::modern::sessions::{HeartbeatArrival, RebalanceStep};
use crate::modern::static_members::unreleased_instance_id;
use crate::modern::subscriptions::sorted;

/// A valid request, which has a member id.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    pub(crate) request: ConsumerGroupHeartbeatRequest,
    pub(crate) client_id: String,
    pub(crate) client_address: IpAddr,
    pub(crate) visible: TopicFilter,
    /// If this request resumes a held heartbeat: when that one arrived, and when its hold ends.
    pub(crate) resumes: Option<(HeartbeatArrival, Instant)>,
}

/// Asks the connection's task to hold a response back.
#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) until: Instant,
    /// Resolves if the response may be outdated.
    pub(crate) wakeup: oneshot::Receiver<()>,
    /// The request for a newer response.
    pub(crate) resumption: Box<Heartbeat>,
}

/// The decision about a heartbeat.
#[derive(Debug)]
pub(crate) struct HeartbeatReply {
    pub(crate) response: ConsumerGroupHeartbeatResponse,
    pub(crate) hold: Option<Hold>,
}

/// The effect of a heartbeat on its member.
struct HeartbeatOutcome {
    id: Arc<str>,
    reported: Option<Partitions>,
    /// Whether the request had all fields.
    is_complete: bool,
    has_other_assignment: bool,
}

/// Handles a ConsumerGroupHeartbeat.
pub(crate) fn heartbeat(
    manager: &mut ModernGroupManager<ConsumerGroup>,
    groups: &mut Groups,
    context: &mut Context<'_>,
    mut heartbeat: Box<Heartbeat>,
    responder: Responder<Result<HeartbeatReply, GroupError>>,
) {
    let epoch = heartbeat.request.member_epoch;
    let decided = if let Some(response) =
        extend_session(manager, &mut heartbeat.request, context.now.instant)
    {
        Ok(HeartbeatReply {
            response,
            hold: None,
        })
    } else if epoch < JOIN_EPOCH {
        let draft = manager.draft(groups, context, &heartbeat.request.group_id);
        leave(draft, heartbeat.request, context.effects).map(|response| HeartbeatReply {
            response,
            hold: None,
        })
    } else {
        join_or_reconcile(manager, groups, context, heartbeat)
    };

    let repeats = |reply: &HeartbeatReply| {
        reply.response.member_epoch == epoch && reply.response.assignment.is_none()
    };
    context.reply_to_heartbeat(responder, decided, repeats);
}

/// Answers the most frequent heartbeat without a draft: a plain one of a member that has nothing to do.
fn extend_session(
    manager: &mut ModernGroupManager<ConsumerGroup>,
    request: &mut ConsumerGroupHeartbeatRequest,
    now: Instant,
) -> Option<ConsumerGroupHeartbeatResponse> {
    if has_details(request) || request.topic_partitions.is_some() || request.instance_id.is_some() {
        return None;
    }

    let interval = manager.extend_settled_session(
        &request.group_id,
        &request.member_id,
        request.member_epoch,
        now,
    )?;

    Some(ConsumerGroupHeartbeatResponse {
        member_id: Some(std::mem::take(&mut request.member_id)),
        member_epoch: request.member_epoch,
        heartbeat_interval_ms: interval_ms(interval),
        ..Default::default()
    })
}

fn leave(
    mut draft: ConsumerDraft<'_>,
    request: ConsumerGroupHeartbeatRequest,
    effects: &mut GroupEffects,
) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
    let group = ConsumerGroup::require(&request.group_id, draft.former)?;
    let id = group.find_member(&request.member_id, request.instance_id.as_deref())?;

    if request.member_epoch == STATIC_LEAVE_EPOCH {
        let mut current = CurrentAssignment {
            epoch: STATIC_LEAVE_EPOCH,
            ..group.current_assignment(id).clone()
        };
        current.pending_revocation.clear();
        for since in current.assigned.values_mut() {
            *since = JOIN_EPOCH;
        }

        draft.write_current_assignment(id, current);
        draft.submit(effects);
    } else {
        draft.remove_members(
            vec![(Arc::clone(id), group.cause_of(RebalanceReason::Left, id))],
            effects,
        );
    }

    Ok(ConsumerGroupHeartbeatResponse {
        member_id: Some(request.member_id),
        member_epoch: request.member_epoch,
        ..Default::default()
    })
}

fn join_or_reconcile(
    manager: &mut ModernGroupManager<ConsumerGroup>,
    groups: &mut Groups,
    context: &mut Context<'_>,
    mut heartbeat: Box<Heartbeat>,
) -> Result<HeartbeatReply, GroupError> {
    let arrival = heartbeat.resumes.map_or_else(
        || manager.next_arrival(context.now.instant),
        |(arrival, _)| arrival,
    );
    let mut draft = manager.draft(groups, context, &heartbeat.request.group_id);
    draft.visible = heartbeat.visible.clone();

    let outcome = draft.decide(&mut heartbeat, &mut context.effects.memory)?;
    let converted =
        matches!(draft.former, Some(Group::Classic(_))).then(|| Arc::clone(&draft.group.id));
    if converted.is_some() {
        draft.restart_all_sessions(context.effects);
    }

    let reply = draft.respond(arrival, heartbeat, &outcome, context.effects);
    draft.submit(context.effects);

    if let Some(classic) = converted.and_then(|id| groups.classic_mut(&id)) {
        classic.ask_waiting_members_to_rejoin(context);
    }

    Ok(reply)
}

impl ConsumerDraft<'_> {
    /// Applies a heartbeat to the draft. This takes the optional fields out of the request.
    fn decide(
        &mut self,
        heartbeat: &mut Heartbeat,
        memory: &mut Allowance,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let request = &mut heartbeat.request;
        let reported: Option<Partitions> = (request.topic_partitions.take()).map(|topics| {
            topics
                .iter()
                .flat_map(|topic| of_topic(topic.topic_id, &topic.partitions))
                .collect()
        });

        let has_timeout = request.rebalance_timeout_ms != UNCHANGED_TIMEOUT;
        let has_subscription =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        let has_details = has_details(request);

        let id = match request.member_epoch {
            JOIN_EPOCH => self.admit_member(request)?,
            _ => self.validate_member(heartbeat, reported.as_ref())?,
        };

        // A client with a new address has lost its connection, and sends all details again.
        if has_details || self.group.is_classic(&id) {
            self.update_member(&id, heartbeat)?;
        }

        self.refresh_metadata();
        self.update_epoch();
        self.update_target(memory);
        let has_other_assignment = self.reconcile(&id, reported.as_ref());

        Ok(HeartbeatOutcome {
            id,
            is_complete: has_timeout && has_subscription && reported.is_some(),
            reported,
            has_other_assignment,
        })
    }

    fn admit_member(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<Arc<str>, GroupError> {
        match self.former {
            Some(Group::Classic(classic)) => self.upgrade(classic)?,
            Some(Group::Share(_) | Group::Streams(_)) => {
                return Err(ConsumerGroup::not_found(&request.group_id, self.former));
            }
            Some(Group::Consumer(_)) | None => {}
        }

        self.check_group_size(&request.member_id, request.instance_id.as_deref())?;

        let id: Arc<str> = request.member_id.as_str().into();
        if let Some(instance_id) = &request.instance_id
            && let Some(holder) = self.group.static_member(instance_id).cloned()
        {
            // Unlike Kafka, this lets the holder itself join again: the response to its join may have been lost.
            if self.group.current_assignment(&holder).epoch == STATIC_LEAVE_EPOCH
                || self.group.is_classic(&holder)
            {
                self.replace_member(&holder, &id);
            } else if holder != id {
                return Err(unreleased_instance_id(&id, instance_id, &holder));
            }
        }

        Ok(id)
    }

    fn validate_member(
        &self,
        heartbeat: &Heartbeat,
        reported: Option<&Partitions>,
    ) -> Result<Arc<str>, GroupError> {
        let request = &heartbeat.request;
        if self.former.is_none() {
            let message = format!("Consumer group {} not found.", request.group_id);
            return Err(GroupError::new(ErrorCode::GroupIdNotFound, message));
        }

        let group = ConsumerGroup::require(&request.group_id, self.former)?;
        self.check_group_size(&request.member_id, request.instance_id.as_deref())?;
        let id = group.find_member(&request.member_id, request.instance_id.as_deref())?;

        if let Some((arrival, _)) = heartbeat.resumes {
            // The client may have sent another heartbeat over a new connection. A response on the old one would never
            // reach it.
            let latest = self.session(id).and_then(|session| session.latest);
            if latest.is_none_or(|(latest, _)| latest != arrival) {
                return Err(ErrorCode::CoordinatorLoadInProgress.into());
            }
        }

        let current = group.current_assignment(id);
        let sent = request.member_epoch;
        let has_missed_response = || {
            let is_assigned =
                |reported: &Partitions| reported.iter().all(|it| current.assigned.contains_key(it));
            sent == current.previous_epoch && reported.is_some_and(is_assigned)
        };

        validate_member_epoch(
            ConsumerGroup::TYPE,
            sent,
            current.epoch,
            has_missed_response,
        )?;

        Ok(Arc::clone(id))
    }

    fn update_member(
        &mut self,
        id: &Arc<str>,
        heartbeat: &mut Heartbeat,
    ) -> Result<(), GroupError> {
        let request = &mut heartbeat.request;
        let mut member = self.member(id);
        member.instance_id = request.instance_id.clone().or(member.instance_id);
        member.rack_id = request.rack_id.take().or(member.rack_id);

        // An election looks at all members, so only a changed vote starts one.
        let has_other_vote =
            request.server_assignor.is_some() && request.server_assignor != member.server_assignor;
        let elected =
            has_other_vote.then(|| Assignor::elected(&self.config.assignors, &self.group));

        member.server_assignor = request.server_assignor.take().or(member.server_assignor);
        member.subscribed_topic_regex = request
            .subscribed_topic_regex
            .take()
            .or(member.subscribed_topic_regex);

        if let Some(names) = request.subscribed_topic_names.take() {
            member.subscribed_topic_names = sorted(names);
        }

        if request.rebalance_timeout_ms != UNCHANGED_TIMEOUT {
            member.rebalance_timeout_ms =
                std::mem::replace(&mut request.rebalance_timeout_ms, UNCHANGED_TIMEOUT);
        }

        member.client_id.clone_from(&heartbeat.client_id);
        member.client_host = format!("/{}", heartbeat.client_address);
        member.classic_member_metadata = None;

        self.put_member(id, member)?;

        let is_replaced = |former| former != Assignor::elected(&self.config.assignors, &self.group);
        if self.causes.is_empty() && elected.is_some_and(is_replaced) {
            self.causes
                .push(self.group.cause_of(RebalanceReason::AssignorChanged, id));
        }

        Ok(())
    }

    /// Updates the member's session and builds the response, with a hold if the response should wait.
    fn respond(
        &mut self,
        arrival: HeartbeatArrival,
        mut heartbeat: Box<Heartbeat>,
        outcome: &HeartbeatOutcome,
        effects: &mut GroupEffects,
    ) -> HeartbeatReply {
        let id = &outcome.id;
        let now = self.now.instant;
        let next_target = self.next_target();
        let settings = self.settings;
        let holds_heartbeats = settings
            .holds_heartbeats
            .unwrap_or(self.config.holds_heartbeats);
        let sent_epoch = heartbeat.request.member_epoch;
        let (group, sessions) = self.group_and_sessions();
        let current = group.current_assignment(id);
        let revision = sessions.revision;
        let session = sessions.of(id, now);

        session.expires_at = arrival.at + settings.session_timeout;
        if current.state != MemberState::UnrevokedPartitions {
            session.pending_step = None;
        } else if outcome.has_other_assignment || session.pending_step.is_none() {
            session.pending_step = Some((RebalanceStep::Revoke, now + group.rebalance_timeout(id)));
        }
        session.schedule_timer(&group.id, id, effects);

        let is_assignment = |reported: &Partitions| reported.iter().eq(current.assigned.keys());
        session.has_acknowledged = !outcome.has_other_assignment
            && outcome
                .reported
                .as_ref()
                .map_or(session.has_acknowledged, is_assignment);

        let timing = HeartbeatTiming {
            settings,
            holds_heartbeats,
            kind: match (heartbeat.resumes, session.latest) {
                (Some((_, until)), _) => HeartbeatKind::Resumed {
                    remaining: until - now,
                },
                _ if sent_epoch == JOIN_EPOCH => HeartbeatKind::Join,
                (_, Some((previous, announced))) if !outcome.is_complete => {
                    HeartbeatKind::Regular {
                        elapsed: now - previous.at,
                        announced,
                    }
                }
                _ => HeartbeatKind::Recovery,
            },
            next_target,
            awaits_partitions: current.state == MemberState::UnreleasedPartitions,
            has_classic_members: group.classic_member_count > 0,
        };

        session.latest = Some((arrival, timing.interval()));
        session.hold = None;

        // The next heartbeat of a settled member needs no draft: see `extend_session`.
        let is_settled = session.has_acknowledged
            && next_target.is_none()
            && current.has_reached(group.assignment_epoch());
        session.settled =
            (is_settled && !timing.holds_heartbeats).then_some((current.epoch, revision));

        let needs_assignment = outcome.is_complete || outcome.has_other_assignment;
        let sends_assignment = session.sends_assignment(needs_assignment, timing.interval(), now);
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(heartbeat.request.member_id.clone()),
            member_epoch: current.epoch,
            heartbeat_interval_ms: interval_ms(timing.interval()),
            assignment: sends_assignment.then(|| assignment_of(current)),
            ..Default::default()
        };

        // A member needs its epoch to fetch offsets, unless it has no partitions yet.
        let needs_epoch =
            current.epoch != sent_epoch && !(timing.is_waiting() && current.assigned.is_empty());
        let may_wait = session.has_acknowledged && !needs_epoch;
        let until = match timing.hold() {
            Some(hold) if may_wait => now + hold,
            _ => {
                return HeartbeatReply {
                    response,
                    hold: None,
                };
            }
        };

        let (signal, wakeup) = oneshot::channel();
        session.hold = Some((until, signal));
        if timing.awaits_partitions {
            sessions.await_partitions(id, group.missing(id));
        }

        heartbeat.request.member_epoch = current.epoch;
        heartbeat.resumes = Some((arrival, until));

        HeartbeatReply {
            response,
            hold: Some(Hold {
                until,
                wakeup,
                resumption: heartbeat,
            }),
        }
    }
}

/// Whether a request has any field that describes its member.
pub(crate) fn has_details(request: &ConsumerGroupHeartbeatRequest) -> bool {
    request.rebalance_timeout_ms != UNCHANGED_TIMEOUT
        || request.subscribed_topic_names.is_some()
        || request.subscribed_topic_regex.is_some()
        || request.rack_id.is_some()
        || request.server_assignor.is_some()
}

fn assignment_of(current: &CurrentAssignment) -> Assignment {
    let topics = by_topic(current.assigned.keys()).map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
    });

    Assignment {
        topic_partitions: topics.collect(),
    }
}

//! StreamsGroupHeartbeat: members join, report their tasks, receive their assignments, and leave.

use std::sync::Arc;

use dohle_coordinator_runtime::Responder;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::streams_group_heartbeat_response::{
    EndpointToPartitions, Status, TaskIds,
};
use dohle_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use dohle_protocol::rebalances::RebalanceReason;
use dohle_protocol::records::group::streams_group_member_metadata_value as stored;

use super::draft::StreamsDraft;
use super::endpoints::partitions_by_endpoint;
use super::group::StreamsGroup;
use super::manager::StreamsGroupManager;
use super::reconciliation::CurrentAssignment;
use super::records::Member;
use super::tasks::{TaskId, TaskOffsets, TasksTuple, by_subtopology};
use super::topology::{ConfiguredTopology, Topology};
use super::transient_state::{Configuration, TransientState};
use crate::config::StreamsSettings;
use crate::context::{Context, GroupEffects};
use crate::error::GroupError;
use crate::group::Group;
use crate::groups::Groups;
use crate::inputs::GroupTimer;
use crate::modern::epochs::{JOIN_EPOCH, STATIC_LEAVE_EPOCH, validate_member_epoch};
use crate::modern::group::ModernGroup as _;
use crate::modern::heartbeat_timing::{UNCHANGED_TIMEOUT, interval_ms};
use crate::modern::static_members::unreleased_instance_id;
use crate::records::GroupRecord;

/// The codes of the statuses that do not concern topics.
const STALE_TOPOLOGY: i8 = 0;
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;
const MISSING_CLIENT_TAGS: i8 = 6;

/// A valid request. `None` stands for no change.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    /// The request, with its client tags sorted by key. The fields below replace its topology, tasks and offsets.
    pub(crate) request: StreamsGroupHeartbeatRequest,
    pub(crate) topology: Option<Arc<Topology>>,
    pub(crate) reported: Option<TasksTuple>,
    pub(crate) task_offsets: Option<TaskOffsets>,
    pub(crate) task_end_offsets: Option<TaskOffsets>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    /// Whether the client knows the status `MISSING_CLIENT_TAGS` (since version 1). Earlier clients fail at a status
    /// that they do not know.
    pub(crate) knows_missing_client_tags: bool,
}

/// The decision about a StreamsGroupHeartbeat.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeatReply {
    /// The response for the member.
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the caller has to create. Each heartbeat names them until they exist.
    pub missing_topics: Vec<CreatableTopic>,
}

/// The effect of a heartbeat on its member.
struct HeartbeatOutcome {
    id: Arc<str>,
    has_other_tasks: bool,
    has_other_endpoint: bool,
}

impl StreamsGroupManager {
    /// Handles a StreamsGroupHeartbeat.
    pub(super) fn heartbeat(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        heartbeat: Heartbeat,
        responder: Responder<Result<StreamsHeartbeatReply, GroupError>>,
    ) {
        let epoch = heartbeat.request.member_epoch;
        let decided = if epoch < JOIN_EPOCH {
            self.leave(groups, context, heartbeat.request)
        } else {
            self.join_or_reconcile(groups, context, heartbeat)
        };

        let repeats = |StreamsHeartbeatReply { response, .. }: &StreamsHeartbeatReply| {
            response.member_epoch == epoch
                && response.active_tasks.is_none()
                && response.partitions_by_user_endpoint.is_none()
        };
        context.reply_to_heartbeat(responder, decided, repeats);
    }

    fn leave(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        request: StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsHeartbeatReply, GroupError> {
        let group = StreamsGroup::require(&request.group_id, groups.get(&request.group_id))?;

        // A member that has failed may have been removed already. Its request stops the others all the same.
        if request.shutdown_application && !group.members.is_empty() {
            self.states
                .entry(Arc::clone(&group.id))
                .or_default()
                .request_shutdown(&group.id, &request.member_id);
        }

        let id = group.find_member(&request.member_id, request.instance_id.as_deref())?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            let mut draft = self.sessions.draft(groups, context, &group.id);
            draft.write_current_assignment(id, group.current_assignment(id).after_static_leave());
            draft.submit(context.effects);
        } else {
            self.remove_member(
                groups,
                context,
                group,
                id,
                group.cause_of(RebalanceReason::Left, id),
            );
        }

        let response = StreamsGroupHeartbeatResponse {
            member_id: request.member_id,
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..Default::default()
        };

        Ok(StreamsHeartbeatReply {
            response,
            missing_topics: Vec::new(),
        })
    }

    fn join_or_reconcile(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        mut heartbeat: Heartbeat,
    ) -> Result<StreamsHeartbeatReply, GroupError> {
        let settings = context
            .cluster
            .streams_group_settings(&heartbeat.request.group_id);
        let mut draft = self
            .sessions
            .draft(groups, context, &heartbeat.request.group_id);
        let group_id = Arc::clone(&draft.group.id);

        let id = match heartbeat.request.member_epoch {
            JOIN_EPOCH => draft.admit_member(&heartbeat.request)?,
            _ => draft.validate_member(&heartbeat)?,
        };
        let topology = draft.accept_topology(heartbeat.topology.clone())?;
        let has_other_endpoint = draft.update_member(&id, &mut heartbeat);

        let known = self
            .states
            .get(&group_id)
            .and_then(|state| state.configuration.as_ref());
        let configuration = draft.configure(topology, known)?;
        validate_tasks(
            heartbeat.reported.as_ref(),
            draft.group.current_assignment(&id),
            &configuration.configured,
        )?;

        // Nothing fails from here on, so the state outside the log may change.
        let state = self.states.entry(group_id).or_default();
        draft.prepare_for_first_member(state, &settings, context.effects);
        state.set_configuration(configuration.clone(), &draft.group);
        state.report_offsets(
            &id,
            heartbeat.task_offsets.take(),
            heartbeat.task_end_offsets.take(),
        );
        if heartbeat.request.shutdown_application {
            state.request_shutdown(&draft.group.id, &id);
        }

        draft.update_metadata(&configuration, &settings);
        if state.initial_delay_end.is_none() {
            draft.update_target(
                &configuration.configured,
                state,
                &mut context.effects.memory,
            );
        }

        let has_other_tasks = draft.reconcile(&id, heartbeat.reported.as_ref());

        let outcome = HeartbeatOutcome {
            id,
            has_other_tasks,
            has_other_endpoint,
        };
        let endpoints = draft.endpoints(&heartbeat, &outcome, &configuration.configured, state);
        let tasks = draft.continue_session(&heartbeat, &outcome, context.effects);

        let [active_tasks, standby_tasks, warmup_tasks] =
            tasks.map_or([None, None, None], |tasks| tasks.map(Some));
        let response = StreamsGroupHeartbeatResponse {
            member_epoch: draft.group.current_assignment(&outcome.id).epoch,
            heartbeat_interval_ms: interval_ms(draft.settings.heartbeat_interval),
            task_offset_interval_ms: interval_ms(settings.task_offset_interval),
            acceptable_recovery_lag: settings.acceptable_recovery_lag,
            status: Some(draft.statuses(&heartbeat, &configuration, state, &settings)),
            active_tasks,
            standby_tasks,
            warmup_tasks,
            endpoint_information_epoch: state.endpoint_epoch,
            partitions_by_user_endpoint: endpoints,
            member_id: heartbeat.request.member_id,
            ..Default::default()
        };

        draft.submit(context.effects);
        Ok(StreamsHeartbeatReply {
            response,
            missing_topics: configuration.configured.missing_topics().to_vec(),
        })
    }
}

impl StreamsDraft<'_> {
    /// Checks that the sender may join, and gives it the place of its predecessor if it is a static member. Returns its
    /// id.
    fn admit_member(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<Arc<str>, GroupError> {
        match self.former {
            Some(Group::Streams(_)) | None => {}
            Some(classic @ Group::Classic(_)) if classic.is_empty() => {
                self.records.push(GroupRecord::Group {
                    group_id: Arc::clone(classic.id()),
                    value: None,
                });
            }
            Some(_) => return Err(StreamsGroup::not_found(&request.group_id, self.former)),
        }

        self.check_group_size(&request.member_id, request.instance_id.as_deref())?;

        let id: Arc<str> = request.member_id.as_str().into();
        if let Some(instance_id) = &request.instance_id
            && let Some(holder) = self.group.static_member(instance_id).cloned()
        {
            // Unlike Kafka, this lets the holder itself join again: the response to its join may have been lost.
            if self.group.current_assignment(&holder).epoch == STATIC_LEAVE_EPOCH {
                self.replace_member(&holder, &id);
            } else if holder != id {
                return Err(unreleased_instance_id(&id, instance_id, &holder));
            }
        }

        Ok(id)
    }

    /// Checks that the sender is a member with a valid epoch. Returns its id.
    fn validate_member(
        &self,
        Heartbeat {
            request, reported, ..
        }: &Heartbeat,
    ) -> Result<Arc<str>, GroupError> {
        if self.former.is_none() {
            let message = format!("Streams group {} not found.", request.group_id);
            return Err(GroupError::new(ErrorCode::GroupIdNotFound, message));
        }

        let group = StreamsGroup::require(&request.group_id, self.former)?;
        let id = group.find_member(&request.member_id, request.instance_id.as_deref())?;
        let current = group.current_assignment(id);
        let sent = request.member_epoch;
        let has_missed_response = || {
            // A task that the lost response has promoted is still a standby or warm-up task for the member.
            let has_kept = |reported: &TasksTuple| {
                reported.active.is_subset(&current.assigned.active)
                    && reported.all().all(|task| current.assigned.contains(task))
            };
            sent == current.previous_epoch && reported.as_ref().is_some_and(has_kept)
        };
        validate_member_epoch(StreamsGroup::TYPE, sent, current.epoch, has_missed_response)?;
        Ok(Arc::clone(id))
    }

    /// Takes the details of the member out of the request. Returns whether its endpoint has changed.
    fn update_member(&mut self, id: &Arc<str>, heartbeat: &mut Heartbeat) -> bool {
        let request = &mut heartbeat.request;
        let blank = || Member {
            instance_id: None,
            rack_id: None,
            user_endpoint: None,
            ..Member::default()
        };
        let mut member = self
            .group
            .members
            .get(id)
            .map_or_else(blank, |member| Member::clone(member));
        member.instance_id = request.instance_id.take().or(member.instance_id);
        member.rack_id = request.rack_id.take().or(member.rack_id);
        member.process_id = request.process_id.take().unwrap_or(member.process_id);
        member.topology_epoch = heartbeat
            .topology
            .as_ref()
            .map_or(member.topology_epoch, |it| it.epoch());

        if request.rebalance_timeout_ms != UNCHANGED_TIMEOUT {
            member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }

        if let Some(tags) = request.client_tags.take() {
            member.client_tags = tags
                .into_iter()
                .map(|it| stored::KeyValue {
                    key: it.key,
                    value: it.value,
                })
                .collect();
        }

        let mut endpoint = request.user_endpoint.take().map(|it| stored::Endpoint {
            host: it.host,
            port: it.port,
        });

        // A join without an endpoint removes that of a predecessor.
        if endpoint.is_none() && request.member_epoch != JOIN_EPOCH {
            endpoint.clone_from(&member.user_endpoint);
        }

        let has_other_endpoint = endpoint != member.user_endpoint;
        member.user_endpoint = endpoint;
        member.client_id = std::mem::take(&mut heartbeat.client_id);
        member.client_host = std::mem::take(&mut heartbeat.client_host);
        self.put_member(id, member);

        // The records of a join may have been written only in part.
        if self.causes.is_empty()
            && !self.group.needs_target()
            && self.group.target_assignment().of(id).is_none()
        {
            self.causes
                .push(self.group.cause_of(RebalanceReason::Joined, id));
        }

        has_other_endpoint
    }

    /// Ends the shutdown of an earlier run of the application if the sender begins a new one. If the group was empty,
    /// this also starts the initial rebalance delay.
    fn prepare_for_first_member(
        &self,
        state: &mut TransientState,
        settings: &StreamsSettings,
        effects: &mut GroupEffects,
    ) {
        let former = self.former.and_then(StreamsGroup::of);
        if former.is_none() {
            *state = TransientState::default();
        }

        // Unlike Kafka, this does not wait until the sessions of static members that have left expire. Their successors
        // would have to stop as well, and each attempt would renew the session.
        let have_all_left = |group: &StreamsGroup| {
            group
                .members
                .keys()
                .all(|id| group.current_assignment(id).epoch == STATIC_LEAVE_EPOCH)
        };
        if state.shutdown_requester.is_some() && former.is_none_or(have_all_left) {
            state.shutdown_requester = None;
        }

        let was_empty = former.is_none_or(|former| former.members.is_empty());
        if was_empty
            && state.initial_delay_end.is_none()
            && !settings.initial_rebalance_delay.is_zero()
        {
            let end = *state
                .initial_delay_end
                .insert(self.now.instant + settings.initial_rebalance_delay);
            effects.set_timer(
                GroupTimer::InitialRebalanceDelay {
                    group_id: Arc::clone(&self.group.id),
                },
                end,
            );
        }
    }

    /// The partitions of each endpoint, with those of the sender last, unless the sender knows them.
    fn endpoints(
        &self,
        Heartbeat { request, .. }: &Heartbeat,
        HeartbeatOutcome {
            id,
            has_other_tasks,
            has_other_endpoint,
        }: &HeartbeatOutcome,
        topology: &ConfiguredTopology,
        state: &mut TransientState,
    ) -> Option<Vec<EndpointToPartitions>> {
        let group = &*self.group;
        let has_changed =
            *has_other_endpoint || (*has_other_tasks && group.members[id].user_endpoint.is_some());

        // A group begins with epoch 0, whatever its first member brings.
        if has_changed && self.former.and_then(StreamsGroup::of).is_some() {
            state.endpoints_changed();
        }

        // Each coordinator counts from 0, so the epoch of its predecessor may be equal by chance.
        let is_from_predecessor = request.member_epoch != JOIN_EPOCH
            && self
                .session(id)
                .is_none_or(|session| !session.has_heard_from_member)
            && group.has_endpoints();
        if request.endpoint_information_epoch == state.endpoint_epoch
            && !has_changed
            && !is_from_predecessor
        {
            return None;
        }

        let members = group
            .members
            .keys()
            .filter(|other| *other != id)
            .chain([id])
            .filter_map(|id| {
                let endpoint = group.members[id].user_endpoint.as_ref()?;
                Some((endpoint, &group.current_assignment(id).assigned))
            });

        Some(partitions_by_endpoint(members, topology))
    }

    /// Extends the session of the sender. Returns its tasks in each role if they have changed, or if it may have missed
    /// them.
    fn continue_session(
        &mut self,
        Heartbeat {
            request, reported, ..
        }: &Heartbeat,
        HeartbeatOutcome {
            id,
            has_other_tasks,
            ..
        }: &HeartbeatOutcome,
        effects: &mut GroupEffects,
    ) -> Option<[Vec<TaskIds>; 3]> {
        let now = self.now.instant;
        let interval = self.settings.heartbeat_interval;
        let (group, sessions) = self.group_and_sessions();
        let assigned = &group.current_assignment(id).assigned;
        let session = sessions.of(id, now);
        session.has_heard_from_member = true;
        session.has_acknowledged = match reported {
            Some(reported) => reported == assigned,
            None => session.has_acknowledged && !has_other_tasks,
        };

        // Each revocation has the whole rebalance timeout.
        if *has_other_tasks {
            session.pending_step = None;
        }

        let needs_tasks = *has_other_tasks || request.member_epoch == JOIN_EPOCH;
        let tasks = session
            .sends_assignment(needs_tasks, interval, now)
            .then(|| {
                let task_ids = |(subtopology_id, partitions)| TaskIds {
                    subtopology_id,
                    partitions,
                };
                assigned
                    .roles()
                    .map(|tasks| by_subtopology(tasks).map(task_ids).collect())
            });

        self.restart_session(id, effects);
        tasks
    }

    /// The statuses that say what keeps the sender or its group from working, in Kafka's order.
    fn statuses(
        &self,
        heartbeat: &Heartbeat,
        configuration: &Configuration,
        state: &TransientState,
        settings: &StreamsSettings,
    ) -> Vec<Status> {
        let status = |status_code, status_detail| Status {
            status_code,
            status_detail,
        };
        let member = &self.group.members[heartbeat.request.member_id.as_str()];
        let mut statuses = Vec::new();

        let own = member.topology_epoch;
        let known = configuration.topology.epoch();
        if own < known {
            let detail = format!(
                "The member's topology epoch {own} is behind the group's topology epoch {known}."
            );
            statuses.push(status(STALE_TOPOLOGY, detail));
        }

        if self.group.needs_target() {
            let delay = match state.initial_delay_end {
                Some(_) => "initial rebalance delay",
                None if self.is_target_due() => "memory.limit.bytes of the coordinator",
                None => "assignment interval",
            };
            statuses.push(status(
                ASSIGNMENT_DELAYED,
                format!("Assignment delayed due to the configured {delay}."),
            ));
        }

        statuses.extend(configuration.configured.status());

        if let Some(requester) = &state.shutdown_requester {
            let detail = format!(
                "Streams group member {requester} encountered a fatal error and requested a shutdown for the entire \
                 application."
            );
            statuses.push(status(SHUTDOWN_APPLICATION, detail));
        }

        let is_missing = |key: &&str| !member.client_tags.iter().any(|tag| tag.key == *key);
        let missing: Vec<&str> = settings
            .rack_aware_tags
            .iter()
            .map(String::as_str)
            .filter(is_missing)
            .collect();
        if heartbeat.knows_missing_client_tags && !missing.is_empty() {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
                 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            statuses.push(status(MISSING_CLIENT_TAGS, detail));
        }

        statuses
    }
}

/// Checks that the topology has the tasks that a member reports. Their number is only known once it is ready.
///
/// Unlike Kafka, this accepts the tasks that the member was given. It has to revoke them if a topic was created again
/// with fewer partitions, and an error would end it.
fn validate_tasks(
    reported: Option<&TasksTuple>,
    current: &CurrentAssignment,
    topology: &ConfiguredTopology,
) -> Result<(), GroupError> {
    if !topology.is_ready() {
        return Ok(());
    }

    let reported = reported.into_iter().flat_map(TasksTuple::all);
    for TaskId {
        subtopology,
        partition,
    } in reported.filter(|task| !current.holds(task))
    {
        let message = match topology.task_count(subtopology) {
            Some(count) if (0..count).contains(partition) => continue,
            Some(count) => format!(
                "Task {partition} for subtopology {subtopology} is invalid. Number of tasks for this subtopology: {count}"
            ),
            None => format!("Subtopology {subtopology} does not exist in the topology."),
        };
        return Err(GroupError::new(ErrorCode::InvalidRequest, message));
    }

    Ok(())
}

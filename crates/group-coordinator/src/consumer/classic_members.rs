//! Members of a consumer group that use JoinGroup, SyncGroup and Heartbeat. Each join is one step of their
//! reconciliation, and their generation is their member epoch. There is no leader and no join phase.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{HeartbeatRequest, JoinGroupResponse, SyncGroupResponse};
use dohle_protocol::records::group::consumer_group_member_metadata_value::ClassicProtocol;

use super::consumer_protocol;
use super::draft::ConsumerDraft;
use super::reconciliation::MemberState;
use super::records::Member;
use crate::classic::group::CONSUMER_PROTOCOL_TYPE;
use crate::classic::join::{Join, join_error};
use crate::classic::member::Protocol;
use crate::classic::sync::Sync;
use crate::context::GroupEffects;
use crate::modern::group::ModernGroup as _;
use crate::modern::offsets::CommittingGroup as _;
use crate::modern::sessions::RebalanceStep;

/// Handles a JoinGroup for a consumer group with members.
pub(crate) fn join(
    mut draft: ConsumerDraft<'_>,
    join: &Join,
    effects: &mut GroupEffects,
) -> Result<JoinGroupResponse, ErrorCode> {
    draft.visible = join.visible.clone();

    let protocol = draft.check_join(join)?;
    let is_new = join.member_id.is_empty();
    let id = if is_new {
        join.new_member_id()
    } else {
        join.member_id.as_str().into()
    };

    let mut replaced_modern = None;
    match &join.instance_id {
        None if is_new && join.requires_known_member_id => {
            return Ok(join_error(&id, ErrorCode::MemberIdRequired));
        }
        None => {}
        Some(instance_id) if !is_new => {
            draft.group.find_member(&id, Some(instance_id))?;
        }
        Some(instance_id) => {
            if let Some(holder) = draft.group.static_member(instance_id).cloned() {
                if !draft.group.is_classic(&holder) {
                    replaced_modern = Some(Arc::clone(&holder));
                }
                draft.replace_member(&holder, &id);
            }
        }
    }

    let subscription = consumer_protocol::decode(&protocol.metadata)
        .ok_or(ErrorCode::InconsistentGroupProtocol)?;
    let reported = consumer_protocol::owned(&subscription, draft.cluster);
    let member = consumer_protocol::classic_member(
        draft.member(&id),
        subscription,
        &join.protocols,
        join.session_timeout_ms,
    );
    let member = Member {
        instance_id: join.instance_id.clone().or(member.instance_id),
        client_id: join.client_id.clone(),
        client_host: join.client_host.clone(),
        rebalance_timeout_ms: join.rebalance_timeout_ms,
        ..member
    };
    draft.put_member(&id, member)?;
    draft.refresh_metadata();
    draft.update_epoch();

    if let Some(gone) = replaced_modern
        && draft.may_downgrade()
    {
        if !draft.group.needs_target() {
            draft.reconcile(&id, Some(&reported));
        }
        draft.downgrade(&gone, effects);
    } else {
        draft.update_target(&mut effects.memory);
        draft.reconcile(&id, Some(&reported));
        // Each join has the whole timeout for its sync.
        draft.restart_session(&id, None, effects);
        draft.restart_session(&id, Some(RebalanceStep::Sync), effects);
    }

    let response = JoinGroupResponse {
        generation_id: draft.group.current_assignment(&id).epoch,
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
        protocol_name: Some(protocol.name.clone()),
        member_id: id.as_ref().to_owned(),
        ..JoinGroupResponse::default()
    };

    draft.submit(effects);
    Ok(response)
}

/// Handles a SyncGroup for a consumer group.
pub(crate) fn sync(
    mut draft: ConsumerDraft<'_>,
    sync: Sync,
    effects: &mut GroupEffects,
) -> Result<SyncGroupResponse, ErrorCode> {
    let (id, protocol) = draft.classic_sender(
        &sync.member_id,
        sync.instance_id.as_deref(),
        sync.generation_id,
    )?;

    if sync
        .protocol_type
        .as_ref()
        .is_some_and(|asked| asked != CONSUMER_PROTOCOL_TYPE)
        || sync
            .protocol_name
            .as_ref()
            .is_some_and(|asked| *asked != protocol.name)
    {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }

    let current = draft.group.current_assignment(&id);
    // A member that has to revoke partitions learns which from this response.
    if current.epoch < draft.group.assignment_epoch()
        && current.state != MemberState::UnrevokedPartitions
    {
        draft.restart_session(&id, Some(RebalanceStep::Join), effects);
        return Err(ErrorCode::RebalanceInProgress);
    }

    let assignment = consumer_protocol::encode_assignment(
        current.assigned.keys(),
        &protocol.metadata,
        draft.cluster,
    );

    draft.restart_session(
        &id,
        draft
            .pending_step(&id)
            .filter(|step| *step != RebalanceStep::Sync),
        effects,
    );

    let Sync {
        protocol_type,
        protocol_name,
        ..
    } = sync;

    Ok(SyncGroupResponse {
        protocol_type,
        protocol_name,
        assignment,
        ..SyncGroupResponse::default()
    })
}

/// Handles a Heartbeat for a consumer group.
pub(crate) fn heartbeat(
    mut draft: ConsumerDraft<'_>,
    request: &HeartbeatRequest,
    effects: &mut GroupEffects,
) -> Result<(), ErrorCode> {
    let (id, _) = draft.classic_sender(
        &request.member_id,
        request.group_instance_id.as_deref(),
        request.generation_id,
    )?;

    // No other request would advance a group that the migration policy keeps from becoming a classic one.
    if !draft.group.has_modern_members() {
        draft.refresh_metadata();
        draft.update_epoch();
        draft.update_target(&mut effects.memory);
    }

    let group = &draft.group;
    let current = draft.group.current_assignment(&id);
    let can_move = current.epoch < group.assignment_epoch()
        || match current.state {
            MemberState::Stable => false,
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => group
                .missing(&id)
                .all(|partition| group.owner(partition).is_none()),
        };

    draft.restart_session(
        &id,
        draft
            .pending_step(&id)
            .or(can_move.then_some(RebalanceStep::Join)),
        effects,
    );
    draft.submit(effects);

    if can_move {
        Err(ErrorCode::RebalanceInProgress)
    } else {
        Ok(())
    }
}

impl ConsumerDraft<'_> {
    /// Checks that a classic member may join, and returns the protocol that it prefers.
    fn check_join<'j>(&self, join: &'j Join) -> Result<&'j Protocol, ErrorCode> {
        if !self.config.migration.upgrades && !self.config.migration.downgrades {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        self.check_group_size(&join.member_id, join.instance_id.as_deref())?;

        // The members need a common protocol once the group is a classic one again.
        let is_common = |it: &Protocol| {
            self.group.classic_protocols.of(&it.name) == self.group.classic_member_count
        };
        let fits =
            join.protocol_type == CONSUMER_PROTOCOL_TYPE && join.protocols.iter().any(is_common);
        if !fits {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        join.protocols
            .first()
            .ok_or(ErrorCode::InconsistentGroupProtocol)
    }

    /// Finds a classic member, and the protocol that it prefers.
    fn classic_sender(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation_id: i32,
    ) -> Result<(Arc<str>, &ClassicProtocol), ErrorCode> {
        let id = self.group.find_member(member_id, instance_id)?;
        let classic = self.group.members[id].classic_member_metadata.as_ref();
        let protocol = classic
            .and_then(|it| it.supported_protocols.first())
            .ok_or(ErrorCode::UnknownMemberId)?;

        if self.group.current_assignment(id).epoch != generation_id {
            return Err(ErrorCode::IllegalGeneration);
        }

        Ok((Arc::clone(id), protocol))
    }

    fn pending_step(&self, id: &str) -> Option<RebalanceStep> {
        self.session(id)?.pending_step.map(|(step, _)| step)
    }
}

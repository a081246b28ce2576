//! Conversions between classic groups and consumer groups while their members keep reading.
//!
//! The records of such a conversion share one batch. A part of them would lose members, with the partitions that they
//! read.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::rebalances::RebalanceReason;
use dohle_protocol::records::embedded::ConsumerProtocolAssignment;
use dohle_protocol::records::group::group_metadata_value::MemberMetadata;

use super::consumer_protocol;
use super::draft::ConsumerDraft;
use super::reconciliation::{CurrentAssignment, INITIAL_ASSIGNMENT};
use super::records::{ConsumerRecord, Member};
use crate::classic::group::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, GroupState};
use crate::classic::member::{Member as ClassicMember, Protocol};
use crate::context::{Context, GroupEffects};
use crate::error::GroupError;
use crate::modern::epochs::{AssignmentEpoch, GroupEpoch};
use crate::modern::group::ModernGroup as _;
use crate::modern::partitions::Partitions;
use crate::rebalances::Cause;
use crate::records::GroupRecord;

/// Why a classic group cannot become a consumer group.
#[derive(Clone, Copy, Debug)]
enum UpgradeError {
    Disabled,
    OtherProtocol,
    TooLarge,
    MalformedProtocol,
    CustomAssignor,
}

impl fmt::Display for UpgradeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disabled => "online upgrade is disabled",
            Self::OtherProtocol => "the group does not use the consumer embedded protocol",
            Self::TooLarge => "the group size exceeds the consumer group maximum size",
            Self::MalformedProtocol => "the embedded consumer protocol is malformed",
            Self::CustomAssignor => {
                "an unsupported custom assignor is in use. Please refer to the documentation or switch to a default \
                 assignor before re-attempting the upgrade"
            }
        })
    }
}

impl ConsumerDraft<'_> {
    /// Fills a new consumer group with the members of the classic group that it replaces.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, with the obstacle.
    pub(super) fn upgrade(&mut self, classic: &ClassicGroup) -> Result<(), GroupError> {
        self.records.push(GroupRecord::Group {
            group_id: Arc::clone(&classic.id),
            value: None,
        });
        self.may_be_split = classic.members.is_empty();

        if classic.state == GroupState::Empty {
            return Ok(());
        }

        let converted = if !self.config.migration.upgrades {
            Err(UpgradeError::Disabled)
        } else if !classic.uses_consumer_protocol() {
            Err(UpgradeError::OtherProtocol)
        } else if classic.members.len() > self.config.consumer_group_size_max {
            Err(UpgradeError::TooLarge)
        } else {
            self.take_over_members(classic)
        };
        converted.map_err(|obstacle| {
            let message = format!(
                "Cannot upgrade classic group {} to consumer group because {obstacle}.",
                classic.id
            );
            GroupError::new(ErrorCode::GroupIdNotFound, message)
        })?;

        let number = classic.generation_id;
        let metadata_hash = self.metadata_hash();
        let rebalances = classic.rebalances.clone();
        self.write(ConsumerRecord::Epoch(Some(GroupEpoch {
            number,
            metadata_hash,
            rebalances,
        })));
        self.write(ConsumerRecord::TargetAssignmentMetadata(Some(
            AssignmentEpoch {
                number,
                timestamp_ms: 0,
            },
        )));

        // The assignments of an unfinished rebalance need not cover all partitions.
        if classic.state != GroupState::Stable {
            self.causes = vec![Cause::new(RebalanceReason::ProtocolChanged)];
        }

        tracing::info!(group_id = %classic.id, "converting a classic group to a consumer group");
        Ok(())
    }

    fn take_over_members(&mut self, classic: &ClassicGroup) -> Result<(), UpgradeError> {
        let epoch = classic.generation_id;
        let mut claims = Vec::new();
        for (id, old) in &classic.members {
            let assignment: ConsumerProtocolAssignment = if old.assignment.is_empty() {
                Default::default()
            } else {
                consumer_protocol::decode(&old.assignment).ok_or(UpgradeError::MalformedProtocol)?
            };
            if assignment
                .user_data
                .as_ref()
                .is_some_and(|data| !data.is_empty())
            {
                return Err(UpgradeError::CustomAssignor);
            }

            let chosen = old
                .protocols
                .iter()
                .find(|protocol| Some(&protocol.name) == classic.protocol_name.as_ref());
            let protocol = chosen
                .or(old.protocols.first())
                .ok_or(UpgradeError::MalformedProtocol)?;
            let subscription = consumer_protocol::decode(&protocol.metadata)
                .ok_or(UpgradeError::MalformedProtocol)?;
            claims.push((id, consumer_protocol::owned(&subscription, self.cluster)));

            let member = Member {
                instance_id: old.instance_id.clone(),
                client_id: old.client_id.clone(),
                client_host: old.client_host.clone(),
                rebalance_timeout_ms: old.rebalance_timeout_ms,
                ..consumer_protocol::classic_member(
                    self.member(id),
                    subscription,
                    &old.protocols,
                    old.session_timeout_ms,
                )
            };

            let target = self.unowned(consumer_protocol::assigned(&assignment, self.cluster));
            let assigned = target.iter().map(|partition| (*partition, epoch)).collect();
            self.write_member(
                id,
                member,
                target,
                CurrentAssignment {
                    epoch,
                    previous_epoch: epoch,
                    assigned,
                    ..INITIAL_ASSIGNMENT.clone()
                },
            );
        }

        // During a rebalance, a cooperative consumer may still read partitions that are in no assignment.
        for (id, claimed) in claims {
            let claimed = self.unowned(claimed);
            if !claimed.is_empty() {
                let mut current = self.group.current_assignment(id).clone();
                current
                    .assigned
                    .extend(claimed.into_iter().map(|partition| (partition, epoch)));
                self.write_current_assignment(id, current);
                self.causes = vec![Cause::new(RebalanceReason::ProtocolChanged)];
            }
        }

        Ok(())
    }

    fn unowned(&self, mut partitions: Partitions) -> Partitions {
        partitions.retain(|partition| self.group.owner(partition).is_none());
        partitions
    }

    /// Whether only classic members are left, and the settings let them have a classic group.
    pub(super) fn may_downgrade(&self) -> bool {
        self.config.migration.downgrades
            && !self.group.has_modern_members()
            && (1..=self.config.group_size_max).contains(&self.group.members.size())
    }

    /// Replaces the group by a classic one, after the member `gone` has left or was replaced.
    pub(super) fn downgrade(&mut self, gone: &str, effects: &mut GroupEffects) {
        let group = &*self.group;
        let mut classic = ClassicGroup::new(Arc::clone(&group.id), Some(self.now.wall_ms));
        classic.protocol_type = Some(CONSUMER_PROTOCOL_TYPE.to_owned());
        classic.rebalances = group.epoch.rebalances.clone();

        for (id, member) in &group.members {
            classic.add(self.as_classic(id, member));
        }

        classic.start_stable(group.epoch.number);

        let mut value = classic.to_value(|member| member.assignment.clone());
        let mut context = Context {
            config: self.config,
            cluster: self.cluster,
            now: self.now,
            effects,
        };
        classic.resume(&mut context);

        let has_target = |id: &Arc<str>| {
            let current = group.current_assignment(id);
            current.pending_revocation.is_empty() && current.assigned.keys().eq(group.target(id))
        };
        if !self.causes.is_empty() || group.needs_target() || !group.members.keys().all(has_target)
        {
            let mut causes = self.causes.clone();
            causes.push(Cause::new(RebalanceReason::ProtocolChanged));
            classic.prepare_rebalance(&mut context, causes);

            // The record cannot express a rebalance. With a member whose session expires at once, the next coordinator
            // starts one, too, and no partition stays without an owner.
            value.members.push(MemberMetadata {
                member_id: gone.to_owned(),
                group_instance_id: None,
                session_timeout: 0,
                assignment: Bytes::new(),
                ..value.members[0].clone()
            });
        }

        tracing::info!(group_id = %group.id, "converting a consumer group to a classic group");
        self.may_be_split = false;
        self.records.extend(GroupRecord::tombstones_of(group));
        self.records
            .push(GroupRecord::Downgrade(Box::new((classic, value))));
    }

    fn as_classic(&self, id: &Arc<str>, member: &Member) -> ClassicMember {
        let classic = member
            .classic_member_metadata
            .clone()
            .expect("only classic members are left");
        let subscription = classic
            .supported_protocols
            .first()
            .map(|first| first.metadata.clone())
            .unwrap_or_default();
        let protocols = classic.supported_protocols.into_iter();
        let held: Partitions = self
            .group
            .current_assignment(id)
            .partitions()
            .copied()
            .collect();

        ClassicMember {
            id: Arc::clone(id),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            protocols: protocols
                .map(|protocol| Protocol {
                    name: protocol.name,
                    metadata: protocol.metadata,
                })
                .collect(),
            assignment: consumer_protocol::encode_assignment(&held, &subscription, self.cluster),
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
            session: None,
        }
    }
}

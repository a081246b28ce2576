//! The steps of decisions about a streams group: changes of members, the topology, a new target assignment, and
//! reconciliation.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_coordinator_runtime::Allowance;
use dohle_protocol::ErrorCode;
use dohle_protocol::rebalances::RebalanceReason;

use super::assignor::{self, AssignorMember};
use super::group::StreamsGroup;
use super::reconciliation::{CurrentAssignment, ReconciliationInput};
use super::records::{GroupMetadata, Member, StreamsRecord};
use super::tasks::{TaskId, TasksTuple};
use super::topology::{ConfiguredTopology, Topology};
use super::transient_state::{Configuration, TransientState};
use crate::config::StreamsSettings;
use crate::context::GroupEffects;
use crate::error::GroupError;
use crate::modern::draft::Draft;
use crate::modern::epochs::JOIN_EPOCH;
use crate::modern::group::ModernGroup as _;
use crate::modern::sessions::RebalanceStep;
use crate::rebalances::Cause;

/// The names under which a group stores the settings for its assignor.
const STANDBY_REPLICAS: &str = "num.standby.replicas";
const RACK_AWARE_TAGS: &str = "rack.aware.assignment.tags";

/// The draft of a decision about a streams group.
pub(super) type StreamsDraft<'a> = Draft<'a, StreamsGroup>;

impl StreamsDraft<'_> {
    /// Adds or changes a member. As in Kafka, any change of a dynamic member starts a rebalance. For a static member,
    /// only those do that an assignor can see, so that it may come back at another address.
    pub(super) fn put_member(&mut self, id: &Arc<str>, member: Member) {
        let former = self.group.members.get(id);
        let reason = match former.map(|former| &**former) {
            None => Some(RebalanceReason::Joined),
            Some(former) if *former == member => return,
            Some(former) => {
                let is_same_for_assignors = (former.topology_epoch, &former.process_id)
                    == (member.topology_epoch, &member.process_id)
                    && (&former.rack_id, &former.client_tags)
                        == (&member.rack_id, &member.client_tags);
                (member.instance_id.is_none() || !is_same_for_assignors)
                    .then_some(RebalanceReason::MetadataChanged)
            }
        };

        self.write(StreamsRecord::Member(
            Arc::clone(id),
            Some(Arc::new(member)),
        ));
        self.causes
            .extend(reason.map(|reason| self.group.cause_of(reason, id)));
    }

    /// Passes the place of a static member, with its tasks, on to its successor.
    pub(super) fn replace_member(&mut self, former: &Arc<str>, successor: &Arc<str>) {
        if successor != former && self.group.has_member(successor) {
            self.causes.push(
                self.group
                    .cause_of(RebalanceReason::StaticMemberReplaced, successor),
            );
            self.erase_member(successor);
        }

        let member = Arc::clone(&self.group.members[former]);
        let target = self.group.target(former).clone();
        let current = CurrentAssignment {
            epoch: JOIN_EPOCH,
            previous_epoch: JOIN_EPOCH,
            ..self.group.current_assignment(former).clone()
        };

        self.erase_member(former);
        self.write(StreamsRecord::Member(Arc::clone(successor), Some(member)));
        self.write(StreamsGroup::target_record(Arc::clone(successor), target));
        self.write_current_assignment(successor, current);
    }

    pub(super) fn write_current_assignment(&mut self, id: &Arc<str>, current: CurrentAssignment) {
        self.write(StreamsRecord::CurrentAssignment(
            Arc::clone(id),
            Some(Arc::new(current)),
        ));
    }

    /// Stores the topology of the first member, and compares that of each later one. Returns the group's topology.
    ///
    /// # Errors
    /// `INVALID_REQUEST` for another topology, unless its epoch is older.
    pub(super) fn accept_topology(
        &mut self,
        sent: Option<Arc<Topology>>,
    ) -> Result<Arc<Topology>, GroupError> {
        match (self.group.topology.clone(), sent) {
            (Some(known), Some(sent)) if sent.epoch() >= known.epoch() && sent != known => {
                Err(GroupError::new(
                    ErrorCode::InvalidRequest,
                    "Topology updates are not supported yet.",
                ))
            }
            (Some(known), _) => Ok(known),
            (None, Some(sent)) => {
                self.write(StreamsRecord::Topology(Some(Arc::clone(&sent))));
                Ok(sent)
            }
            // Only a damaged log has members without a topology. The member sends its own when it joins again.
            (None, None) => Err(GroupError::new(
                ErrorCode::FencedMemberEpoch,
                "The group has no topology.",
            )),
        }
    }

    /// Configures the topology for the cluster's topics, unless the `known` result is still valid. If these have
    /// changed, the group needs a new epoch.
    ///
    /// # Errors
    /// `STREAMS_INVALID_TOPOLOGY`.
    pub(super) fn configure(
        &mut self,
        topology: Arc<Topology>,
        known: Option<&Configuration>,
    ) -> Result<Configuration, GroupError> {
        self.refresh_metadata_with(|_, _| false);

        let metadata_hash = self.metadata_hash();
        let is_valid = |it: &&Configuration| {
            it.metadata_hash == metadata_hash && Arc::ptr_eq(&it.topology, &topology)
        };
        match known.filter(is_valid) {
            Some(known) => Ok(known.clone()),
            None => Ok(Configuration {
                configured: Arc::new(topology.configure(self.cluster)?),
                topology,
                metadata_hash,
            }),
        }
    }

    /// Starts one new group epoch for all changes so far, and for those of the topics and of the settings.
    pub(super) fn update_metadata(
        &mut self,
        configuration: &Configuration,
        settings: &StreamsSettings,
    ) {
        let validated_topology_epoch = configuration
            .configured
            .is_ready()
            .then(|| configuration.topology.epoch());
        let mut assignment_configs = BTreeMap::from([(
            STANDBY_REPLICAS.to_owned(),
            settings.standby_replicas.to_string(),
        )]);
        if !settings.rack_aware_tags.is_empty() {
            assignment_configs.insert(
                RACK_AWARE_TAGS.to_owned(),
                settings.rack_aware_tags.join(","),
            );
        }

        let stored = &self.group.metadata;
        let has_other_topics = stored.epoch.metadata_hash != configuration.metadata_hash
            || stored.validated_topology_epoch != validated_topology_epoch;

        if self.causes.is_empty() && has_other_topics {
            self.causes.push(Cause::new(RebalanceReason::TopicsChanged));
        } else if self.causes.is_empty() && stored.assignment_configs != assignment_configs {
            self.causes
                .push(Cause::new(RebalanceReason::SettingsChanged));
        }

        self.update_epoch_with(|group, mut epoch| {
            // A topic may have appeared since the topology was configured.
            epoch.metadata_hash = configuration.metadata_hash;
            let description_epochs = group.metadata.description_epochs;
            let metadata = GroupMetadata {
                epoch,
                validated_topology_epoch,
                assignment_configs,
                description_epochs,
            };
            StreamsRecord::Metadata(Some(Arc::new(metadata)))
        });
    }

    /// Computes a new target if one is due, and if there is memory for it.
    pub(super) fn update_target(
        &mut self,
        topology: &ConfiguredTopology,
        state: &TransientState,
        memory: &mut Allowance,
    ) {
        if !self.is_target_due() {
            return;
        }

        let group = StreamsGroup::clone(&self.group);
        let stored_replicas = group.metadata.assignment_configs.get(STANDBY_REPLICAS);
        let standby_replicas = stored_replicas
            .and_then(|count| count.parse().ok())
            .unwrap_or(0);

        let processes = group
            .members
            .values()
            .map(|member| member.process_id.as_str());
        if !self.admit_target(memory, |_| {
            assignor::task_count(processes, topology, standby_replicas)
        }) {
            return;
        }

        let members = group.members.iter().map(|(id, member)| AssignorMember {
            process_id: &member.process_id,
            current: &group.current_assignment(id).assigned,
            offsets: &state.offsets_of(id).offsets,
        });
        let targets = assignor::assign(&members.collect::<Vec<_>>(), topology, standby_replicas);
        let missing = assignor::missing_standbys(&targets, topology, standby_replicas);
        if missing > 0 {
            tracing::warn!(group_id = %group.id, standby_replicas, missing, "too few instances for the standby replicas");
        }

        self.write_target(group.members.keys().zip(targets));
        tracing::info!(
            group_id = %group.id,
            group_epoch = group.epoch().number,
            members = group.members.size(),
            assignor = assignor::NAME,
            reason = group.epoch().rebalances.latest().map(|(reason, _)| reason),
            "computed a target assignment"
        );
    }

    /// Moves a member towards its target. Returns whether its tasks have changed.
    pub(super) fn reconcile(&mut self, id: &Arc<str>, reported: Option<&TasksTuple>) -> bool {
        let group = &*self.group;
        let current = group.current_assignment(id);
        let process_of = |id: &Arc<str>| group.members.get(id).map(|member| &member.process_id);
        let others = |task: &TaskId| group.holders(task).filter(move |holder| *holder != id);
        let is_active_elsewhere = |task: &TaskId| {
            others(task).any(|other| {
                group
                    .current_assignment(other)
                    .active_since
                    .contains_key(task)
            })
        };

        let is_held_in_process =
            |task: &TaskId| others(task).any(|other| process_of(other) == process_of(id));
        let input = ReconciliationInput {
            target_epoch: group.assignment_epoch(),
            target: group.target(id),
            reported,
            is_active_elsewhere: &is_active_elsewhere,
            is_held_in_process: &is_held_in_process,
        };

        let Some(next) = current.reconcile(&input) else {
            return false;
        };

        let mut activated = next.assigned.active.difference(&current.assigned.active);
        assert!(
            !activated.any(is_active_elsewhere),
            "a task is active in one member"
        );

        let has_changed = next.assigned != current.assigned;
        self.write_current_assignment(id, next);
        has_changed
    }

    /// Starts a member's session again, and its rebalance timeout if it has begun to revoke tasks.
    pub(super) fn restart_session(&mut self, id: &Arc<str>, effects: &mut GroupEffects) {
        let step = self
            .group
            .has_pending_revocation(id)
            .then_some(RebalanceStep::Revoke);
        self.restart_session_with(id, self.settings.session_timeout, step, effects);
    }
}

//! What the coordinator knows of a streams group besides its records. As in Kafka, a new coordinator starts without it.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_coordinator_runtime::footprint::tree_bytes;
use tokio::time::Instant;

use super::group::StreamsGroup;
use super::tasks::{TaskOffsets, offsets_bytes};
use super::topology::{ConfiguredTopology, Topology};
use crate::footprint::{TASK_BYTES, optional_texts_bytes};

static NO_OFFSETS: ReportedOffsets = ReportedOffsets {
    offsets: TaskOffsets::new(),
    end_offsets: TaskOffsets::new(),
};

/// A configured topology, and what it was derived from.
#[derive(Clone, Debug)]
pub(super) struct Configuration {
    pub(super) topology: Arc<Topology>,
    /// The hash of the topology's topics.
    pub(super) metadata_hash: i64,
    pub(super) configured: Arc<ConfiguredTopology>,
}

/// How far a member's local state has got, as it has last reported.
#[derive(Debug, Default)]
pub(super) struct ReportedOffsets {
    pub(super) offsets: TaskOffsets,
    pub(super) end_offsets: TaskOffsets,
}

/// The state of one group that is not in the log. It lasts as long as the group has sessions.
#[derive(Debug, Default)]
pub(super) struct TransientState {
    /// The result of the last heartbeat, which the next one uses if nothing has changed.
    pub(super) configuration: Option<Configuration>,
    /// When the initial rebalance delay ends, if it is running.
    pub(super) initial_delay_end: Option<Instant>,
    /// The first member that has asked all others to stop.
    pub(super) shutdown_requester: Option<String>,
    /// A number that grows when an endpoint or its tasks change.
    pub(super) endpoint_epoch: i32,
    /// The offsets that each member has reported, by member id.
    pub(super) reported_offsets: BTreeMap<Arc<str>, ReportedOffsets>,
}

impl TransientState {
    /// Stores the configuration of the latest heartbeat.
    pub(super) fn set_configuration(&mut self, configuration: Configuration, group: &StreamsGroup) {
        // If a topic grows that is not the largest input of its subtopology, the same tasks stand for more partitions.
        let is_replaced = |former: &Configuration| {
            let former = &former.configured;
            !Arc::ptr_eq(former, &configuration.configured)
                && former.is_ready()
                && configuration.configured.is_ready()
        };
        if self.configuration.as_ref().is_some_and(is_replaced) && group.has_endpoints() {
            self.endpoints_changed();
        }

        self.configuration = Some(configuration);
    }

    pub(super) fn offsets_of(&self, member_id: &str) -> &ReportedOffsets {
        self.reported_offsets.get(member_id).unwrap_or(&NO_OFFSETS)
    }

    /// Stores what a heartbeat has reported. `None` stands for no change.
    pub(super) fn report_offsets(
        &mut self,
        member_id: &Arc<str>,
        offsets: Option<TaskOffsets>,
        end_offsets: Option<TaskOffsets>,
    ) {
        if let Some(offsets) = offsets {
            self.reported_offsets
                .entry(Arc::clone(member_id))
                .or_default()
                .offsets = offsets;
        }

        if let Some(end_offsets) = end_offsets {
            self.reported_offsets
                .entry(Arc::clone(member_id))
                .or_default()
                .end_offsets = end_offsets;
        }
    }

    pub(super) fn request_shutdown(&mut self, group_id: &str, member_id: &str) {
        if self.shutdown_requester.is_none() {
            tracing::info!(
                group_id,
                member_id,
                "a member has requested the shutdown of its application"
            );
            self.shutdown_requester = Some(member_id.to_owned());
        }
    }

    pub(super) fn endpoints_changed(&mut self) {
        // Members start with -1, so the epoch never becomes negative.
        self.endpoint_epoch = self.endpoint_epoch.checked_add(1).unwrap_or(0);
    }

    /// An estimate of the heap memory of the state, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        let configuration_bytes = self.configuration.as_ref().map_or(0, |it| {
            // The memory that the first member has taken for the tasks stays reserved until the delay ends.
            let awaits_tasks = self.initial_delay_end.is_some() && it.configured.is_ready();
            let awaited_tasks = if awaits_tasks {
                it.configured.total_task_count()
            } else {
                0
            };
            it.topology.configured_bytes() + awaited_tasks * TASK_BYTES
        });

        let offsets = self
            .reported_offsets
            .values()
            .map(|it| offsets_bytes(&it.offsets) + offsets_bytes(&it.end_offsets));

        configuration_bytes
            + optional_texts_bytes([&self.shutdown_requester])
            + tree_bytes::<Arc<str>, ReportedOffsets>(self.reported_offsets.len())
            + offsets.sum::<usize>()
    }
}

//! The operations on a share partition: how the coordinator on this broker does each, and how it travels between
//! brokers.

use dohle_model::LeaderEpoch;
use dohle_protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
    initialize_share_group_state_request, read_share_group_state_request,
    read_share_group_state_response, read_share_group_state_summary_request,
    read_share_group_state_summary_response, write_share_group_state_request,
};
use dohle_share_coordinator::{
    InitialState, ShareCoordinator, SharePartitionKey, ShareState, StateBatch, StateFuture,
    StateSummary, StateUpdate, UNINITIALIZED_START_OFFSET,
};

use super::messages::StateRequest;

/// An operation as a partition of its request.
type PartitionData<O> = <<O as StateOperation>::Request as StateRequest>::PartitionData;
/// The output of an operation as a partition of its response.
type PartitionResult<O> = <<O as StateOperation>::Request as StateRequest>::PartitionResult;

/// An operation on one share partition. The conversions leave the index of the partition to [`StateRequest`].
pub(crate) trait StateOperation: Clone + Send + Sync + 'static {
    type Request: StateRequest;
    type Output: Send + 'static;

    /// Starts the operation on this broker.
    fn start(
        self,
        coordinator: &ShareCoordinator,
        key: SharePartitionKey,
    ) -> StateFuture<Self::Output>;
    /// The output if no state is stored at all.
    fn output_without_state() -> Self::Output;

    fn into_data(self) -> PartitionData<Self>;
    fn from_data(data: PartitionData<Self>) -> Self;
    fn output_to_result(output: Self::Output) -> PartitionResult<Self>;
    fn result_to_output(result: PartitionResult<Self>) -> Self::Output;
}

/// Converts state batches to a type with the same fields. Each message has a type of its own.
macro_rules! converted {
    ($batches:expr, $($target:ident)::+) => {
        $batches
            .into_iter()
            .map(|batch| $($target)::+ {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            })
            .collect()
    };
}

/// The functions of an operation whose output is only its success.
macro_rules! no_output {
    () => {
        type Output = ();

        fn output_without_state() {}

        fn output_to_result((): ()) -> PartitionResult<Self> {
            PartitionResult::<Self>::default()
        }

        fn result_to_output(_: PartitionResult<Self>) {}
    };
}

/// Reads the state for a leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateRead {
    leader_epoch: LeaderEpoch,
    /// Whether the epoch of the offsets is asked for. Kafka's brokers do not ask for it, and so get exactly Kafka's
    /// response.
    wants_offsets_epoch: bool,
}

impl StateRead {
    pub(crate) fn new(leader_epoch: LeaderEpoch) -> Self {
        Self {
            leader_epoch,
            wants_offsets_epoch: true,
        }
    }
}

/// Deletes the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateDeletion;

/// Reads the summary of the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SummaryRead {
    /// Whether the epoch of the offsets is asked for, as in a [`StateRead`].
    pub(crate) wants_offsets_epoch: bool,
}

impl StateOperation for InitialState {
    type Request = InitializeShareGroupStateRequest;
    no_output!();

    fn start(self, coordinator: &ShareCoordinator, key: SharePartitionKey) -> StateFuture<()> {
        coordinator.initialize(key, self)
    }

    fn into_data(self) -> PartitionData<Self> {
        initialize_share_group_state_request::PartitionData {
            state_epoch: self.state_epoch,
            start_offset: self.start_offset,
            offsets_epoch: self.offsets_epoch.map_or(-1, |epoch| epoch.0),
            ..Default::default()
        }
    }

    fn from_data(data: PartitionData<Self>) -> Self {
        Self {
            state_epoch: data.state_epoch,
            start_offset: data.start_offset,
            offsets_epoch: (data.offsets_epoch >= 0).then_some(LeaderEpoch(data.offsets_epoch)),
        }
    }
}

impl StateOperation for StateRead {
    type Request = ReadShareGroupStateRequest;
    type Output = ShareState;

    fn start(
        self,
        coordinator: &ShareCoordinator,
        key: SharePartitionKey,
    ) -> StateFuture<ShareState> {
        let read = coordinator.read(key, self.leader_epoch);

        if self.wants_offsets_epoch {
            read
        } else {
            read.map_output(|it| ShareState {
                offsets_epoch: None,
                ..it
            })
        }
    }

    fn output_without_state() -> ShareState {
        ShareState {
            start_offset: UNINITIALIZED_START_OFFSET,
            ..ShareState::default()
        }
    }

    fn into_data(self) -> PartitionData<Self> {
        let Self {
            leader_epoch: LeaderEpoch(leader_epoch),
            wants_offsets_epoch,
        } = self;

        read_share_group_state_request::PartitionData {
            leader_epoch,
            wants_offsets_epoch,
            ..Default::default()
        }
    }

    fn from_data(data: PartitionData<Self>) -> Self {
        Self {
            leader_epoch: LeaderEpoch(data.leader_epoch),
            wants_offsets_epoch: data.wants_offsets_epoch,
        }
    }

    fn output_to_result(state: ShareState) -> PartitionResult<Self> {
        read_share_group_state_response::PartitionResult {
            state_epoch: state.state_epoch,
            start_offset: state.start_offset,
            state_batches: converted!(
                state.state_batches,
                read_share_group_state_response::StateBatch
            ),
            offsets_epoch: state.offsets_epoch.map_or(-1, |epoch| epoch.0),
            ..Default::default()
        }
    }

    fn result_to_output(result: PartitionResult<Self>) -> ShareState {
        ShareState {
            state_epoch: result.state_epoch,
            start_offset: result.start_offset,
            state_batches: converted!(result.state_batches, StateBatch),
            offsets_epoch: (result.offsets_epoch >= 0).then_some(LeaderEpoch(result.offsets_epoch)),
        }
    }
}

impl StateOperation for StateUpdate {
    type Request = WriteShareGroupStateRequest;
    no_output!();

    fn start(self, coordinator: &ShareCoordinator, key: SharePartitionKey) -> StateFuture<()> {
        coordinator.write(key, self)
    }

    fn into_data(self) -> PartitionData<Self> {
        write_share_group_state_request::PartitionData {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch.0,
            is_epoch_current: self.is_epoch_current,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            state_batches: converted!(
                self.state_batches,
                write_share_group_state_request::StateBatch
            ),
            ..Default::default()
        }
    }

    fn from_data(data: PartitionData<Self>) -> Self {
        Self {
            state_epoch: data.state_epoch,
            leader_epoch: LeaderEpoch(data.leader_epoch),
            is_epoch_current: data.is_epoch_current,
            start_offset: data.start_offset,
            delivery_complete_count: data.delivery_complete_count,
            state_batches: converted!(data.state_batches, StateBatch),
        }
    }
}

impl StateOperation for StateDeletion {
    type Request = DeleteShareGroupStateRequest;
    no_output!();

    fn start(self, coordinator: &ShareCoordinator, key: SharePartitionKey) -> StateFuture<()> {
        coordinator.delete(key)
    }

    fn into_data(self) -> PartitionData<Self> {
        PartitionData::<Self>::default()
    }

    fn from_data(_: PartitionData<Self>) -> Self {
        Self
    }
}

impl StateOperation for SummaryRead {
    type Request = ReadShareGroupStateSummaryRequest;
    type Output = StateSummary;

    fn start(
        self,
        coordinator: &ShareCoordinator,
        key: SharePartitionKey,
    ) -> StateFuture<StateSummary> {
        let read = coordinator.read_summary(key);

        if self.wants_offsets_epoch {
            read
        } else {
            read.map_output(|it| StateSummary {
                offsets_epoch: None,
                ..it
            })
        }
    }

    fn output_without_state() -> StateSummary {
        StateSummary::UNINITIALIZED
    }

    fn into_data(self) -> PartitionData<Self> {
        let Self {
            wants_offsets_epoch,
        } = self;
        read_share_group_state_summary_request::PartitionData {
            wants_offsets_epoch,
            ..Default::default()
        }
    }

    // Kafka ignores the leader epoch of this request, too.
    fn from_data(data: PartitionData<Self>) -> Self {
        Self {
            wants_offsets_epoch: data.wants_offsets_epoch,
        }
    }

    fn output_to_result(summary: StateSummary) -> PartitionResult<Self> {
        read_share_group_state_summary_response::PartitionResult {
            state_epoch: summary.state_epoch,
            leader_epoch: summary.leader_epoch.0,
            start_offset: summary.start_offset,
            delivery_complete_count: summary.delivery_complete_count,
            offsets_epoch: summary.offsets_epoch.map_or(-1, |epoch| epoch.0),
            ..Default::default()
        }
    }

    fn result_to_output(result: PartitionResult<Self>) -> StateSummary {
        StateSummary {
            state_epoch: result.state_epoch,
            leader_epoch: LeaderEpoch(result.leader_epoch),
            start_offset: result.start_offset,
            delivery_complete_count: result.delivery_complete_count,
            offsets_epoch: (result.offsets_epoch >= 0).then_some(LeaderEpoch(result.offsets_epoch)),
        }
    }
}

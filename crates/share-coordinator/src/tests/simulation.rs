//! Operations from a seed, while appends fail, commits are late, the log is pruned and other coordinators take over.
//!
//! The model knows nothing of records. It keeps all states that a share partition may have: an operation whose
//! coordinator has failed may or may not have taken effect. Every answer must fit one of these states, and rules out
//! the others.

use dohle_coordinator_runtime::LogAccessError;
use dohle_model::LeaderEpoch;
use dohle_protocol::ErrorCode;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::batches::{OffsetStates, any_batches};
use super::broker::{Broker, INTERVAL, key, pass, settle};
use crate::{InitialState, ShareState, StateUpdate};

const SHARE_PARTITIONS: usize = 3;

#[derive(Clone, Debug)]
enum Operation {
    Initialize(InitialState),
    Read(LeaderEpoch),
    Write(StateUpdate),
    Delete,
}

#[derive(Clone, Debug)]
enum Step {
    /// Operations that arrive together, each with its share partition.
    Operate(Vec<(usize, Operation)>),
    FailNextAppend,
    HoldCommits,
    Commit,
    PassInterval,
    TakeOver,
}

/// The state that was read, if any, or the error.
type Answer = Result<Option<ShareState>, ErrorCode>;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Model {
    state_epoch: i32,
    /// The highest epoch that has read this state. It fences lower ones.
    leader_epoch: LeaderEpoch,
    /// The highest epoch that has read this state or an earlier one. It fences lower ones until its record is pruned.
    former_leader_epoch: LeaderEpoch,
    start_offset: i64,
    offsets: OffsetStates,
}

/// All answers that an operation may get in a state, each with the state after it.
fn outcomes(state: Option<&Model>, operation: &Operation) -> Vec<(Answer, Option<Model>)> {
    let refused = |code| (Err(code), state.cloned());
    let (model, leader_epoch) = match (state, operation) {
        (_, Operation::Delete) => return vec![(Ok(None), None)],
        (Some(model), Operation::Initialize(initial))
            if initial.state_epoch < model.state_epoch =>
        {
            return vec![refused(ErrorCode::FencedStateEpoch)];
        }
        (_, Operation::Initialize(initial)) => {
            let model = Model {
                state_epoch: initial.state_epoch,
                leader_epoch: LeaderEpoch(0),
                former_leader_epoch: state
                    .map_or(LeaderEpoch(0), |model| model.former_leader_epoch),
                start_offset: initial.start_offset,
                offsets: OffsetStates::default(),
            };

            return vec![(Ok(None), Some(model))];
        }
        (None, _) => return vec![refused(ErrorCode::InvalidRequest)],
        (
            Some(model),
            Operation::Read(leader_epoch) | Operation::Write(StateUpdate { leader_epoch, .. }),
        ) => (model, *leader_epoch),
    };

    let mut outcomes = Vec::new();

    if leader_epoch < model.former_leader_epoch {
        outcomes.push(refused(ErrorCode::FencedLeaderEpoch));
    }

    if leader_epoch < model.leader_epoch {
        return outcomes;
    }

    let mut next = model.clone();
    outcomes.push(match operation {
        Operation::Write(update) if update.state_epoch < model.state_epoch => {
            refused(ErrorCode::FencedStateEpoch)
        }
        Operation::Write(update)
            if update
                .state_batches
                .iter()
                .any(|it| it.last_offset < it.first_offset) =>
        {
            refused(ErrorCode::InvalidRequest)
        }
        Operation::Write(update) => {
            next.start_offset = model.start_offset.max(update.start_offset);
            next.offsets
                .update(&update.state_batches, next.start_offset);
            (Ok(None), Some(next))
        }
        _ => {
            next.leader_epoch = leader_epoch;
            next.former_leader_epoch = model.former_leader_epoch.max(leader_epoch);

            let state_epoch = model.state_epoch;
            let start_offset = model.start_offset;
            let state_batches = model.offsets.batches();
            (
                Ok(Some(ShareState {
                    state_epoch,
                    start_offset,
                    state_batches,
                    offsets_epoch: None,
                })),
                Some(next),
            )
        }
    });

    outcomes
}

/// Checks the answers for one share partition, in the order of their operations.
fn check(history: Vec<(Operation, Answer)>) {
    let mut possible: Vec<Option<Model>> = vec![None];
    for (number, (operation, answer)) in history.iter().enumerate() {
        let is_unknown = matches!(
            answer,
            Err(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
        );
        let mut next = if is_unknown {
            possible.clone()
        } else {
            Vec::new()
        };

        for (expected, state) in possible
            .iter()
            .flat_map(|state| outcomes(state.as_ref(), operation))
        {
            if (is_unknown || expected == *answer) && !next.contains(&state) {
                next.push(state);
            }
        }

        assert!(
            !next.is_empty(),
            "the last answer of {:#?} fits none of {possible:?}",
            &history[..=number]
        );

        possible = next;
    }
}

fn start(broker: &Broker, index: usize, operation: Operation) -> BoxFuture<'static, Answer> {
    let coordinator = &broker.coordinator;
    let key = key(i32::try_from(index).unwrap());
    let done = match operation {
        Operation::Read(epoch) => {
            let as_with_kafka = |state| {
                Some(ShareState {
                    offsets_epoch: None,
                    ..state
                })
            };

            return coordinator
                .read(key, epoch)
                .map(move |it| it.map(as_with_kafka).map_err(|error| error.code))
                .boxed();
        }
        Operation::Initialize(initial) => coordinator.initialize(key, initial),
        Operation::Write(update) => coordinator.write(key, update),
        Operation::Delete => coordinator.delete(key),
    };

    done.map(|it| it.map(|()| None).map_err(|error| error.code))
        .boxed()
}

async fn run(updates_per_snapshot: usize, steps: Vec<Step>) {
    let mut broker = Broker::start(updates_per_snapshot).await;
    let mut started = Vec::new();

    let all = |operation: Operation| {
        Step::Operate(
            (0..SHARE_PARTITIONS)
                .map(|index| (index, operation.clone()))
                .collect(),
        )
    };

    let first = all(Operation::Initialize(InitialState {
        state_epoch: 1,
        start_offset: 0,
        offsets_epoch: None,
    }));

    // At the end, the running coordinator and one that loads the log both show their states.
    let read = || all(Operation::Read(LeaderEpoch(100)));
    let last = [Step::Commit, read(), Step::TakeOver, read()];
    for step in [first].into_iter().chain(steps).chain(last) {
        match step {
            Step::Operate(operations) => {
                for (index, operation) in operations {
                    started.push((index, operation.clone(), start(&broker, index, operation)));
                }
            }
            Step::FailNextAppend => broker
                .logs
                .fail_next_append(LogAccessError::NotEnoughReplicas),
            Step::HoldCommits => broker.logs.set_commits_at_once(false),
            Step::Commit => {
                broker.logs.set_commits_at_once(true);
                broker.logs.commit_all();
            }
            Step::PassInterval => pass(INTERVAL).await,
            Step::TakeOver => broker.take_over().await,
        }

        settle().await;
    }

    let mut histories = vec![Vec::new(); SHARE_PARTITIONS];
    for (index, operation, answer) in started {
        histories[index].push((
            operation,
            answer.now_or_never().expect("every operation is answered"),
        ));
    }

    for history in histories {
        check(history);
    }
}

fn operation() -> impl Strategy<Value = Operation> {
    let update = (1..4, 1..5, -1_i64..25, any_batches()).prop_map(
        |(state_epoch, epoch, start_offset, state_batches)| StateUpdate {
            state_epoch,
            leader_epoch: LeaderEpoch(epoch),
            is_epoch_current: false,
            start_offset,
            delivery_complete_count: 0,
            state_batches,
        },
    );

    let initial = (0..3, -1_i64..10).prop_map(|(state_epoch, start_offset)| InitialState {
        state_epoch,
        start_offset,
        offsets_epoch: None,
    });

    prop_oneof![
        12 => update.prop_map(Operation::Write),
        4 => (0..4).prop_map(|epoch| Operation::Read(LeaderEpoch(epoch))),
        2 => initial.prop_map(Operation::Initialize),
        1 => Just(Operation::Delete),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => prop::collection::vec((0..SHARE_PARTITIONS, operation()), 1..5).prop_map(Step::Operate),
        1 => Just(Step::FailNextAppend),
        1 => Just(Step::HoldCommits),
        3 => Just(Step::Commit),
        3 => Just(Step::PassInterval),
        2 => Just(Step::TakeOver),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn confirmed_changes_are_kept_and_fenced_ones_have_no_effect(
        updates_per_snapshot in 0_usize..5,
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(updates_per_snapshot, steps));
    }
}

//! The metrics of controllers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_metadata::dohle_state::Trigger;
use dohle_quorum::{ControllerHandle, ReplicaStatus};

use super::*;
use crate::outbound::replica_connections::ReplicaTraffic;

pub(super) fn controller(values: &mut Values, controller: &ControllerHandle) {
    let image = controller.image();
    values.set(&ACTIVE_CONTROLLER, controller.is_active());
    values.set(&GLOBAL_TOPICS, image.topic_count());

    let partitions = image.partition_counts();
    values.set(&GLOBAL_PARTITIONS, partitions.all);

    // Without an active controller, the metadata does not show that brokers have died.
    if controller.has_controller() {
        values.set(
            &ACTIVE_BROKERS,
            image.brokers().filter(|broker| !broker.fenced).count(),
        );
        values.set(
            &FENCED_BROKERS,
            image.brokers().filter(|broker| broker.fenced).count(),
        );
        values.set(&OFFLINE_PARTITIONS, partitions.leaderless);
    }

    values.set(&PREFERRED_IMBALANCE, partitions.imbalanced);

    let run = image.balance_run();
    values.by_label(
        &BALANCING,
        Trigger::ALL.map(|trigger| (trigger.name(), run.trigger == Some(trigger))),
    );

    values.by_label(
        &BALANCING_MOVES,
        [("copying", run.moves.len()), ("planned", run.planned)],
    );
    values.set(&LAST_APPLIED_OFFSET, image.metadata_offset());
    values.set(&RAFT_HIGH_WATERMARK, image.metadata_offset() + 1);
}

/// Adds the state of this controller's replica of the metadata log. `before` is its state `elapsed` ago.
pub(super) fn replica(
    values: &mut Values,
    now: &ReplicaStatus,
    elapsed: Duration,
    before: Option<&ReplicaStatus>,
) {
    values.by_label(&RAFT_STATE, [(now.state, 1)]);
    values.by_label(&RAFT_STATE_INFO, [(now.state, 1)]);
    values.set(&RAFT_LEADER, now.leader_id);
    values.set(&RAFT_VOTE, now.voted_for);
    values.set(&RAFT_EPOCH, now.epoch);
    values.set(&RAFT_LOG_END, now.log_end_offset);
    values.set(&UNCLEAN_ELECTIONS, now.decisions.unclean_elections);
    values.set(&ELIGIBLE_ELECTIONS, now.decisions.elections_of_eligible);

    let before = before.unwrap_or(now);
    let entries = (now.log_end_offset - before.log_end_offset).max(0);
    let commits = now.decisions.commits - before.decisions.commits;

    let per_second = |count: f64| {
        if elapsed.is_zero() {
            0.0
        } else {
            count / elapsed.as_secs_f64()
        }
    };

    // Every entry is either this controller's own, or received.
    values.set(&RAFT_APPEND_RATE, per_second(commits.number()));
    values.set(
        &RAFT_FETCH_RATE,
        per_second((entries.number() - commits.number()).max(0.0)),
    );

    let commit_time = now.decisions.commit_time - before.decisions.commit_time;
    values.set(
        &RAFT_COMMIT_LATENCY,
        1000.0 * commit_time.number() / commits.number(),
    );
}

pub(super) fn channel(values: &mut Values, traffic: &ReplicaTraffic) {
    values.set(
        &RAFT_BYTES_IN,
        traffic.received_bytes.load(Ordering::Relaxed),
    );
    values.set(&RAFT_BYTES_OUT, traffic.sent_bytes.load(Ordering::Relaxed));
    values.set(&RAFT_REQUESTS, traffic.requests.load(Ordering::Relaxed));
    values.set(&RAFT_RESPONSES, traffic.responses.load(Ordering::Relaxed));
}

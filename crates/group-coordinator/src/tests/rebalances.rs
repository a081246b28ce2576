//! The history of a classic group's rebalances.

use std::time::Duration;

use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::rebalances::RebalanceReason;

use super::machine::{GROUP, Machine, join_of, static_join, subscription};
use crate::RebalanceHistory;
use crate::classic::join::Join;
use crate::classic::member::Protocol;
use crate::inputs::GroupRequest;

/// Each rebalance in a line, oldest first: its epoch, and each cause with its member, timeout, topics and the client's
/// reason.
pub(super) fn lines(history: &RebalanceHistory) -> Vec<String> {
    let lines = history.describe(0).into_iter().rev().map(|rebalance| {
        let causes = rebalance.causes.into_iter().map(|cause| {
            let mut words = vec![format!(
                "{:?}",
                RebalanceReason::from_code(cause.reason).unwrap()
            )];
            words.extend(cause.member_id);
            if cause.timeout_ms >= 0 {
                words.push(format!("{}ms", cause.timeout_ms));
            }
            words.extend(cause.topic_names);
            words.extend(cause.client_reason);

            words.join(" ")
        });

        format!(
            "{}: {}",
            rebalance.epoch,
            causes.collect::<Vec<_>>().join(", ")
        )
    });

    lines.collect()
}

impl Machine {
    pub(super) fn history(&mut self) -> RebalanceHistory {
        self.reply_now(|responder| GroupRequest::Rebalances(GROUP.to_owned(), responder))
            .unwrap()
    }

    pub(super) fn latest_rebalance(&mut self) -> String {
        lines(&self.history()).pop().unwrap()
    }
}

#[test]
fn members_that_join_together_share_a_rebalance_which_ends_with_the_assignment() {
    let mut machine = Machine::new();
    machine.stable_group(&["1", "2"]);
    assert_eq!(
        lines(&machine.history()),
        ["1: Joined client-1, Joined client-2"]
    );

    let rebalance = machine.history().describe(0).remove(0);
    assert_eq!(
        (rebalance.started_at_ms, rebalance.duration_ms),
        (1_000_000, machine.now.wall_ms - 1_000_000)
    );
}

#[test]
fn a_member_that_leaves_is_named_with_its_client_and_its_reason() {
    let mut machine = Machine::prompt();
    machine.join(static_join("pod", "1"));
    machine.advance(Duration::ZERO);

    let group_instance_id = Some("pod".to_owned());
    let reason = Some("closing".to_owned());
    let members = vec![MemberIdentity {
        member_id: String::new(),
        group_instance_id,
        reason,
    }];
    machine
        .reply_now(|responder| GroupRequest::Leave {
            group_id: GROUP.to_owned(),
            members,
            responder,
        })
        .unwrap();

    assert_eq!(machine.latest_rebalance(), "2: Left pod-1 closing");

    let cause = machine.history().describe(0).remove(0).causes.remove(0);
    assert_eq!(
        (
            &*cause.client_id,
            &*cause.client_host,
            cause.instance_id.as_deref()
        ),
        ("client", "/127.0.0.1", Some("pod"))
    );
}

#[test]
fn a_silent_member_is_named_with_its_session_timeout() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    for _ in 0..2 {
        machine.heartbeat(&ids[0], 1);
        machine.advance(Duration::from_secs(6));
    }

    assert_eq!(
        machine.latest_rebalance(),
        "2: SessionExpired client-2 10000ms"
    );
}

#[test]
fn the_member_that_keeps_the_others_waiting_is_named_after_the_one_that_began() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let protocols = vec![Protocol {
        name: "range".to_owned(),
        metadata: subscription(&["other"]),
    }];
    machine.join(Join {
        protocols,
        ..join_of(&ids[1], "")
    });

    for _ in 0..12 {
        machine.heartbeat(&ids[0], 1);
        machine.advance(Duration::from_secs(5));
    }

    assert_eq!(
        machine.latest_rebalance(),
        "2: SubscriptionChanged client-2 other, MissedJoin client-1 60000ms"
    );
}

#[test]
fn a_leader_that_rejoins_is_named_with_what_has_happened_to_the_topics() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);
    machine
        .topics
        .0
        .lock()
        .unwrap()
        .insert("topic".to_owned(), None);

    machine.join(Join {
        reason: Some("new metadata".to_owned()),
        ..join_of(&ids[0], "")
    });
    assert_eq!(
        machine.latest_rebalance(),
        "2: LeaderRejoined client-1 new metadata, TopicsDeleted topic"
    );
}

#[test]
fn the_next_coordinator_starts_without_a_history() {
    let mut machine = Machine::new();
    machine.stable_group(&["1"]);
    assert_eq!(machine.replayed().history(), RebalanceHistory::default());
}

//! Group membership: joins, syncs, heartbeats, leaves and sessions.

use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::{CoordinatorError, Input};
use dohle_protocol::ErrorCode;

use super::machine::{GROUP, Machine, commit_of, join_of, static_join, subscription, sync_of};
use crate::classic::group::GroupState;
use crate::classic::join::Join;
use crate::classic::member::Protocol;
use crate::config::GroupCoordinatorConfig;
use crate::inputs::{GroupCompletion, GroupRequest};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn code(code: ErrorCode) -> i16 {
    code.code()
}

#[test]
fn new_member_must_rejoin_with_its_assigned_id() {
    let mut machine = Machine::new();
    let (id, join) = machine.join_dynamic("1");
    assert_eq!(id, "client-1");

    machine.advance(seconds(3));

    let response = machine.join_reply(join).unwrap();
    assert_eq!(
        (
            response.error_code,
            response.generation_id,
            response.leader.as_str()
        ),
        (0, 1, "client-1")
    );
    assert_eq!(response.protocol_name.as_deref(), Some("range"));
    assert_eq!(
        response.members.len(),
        1,
        "the leader receives the list of members"
    );
}

#[test]
fn waiting_for_absent_static_members_pauses_even_without_rebalance_timeout() {
    let mut machine = Machine::prompt();
    let hasty = machine.join(Join {
        rebalance_timeout_ms: 0,
        ..static_join("instance", "1")
    });

    let other = machine.join(Join {
        requires_known_member_id: false,
        ..join_of("", "2")
    });
    machine.advance(seconds(1));

    let ids = [hasty, other].map(|join| machine.join_reply(join).unwrap().member_id);
    machine.sync_all(&ids);
    machine.leave(&ids[1], None).unwrap();
    assert_eq!(machine.group().state, GroupState::PreparingRebalance);

    // No member has rejoined. The time must still advance.
    machine.advance(seconds(3));
    assert_eq!(machine.group().members.len(), 1);
}

#[test]
fn old_clients_join_in_one_step() {
    let mut machine = Machine::new();
    let join = machine.join(Join {
        requires_known_member_id: false,
        ..join_of("", "1")
    });
    machine.advance(seconds(3));
    assert_eq!(machine.join_reply(join).unwrap().member_id, "client-1");
}

#[test]
fn unknown_member_id_is_refused() {
    let mut machine = Machine::new();
    for existing in [false, true] {
        if existing {
            machine.stable_group(&["1"]);
        }

        let join = machine.join(join_of("stranger", ""));
        let response = machine.join_reply(join).unwrap();
        assert_eq!(
            (response.error_code, response.member_id.as_str()),
            (code(ErrorCode::UnknownMemberId), "stranger")
        );
    }
}

#[test]
fn initial_delay_is_extended_for_new_members_up_to_rebalance_timeout() {
    let mut machine = Machine::new();
    let short = |suffix: &str| Join {
        rebalance_timeout_ms: 8_000,
        requires_known_member_id: false,
        ..join_of("", suffix)
    };
    let first = machine.join(short("0"));

    for suffix in ["1", "2", "3"] {
        machine.advance(Duration::from_millis(2_500));
        machine.join(short(suffix));
    }

    // 7.5 s have passed: the delay was 3 s, then another 3 s, then the remaining 2 s.
    assert!(machine.join_reply(first).is_none());

    machine.advance(Duration::from_millis(500));

    let response = machine.join_reply(first).unwrap();
    assert_eq!((response.generation_id, response.members.len()), (1, 4));
}

#[test]
fn pending_members_keep_join_phase_open_until_their_session_expires() {
    let mut machine = Machine::prompt();
    let ids = machine.stable_group(&["1"]);
    machine.join(join_of("", "2"));

    let rejoin = machine.join(join_of(&ids[0], ""));
    machine.advance(seconds(9));
    assert!(
        machine.join_reply(rejoin).is_none(),
        "the group is waiting for client-2"
    );

    machine.advance(seconds(1));
    assert_eq!(machine.join_reply(rejoin).unwrap().generation_id, 2);
}

#[test]
fn members_that_do_not_rejoin_in_time_are_removed() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let rejoin = machine.join(join_of(&ids[0], ""));

    for _ in 0..12 {
        machine.advance(seconds(5));
        machine.heartbeat(&ids[1], 1);
    }

    let response = machine.join_reply(rejoin).unwrap();
    assert_eq!((response.generation_id, response.members.len()), (2, 1));
    assert_eq!(machine.heartbeat(&ids[1], 2), ErrorCode::UnknownMemberId);
}

#[test]
fn leader_remains_leader_when_it_rejoins() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2", "3"]);
    let leader = machine.group().leader.clone().unwrap();

    let joins: Vec<_> = ids
        .iter()
        .rev()
        .map(|id| {
            machine.join(Join {
                ..changed(join_of(id, ""))
            })
        })
        .collect();

    for join in joins {
        assert_eq!(machine.join_reply(join).unwrap().leader, leader.as_ref());
    }
}

/// The same join with a different subscription.
fn changed(join: Join) -> Join {
    Join {
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: subscription(&["topic", "other"]),
        }],
        ..join
    }
}

#[test]
fn members_vote_among_protocols_that_all_support() {
    let mut machine = Machine::new();

    let with = |suffix: &str, names: &[&str]| Join {
        requires_known_member_id: false,
        protocols: names
            .iter()
            .map(|name| Protocol {
                name: (*name).to_owned(),
                metadata: Bytes::new(),
            })
            .collect(),
        protocol_type: "connect".to_owned(),
        ..join_of("", suffix)
    };

    let first = machine.join(with("1", &["c", "a", "b"]));
    machine.join(with("2", &["b", "a"]));
    machine.join(with("3", &["b", "d", "a"]));

    let stranger = machine.join(with("4", &["d"]));
    assert_eq!(
        machine.join_reply(stranger).unwrap().error_code,
        code(ErrorCode::InconsistentGroupProtocol)
    );

    machine.advance(seconds(60));
    assert_eq!(
        machine.join_reply(first).unwrap().protocol_name.as_deref(),
        Some("b"),
        "not all members support c"
    );
}

#[test]
fn refusing_a_protocol_type_leaves_no_group_behind() {
    let mut machine = Machine::new();
    let join = machine.join(Join {
        protocols: Vec::new(),
        ..join_of("", "1")
    });
    assert_eq!(
        machine.join_reply(join).unwrap().error_code,
        code(ErrorCode::InconsistentGroupProtocol)
    );
    assert!(!machine.has_group());

    machine.stable_group(&["1"]);

    let join = machine.join(Join {
        protocol_type: "connect".to_owned(),
        ..join_of("", "2")
    });
    assert_eq!(
        machine.join_reply(join).unwrap().error_code,
        code(ErrorCode::InconsistentGroupProtocol)
    );
}

#[test]
fn full_group_refuses_new_members() {
    let mut machine = Machine::with(GroupCoordinatorConfig {
        group_size_max: 2,
        ..GroupCoordinatorConfig::default()
    });
    machine.stable_group(&["1", "2"]);

    let join = machine.join(join_of("", "3"));
    let response = machine.join_reply(join).unwrap();
    assert_eq!(
        (response.error_code, response.member_id.as_str()),
        (code(ErrorCode::GroupMaxSizeReached), "")
    );
}

#[test]
fn unchanged_follower_that_rejoins_gets_current_generation() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let follower = ids
        .iter()
        .find(|id| !machine.group().is_leader(id))
        .unwrap()
        .clone();
    let join = machine.join(join_of(&follower, ""));
    let response = machine.join_reply(join).unwrap();
    assert_eq!(
        (
            response.error_code,
            response.generation_id,
            response.members.len()
        ),
        (0, 1, 0)
    );
    assert_eq!(machine.group().state, GroupState::Stable);

    let join = machine.join(changed(join_of(&follower, "")));
    assert!(
        machine.join_reply(join).is_none(),
        "a changed subscription triggers a rebalance"
    );
    assert_eq!(machine.group().state, GroupState::PreparingRebalance);
}

#[test]
fn members_get_their_assignments_once_the_leader_submits_them() {
    let mut machine = Machine::new();
    let (first, _) = machine.join_dynamic("1");
    let (second, _) = machine.join_dynamic("2");
    machine.advance(seconds(6));

    let follower = machine.sync(&second, 1, &[]);
    assert!(machine.sync_reply(follower).is_none());

    let leader = machine.sync(&first, 1, std::slice::from_ref(&second));
    assert_eq!(
        machine.sync_reply(follower).unwrap().assignment,
        second.as_bytes()
    );

    let response = machine.sync_reply(leader).unwrap();
    assert_eq!(
        (response.error_code, response.assignment.len()),
        (0, 0),
        "the leader assigned nothing to itself"
    );
    assert_eq!(machine.group().state, GroupState::Stable);

    let again = machine.sync(&second, 1, &[]);
    assert_eq!(
        machine.sync_reply(again).unwrap().assignment,
        second.as_bytes()
    );
}

#[test]
fn invalid_syncs_are_refused() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let mut sync_error = |member_id: &str, generation_id: i32| {
        let ticket = machine.sync(member_id, generation_id, &[]);
        machine.sync_reply(ticket).unwrap().error_code
    };
    assert_eq!(sync_error("stranger", 1), code(ErrorCode::UnknownMemberId));
    assert_eq!(sync_error(&ids[0], 0), code(ErrorCode::IllegalGeneration));

    machine.join(changed(join_of(&ids[1], "")));

    let ticket = machine.sync(&ids[0], 1, &[]);
    assert_eq!(
        machine.sync_reply(ticket).unwrap().error_code,
        code(ErrorCode::RebalanceInProgress)
    );
}

#[test]
fn failure_to_store_assignment_fails_all_syncs_and_restarts_rebalance() {
    let mut machine = Machine::new();
    let (first, _) = machine.join_dynamic("1");
    let (second, _) = machine.join_dynamic("2");
    machine.advance(seconds(6));

    let follower = machine.sync(&second, 1, &[]);
    machine.append_result = Err(CoordinatorError::NotAvailable);
    machine.sync(&first, 1, std::slice::from_ref(&second));
    assert_eq!(
        machine.sync_reply(follower).unwrap().error_code,
        code(ErrorCode::CoordinatorNotAvailable)
    );
    assert_eq!(machine.group().state, GroupState::PreparingRebalance);
}

#[test]
fn rebalance_fails_waiting_syncs() {
    let mut machine = Machine::new();
    let (first, _) = machine.join_dynamic("1");
    let (second, _) = machine.join_dynamic("2");
    machine.advance(seconds(6));

    let follower = machine.sync(&second, 1, &[]);
    machine.join(changed(join_of(&first, "")));
    assert_eq!(
        machine.sync_reply(follower).unwrap().error_code,
        code(ErrorCode::RebalanceInProgress)
    );
}

#[test]
fn members_that_never_request_their_assignment_are_removed() {
    let mut machine = Machine::new();
    let (first, _) = machine.join_dynamic("1");
    let (second, _) = machine.join_dynamic("2");
    machine.advance(seconds(6));

    let leader = machine.sync(&first, 1, std::slice::from_ref(&first));
    assert_eq!(machine.sync_reply(leader).unwrap().error_code, 0);

    for _ in 0..12 {
        machine.advance(seconds(5));
        machine.heartbeat(&first, 1);
        machine.heartbeat(&second, 1);
    }

    assert_eq!(machine.group().state, GroupState::PreparingRebalance);
    assert!(machine.group().members.contains_key(first.as_str()));
    assert!(!machine.group().members.contains_key(second.as_str()));
}

#[test]
fn heartbeats_report_join_phase_but_not_pending_assignment() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    assert_eq!(machine.heartbeat(&ids[0], 1), ErrorCode::None);
    assert_eq!(machine.heartbeat(&ids[0], 0), ErrorCode::IllegalGeneration);
    assert_eq!(machine.heartbeat("stranger", 1), ErrorCode::UnknownMemberId);

    machine.join(changed(join_of(&ids[1], "")));
    assert_eq!(
        machine.heartbeat(&ids[0], 1),
        ErrorCode::RebalanceInProgress
    );

    machine.join(changed(join_of(&ids[0], "")));
    assert_eq!(machine.group().state, GroupState::CompletingRebalance);
    assert_eq!(machine.heartbeat(&ids[0], 2), ErrorCode::None);
}

#[test]
fn sessions_of_silent_members_expire() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2", "3"]);
    machine.advance(seconds(3));

    for _ in 0..10 {
        machine.advance(seconds(4));

        let generation_id = machine.group().generation_id;
        assert_ne!(
            machine.heartbeat(&ids[0], generation_id),
            ErrorCode::UnknownMemberId
        );

        let _ = machine.commit(commit_of(&ids[1], generation_id, "topic", 1));
    }

    assert!(
        machine.group().members.contains_key(ids[0].as_str()),
        "it sent heartbeats"
    );
    assert!(
        machine.group().members.contains_key(ids[1].as_str()),
        "it committed"
    );
    assert!(
        !machine.group().members.contains_key(ids[2].as_str()),
        "it was silent"
    );
}

#[test]
fn members_awaiting_a_response_need_no_heartbeats() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let waiting = machine.join(changed(join_of(&ids[0], "")));

    for _ in 0..10 {
        machine.advance(seconds(5));
        machine.heartbeat(&ids[1], 1);
    }

    assert!(machine.join_reply(waiting).is_none());
    assert_eq!(machine.group().members.len(), 2);
}

#[test]
fn new_members_that_wait_too_long_are_considered_dead() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);

    // Members may take an hour to rejoin.
    let mut join = changed(join_of(&ids[0], ""));
    join.rebalance_timeout_ms = 3_600_000;
    machine.join(join);
    machine.sync(&ids[0], 2, &ids);

    let (id, waiting) = machine.join_dynamic("2");

    for _ in 0..59 {
        machine.advance(seconds(5));
        machine.heartbeat(&ids[0], 2);
    }

    assert!(machine.join_reply(waiting).is_none());

    machine.advance(seconds(5));
    assert_eq!(
        machine.join_reply(waiting).unwrap().error_code,
        code(ErrorCode::UnknownMemberId)
    );
    assert!(!machine.group().members.contains_key(id.as_str()));
}

#[test]
fn empty_generation_is_logged_when_last_member_leaves() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);
    assert_eq!(machine.leave(&ids[0], None), Ok(0));

    let group = machine.group();
    assert_eq!(
        (group.state, group.generation_id, &group.protocol_name),
        (GroupState::Empty, 2, &None)
    );

    let loaded = machine.replayed();
    assert_eq!(
        (loaded.group().state, loaded.group().generation_id),
        (GroupState::Empty, 2)
    );
    assert_eq!(loaded.group().protocol_type.as_deref(), Some("consumer"));
    assert_eq!(
        machine.leave(&ids[0], None),
        Ok(code(ErrorCode::UnknownMemberId))
    );
}

#[test]
fn join_phase_ends_when_last_missing_member_leaves() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let waiting = machine.join(changed(join_of(&ids[0], "")));
    machine.leave(&ids[1], None).unwrap();
    assert_eq!(machine.join_reply(waiting).unwrap().generation_id, 2);
}

#[test]
fn leaving_a_nonexistent_group_is_an_error() {
    assert_eq!(
        Machine::new().leave("anyone", None),
        Err(ErrorCode::UnknownMemberId)
    );
}

/// Forms a stable group of the static members "a" and "b", with "a" as its leader.
fn static_group(machine: &mut Machine) -> Vec<String> {
    let joins = [
        machine.join(static_join("a", "1")),
        machine.join(static_join("b", "1")),
    ];
    machine.advance(seconds(10));

    let ids: Vec<String> = joins
        .iter()
        .map(|join| machine.join_reply(*join).unwrap().member_id)
        .collect();
    machine.sync_all(&ids);

    ids
}

#[test]
fn static_member_returns_without_rebalance() {
    let mut machine = Machine::new();
    let ids = static_group(&mut machine);
    let back = machine.join(static_join("b", "2"));
    let response = machine.join_reply(back).unwrap();
    assert_eq!(
        (
            response.error_code,
            response.generation_id,
            response.skip_assignment
        ),
        (0, 1, false)
    );
    assert_eq!(response.member_id, "b-2");
    assert_eq!(machine.group().state, GroupState::Stable);

    let sync = machine.sync("b-2", 1, &[]);
    assert_eq!(
        machine.sync_reply(sync).unwrap().assignment,
        ids[1].as_bytes(),
        "it keeps its assignment"
    );
    assert!(
        machine.replayed().group().members.contains_key("b-2"),
        "its new id is in the log"
    );
}

#[test]
fn returning_static_leader_skips_assignment() {
    let mut machine = Machine::new();
    static_group(&mut machine);

    let back = machine.join(static_join("a", "2"));
    let response = machine.join_reply(back).unwrap();
    assert_eq!(
        (
            response.leader.as_str(),
            response.skip_assignment,
            response.members.len()
        ),
        ("a-2", true, 2)
    );

    let older = machine.join(Join {
        supports_skipping_assignment: false,
        ..static_join("a", "3")
    });
    let response = machine.join_reply(older).unwrap();
    assert_eq!(
        (response.leader.as_str(), response.members.len()),
        ("a-2", 0),
        "it must not consider itself the leader"
    );
}

#[test]
fn replaced_static_member_is_fenced() {
    let mut machine = Machine::new();
    static_group(&mut machine);
    machine.join(static_join("b", "2"));

    let join = machine.join(Join {
        member_id: "b-1".to_owned(),
        ..static_join("b", "")
    });
    assert_eq!(
        machine.join_reply(join).unwrap().error_code,
        code(ErrorCode::FencedInstanceId)
    );
    assert_eq!(
        machine.leave("b-1", Some("b")),
        Ok(code(ErrorCode::FencedInstanceId))
    );

    let mut commit = commit_of("b-1", 1, "topic", 1);
    commit.instance_id = Some("b".to_owned());
    assert_eq!(machine.commit(commit), Err(ErrorCode::FencedInstanceId));
}

#[test]
fn operator_removes_static_member_by_instance_id() {
    let mut machine = Machine::new();
    static_group(&mut machine);
    assert_eq!(
        machine.leave("", Some("stranger")),
        Ok(code(ErrorCode::UnknownMemberId))
    );
    assert_eq!(machine.leave("", Some("b")), Ok(0));
    assert_eq!(machine.group().state, GroupState::PreparingRebalance);
}

#[test]
fn static_member_returning_before_assignment_triggers_rebalance() {
    let mut machine = Machine::new();
    let joins = [
        machine.join(static_join("a", "1")),
        machine.join(static_join("b", "1")),
    ];

    machine.advance(seconds(10));
    assert!(
        joins
            .into_iter()
            .all(|join| machine.join_reply(join).is_some())
    );

    let back = machine.join(static_join("b", "2"));
    assert!(machine.join_reply(back).is_none());
    assert_eq!(machine.group().state, GroupState::PreparingRebalance);
}

/// A later coordinator learns only from the log, and a slow follower delays only what the log must have.
#[test]
fn only_what_is_in_the_log_waits_for_it() {
    let mut machine = Machine::new();
    let join = |join: Join| |responder| GroupRequest::Join(Box::new(join), responder);
    let commit = |commit| |responder| GroupRequest::Commit(commit, responder);
    assert!(
        !machine.waits_for_log(join(join_of("", "1"))),
        "the member must learn its id, although the same decision creates the group"
    );

    let ids = machine.stable_group(&["2"]);
    assert!(!machine.waits_for_log(|responder| GroupRequest::Sync(
        Box::new(sync_of(&ids[0], 1, &[])),
        responder
    )));
    assert!(machine.waits_for_log(commit(commit_of(&ids[0], 1, "topic", 5))));
    assert!(!machine.waits_for_log(commit(commit_of(&ids[0], 0, "topic", 5))));

    let mut machine = Machine::new();
    static_group(&mut machine);
    assert!(
        machine.waits_for_log(join(static_join("b", "2"))),
        "the log has the new id"
    );

    let fenced = Join {
        member_id: "b-1".to_owned(),
        ..static_join("b", "")
    };
    assert!(
        machine.waits_for_log(join(fenced)),
        "the former client ends for good"
    );
}

#[test]
fn late_assignment_of_an_earlier_group_with_the_same_id_is_ignored() {
    let mut machine = Machine::new();
    let (id, join) = machine.join_dynamic("2");
    machine.advance(seconds(3));

    let generation_id = machine.join_reply(join).unwrap().generation_id;
    let leader = "client-1".to_owned();
    let assignments = [("client-1".into(), Bytes::from("old"))].into();
    let assigned = GroupCompletion::Assigned {
        group_id: GROUP.into(),
        generation_id,
        leader,
        assignments,
    };

    machine.decide(Input::Completed(assigned, Ok(())));
    assert_eq!(machine.group().state, GroupState::CompletingRebalance);
    assert_eq!(
        machine.sync_all(std::slice::from_ref(&id))[0].assignment,
        id.as_bytes()
    );
}

#[test]
fn replacement_of_static_member_is_undone_if_it_cannot_be_stored() {
    let mut machine = Machine::new();
    let ids = static_group(&mut machine);
    machine.append_result = Err(CoordinatorError::NotAvailable);
    machine.join(static_join("a", "2"));
    machine.append_result = Ok(());
    assert!(machine.group().is_leader(&ids[0]));
    assert_eq!(machine.heartbeat(&ids[0], 1), ErrorCode::None);
    assert_eq!(machine.group().members.len(), 2);
}

#[test]
fn static_members_stay_in_group_after_missing_a_join_phase() {
    let mut machine = Machine::new();
    let ids = static_group(&mut machine);
    let waiting = machine.join(Join {
        member_id: ids[0].clone(),
        ..changed(static_join("a", ""))
    });

    for _ in 0..12 {
        machine.advance(seconds(5));
        machine.heartbeat(&ids[1], 1);
    }

    assert_eq!(machine.join_reply(waiting).unwrap().members.len(), 2);
}

#[test]
fn loaded_group_continues_with_restarted_sessions() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let mut loaded = machine.replayed();
    assert_eq!(loaded.group().state, GroupState::Stable);
    assert_eq!(loaded.heartbeat(&ids[0], 1), ErrorCode::None);

    let sync = loaded.sync(&ids[1], 1, &[]);
    assert_eq!(
        loaded.sync_reply(sync).unwrap().assignment,
        ids[1].as_bytes()
    );

    loaded.advance(seconds(9));
    assert_eq!(loaded.heartbeat(&ids[0], 1), ErrorCode::None);

    loaded.advance(seconds(1));
    assert_eq!(
        loaded.group().members.len(),
        1,
        "the other member was silent"
    );
}

#[test]
fn oversized_group_rebalances_after_loading() {
    let mut machine = Machine::new();
    machine.stable_group(&["1", "2", "3"]);
    machine.shard.config_mut().group_size_max = 2;
    assert_eq!(
        machine.replayed().group().state,
        GroupState::PreparingRebalance
    );
}

#[test]
fn groups_are_described_and_listed() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);

    let mut describe = |id: &str, reports_missing_group| {
        machine.reply_now(|responder| GroupRequest::Describe {
            group_id: id.to_owned(),
            reports_missing_group,
            responder,
        })
    };

    let group = describe(GROUP, true);
    assert_eq!(
        (group.group_state.as_str(), group.protocol_data.as_str()),
        ("Stable", "range")
    );
    assert_eq!(group.members[0].member_assignment, ids[0].as_bytes());
    assert_eq!(group.members[0].client_host, "/127.0.0.1");
    assert_eq!(
        describe("none", true).error_code,
        code(ErrorCode::GroupIdNotFound)
    );

    let missing = describe("none", false);
    assert_eq!(
        (missing.error_code, missing.group_state.as_str()),
        (0, "Dead")
    );

    let mut list = |states: &[&str], types: &[&str]| {
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        machine
            .reply_now(|responder| GroupRequest::List {
                states: own(states),
                types: own(types),
                responder,
            })
            .len()
    };

    assert_eq!(
        [
            list(&[], &[]),
            list(&["sTaBLE"], &[]),
            list(&["Empty"], &[])
        ],
        [1, 1, 0]
    );
    assert_eq!([list(&[], &["Classic"]), list(&[], &["consumer"])], [1, 0]);
}

//! Rules that depend on time, on a failing log, or on a change of the coordinator.

use dohle_coordinator_runtime::CoordinatorError;

use super::*;
use crate::classic::group::GroupState;
use crate::tests::machine::{commit_of, join_of};

#[test]
fn an_old_epoch_commits_only_partitions_that_the_member_has_kept() {
    let (mut machine, mut first) = group_of_one();
    let mut second = Client::new("second");
    machine.settle(&mut [&mut first, &mut second]);

    let commit = |machine: &mut Machine, epoch, partition| {
        let mut commit = commit_of("first", epoch, "topic", 5);
        commit.topics[0].partitions[0].partition = partition;
        machine.commit(commit).err()
    };

    let stale = Some(ErrorCode::StaleMemberEpoch);
    assert_eq!(
        [(2, 0), (2, 3), (4, 0)].map(|(epoch, number)| commit(&mut machine, epoch, number)),
        [None, stale, stale]
    );

    second.leave(&mut machine, -1).unwrap();
    machine.settle(&mut [&mut first]);
    machine = machine.replayed();
    assert_eq!(
        [(2, 0), (3, 3), (4, 3)].map(|(epoch, number)| commit(&mut machine, epoch, number)),
        [None, stale, None]
    );
}

#[test]
fn a_member_that_keeps_revoked_partitions_is_removed_after_its_rebalance_timeout() {
    let (mut machine, first) = group_of_one();
    let mut second = Client::new("second");
    for _ in 0..20 {
        second.beat(&mut machine).unwrap();
        machine.send(first.heartbeat()).unwrap();
        assert!(second.held.is_empty());
        machine.advance(SECOND);
    }

    assert_eq!(
        machine.send(first.heartbeat()).err(),
        Some(ErrorCode::UnknownMemberId)
    );

    second.beat(&mut machine).unwrap();
    assert_eq!(second.held.len(), 4);
    assert_eq!(
        machine.reply_now(GroupRequest::Summarize)[0]
            .last_rebalance
            .unwrap()
            .0,
        "a member did not release its partitions"
    );
}

#[test]
fn plain_heartbeats_keep_a_member_alive_and_bring_it_every_change() {
    let (mut machine, mut first) = group_of_one();
    let mut beat = |machine: &mut Machine| {
        machine.advance(5 * SECOND);
        first
            .receive(machine.send(first.plain_heartbeat()))
            .unwrap();

        let found = (first.epoch, first.held.len(), first.interval_ms);
        first.beat(machine).unwrap();
        first.beat(machine).unwrap();
        found
    };

    assert_eq!(beat(&mut machine), (2, 4, 5000));

    machine.set_topics(&[("topic", TOPIC_ID, 6)]);
    assert_eq!(beat(&mut machine), (3, 6, 5000));

    let mut second = Client::new("second");
    second.beat(&mut machine).unwrap();
    assert_eq!(beat(&mut machine), (3, 3, 5000));

    second.leave(&mut machine, -1).unwrap();
    assert_eq!(beat(&mut machine), (5, 6, 5000));

    for _ in 0..20 {
        machine.advance(5 * SECOND);
        machine.send(first.plain_heartbeat()).unwrap();
    }

    let stale = Client {
        epoch: 1,
        is_known: true,
        ..Client::new("first")
    };
    assert_eq!(
        machine.send(stale.plain_heartbeat()).err(),
        Some(ErrorCode::FencedMemberEpoch)
    );

    machine.advance(45 * SECOND);
    assert_eq!(
        machine.send(first.plain_heartbeat()).err(),
        Some(ErrorCode::UnknownMemberId)
    );
}

#[test]
fn an_expiry_is_repeated_until_the_log_takes_it_and_leaves_nothing_behind() {
    let (mut machine, _) = group_of_one();
    machine.append_result = Err(CoordinatorError::NotAvailable);
    assert!(Client::new("unlucky").beat(&mut machine).is_err());

    machine.advance(50 * SECOND);
    assert_eq!(machine.consumers().members.size(), 1);

    machine.append_result = Ok(());
    machine.advance(SECOND);
    assert_eq!(machine.consumers().state(), "Empty");

    machine.advance(600 * SECOND);
    assert!(
        !machine.has_group()
            && !machine.replayed().has_group()
            && !machine.shard.consumer_groups().has_sessions()
    );
}

#[test]
fn a_static_member_keeps_its_partitions_for_its_successor() {
    let of_instance = |id| Client {
        instance_id: Some("instance".to_owned()),
        ..Client::new(id)
    };
    let (mut machine, mut first) = group_of_one();
    let mut former = of_instance("former");
    let mut successor = of_instance("successor");

    // The response to its first join is lost.
    machine.send(former.heartbeat()).unwrap();
    machine.settle(&mut [&mut first, &mut former]);
    assert_eq!(
        successor.beat(&mut machine),
        Err(ErrorCode::UnreleasedInstanceId)
    );

    former.leave(&mut machine, -2).unwrap();
    successor.beat(&mut machine).unwrap();
    assert_eq!((successor.epoch, successor.numbers()), (3, vec![2, 3]));
    assert_eq!(
        former.leave(&mut machine, -1),
        Err(ErrorCode::FencedInstanceId)
    );
}

#[test]
fn a_regular_expression_matches_new_topics_that_the_client_may_see() {
    let mut machine = Machine::with_topic();
    let visible = TopicFilter::new(|name| name != "top-secret");
    let mut client = Client {
        topics: Vec::new(),
        pattern: "top.*".to_owned(),
        visible,
        ..Client::new("first")
    };

    client.beat(&mut machine).unwrap();
    assert_eq!(client.held.len(), 4);

    machine.set_topics(&[
        ("topic", TOPIC_ID, 4),
        ("top-secret", Uuid([9; 16]), 7),
        ("top", OTHER_ID, 1),
    ]);
    machine.settle(&mut [&mut client]);
    assert_eq!((client.epoch, client.held.len()), (3, 5));
}

#[test]
fn the_rebalance_of_a_downgrade_survives_a_change_of_the_coordinator() {
    let (mut machine, mut first) = group_of_one();
    let (classic, _) = machine.join_dynamic("classic");
    first.leave(&mut machine, -1).unwrap();

    for mut machine in [machine.replayed(), machine] {
        machine.advance(Duration::ZERO);
        assert_eq!(
            (machine.group().state, machine.group().members.len()),
            (GroupState::PreparingRebalance, 1)
        );
        assert_eq!(
            machine.heartbeat(&classic, 3),
            ErrorCode::RebalanceInProgress
        );
    }
}

#[test]
fn classic_members_take_over_all_partitions_even_if_the_group_may_not_be_downgraded() {
    let (mut machine, mut first) = group_of_one();
    machine.shard.config_mut().migration.downgrades = false;

    let (classic, _) = machine.join_dynamic("classic");
    first.leave(&mut machine, -1).unwrap();
    machine.join(join_of(&classic, ""));
    machine.advance(SECOND);
    assert_eq!(
        machine.heartbeat(&classic, 3),
        ErrorCode::RebalanceInProgress
    );

    machine.join(join_of(&classic, ""));

    assert_eq!(
        machine
            .consumers()
            .current_assignment(&classic)
            .assigned
            .len(),
        4
    );
}

#[test]
fn another_preferred_assignor_starts_an_epoch() {
    let (mut machine, mut first) = group_of_one();
    for (assignor, epoch) in [("uniform", 2), ("range", 3)] {
        first.assignor = Some(assignor.to_owned());
        first.is_known = false;
        first.beat(&mut machine).unwrap();
        assert_eq!(first.epoch, epoch);
    }

    assert_eq!(machine.latest_rebalance(), "3: AssignorChanged first");
}

#[test]
fn an_emptied_group_has_its_target_and_does_not_delay_the_next_one() {
    let mut machine = Machine::with_topic();
    let mut first = Client::new("first");
    first.beat(&mut machine).unwrap();
    first.leave(&mut machine, -1).unwrap();
    assert_eq!(machine.consumers().assignment_epoch(), 3);

    first.beat(&mut machine).unwrap();
    assert_eq!((first.epoch, first.held.len()), (4, 4));
}

#[test]
fn a_static_member_returns_to_a_full_group() {
    let of_instance = |id| Client {
        instance_id: Some("instance".to_owned()),
        ..Client::new(id)
    };
    let mut machine = Machine::with_topic();
    let mut former = of_instance("former");

    machine.shard.config_mut().consumer_group_size_max = 1;
    former.beat(&mut machine).unwrap();
    former.leave(&mut machine, -2).unwrap();
    assert_eq!(
        Client::new("other").beat(&mut machine),
        Err(ErrorCode::GroupMaxSizeReached)
    );
    assert_eq!(of_instance("successor").beat(&mut machine), Ok(()));
}

#[test]
fn a_classic_member_with_a_malformed_subscription_is_refused() {
    let (mut machine, _) = group_of_one();
    let mut join = join_of("classic", "");
    join.protocols[0].metadata.truncate(3);

    let ticket = machine.join(join);
    assert_eq!(
        machine.join_reply(ticket).unwrap().error_code,
        ErrorCode::InconsistentGroupProtocol.code()
    );
}

#[test]
fn only_growth_waits_for_memory() {
    let mut machine = Machine::with_topic();
    let mut first = Client::new("first");
    let mut second = Client::new("second");
    machine.use_memory(100);
    assert_eq!(
        first.beat(&mut machine),
        Err(ErrorCode::CoordinatorLoadInProgress)
    );
    assert!(!machine.has_group());

    machine.use_memory(99);
    first.beat(&mut machine).unwrap();
    machine.use_memory(125);
    assert_eq!(
        second.beat(&mut machine),
        Err(ErrorCode::CoordinatorLoadInProgress)
    );

    machine.use_memory(124);
    second.beat(&mut machine).unwrap();

    machine.use_memory(200);
    first.is_known = false;
    machine.settle(&mut [&mut first, &mut second]);
    assert_eq!((first.held.len(), second.held.len()), (2, 2));

    machine.set_topics(&[("topic", TOPIC_ID, 4), ("other", OTHER_ID, 4)]);
    first.topics = vec!["other".to_owned()];
    first.is_known = false;
    assert_eq!(
        first.beat(&mut machine),
        Err(ErrorCode::CoordinatorLoadInProgress)
    );

    first.leave(&mut machine, -1).unwrap();
}

#[test]
fn the_partitions_of_a_new_topic_wait_for_memory() {
    let mut machine = Machine::with_topic();
    let mut first = Client::new("first");
    first.pattern = "other.*".to_owned();
    machine.settle(&mut [&mut first]);
    machine.use_memory(124);
    machine.set_topics(&[("topic", TOPIC_ID, 4), ("other", OTHER_ID, 6000)]);

    for _ in 0..15 {
        machine.advance(SECOND);
        first.beat(&mut machine).unwrap();
    }

    assert_eq!(
        (machine.consumers().state(), first.held.len()),
        ("Assigning", 4)
    );

    machine.use_memory(123);
    machine.settle(&mut [&mut first]);
    assert_eq!(first.held.len(), 6004);
}

#[test]
fn the_partitions_of_a_former_member_are_assigned_without_any_memory() {
    let (mut machine, mut first) = group_of_one();
    let mut second = Client::new("second");
    machine.settle(&mut [&mut first, &mut second]);
    machine.use_memory(200);
    second.leave(&mut machine, -1).unwrap();
    machine.settle(&mut [&mut first]);
    assert_eq!(first.held.len(), 4);
}

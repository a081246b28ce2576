//! Classic groups and offsets on a node that is short of memory.

use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::{Coordinator as _, TransactionalProducer};
use dohle_protocol::ErrorCode;
use dohle_protocol::transactions::TransactionCheck;

use super::machine::{GROUP, Machine, commit_of, join_of, static_join, subscription};
use crate::classic::join::Join;
use crate::inputs::GroupRequest;
use crate::offsets::commit::{Commit, CommitPartition};

const REFUSED: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

fn error_of_join(machine: &mut Machine, join: Join) -> Option<i16> {
    let ticket = machine.join(join);
    machine
        .join_reply(ticket)
        .map(|response| response.error_code)
}

fn with_metadata(mut commit: Commit, length: usize) -> Commit {
    commit.topics[0].partitions[0].metadata = "m".repeat(length);
    commit
}

#[test]
fn new_group_waits_for_memory() {
    let mut machine = Machine::prompt();
    machine.use_memory(100);
    assert_eq!(
        error_of_join(&mut machine, join_of("", "a")),
        Some(REFUSED.code())
    );
    assert_eq!(
        machine.commit(commit_of("", -1, "topic", 1)),
        Ok(vec![(0, 0, REFUSED)])
    );
    assert_eq!(
        (
            machine.has_group(),
            machine.log.len(),
            machine.shard.memory_bytes()
        ),
        (false, 0, 0)
    );

    machine.use_memory(99);
    machine.stable_group(&["a"]);
}

#[test]
fn existing_group_takes_members_within_its_reserve() {
    let mut machine = Machine::prompt();
    let ids = machine.stable_group(&["a"]);
    machine.use_memory(125);
    assert_eq!(
        error_of_join(&mut machine, join_of("", "b")),
        Some(REFUSED.code())
    );
    assert!(machine.group().pending_joins.is_empty());

    machine.use_memory(124);
    assert_eq!(machine.leave(&ids[0], None), Ok(0));

    machine.stable_group(&["b"]);
}

#[test]
fn members_go_on_without_any_memory_unless_they_grow() {
    let mut machine = Machine::prompt();
    let ids = machine.stable_group(&["a"]);
    assert_eq!(
        machine.commit(commit_of(&ids[0], 1, "topic", 1)),
        Ok(vec![])
    );

    let bytes = machine.shard.memory_bytes();
    machine.use_memory(200);
    assert_eq!(machine.heartbeat(&ids[0], 1), ErrorCode::None);
    assert_eq!(
        machine.commit(commit_of(&ids[0], 1, "topic", 2)),
        Ok(vec![])
    );
    assert_eq!(error_of_join(&mut machine, join_of(&ids[0], "")), Some(0));
    assert_eq!(machine.sync_all(&ids)[0].error_code, 0);

    // The history has not become longer either.
    assert!(machine.shard.memory_bytes() <= bytes);

    let mut larger = join_of(&ids[0], "");
    larger.protocols[0].metadata = Bytes::from(vec![0; 1000]);
    assert_eq!(error_of_join(&mut machine, larger), Some(REFUSED.code()));
    assert_eq!(
        error_of_join(&mut machine, join_of("unknown", "")),
        Some(ErrorCode::UnknownMemberId.code())
    );
}

#[test]
fn larger_assignment_waits_for_memory() {
    let mut machine = Machine::prompt();
    let (id, _) = machine.join_dynamic("a");
    machine.advance(Duration::from_secs(1));

    for (percent, code) in [
        (150, ErrorCode::CoordinatorNotAvailable),
        (149, ErrorCode::None),
    ] {
        machine.use_memory(percent);
        let ticket = machine.sync(&id, 1, std::slice::from_ref(&id));
        assert_eq!(machine.sync_reply(ticket).unwrap().error_code, code.code());
    }
}

#[test]
fn static_member_is_replaced_without_any_memory() {
    let mut machine = Machine::prompt();
    machine.join(static_join("instance", "a"));
    machine.advance(Duration::from_secs(1));
    machine.sync_all(&["instance-a".to_owned()]);
    machine.use_memory(200);
    assert_eq!(
        error_of_join(&mut machine, static_join("instance", "b")),
        Some(0)
    );
}

#[test]
fn only_the_offsets_that_need_memory_are_refused() {
    let mut machine = Machine::prompt();
    assert_eq!(
        machine.commit(with_metadata(commit_of("", -1, "topic", 1), 100)),
        Ok(vec![])
    );

    machine.use_memory(100);

    let mut commit = with_metadata(commit_of("", -1, "topic", 2), 100);
    let further = CommitPartition {
        index: 1,
        partition: 1,
        ..commit.topics[0].partitions[0].clone()
    };
    commit.topics[0].partitions.push(further);
    assert_eq!(machine.commit(commit), Ok(vec![(0, 1, REFUSED)]));
    assert_eq!(
        machine.commit(with_metadata(commit_of("", -1, "topic", 3), 200)),
        Ok(vec![(0, 0, REFUSED)])
    );
    assert_eq!(machine.fetch("topic"), 2);
}

#[test]
fn offsets_of_members_and_transactions_use_the_reserves() {
    let mut machine = Machine::prompt();
    let ids = machine.stable_group(&["a"]);

    let commit = commit_of(&ids[0], 1, "topic", 1);
    let producer = TransactionalProducer {
        producer_id: 1,
        producer_epoch: 0,
        check: TransactionCheck::Nothing,
    };
    let pending = Commit {
        transaction: Some(producer),
        ..commit.clone()
    };
    for (commit, ceiling) in [
        (commit.clone(), 125),
        (with_metadata(commit, 100), 150),
        (pending, 150),
    ] {
        let bytes = machine.shard.memory_bytes();
        machine.use_memory(ceiling);
        assert_eq!(machine.commit(commit.clone()), Ok(vec![(0, 0, REFUSED)]));

        machine.use_memory(ceiling - 1);
        assert_eq!(machine.commit(commit), Ok(vec![]));
        assert!(machine.shard.memory_bytes() > bytes);
    }
}

#[test]
fn deletion_frees_all_memory_of_a_group() {
    let mut machine = Machine::prompt();
    assert_eq!(
        machine.commit(with_metadata(commit_of("", -1, "topic", 1), 4000)),
        Ok(vec![])
    );
    assert!((4000..8000).contains(&machine.shard.memory_bytes()));

    machine.use_memory(200);
    assert_eq!(
        machine.reply_now(|responder| GroupRequest::DeleteGroup(GROUP.to_owned(), responder)),
        ErrorCode::None
    );
    assert_eq!(machine.shard.memory_bytes(), 0);
}

#[test]
fn pending_offsets_count_what_their_commit_adds() {
    let mut machine = Machine::prompt();
    let producer = TransactionalProducer {
        producer_id: 1,
        producer_epoch: 0,
        check: TransactionCheck::Nothing,
    };

    for index in 0..50 {
        let commit = Commit {
            transaction: Some(producer),
            ..commit_of("", -1, &format!("topic-{index}"), 1)
        };
        assert_eq!(machine.commit(commit), Ok(vec![]));
    }

    let pending_bytes = machine.shard.memory_bytes();
    machine.shard.end_transaction(1, true);
    assert_eq!(machine.fetch("topic-0"), 1);
    assert!((pending_bytes / 2..=pending_bytes).contains(&machine.shard.memory_bytes()));
}

#[test]
fn the_topics_of_a_subscription_need_memory() {
    let mut machine = Machine::prompt();
    let mut join = static_join("instance", "a");
    // These take 60 KB in the request, and a MiB is left.
    join.protocols[0].metadata = subscription(&vec!["t"; 20_000]);
    machine.use_memory(99);
    assert_eq!(error_of_join(&mut machine, join), Some(REFUSED.code()));
}

#[test]
fn only_the_latest_rebalance_is_kept_when_memory_is_scarce() {
    let mut machine = Machine::prompt();
    let ids = machine.stable_group(&["a"]);
    for (percent, kept) in [(0, 2), (0, 3), (90, 1)] {
        machine.use_memory(percent);
        assert_eq!(error_of_join(&mut machine, join_of(&ids[0], "")), Some(0));
        machine.sync_all(&ids);
        assert_eq!(machine.group().rebalances.describe(0).len(), kept);
    }
}

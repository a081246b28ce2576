//! Offsets that come from the source of a mirror.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::{Coordinator as _, CoordinatorError, RecordPosition};
use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::mirrors::Truncation;

use super::machine::{Machine, TOPIC_ID, commit_of};
use crate::inputs::GroupRequest;
use crate::offsets::commit::Commit;
use crate::offsets::copies::CopiedCommit;
use crate::{ClusterView, Mirroring, TopicFilter};
use dohle_protocol::mirrors::AHEAD_OF_SOURCE;

const DAY: Duration = Duration::from_secs(86_400);

fn mirror() -> Machine {
    let machine = Machine::prompt();
    *machine.topics.1.lock().unwrap() = Some(Mirroring::Following);
    machine
}

fn at(offset: i64) -> Commit {
    commit_of("", -1, "topic", offset)
}

fn copy(machine: &mut Machine, commit: Commit) -> ErrorCode {
    copy_changed_after(machine, commit, 0)
}

fn copy_changed_after(machine: &mut Machine, commit: Commit, time_ms: i64) -> ErrorCode {
    let mirrored = TopicFilter::new(|name| name == "topic");
    let copied = CopiedCommit {
        commit,
        overrides_before_ms: vec![time_ms],
    };
    machine.reply_now(|responder| GroupRequest::CopyOffsets(vec![copied], mirrored, responder))[0]
}

fn expire(machine: &mut Machine) {
    let now_ms = machine.now.wall_ms;
    machine.reply_now(|responder| {
        GroupRequest::ExpireCopies(Arc::new([TopicId(TOPIC_ID)].into()), now_ms, responder)
    });
}

#[test]
fn only_changes_are_written_and_rewinds_follow() {
    let mut machine = mirror();
    let mut with_epoch = at(3);
    with_epoch.topics[0].partitions[0].leader_epoch = Some(LeaderEpoch(2));

    let mut with_metadata = with_epoch.clone();
    with_metadata.topics[0].partitions[0].metadata = "note".to_owned();

    for (commit, records) in [
        (at(7), 1),
        (at(7), 1),
        (at(3), 2),
        (with_epoch, 3),
        (with_metadata, 4),
    ] {
        assert_eq!(
            (copy(&mut machine, commit), machine.log.len()),
            (ErrorCode::None, records)
        );
    }

    assert_eq!(machine.replayed().fetch("topic"), 3);
}

#[test]
fn later_offset_of_a_client_stays_until_the_source_changes() {
    let mut machine = mirror();
    copy(&mut machine, at(3));
    machine.commit(at(9)).unwrap();

    let mut machine = machine.replayed();
    assert_eq!(
        (copy(&mut machine, at(3)), machine.fetch("topic")),
        (AHEAD_OF_SOURCE, 9)
    );
    assert_eq!(
        (copy(&mut machine, at(-1)), machine.fetch("topic")),
        (ErrorCode::None, 9)
    );
    assert_eq!(
        (
            copy_changed_after(&mut machine, at(4), i64::MAX),
            machine.fetch("topic")
        ),
        (ErrorCode::None, 4)
    );

    let mut machine = machine.replayed();
    assert_eq!(
        (copy(&mut machine, at(2)), machine.fetch("topic")),
        (ErrorCode::None, 2)
    );
}

#[test]
fn equal_offset_of_a_client_outlasts_its_deletion_at_the_source() {
    let mut machine = mirror();
    copy(&mut machine, at(3));
    machine.commit(at(3)).unwrap();

    // A copy would be renewed by now.
    machine.advance(4 * DAY);
    assert_eq!(copy(&mut machine, at(3)), ErrorCode::None);
    assert_eq!(
        (copy(&mut machine, at(-1)), machine.fetch("topic")),
        (ErrorCode::None, 3)
    );
    assert_eq!(
        (copy(&mut machine, at(4)), machine.fetch("topic")),
        (ErrorCode::None, 4)
    );
}

#[test]
fn stopped_topics_and_groups_with_members_take_no_copies() {
    let mut machine = mirror();
    assert_eq!(
        copy(&mut machine, commit_of("", -1, "stopped", 7)),
        ErrorCode::OperationNotAttempted
    );

    machine.stable_group(&["a"]);
    assert_eq!(copy(&mut machine, at(7)), ErrorCode::NonEmptyGroup);
    assert_eq!((machine.fetch("stopped"), machine.fetch("topic")), (-1, -1));
}

#[test]
fn copy_does_not_void_the_offset_of_an_open_transaction() {
    let mut machine = mirror();
    machine.commit(at(9)).unwrap();

    let (key, value) = machine.log.pop().unwrap();
    machine.commit(at(3)).unwrap();

    let position = RecordPosition {
        offset: 100,
        transactional_producer_id: Some(3),
    };
    machine
        .shard
        .replay(position, &key, value.as_ref())
        .unwrap();

    assert_eq!(
        (copy(&mut machine, at(3)), machine.log.len()),
        (ErrorCode::NonEmptyGroup, 1)
    );

    machine.shard.end_transaction(3, true);
    assert_eq!(machine.fetch("topic"), 9);
}

#[test]
fn a_copy_expires_only_once_the_source_is_known_to_lack_it() {
    let mut machine = mirror();
    // A group that has had members would otherwise count from the time at which they left.
    let members = machine.stable_group(&["a"]);
    machine.leave(&members[0], None).unwrap();

    for _ in 0..2 {
        copy(&mut machine, at(7));
        expire(&mut machine);
        machine.advance(8 * DAY);
        assert_eq!(machine.fetch("topic"), 7);
    }

    expire(&mut machine);
    assert_eq!(machine.fetch("topic"), -1);
}

#[test]
fn the_retention_begins_again_at_the_stop() {
    let mut machine = mirror();
    copy(&mut machine, at(7));
    machine.advance(8 * DAY);
    *machine.topics.1.lock().unwrap() = Some(Mirroring::StoppedAt(machine.now.wall_ms));
    machine.advance(6 * DAY);
    assert_eq!(machine.fetch("topic"), 7);

    machine.advance(2 * DAY);
    assert_eq!(machine.fetch("topic"), -1);
}

#[test]
fn a_negative_offset_deletes_the_copy() {
    let mut machine = mirror();
    assert_eq!(
        [7, -1, -1].map(|offset| copy(&mut machine, at(offset))),
        [ErrorCode::None; 3]
    );
    assert!(
        matches!(machine.log[..], [_, (_, None)]),
        "{:?}",
        machine.log
    );
}

#[test]
fn offsets_from_before_a_truncation_move_back_despite_a_failed_append_or_another_coordinator() {
    let mut machine = mirror();
    copy(&mut machine, at(100));

    let cut = Truncation {
        end: Offset(80),
        leader_epoch: LeaderEpoch(1),
        at_ms: machine.now.wall_ms,
    };
    machine
        .topics
        .2
        .lock()
        .unwrap()
        .insert((TopicId(TOPIC_ID), PartitionIndex(0)), vec![cut]);

    assert_eq!(machine.replayed().fetch("topic"), 80);

    machine.append_result = Err(CoordinatorError::NotAvailable);

    let truncations = machine.topics.truncations().into();
    drop(machine.request(|responder| GroupRequest::Truncated(truncations, responder)));
    machine.append_result = Ok(());
    machine.advance(Duration::from_secs(1));
    assert_eq!(machine.fetch("topic"), 80);

    copy(&mut machine, at(100));
    assert_eq!(machine.replayed().fetch("topic"), 100);
}

//! Committed offsets: permission to commit, expiry and deletion.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::{Coordinator as _, RecordPosition};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::OffsetDeleteRequest;
use dohle_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};

use super::machine::{GROUP, Machine, commit_of, join_of};
use crate::inputs::GroupRequest;
use crate::offsets::commit::Commit;
use crate::offsets::fetch::{Fetch, FetchTopic};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[test]
fn commit_by_non_member_creates_simple_group() {
    let mut machine = Machine::new();
    assert_eq!(machine.fetch("topic"), -1);
    assert_eq!(machine.commit(commit_of("", -1, "topic", 5)), Ok(vec![]));
    assert_eq!(machine.fetch("topic"), 5);
    assert_eq!(machine.group().protocol_type, None);
    assert_eq!(machine.replayed().fetch("topic"), 5);
}

#[test]
fn commit_with_generation_of_missing_group_is_refused() {
    let mut machine = Machine::new();
    assert_eq!(
        machine.commit(commit_of("m", 1, "topic", 5)),
        Err(ErrorCode::GroupIdNotFound)
    );

    let older = Commit {
        knows_member_epochs: false,
        ..commit_of("m", 1, "topic", 5)
    };
    assert_eq!(machine.commit(older), Err(ErrorCode::IllegalGeneration));
}

#[test]
fn only_members_of_current_generation_commit_for_active_group() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);
    assert_eq!(
        machine.commit(commit_of("", -1, "topic", 5)),
        Err(ErrorCode::UnknownMemberId)
    );
    assert_eq!(
        machine.commit(commit_of("stranger", 1, "topic", 5)),
        Err(ErrorCode::UnknownMemberId)
    );
    assert_eq!(
        machine.commit(commit_of(&ids[0], 0, "topic", 5)),
        Err(ErrorCode::IllegalGeneration)
    );
    assert_eq!(
        machine.commit(commit_of(&ids[0], -1, "topic", 5)),
        Err(ErrorCode::IllegalGeneration)
    );
    assert_eq!(
        machine.commit(commit_of(&ids[0], 1, "topic", 5)),
        Ok(vec![])
    );

    machine.leave(&ids[0], None).unwrap();
    assert_eq!(
        machine.commit(commit_of("", -1, "topic", 6)),
        Ok(vec![]),
        "an operator can reset an empty group"
    );
}

#[test]
fn commits_are_accepted_during_join_phase_but_not_before_assignment() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1", "2"]);
    let leader = ids
        .iter()
        .find(|id| machine.group().is_leader(id))
        .unwrap()
        .clone();
    let follower = ids.iter().find(|id| **id != leader).unwrap().clone();

    machine.join(join_of(&leader, ""));
    assert_eq!(
        machine.commit(commit_of(&follower, 1, "topic", 5)),
        Ok(vec![])
    );

    machine.join(join_of(&follower, ""));
    assert_eq!(
        machine.commit(commit_of(&follower, 2, "topic", 6)),
        Err(ErrorCode::RebalanceInProgress)
    );
}

#[test]
fn oversized_metadata_fails_only_its_partition() {
    let mut machine = Machine::new();
    let mut commit = commit_of("", -1, "topic", 5);
    let mut second = commit.topics[0].partitions[0].clone();
    second.index = 1;
    second.partition = 1;

    // 4096 characters of three bytes each fit; one more does not.
    second.metadata = "\u{20ac}".repeat(4097);
    commit.topics[0].partitions[0].metadata = "\u{20ac}".repeat(4096);
    commit.topics[0].partitions.push(second);
    assert_eq!(
        machine.commit(commit),
        Ok(vec![(0, 1, ErrorCode::OffsetMetadataTooLarge)])
    );
    assert_eq!(machine.fetch("topic"), 5);
}

#[test]
fn offset_of_earlier_topic_with_same_name_is_not_returned() {
    let mut machine = Machine::new();
    machine.commit(commit_of("", -1, "topic", 5)).unwrap();

    let mut offset_of = |topic_id: Uuid| {
        let topic = FetchTopic {
            name: "topic".to_owned(),
            topic_id,
            partitions: vec![0],
            refused: None,
        };

        let fetch = Fetch {
            group_id: GROUP.to_owned(),
            member_id: None,
            member_epoch: -1,
            topics: Some(vec![topic]),
            require_stable: true,
        };

        machine
            .reply_now(|responder| GroupRequest::Fetch(fetch, responder))
            .topics[0]
            .partitions[0]
            .committed_offset
    };

    assert_eq!(
        [
            offset_of(Uuid([7; 16])),
            offset_of(Uuid::ZERO),
            offset_of(Uuid([8; 16]))
        ],
        [5, 5, -1]
    );
}

/// No coordinator was there when the topic was deleted, or it could not write.
#[test]
fn offsets_of_deleted_topics_do_not_apply_and_expire() {
    let mut machine = Machine::new();
    machine.commit(commit_of("", -1, "topic", 5)).unwrap();

    let all = |machine: &mut Machine| {
        let fetch = Fetch {
            group_id: GROUP.to_owned(),
            member_id: None,
            member_epoch: -1,
            topics: None,
            require_stable: false,
        };

        machine
            .reply_now(|responder| GroupRequest::Fetch(fetch, responder))
            .topics
            .len()
    };

    for id in [None, Some(Uuid([8; 16]))] {
        machine
            .topics
            .0
            .lock()
            .unwrap()
            .insert("topic".to_owned(), id);

        let mut next = machine.replayed();
        assert_eq!((next.fetch("topic"), all(&mut next)), (-1, 0), "{id:?}");
    }

    machine.topics.0.lock().unwrap().clear();
    assert_eq!(
        (machine.fetch("topic"), all(&mut machine)),
        (5, 1),
        "the topic is back with its id"
    );

    let ids = machine.stable_group(&["1"]);
    machine
        .topics
        .0
        .lock()
        .unwrap()
        .insert("topic".to_owned(), Some(Uuid([8; 16])));

    for _ in 0..8 * 24 * 60 * 12 {
        machine.advance(Duration::from_secs(5));
        machine.heartbeat(&ids[0], 1);
    }

    assert!(
        !machine.shard.offsets().has_offsets(GROUP),
        "the group is subscribed to another topic of that name"
    );
}

#[test]
fn offsets_are_unstable_until_their_transaction_ends() {
    for (commits, expected) in [(true, 9), (false, 5)] {
        let mut machine = Machine::new();
        machine.commit(commit_of("", -1, "topic", 9)).unwrap();

        let (key, value) = machine.log.pop().unwrap();
        machine.commit(commit_of("", -1, "topic", 5)).unwrap();

        let position = RecordPosition {
            offset: 100,
            transactional_producer_id: Some(3),
        };
        machine
            .shard
            .replay(position, &key, value.as_ref())
            .unwrap();

        let stable = |machine: &mut Machine| {
            let fetch = Fetch {
                group_id: GROUP.to_owned(),
                member_id: None,
                member_epoch: -1,
                topics: None,
                require_stable: true,
            };

            machine
                .reply_now(|responder| GroupRequest::Fetch(fetch, responder))
                .topics[0]
                .partitions[0]
                .clone()
        };

        assert_eq!(
            stable(&mut machine).error_code,
            ErrorCode::UnstableOffsetCommit.code()
        );
        assert_eq!(
            machine.fetch("topic"),
            5,
            "a fetch that does not require stable offsets returns the old one"
        );

        machine.shard.end_transaction(3, commits);
        assert_eq!(stable(&mut machine).committed_offset, expected);
    }
}

#[test]
fn retention_of_simple_groups_starts_at_commit() {
    let mut machine = Machine::new();
    machine.commit(commit_of("", -1, "old", 5)).unwrap();
    machine.advance(DAY);
    machine.commit(commit_of("", -1, "new", 5)).unwrap();
    machine.advance(6 * DAY + DAY / 2);
    assert_eq!((machine.fetch("old"), machine.fetch("new")), (-1, 5));

    machine.advance(DAY);
    assert!(
        !machine.has_group(),
        "a group without members and offsets is removed"
    );
    assert!(!machine.replayed().has_group());
}

#[test]
fn retention_starts_when_last_member_leaves() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);
    machine.commit(commit_of(&ids[0], 1, "topic", 5)).unwrap();

    for _ in 0..8 * 24 * 60 * 12 {
        machine.advance(Duration::from_secs(5));
        assert_eq!(machine.heartbeat(&ids[0], 1), ErrorCode::None);
    }

    assert_eq!(
        machine.fetch("topic"),
        5,
        "a member is subscribed to the topic"
    );

    machine.leave(&ids[0], None).unwrap();
    machine.advance(7 * DAY - Duration::from_secs(60));
    assert_eq!(machine.fetch("topic"), 5);

    machine.advance(DAY);
    assert!(!machine.has_group());
}

#[test]
fn retention_of_unsubscribed_topics_starts_at_commit() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);
    machine.commit(commit_of(&ids[0], 1, "other", 5)).unwrap();
    machine.commit(commit_of(&ids[0], 1, "topic", 5)).unwrap();

    for _ in 0..8 * 24 * 60 * 12 {
        machine.advance(Duration::from_secs(5));
        machine.heartbeat(&ids[0], 1);
    }

    assert_eq!((machine.fetch("other"), machine.fetch("topic")), (-1, 5));
}

#[test]
fn explicit_retention_overrides_default() {
    let mut machine = Machine::new();
    let commit = Commit {
        retention_ms: Some(60_000),
        ..commit_of("", -1, "topic", 5)
    };
    machine.commit(commit).unwrap();
    assert_eq!(machine.replayed().fetch("topic"), 5);

    machine.advance(DAY);
    assert!(!machine.has_group());
}

#[test]
fn deleting_a_topic_keeps_offsets_of_its_successor() {
    let mut machine = Machine::new();
    machine.commit(commit_of("", -1, "topic", 5)).unwrap();

    let deleted = |id: u8| {
        move |responder| {
            GroupRequest::TopicsDeleted(Arc::from([("topic".into(), Uuid([id; 16]))]), responder)
        }
    };
    machine.reply_now(deleted(8));

    assert_eq!(
        machine.fetch("topic"),
        5,
        "it was committed for a topic with a different id"
    );

    machine.reply_now(deleted(7));
    assert_eq!(machine.fetch("topic"), -1);
    assert_eq!(machine.replayed().fetch("topic"), -1);
}

#[test]
fn only_empty_groups_can_be_deleted() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);
    machine.commit(commit_of(&ids[0], 1, "topic", 5)).unwrap();

    let mut delete = |id: &str, leaver: Option<&str>| {
        if let Some(leaver) = leaver {
            machine.leave(leaver, None).unwrap();
        }
        machine.reply_now(|responder| GroupRequest::DeleteGroup(id.to_owned(), responder))
    };

    assert_eq!(delete("none", None), ErrorCode::GroupIdNotFound);
    assert_eq!(delete(GROUP, None), ErrorCode::NonEmptyGroup);
    assert_eq!(delete(GROUP, Some(&ids[0])), ErrorCode::None);
    assert!(!machine.has_group());
    assert!(!machine.replayed().has_group());
}

#[test]
fn offsets_of_subscribed_topics_cannot_be_deleted() {
    let mut machine = Machine::new();
    let ids = machine.stable_group(&["1"]);
    machine.commit(commit_of(&ids[0], 1, "topic", 5)).unwrap();
    machine.commit(commit_of(&ids[0], 1, "other", 5)).unwrap();

    let topics = ["topic", "other"].map(|name| OffsetDeleteRequestTopic {
        name: name.to_owned(),
        partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
    });
    let request = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: topics.to_vec(),
    };
    let response = machine.reply_now(|responder| GroupRequest::DeleteOffsets(request, responder));
    let codes: Vec<i16> = response
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code)
        .collect();
    assert_eq!(codes, [ErrorCode::GroupSubscribedToTopic.code(), 0]);
    assert_eq!((machine.fetch("topic"), machine.fetch("other")), (5, -1));
}

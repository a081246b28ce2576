//! The offsets of streams groups.

use dohle_coordinator_runtime::TransactionalProducer;
use dohle_protocol::messages::OffsetDeleteRequest;
use dohle_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use dohle_protocol::transactions::TransactionCheck;

use super::*;
use crate::offsets::commit::Commit;
use crate::tests::machine::commit_of;

#[test]
fn an_old_epoch_commits_only_for_active_tasks_that_the_member_has_kept() {
    let (mut shard, mut first) = group_of_one();
    let mut second = Client::new("second");
    shard.configure(|settings| settings.standby_replicas = 1);

    let commit = |shard: &mut Shard, epoch, partition| {
        let mut commit = commit_of("first", epoch, "input", 5);
        commit.topics[0].partitions[0].partition = partition;
        shard.machine.commit(commit).err()
    };

    let stale = Some(ErrorCode::StaleMemberEpoch);
    shard.settle(&mut [&mut second, &mut first]);
    assert_eq!(
        [(2, 0), (2, 3), (4, 0)].map(|(epoch, index)| commit(&mut shard, epoch, index)),
        [None, stale, stale]
    );

    second.leave(&mut shard, -1).unwrap();
    shard.settle(&mut [&mut first]);
    shard.change_coordinator();
    assert_eq!(
        [(2, 0), (3, 3), (4, 3)].map(|(epoch, index)| commit(&mut shard, epoch, index)),
        [None, stale, None]
    );
}

#[test]
fn a_transaction_with_a_stale_epoch_gets_the_error_that_its_version_knows() {
    let (mut shard, _) = group_of_one();
    let mut commit = |member_id, epoch, knows_member_epochs| {
        let producer = TransactionalProducer {
            producer_id: 1,
            producer_epoch: 0,
            check: TransactionCheck::default(),
        };

        let commit = commit_of(member_id, epoch, "input", 5);
        shard
            .machine
            .commit(Commit {
                transaction: Some(producer),
                knows_member_epochs,
                ..commit
            })
            .err()
    };

    assert_eq!(
        commit("first", 1, false),
        Some(ErrorCode::IllegalGeneration)
    );
    assert_eq!(commit("first", 1, true), Some(ErrorCode::StaleMemberEpoch));
    assert_eq!(commit("zombie", 2, true), Some(ErrorCode::UnknownMemberId));
    assert_eq!(
        [commit("first", 2, false), commit("", -1, false)],
        [None, None]
    );
}

#[test]
fn offsets_of_source_topics_stay_while_the_group_has_members() {
    let (mut shard, mut first) = group_of_one();
    shard.machine.shard.config_mut().offsets_retention = 60 * SECOND;
    shard
        .machine
        .commit(commit_of("first", 2, "input", 5))
        .unwrap();

    assert_eq!(
        shard.machine.commit(commit_of("", -1, "input", 0)),
        Err(ErrorCode::UnknownMemberId)
    );

    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteRequestTopic {
        name: "input".to_owned(),
        partitions,
    }];
    let request = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics,
    };
    let response = shard
        .machine
        .reply_now(|responder| GroupRequest::DeleteOffsets(request, responder));

    assert_eq!(
        response.topics[0].partitions[0].error_code,
        ErrorCode::GroupSubscribedToTopic.code()
    );

    for _ in 0..20 {
        shard.machine.advance(40 * SECOND);
        first.beat(&mut shard).unwrap();
    }

    assert_eq!(shard.machine.fetch("input"), 5);

    first.leave(&mut shard, -1).unwrap();
    shard.machine.commit(commit_of("", -1, "input", 0)).unwrap();
    shard.machine.advance(600 * SECOND);
    assert!(!shard.machine.has_group());
}

//! Records that a Kafka has written, and those that reach the log only in part.

use bytes::Bytes;
use dohle_protocol::records::decode_versioned;
use dohle_protocol::records::group::{
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMetadataValue,
};
use dohle_protocol::{Message, Writer};

use super::*;
use crate::tests::machine::commit_of;

/// The value of the latest record of a type.
fn latest(shard: &mut Shard, kind: u8) -> &mut Bytes {
    shard
        .machine
        .log
        .iter_mut()
        .rfind(|(key, _)| key[1] == kind)
        .unwrap()
        .1
        .as_mut()
        .unwrap()
}

/// Changes the latest record of a type, and loads the log again.
fn rewrite<M: Message>(shard: &mut Shard, kind: u8, change: impl FnOnce(&mut M)) {
    let mut value: M = decode_versioned(latest(shard, kind)).unwrap();
    change(&mut value);

    let mut writer = Writer::new();
    writer.int16(0);
    value.encode(&mut writer, 0);
    *latest(shard, kind) = writer.into_bytes();
    shard.change_coordinator();
}

#[test]
fn the_epochs_of_a_stored_description_outlast_rebalances() {
    let (mut shard, mut first) = group_of_one();
    let mut second = Client::new("second");
    rewrite(&mut shard, 17, |value: &mut StreamsGroupMetadataValue| {
        value.stored_description_topology_epoch = 7;
        value.failed_description_topology_epoch = 8;
    });
    shard.settle(&mut [&mut first, &mut second]);
    second.leave(&mut shard, -1).unwrap();

    let value: StreamsGroupMetadataValue = decode_versioned(latest(&mut shard, 17)).unwrap();
    assert_eq!(
        (
            value.epoch,
            value.stored_description_topology_epoch,
            value.failed_description_topology_epoch
        ),
        (4, 7, 8)
    );
}

#[test]
fn a_group_without_the_tagged_fields_of_later_releases_keeps_its_tasks() {
    let (mut shard, mut first) = group_of_one();
    rewrite(&mut shard, 17, |value: &mut StreamsGroupMetadataValue| {
        value.validated_topology_epoch = -1;
        value.last_assignment_configs = None;
    });

    rewrite(
        &mut shard,
        22,
        |value: &mut StreamsGroupCurrentMemberAssignmentValue| {
            value.active_tasks[0].assignment_epochs = None;
        },
    );

    first.beat(&mut shard).unwrap();
    assert_eq!(
        (first.epoch, first.tasks.active.len(), shard.group().state()),
        (3, 4, "Stable")
    );

    let codes = [1, 2].map(|epoch| {
        shard
            .machine
            .commit(commit_of("first", epoch, "input", 5))
            .err()
    });

    assert_eq!(codes, [Some(ErrorCode::StaleMemberEpoch), None]);
}

#[test]
fn the_next_heartbeat_completes_a_join_that_was_written_in_part() {
    // The join writes a member, an epoch, two targets, their epoch, and an assignment.
    for written in 0..6 {
        let (mut shard, mut first) = group_of_one();
        let mut second = Client::new("second");
        let length = shard.machine.log.len();
        shard.send(second.request()).unwrap();
        assert_eq!(shard.machine.log.len(), length + 6);

        shard.machine.log.truncate(length + written);
        shard.change_coordinator();
        shard.settle(&mut [&mut first, &mut second]);
        assert_eq!(
            [first.tasks.active.len(), second.tasks.active.len()],
            [2, 2],
            "{written} records"
        );
    }
}

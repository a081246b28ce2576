//! Ids that pass between streams groups and other kinds of groups.

use super::*;
use crate::tests::machine::{commit_of, join_of, types};

#[test]
fn an_application_changes_its_protocol_while_it_is_stopped_and_keeps_its_offsets() {
    let mut shard = Shard::new();
    let mut first = Client::new("first");
    let classic = shard.machine.stable_group(&["classic"]).remove(0);
    shard
        .machine
        .commit(commit_of(&classic, 1, "input", 5))
        .unwrap();

    let refused = shard.send(first.request()).unwrap_err();
    assert_eq!(
        refused,
        GroupError::new(
            ErrorCode::GroupIdNotFound,
            "Group group is not a streams group."
        )
    );

    shard.machine.leave(&classic, None).unwrap();

    let length = shard.machine.log.len();
    first.beat(&mut shard).unwrap();
    assert_eq!(types(&shard.machine, length), [-2, 23, 19, 17, 21, 20, 22]);

    shard.change_coordinator();
    assert_eq!(
        (shard.group().state(), shard.machine.fetch("input")),
        ("Stable", 5)
    );

    let join = shard.machine.join(join_of("", "classic"));
    assert_eq!(
        shard.machine.join_reply(join).unwrap().error_code,
        ErrorCode::InconsistentGroupProtocol.code()
    );
    assert_eq!(
        shard.machine.heartbeat("first", 2),
        ErrorCode::UnknownMemberId
    );

    first.leave(&mut shard, -1).unwrap();

    let length = shard.machine.log.len();
    shard.machine.stable_group(&["classic"]);
    shard.change_coordinator();
    assert_eq!(types(&shard.machine, length), [-20, -17, -23, 2, 2]);
    assert_eq!(
        (
            shard.machine.group().members.len(),
            shard.machine.fetch("input")
        ),
        (1, 5)
    );
    assert_eq!(
        shard.describe().unwrap_err().code,
        ErrorCode::GroupIdNotFound
    );
}

#[test]
fn a_deleted_group_accepts_another_topology() {
    let (mut shard, mut first) = group_of_one();
    let delete = |shard: &mut Shard| {
        shard
            .machine
            .reply_now(|it| GroupRequest::DeleteGroup(GROUP.to_owned(), it))
    };
    assert_eq!(delete(&mut shard), ErrorCode::NonEmptyGroup);

    first.leave(&mut shard, -1).unwrap();
    assert_eq!(delete(&mut shard), ErrorCode::None);

    let mut join = first.request();
    join.topology.as_mut().unwrap().subtopologies[0].subtopology_id = "other".to_owned();
    first.send(&mut shard, join).unwrap();

    assert_eq!(
        (
            first.epoch,
            &*first.tasks.active.first().unwrap().subtopology
        ),
        (2, "other")
    );
}

#[test]
fn a_load_removes_the_streams_group_hidden_by_a_classic_one() {
    let (mut shard, _) = group_of_one();
    let mut earlier_release = Machine::prompt();
    earlier_release.stable_group(&["classic"]);
    shard.machine.log.extend(earlier_release.log);

    let length = shard.machine.log.len();
    shard.change_coordinator();
    assert_eq!(
        types(&shard.machine, length),
        [-2, -22, -21, -20, -19, -17, -23, 2]
    );
    assert_eq!(shard.machine.replayed().group().members.len(), 1);
}

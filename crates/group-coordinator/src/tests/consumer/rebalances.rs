//! The history of a consumer group's rebalances.

use dohle_coordinator_runtime::CoordinatorError;

use super::*;
use crate::modern::epochs::LEAVE_EPOCH;
use crate::tests::rebalances::lines;

#[test]
fn each_epoch_names_its_member() {
    let (mut machine, mut first) = group_of_one();
    let mut second = Client::new("second");
    machine.settle(&mut [&mut first, &mut second]);
    second.topics = vec!["other".to_owned()];
    second.is_known = false;
    second.beat(&mut machine).unwrap();
    second.leave(&mut machine, LEAVE_EPOCH).unwrap();
    machine.advance(45 * SECOND);

    let expected = [
        "2: Joined first",
        "3: Joined second",
        "4: SubscriptionChanged second other",
        "5: Left second",
        "6: SessionExpired first 45000ms",
    ];

    assert_eq!(lines(&machine.history()), expected);
}

#[test]
fn a_member_that_keeps_its_partitions_is_named_with_its_rebalance_timeout() {
    let (mut machine, first) = group_of_one();
    let mut second = Client::new("second");
    for _ in 0..20 {
        second.beat(&mut machine).unwrap();
        machine.send(first.heartbeat()).unwrap();
        machine.advance(SECOND);
    }

    assert_eq!(
        machine.latest_rebalance(),
        "4: MissedRevocation first 20000ms"
    );
}

#[test]
fn a_topic_is_named_with_what_has_happened_to_it() {
    let (mut machine, mut first) = group_of_one();
    let mut after = |topics: &[(&str, Uuid, i32)]| {
        machine.set_topics(topics);
        machine.settle(&mut [&mut first]);
        machine.latest_rebalance()
    };
    assert_eq!(
        after(&[("topic", TOPIC_ID, 6), ("unread", OTHER_ID, 1)]),
        "3: TopicsGrew topic"
    );
    assert_eq!(after(&[]), "4: TopicsDeleted topic");
    assert_eq!(after(&[("topic", OTHER_ID, 1)]), "5: TopicsCreated topic");
}

#[test]
fn an_epoch_that_could_not_be_written_is_no_rebalance() {
    let (mut machine, _) = group_of_one();
    machine.append_result = Err(CoordinatorError::RecordsTooLarge);
    Client::new("second").beat(&mut machine).unwrap_err();
    assert_eq!(lines(&machine.history()), ["2: Joined first"]);
}

#[test]
fn the_history_continues_while_the_group_changes_its_protocol() {
    let mut machine = Machine::with_topic();
    let ids = machine.stable_group(&["1"]);
    machine.leave(&ids[0], None).unwrap();

    let mut modern = Client::new("modern");
    modern.beat(&mut machine).unwrap();
    machine.join_dynamic("2");
    modern.leave(&mut machine, LEAVE_EPOCH).unwrap();

    let expected = [
        "1: Joined client-1",
        "2: Left client-1",
        "2: Joined modern",
        "3: Joined client-2",
        "4: Left modern, ProtocolChanged",
    ];

    assert_eq!(lines(&machine.history()), expected);
}

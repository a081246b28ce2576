//! Heartbeats that wait for a change of their assignment.

use super::*;

fn held_for(client: &Client, machine: &Machine) -> Option<u128> {
    client
        .hold
        .as_ref()
        .map(|hold| (hold.until - machine.now.instant).as_millis())
}

fn group_with_held_heartbeat() -> (Machine, Client) {
    let (mut machine, mut first) = group_of_one();
    machine.hold_heartbeats(true);
    first.beat(&mut machine).unwrap();
    assert_eq!(
        held_for(&first, &machine),
        None,
        "an early heartbeat is answered at once"
    );

    machine.advance(5 * SECOND);
    first.beat(&mut machine).unwrap();
    assert_eq!(
        (held_for(&first, &machine), first.interval_ms),
        (Some(4500), 5000)
    );

    (machine, first)
}

#[test]
fn partitions_move_without_any_wait() {
    let (mut machine, mut first) = group_with_held_heartbeat();
    let mut second = Client::new("second");
    second.beat(&mut machine).unwrap();
    assert!(first.resume_if_woken(&mut machine) && first.hold.is_none());
    assert!(
        !second.resume_if_woken(&mut machine),
        "the first member has not acknowledged yet"
    );

    first.beat(&mut machine).unwrap();
    assert!(second.resume_if_woken(&mut machine));
    assert_eq!(
        (first.numbers(), second.numbers()),
        (vec![0, 1], vec![2, 3])
    );
}

#[test]
fn new_partitions_end_a_hold_and_other_topics_do_not() {
    let (mut machine, mut first) = group_with_held_heartbeat();
    machine.advance(SECOND);
    machine.set_topics(&[("topic", TOPIC_ID, 4), ("other", OTHER_ID, 1)]);
    first.resume_if_woken(&mut machine);
    assert_eq!(held_for(&first, &machine), Some(3500));

    machine.set_topics(&[("topic", TOPIC_ID, 6)]);
    first.resume_if_woken(&mut machine);
    assert_eq!((first.held.len(), held_for(&first, &machine)), (6, None));
}

#[test]
fn waiting_members_get_short_intervals_only_if_heartbeats_are_held() {
    for (holds, intervals) in [(true, (500, 700)), (false, (5000, 5000))] {
        let (mut machine, _) = group_of_one();
        machine.hold_heartbeats(holds);

        let mut second = Client::new("second");
        let mut third = Client::new("third");
        second.beat(&mut machine).unwrap();
        machine.advance(Duration::from_millis(300));
        third.beat(&mut machine).unwrap();
        assert_eq!(second.hold.is_some(), holds);
        assert_eq!(
            (second.interval_ms, third.interval_ms),
            intervals,
            "for partitions, and for the next target"
        );
    }
}

#[test]
fn heartbeats_are_not_held_by_default() {
    let (mut machine, mut first) = group_of_one();
    machine.advance(5 * SECOND);
    first.beat(&mut machine).unwrap();
    assert_eq!(
        (held_for(&first, &machine), first.interval_ms),
        (None, 5000)
    );
}

#[test]
fn a_heartbeat_on_an_abandoned_connection_does_not_receive_the_new_assignment() {
    let (mut machine, mut first) = group_with_held_heartbeat();
    let abandoned = first.hold.take().unwrap();
    first.beat(&mut machine).unwrap();
    Client::new("second").beat(&mut machine).unwrap();
    assert!(machine.send(abandoned.resumption).is_err());

    first.beat(&mut machine).unwrap();
    assert_eq!(first.numbers(), [0, 1]);
}

#[test]
fn a_hold_that_would_just_miss_the_next_target_ends_early() {
    let (mut machine, mut first) = group_with_held_heartbeat();
    machine.advance(Duration::from_millis(3490));
    Client {
        topics: vec!["missing".to_owned()],
        ..Client::new("second")
    }
    .beat(&mut machine)
    .unwrap();

    assert!(
        !first.resume_if_woken(&mut machine),
        "a new epoch alone wakes no heartbeat"
    );

    Client::new("third").beat(&mut machine).unwrap();
    assert!(first.resume_if_woken(&mut machine));
    assert_eq!(
        (held_for(&first, &machine), first.interval_ms),
        (None, 1000)
    );
}

//! Assignments whose responses do not arrive, for clients that then go on as if nothing had happened.

use super::*;

fn has_assignment(machine: &mut Machine, client: &Client) -> bool {
    machine
        .send(client.plain_heartbeat())
        .unwrap()
        .response
        .assignment
        .is_some()
}

#[test]
fn an_assignment_is_sent_until_it_is_acknowledged() {
    for holds in [false, true] {
        let (mut machine, mut first) = group_of_one();
        let mut second = Client::new("second");
        machine.hold_heartbeats(holds);
        second.beat(&mut machine).unwrap();

        for (client, partitions) in [(&mut first, [0, 1]), (&mut second, [2, 3])] {
            assert!(
                has_assignment(&mut machine, client),
                "this response is lost"
            );
            assert!(
                !has_assignment(&mut machine, client),
                "an early heartbeat is answered as by Kafka"
            );

            machine.advance(5 * SECOND);
            assert!(
                has_assignment(&mut machine, client),
                "this one is lost, too"
            );

            machine.advance(5 * SECOND);
            client
                .receive(machine.send(client.plain_heartbeat()))
                .unwrap();
            assert_eq!(
                (client.numbers(), client.hold.is_some()),
                (partitions.to_vec(), false)
            );

            client.beat(&mut machine).unwrap();
        }

        machine.advance(5 * SECOND);
        assert!(!has_assignment(&mut machine, &first) && !has_assignment(&mut machine, &second));
    }
}

#[test]
fn a_new_coordinator_sends_the_assignment_that_its_predecessor_may_have_lost() {
    let (mut machine, mut first) = group_of_one();
    let mut second = Client::new("second");
    second.beat(&mut machine).unwrap();

    for _ in 0..2 {
        first.beat(&mut machine).unwrap();
    }

    assert!(has_assignment(&mut machine, &second));

    second
        .receive(machine.replayed().send(second.plain_heartbeat()))
        .unwrap();
    assert_eq!(second.numbers(), [2, 3]);
}

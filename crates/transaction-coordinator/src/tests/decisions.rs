//! Tests of single decisions.

use std::time::Duration;

use dohle_protocol::ErrorCode;

use super::machine::{ID, Machine, Writes, partitions, received};
use crate::decisions::Operation;
use crate::shard::TransactionRequest;
use crate::transaction::{ProducerIdAndEpoch, TransactionState};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn producer(id: i64, epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id, epoch }
}

#[test]
fn transaction_is_decided_first_and_completed_once_its_markers_are_written() {
    for (client_version, is_commit) in [(0, true), (0, false), (2, true), (2, false)] {
        let mut machine = Machine::new();
        let first = machine.begin(None).unwrap().unwrap();
        assert_eq!(first, producer(101, 0));
        assert_eq!(machine.add(first, 1, client_version), Some(Ok(first)));
        assert_eq!(machine.add(first, 2, client_version), Some(Ok(first)));

        let records = machine.log.len();
        assert_eq!(machine.add(first, 1, client_version), Some(Ok(first)));
        assert_eq!(
            machine.log.len(),
            records + usize::from(client_version == 0),
            "only older clients cause a record"
        );

        let next = machine
            .end(first, is_commit, client_version)
            .unwrap()
            .unwrap();
        assert_eq!(next, producer(101, if client_version == 2 { 1 } else { 0 }));

        let sent = machine.outbox.take();
        assert_eq!(sent.len(), 1);
        assert_eq!(
            (&sent[0].partitions, sent[0].producer),
            (&partitions(&[1, 2]), next)
        );
        assert_eq!(
            (sent[0].marker.is_commit, sent[0].coordinator_partition),
            (is_commit, 3)
        );
        assert_eq!(
            machine.add(next, 5, client_version),
            None,
            "waits for the end of the transaction"
        );

        machine.markers_written(&sent[0]);
        assert_eq!(
            machine.state(),
            Some(TransactionState::Ongoing),
            "the next transaction has begun"
        );
    }
}

#[test]
fn repeated_ends_get_the_same_reply_and_contradictory_ones_are_refused() {
    for client_version in [0, 2] {
        let mut machine = Machine::new();
        let first = machine.begin(None).unwrap().unwrap();
        let refused = Some(Err(ErrorCode::InvalidTxnState));
        assert_eq!(
            machine.end(first, true, client_version),
            refused,
            "nothing to commit"
        );

        machine.add(first, 1, client_version);

        let next = machine.end(first, true, client_version).unwrap().unwrap();
        assert_eq!(
            machine.end(first, false, client_version),
            None,
            "waits, because it may be the next transaction's"
        );

        machine.write_markers();
        assert_eq!(machine.state(), Some(TransactionState::CompleteCommit));
        assert_eq!(machine.end(first, true, client_version), Some(Ok(next)));
        assert_eq!(machine.end(first, false, client_version), refused);
    }
}

#[test]
fn clients_with_an_epoch_for_each_transaction_may_abort_an_empty_one() {
    let mut machine = Machine::new();
    let first = machine.begin(None).unwrap().unwrap();
    let second = machine.end(first, false, 2).unwrap().unwrap();
    assert_eq!(
        (second, machine.state()),
        (producer(101, 1), Some(TransactionState::CompleteAbort))
    );
    assert!(machine.outbox.take().is_empty(), "there are no partitions");
    assert_eq!(
        machine.end(first, false, 2),
        Some(Ok(second)),
        "the same request again"
    );
    assert_eq!(machine.end(second, false, 2), Some(Ok(producer(101, 2))));
    assert_eq!(
        machine.end(first, false, 2),
        Some(Err(ErrorCode::ProducerFenced))
    );
}

#[test]
fn new_instance_of_a_producer_aborts_the_transaction_of_the_old_one() {
    let mut machine = Machine::new();
    let old = machine.begin(None).unwrap().unwrap();
    machine.add(old, 1, 0);

    let begin = Operation::InitProducerId {
        timeout_ms: 60_000,
        expected: None,
        new_producer_id: None,
    };
    let mut reply = machine.send(begin);
    assert_eq!(received(&mut reply), None);
    assert_eq!(
        machine.end(old, true, 0),
        Some(Err(ErrorCode::ProducerFenced))
    );

    let sent = machine.outbox.take();
    assert!(!sent[0].marker.is_commit && sent[0].producer.epoch > old.epoch);

    machine.markers_written(&sent[0]);

    let Some(Ok(result)) = received(&mut reply) else {
        panic!("no reply")
    };

    assert_eq!(
        result,
        crate::decisions::OperationResult::Producer(producer(101, 2))
    );
    assert_eq!(machine.add(old, 1, 0), Some(Err(ErrorCode::ProducerFenced)));
    assert_eq!(
        machine.add(producer(7, 0), 1, 0),
        Some(Err(ErrorCode::InvalidProducerIdMapping))
    );
}

#[test]
fn client_that_continues_after_an_error_names_its_epoch() {
    let mut machine = Machine::new();
    let first = machine.begin(None).unwrap().unwrap();
    let second = machine.begin(Some(first)).unwrap().unwrap();
    assert_eq!(second, producer(101, 1));
    assert_eq!(
        machine.begin(Some(first)),
        Some(Ok(second)),
        "the reply was lost"
    );

    let other = machine.begin(None).unwrap().unwrap();
    assert_eq!(
        machine.begin(Some(second)),
        Some(Err(ErrorCode::ProducerFenced)),
        "another instance has taken over"
    );
    assert_eq!(machine.begin(Some(other)), Some(Ok(producer(101, 3))));
}

#[test]
fn new_producer_id_follows_the_last_epoch() {
    let mut machine = Machine::new();
    let mut current = machine.begin(None).unwrap().unwrap();
    for _ in 0..i16::MAX - 1 {
        current = machine.end(current, false, 2).unwrap().unwrap();
    }

    assert_eq!(current, producer(101, i16::MAX - 1));

    machine.add(current, 1, 2);

    let next = machine.end(current, true, 2).unwrap().unwrap();
    assert_eq!(next, producer(102, 0));

    let sent = machine.outbox.take();
    assert_eq!(
        sent[0].producer,
        producer(101, i16::MAX),
        "the markers end the old id's transaction"
    );
    assert_eq!(
        machine.add(next, 1, 2),
        None,
        "waits for the end of the transaction"
    );
    assert_eq!(machine.end(next, false, 2), None);

    machine.advance(Duration::from_secs(1));
    machine.markers_written(&sent[0]);
    assert_eq!(
        machine.end(current, true, 2),
        Some(Ok(next)),
        "the same request again"
    );
    assert_eq!(machine.add(next, 1, 2), Some(Ok(next)));
}

#[test]
fn long_transactions_are_aborted_and_unused_ids_forgotten() {
    let mut machine = Machine::new();
    let first = machine.begin(None).unwrap().unwrap();
    machine.add(first, 1, 2);
    machine.advance(Duration::from_secs(59));
    assert_eq!(machine.state(), Some(TransactionState::Ongoing));

    machine.advance(Duration::from_secs(12));
    assert_eq!(machine.state(), Some(TransactionState::PrepareAbort));

    machine.advance(8 * DAY);
    assert_eq!(
        machine.state(),
        Some(TransactionState::PrepareAbort),
        "its partitions do not have the markers yet"
    );

    machine.write_markers();
    machine.advance(6 * DAY);
    assert_eq!(machine.state(), Some(TransactionState::CompleteAbort));

    machine.advance(DAY + Duration::from_secs(3600));
    assert_eq!(machine.state(), None);

    machine.change_leader();
    assert_eq!(machine.state(), None);
}

#[test]
fn verification_names_the_partitions_outside_the_transaction() {
    let mut machine = Machine::new();
    let first = machine.begin(None).unwrap().unwrap();
    machine.add(first, 1, 0);

    let mut verify = |producer| {
        let partitions = partitions(&[1, 2]);
        let mut reply = machine.request(|responder| TransactionRequest::Verify {
            transactional_id: ID.into(),
            producer,
            partitions,
            responder,
        });

        received(&mut reply)
    };

    assert_eq!(verify(first), Some(Ok(partitions(&[2]))));

    let fenced = producer(101, 5);
    assert_eq!(verify(fenced), Some(Err(ErrorCode::ProducerFenced)));
}

/// The producer must be able to abort, because it has learned nothing of the timeout.
#[test]
fn producer_whose_transaction_took_too_long_aborts_and_continues() {
    let mut machine = Machine::new();
    let first = machine.begin(None).unwrap().unwrap();
    machine.add(first, 1, 2);
    machine.advance(Duration::from_secs(80));
    assert_eq!(machine.end(first, false, 2), None, "waits for the markers");

    machine.write_markers();
    assert_eq!(
        machine.add(first, 1, 2),
        Some(Err(ErrorCode::ProducerFenced))
    );
    assert_eq!(
        machine.end(first, true, 2),
        Some(Err(ErrorCode::ProducerFenced))
    );

    let next = machine.end(first, false, 2).unwrap().unwrap();
    assert_eq!(next, producer(101, 1));
    assert_eq!(machine.add(next, 1, 2), Some(Ok(next)));
}

#[test]
fn decision_that_is_committed_late_is_carried_out_once() {
    let mut machine = Machine::new();
    let first = machine.begin(None).unwrap().unwrap();
    machine.writes = Writes::TimeOut;
    assert_eq!(machine.add(first, 1, 0), None);
    assert_eq!(machine.end(first, true, 0), None);
    assert!(
        machine.outbox.take().is_empty(),
        "the decision may still be lost"
    );

    machine.writes = Writes::Succeed;
    machine.advance(Duration::from_secs(9));

    let sent = machine.outbox.take();
    assert_eq!(sent.len(), 1);

    machine.markers_written(&sent[0]);
    assert_eq!(machine.state(), Some(TransactionState::CompleteCommit));
}

#[test]
fn only_the_current_coordinator_completes_a_transaction_with_its_markers() {
    let mut machine = Machine::new();
    let first = machine.begin(None).unwrap().unwrap();
    machine.add(first, 1, 0);
    machine.end(first, true, 0);

    let old = machine.outbox.take().remove(0);
    machine.change_leader();

    let new = machine.outbox.take().remove(0);
    assert!(new.marker.coordinator_epoch > old.marker.coordinator_epoch);
    assert!(new.lease.is_valid() && !old.lease.is_valid());

    machine.markers_written(&old);
    assert_eq!(
        machine.state(),
        Some(TransactionState::PrepareCommit),
        "partitions do not refuse the old markers yet"
    );

    machine.markers_written(&new);
    assert_eq!(machine.state(), Some(TransactionState::CompleteCommit));

    machine.add(first, 2, 0);
    machine.end(first, false, 0);
    machine.markers_written(&new);
    assert_eq!(
        machine.state(),
        Some(TransactionState::PrepareAbort),
        "they were the markers of the transaction before"
    );
}

#[test]
fn transaction_that_began_while_the_clock_was_ahead_ends_after_its_timeout() {
    for changes_leader in [false, true] {
        let mut machine = Machine::new();
        machine.now.wall_ms += 86_400_000;

        let producer = machine.begin(None).unwrap().unwrap();
        machine.add(producer, 0, 0).unwrap().unwrap();
        machine.advance(Duration::from_secs(50));
        machine.end(producer, true, 0).unwrap().unwrap();
        machine.write_markers();

        machine.add(producer, 0, 0).unwrap().unwrap();
        machine.now.wall_ms -= 86_400_000;

        if changes_leader {
            machine.change_leader();
        }

        machine.advance(Duration::from_secs(60));
        assert_eq!(
            machine.state(),
            Some(TransactionState::Ongoing),
            "the transaction before does not count"
        );

        machine.advance(Duration::from_secs(20));
        assert_eq!(machine.state(), Some(TransactionState::PrepareAbort));
    }
}

//! Every request in every state, as Apache Kafka answers it with the fixes after 4.4.0.

use dohle_protocol::{ErrorCode, Writer};

use super::machine::partitions;
use crate::decisions::{Decision, Operation, OperationResult};
use crate::records::TransactionRecord;
use crate::transaction::{ProducerIdAndEpoch, TransactionMetadata, TransactionState};

const ID: i64 = 7;
const SPARE_ID: i64 = 8;
const CURRENT: ProducerIdAndEpoch = ProducerIdAndEpoch { id: ID, epoch: 5 };
const PREVIOUS: ProducerIdAndEpoch = ProducerIdAndEpoch { id: ID, epoch: 4 };
const OLDER: ProducerIdAndEpoch = ProducerIdAndEpoch { id: ID, epoch: 3 };
const NEWER: ProducerIdAndEpoch = ProducerIdAndEpoch { id: ID, epoch: 6 };
const OTHER: ProducerIdAndEpoch = ProducerIdAndEpoch { id: 6, epoch: 5 };

fn known(state: TransactionState, producer: ProducerIdAndEpoch) -> TransactionMetadata {
    TransactionMetadata {
        producer,
        last_epoch: producer.epoch - 1,
        state,
        partitions: partitions(&[1]),
        ..TransactionMetadata::new(producer.id, 1000, 0)
    }
}

fn end(producer: ProducerIdAndEpoch, is_commit: bool, client_version: i16) -> Operation {
    Operation::EndTxn {
        producer,
        is_commit,
        client_version,
        new_producer_id: None,
    }
}

fn add(producer: ProducerIdAndEpoch) -> Operation {
    Operation::AddPartitions {
        producer,
        partitions: partitions(&[1, 2]),
        client_version: 2,
    }
}

fn begin(expected: Option<ProducerIdAndEpoch>) -> Operation {
    Operation::InitProducerId {
        timeout_ms: 1000,
        expected,
        new_producer_id: None,
    }
}

/// The decision in a word: the new state and epoch, or the error. `AwaitCompletion` becomes `CONCURRENT_TRANSACTIONS`
/// after a while.
fn outcome(decision: Decision) -> String {
    let state =
        |next: &TransactionMetadata| format!("{} {}", next.state.name(), next.producer.epoch);

    match decision {
        Decision::Reply(OperationResult::Producer(_), Some(next)) => state(&next),
        Decision::Reply(OperationResult::Producer(producer), None) => {
            format!("epoch {}", producer.epoch)
        }
        Decision::Reply(OperationResult::NeedsProducerId, _) => "new id".to_owned(),
        Decision::Retry(next) => format!("{}, again", state(&next)),
        Decision::AwaitCompletion => "busy".to_owned(),
        Decision::Fail(ErrorCode::ProducerFenced) => "fenced".to_owned(),
        Decision::Fail(ErrorCode::InvalidTxnState) => "bad state".to_owned(),
        Decision::Fail(ErrorCode::InvalidProducerIdMapping) => "bad id".to_owned(),
        Decision::FailIfCurrent(ErrorCode::InvalidTxnState, _) => "bad, if current".to_owned(),
        Decision::Fail(other) | Decision::FailIfCurrent(other, _) => panic!("{other:?}"),
    }
}

#[test]
fn every_state_answers_every_request_as_kafka_does() {
    use TransactionState::{
        CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit,
    };

    const STAGES: [TransactionState; 5] =
        [Empty, Ongoing, CompleteCommit, CompleteAbort, PrepareCommit];

    // While a transaction ends, a late request cannot be distinguished from an early one.
    let answers: [(&str, Operation, [&str; 5]); 24] = [
        // Each transaction has an epoch of its own.
        (
            "commit",
            end(CURRENT, true, 2),
            [
                "bad, if current",
                "PrepareCommit 6",
                "bad, if current",
                "bad, if current",
                "busy",
            ],
        ),
        (
            "abort",
            end(CURRENT, false, 2),
            [
                "PrepareAbort 6",
                "PrepareAbort 6",
                "PrepareAbort 6",
                "PrepareAbort 6",
                "busy",
            ],
        ),
        (
            "repeated commit",
            end(PREVIOUS, true, 2),
            ["fenced", "fenced", "epoch 5", "fenced", "busy"],
        ),
        (
            "repeated abort",
            end(PREVIOUS, false, 2),
            ["fenced", "fenced", "bad state", "epoch 5", "busy"],
        ),
        (
            "old commit",
            end(OLDER, true, 2),
            ["fenced", "fenced", "fenced", "fenced", "busy"],
        ),
        (
            "old abort",
            end(OLDER, false, 2),
            ["fenced", "fenced", "fenced", "fenced", "busy"],
        ),
        (
            "commit with an unknown epoch",
            end(NEWER, true, 2),
            ["fenced", "fenced", "fenced", "fenced", "busy"],
        ),
        (
            "commit with another id",
            end(OTHER, true, 2),
            ["bad id", "bad id", "bad id", "bad id", "busy"],
        ),
        // All transactions have the same epoch.
        (
            "commit, same epoch",
            end(CURRENT, true, 0),
            [
                "bad state",
                "PrepareCommit 5",
                "CompleteCommit 5",
                "bad state",
                "busy",
            ],
        ),
        (
            "abort, same epoch",
            end(CURRENT, false, 0),
            [
                "bad state",
                "PrepareAbort 5",
                "bad state",
                "CompleteAbort 5",
                "busy",
            ],
        ),
        (
            "commit, same epoch, fenced",
            end(PREVIOUS, true, 0),
            ["fenced"; 5],
        ),
        (
            "abort, same epoch, fenced",
            end(PREVIOUS, false, 0),
            ["fenced"; 5],
        ),
        (
            "commit, same epoch, unknown",
            end(NEWER, true, 0),
            ["fenced"; 5],
        ),
        (
            "commit, same epoch, another id",
            end(OTHER, true, 0),
            ["bad id"; 5],
        ),
        (
            "add",
            add(CURRENT),
            ["Ongoing 5", "Ongoing 5", "Ongoing 5", "Ongoing 5", "busy"],
        ),
        (
            "add, fenced",
            add(PREVIOUS),
            ["fenced", "fenced", "fenced", "fenced", "busy"],
        ),
        (
            "add with an unknown epoch",
            add(NEWER),
            ["fenced", "fenced", "fenced", "fenced", "busy"],
        ),
        (
            "add with another id",
            add(OTHER),
            ["bad id", "bad id", "bad id", "bad id", "busy"],
        ),
        (
            "begin",
            begin(None),
            [
                "Empty 6",
                "PrepareAbort 6, again",
                "Empty 6",
                "Empty 6",
                "busy",
            ],
        ),
        (
            "continue",
            begin(Some(CURRENT)),
            [
                "Empty 6",
                "PrepareAbort 6, again",
                "Empty 6",
                "Empty 6",
                "busy",
            ],
        ),
        (
            "continue, repeated",
            begin(Some(PREVIOUS)),
            [
                "Empty 5",
                "PrepareAbort 6, again",
                "Empty 5",
                "Empty 5",
                "busy",
            ],
        ),
        // As in Kafka, the epoch is not looked at while a transaction is open.
        (
            "continue, fenced",
            begin(Some(OLDER)),
            [
                "fenced",
                "PrepareAbort 6, again",
                "fenced",
                "fenced",
                "busy",
            ],
        ),
        (
            "continue with an unknown epoch",
            begin(Some(NEWER)),
            [
                "fenced",
                "PrepareAbort 6, again",
                "fenced",
                "fenced",
                "busy",
            ],
        ),
        (
            "continue with another id",
            begin(Some(OTHER)),
            ["fenced", "fenced", "fenced", "fenced", "busy"],
        ),
    ];

    for (request, operation, expected) in answers {
        let decide = |state| outcome(operation.decide(Some(&known(state, CURRENT)), 2, 0));
        assert_eq!(STAGES.map(decide), expected, "{request} in {STAGES:?}");
        assert_eq!(decide(PrepareAbort), decide(PrepareCommit), "{request}");
    }
}

#[test]
fn request_for_the_next_epoch_can_be_repeated_at_a_coordinator_that_has_loaded_it() {
    let transaction = Some(known(TransactionState::Empty, CURRENT));
    let mut key = Writer::new();
    let mut value = Writer::new();
    TransactionRecord {
        transactional_id: "shop".into(),
        transaction,
        version: 1,
    }
    .encode(&mut key, &mut value);

    let loaded = TransactionRecord::decode(&key.into_bytes(), Some(&value.into_bytes()))
        .unwrap()
        .transaction;
    assert_eq!(
        outcome(begin(Some(PREVIOUS)).decide(loaded.as_ref(), 2, 0)),
        "Empty 5"
    );
    assert_eq!(
        outcome(begin(Some(OLDER)).decide(loaded.as_ref(), 2, 0)),
        "fenced"
    );
}

#[test]
fn unknown_ids_begin_with_a_new_producer_id() {
    for client_version in [0, 2] {
        assert_eq!(
            outcome(end(CURRENT, true, client_version).decide(None, 2, 0)),
            "bad id"
        );
    }

    assert_eq!(outcome(add(CURRENT).decide(None, 2, 0)), "bad id");

    for expected in [None, Some(CURRENT)] {
        assert_eq!(outcome(begin(expected).decide(None, 2, 0)), "new id");

        let begin = Operation::InitProducerId {
            timeout_ms: 1000,
            expected,
            new_producer_id: Some(SPARE_ID),
        };
        assert_eq!(outcome(begin.decide(None, 2, 0)), "Empty 0");
    }
}

/// Decides about a request that needs a new producer id, first without and then with one. Returns the new state.
fn rotate(
    known: &TransactionMetadata,
    request: impl Fn(Option<i64>) -> Operation,
) -> TransactionMetadata {
    assert_eq!(outcome(request(None).decide(Some(known), 2, 0)), "new id");

    match request(Some(SPARE_ID)).decide(Some(known), 2, 0) {
        Decision::Reply(
            OperationResult::Producer(ProducerIdAndEpoch {
                id: SPARE_ID,
                epoch: 0,
            }),
            Some(next),
        ) => next,
        other => panic!("{other:?}"),
    }
}

/// Clients never get the highest epoch. It serves to end the transaction of the one before.
#[test]
fn new_id_follows_the_last_epoch() {
    let last = ProducerIdAndEpoch {
        id: ID,
        epoch: i16::MAX - 1,
    };
    let end_last = |is_commit| {
        move |new_producer_id| Operation::EndTxn {
            producer: last,
            is_commit,
            client_version: 2,
            new_producer_id,
        }
    };

    let continued = |new_producer_id| Operation::InitProducerId {
        timeout_ms: 1000,
        expected: Some(last),
        new_producer_id,
    };

    let open = known(TransactionState::Ongoing, last);
    for is_commit in [true, false] {
        let decided = rotate(&open, end_last(is_commit));
        assert_eq!(
            decided.producer,
            ProducerIdAndEpoch {
                id: ID,
                epoch: i16::MAX
            },
            "for the markers"
        );

        let complete = decided.completed(0);
        assert_eq!(
            complete.producer,
            ProducerIdAndEpoch {
                id: SPARE_ID,
                epoch: 0
            }
        );
        assert_eq!(
            outcome(end_last(is_commit)(None).decide(Some(&complete), 2, 0)),
            "epoch 0"
        );

        let contradiction = if is_commit { "bad state" } else { "fenced" };
        assert_eq!(
            outcome(end_last(!is_commit)(None).decide(Some(&complete), 2, 0)),
            contradiction
        );
        assert_eq!(
            outcome(continued(None).decide(Some(&complete), 2, 0)),
            "Empty 0"
        );
    }

    // After a timeout, the producer gets the new id when it returns.
    let complete = open.fenced(2, 0).completed(0);
    assert_eq!(complete.producer.epoch, i16::MAX);

    let aborted = rotate(&complete, end_last(false));
    assert_eq!(aborted.state, TransactionState::CompleteAbort);
    assert_eq!(
        outcome(end_last(false)(None).decide(Some(&aborted), 2, 0)),
        "epoch 0",
        "the same request again"
    );
    assert_eq!(
        outcome(end_last(true)(None).decide(Some(&complete), 2, 0)),
        "fenced"
    );

    rotate(&complete, continued);
    rotate(&complete, |new_producer_id| Operation::InitProducerId {
        timeout_ms: 1000,
        expected: None,
        new_producer_id,
    });
    rotate(&known(TransactionState::Empty, last), continued);
}

#[test]
fn without_epochs_for_each_transaction_a_timeout_fences_the_producer() {
    let complete = known(TransactionState::Ongoing, CURRENT)
        .fenced(1, 0)
        .completed(0);
    assert_eq!(
        (complete.state, complete.producer),
        (TransactionState::CompleteAbort, NEWER)
    );
    assert_eq!(
        outcome(end(CURRENT, false, 0).decide(Some(&complete), 1, 0)),
        "fenced"
    );
    assert_eq!(
        outcome(begin(Some(CURRENT)).decide(Some(&complete), 1, 0)),
        "fenced"
    );
    assert_eq!(
        outcome(begin(None).decide(Some(&complete), 1, 0)),
        "Empty 7"
    );
}

#[test]
fn repeated_partition_is_confirmed_from_memory_only_if_the_epoch_identifies_the_transaction() {
    let known = known(TransactionState::Ongoing, CURRENT);
    for (client_version, expected) in [(2, "epoch 5"), (0, "Ongoing 5")] {
        let add = Operation::AddPartitions {
            producer: CURRENT,
            partitions: partitions(&[1]),
            client_version,
        };
        assert_eq!(
            outcome(add.decide(Some(&known), 2, 0)),
            expected,
            "client version {client_version}"
        );
    }
}

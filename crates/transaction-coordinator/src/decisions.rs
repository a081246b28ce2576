//! Decides a request from the state of its transactional id. The rules and errors are Kafka's.

use dohle_protocol::ErrorCode;

use crate::transaction::{
    EPOCH_PER_TRANSACTION, Partitions, ProducerIdAndEpoch, TransactionMetadata, TransactionState,
};

/// A request that may change the state of a transactional id.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// InitProducerId: a producer starts, or continues after an error.
    InitProducerId {
        timeout_ms: i32,
        expected: Option<ProducerIdAndEpoch>,
        new_producer_id: Option<i64>,
    },
    /// AddPartitionsToTxn and AddOffsetsToTxn.
    AddPartitions {
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
        client_version: i16,
    },
    /// EndTxn.
    EndTxn {
        producer: ProducerIdAndEpoch,
        is_commit: bool,
        client_version: i16,
        new_producer_id: Option<i64>,
    },
    /// The logs of these partitions have the producer in this epoch. If that is beyond the coordinator's, its id is
    /// given up. Otherwise the operation fails, and changes nothing.
    CompareEpoch {
        logged: ProducerIdAndEpoch,
        partitions: Partitions,
    },
}

/// The successful reply to an [`Operation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperationResult {
    /// The operation needs a new producer id, and must be repeated with one.
    NeedsProducerId,
    /// The producer that may continue.
    Producer(ProducerIdAndEpoch),
}

/// The decision about an [`Operation`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Decision {
    /// The operation succeeds. With a new state, the reply waits until that is committed.
    Reply(OperationResult, Option<TransactionMetadata>),
    /// Store a new state, and decide again when its transaction has ended.
    Retry(TransactionMetadata),
    /// Decide again when the current transaction has ended.
    AwaitCompletion,
    Fail(ErrorCode),
    /// Store this state again, and fail once that is committed. A coordinator that was replaced cannot commit it, so it
    /// answers with a transient error instead of a fatal one.
    FailIfCurrent(ErrorCode, TransactionMetadata),
}

impl Decision {
    fn unchanged(producer: ProducerIdAndEpoch) -> Self {
        Self::Reply(OperationResult::Producer(producer), None)
    }

    fn changed(next: TransactionMetadata) -> Self {
        Self::Reply(
            OperationResult::Producer(next.producer_afterwards()),
            Some(next),
        )
    }
}

impl Operation {
    /// Decides about the operation. `feature_level` is the level of `transaction.version` in the cluster.
    pub(crate) fn decide(
        &self,
        known: Option<&TransactionMetadata>,
        feature_level: i16,
        now_ms: i64,
    ) -> Decision {
        match self {
            Self::InitProducerId {
                timeout_ms,
                expected,
                new_producer_id,
            } => match known {
                Some(known) => init_producer_id(
                    known,
                    *timeout_ms,
                    *expected,
                    *new_producer_id,
                    feature_level,
                    now_ms,
                ),
                None => match new_producer_id {
                    Some(id) => {
                        Decision::changed(TransactionMetadata::new(*id, *timeout_ms, now_ms))
                    }
                    None => Decision::Reply(OperationResult::NeedsProducerId, None),
                },
            },
            // This comes first: the producer may already have the id that follows the transaction.
            Self::AddPartitions { .. } if known.is_some_and(|known| known.state.is_ending()) => {
                Decision::AwaitCompletion
            }
            Self::AddPartitions {
                producer,
                partitions,
                client_version,
            } => match check(known, *producer) {
                Err(error) => Decision::Fail(error),
                // Older clients use one epoch for many transactions, so a coordinator that was replaced without knowing
                // it could mistake a new transaction for the one that it remembers. It finds out when it
                // cannot commit the record.
                Ok(known)
                    if *client_version >= EPOCH_PER_TRANSACTION
                        && known.state == TransactionState::Ongoing
                        && known.has_partitions(partitions) =>
                {
                    Decision::unchanged(*producer)
                }
                Ok(known) => {
                    Decision::changed(known.with_partitions(partitions, *client_version, now_ms))
                }
            },
            Self::EndTxn {
                producer,
                is_commit,
                client_version,
                new_producer_id,
            } => match known {
                None => Decision::Fail(ErrorCode::InvalidProducerIdMapping),
                Some(known) if *client_version >= EPOCH_PER_TRANSACTION => end(
                    known,
                    *producer,
                    *is_commit,
                    *client_version,
                    *new_producer_id,
                    now_ms,
                ),
                Some(_) => end_with_same_epoch(known, *producer, *is_commit, now_ms),
            },
            Self::CompareEpoch { logged, partitions } => match known {
                Some(known)
                    if known.producer.id == logged.id && known.producer.epoch < logged.epoch =>
                {
                    if known.state.is_ending() {
                        Decision::AwaitCompletion
                    } else {
                        Decision::changed(
                            known
                                .exhausted(partitions, now_ms)
                                .fenced(feature_level, now_ms),
                        )
                    }
                }
                _ => Decision::Fail(ErrorCode::ProducerFenced),
            },
        }
    }
}

/// Checks that a producer is the current one of its transactional id.
pub(crate) fn check(
    known: Option<&TransactionMetadata>,
    producer: ProducerIdAndEpoch,
) -> Result<&TransactionMetadata, ErrorCode> {
    match known {
        // It has timed out in its last epoch. It can abort and continue, but would give up at an unknown id.
        Some(known)
            if known.state == TransactionState::CompleteAbort
                && known.previous_producer_id == producer.id
                && known.producer.id != producer.id
                && producer.is_exhausted() =>
        {
            Err(ErrorCode::ProducerFenced)
        }
        Some(known) if known.producer.id != producer.id => Err(ErrorCode::InvalidProducerIdMapping),
        Some(known) if known.producer.epoch != producer.epoch => Err(ErrorCode::ProducerFenced),
        Some(known) => Ok(known),
        None => Err(ErrorCode::InvalidProducerIdMapping),
    }
}

fn init_producer_id(
    known: &TransactionMetadata,
    timeout_ms: i32,
    expected: Option<ProducerIdAndEpoch>,
    new_producer_id: Option<i64>,
    feature_level: i16,
    now_ms: i64,
) -> Decision {
    if known.state.is_ending() {
        return Decision::AwaitCompletion;
    }

    let current = known.producer;
    let is_known = |expected: ProducerIdAndEpoch| {
        // The client may not have received the new id that follows the last epoch.
        expected.id == current.id
            || (expected.id == known.previous_producer_id && expected.is_exhausted())
    };

    if !expected.is_none_or(is_known) {
        return Decision::Fail(ErrorCode::ProducerFenced);
    }
    if known.state == TransactionState::Ongoing {
        return Decision::Retry(known.fenced(feature_level, now_ms));
    }

    // A client that continues may repeat the request.
    let is_repeated =
        expected.is_some_and(|expected| expected.epoch >= 0 && expected.epoch == known.last_epoch);
    if expected.is_some_and(|expected| expected.epoch != current.epoch) && !is_repeated {
        return Decision::Fail(ErrorCode::ProducerFenced);
    }

    let producer = match new_producer_id {
        _ if is_repeated && !current.is_reserved() => current,
        _ if !current.is_exhausted() => current.next(),
        Some(id) => ProducerIdAndEpoch { id, epoch: 0 },
        None => return Decision::Reply(OperationResult::NeedsProducerId, None),
    };

    let last_epoch = expected.map_or(-1, |expected| expected.epoch);
    Decision::changed(known.begin_producer(producer, last_epoch, timeout_ms, now_ms))
}

/// Ends a transaction of a client that uses the same epoch for all transactions.
fn end_with_same_epoch(
    known: Option<&TransactionMetadata>,
    producer: ProducerIdAndEpoch,
    is_commit: bool,
    now_ms: i64,
) -> Decision {
    let known = match check(known, producer) {
        Ok(known) => known,
        Err(error) => return Decision::Fail(error),
    };
    match known.state {
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
            Decision::AwaitCompletion
        }
        TransactionState::Ongoing => Decision::changed(known.decided(is_commit, 0, -1, now_ms)),
        // This is a repeated request, unless the coordinator was replaced and has missed a later transaction. Only the
        // current one can commit the state again.
        TransactionState::CompleteCommit if is_commit => Decision::changed(known.clone()),
        TransactionState::CompleteAbort if !is_commit => Decision::changed(known.clone()),
        TransactionState::Empty
        | TransactionState::CompleteCommit
        | TransactionState::CompleteAbort => Decision::Fail(ErrorCode::InvalidTxnState),
    }
}

/// Ends a transaction of a client that gets a new epoch for each one. A repeated request thus has the previous epoch.
fn end(
    known: &TransactionMetadata,
    producer: ProducerIdAndEpoch,
    is_commit: bool,
    client_version: i16,
    new_producer_id: Option<i64>,
    now_ms: i64,
) -> Decision {
    if known.state.is_ending() {
        // This may be the same request again, or the end of the next transaction, whose producer can have a new id.
        return Decision::AwaitCompletion;
    }

    let current = known.producer;
    let is_repeated_with_old_id = known.previous_producer_id == producer.id
        && producer.id != current.id
        && producer.epoch == i16::MAX - 1
        && current.epoch == 0;
    if producer.id != current.id && !is_repeated_with_old_id {
        return Decision::Fail(ErrorCode::InvalidProducerIdMapping);
    }

    let is_repeated =
        known.state.is_complete() && (is_repeated_with_old_id || current.is_next_of(producer));
    if !is_repeated && producer != current {
        return Decision::Fail(ErrorCode::ProducerFenced);
    }

    if is_repeated {
        let was_committed = known.state == TransactionState::CompleteCommit;
        return match new_producer_id {
            // The coordinator has aborted it after its timeout. Clients recover from this error (KAFKA-20785).
            _ if is_commit && !was_committed => Decision::Fail(ErrorCode::ProducerFenced),
            _ if was_committed != is_commit => Decision::Fail(ErrorCode::InvalidTxnState),
            _ if !current.is_reserved() => Decision::unchanged(current),
            Some(id) => Decision::changed(known.with_new_id(id, now_ms)),
            None => Decision::Reply(OperationResult::NeedsProducerId, None),
        };
    }

    // A client may abort a transaction to which nothing was added, and gets a new epoch for it. A commit shows that
    // this coordinator has missed the transaction, or has lost it in a power cut. Kafka confirms such a commit since
    // KAFKA-21181, although no partition gets a marker.
    if known.state != TransactionState::Ongoing && is_commit {
        return Decision::FailIfCurrent(ErrorCode::InvalidTxnState, known.clone());
    }

    match new_producer_id {
        _ if !current.is_exhausted() => {
            Decision::changed(known.decided(is_commit, client_version, -1, now_ms))
        }
        Some(id) => Decision::changed(known.decided(is_commit, client_version, id, now_ms)),
        None => Decision::Reply(OperationResult::NeedsProducerId, None),
    }
}

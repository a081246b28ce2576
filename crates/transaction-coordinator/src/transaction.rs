//! The state of one transactional id, and the steps that it can take.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_model::TopicName;

/// The partitions of a transaction, by topic.
pub type Partitions = BTreeMap<TopicName, BTreeSet<i32>>;

/// The level of `transaction.version` from which on each transaction has an epoch of its own.
pub(crate) const EPOCH_PER_TRANSACTION: i16 = 2;

/// One instance of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    /// The producer's id.
    pub id: i64,
    /// The producer's epoch.
    pub epoch: i16,
}

impl ProducerIdAndEpoch {
    /// Whether the id has no further epoch for a client.
    pub(crate) fn is_exhausted(self) -> bool {
        self.epoch >= i16::MAX - 1
    }

    /// Whether this is the epoch after the last one for clients. It only serves to end their last transaction.
    pub(crate) fn is_reserved(self) -> bool {
        self.epoch == i16::MAX
    }

    /// Whether `self` follows `former` directly, with the same id.
    pub(crate) fn is_next_of(self, former: Self) -> bool {
        self.id == former.id && former.epoch.checked_add(1) == Some(self.epoch)
    }

    pub(crate) fn next(self) -> Self {
        Self {
            epoch: self.epoch.saturating_add(1),
            ..self
        }
    }
}

/// The states of a transaction, as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TransactionState {
    /// There has been no transaction with this producer.
    Empty,
    Ongoing,
    /// Decided, but not all partitions have the marker yet.
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

impl TransactionState {
    const ALL: [(Self, i8, &'static str); 6] = [
        (Self::Empty, 0, "Empty"),
        (Self::Ongoing, 1, "Ongoing"),
        (Self::PrepareCommit, 2, "PrepareCommit"),
        (Self::PrepareAbort, 3, "PrepareAbort"),
        (Self::CompleteCommit, 4, "CompleteCommit"),
        (Self::CompleteAbort, 5, "CompleteAbort"),
    ];

    pub(crate) fn code(self) -> i8 {
        Self::ALL[self as usize].1
    }

    /// Kafka's name of the state.
    pub(crate) fn name(self) -> &'static str {
        Self::ALL[self as usize].2
    }

    /// Whether Kafka has a state of this name, including those that only exist in memory there.
    pub(crate) fn has_name(name: &str) -> bool {
        matches!(name, "Dead" | "PrepareEpochFence")
            || Self::ALL.iter().any(|(_, _, known)| *known == name)
    }

    pub(crate) fn from_code(code: i8) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(_, known, _)| *known == code)
            .map(|(state, ..)| *state)
    }

    /// Whether the outcome is decided and the partitions are being notified.
    pub(crate) fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether all partitions know the outcome.
    pub(crate) fn is_complete(self) -> bool {
        matches!(self, Self::CompleteCommit | Self::CompleteAbort)
    }
}

/// The state of a transactional id.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TransactionMetadata {
    pub(crate) producer: ProducerIdAndEpoch,
    /// The producer id before the last step.
    pub(crate) previous_producer_id: i64,
    /// The producer id after the current transaction, if the epochs of this one are used up, otherwise -1.
    pub(crate) next_producer_id: i64,
    /// The epoch with which a client may repeat the last step, or -1. It is stored from `transaction.version` 1
    /// on (KAFKA-20357).
    pub(crate) last_epoch: i16,
    pub(crate) timeout_ms: i32,
    pub(crate) state: TransactionState,
    pub(crate) partitions: Partitions,
    /// When the current transaction began, or -1.
    pub(crate) started_ms: i64,
    pub(crate) updated_ms: i64,
    /// The level of `transaction.version` that the client follows.
    pub(crate) client_version: i16,
}

impl TransactionMetadata {
    /// The state of a new transactional id.
    pub(crate) fn new(producer_id: i64, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            producer: ProducerIdAndEpoch {
                id: producer_id,
                epoch: 0,
            },
            previous_producer_id: producer_id,
            next_producer_id: -1,
            last_epoch: -1,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: now_ms,
            client_version: 0,
        }
    }

    fn step(&self, state: TransactionState, now_ms: i64) -> Self {
        Self {
            state,
            previous_producer_id: self.producer.id,
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// The state after a new instance of the producer has started.
    pub(crate) fn begin_producer(
        &self,
        producer: ProducerIdAndEpoch,
        last_epoch: i16,
        timeout_ms: i32,
        now_ms: i64,
    ) -> Self {
        Self {
            producer,
            last_epoch,
            timeout_ms,
            partitions: Partitions::new(),
            started_ms: -1,
            ..self.step(TransactionState::Empty, now_ms)
        }
    }

    pub(crate) fn has_partitions(&self, partitions: &Partitions) -> bool {
        partitions.iter().all(|(topic, partitions)| {
            partitions.is_empty()
                || self
                    .partitions
                    .get(topic)
                    .is_some_and(|known| partitions.is_subset(known))
        })
    }

    /// Adds partitions to the open transaction, or opens one.
    pub(crate) fn with_partitions(
        &self,
        partitions: &Partitions,
        client_version: i16,
        now_ms: i64,
    ) -> Self {
        let mut next = self.step(TransactionState::Ongoing, now_ms);

        if self.state != TransactionState::Ongoing {
            next.started_ms = now_ms;
        }

        next.client_version = client_version;

        for (topic, partitions) in partitions {
            next.partitions
                .entry(topic.clone())
                .or_default()
                .extend(partitions);
        }

        next
    }

    /// Decides the outcome. `next_producer_id` is -1 unless the epochs of the current id are used up.
    pub(crate) fn decided(
        &self,
        is_commit: bool,
        client_version: i16,
        next_producer_id: i64,
        now_ms: i64,
    ) -> Self {
        let mut next = self.step(
            if is_commit {
                TransactionState::PrepareCommit
            } else {
                TransactionState::PrepareAbort
            },
            now_ms,
        );

        if self.state != TransactionState::Ongoing {
            next.started_ms = now_ms;
        }

        if client_version >= EPOCH_PER_TRANSACTION {
            next.producer = self.producer.next();
            next.last_epoch = self.producer.epoch;
        }

        next.next_producer_id = next_producer_id;
        next.client_version = client_version;
        next
    }

    /// Aborts the open transaction and fences its producer, which is gone or takes too long. `feature_level` is the
    /// level of `transaction.version` in the cluster. If each transaction has an epoch of its own, the producer may
    /// still abort the transaction itself, as if its first attempt had not been answered, and then continue.
    pub(crate) fn fenced(&self, feature_level: i16, now_ms: i64) -> Self {
        if feature_level >= EPOCH_PER_TRANSACTION {
            return self.decided(false, EPOCH_PER_TRANSACTION, -1, now_ms);
        }

        Self {
            producer: self.producer.next(),
            last_epoch: -1,
            ..self.decided(false, 0, -1, now_ms)
        }
    }

    /// Skips to the last epoch, with an open transaction that includes `partitions`. A coordinator that has lost epochs
    /// cannot know how many, but every partition accepts the abort in the reserved one, and a new id follows it.
    pub(crate) fn exhausted(&self, partitions: &Partitions, now_ms: i64) -> Self {
        let producer = ProducerIdAndEpoch {
            epoch: i16::MAX - 1,
            ..self.producer
        };

        Self {
            producer,
            ..self.with_partitions(partitions, self.client_version, now_ms)
        }
    }

    /// Replaces a producer id whose reserved epoch has ended the last transaction.
    pub(crate) fn with_new_id(&self, id: i64, now_ms: i64) -> Self {
        Self {
            producer: ProducerIdAndEpoch { id, epoch: 0 },
            ..self.step(self.state, now_ms)
        }
    }

    /// The producer after a decided transaction, as the client learns it at the decision.
    pub(crate) fn producer_afterwards(&self) -> ProducerIdAndEpoch {
        match self.next_producer_id {
            -1 => self.producer,
            id => ProducerIdAndEpoch { id, epoch: 0 },
        }
    }

    /// The state once all partitions have the marker.
    pub(crate) fn completed(&self, now_ms: i64) -> Self {
        let state = if self.state == TransactionState::PrepareCommit {
            TransactionState::CompleteCommit
        } else {
            TransactionState::CompleteAbort
        };

        Self {
            producer: self.producer_afterwards(),
            next_producer_id: -1,
            partitions: Partitions::new(),
            ..self.step(state, now_ms)
        }
    }

    /// Whether the open transaction has lasted too long, by the wall clock or by the time for which this coordinator
    /// has `watched` it. As in Kafka, the longest timeout stands for none.
    pub(crate) fn is_overdue(&self, now_ms: i64, watched: Duration) -> bool {
        let watched_ms = i64::try_from(watched.as_millis()).unwrap_or(i64::MAX);
        let open_ms = now_ms.saturating_sub(self.started_ms).max(watched_ms);
        self.timeout_ms != i32::MAX && open_ms > i64::from(self.timeout_ms)
    }
}

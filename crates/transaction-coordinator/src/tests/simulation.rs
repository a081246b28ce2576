//! Random sequences of requests, failures and changes of the coordinator, against the promises made to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_protocol::ErrorCode;
use proptest::prelude::*;

use super::machine::{ID, Machine, Writes, partitions, received};
use crate::markers::OutgoingMarkers;
use crate::shard::TransactionRequest;
use crate::transaction::{
    EPOCH_PER_TRANSACTION, ProducerIdAndEpoch, TransactionMetadata, TransactionState,
};

/// The number of partitions to which clients write.
const PARTITIONS: i32 = 3;

#[derive(Clone, Debug)]
enum Step {
    /// A client starts, or continues.
    Begin(usize, bool),
    /// A client writes a record to a partition.
    Write(usize, i32),
    /// A client ends its transaction. It may not receive the answer.
    End(usize, bool, bool),
    /// A marker reaches its partition. The coordinator may not receive the answer.
    DeliverMarker(usize, bool),
    /// Another broker becomes the coordinator, or this one again.
    ChangeLeader,
    /// The requests of the next steps are decided before any record is written.
    Gather(u8),
    /// The next records are not written.
    FailWrite,
    /// The next records are not committed in time.
    TimeOutWrite,
    Wait(u16),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0_usize..2, any::<bool>()).prop_map(|(client, continues)| Step::Begin(client, continues)),
        12 => (0_usize..2, 0..PARTITIONS).prop_map(|(client, partition)| Step::Write(client, partition)),
        10 => (0_usize..2, any::<bool>(), prop::bool::weighted(0.8))
            .prop_map(|(client, is_commit, is_answered)| Step::End(client, is_commit, is_answered)),
        12 => (0_usize..100, prop::bool::weighted(0.8))
            .prop_map(|(marker, is_answered)| Step::DeliverMarker(marker, is_answered)),
        3 => Just(Step::ChangeLeader),
        2 => (2_u8..5).prop_map(Step::Gather),
        1 => Just(Step::FailWrite),
        1 => Just(Step::TimeOutWrite),
        2 => (1_u16..70).prop_map(Step::Wait),
    ]
}

/// The number of a client's transaction.
type Number = usize;

/// What the leader of a partition knows of a producer.
struct Writer {
    epoch: i16,
    coordinator_epoch: i32,
    open: Option<Number>,
}

/// A partition, with the rules of `dohle_log` for batches and markers.
#[derive(Default)]
struct Partition {
    writers: BTreeMap<i64, Writer>,
    /// The transactions with records here, and their outcomes.
    outcomes: BTreeMap<Number, Option<bool>>,
}

impl Partition {
    fn has_open_transaction(&self, producer: ProducerIdAndEpoch) -> bool {
        self.writers
            .get(&producer.id)
            .is_some_and(|known| known.epoch == producer.epoch && known.open.is_some())
    }

    fn write(&mut self, producer: ProducerIdAndEpoch, number: Number) {
        let ProducerIdAndEpoch { id, epoch } = producer;
        let writer = self.writers.entry(id).or_insert(Writer {
            epoch,
            coordinator_epoch: -1,
            open: None,
        });

        if epoch < writer.epoch {
            return;
        }

        writer.epoch = epoch;
        assert_eq!(
            *writer.open.get_or_insert(number),
            number,
            "two transactions became one"
        );

        let outcome = self.outcomes.entry(number).or_default();
        assert_eq!(*outcome, None, "transaction {number} goes on after its end");
    }

    fn mark(&mut self, markers: &OutgoingMarkers) {
        let OutgoingMarkers {
            producer: ProducerIdAndEpoch { id, epoch },
            marker,
            transaction_version,
            ..
        } = markers;

        let new = Writer {
            epoch: *epoch,
            coordinator_epoch: marker.coordinator_epoch,
            open: None,
        };

        if let Some(known) = self.writers.get(id) {
            let is_strict = i16::from(*transaction_version) >= EPOCH_PER_TRANSACTION;
            let is_repeated =
                is_strict && *epoch == known.epoch && (known.open.is_none() || *epoch < i16::MAX);
            if is_repeated
                || *epoch < known.epoch
                || marker.coordinator_epoch < known.coordinator_epoch
            {
                return;
            }

            if let Some(number) = known.open {
                self.outcomes.insert(number, Some(marker.is_commit));
            }
        }

        self.writers.insert(*id, new);
    }
}

/// Markers on their way to their partitions.
struct Sending {
    markers: OutgoingMarkers,
    left: BTreeSet<i32>,
}

struct Client {
    /// The level of `transaction.version` that it follows.
    version: i16,
    /// What it knows about itself.
    producer: Option<ProducerIdAndEpoch>,
    transaction: Number,
    /// The partitions that it has added, if it does so itself.
    added: BTreeSet<i32>,
    has_written: bool,
    /// The outcome that it has asked for, until it receives the answer.
    ending: Option<bool>,
    /// Whether another client may have taken over, or it does not know its latest epoch.
    may_be_fenced: bool,
    /// Whether its transaction may have taken too long.
    may_be_late: bool,
}

struct World {
    machine: Machine,
    clients: [Client; 2],
    partitions: Vec<Partition>,
    sendings: Vec<Sending>,
    /// The outcomes that clients have asked for, and whether they were promised.
    asked: BTreeMap<Number, (bool, bool)>,
    last_transaction: Number,
    /// How many steps are left in this turn of the coordinator.
    gathered_steps: u8,
}

impl World {
    /// `epoch` is that of the producer before.
    fn new(feature_level: i16, versions: [i16; 2], epoch: i16) -> Self {
        let known = TransactionMetadata {
            producer: ProducerIdAndEpoch { id: 50, epoch },
            ..TransactionMetadata::new(50, 60_000, 0)
        };

        let client = |version: i16| Client {
            version: if feature_level < EPOCH_PER_TRANSACTION {
                0
            } else {
                version
            },
            producer: None,
            transaction: 0,
            added: BTreeSet::new(),
            has_written: false,
            ending: None,
            may_be_fenced: true,
            may_be_late: false,
        };

        Self {
            machine: Machine::at(feature_level, Some(known)),
            clients: versions.map(client),
            partitions: (0..PARTITIONS).map(|_| Partition::default()).collect(),
            sendings: Vec::new(),
            asked: BTreeMap::new(),
            last_transaction: 0,
            gathered_steps: 0,
        }
    }

    fn run_step(&mut self, step: &Step) {
        match step {
            Step::Begin(client, continues) => self.begin(*client, *continues),
            Step::Write(client, partition) => self.write(*client, *partition),
            Step::End(client, is_commit, is_answered) => {
                self.end(*client, *is_commit, *is_answered)
            }
            Step::DeliverMarker(marker, is_answered) => self.deliver(*marker, *is_answered),
            Step::ChangeLeader => self.machine.change_leader(),
            Step::Gather(steps) => self.gathered_steps = *steps,
            Step::FailWrite => self.machine.writes = Writes::Fail,
            Step::TimeOutWrite => self.machine.writes = Writes::TimeOut,
            Step::Wait(seconds) => self.wait(*seconds),
        }

        if !matches!(step, Step::Gather(_) | Step::FailWrite | Step::TimeOutWrite) {
            self.gathered_steps = self.gathered_steps.saturating_sub(1);
            if self.gathered_steps == 0 {
                self.machine.finish_turn();
                self.machine.writes = Writes::Succeed;
            }
        }

        self.machine.is_gathering = self.gathered_steps > 0;
        self.collect_markers();
    }

    fn wait(&mut self, seconds: u16) {
        self.machine
            .advance(Duration::from_secs(u64::from(seconds)));
        self.clients
            .iter_mut()
            .for_each(|client| client.may_be_late = true);
    }

    fn next_transaction(&mut self, client: usize, producer: ProducerIdAndEpoch) {
        assert!(producer.epoch < i16::MAX, "this epoch is reserved");

        self.last_transaction += 1;

        let client = &mut self.clients[client];
        client.producer = Some(producer);
        client.transaction = self.last_transaction;
        client.added.clear();
        client.has_written = false;
        client.ending = None;
        client.may_be_late = false;
    }

    fn begin(&mut self, client: usize, continues: bool) {
        let expected = if continues {
            self.clients[client].producer
        } else {
            None
        };
        self.clients
            .iter_mut()
            .for_each(|client| client.may_be_fenced = true);

        if let Some(Ok(producer)) = self.machine.begin(expected) {
            self.next_transaction(client, producer);
            self.clients[client].may_be_fenced = false;
        }
    }

    /// Checks that an error is not fatal without a reason.
    fn check(&mut self, client: usize, error: ErrorCode, request: &str) {
        let known = &mut self.clients[client];

        if error == ErrorCode::ConcurrentTransactions {
            return;
        }

        assert!(
            known.may_be_fenced || known.may_be_late,
            "{request} fails with {error:?}"
        );

        if known.version >= EPOCH_PER_TRANSACTION && !known.may_be_fenced {
            // It can still abort its transaction.
            assert_ne!(known.ending, Some(false), "abort fails with {error:?}");

            if known.ending.is_none() {
                known.ending = Some(false);
                return;
            }
        }

        known.producer = None;
    }

    /// Writes a record, and before that adds the partition to the transaction if that is necessary.
    fn write(&mut self, client: usize, partition: i32) {
        let index = usize::try_from(partition).unwrap();

        let Client {
            version,
            producer,
            transaction,
            ending,
            ..
        } = self.clients[client];

        let (Some(producer), None) = (producer, ending) else {
            return;
        };

        if version < EPOCH_PER_TRANSACTION && !self.clients[client].added.contains(&partition) {
            match self.machine.add(producer, partition, version) {
                Some(Ok(_)) => self.clients[client].added.insert(partition),
                Some(Err(error)) => return self.check(client, error, "AddPartitionsToTxn"),
                None => return,
            };
        }

        if !self.partitions[index].has_open_transaction(producer) {
            let belongs = if version < EPOCH_PER_TRANSACTION {
                let transactional_id = ID.into();
                let partitions = partitions(&[partition]);
                let mut reply = self
                    .machine
                    .request(|responder| TransactionRequest::Verify {
                        transactional_id,
                        producer,
                        partitions,
                        responder,
                    });

                matches!(received(&mut reply), Some(Ok(missing)) if missing.is_empty())
            } else {
                match self.machine.add(producer, partition, version) {
                    Some(Err(error)) => return self.check(client, error, "Produce"),
                    added => added.is_some(),
                }
            };

            if !belongs {
                return;
            }
        }

        self.clients[client].has_written = true;
        self.partitions[index].write(producer, transaction);
    }

    fn end(&mut self, client: usize, is_commit: bool, is_answered: bool) {
        let Client {
            version,
            producer,
            transaction,
            ending,
            has_written,
            ..
        } = self.clients[client];

        let Some(producer) = producer else { return };
        if ending.is_none() && !has_written {
            // There is nothing to end.
            return;
        }

        let is_commit = ending.unwrap_or(is_commit);
        self.clients[client].ending = Some(is_commit);
        self.asked.entry(transaction).or_insert((is_commit, false));

        let answer = self.machine.end(producer, is_commit, version);
        if !is_answered {
            return;
        }

        match answer {
            Some(Ok(next)) => {
                self.asked.insert(transaction, (is_commit, true));
                self.next_transaction(client, next);
            }
            Some(Err(error)) => self.check(client, error, "EndTxn"),
            None => {}
        }
    }

    fn deliver(&mut self, marker: usize, is_answered: bool) {
        let on_their_way: Vec<(usize, i32)> = (0..)
            .zip(&self.sendings)
            .flat_map(|(index, sending)| {
                sending
                    .left
                    .iter()
                    .map(move |partition| (index, *partition))
            })
            .collect();

        if on_their_way.is_empty() {
            return;
        }

        let (index, partition) = on_their_way[marker % on_their_way.len()];
        let sending = &mut self.sendings[index];
        self.partitions[usize::try_from(partition).unwrap()].mark(&sending.markers);

        // Without an answer, the marker is sent again if its coordinator still needs it.
        if !is_answered && sending.markers.lease.is_valid() {
            return;
        }

        sending.left.remove(&partition);

        if sending.left.is_empty() {
            let Sending { markers, .. } = self.sendings.remove(index);
            self.machine.markers_written(&markers);
        }
    }

    fn collect_markers(&mut self) {
        for markers in self.machine.outbox.take() {
            let left = markers.partitions.values().flatten().copied().collect();
            self.sendings.push(Sending { markers, left });
        }
    }

    /// Lets everything come to an end.
    fn finish(&mut self) {
        for _ in 0..5 {
            self.run_step(&Step::Wait(80));
            while !self.sendings.is_empty() {
                self.deliver(0, true);
                self.collect_markers();
            }
        }

        assert!(
            !self
                .machine
                .state()
                .is_some_and(|state| state.is_ending() || state == TransactionState::Ongoing)
        );
    }

    /// Checks that each transaction has one outcome, the promised one.
    fn check_outcomes(&self) {
        let mut found: BTreeMap<Number, BTreeSet<bool>> = BTreeMap::new();
        for partition in &self.partitions {
            for (number, outcome) in &partition.outcomes {
                let outcome =
                    outcome.unwrap_or_else(|| panic!("transaction {number} does not end"));
                found.entry(*number).or_default().insert(outcome);
            }
        }

        for (number, outcomes) in found {
            assert_eq!(outcomes.len(), 1, "transaction {number} has two outcomes");

            let (asked, is_promised) = self.asked.get(&number).copied().unwrap_or((false, true));
            let is_right = outcomes.contains(&asked) || (!is_promised && outcomes.contains(&false));
            assert!(
                is_right,
                "transaction {number} has the outcome {outcomes:?}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, ..ProptestConfig::default() })]

    #[test]
    fn every_transaction_ends_as_promised(
        feature_level in 1_i16..=2,
        versions in prop::array::uniform2(prop::sample::select(vec![0_i16, 2])),
        epoch in prop::sample::select(vec![0, i16::MAX - 6, i16::MAX - 3]),
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut world = World::new(feature_level, versions, epoch);
        for step in &steps {
            world.run_step(step);
        }

        world.finish();
        world.check_outcomes();
    }
}

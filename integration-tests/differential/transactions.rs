//! Transactions of every generation of clients: their whole life, and requests at the wrong moment.

use crate::batches::Batch;
use crate::corpus::{Case, Preparation, Step, create_topic};
use crate::value::Value;

const TRANSACTIONAL: i16 = 0x10;
const TRANSACTION_KEY: i64 = 1;

/// The versions of the requests that a client uses together.
#[derive(Clone, Copy, Debug)]
struct Versions {
    init: i16,
    /// Of `AddPartitionsToTxn` and `AddOffsetsToTxn`, unless the client leaves both to the broker.
    add: Option<i16>,
    produce: i16,
    commit_offsets: i16,
    end: i16,
}

const GENERATIONS: [Versions; 7] = [
    Versions {
        init: 0,
        add: Some(0),
        produce: 3,
        commit_offsets: 0,
        end: 0,
    },
    Versions {
        init: 1,
        add: Some(1),
        produce: 7,
        commit_offsets: 1,
        end: 1,
    },
    Versions {
        init: 2,
        add: Some(2),
        produce: 9,
        commit_offsets: 2,
        end: 2,
    },
    Versions {
        init: 3,
        add: Some(3),
        produce: 10,
        commit_offsets: 3,
        end: 3,
    },
    Versions {
        init: 4,
        add: Some(3),
        produce: 11,
        commit_offsets: 4,
        end: 4,
    },
    Versions {
        init: 5,
        add: None,
        produce: 12,
        commit_offsets: 5,
        end: 5,
    },
    Versions {
        init: 5,
        add: None,
        produce: 12,
        commit_offsets: 6,
        end: 5,
    },
];

/// Requests about one transactional id, with a topic and a group of the same name.
struct Script {
    name: String,
    versions: Versions,
    steps: Vec<Step>,
}

impl Script {
    fn new(name: &str, versions: Versions) -> Self {
        let keys = Value::Array(vec![Value::text(name)]);
        let find = |kind| {
            let request = vec![
                ("KeyType", Value::Int(kind)),
                ("CoordinatorKeys", keys.clone()),
            ];
            Step::new(10, 4, Value::of(request)).until_equal()
        };

        let steps = vec![create_topic(name, 2, &[]), find(TRANSACTION_KEY), find(0)];
        Self {
            name: name.to_owned(),
            versions,
            steps,
        }
    }

    fn producer(&self) -> Vec<(&'static str, Value)> {
        vec![
            ("TransactionalId", Value::text(&self.name)),
            ("ProducerId", Value::symbol(&self.symbol("producer"))),
            ("ProducerEpoch", Value::symbol(&self.symbol("epoch"))),
        ]
    }

    fn symbol(&self, kind: &str) -> String {
        format!("{kind}:{}", self.name)
    }

    fn push(&mut self, key: i16, version: i16, fields: Vec<(&str, Value)>) -> &mut Step {
        self.steps.push(Step::new(key, version, Value::of(fields)));
        self.steps.last_mut().expect("just added")
    }

    /// `known` makes the producer name its id and epoch (KIP-360).
    fn init(&mut self, timeout_ms: i64, known: bool) {
        let (id, epoch) = match known {
            true => (
                Value::symbol(&self.symbol("producer")),
                Value::symbol(&self.symbol("epoch")),
            ),
            false => (Value::Int(-1), Value::Int(-1)),
        };

        let fields = vec![
            ("TransactionalId", Value::text(&self.name)),
            ("TransactionTimeoutMs", Value::Int(timeout_ms)),
            ("ProducerId", id),
            ("ProducerEpoch", epoch),
        ];

        let remember = vec![
            (self.symbol("producer"), "ProducerId"),
            (self.symbol("epoch"), "ProducerEpoch"),
        ];
        let version = self.versions.init;
        self.push(22, version, fields).remember.extend(remember);
    }

    fn add_partition(&mut self, partition: i64) {
        let Some(version) = self.versions.add else {
            return;
        };

        let topic = Value::of(vec![
            ("Name", Value::text(&self.name)),
            ("Partitions", Value::Array(vec![Value::Int(partition)])),
        ]);
        let fields = vec![
            ("V3AndBelowTransactionalId", Value::text(&self.name)),
            (
                "V3AndBelowProducerId",
                Value::symbol(&self.symbol("producer")),
            ),
            (
                "V3AndBelowProducerEpoch",
                Value::symbol(&self.symbol("epoch")),
            ),
            ("V3AndBelowTopics", Value::Array(vec![topic])),
        ];

        self.push(24, version, fields);
    }

    fn produce(&mut self, partition: i64, sequence: i32) {
        let batch = Batch {
            attributes: TRANSACTIONAL,
            ..Batch::of_producer(0, 0, sequence)
        };
        let records = Value::Produced {
            producer: self.symbol("producer"),
            epoch: self.symbol("epoch"),
            batch: Box::new(batch),
        };
        let partition = Value::of(vec![("Index", Value::Int(partition)), ("Records", records)]);
        let topic = Value::of(vec![
            ("Name", Value::text(&self.name)),
            ("PartitionData", Value::Array(vec![partition])),
        ]);

        let fields = vec![
            ("TransactionalId", Value::text(&self.name)),
            ("Acks", Value::Int(-1)),
            ("TimeoutMs", Value::Int(10_000)),
            ("TopicData", Value::Array(vec![topic])),
        ];

        let version = self.versions.produce;
        self.push(0, version, fields);
    }

    fn commit_offset(&mut self, offset: i64) {
        let mut fields = self.producer();
        fields.push(("GroupId", Value::text(&self.name)));

        if let Some(version) = self.versions.add {
            self.push(25, version, fields.clone());
        }

        let partition = Value::of(vec![
            ("PartitionIndex", Value::Int(0)),
            ("CommittedOffset", Value::Int(offset)),
            ("CommittedMetadata", Value::text("note")),
        ]);
        let topic = Value::of(vec![
            ("Name", Value::text("plain")),
            ("TopicId", Value::symbol("topic:plain")),
            ("Partitions", Value::Array(vec![partition])),
        ]);
        fields.push(("Topics", Value::Array(vec![topic])));

        let version = self.versions.commit_offsets;
        self.push(28, version, fields);
    }

    fn end(&mut self, is_committed: bool) {
        let mut fields = self.producer();
        fields.push(("Committed", Value::Bool(is_committed)));

        let version = self.versions.end;
        let remember = vec![
            (self.symbol("producer"), "ProducerId"),
            (self.symbol("epoch"), "ProducerEpoch"),
        ];
        let step = self.push(26, version, fields);

        if version >= 5 {
            step.remember.extend(remember);
        }
    }

    /// Looks at everything that the transaction changes. The last markers may still be on their way.
    fn look(&mut self) {
        let name = self.name.clone();
        let ids = || Value::Array(vec![Value::text(&name)]);
        let mut steps = vec![
            Step::new(65, 0, Value::of(vec![("TransactionalIds", ids())])),
            Step::new(
                66,
                2,
                Value::of(vec![("TransactionalIdPattern", Value::text(&name))]),
            ),
        ];

        for isolation in [0, 1] {
            let partition = Value::of(vec![
                ("FetchOffset", Value::Int(0)),
                ("PartitionMaxBytes", Value::Int(1_000_000)),
            ]);
            let topic = Value::of(vec![
                ("Topic", Value::text(&name)),
                ("Partitions", Value::Array(vec![partition])),
            ]);
            let fields = vec![
                ("MaxWaitMs", Value::Int(0)),
                ("MinBytes", Value::Int(0)),
                ("IsolationLevel", Value::Int(isolation)),
                ("Topics", Value::Array(vec![topic])),
            ];

            steps.push(Step::new(1, 12, Value::of(fields)));

            let partition = Value::of(vec![
                ("PartitionIndex", Value::Int(0)),
                ("Timestamp", Value::Int(-1)),
            ]);
            let topic = Value::of(vec![
                ("Name", Value::text(&name)),
                ("Partitions", Value::Array(vec![partition])),
            ]);
            let fields = vec![
                ("ReplicaId", Value::Int(-1)),
                ("IsolationLevel", Value::Int(isolation)),
                ("Topics", Value::Array(vec![topic])),
            ];
            steps.push(Step::new(2, 7, Value::of(fields)));
        }

        for is_stable in [false, true] {
            let group = Value::of(vec![
                ("GroupId", Value::text(&name)),
                ("Topics", Value::Null),
            ]);
            let fields = vec![
                ("Groups", Value::Array(vec![group])),
                ("RequireStable", Value::Bool(is_stable)),
            ];
            steps.push(Step::new(9, 8, Value::of(fields)));
        }

        let topic = Value::of(vec![
            ("Name", Value::text(&name)),
            ("PartitionIndexes", Value::Array(vec![Value::Int(0)])),
        ]);
        steps.push(Step::new(
            61,
            0,
            Value::of(vec![("Topics", Value::Array(vec![topic]))]),
        ));
        self.steps.extend(steps.into_iter().map(Step::until_equal));
    }

    fn case(self, about: &str) -> Case {
        let name = format!("transaction: {about}");
        Case {
            name,
            steps: self.steps,
            preparation: Preparation::NoTopic(self.name),
        }
    }
}

/// A committed transaction, an aborted one, and one without records.
fn life(number: usize, versions: Versions) -> Case {
    let mut script = Script::new(&format!("seq-transaction-{number}"), versions);
    script.init(60_000, false);
    script.look();

    let mut sequence = 0;
    for is_committed in [true, false] {
        script.add_partition(0);
        script.produce(0, sequence);
        script.produce(0, sequence + 3);
        script.commit_offset(2);
        script.look();
        script.end(is_committed);
        script.look();

        sequence = if versions.add.is_some() {
            sequence + 6
        } else {
            0
        };
    }

    script.end(true);
    script.init(60_000, versions.init >= 3);
    script.look();
    script.case(&format!("all its life, generation {number}"))
}

/// Requests that a broker must refuse.
fn mistakes(number: usize, versions: Versions) -> Case {
    let mut script = Script::new(&format!("seq-mistakes-{number}"), versions);
    script.init(0, false);
    script.init(900_001, false);
    script.init(60_000, false);
    script.end(true);
    script.end(false);

    // The partition was not added.
    let added = script.versions.add.take();
    script.produce(0, 0);
    script.commit_offset(2);
    script.versions.add = added;
    script.add_partition(7);
    script.add_partition(0);
    script.produce(0, 5);
    script.produce(0, 0);
    script.end(true);
    script.end(true);
    script.end(false);
    script.look();

    // The second producer fences the first one, whose epoch is remembered under another name.
    let old = |kind: &str| format!("{kind}:seq-old-{number}");

    if let Some(init) = script.steps.iter_mut().rev().find(|step| step.key == 22) {
        init.remember.extend([
            (old("producer"), "ProducerId"),
            (old("epoch"), "ProducerEpoch"),
        ]);
    }

    script.init(60_000, false);

    for is_committed in [true, false] {
        let fields = vec![
            ("TransactionalId", Value::text(&script.name)),
            ("ProducerId", Value::symbol(&old("producer"))),
            ("ProducerEpoch", Value::symbol(&old("epoch"))),
            ("Committed", Value::Bool(is_committed)),
        ];

        script.push(26, versions.end, fields);
    }

    script.look();
    script.case(&format!("generation {number}, mistakes"))
}

/// All cases with transactions.
pub(crate) fn transactions() -> Vec<Case> {
    let generations = || (0..).zip(GENERATIONS);
    let lives = generations().map(|(number, versions)| life(number, versions));
    lives
        .chain(generations().map(|(number, versions)| mistakes(number, versions)))
        .collect()
}

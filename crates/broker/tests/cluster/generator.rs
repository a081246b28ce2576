//! Generates a random [`Scenario`] from a seed.

mod options;
mod power_cuts;
mod routine;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;

pub(crate) use self::power_cuts::{synced_scenario, unsynced_scenario};
use self::routine::routine_scenario;
use crate::faults::Fault;
use crate::interventions::Intervention;
use crate::ledger::LEDGER;
use crate::name_server::{Elsewhere, NameFault};
use crate::scenario::{Clients, Planned, Scenario, Values, WrongClock};
use crate::transactions::COPIES;
use crate::workload::TOPIC;
use crate::world::CLIENTS;

/// The period in which faults begin.
const PERIOD: Duration = Duration::from_secs(12);
const FAULTS_MIN: u64 = 3;
const FAULTS_MAX: u64 = 12;
/// The maximum durations of faults. Short ones end before anything notices them, long ones after all timeouts.
const DURATIONS_MAX: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_secs(1),
    Duration::from_secs(8),
];
/// A controller is restored only if the others are complete, and gets this much time to catch up.
const RESTORED: Duration = Duration::from_secs(4);

/// Shorter than by default, so that the faults outlast some of them.
const TIMEOUTS: [(&str, &str); 5] = [
    ("broker.heartbeat.interval.ms", "500"),
    ("broker.session.timeout.ms", "3000"),
    ("replica.lag.time.max.ms", "3000"),
    ("replica.socket.timeout.ms", "3000"),
    ("leader.imbalance.check.interval.seconds", "5"),
];
const FSYNC: &str = "log.fsync.enable";
/// Values beyond which something else happens: a buffer is full, a segment ends, a file is deleted. Kafka accepts all
/// of them.
const PROPERTIES: &[(&str, &[&str])] = &[
    (
        "compression.type",
        &["uncompressed", "gzip", "lz4", "snappy", "zstd"],
    ),
    ("group.consumer.heartbeat.hold.enable", &["true"]),
    ("group.initial.rebalance.delay.ms", &["0", "1000"]),
    ("leader.imbalance.check.interval.seconds", &["1"]),
    ("log.cleaner.backoff.ms", &["50", "500"]),
    ("log.cleaner.delete.retention.ms", &["0", "500"]),
    ("log.cleaner.io.max.bytes.per.second", &["2000", "100000"]),
    ("log.cleaner.min.cleanable.ratio", &["0.01", "0.1"]),
    ("log.cleaner.threads", &["2", "16"]),
    ("log.flush.interval.messages", &["1", "3"]),
    ("log.flush.offset.checkpoint.interval.ms", &["200"]),
    ("log.flush.start.offset.checkpoint.interval.ms", &["200"]),
    ("log.index.interval.bytes", &["0", "100"]),
    ("log.message.timestamp.type", &["LogAppendTime"]),
    ("log.preallocate", &["true"]),
    // Also ends the segments of the internal topics, so that they are compacted.
    ("log.roll.ms", &["500", "3000"]),
    ("log.segment.delete.delay.ms", &["0", "200"]),
    ("max.incremental.fetch.session.cache.slots", &["0", "2"]),
    (
        "metadata.log.max.record.bytes.between.snapshots",
        &["500", "5000"],
    ),
    ("metadata.log.max.snapshot.interval.ms", &["1000"]),
    ("num.replica.fetchers", &["2", "4"]),
    ("offsets.load.buffer.size", &["1", "300", "3000"]),
    ("offsets.topic.num.partitions", &["1", "2"]),
    ("replica.fetch.max.bytes", &["500", "5000"]),
    ("replica.fetch.response.max.bytes", &["1000", "10000"]),
    ("replica.fetch.wait.max.ms", &["20", "900"]),
    ("replica.high.watermark.checkpoint.interval.ms", &["100"]),
    ("replica.lag.time.max.ms", &["1000", "10000"]),
    (
        "transaction.state.log.load.buffer.size",
        &["1", "300", "3000"],
    ),
    ("transaction.state.log.num.partitions", &["1", "2"]),
];
/// The same for share groups.
const SHARE_PROPERTIES: &[(&str, &[&str])] = &[
    ("group.share.delivery.count.limit", &["2", "10"]),
    ("group.share.partition.max.record.locks", &["100"]),
    (
        "share.coordinator.cold.partition.snapshot.interval.ms",
        &["1000"],
    ),
    ("share.coordinator.load.buffer.size", &["1", "300"]),
    (
        "share.coordinator.snapshot.update.records.per.snapshot",
        &["0", "5"],
    ),
    ("share.coordinator.state.topic.prune.interval.ms", &["500"]),
];
const TOPIC_SETTINGS: &[(&str, &[&str])] = &[
    ("compression.type", &["producer", "gzip", "zstd"]),
    ("flush.messages", &["1", "5"]),
    ("flush.ms", &["100"]),
    ("index.interval.bytes", &["0", "200"]),
    ("internal.segment.bytes", &["3000", "20000"]),
    ("segment.index.bytes", &["24", "200"]),
];
/// The settings of the compacted topic, which are always set, so that it is compacted during the run.
const COMPACTED: [(&str, &[&str]); 4] = [
    ("cleanup.policy", &["compact"]),
    ("delete.retention.ms", &["0", "300", "86400000"]),
    ("internal.segment.bytes", &["1500", "6000"]),
    ("min.cleanable.dirty.ratio", &["0.01", "0.3"]),
];

/// Automatic balancing with waits that the faults outlast.
const BALANCING: [(&str, &[&str]); 7] = [
    ("auto.balance.broker.absence.ms", &["0", "1000", "4000"]),
    ("auto.balance.delay.ms", &["0", "500"]),
    ("auto.balance.enable", &["true"]),
    ("auto.balance.imbalance.duration.ms", &["0", "1000"]),
    ("auto.balance.imbalance.percentage", &["1", "20"]),
    ("auto.balance.max.concurrent.moves", &["1", "5", "50"]),
    (
        "auto.balance.throttle.bytes.per.second",
        &["200000", "50000000"],
    ),
];
/// An act that stops all nodes has to wait for this time, and gives up after a minute.
const SAFE_STOPS: [(&str, &[&str]); 1] =
    [("safe.shutdown.timeout.ms", &["2000", "30000", "30000"])];
/// The time for all nodes to restart in turn.
const RESTART_OF_ALL: Duration = Duration::from_secs(12);

/// How long a fault lasts that must not interrupt the service for longer than [`GAP_MAX`].
const LONE_FAULT: Duration = Duration::from_secs(15);
const GAP_MAX: Duration = Duration::from_secs(10);

/// One in so many seeds has no faults, but only restarts, moves and changes of settings.
const ROUTINE_ONE_IN: u64 = 5;
/// Brokers distrust a clock that is wrong by more than five minutes.
const CLOCK_ERRORS_MS: [i64; 4] = [-360_000, -360_000, 360_000, 30 * 24 * 3_600_000];

struct Generator {
    randomness: SeededRandomness,
    nodes: u8,
    controllers: u8,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let mut generator = Self {
            randomness: SeededRandomness::new(seed),
            nodes: 3,
            controllers: 1,
        };
        generator.nodes = generator.one_of(&[3, 4]);

        // Half of the clusters have a single controller, which the faults also strike.
        generator.controllers = generator.one_of(&[1, 3]);
        generator
    }

    fn below(&self, bound: u64) -> u64 {
        self.randomness.below(bound)
    }

    fn one_of<T: Copy>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()]
    }

    fn duration(&self, max: Duration) -> Duration {
        Duration::from_millis(self.below(u64::try_from(max.as_millis()).unwrap()))
    }

    /// Sets one in so many of the properties.
    fn settings(&self, properties: &[(&str, &[&str])], one_in: u64) -> Values {
        let chosen = properties.iter().filter(|_| self.below(one_in) == 0);
        chosen
            .map(|(name, values)| ((*name).to_owned(), self.one_of(values).to_owned()))
            .collect()
    }

    fn node(&self) -> u8 {
        1 + u8::try_from(self.below(self.nodes.into())).unwrap()
    }

    /// Two addresses. One in four links is to the clients.
    fn link(&self) -> (u8, u8) {
        let from = self.node();
        let other =
            (from + u8::try_from(self.below(u64::from(self.nodes) - 1)).unwrap()) % self.nodes + 1;
        let to = if self.below(4) == 0 { CLIENTS } else { other };

        if self.below(2) == 0 {
            (from, to)
        } else {
            (to, from)
        }
    }

    /// Two or three replicas, in random order.
    fn replicas(&self) -> Vec<i32> {
        let mut nodes: Vec<i32> = (1..=i32::from(self.nodes)).collect();
        let count = if self.below(4) == 0 { 2 } else { 3 };
        let mut take = || nodes.remove(usize::try_from(self.below(nodes.len() as u64)).unwrap());
        (0..count).map(|_| take()).collect()
    }

    fn fault(&self) -> Fault {
        let node = self.node();

        match self.below(24) {
            0..4 => Fault::Kill(node),
            4..6 => Fault::Stop(node),
            6..8 if self.below(2) == 0 => Fault::Starve {
                node,
                pause_ms: self.one_of(&[180, 600]),
            },
            6..8 => Fault::Pause(node),
            8..11 => {
                let (from, to) = self.link();
                Fault::Cut(from, to)
            }
            11..13 => {
                let (one, other) = self.link();
                Fault::Split(one, other)
            }
            13 | 14 => Fault::Late {
                node,
                interval_ms: self.one_of(&[0, 300, 1500]),
            },
            15 | 16 => Fault::SlowDisk {
                node,
                sync_ms: self.one_of(&[5, 50, 500, 2000]),
                operation_ms: self.one_of(&[0, 0, 3, 30]),
            },
            17 if self.below(2) == 0 => Fault::StuckDisk(node),
            17 => Fault::StalledDisk(node),
            18 => Fault::FullDisk {
                node,
                left: self.one_of(&[0, 1000, 20_000]),
            },
            19 if self.controllers == 3 => Fault::Restore(self.one_of(&[1, 2, 3])),
            20 => Fault::Elect,
            _ => Fault::Move {
                topic: self
                    .one_of(&[
                        "__consumer_offsets",
                        "__transaction_state",
                        "__consumer_offsets",
                        TOPIC,
                        COPIES,
                        LEDGER,
                    ])
                    .to_owned(),
                partition: i32::try_from(self.below(3)).unwrap(),
                replicas: self.replicas(),
            },
        }
    }

    /// Any node but a single controller.
    fn replaceable_node(&self) -> u8 {
        if self.controllers == 1 {
            2 + self.node() % (self.nodes - 1)
        } else {
            self.node()
        }
    }

    /// A long fault of one node, which the others can make up for.
    fn lone_fault(&self) -> Planned {
        let node = self.replaceable_node();
        let fault = match self.below(8) {
            0 => Fault::Kill(node),
            1 if self.below(2) == 0 => Fault::Starve {
                node,
                pause_ms: 180,
            },
            1 | 2 => Fault::Pause(node),
            3 => Fault::Late {
                node,
                interval_ms: self.one_of(&[0, 1500]),
            },
            // If each sync took seconds, the clients would have to stop.
            4 | 5 => Fault::SlowDisk {
                node,
                sync_ms: self.one_of(&[50, 200]),
                operation_ms: self.one_of(&[0, 5]),
            },
            6 => Fault::StuckDisk(node),
            _ => Fault::FullDisk {
                node,
                left: self.one_of(&[0, 1000, 20_000]),
            },
        };

        let begins = Duration::from_secs(1) + self.duration(Duration::from_secs(2));
        Planned {
            begins,
            ends: begins + LONE_FAULT,
            fault,
        }
    }

    /// Some faults, of the kinds that `is_wanted` accepts.
    fn faults(&self, is_wanted: fn(&Fault) -> bool) -> Vec<Planned> {
        let mut planned = Vec::<Planned>::new();
        for _ in 0..FAULTS_MIN + self.below(FAULTS_MAX - FAULTS_MIN + 1) {
            let fault = std::iter::repeat_with(|| self.fault())
                .find(is_wanted)
                .unwrap();
            let begins = self.duration(PERIOD);
            let ends = begins
                + Duration::from_millis(1)
                + self.duration(self.one_of(&DURATIONS_MAX))
                + settled(&fault);
            let next = Planned {
                begins,
                ends,
                fault,
            };

            if fits(&next, &planned) {
                planned.push(next);
            }
        }

        planned.sort_by_key(|planned| planned.begins);
        planned
    }

    /// Adds up to four faults of names.
    fn add_name_faults(&self, planned: &mut Vec<Planned>) {
        for _ in 0..=self.below(4) {
            let node = self.node();
            let elsewhere = self.one_of(&Elsewhere::ALL);
            let fault = Fault::Names(match self.below(4) {
                0 => NameFault::Stale(node, elsewhere),
                1 => NameFault::Swapped(node, node % self.nodes + 1),
                2 => NameFault::Several(node, elsewhere),
                _ => self.one_of(&[NameFault::Unknown, NameFault::Unanswered]),
            });

            let begins = self.duration(PERIOD);
            let next = Planned {
                begins,
                ends: begins + Duration::from_millis(1) + self.duration(PERIOD),
                fault,
            };

            if fits(&next, planned) {
                planned.push(next);
            }
        }

        planned.sort_by_key(|planned| planned.begins);
    }

    /// Adds a restart of all nodes, as soon after a random time as the other faults allow.
    fn add_restart_of_all(&self, planned: &mut Vec<Planned>, earliest: Duration) {
        let first = earliest.max(self.duration(PERIOD));
        let times = (0..).map(|step| first + step * Duration::from_millis(100));
        let mut restarts = times.map(|begins| Planned {
            begins,
            ends: begins + RESTART_OF_ALL,
            fault: Fault::RestartAll,
        });
        let restart = restarts.find(|restart| fits(restart, planned));
        planned.extend(restart);
        planned.sort_by_key(|planned| planned.begins);
    }
}

fn settled(fault: &Fault) -> Duration {
    match fault {
        Fault::Restore(_) => RESTORED,
        Fault::Intervention(Intervention::Crash(..) | Intervention::EndTiering) => {
            Duration::from_secs(2)
        }
        _ => Duration::ZERO,
    }
}

/// Whether a fault can happen beside the others.
fn fits(next: &Planned, others: &[Planned]) -> bool {
    let overlaps = |other: &&Planned| {
        next.begins <= other.ends + settled(&other.fault)
            && other.begins <= next.ends + settled(&next.fault)
    };

    !others
        .iter()
        .filter(overlaps)
        .any(|other| next.fault.excludes(&other.fault))
}

/// A scenario with the default settings, in which only processes and links fail.
pub(crate) fn gentle_scenario(seed: u64) -> Scenario {
    let generator = Generator {
        randomness: SeededRandomness::new(seed),
        nodes: 3,
        controllers: 1,
    };

    let is_gentle = |fault: &Fault| {
        matches!(
            fault,
            Fault::Kill(_) | Fault::Stop(_) | Fault::Pause(_) | Fault::Cut(..) | Fault::Split(..)
        )
    };

    let faults = generator.faults(is_gentle);
    Scenario {
        controllers: generator.one_of(&[1, 3]),
        randomness: seed,
        clients: BTreeSet::from([Clients::Orders, Clients::Copies]),
        properties: timeouts(),
        faults,
        ..Scenario::default()
    }
}

fn timeouts() -> Values {
    TIMEOUTS
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

/// The scenario of a seed. It may be another one after any change to the generator.
pub(crate) fn scenario(seed: u64) -> Scenario {
    let generator = Generator::new(seed);
    let mut scenario = if seed.is_multiple_of(ROUTINE_ONE_IN) {
        routine_scenario(&generator, seed)
    } else {
        faulty_scenario(&generator, seed)
    };

    if generator.below(4) == 0 {
        let node = generator.one_of(&[1, 2, 3]);
        scenario.wrong_clock = Some(WrongClock {
            node,
            error_ms: generator.one_of(&CLOCK_ERRORS_MS),
        });
    }

    scenario
}

/// The crowd under faults, perhaps with an archive, a bucket, a mirror and acts.
fn faulty_scenario(generator: &Generator, seed: u64) -> Scenario {
    let mut scenario = crowded_scenario(generator, seed);
    // A lone fault has to stay alone.
    if scenario.gap_max.is_some() {
        return scenario;
    }

    if generator.below(3) > 0 {
        generator.add_archive(&mut scenario);
        if generator.below(4) > 0 {
            generator.add_bucket(&mut scenario);
        }
    }

    if generator.below(5) < 2 {
        generator.add_mirror(&mut scenario);
        generator.add_mirror_acts(&mut scenario, generator.below(4));
    }

    if scenario.acts.is_empty() {
        generator.add_disasters(&mut scenario);
    }

    if generator.below(3) > 0 {
        generator.add_damage(&mut scenario);
    }

    scenario
}

/// A scenario with damaged replicas, and with few clients, which is cheap.
pub(crate) fn damage_scenario(seed: u64) -> Scenario {
    let generator = Generator::new(seed);
    let mut scenario = deserted_scenario(&generator, seed);
    generator.add_archive(&mut scenario);

    if generator.below(3) == 0 {
        scenario.clients.insert(Clients::Ledger);
        scenario
            .topics
            .insert(LEDGER.to_owned(), generator.settings(&COMPACTED, 1));
    }

    if generator.below(3) == 0 {
        generator.add_bucket(&mut scenario);
    }

    for _ in 0..3 {
        generator.add_damage(&mut scenario);
    }

    scenario
}

/// A scenario with a bucket and only the clients of the archive, which is cheap.
pub(crate) fn tiering_scenario(seed: u64) -> Scenario {
    let generator = Generator::new(seed);
    let mut scenario = deserted_scenario(&generator, seed);
    generator.add_archive(&mut scenario);
    generator.add_bucket(&mut scenario);
    generator.add_disasters(&mut scenario);
    scenario
}

/// A scenario with a mirror and only the clients that move with it, which is cheap.
pub(crate) fn mirroring_scenario(seed: u64) -> Scenario {
    let generator = Generator::new(seed);
    let mut scenario = deserted_scenario(&generator, seed);
    generator.add_mirror(&mut scenario);
    generator.add_mirror_acts(&mut scenario, seed % 4);

    if scenario.acts.is_empty() {
        generator.add_changes_of_source(&mut scenario);
    }

    scenario
}

/// A cluster with faults, but without clients.
fn deserted_scenario(generator: &Generator, seed: u64) -> Scenario {
    let mut properties = timeouts();
    properties.insert("log.cleaner.backoff.ms".to_owned(), "1500".to_owned());

    Scenario {
        nodes: generator.nodes,
        controllers: generator.controllers,
        randomness: seed,
        clients: BTreeSet::new(),
        properties,
        faults: generator.faults(|fault| !matches!(fault, Fault::Restore(_))),
        ..Scenario::default()
    }
}

/// A cluster with random settings, faults, and the clients of the crowd.
fn crowded_scenario(generator: &Generator, seed: u64) -> Scenario {
    let mut properties = timeouts();
    properties.extend(generator.settings(PROPERTIES, 4));

    let mut topics: BTreeMap<_, _> = [TOPIC, COPIES]
        .map(|topic| (topic.to_owned(), generator.settings(TOPIC_SETTINGS, 3)))
        .into();
    topics.retain(|_, settings| !settings.is_empty());

    let mut compacted = generator.settings(TOPIC_SETTINGS, 3);
    compacted.extend(generator.settings(&COMPACTED, 1));
    topics.insert(LEDGER.to_owned(), compacted);

    let is_alone = generator.below(4) == 0;
    if is_alone {
        // Followers that lag leave the ISR before the service counts as interrupted.
        properties.insert("replica.lag.time.max.ms".to_owned(), "3000".to_owned());
    }

    let mut faults = if is_alone {
        vec![generator.lone_fault()]
    } else {
        generator.faults(|_| true)
    };

    // A stuck disk still takes writes into memory, so it counts as failed only much later. Until then, acknowledgements
    // wait for their syncs.
    let may_wait = faults
        .iter()
        .any(|timed| matches!(timed.fault, Fault::StuckDisk(_)));

    // A broker that hears nothing from the controllers goes on as the coordinator of a group, which may then be torn
    // between two.
    let may_tear_groups = is_alone
        && faults
            .iter()
            .any(|timed| matches!(timed.fault, Fault::Late { .. }));
    let mut clients = Scenario::default().clients;
    clients.retain(|kind| ![Clients::Readers, Clients::Mixed].contains(kind) || !may_tear_groups);

    let round_trip = Duration::from_millis(generator.one_of(&[0, 0, 0, 2, 40, 150]));
    // With a few hundred bytes for each round trip, a follower copies less than the clients write, and never catches
    // up.
    if round_trip > Duration::from_millis(100) {
        properties.retain(|name, value| {
            !name.starts_with("replica.fetch.") || !["500", "1000"].contains(&value.as_str())
        });
    }

    clients.extend([Clients::Queue, Clients::Sessions, Clients::Observer]);
    properties.extend(generator.settings(SHARE_PROPERTIES, 3));

    // Drawn last, so that the settings and faults above do not depend on them.
    if generator.below(3) == 0 {
        properties.extend(generator.settings(&BALANCING, 1));
    }

    if generator.below(4) == 0 {
        properties.extend(generator.settings(&SAFE_STOPS, 1));

        // A lone fault has to stay alone.
        let earliest = if is_alone {
            faults[0].ends
        } else {
            Duration::ZERO
        };
        generator.add_restart_of_all(&mut faults, earliest);
    }

    if !is_alone && generator.below(3) == 0 {
        // Without slow disks and moves, the cluster has to heal sooner.
        if generator.below(2) == 0 {
            faults.retain(|planned| matches!(planned.fault, Fault::Kill(_)));
        }
        generator.add_name_faults(&mut faults);
    }

    if seed % 5 == 4 {
        properties.insert(FSYNC.to_owned(), "false".to_owned());
    }

    let aged_without = (generator.below(3) == 0).then(|| generator.replaceable_node());
    if aged_without.is_some() {
        // The cleaner has to do the work of months in seconds.
        properties.remove("log.cleaner.io.max.bytes.per.second");
    }

    if !is_alone && generator.below(2) == 0 {
        let begins = generator.duration(PERIOD);
        let raise = Planned {
            begins,
            ends: begins + Duration::from_secs(2),
            fault: Fault::RaiseDohleVersion,
        };

        if fits(&raise, &faults) {
            faults.push(raise);
            faults.sort_by_key(|planned| planned.begins);
        }
    }

    Scenario {
        nodes: generator.nodes,
        controllers: generator.controllers,
        is_secured: seed % 2 == 1,
        round_trip,
        aged_without,
        randomness: seed,
        clients,
        properties,
        topics,
        faults,
        gap_max: (is_alone && !may_wait).then_some(GAP_MAX),
        ..Scenario::default()
    }
}

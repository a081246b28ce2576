//! Scenarios in which all nodes lose their power at once, several times.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{COMPACTED, FSYNC, Generator, SHARE_PROPERTIES, timeouts};
use crate::billing::{JOBS, PAYMENTS};
use crate::faults::Fault;
use crate::ledger::LEDGER;
use crate::scenario::{Clients, Planned, Scenario};

/// These decide what a start finds on the disk.
const PROPERTIES: &[(&str, &[&str])] = &[
    ("log.cleaner.backoff.ms", &["500"]),
    ("log.flush.offset.checkpoint.interval.ms", &["200"]),
    ("log.preallocate", &["true"]),
    ("log.roll.ms", &["500", "3000"]),
    ("log.segment.delete.delay.ms", &["0", "200"]),
    ("metadata.log.max.record.bytes.between.snapshots", &["5000"]),
    ("replica.high.watermark.checkpoint.interval.ms", &["100"]),
];
/// The longest times for which a node stays down, in milliseconds. The last outlasts its session.
const OUTAGES_MS: [u64; 4] = [50, 50, 1000, 5000];
/// The times from the last start to the next cut. The short ones end during the recovery or the elections.
const UPTIMES_MS: [u64; 3] = [100, 1500, 5000];

impl Generator {
    /// Adds a fault for each node, from `begins` on. Returns the time at which the last one starts again.
    fn strike(
        &self,
        faults: &mut Vec<Planned>,
        begins: Duration,
        struck: impl Iterator<Item = Fault>,
    ) -> Duration {
        let outage_max = Duration::from_millis(self.one_of(&OUTAGES_MS));
        let ends = || begins + Duration::from_millis(1) + self.duration(outage_max);
        faults.extend(struck.map(|fault| Planned {
            begins,
            ends: ends(),
            fault,
        }));

        faults
            .iter()
            .map(|planned| planned.ends)
            .fold(begins, Duration::max)
    }

    /// Some cuts follow a `kill -9`, which leaves the page cache intact. The final checks see what the last cut has
    /// taken, so the clients work for about `work_ms` before it.
    fn power_cuts(&self, cuts: u64, work_ms: u64) -> Vec<Planned> {
        let mut faults = Vec::new();
        let mut last_start = Duration::ZERO;
        let later = |max_ms: u64| Duration::from_millis(max_ms / 2 + self.below(max_ms / 2));
        for cut in 1..=cuts {
            let uptime_ms = if cut == 1 || cut == cuts {
                work_ms
            } else {
                self.one_of(&UPTIMES_MS)
            };
            let mut time = last_start + later(uptime_ms);

            if self.below(3) == 0 {
                let killed = (1..=self.nodes)
                    .filter(|_| self.below(3) > 0)
                    .map(Fault::Kill);
                time =
                    self.strike(&mut faults, time, killed) + later(self.one_of(&[100, 1000, 3000]));
            }

            last_start = self.strike(&mut faults, time, (1..=self.nodes).map(Fault::PowerCut));
        }

        // The longer a sync takes, the more often a cut interrupts one.
        for node in (1..=self.nodes).filter(|_| self.below(2) == 0) {
            let fault = Fault::SlowDisk {
                node,
                sync_ms: self.one_of(&[3, 20]),
                operation_ms: 0,
            };
            faults.push(Planned {
                begins: Duration::ZERO,
                ends: last_start,
                fault,
            });
        }

        faults.sort_by_key(|planned| planned.begins);
        faults
    }

    fn scenario_with_power_cuts(
        &self,
        seed: u64,
        clients: &[Clients],
        faults: Vec<Planned>,
    ) -> Scenario {
        let mut properties = timeouts();
        properties.extend(self.settings(PROPERTIES, 3));
        properties.extend(self.settings(SHARE_PROPERTIES, 3));

        Scenario {
            nodes: self.nodes,
            controllers: self.controllers,
            randomness: seed,
            clients: BTreeSet::from_iter(clients.iter().copied()),
            properties,
            faults,
            ..Scenario::default()
        }
    }
}

/// The brokers sync as they do by default, so the crowd must not lose anything.
pub(crate) fn synced_scenario(seed: u64, cuts: u64) -> Scenario {
    let generator = Generator::new(seed);

    let clients = [
        Clients::Orders,
        Clients::Copies,
        Clients::Ledger,
        Clients::Readers,
        Clients::Queue,
    ];

    let mut scenario =
        generator.scenario_with_power_cuts(seed, &clients, generator.power_cuts(cuts, 3000));
    scenario
        .topics
        .insert(LEDGER.to_owned(), generator.settings(&COMPACTED, 1));

    scenario
}

/// With even seeds, only the topics of the applications are synced. Otherwise only those of the coordinators, or none.
pub(crate) fn unsynced_scenario(seed: u64, cuts: u64) -> Scenario {
    let generator = Generator::new(seed);
    let clients = [Clients::Mixed, Clients::Billing];
    let mut scenario =
        generator.scenario_with_power_cuts(seed, &clients, generator.power_cuts(cuts, 6000));
    scenario
        .properties
        .insert(FSYNC.to_owned(), "false".to_owned());

    let messages = match seed % 4 {
        0 | 2 => 1,
        1 => {
            let each_write = ("log.flush.interval.messages".to_owned(), "1".to_owned());
            scenario.properties.extend([each_write]);
            i64::MAX
        }
        _ => return scenario,
    };

    for topic in [PAYMENTS, JOBS] {
        scenario.topics.insert(
            topic.to_owned(),
            [("flush.messages".to_owned(), messages.to_string())].into(),
        );
    }

    scenario
}

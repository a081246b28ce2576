//! Scenarios without faults, in which an operator restarts nodes, moves partitions and changes settings.

use std::time::Duration;

use super::{GAP_MAX, Generator, crowded_scenario};
use crate::archive::ARCHIVE;
use crate::faults::Fault;
use crate::interventions::Intervention;
use crate::ledger::LEDGER;
use crate::scenario::{Clients, Planned, Scenario};
use crate::workload::TOPIC;

/// The longest time from the beginning of a stop to the start. Some absences outlast the retention of the archive.
const ABSENCE_MAX: Duration = Duration::from_secs(7);
/// The longest time from a start to the next stop. Some pauses outlast the time that expired records may stay.
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// Further apart, secured nodes spend so much time on logins that a share partition takes four seconds to load. Each
/// change of its leader costs that again, so the gap in a queue would depend on the number of changes.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(40);
/// With the longer one, a replica that is a round late is far beyond the slack.
const CHECK_INTERVALS_MS: [&str; 2] = ["1500", "4000"];
/// These limits are below each retention with which the archive may begin.
const RETENTIONS_MS: [&str; 2] = ["1000", "3000"];
const CHANGES: [(&str, &str, &str); 5] = [
    (TOPIC, "compression.type", "lz4"),
    (TOPIC, "segment.ms", "1000"),
    (LEDGER, "min.cleanable.dirty.ratio", "0.05"),
    (LEDGER, "segment.ms", "1000"),
    (LEDGER, "max.compaction.lag.ms", "2000"),
];

pub(super) fn routine_scenario(generator: &Generator, seed: u64) -> Scenario {
    let mut scenario = crowded_scenario(generator, seed);
    scenario.is_routine = true;
    scenario.aged_without = None;
    scenario.round_trip = scenario.round_trip.min(ROUND_TRIP_MAX);
    scenario.gap_max = Some(GAP_MAX);
    scenario.clients.extend([Clients::Readers, Clients::Mixed]);
    generator.add_archive_topic(&mut scenario);

    let interval = generator.one_of(&CHECK_INTERVALS_MS);
    scenario.properties.insert(
        "log.retention.check.interval.ms".to_owned(),
        interval.to_owned(),
    );

    scenario.faults = generator.restarts();
    generator.add_moves(&mut scenario.faults);
    generator.add_changes(&mut scenario);
    scenario
}

impl Generator {
    /// Restarts of one node after the other.
    fn restarts(&self) -> Vec<Planned> {
        let mut restarts = Vec::new();
        let mut earliest = Duration::from_secs(1);
        for _ in 0..=self.below(3) {
            let begins = earliest + self.duration(PAUSE_MAX);
            let ends = begins + Duration::from_millis(1) + self.duration(ABSENCE_MAX);
            restarts.push(Planned {
                begins,
                ends,
                fault: Fault::Stop(self.node()),
            });
            earliest = ends + Duration::from_millis(1);
        }

        restarts
    }

    /// Each partition keeps three replicas, so that it takes records while one of them restarts.
    fn add_moves(&self, planned: &mut Vec<Planned>) {
        for _ in 0..self.below(4) {
            let topic = self
                .one_of(&[ARCHIVE, ARCHIVE, TOPIC, LEDGER, "__consumer_offsets"])
                .to_owned();
            let replicas = std::iter::repeat_with(|| self.replicas())
                .find(|replicas| replicas.len() == 3)
                .unwrap();
            let moved = Fault::Move {
                topic,
                partition: self.one_of(&[0, 1]),
                replicas,
            };
            self.add(planned, vec![moved]);
        }

        self.add(planned, vec![Fault::Elect]);
    }

    fn add_changes(&self, scenario: &mut Scenario) {
        let mut changes = vec![self.one_of(&CHANGES)];

        // The model knows one limit for each topic.
        if !scenario.topics[ARCHIVE].contains_key("retention.bytes") {
            changes.push((ARCHIVE, "retention.ms", self.one_of(&RETENTIONS_MS)));
        }

        for (topic, name, value) in changes {
            let change = Intervention::Configure {
                topic: topic.to_owned(),
                name: name.to_owned(),
                value: value.to_owned(),
            };
            self.add_intervention(&mut scenario.faults, change);
        }
    }
}

//! Adds a bucket, a mirror and acts to a scenario.

use std::time::Duration;

use super::{Generator, PERIOD, fits};
use crate::acts::{Act, Damage, Operation, Restore, UncleanElection};
use crate::archive::ARCHIVE;
use crate::faults::Fault;
use crate::interventions::{DiskFate, Intervention};
use crate::ledger::LEDGER;
use crate::model::OFFSET_BYTES;
use crate::scenario::{Clients, Planned, Scenario};
use crate::site::{Layout, ONE, THREE};
use crate::workload::TOPIC;

const BUCKET_PROPERTIES: &[(&str, &[&str])] = &[
    ("follower.fetch.last.tiered.offset.enable", &["true"]),
    ("remote.log.copy.max.age.ms", &["1000", "6000"]),
];
const LOCAL_RETENTIONS: [(&str, &str); 2] = [
    ("local.retention.bytes", "1"),
    ("local.retention.ms", "1000"),
];
const DURATIONS_MAX: [Duration; 3] = [
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(5),
];
/// The time after the last fault in which all brokers return.
const CALM: Duration = Duration::from_secs(8);
/// The first machine of the mirror has the next number.
const MIRROR_MACHINES: u8 = 10;

fn set(scenario: &mut Scenario, topic: &str, (name, value): (&str, &str)) {
    scenario
        .topics
        .entry(topic.to_owned())
        .or_default()
        .insert(name.to_owned(), value.to_owned());
}

impl Generator {
    /// Adds faults that strike together at a random time, unless they collide with others.
    pub(super) fn add(&self, planned: &mut Vec<Planned>, faults: Vec<Fault>) {
        let begins = self.duration(PERIOD);
        let ends = begins + Duration::from_millis(1) + self.duration(self.one_of(&DURATIONS_MAX));
        let added: Vec<_> = faults
            .into_iter()
            .map(|fault| Planned {
                begins,
                ends,
                fault,
            })
            .collect();

        if added.iter().all(|next| fits(next, planned)) {
            planned.extend(added);
            planned.sort_by_key(|planned| planned.begins);
        }
    }

    pub(super) fn add_intervention(&self, planned: &mut Vec<Planned>, intervention: Intervention) {
        self.add(planned, vec![Fault::Intervention(intervention)]);
    }

    /// Adds the topic that loses its old records.
    pub(super) fn add_archive_topic(&self, scenario: &mut Scenario) {
        scenario
            .clients
            .extend([Clients::Archive, Clients::Workers]);

        if self.below(3) == 0 {
            scenario.clients.insert(Clients::Purger);
        }

        set(
            scenario,
            ARCHIVE,
            (
                "internal.segment.bytes",
                self.one_of(&["200", "330", "450"]),
            ),
        );

        match self.below(4) {
            0 => set(
                scenario,
                ARCHIVE,
                ("retention.bytes", &(30 * OFFSET_BYTES).to_string()),
            ),
            1 => set(
                scenario,
                ARCHIVE,
                ("retention.ms", self.one_of(&["4000", "12000"])),
            ),
            _ => {}
        }
    }

    /// Adds that topic, moves of it, and crashes in which replicas lose their new records.
    pub(super) fn add_archive(&self, scenario: &mut Scenario) {
        self.add_archive_topic(scenario);

        for _ in 0..self.below(4) {
            let node = self.replaceable_node();
            let may_be_wiped = node > self.controllers && self.below(2) == 0;
            let fate = if may_be_wiped {
                DiskFate::Wiped
            } else {
                DiskFate::PowerLoss
            };
            self.add_intervention(&mut scenario.faults, Intervention::Crash(node, fate));
        }

        for _ in 0..self.below(3) {
            let partition = self.one_of(&[0, 1]);
            let moved = Fault::Move {
                topic: ARCHIVE.to_owned(),
                partition,
                replicas: self.replicas(),
            };
            self.add(&mut scenario.faults, vec![moved]);
        }
    }

    /// The archive must have been added.
    pub(super) fn add_bucket(&self, scenario: &mut Scenario) {
        scenario.has_bucket = true;
        scenario
            .properties
            .extend(self.settings(BUCKET_PROPERTIES, 2));

        // Otherwise, nearly all records are in sealed segments before they are old enough for a tail.
        if scenario
            .properties
            .contains_key("remote.log.copy.max.age.ms")
            && self.below(2) == 0
        {
            set(scenario, ARCHIVE, ("internal.segment.bytes", "2500"));
        }

        set(scenario, ARCHIVE, self.one_of(&LOCAL_RETENTIONS));

        if self.below(5) == 0 {
            self.add_intervention(&mut scenario.faults, Intervention::BeginTiering);
        } else {
            set(scenario, ARCHIVE, ("remote.storage.enable", "true"));
            if self.below(3) == 0 {
                self.add_end_of_tiering(&mut scenario.faults);
            }
        }

        if scenario.has_crowd() && self.below(3) > 0 {
            set(scenario, TOPIC, ("remote.storage.enable", "true"));
            set(scenario, TOPIC, ("internal.segment.bytes", "3000"));
            set(scenario, TOPIC, self.one_of(&LOCAL_RETENTIONS));

            // With three records in a segment, the uploads are hardly faster than the clients, and stay overdue.
            if scenario
                .topic(TOPIC)
                .contains(&("segment.index.bytes", "24"))
            {
                set(scenario, TOPIC, ("segment.index.bytes", "200"));
            }
        }

        // The crowd expects a cluster to heal sooner than a stalled operation ends.
        let may_stall = !scenario.has_crowd();
        self.add_bucket_faults(&mut scenario.faults, may_stall);
    }

    /// Adds the end of tiering, which collides with most faults of nodes, and then follows them.
    fn add_end_of_tiering(&self, planned: &mut Vec<Planned>) {
        let fault = Fault::Intervention(Intervention::EndTiering);
        self.add(planned, vec![fault.clone()]);

        if planned.iter().all(|planned| planned.fault != fault) {
            let begins = planned
                .iter()
                .map(|planned| planned.ends)
                .max()
                .unwrap_or_default()
                + CALM;

            planned.push(Planned {
                begins,
                ends: begins + Duration::from_millis(1),
                fault,
            });
        }
    }

    /// Lets replicas be damaged before the other acts. A mirror would read the damaged records, and the files of an
    /// aged cluster are not those that its nodes have written.
    pub(super) fn add_damage(&self, scenario: &mut Scenario) {
        if scenario.mirror.is_none() && scenario.aged_without.is_none() {
            let damage = self.one_of(&[
                Damage::Running,
                Damage::Stopped,
                Damage::Stopped,
                Damage::Crashed,
                Damage::Clock,
                Damage::OldDisk,
            ]);

            scenario.acts.insert(
                0,
                Act {
                    operation: Operation::Damage(damage),
                    faults: Vec::new(),
                },
            );
        }
    }

    fn add_bucket_faults(&self, planned: &mut Vec<Planned>, may_stall: bool) {
        for _ in 0..self.below(6) {
            let fault = match self.below(7) {
                0 => Intervention::BucketOutage,
                1 if may_stall => Intervention::BucketStalls,
                1..4 => Intervention::LateWrites,
                _ => Intervention::BucketFailures,
            };

            self.add_intervention(planned, fault);
        }
    }

    pub(super) fn add_mirror(&self, scenario: &mut Scenario) {
        let layout = match self.below(16) {
            0..7 => ONE,
            7..12 => Layout { nodes: 2, ..ONE },
            12..15 => THREE,
            _ => Layout {
                controllers: 3,
                ..THREE
            },
        };

        scenario.mirror = Some(layout);

        scenario
            .clients
            .extend([Clients::Application, Clients::Workers]);

        // A mirror fails a partition whose tombstones may have expired before it has copied them.
        set(scenario, LEDGER, ("delete.retention.ms", "86400000"));

        for _ in 0..self.below(5) {
            self.add(&mut scenario.faults, self.faults_of_a_site(layout, true));
        }

        if self.below(3) == 0 {
            self.add_intervention(&mut scenario.faults, Intervention::PauseMirror);
        }
    }

    /// Faults of the mirror's cluster or of the main one, or between the two. None loses committed records.
    fn faults_of_a_site(&self, mirror: Layout, strikes_mirror: bool) -> Vec<Fault> {
        let main: Vec<u8> = (1..=self.nodes).collect();
        let standby: Vec<u8> = (1..=mirror.nodes)
            .map(|node| MIRROR_MACHINES + node)
            .collect();
        let (own, distant) = if strikes_mirror {
            (standby, main)
        } else {
            (main, standby)
        };
        let node = self.one_of(&own);
        let has_peers = own.len() > 1;

        match self.below(20) {
            0..3 => vec![Fault::Kill(node)],
            3 => vec![Fault::Stop(node)],
            4 => own.into_iter().map(Fault::Kill).collect(),
            5 | 6 => vec![Fault::Pause(node)],
            7 => vec![Fault::Starve {
                node,
                pause_ms: 180,
            }],
            8 => vec![Fault::SlowDisk {
                node,
                sync_ms: self.one_of(&[50, 500]),
                operation_ms: self.one_of(&[0, 3]),
            }],
            9 => vec![match self.below(3) {
                0 => Fault::StuckDisk(node),
                1 => Fault::StalledDisk(node),
                _ => Fault::FullDisk {
                    node,
                    left: self.one_of(&[0, 1000]),
                },
            }],
            10 if has_peers => own
                .iter()
                .filter(|peer| **peer != node)
                .map(|peer| Fault::Split(node, *peer))
                .collect(),
            11 | 12 if has_peers => vec![Fault::Late {
                node,
                interval_ms: 0,
            }],
            13 => vec![Fault::Cut(node, self.one_of(&distant))],
            14 => distant.iter().map(|far| Fault::Split(node, *far)).collect(),
            15..19 if has_peers => vec![Fault::Intervention(Intervention::Reassign(
                strikes_mirror.into(),
            ))],
            _ => own
                .iter()
                .flat_map(|near| distant.iter().map(|far| Fault::Split(*near, *far)))
                .collect(),
        }
    }

    /// Lets the operator make up to three changes: a stop, a reversal, and a stop.
    pub(super) fn add_mirror_acts(&self, scenario: &mut Scenario, count: u64) {
        let mirror = scenario.mirror.unwrap();
        for number in 0..count {
            let stop = self.one_of(&[Operation::CutOver, Operation::FailOver]);
            let mut faults = Vec::new();
            for _ in 0..self.below(6) {
                self.add(
                    &mut faults,
                    self.faults_of_a_site(mirror, self.below(2) == 0),
                );
            }

            scenario.acts.push(Act {
                operation: if number % 2 == 0 {
                    stop
                } else {
                    Operation::Reverse
                },
                faults,
            });
        }
    }

    /// Lets a mirror that is never stopped meet changes of ACLs, and damage. A crash of the source would cut its log
    /// there.
    pub(super) fn add_changes_of_source(&self, scenario: &mut Scenario) {
        let mirror = scenario.mirror.unwrap();

        for operation in [Operation::ChangeAcls, Operation::DamageSource] {
            let mut faults = Vec::new();
            for _ in 0..self.below(4) {
                self.add(&mut faults, self.faults_of_a_site(mirror, true));
            }

            scenario.acts.push(Act { operation, faults });
        }
    }

    /// Adds some of the operations that lose records or disks.
    pub(super) fn add_disasters(&self, scenario: &mut Scenario) {
        let mut operations = Vec::new();

        // The balancer would add replicas to a partition that has lost one.
        let is_balanced = scenario.properties.contains_key("auto.balance.enable");

        match self.below(5) {
            0 => operations.push(Operation::Recover(self.survivor())),
            1 | 2 if scenario.clients.contains(&Clients::Archive) && !is_balanced => {
                operations.push(Operation::ElectUncleanly(self.unclean_election()));
            }
            _ => {}
        }

        match self.below(12) {
            0..3 if scenario.has_bucket => {
                let restore = Restore {
                    takes_over: self.below(2) == 0,
                    is_former_dead: self.below(2) == 0,
                };
                operations.push(Operation::Restore(restore));
            }
            3 if scenario.has_bucket => operations.push(Operation::Sweep),
            4 | 5 if scenario.has_bucket => operations.push(Operation::RunClone),
            6 if scenario.has_bucket => operations.push(Operation::LoseObjects),
            _ => {}
        }

        for operation in operations {
            let mut faults = Vec::new();
            if scenario.has_bucket {
                self.add_bucket_faults(&mut faults, true);
            }
            scenario.acts.push(Act { operation, faults });
        }
    }

    /// One of three controllers, or a broker beside the only one. A replica of each partition survives with it.
    fn survivor(&self) -> u8 {
        if self.controllers == 1 {
            self.replaceable_node()
        } else {
            self.one_of(&[1, 2, 3])
        }
    }

    fn unclean_election(&self) -> UncleanElection {
        let stale = self.replaceable_node();
        let former = std::iter::repeat_with(|| self.replaceable_node())
            .find(|node| *node != stale)
            .unwrap();
        let disk = match self.below(3) {
            0 if stale > self.controllers => DiskFate::Wiped,
            1 => DiskFate::PowerLoss,
            _ => DiskFate::Intact,
        };

        UncleanElection {
            stale,
            disk,
            former,
            returns: self.below(2) == 0,
        }
    }
}

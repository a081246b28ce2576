//! Automatic balancing, with followers that copy a partition in one tick.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_config::JOURNAL_SUBSCRIPTION;
use dohle_metadata::PartitionImage;
use dohle_metadata::config_resource_type::CLIENT_METRICS;
use dohle_metadata::dohle_state::{BALANCE_RUN_BROKER_ID, BalanceRun, Trigger};
use dohle_model::BrokerId;
use dohle_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use dohle_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use dohle_protocol::messages::report_load_request::PartitionLoad;
use dohle_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerRegistrationRequest, ReportLoadRequest,
};
use dohle_protocol::records::metadata::{
    BrokerRegistrationChangeRecord, ConfigRecord, MetadataRecord,
};
use proptest::prelude::*;

use super::cluster::{Cluster, directory, new_topic, registration, with_configs};
use crate::partition_change::PartitionChange;
use crate::partition_reassignments::is_in_progress;
use crate::{BalanceSettings, Balancer};

const TICK: Duration = Duration::from_secs(10);
const PARTITION_BYTES: i64 = 1000;
const RATE: &str = "follower.replication.throttled.rate";

fn settings() -> BalanceSettings {
    BalanceSettings {
        is_enabled: true,
        delay: 2 * TICK,
        absence_max: Some(10 * TICK),
        imbalance_percentage: 20,
        imbalance_duration: 20 * TICK,
        cooldown: 1000 * TICK,
        move_timeout: 50 * TICK,
        moves_max: 2,
        throttled_rate: 1000,
    }
}

struct Balanced {
    cluster: Cluster,
    balancer: Balancer,
    /// The bytes per second that producers write to each partition of `t`.
    traffic: Vec<i64>,
    /// The brokers that report their room, and for how many partitions they have it.
    capacities: BTreeMap<i32, usize>,
    /// The brokers that send no further reports.
    silent: Vec<i32>,
}

impl Balanced {
    /// Three brokers with twelve partitions of two replicas.
    fn new() -> Self {
        Self::of(Cluster::of(&[1, 2, 3]))
    }

    fn of(mut cluster: Cluster) -> Self {
        cluster.create(vec![new_topic("t", 12, 2)]);

        let mut balanced = Self {
            cluster,
            balancer: Balancer::new(settings()),
            traffic: vec![0; 12],
            capacities: BTreeMap::new(),
            silent: Vec::new(),
        };

        balanced.run(3);
        balanced
    }

    /// Lets time pass, without any progress of the followers.
    fn check(&mut self) {
        let Self {
            cluster,
            balancer,
            traffic,
            capacities,
            silent,
        } = self;

        cluster.now += TICK;
        let topic_id = cluster.committed.topic("t").unwrap().id.0;
        let load = |(partition_index, bytes_in): (i32, &i64)| PartitionLoad {
            topic_id,
            partition_index,
            size_bytes: PARTITION_BYTES,
            bytes_in: *bytes_in,
            ..Default::default()
        };

        for broker in cluster
            .committed
            .brokers()
            .filter(|broker| !silent.contains(&broker.id.0))
        {
            let partitions = (0..).zip(&*traffic).map(load).collect();
            let held = cluster
                .committed
                .partitions()
                .filter(|(.., it)| it.isr.contains(&broker.id))
                .count();
            let room_bytes = capacities.get(&broker.id.0).map_or(-1, |capacity| {
                match capacity.checked_sub(held) {
                    Some(free) => i64::try_from(free).unwrap() * PARTITION_BYTES + 1,
                    None => 0,
                }
            });

            let report = ReportLoadRequest {
                broker_id: broker.id.0,
                broker_epoch: broker.epoch.0,
                partitions,
                room_bytes,
            };

            assert_eq!(
                cluster
                    .controller
                    .report_load(&report, cluster.now)
                    .error_code,
                0
            );
        }

        let reports = cluster.controller.load_reports(cluster.now);
        if let Some(step) = balancer.check(&cluster.committed, &reports, cluster.now) {
            cluster.controller.balance(&step);
            cluster.commit();
        }

        let copying = cluster
            .committed
            .partitions()
            .filter(|(.., it)| it.leader.is_some() && is_in_progress(it));
        assert!(copying.count() <= 2);
    }

    /// Lets all replicas on active brokers catch up.
    fn copy(&mut self) {
        self.cluster.controller.change(|context| {
            let changes = context
                .image
                .partitions()
                .filter_map(|(topic, index, partition)| {
                    let isr = partition
                        .replicas
                        .iter()
                        .copied()
                        .filter(|id| context.image.is_active(*id))
                        .collect();

                    let is_moving =
                        !partition.adding_replicas.is_empty() && partition.leader.is_some();
                    if !is_moving {
                        return None;
                    }

                    PartitionChange::new(context, topic, partition)
                        .in_sync(isr)
                        .record(topic.id, index)
                });

            changes.map(MetadataRecord::from).collect()
        });

        self.cluster.commit();
    }

    fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.check();
            self.copy();
        }
    }

    /// Adds broker 4, and waits for the first moves.
    fn begin_to_fill(&mut self) {
        self.cluster.join(4);

        for _ in 0..10 {
            self.check();
        }

        assert_eq!(
            (self.stored().trigger, self.stored().moves.len()),
            (Some(Trigger::NewBroker), 2)
        );
    }

    fn lose(&mut self, id: i32) {
        self.cluster.controller.fence_lost_broker(BrokerId(id));
        self.cluster.commit();
    }

    /// Fences a broker, and lets it return after one check.
    fn crash(&mut self, id: i32) {
        self.lose(id);
        self.run(1);
        let epoch = self.cluster.committed.broker(BrokerId(id)).unwrap().epoch.0;
        self.cluster.heartbeat(id, epoch, |_| {});
        self.run(1);
    }

    fn held_by(&self, id: i32) -> usize {
        self.assignment()
            .into_iter()
            .flatten()
            .filter(|it| it.0 == id)
            .count()
    }

    fn stored(&self) -> BalanceRun {
        self.cluster.committed.balance_run()
    }

    fn assignment(&self) -> Vec<Vec<BrokerId>> {
        self.cluster
            .committed
            .partitions()
            .map(|(.., partition)| partition.replicas.clone())
            .collect()
    }

    fn replica_counts(&self) -> Vec<(i32, usize)> {
        let mut counts = BTreeMap::new();
        self.assignment()
            .into_iter()
            .flatten()
            .for_each(|id| *counts.entry(id.0).or_default() += 1);
        counts.into_iter().collect()
    }

    fn reassign(&mut self, partition_index: i32, replicas: Option<Vec<i32>>) {
        let partitions = vec![ReassignablePartition {
            partition_index,
            replicas,
        }];
        let topics = vec![ReassignableTopic {
            name: "t".to_owned(),
            partitions,
        }];
        let request = AlterPartitionReassignmentsRequest {
            topics,
            ..Default::default()
        };

        let response = self
            .cluster
            .controller
            .alter_partition_reassignments(&request);
        assert_eq!(response.responses[0].partitions[0].error_message, None);

        self.cluster.commit();
    }

    fn moving(&self) -> Vec<i32> {
        let moving = self
            .cluster
            .committed
            .partitions()
            .filter(|(.., it)| !it.adding_replicas.is_empty());
        moving.map(|(_, index, _)| index.0).collect()
    }

    fn wait(&mut self, ticks: usize) {
        (0..ticks).for_each(|_| self.check());
    }

    fn write_journal(&mut self, text: &str) {
        let resource_name = JOURNAL_SUBSCRIPTION.to_owned();
        let name = "metrics".to_owned();
        let journal = ConfigRecord {
            resource_type: CLIENT_METRICS,
            resource_name,
            name,
            value: Some(text.to_owned()),
        };

        self.cluster.controller.change(|_| vec![journal.into()]);
        self.cluster.commit();
    }

    /// The replicas of a partition of `t` after its last one has moved to the first broker that lacks it.
    fn with_other_follower(&self, index: i32) -> Vec<i32> {
        let replicas = &self.cluster.partition("t", index).replicas;
        vec![
            replicas[0].0,
            (1..).find(|id| !replicas.contains(&BrokerId(*id))).unwrap(),
        ]
    }

    fn throttled(&self) -> [Option<&str>; 2] {
        let list = |side| self.cluster.committed.topic_override(&"t".into(), side);
        [
            "leader.replication.throttled.replicas",
            "follower.replication.throttled.replicas",
        ]
        .map(list)
    }

    fn assert_nothing_is_left(&self) {
        assert_eq!(
            self.cluster.committed.configured().collect::<Vec<_>>(),
            Vec::<&_>::new(),
            "throttles or state remain"
        );
        assert_eq!(self.stored(), BalanceRun::default());
    }
}

const EVEN: [(i32, usize); 4] = [(1, 6), (2, 6), (3, 6), (4, 6)];

#[test]
fn new_broker_is_filled_with_throttles_that_are_removed_afterwards() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    assert_eq!(
        it.cluster.committed.broker_overrides(Some(BrokerId(4)))[RATE],
        "1000"
    );

    let listed = it
        .cluster
        .committed
        .topic_override(&"t".into(), "follower.replication.throttled.replicas")
        .unwrap();
    assert!(
        it.moving()
            .iter()
            .all(|index| listed.split(',').any(|entry| entry == format!("{index}:4"))),
        "{listed}"
    );

    it.run(10);
    assert_eq!(it.replica_counts(), EVEN);

    let led = it
        .cluster
        .committed
        .partitions()
        .filter(|(.., partition)| partition.leader == Some(BrokerId(4)));
    assert_eq!(led.count(), 3);

    it.assert_nothing_is_left();

    let before = it.assignment();
    it.run(50);
    assert_eq!(it.assignment(), before);
}

#[test]
fn rate_of_a_user_is_neither_replaced_nor_removed() {
    let mut it = Balanced::new();
    let value = Some("7".to_owned());
    let own = ConfigRecord {
        resource_type: 4,
        resource_name: "4".to_owned(),
        name: RATE.to_owned(),
        value,
    };

    it.cluster.controller.change(|_| vec![own.into()]);
    it.begin_to_fill();
    it.run(10);
    assert_eq!(
        it.cluster.committed.broker_overrides(Some(BrokerId(4)))[RATE],
        "7"
    );
}

#[test]
fn successor_without_any_history_finishes_the_work() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    it.cluster.fail_over();
    it.balancer = Balancer::new(settings());
    it.run(12);
    assert_eq!(it.replica_counts(), EVEN);

    it.assert_nothing_is_left();
}

#[test]
fn run_goes_on_in_its_own_record_once_dohle_version_is_raised() {
    let mut it = Balanced::new();
    it.begin_to_fill();

    let before = it.stored();
    assert!(!before.rates.is_empty() && !before.preview.next.is_empty());
    assert_eq!(it.cluster.raise_dohle_version(), None);
    assert_eq!(
        it.cluster
            .committed
            .broker_overrides(Some(BALANCE_RUN_BROKER_ID)),
        BTreeMap::new()
    );
    assert_eq!(it.stored(), before);

    it.cluster.restart();
    assert_eq!(it.stored(), before);

    it.balancer = Balancer::new(settings());
    it.run(12);
    assert_eq!(it.replica_counts(), EVEN);

    it.assert_nothing_is_left();
}

#[test]
fn another_throttle_applies_to_moves_in_progress() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    it.balancer.follow_settings(BalanceSettings {
        throttled_rate: 5,
        ..settings()
    });

    it.check();
    assert_eq!(
        it.cluster.committed.broker_overrides(Some(BrokerId(4)))[RATE],
        "5"
    );

    it.run(10);
    it.assert_nothing_is_left();
}

#[test]
fn exempt_topic_leaves_only_an_absent_broker() {
    let mut it = Balanced::new();
    it.begin_to_fill();

    let name = "auto.balance.enable".to_owned();
    let value = Some("false".to_owned());
    let exempt = ConfigRecord {
        resource_type: 2,
        resource_name: "t".to_owned(),
        name,
        value,
    };

    it.cluster.controller.change(|_| vec![exempt.into()]);
    it.cluster.commit();
    it.run(50);
    assert_eq!(it.replica_counts()[3], (4, 2));

    it.lose(2);
    it.run(30);
    assert!(
        it.replica_counts().iter().all(|(id, _)| *id != 2),
        "{:?}",
        it.replica_counts()
    );
}

#[test]
fn successor_without_the_setting_only_cleans_up() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    it.balancer = Balancer::new(BalanceSettings {
        is_enabled: false,
        ..settings()
    });
    it.run(30);
    assert_eq!(it.replica_counts()[3], (4, 2));

    it.assert_nothing_is_left();
}

#[test]
fn broker_keeps_its_replicas_until_the_limit_of_its_absence() {
    let mut it = Balanced::new();
    let before = it.assignment();
    it.lose(3);
    it.run(10);
    assert_eq!(it.assignment(), before);

    it.run(10);
    assert_eq!(it.replica_counts(), [(1, 12), (2, 12)]);

    it.assert_nothing_is_left();
}

#[test]
fn move_to_a_broker_that_has_gone_is_cancelled() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    it.lose(4);
    it.run(6);
    assert_eq!(it.replica_counts(), [(1, 8), (2, 8), (3, 8)]);
    it.assert_nothing_is_left();
}

#[test]
fn nothing_starts_during_the_reassignment_of_a_user_and_it_is_not_undone() {
    let mut it = Balanced::new();
    let chosen = it
        .assignment()
        .iter()
        .position(|replicas| !replicas.contains(&BrokerId(1)))
        .unwrap();
    let index = i32::try_from(chosen).unwrap();
    it.reassign(index, Some(vec![1, 2]));
    it.cluster.join(4);
    (0..30).for_each(|_| it.check());
    assert_eq!(it.moving(), [index]);

    it.run(40);
    assert_eq!(it.assignment()[chosen], [BrokerId(1), BrokerId(2)]);
    assert_eq!(it.replica_counts(), EVEN);
}

#[test]
fn move_that_a_user_cancels_is_not_started_again() {
    let mut it = Balanced::new();
    it.begin_to_fill();

    let cancelled = it.moving();
    cancelled.iter().for_each(|index| it.reassign(*index, None));
    it.run(19);
    assert_eq!(it.replica_counts().len(), 3, "everything pauses");

    it.run(30);
    assert_eq!(it.replica_counts().len(), 4);
    assert!(cancelled.iter().all(|index| {
        !it.cluster
            .partition("t", *index)
            .replicas
            .contains(&BrokerId(4))
    }));
}

#[test]
fn replicas_of_an_absent_broker_move_although_their_partners_are_cordoned() {
    let mut it = Balanced::new();
    it.cluster.join(4);
    it.run(15);

    let broker_epoch = it.cluster.committed.broker(BrokerId(1)).unwrap().epoch.0;
    let cordoned_log_dirs = Some(vec![directory(1, 0)]);
    let cordon = BrokerRegistrationChangeRecord {
        broker_id: 1,
        broker_epoch,
        cordoned_log_dirs,
        ..Default::default()
    };

    it.cluster.controller.change(|_| vec![cordon.into()]);
    assert!(
        it.assignment()
            .iter()
            .any(|ids| ids.contains(&BrokerId(1)) && ids.contains(&BrokerId(3)))
    );

    it.lose(3);
    it.run(20);
    assert_eq!(it.replica_counts(), [(1, 6), (2, 9), (4, 9)]);
}

#[test]
fn moves_that_have_lost_their_only_source_hold_up_no_others() {
    let mut it = Balanced::new();
    it.cluster.create_assigned("single", &[&[3][..]; 12]);
    it.begin_to_fill();

    let is_stranded = |it: &PartitionImage| is_in_progress(it) && it.isr == [BrokerId(3)];
    for _ in 0..20 {
        if !it
            .cluster
            .committed
            .partitions()
            .any(|(.., partition)| is_stranded(partition))
        {
            it.copy();
            it.check();
        }
    }

    it.lose(3);
    it.run(30);
    assert!(!it.stored().moves.is_empty(), "no move is stranded");
    assert!((0..12).all(|index| {
        !it.cluster
            .partition("t", index)
            .replicas
            .contains(&BrokerId(3))
    }));
}

#[test]
fn replicas_of_an_absent_broker_go_to_those_that_have_room() {
    let mut it = Balanced::new();
    it.cluster.join(4);
    it.run(15);
    it.capacities.insert(1, 7);
    it.lose(3);
    it.run(30);

    let counts = it.replica_counts();
    assert!(counts.len() == 3 && counts[0] == (1, 7), "{counts:?}");
}

#[test]
fn room_of_an_old_report_is_spent_once() {
    let mut it = Balanced::new();
    it.capacities.insert(4, 3);
    it.begin_to_fill();
    it.silent.push(4);
    it.run(15);
    assert_eq!(it.held_by(4), 3);
}

#[test]
fn room_counts_although_another_broker_reports_nothing() {
    let mut it = Balanced::new();
    it.silent.push(1);
    it.run(20);
    it.capacities.insert(4, 1);
    it.cluster.join(4);
    it.run(15);
    assert_eq!(it.held_by(4), 1);
}

#[test]
fn moves_to_a_broker_whose_disk_fills_up_are_cancelled() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    it.copy();
    it.check();
    assert_eq!(it.replica_counts()[3], (4, 4));

    it.capacities.insert(4, 1);
    it.run(60);
    assert_eq!(it.replica_counts()[3], (4, 2));

    it.assert_nothing_is_left();
}

#[test]
fn move_to_a_disk_that_fails_is_cancelled() {
    let mut it = Balanced::new();
    it.begin_to_fill();

    let broker_epoch = it.cluster.committed.broker(BrokerId(4)).unwrap().epoch.0;
    let log_dirs = vec![directory(4, 1)];
    let failure = BrokerRegistrationChangeRecord {
        broker_id: 4,
        broker_epoch,
        log_dirs,
        ..Default::default()
    };

    it.cluster.controller.change(|_| vec![failure.into()]);
    it.cluster.commit();
    it.check();
    assert_eq!(it.moving(), []);

    it.run(15);
    assert_eq!(it.replica_counts(), EVEN);
}

#[test]
fn broker_is_new_although_it_gets_a_new_topic_at_once() {
    let mut it = Balanced::new();
    it.cluster.join(4);
    it.cluster.create_assigned("u", &[&[1], &[2], &[3], &[4]]);
    it.run(12);
    assert_eq!(it.replica_counts(), [(1, 7), (2, 7), (3, 7), (4, 7)]);
}

#[test]
fn successor_does_not_undo_what_a_user_has_reassigned_before() {
    let mut it = Balanced::new();
    for index in 0..12 {
        let reversed = it
            .cluster
            .partition("t", index)
            .replicas
            .iter()
            .rev()
            .map(|id| id.0)
            .collect();

        it.reassign(index, Some(reversed));
    }

    let chosen = it.assignment();
    it.balancer.stand_by(&it.cluster.committed, it.cluster.now);
    it.cluster.join(4);
    it.run(30);
    assert_eq!(it.assignment(), chosen);
}

#[test]
fn rates_stay_between_the_reassignments_of_a_user() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    it.moving()
        .into_iter()
        .for_each(|index| it.reassign(index, None));

    it.run(2);
    assert_eq!(
        it.cluster.committed.broker_overrides(Some(BrokerId(4)))[RATE],
        "1000"
    );

    it.run(1);
    assert!(
        it.cluster
            .committed
            .broker_overrides(Some(BrokerId(4)))
            .is_empty()
    );
}

#[test]
fn rates_stay_for_as_long_as_a_command_may_restore_them() {
    let mut it = Balanced::new();
    it.begin_to_fill();

    for (value, has_rate) in [(Some("run".to_owned()), true), (None, false)] {
        let resource_name = JOURNAL_SUBSCRIPTION.to_owned();
        let name = "metrics".to_owned();
        let journal = ConfigRecord {
            resource_type: CLIENT_METRICS,
            resource_name,
            name,
            value,
        };

        it.cluster.controller.change(|_| vec![journal.into()]);
        it.run(10);

        assert_eq!(
            it.cluster
                .committed
                .broker_overrides(Some(BrokerId(4)))
                .contains_key(RATE),
            has_rate
        );
    }
}

#[test]
fn racks_of_different_sizes_do_not_make_a_short_imbalance_count() {
    let mut cluster = Cluster::of(&[]);
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
        let request = BrokerRegistrationRequest {
            rack: Some(rack.to_owned()),
            ..registration(id, 1)
        };
        let epoch = cluster.register(&request).unwrap();
        cluster.heartbeat(id, epoch, |_| {});
    }

    let mut it = Balanced::of(cluster);
    it.run(60);

    let before = it.assignment();
    let hot: Vec<i64> = before
        .iter()
        .map(|replicas| {
            if replicas.contains(&BrokerId(1)) {
                1 << 20
            } else {
                0
            }
        })
        .collect();

    for _ in 0..5 {
        it.traffic.clone_from(&hot);
        it.run(15);
        it.traffic.fill(0);
        it.run(1);
    }

    assert_eq!(it.assignment(), before);

    it.traffic = hot;
    it.run(25);
    assert_ne!(it.assignment(), before);
}

#[test]
fn imbalance_of_traffic_counts_only_if_it_lasts() {
    let mut it = Balanced::new();
    let before = it.assignment();
    let hot: Vec<i64> = before
        .iter()
        .map(|replicas| {
            if replicas[0] == BrokerId(1) {
                1 << 20
            } else {
                0
            }
        })
        .collect();

    for _ in 0..3 {
        it.traffic.clone_from(&hot);
        it.run(15);
        it.traffic.fill(0);
        it.run(1);
    }

    assert_eq!(it.assignment(), before);

    it.traffic = hot;
    it.run(25);
    assert_ne!(it.assignment(), before);
}

#[test]
fn broker_that_keeps_crashing_does_not_stop_the_repair_of_a_dead_one() {
    let mut it = Balanced::of(Cluster::of(&[1, 2, 3, 4, 5]));
    it.lose(5);
    (0..4).for_each(|_| it.crash(4));
    assert!(it.held_by(5) > 0, "the limit of its absence has not passed");
    (0..8).for_each(|_| it.crash(4));
    assert_eq!(it.held_by(5), 0);
}

#[test]
fn broker_that_keeps_crashing_delays_a_new_one_only_for_a_time() {
    let mut it = Balanced::new();
    it.cluster.join(4);
    (0..15).for_each(|_| it.crash(3));
    assert_eq!(it.held_by(4), 0);
    (0..10).for_each(|_| it.crash(3));
    assert!(it.held_by(4) > 0);
}

#[test]
fn repair_waits_for_the_pause_of_a_user() {
    let mut it = Balanced::new();
    it.begin_to_fill();
    it.moving()
        .into_iter()
        .for_each(|index| it.reassign(index, None));
    it.lose(3);
    it.run(19);
    assert_eq!(it.held_by(3), 8);

    it.run(15);
    assert_eq!(it.held_by(3), 0);
}

#[test]
fn reassignment_of_a_user_to_a_dead_broker_stays_and_stops_no_repair() {
    let mut it = Balanced::of(Cluster::of(&[1, 2, 3, 4]));
    it.balancer.follow_settings(BalanceSettings {
        moves_max: 1,
        ..settings()
    });

    let chosen = it
        .assignment()
        .iter()
        .position(|replicas| !replicas.contains(&BrokerId(4)))
        .unwrap();
    let index = i32::try_from(chosen).unwrap();
    it.reassign(index, Some(vec![it.assignment()[chosen][0].0, 4]));
    it.lose(4);
    it.run(25);
    assert_eq!((it.held_by(4), it.moving()), (1, vec![index]));
}

#[test]
fn moves_that_do_not_end_make_way_for_a_repair() {
    let mut it = Balanced::of(Cluster::of(&[1, 2, 3, 5]));
    it.begin_to_fill();
    it.cluster.join(6);
    it.cluster.create_assigned("v", &[&[1, 6]]);
    it.lose(6);
    (0..14).for_each(|_| it.check());
    assert!(is_in_progress(it.cluster.partition("v", 0)));
}

#[test]
fn moves_that_do_not_end_are_cancelled_and_not_planned_again() {
    let mut it = Balanced::new();
    it.balancer.follow_settings(BalanceSettings {
        cooldown: Duration::ZERO,
        ..settings()
    });
    it.begin_to_fill();

    let slow = it.moving();
    it.wait(40);
    assert_eq!(it.moving(), slow);

    it.wait(10);
    assert!(
        it.moving().len() == 2 && it.moving().iter().all(|index| !slow.contains(index)),
        "{:?}",
        it.moving()
    );

    it.run(10);
    assert_eq!(it.replica_counts(), EVEN);
    assert!(slow.iter().all(|index| {
        !it.cluster
            .partition("t", *index)
            .replicas
            .contains(&BrokerId(4))
    }));

    it.assert_nothing_is_left();
}

#[test]
fn repairs_that_do_not_end_lose_their_throttle_and_then_go_last() {
    let mut it = Balanced::new();
    it.lose(3);
    it.wait(60);

    let slow = it.moving();
    assert!(slow.len() == 2 && it.throttled().iter().all(Option::is_some));

    it.wait(5);
    assert_eq!((it.moving(), it.throttled()), (slow.clone(), [None, None]));

    it.wait(50);
    assert!(
        it.moving().len() == 2 && it.moving().iter().all(|index| !slow.contains(index)),
        "{:?}",
        it.moving()
    );

    it.run(10);
    assert_eq!(it.held_by(3), 0);

    it.assert_nothing_is_left();
}

/// The only partition of `v` had the brokers 1, 4 and 5, and is getting 2 and 3 for the last two, which are lost. Only
/// 1 and 2 are in sync. The topic allows unclean elections.
fn half_repaired() -> Balanced {
    let mut it = Balanced::new();
    it.cluster.join(4);
    it.cluster.join(5);

    let mut topic = with_configs(
        new_topic("v", -1, -1),
        &[("unclean.leader.election.enable", Some("true"))],
    );
    topic.assignments = vec![CreatableReplicaAssignment {
        partition_index: 0,
        broker_ids: vec![1, 4, 5],
    }];

    it.cluster.create(vec![topic]);
    it.lose(4);
    it.lose(5);
    it.wait(15);
    assert_eq!(it.cluster.partition("v", 0).adding_replicas.len(), 2);

    set_in_sync(&mut it, &[1, 2]);
    it
}

fn set_in_sync(it: &mut Balanced, isr: &[i32]) {
    it.cluster.controller.change(|context| {
        let (topic, index, partition) = context
            .image
            .partitions()
            .find(|(it, ..)| it.name.as_str() == "v")
            .unwrap();

        let isr = isr.iter().copied().map(BrokerId).collect();
        vec![
            PartitionChange::new(context, topic, partition)
                .in_sync(isr)
                .record(topic.id, index)
                .unwrap()
                .into(),
        ]
    });

    it.cluster.commit();
}

#[test]
fn repair_that_does_not_end_keeps_its_new_replica_that_is_in_sync() {
    let mut it = half_repaired();
    it.wait(120);
    let partition = it.cluster.partition("v", 0);
    assert_eq!(partition.isr, [BrokerId(1), BrokerId(2)]);
    // The first move has ended, and the next one has begun without the pause after a user's change.
    assert_eq!(partition.adding_replicas, [BrokerId(3)]);
}

#[test]
fn repair_whose_other_broker_fills_up_keeps_its_new_replica_that_is_in_sync() {
    for isr in [&[1, 2][..], &[2]] {
        let mut it = half_repaired();

        if isr == [2] {
            set_in_sync(&mut it, isr);
        }

        it.capacities.insert(3, 0);
        it.wait(2);

        let partition = it.cluster.partition("v", 0);
        assert_eq!(partition.replicas, [1, 2, 5].map(BrokerId));
        assert!(
            partition.isr.iter().map(|id| &id.0).eq(isr),
            "{partition:?}"
        );
        assert_eq!(partition.leader, Some(BrokerId(isr[0])));
    }
}

#[test]
fn cancelled_moves_restore_the_preferred_leaders() {
    let mut it = Balanced::new();
    let before = it.assignment();
    it.begin_to_fill();
    it.lose(4);
    it.wait(5);
    assert_eq!(it.assignment(), before);
}

#[test]
fn reassignment_of_a_user_that_does_not_end_stays_and_holds_up_others_only_for_a_time() {
    let mut it = Balanced::new();
    it.balancer.follow_settings(BalanceSettings {
        moves_max: 1,
        ..settings()
    });

    let chosen = it.with_other_follower(0);
    it.reassign(0, Some(chosen));
    it.cluster.join(4);
    it.wait(50);
    assert_eq!(it.moving(), [0]);

    it.wait(5);
    assert_eq!((it.moving()[0], it.held_by(4)), (0, 1));
}

#[test]
fn reassignments_that_follow_each_other_hold_up_a_repair_until_the_last_has_ended() {
    let mut it = Balanced::new();
    it.cluster.create_assigned("u", &[&[1, 2]]);
    it.lose(3);

    for _ in 0..70 {
        let replicas = Some(
            it.cluster
                .partition("u", 0)
                .replicas
                .iter()
                .rev()
                .map(|id| id.0)
                .collect(),
        );

        let partitions = vec![ReassignablePartition {
            partition_index: 0,
            replicas,
        }];
        let topics = vec![ReassignableTopic {
            name: "u".to_owned(),
            partitions,
        }];
        let request = AlterPartitionReassignmentsRequest {
            topics,
            ..Default::default()
        };

        it.cluster
            .controller
            .alter_partition_reassignments(&request);
        it.cluster.commit();
        it.run(1);
    }

    assert_eq!(it.held_by(3), 8);

    it.run(20);
    assert_eq!(it.held_by(3), 0);
}

#[test]
fn repair_that_becomes_possible_does_not_wait_for_another_plan() {
    let mut it = Balanced::new();
    it.cluster.join(4);
    it.cluster.join(6);
    it.cluster.create_assigned("v", &[&[4, 6]]);
    it.capacities.extend([(1, 0), (2, 0), (3, 0)]);
    it.lose(6);
    it.wait(15);
    assert!(it.stored().trigger == Some(Trigger::NewBroker) && it.stored().planned > 0);
    assert!(
        !is_in_progress(it.cluster.partition("v", 0)),
        "nobody has room"
    );

    it.capacities.clear();
    it.wait(8);
    assert!(is_in_progress(it.cluster.partition("v", 0)));
}

#[test]
fn journal_explains_only_its_own_moves() {
    for is_listed in [true, false] {
        let mut it = Balanced::new();
        for index in 0..12 {
            let to = it.with_other_follower(index);
            let listed = if is_listed {
                [to[0], to[1]]
            } else {
                [to[0], 9]
            };
            it.write_journal(&format!(
                "run/5/6//10,move/t/{index}/7/1+3/{}+{}/1+3//",
                listed[0], listed[1]
            ));
            it.reassign(index, Some(to));
            it.run(1);
        }

        it.cluster.join(4);
        it.run(15);
        assert_eq!(it.held_by(4), if is_listed { 6 } else { 0 });
    }
}

#[test]
fn leaders_that_a_user_chooses_stay_although_a_command_has_left_its_journal() {
    let mut it = Balanced::new();
    it.write_journal("run/5/6//10,rates/9///");
    it.run(4);

    for index in 0..12 {
        let reversed = it
            .cluster
            .partition("t", index)
            .replicas
            .iter()
            .rev()
            .map(|id| id.0)
            .collect();

        it.reassign(index, Some(reversed));
    }

    let chosen = it.assignment();
    it.cluster.join(4);
    it.run(30);
    assert_eq!(it.assignment(), chosen);
}

#[test]
fn new_broker_gets_its_share_of_what_a_command_has_moved() {
    let mut it = Balanced::new();
    let journal = |value| ConfigRecord {
        resource_type: CLIENT_METRICS,
        resource_name: JOURNAL_SUBSCRIPTION.to_owned(),
        name: "metrics".to_owned(),
        value,
    };

    it.cluster
        .controller
        .change(|_| vec![journal(Some("run".to_owned())).into()]);

    for index in 0..12 {
        let reversed = it
            .cluster
            .partition("t", index)
            .replicas
            .iter()
            .rev()
            .map(|id| id.0)
            .collect();

        it.reassign(index, Some(reversed));
    }

    it.run(1);
    it.cluster.controller.change(|_| vec![journal(None).into()]);
    it.cluster.join(4);
    it.run(15);
    assert_eq!(it.replica_counts(), EVEN);
}

#[test]
fn partitions_in_one_rack_are_an_imbalance() {
    let mut cluster = Cluster::of(&[]);
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "b")] {
        let request = BrokerRegistrationRequest {
            rack: Some(rack.to_owned()),
            ..registration(id, 1)
        };
        let epoch = cluster.register(&request).unwrap();
        cluster.heartbeat(id, epoch, |_| {});
    }

    cluster.create_assigned("u", &[&[1, 2], &[2, 1], &[3, 4], &[4, 3]]);

    let mut it = Balanced::of(cluster);
    it.run(40);

    assert!(
        it.assignment()
            .iter()
            .all(|ids| ids.iter().filter(|id| id.0 <= 2).count() == 1),
        "{:?}",
        it.assignment()
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn shifting_traffic_moves_no_partition_twice_within_the_cooldown(
        phases in prop::collection::vec(prop::collection::vec(prop_oneof![3 => Just(0_i64), 1 => Just(1 << 20)], 12), 4),
    ) {
        let mut it = Balanced::new();
        let mut moves = [0; 12];
        for traffic in phases {
            it.traffic = traffic;
            for _ in 0..30 {
                let before = it.assignment();
                it.run(1);
                for (count, (before, after)) in moves.iter_mut().zip(before.iter().zip(it.assignment())) {
                    *count += usize::from(*before != after);
                }
            }
        }
        prop_assert!(moves.iter().all(|count| *count <= 1), "{moves:?}");
    }
}

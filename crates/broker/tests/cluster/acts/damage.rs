//! Damages replicas so that each record stays intact on at least one, and expects the cluster to repair them all.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use dohle_protocol::record_batch::BatchHeader;
use tokio::time::sleep;

use crate::archive::ARCHIVE;
use crate::invariants::check_replicas_are_equal;
use crate::model::Policy;
use crate::site::damage::{StoredBatch, Wound};
use crate::site::{Partition, Site};
use crate::stage::Stage;
use crate::workers::Workers;

const MONTH_MS: i64 = 30 * 24 * 3_600_000;
/// Longer than two checks of the retention.
const WRONG_CLOCK: Duration = Duration::from_secs(7);
/// The bytes of a batch before this position have its offset, its length and its leader epoch.
const CHECKED_FROM: u64 = 16;
const EPOCH_BYTES: Range<usize> = 12..16;

/// When the damage happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// Bits flip on all nodes while they run.
    Running,
    /// All nodes lose bits and files after a clean shutdown. One of them loses its power while they repair that.
    Stopped,
    /// One node loses bits and files after a crash.
    Crashed,
    /// The clock of one node is a month ahead or behind for some seconds.
    Clock,
    /// One node continues from a snapshot of its disk that is some seconds old.
    OldDisk,
}

impl Damage {
    const NAMES: [(Self, &'static str); 5] = [
        (Self::Running, "running"),
        (Self::Stopped, "stopped"),
        (Self::Crashed, "crashed"),
        (Self::Clock, "clock"),
        (Self::OldDisk, "old-disk"),
    ];

    pub(super) async fn carry_out(self, stage: &Stage<'_>) {
        let site = stage.home();
        let mut victims = Vec::new();
        for partition in site.history().partitions() {
            // Their records may go at any time, on each replica at another one.
            if !matches!(site.model(partition, |model| model.policy), Policy::Ms(_)) {
                let replicas = site.wait_until_in_sync(partition).await;
                let start = start_of_copies(stage, partition, &replicas).await;
                victims.push((partition, replicas, start));
            }
        }

        let struck = match self {
            Self::Clock => return wrong_clock(site).await,
            Self::OldDisk => return old_disk(stage).await,
            Self::Crashed => vec![site.any_node()],
            Self::Running | Self::Stopped => site.shuffled_nodes(),
        };

        stage.has_had_damage.set(true);

        // A new group has all damaged batches before it.
        let new_group = || Workers::new(&format!("latecomers{}", site.serial()));
        let latecomers = stage.workers.is_some().then(new_group);
        if let Some(latecomers) = &latecomers {
            latecomers.join(site).await;
        }

        match self {
            Self::Stopped => stop_all(site).await,
            Self::Crashed => site.kill(struck[0]),
            Self::Running | Self::Clock | Self::OldDisk => {}
        }

        for (partition, replicas, start) in &victims {
            let nodes: Vec<_> = struck
                .iter()
                .copied()
                .filter(|node| replicas.contains(node))
                .collect();
            self.wound_replicas(site, *partition, &nodes, replicas.len(), *start);
        }

        if self != Self::Running {
            for &node in &struck {
                site.world().begin(site.machine(node));
                site.pause(2000).await;
            }
        }

        site.wait_until_running().await;

        if let Some(latecomers) = &latecomers {
            latecomers.work_once(site).await;
            latecomers.work_once(site).await;
        }

        let topics: BTreeSet<_> = victims.iter().map(|((topic, _), ..)| *topic).collect();

        if self == Self::Stopped {
            interrupt_repairs(site, &topics).await;
        }

        for node in site.nodes() {
            for topic in &topics {
                site.check_now(node, topic).await;
            }
        }

        site.wait_for_repairs().await;

        for node in site.nodes() {
            site.count(
                "repaired segments",
                site.damage_of(node).await.repaired_segments,
            );
        }

        for (partition, ..) in &victims {
            site.check_replicas(*partition).await;

            let is_whole = site.model(*partition, |model| {
                model.policy == Policy::Unlimited && model.start_max() == 0
            });
            if is_whole && !stage.may_be_tiered(partition.0) {
                check_replicas_are_equal(
                    &site.world(),
                    &format!("{}-{}", partition.0, partition.1),
                );
            }
        }

        if let Some(latecomers) = &latecomers {
            latecomers.check(site).await;
        }

        stage.work_during(site, sleep(Duration::from_secs(1))).await;
    }

    /// Gives each of the `nodes` a wound, unless that would take the last copy of a record from `start` on.
    fn wound_replicas(
        self,
        site: &Site<'_>,
        partition: Partition,
        nodes: &[u8],
        replica_count: usize,
        start: i64,
    ) {
        let is_compacted = matches!(
            site.model(partition, |model| model.policy),
            Policy::Compact { .. }
        );

        // The offsets that all replicas so far have lost.
        let mut lost_by_all = 0..i64::MAX;
        let mut has_lost_end = false;
        for (earlier_count, &node) in nodes.iter().enumerate() {
            let mut batches = site.stored_batches(node, partition);
            batches.retain(|batch| batch.offsets.start >= start);

            if batches.is_empty() {
                return;
            }

            let batch = site.pick(&batches);
            let wound = self.choose_wound(site, &batch, is_compacted);
            if is_plausible_epoch(&batches, &batch, wound) {
                return;
            }

            let lost = lost_offsets(&batches, &batch, wound);
            let loses_end = lost.end >= batches[batches.len() - 1].offsets.end;
            let common = lost.start.max(lost_by_all.start)..lost.end.min(lost_by_all.end);
            let takes_last_copy =
                earlier_count + 1 == replica_count && (is_compacted || !common.is_empty());

            // Each counts as an unclean shutdown, and two may be all the eligible replicas.
            let is_second_end = loses_end && has_lost_end && self == Self::Stopped;
            if takes_last_copy || is_second_end {
                return;
            }

            site.count(
                if loses_end {
                    "replicas damaged at their end"
                } else {
                    "replicas damaged before their end"
                },
                1,
            );

            site.wound(node, &batch, wound);
            lost_by_all = common;
            has_lost_end |= loses_end;
        }
    }

    fn choose_wound(self, site: &Site<'_>, batch: &StoredBatch, is_compacted: bool) -> Wound {
        let position_in = |bytes: Range<u64>| {
            usize::try_from(bytes.start + site.below(bytes.end - bytes.start)).unwrap()
        };
        let size = batch.bytes.len() as u64;

        // A wrong offset in a gap cannot be told from a right one.
        let first = if is_compacted { CHECKED_FROM } else { 0 };
        let in_header = Wound::Flip(position_in(first..BatchHeader::SIZE_BYTES as u64));
        let flip = site.pick(&[in_header, Wound::Flip(position_in(first..size))]);
        let index = Wound::FlipIndex(site.pick(&["index", "timeindex", "txnindex"]));

        if self == Self::Running {
            return site.pick(&[flip, flip, flip, flip, index, Wound::LostAborted]);
        }

        let cut = Wound::Cut(site.pick(&[0, position_in(0..size)]));
        site.pick(&[
            flip,
            flip,
            flip,
            cut,
            cut,
            Wound::LostFile,
            Wound::LostSegment,
            Wound::LostAborted,
            index,
            Wound::LostFolder,
        ])
    }
}

/// The offset from which on each replica, or else the bucket, has the records of a partition.
async fn start_of_copies(stage: &Stage<'_>, partition: Partition, replicas: &[u8]) -> i64 {
    let site = stage.home();
    let start = site.read(partition).await.start;
    if partition.0 != ARCHIVE || stage.is_tiered.get() {
        return start;
    }

    // After the end of tiering, each replica begins where its own local retention has left it.
    let local_start = |node: &u8| site.segment_offsets(*node, partition).first().copied();
    replicas
        .iter()
        .filter_map(local_start)
        .fold(start, i64::max)
}

/// Whether a wound may give a batch a leader epoch that is in order with its neighbours'. Nothing tells that from a
/// wrong `leader-epoch-checkpoint`, so the manual lists it as a limit.
fn is_plausible_epoch(batches: &[StoredBatch], batch: &StoredBatch, wound: Wound) -> bool {
    let at = batches
        .iter()
        .position(|other| other.offsets == batch.offsets)
        .unwrap();
    let lowest = at.checked_sub(1).map_or(0, |before| batches[before].epoch);
    let highest = batches.get(at + 1).map_or(i32::MAX, |next| next.epoch);
    let is_in_epoch = matches!(wound, Wound::Flip(position) if EPOCH_BYTES.contains(&position));
    is_in_epoch && lowest < highest
}

/// The offsets that a replica with these batches loses by a wound.
fn lost_offsets(batches: &[StoredBatch], batch: &StoredBatch, wound: Wound) -> Range<i64> {
    let segment: Vec<_> = batches
        .iter()
        .filter(|other| other.path == batch.path)
        .collect();
    let segment_end = segment[segment.len() - 1].offsets.end;

    match wound {
        Wound::Flip(_) => batch.offsets.clone(),
        Wound::Cut(_) => batch.offsets.start..segment_end,
        // It may begin with a batch that contains the log start offset.
        Wound::LostFile | Wound::LostSegment if segment[0].offsets == batches[0].offsets => {
            0..segment_end
        }
        Wound::LostFile | Wound::LostSegment => segment[0].offsets.start..segment_end,
        Wound::LostAborted | Wound::FlipIndex(_) => 0..0,
        Wound::LostFolder => 0..i64::MAX,
    }
}

/// Beginning with those that are only brokers, whose shutdowns need the controllers.
async fn stop_all(site: &Site<'_>) {
    for node in site.nodes().rev() {
        site.stop(node).await;
    }
}

async fn interrupt_repairs(site: &Site<'_>, topics: &BTreeSet<&str>) {
    for partition in site.history().partitions() {
        site.wait_until_in_sync(partition).await;
    }

    let node = site.any_node();
    for topic in topics {
        site.check_now(node, topic).await;
    }

    site.kill(node);
    site.world().disk(site.machine(node)).power_loss();
    site.start(node).await;
}

async fn old_disk(stage: &Stage<'_>) {
    let site = stage.home();
    // A sole controller that goes back in time is a restored backup, which takes an operator.
    let first = if site.layout.controllers > 1 { 1 } else { 2 };
    let nodes: Vec<_> = site.nodes().filter(|node| *node >= first).collect();
    if nodes.is_empty() {
        return;
    }

    let node = site.pick(&nodes);
    let machine = site.machine(node);

    let is_clean = site.below(2) == 0;
    if is_clean {
        site.stop(node).await;
    }

    let snapshot = site.world().disk(machine).snapshot();

    if is_clean {
        site.start(node).await;
    }

    stage.work_during(site, sleep(Duration::from_secs(3))).await;

    // Until then, its disk may have the only copy of a record.
    for partition in site.history().partitions() {
        site.wait_until_in_sync(partition).await;
    }

    site.count("old disks", 1);
    site.kill(node);
    site.world().swap_disk(machine, snapshot);
    stage.work_during(site, site.start(node)).await;
}

async fn wrong_clock(site: &Site<'_>) {
    let machine = site.machine(site.any_node());
    site.count("wrong clocks", 1);
    let error_ms = site.pick(&[MONTH_MS, MONTH_MS, -MONTH_MS]);
    site.world().set_clock_error(machine, error_ms);
    sleep(WRONG_CLOCK).await;
    site.world().set_clock_error(machine, 0);
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            Self::NAMES
                .iter()
                .find(|(damage, _)| damage == self)
                .unwrap()
                .1,
        )
    }
}

impl FromStr for Damage {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::NAMES
            .iter()
            .find(|(_, name)| *name == text)
            .map(|(damage, _)| *damage)
            .ok_or(())
    }
}

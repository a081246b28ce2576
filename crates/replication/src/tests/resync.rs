//! A follower whose leader compacts what the follower has yet to copy.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::{CleanupPolicy, TopicConfig};
use dohle_log::{CompactedTransactions, KeyMemory, SetAsideCause, Waiting, batch_headers};
use dohle_model::{BrokerId, LeaderEpoch, Offset};
use dohle_protocol::record_batch::{BatchBuilder, records};
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::Disk;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{sleep, timeout};

use super::fetching::{Asked, fetchers, response};
use super::{Fixture, end, fetched, fixture, lead, open, seeded_fixture, unsynced};
use crate::partition::Partition;
use crate::partition::compacting::RunningCompaction;
use crate::partition::following::FollowedLeader;
use crate::partition::leading::leader_state::DELETES_RETAINED_FOR;
use crate::partition::locked_log::LockedLog;
use crate::replicating::replica_fetcher::ReplicaFetchers;

const RETENTION: Duration = Duration::from_secs(60);
const COPY: &str = "/data/orders-0/resync";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Program {
    Dohle,
    Kafka,
}

fn config() -> TopicConfig {
    let cleanup_policy = CleanupPolicy {
        delete: false,
        compact: true,
    };

    TopicConfig {
        cleanup_policy,
        delete_retention_ms: RETENTION.as_millis().try_into().unwrap(),
        ..unsynced()
    }
}

/// Writes each key in a batch of its own. A minus before a key deletes it.
fn write(partition: &Partition, keys: &str) {
    for key in keys.split(' ') {
        let mut batch = BatchBuilder::default();
        batch.record(
            1,
            Some(key.trim_start_matches('-').as_bytes()),
            (!key.starts_with('-')).then_some(&b"v"[..]),
            &[],
        );

        let batch = ValidatedBatch::own(batch.build(), TransactionCheck::Nothing).unwrap();
        let epoch = partition.leader_epoch().unwrap();
        LockedLog::for_test(partition)
            .append_as_leader(&[&batch], epoch, 1)
            .remove(0)
            .unwrap();
    }

    partition.advance_high_watermark();
}

/// The first batch from `offset` on.
fn read(partition: &Partition, offset: i64) -> Bytes {
    let slice = partition
        .reader()
        .read(Offset(offset), 1, end(partition), true, Waiting::ForDisk)
        .unwrap();

    slice
        .file
        .read_region(slice.position, slice.size_bytes)
        .unwrap()
        .into()
}

/// The keys that a reader of the whole log ends up with.
fn keys(partition: &Partition) -> String {
    let mut keys = BTreeSet::new();
    let mut offset = 0;
    while offset < end(partition).0 {
        let batch = read(partition, offset);
        offset = batch_headers(&batch).next().unwrap().last_offset() + 1;

        for record in records(&batch).unwrap() {
            let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
            _ = if record.value.is_some() {
                keys.insert(key)
            } else {
                keys.remove(&key)
            };
        }
    }

    Vec::from_iter(keys).join(" ")
}

/// Writes the key `z`, and compacts the whole log.
fn compact(partition: &Partition) {
    write(partition, "z");
    LockedLog::for_test(partition).roll(1).unwrap();

    let running = RunningCompaction::begin(partition).unwrap().unwrap();
    let compaction = running.work();
    let keys = compaction
        .read_keys(
            &KeyMemory {
                bytes_max: 10_000,
                fill_max: 0.9,
                seed: 1,
            },
            &|_| true,
        )
        .unwrap();

    let mut transactions = CompactedTransactions::default();
    for group in compaction.groups(&keys) {
        let segment = compaction
            .rewrite(group, &keys, &mut transactions, &|_| true)
            .unwrap();
        LockedLog::for_test(partition)
            .replace_segments(&segment)
            .unwrap()
            .unwrap();
    }

    running.finish(&keys);
}

async fn expire_tombstones(partition: &Partition) {
    compact(partition);
    sleep(RETENTION).await;
    compact(partition);
}

/// A leader that returns one batch for each fetch, and its follower.
struct Pair {
    leader: Arc<Partition>,
    program: Program,
    /// The leader reports no higher high watermark.
    high_watermark_max: i64,
    follower: Fixture,
    _fetchers: ReplicaFetchers,
    requests: UnboundedReceiver<Asked>,
}

impl Pair {
    fn new(leader: &Arc<Partition>, program: Program, follower: Fixture) -> Self {
        let leader_epoch = LeaderEpoch(leader.leader_epoch().unwrap().0 + 1);
        lead(leader, &[1, 2], &[1], leader_epoch.0);

        let retains_deletes = program == Program::Dohle;
        follower.partition.follow(FollowedLeader {
            leader: BrokerId(2),
            leader_epoch,
            retains_deletes,
            was_in_sync: false,
        });

        let (fetchers, requests) = fetchers(&follower);
        fetchers.assign(&follower.partition, Some(BrokerId(2)));

        Self {
            leader: Arc::clone(leader),
            program,
            high_watermark_max: i64::MAX,
            follower,
            _fetchers: fetchers,
            requests,
        }
    }

    /// The follower has the keys `a`, `b` and `c`, and has missed the tombstone of `a`.
    async fn after_absence(program: Program, seed: u64) -> Self {
        let leader = fixture(config()).partition;
        let follower = seeded_fixture(seed, config());
        write(&follower.partition, "a b c");
        follower.partition.flush_log().unwrap();
        write(&leader, "a b c -a d");
        expire_tombstones(&leader).await;

        Self::new(&leader, program, follower)
    }

    /// Answers at most `count` fetches, until the follower could join the ISR. Returns their offsets.
    async fn answer(&mut self, count: usize) -> Vec<i64> {
        let mut offsets = Vec::new();
        while offsets.len() < count
            && let Ok(Some((request, sender))) =
                timeout(Duration::from_secs(10), self.requests.recv()).await
        {
            let offset = request.topics[0].partitions[0].fetch_offset;
            if offset >= self.leader.high_watermark().0 {
                assert_eq!(
                    keys(&self.follower.partition),
                    keys(&self.leader),
                    "it claims to be in sync"
                );

                break;
            }

            if self.program == Program::Dohle {
                fetched(&self.leader, 2, offset, None);
            }

            let mut answer = response(&self.leader, Some(read(&self.leader, offset)));
            let data = &mut answer.responses[0].partitions[0];
            data.high_watermark = self.leader.high_watermark().0.min(self.high_watermark_max);
            data.log_start_offset = 0;
            sender.send(answer).unwrap();
            offsets.push(offset);
        }

        // The simulated pools finish their work.
        sleep(Duration::from_secs(1)).await;
        offsets
    }

    /// The folders with records that the follower has set aside, each with its number of batches.
    fn set_aside(&self) -> Vec<(SetAsideCause, usize)> {
        let Fixture {
            disk, directory, ..
        } = &self.follower;
        let folders = directory.log_directory().set_aside_folders().unwrap();
        assert_eq!(
            directory.set_aside_bytes(),
            folders
                .iter()
                .map(|folder| folder.segments.size_bytes)
                .sum::<u64>()
        );

        let first_segment = |folder: &Path| {
            disk.read_to_end(&folder.join(format!("{:020}.log", 0)))
                .unwrap()
        };

        folders
            .iter()
            .map(|folder| {
                (
                    folder.cause,
                    batch_headers(&first_segment(&folder.path)).count(),
                )
            })
            .collect()
    }

    fn has_copy(&self) -> bool {
        self.follower.disk.facts(Path::new(COPY)).unwrap().is_some()
    }
}

#[tokio::test(start_paused = true)]
async fn follower_that_has_missed_a_tombstone_keeps_its_log_until_it_has_a_new_one() {
    for program in [Program::Dohle, Program::Kafka] {
        let mut pair = Pair::after_absence(program, 1).await;
        assert_eq!(pair.answer(4).await, [3, 0, 2, 3]);
        assert_eq!(keys(&pair.follower.partition), "a b c");
        assert!(
            pair.follower.partition.check_readable(None).is_err(),
            "consumers go to the leader"
        );
        assert_eq!(
            pair.answer(99).await,
            if program == Program::Dohle {
                &[5][..]
            } else {
                &[5, 0, 2, 3]
            }
        );
        assert_eq!(keys(&pair.follower.partition), "b c d z");
        assert_eq!(pair.set_aside(), [(SetAsideCause::Replacement, 3)]);
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_election_during_a_resync_finds_the_old_log() {
    let mut pair = Pair::after_absence(Program::Dohle, 1).await;
    pair.answer(2).await;
    assert!(pair.has_copy());

    lead(&pair.follower.partition, &[1], &[1], 9);
    pair.answer(1).await;
    assert_eq!(keys(&pair.follower.partition), "a b c");
    assert!(!pair.has_copy());
}

#[tokio::test(start_paused = true)]
async fn failure_at_any_point_of_a_resync_leaves_the_old_log_or_the_new_one() {
    let mut seen = BTreeSet::new();
    for changes in 0..80 {
        let mut pair = Pair::after_absence(Program::Dohle, changes).await;
        pair.follower.disk.fail_after(Some(changes));
        pair.answer(99).await;

        let Fixture {
            disk, environment, ..
        } = pair.follower;
        disk.power_loss();
        disk.fail_after(None);

        let mut pair = Pair::new(
            &pair.leader,
            Program::Dohle,
            open(disk, environment, config()),
        );
        assert!(!pair.has_copy());

        seen.insert(keys(&pair.follower.partition));
        pair.answer(99).await;
        assert_eq!(
            keys(&pair.follower.partition),
            "b c d z",
            "after {changes} changes"
        );
    }

    assert_eq!(Vec::from_iter(seen), ["a b c", "b c d z"]);
}

#[tokio::test(start_paused = true)]
async fn resync_waits_for_room_instead_of_filling_the_disk() {
    let mut pair = Pair::after_absence(Program::Dohle, 1).await;
    pair.follower
        .disk
        .set_capacity_bytes(Some(pair.follower.disk.used_bytes() + 50));
    assert_eq!(
        pair.answer(4).await,
        [3, 0],
        "further fetches would make the leader retain its tombstones"
    );
    assert!(!pair.has_copy());

    pair.follower.disk.set_capacity_bytes(None);

    pair.follower.directory.on_space(
        pair.follower
            .directory
            .read_space(&*pair.follower.disk)
            .unwrap(),
        || true,
    );

    pair.answer(99).await;
    assert_eq!(keys(&pair.follower.partition), "b c d z");
}

#[tokio::test(start_paused = true)]
async fn new_replica_copies_a_compacted_log_once() {
    let leader = Pair::after_absence(Program::Dohle, 1).await.leader;
    assert_eq!(
        Pair::new(&leader, Program::Dohle, fixture(config()))
            .answer(99)
            .await,
        [0, 2, 3, 5]
    );
}

/// After a crash, the high watermark stays at its checkpoint until enough replicas are in sync.
#[tokio::test(start_paused = true)]
async fn resync_ends_although_the_high_watermark_is_below_the_gap() {
    for program in [Program::Dohle, Program::Kafka] {
        let mut pair = Pair::after_absence(program, 1).await;
        pair.high_watermark_max = 1;
        assert!(pair.answer(99).await.len() < 10);
        assert_eq!(keys(&pair.follower.partition), "b c d z");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_retains_tombstones_for_a_slow_follower_but_not_for_a_dead_one() {
    for (pause, offsets) in [
        (Duration::ZERO, &[1, 2, 3][..]),
        (DELETES_RETAINED_FOR, &[1, 2, 0, 2]),
    ] {
        let leader = fixture(config()).partition;
        write(&leader, "a b -a");

        let mut pair = Pair::new(&leader, Program::Dohle, fixture(config()));
        pair.answer(1).await;
        sleep(pause).await;
        expire_tombstones(&leader).await;
        assert_eq!(pair.answer(99).await, offsets);
        assert_eq!(keys(&pair.follower.partition), "b z");
    }
}

#[tokio::test(start_paused = true)]
async fn copy_from_kafka_is_repeated_if_it_was_compacted_meanwhile_and_then_only_verified_if_it_is_slow()
 {
    for (pause, rest) in [(Duration::ZERO, &[3, 5][..]), (RETENTION, &[3, 5, 0, 3])] {
        let mut pair = Pair::after_absence(Program::Kafka, 1).await;
        pair.answer(2).await;
        write(&pair.leader, "-b");
        expire_tombstones(&pair.leader).await;
        assert_eq!(pair.answer(6).await, [2, 3, 5, 0, 3, 0]);

        sleep(pause).await;
        assert_eq!(pair.answer(99).await, rest);
        assert_eq!(keys(&pair.follower.partition), "c d z");
    }
}

#[tokio::test(start_paused = true)]
async fn tombstone_with_a_copied_delete_horizon_outlives_its_value() {
    let leader = fixture(config()).partition;
    let follower = fixture(config());
    write(&follower.partition, "a");
    write(&leader, "a -a");
    compact(&leader);

    let mut pair = Pair::new(&leader, Program::Dohle, follower);
    assert_eq!(pair.answer(99).await, [1, 2]);

    sleep(RETENTION).await;
    let partition = &pair.follower.partition;
    lead(partition, &[1], &[1], 9);
    compact(partition);
    assert_eq!(records(&read(partition, 0)).unwrap()[0].offset, 1);
}

#[tokio::test(start_paused = true)]
async fn log_that_has_diverged_within_a_gap_of_the_leader_is_replaced() {
    let leader = fixture(config()).partition;
    let follower = fixture(config());
    write(&follower.partition, "a");
    lead(&follower.partition, &[1, 2], &[1, 2], 0);
    write(&follower.partition, "never-committed");
    write(&leader, "a");
    lead(&leader, &[1], &[1], 1);
    write(&leader, "b b");
    compact(&leader);

    // Like a leader that has copied this log, the pair's leader names no diverging epoch.
    let mut pair = Pair::new(&leader, Program::Dohle, follower);
    pair.answer(99).await;
    assert_eq!(keys(&pair.follower.partition), "a b z");
    assert_eq!(pair.set_aside(), [(SetAsideCause::Replacement, 2)]);
}

#[tokio::test(start_paused = true)]
async fn former_leader_keeps_a_last_batch_that_its_successor_has() {
    let leader = fixture(config()).partition;
    let follower = fixture(config());
    lead(&follower.partition, &[1, 2], &[1, 2], 0);
    write(&follower.partition, "a b");
    write(&leader, "a b");
    lead(&leader, &[1], &[1], 1);
    write(&leader, "c");

    let mut pair = Pair::new(&leader, Program::Dohle, follower);
    assert_eq!(pair.answer(99).await, [2, 1, 2]);
    assert_eq!(
        (keys(&pair.follower.partition).as_str(), pair.set_aside()),
        ("a b c", Vec::new())
    );
}

/// For a follower, a segment that its leader has lost looks like one that compaction has emptied.
#[tokio::test(start_paused = true)]
async fn gap_replaces_a_log_only_if_the_topic_is_known_to_have_been_compacted() {
    for (was_compacted, expected_keys, replaced_logs) in
        [(false, "a b c d z", 0), (true, "b c d z", 1)]
    {
        let leader = fixture(config()).partition;
        let follower = fixture(config());
        write(&leader, "a b c z -a d");
        expire_tombstones(&leader).await;
        write(&follower.partition, "a b c");

        if was_compacted {
            compact(&follower.partition)
        } else {
            write(&follower.partition, "z")
        }

        follower.partition.set_config(Arc::new(TopicConfig {
            retention_ms: -1,
            ..unsynced()
        }));

        let mut pair = Pair::new(&leader, Program::Dohle, follower);
        pair.answer(if was_compacted { 99 } else { 2 }).await;
        assert_eq!(end(&pair.follower.partition), end(&leader));
        assert_eq!(
            (
                keys(&pair.follower.partition).as_str(),
                pair.set_aside().len()
            ),
            (expected_keys, replaced_logs)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn replaced_log_gives_way_to_the_next_copy() {
    let mut pair = Pair::after_absence(Program::Dohle, 1).await;
    pair.answer(99).await;
    write(&pair.leader, "-b");
    sleep(DELETES_RETAINED_FOR).await;
    expire_tombstones(&pair.leader).await;

    pair.follower
        .disk
        .set_capacity_bytes(Some(pair.follower.disk.used_bytes() + 50));
    pair.answer(4).await;
    assert_eq!(pair.set_aside(), []);
}

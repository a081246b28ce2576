//! What is durable in the journal survives a power cut, and what a log has given up does not return.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use dohle_log::{
    FlushWork, JournalCheckpoint, LogDirectory, LogTail, MetaProperties, OpenOptions, PartitionLog,
    StoredLogs, SyncedCheckpoint,
};
use dohle_model::{
    DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition, Uuid,
};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use dohle_seams::{Disk, OpenMode, RandomnessExt};

use crate::support::*;
use crate::verification::verify;

const ROOT: &str = "/logs";
const TOPIC_ID: TopicId = TopicId(Uuid([7; 16]));
const SEGMENT: &str = "00000000000000000000.log";
const BLOCK_BYTES: usize = 4096;

fn partition(index: usize) -> TopicPartition {
    TopicPartition {
        topic: "orders".into(),
        partition: PartitionIndex(index.try_into().unwrap()),
    }
}

/// A log directory with its logs, used as a broker does.
struct Node {
    disk: Arc<SimulatedDisk>,
    directory: LogDirectory,
    logs: Vec<PartitionLog>,
}

impl Node {
    /// Each file of the journal has room for `blocks` groups.
    fn format(seed: u64, log_count: usize, blocks: usize) -> Self {
        let disk = disk(seed);
        disk.set_capacity_bytes(Some(100 * blocks * BLOCK_BYTES));

        let meta = MetaProperties {
            cluster_id: "c".to_owned(),
            node_id: 1,
            directory_id: DirectoryId(Uuid([1; 16])),
        };
        LogDirectory::format(&*disk, ROOT.as_ref(), &meta).unwrap();

        let node = Self::start(&disk, log_count);
        node.directory.write_high_watermarks(&[]).unwrap();
        node
    }

    fn start(disk: &Arc<SimulatedDisk>, log_count: usize) -> Self {
        let directory = LogDirectory::open(Arc::clone(disk) as _, ROOT.as_ref()).unwrap();
        let open = |index| {
            PartitionLog::open(OpenOptions {
                directory: directory.partition_path(&partition(index)),
                topic_partition: partition(index),
                recovery_point: directory.recovery_point(&partition(index)),
                ..options(disk, config())
            })
        };

        Self {
            disk: Arc::clone(disk),
            logs: (0..log_count).map(open).collect::<Result<_, _>>().unwrap(),
            directory,
        }
    }

    /// One log with a flushed record 0, and the records 1 to 3 in a group of the journal each.
    fn with_journaled_records() -> Self {
        let mut node = Self::format(1, 1, 16);
        append(&mut node.logs[0], &Sent::plain(1, 70), 0).unwrap();
        assert!(
            node.logs[0].journal_tail(TOPIC_ID).is_none(),
            "the segment is new"
        );
        flush(&mut node.logs[0]);

        for tag in 1..=3 {
            let tail = node.append(tag);
            assert_eq!(node.write(&[&tail]).unwrap(), [true]);
        }

        node
    }

    fn append(&mut self, tag: u32) -> LogTail {
        append(&mut self.logs[0], &Sent::plain(1, 70), tag).unwrap();
        self.logs[0].journal_tail(TOPIC_ID).unwrap()
    }

    fn write(&self, tails: &[&LogTail]) -> io::Result<Vec<bool>> {
        let written = self
            .directory
            .journal()
            .write(tails, &SeededRandomness::new(1))?;
        Ok(written.are_durable)
    }

    /// Ends the process, and cuts the segment after its first record, as a power cut may.
    fn lose_unsynced_records(self) -> Arc<SimulatedDisk> {
        let file = self.disk.open(&path(SEGMENT), OpenMode::ReadWrite).unwrap();
        file.set_size(batch_bytes() as u64).unwrap();

        self.disk
    }
}

fn batch_bytes() -> usize {
    Sent::plain(1, 70).batch(0).bytes.len()
}

fn tags(log: &PartitionLog) -> Vec<u32> {
    all_records(log)
        .into_iter()
        .map(|(_, tag, _)| tag)
        .collect()
}

fn tags_after_start(disk: &Arc<SimulatedDisk>) -> Vec<u32> {
    tags(&Node::start(disk, 1).logs[0])
}

#[test]
fn write_advances_the_durable_end_and_only_a_checkpoint_the_recovery_point() {
    let node = Node::with_journaled_records();
    let log = &node.logs[0];
    assert_eq!(log.reader().durable_end(), Offset(4));
    assert_eq!(log.recovery_point(), Offset(1));

    let journal = node.directory.journal();
    let synced = journal.begin_checkpoint().unwrap().sync(|| ()).unwrap();
    journal.end_checkpoint(&synced).unwrap();

    assert_eq!(log.recovery_point(), Offset(4));
    assert!(journal.begin_checkpoint().is_none());
}

#[test]
fn verify_refuses_until_a_start_has_restored_the_records() {
    let disk = Node::with_journaled_records().lose_unsynced_records();
    for folder in [ROOT, FOLDER] {
        let refusal = StoredLogs::find(&(Arc::clone(&disk) as _), folder.as_ref()).unwrap_err();
        assert!(
            refusal
                .to_string()
                .contains("lack records that the journal has")
        );
    }

    assert_eq!(tags_after_start(&disk), [0, 1, 2, 3]);
    assert_eq!(verify(&disk, ROOT).1, []);
}

#[test]
fn journal_of_a_killed_process_is_no_finding() {
    let disk = Node::with_journaled_records().disk;
    assert_eq!(verify(&disk.snapshot(), ROOT).1, []);
}

#[test]
fn large_append_or_forgotten_leader_epoch_needs_a_flush() {
    let mut node = Node::with_journaled_records();
    let log = &mut node.logs[0];
    log.update_config(Arc::new(dohle_config::TopicConfig::default()));

    append(log, &Sent::plain(1, 70_000), 4).unwrap();
    assert!(log.journal_tail(TOPIC_ID).is_none());

    log.assign_leader_epoch(LeaderEpoch(4), Offset(5));
    flush(log);
    log.forget_empty_epochs().unwrap();
    append(log, &Sent::plain(1, 70), 5).unwrap();
    assert!(log.journal_tail(TOPIC_ID).is_none());

    let running = log.flush_work();
    assert!(
        log.journal_tail(TOPIC_ID).is_none(),
        "the epochs are not synced yet"
    );

    log.on_flushed(running.run().unwrap());
    assert!(log.journal_tail(TOPIC_ID).is_some());
}

#[test]
fn first_batch_of_a_leader_epoch_needs_no_flush_and_is_not_doubted_after_a_power_cut() {
    for seed in 0..40 {
        let mut node = Node::format(seed, 1, 16);
        let log = &mut node.logs[0];
        append(log, &Sent::plain(1, 70), 0).unwrap();
        flush(log);

        log.append_as_leader(&[&Sent::plain(1, 70).batch(1)], LeaderEpoch(4), NOW);
        let tail = log.journal_tail(TOPIC_ID).unwrap();
        assert_eq!(node.write(&[&tail]).unwrap(), [true]);

        let journal = node.directory.journal();
        if seed % 4 == 0 {
            let synced = journal.begin_checkpoint().unwrap().sync(|| ()).unwrap();
            journal.end_checkpoint(&synced).unwrap();
        }

        let disk = Arc::clone(&node.disk);
        drop(node);
        if seed % 4 != 1 {
            disk.power_loss_in_any_order();
        }

        // The replay has emptied the journal when the power fails.
        drop(LogDirectory::open(Arc::clone(&disk) as _, ROOT.as_ref()).unwrap());
        disk.power_loss_in_any_order();

        let reader = Node::start(&disk, 1).logs[0].reader();
        assert_eq!(reader.leader_epoch_at(Offset(1)), Some(LeaderEpoch(4)));
        assert_eq!(
            reader.unconfirmed_last_batch(false).unwrap(),
            None,
            "seed {seed}"
        );
    }
}

#[test]
fn copies_of_records_leave_a_journal_that_is_less_busy_or_idle() {
    let used_blocks = |disk: &SimulatedDisk| {
        let read = |name| disk.read_to_end(&Path::new(ROOT).join(name));
        let files = ["journal.0", "journal.1"].map(|name| read(name).unwrap_or_default());
        let blocks = files.iter().flat_map(|file| file.chunks(BLOCK_BYTES));
        blocks.filter(|it| it.iter().any(|byte| *byte != 0)).count()
    };
    let make_checkpoint = |node: &Node| {
        let journal = node.directory.journal();
        let synced = journal.begin_checkpoint().unwrap().sync(|| ()).unwrap();
        journal.end_checkpoint(&synced).unwrap();
    };

    // Each file is used once more, for one group.
    let mut node = Node::with_journaled_records();
    for tag in [4, 5] {
        make_checkpoint(&node);
        let tail = node.append(tag);
        assert_eq!(node.write(&[&tail]).unwrap(), [true]);
    }
    make_checkpoint(&node);
    assert_eq!(used_blocks(&node.disk), 0);

    let node = Node::with_journaled_records();
    node.directory.journal().erase_if_empty().unwrap();
    assert_eq!(used_blocks(&node.disk), 3, "these are still needed");

    make_checkpoint(&node);
    node.directory.journal().erase_if_empty().unwrap();
    assert_eq!(used_blocks(&node.disk), 0);

    let disk = Node::with_journaled_records().lose_unsynced_records();
    let node = Node::start(&disk, 1);
    node.directory.journal().erase_if_empty().unwrap();
    assert_eq!(used_blocks(&disk), 0);
}

#[test]
fn tail_from_before_a_truncation_is_refused() {
    let mut node = Node::with_journaled_records();
    let tail = node.append(4);

    let log = &mut node.logs[0];
    log.leave_journal(node.directory.journal(), TOPIC_ID)
        .unwrap();
    log.truncate_to(Offset(3)).unwrap();
    flush(log);
    append(log, &Sent::plain(1, 1000), 5).unwrap();

    assert_eq!(node.write(&[&tail]).unwrap(), [false]);
    assert_eq!(node.logs[0].reader().durable_end(), Offset(3));
}

#[test]
fn journal_counts_only_beside_its_entry_among_the_high_watermarks() {
    let disk = Node::with_journaled_records().lose_unsynced_records();
    let high_watermarks = Path::new(ROOT).join("replication-offset-checkpoint");
    disk.replace_file(&high_watermarks, b"0\n0\n").unwrap();

    let mut node = Node::start(&disk, 1);
    assert_eq!(tags(&node.logs[0]), [0]);

    flush(&mut node.logs[0]);
    let tail = node.append(9);
    assert_eq!(node.write(&[&tail]).unwrap(), [false]);

    // The new entry does not bring the former records back.
    node.directory.write_high_watermarks(&[]).unwrap();
    assert_eq!(tags_after_start(&node.lose_unsynced_records()), [0]);
}

#[test]
fn replay_keeps_the_batches_that_another_program_has_written() {
    // Its batch begins where one of the journal did, or reaches beyond that place.
    for (kept, value_bytes) in [(1, 70), (1, 500), (0, 500)] {
        let disk = Node::with_journaled_records().lose_unsynced_records();
        let mut other = open(&disk);
        other.truncate_to(Offset(kept)).unwrap();
        append(&mut other, &Sent::plain(5, value_bytes), 9).unwrap();

        let expected = disk.read_to_end(&path(SEGMENT)).unwrap();
        drop(LogDirectory::open(Arc::clone(&disk) as _, ROOT.as_ref()).unwrap());
        assert_eq!(disk.read_to_end(&path(SEGMENT)).unwrap(), expected);
    }
}

#[test]
fn replay_mends_a_batch_that_has_lost_only_its_offset() {
    let disk = Node::with_journaled_records().disk;
    let file = disk.open(&path(SEGMENT), OpenMode::ReadWrite).unwrap();
    file.write_vectored_at(&[IoSlice::new(&[0; 8])], 2 * batch_bytes() as u64)
        .unwrap();

    assert_eq!(tags_after_start(&disk.snapshot()), [0, 1, 2, 3]);
}

#[test]
fn start_that_cannot_open_a_file_keeps_the_journal() {
    for name in [SEGMENT, "partition.metadata"] {
        let disk = Node::with_journaled_records().lose_unsynced_records();
        disk.set_forbidden(&path(name), true);
        assert!(LogDirectory::open(Arc::clone(&disk) as _, ROOT.as_ref()).is_err());

        disk.set_forbidden(&path(name), false);
        assert_eq!(tags_after_start(&disk), [0, 1, 2, 3]);
    }
}

#[test]
fn replay_finds_a_folder_in_another_log_directory() {
    let disk = Node::with_journaled_records().lose_unsynced_records();
    let moved = Path::new("/other/orders-0");
    disk.create_directories("/other".as_ref()).unwrap();
    disk.rename(FOLDER.as_ref(), moved).unwrap();

    let log_dirs = [ROOT.into(), "/other".into()];
    LogDirectory::open_among(Arc::clone(&disk) as _, ROOT.as_ref(), &log_dirs).unwrap();
    assert_eq!(
        disk.read_to_end(&moved.join(SEGMENT)).unwrap().len(),
        4 * batch_bytes()
    );
}

#[test]
fn journal_counts_if_the_high_watermarks_were_deleted() {
    let disk = Node::with_journaled_records().lose_unsynced_records();
    disk.remove_file(&Path::new(ROOT).join("replication-offset-checkpoint"))
        .unwrap();

    assert_eq!(tags_after_start(&disk), [0, 1, 2, 3]);
}

#[test]
fn replay_creates_no_segment() {
    let disk = Node::with_journaled_records().lose_unsynced_records();
    disk.remove_file(&path(SEGMENT)).unwrap();

    LogDirectory::open(Arc::clone(&disk) as _, ROOT.as_ref()).unwrap();
    assert_eq!(disk.facts(&path(SEGMENT)).unwrap(), None);
}

#[test]
fn replay_goes_on_after_a_damaged_group() {
    let disk = Node::with_journaled_records().disk.snapshot();
    disk.flip_bit(&Path::new(ROOT).join("journal.0"), BLOCK_BYTES + 100);

    // The segment has kept the records of that group.
    let file = disk.open(&path(SEGMENT), OpenMode::ReadWrite).unwrap();
    file.set_size(3 * batch_bytes() as u64).unwrap();

    assert_eq!(tags_after_start(&disk), [0, 1, 2, 3]);
}

#[test]
fn clean_shutdown_leaves_the_journal_empty() {
    let mut node = Node::with_journaled_records();
    node.logs[0].close().unwrap();
    node.directory.mark_clean_shutdown(1).unwrap();

    assert_eq!(tags_after_start(&node.lose_unsynced_records()), [0]);
}

#[test]
fn failed_write_is_not_repeated_and_keeps_the_earlier_groups() {
    let mut node = Node::with_journaled_records();
    let tail = node.append(4);

    node.disk.fail_after(Some(0));
    assert!(node.write(&[&tail]).is_err());

    node.disk.fail_after(None);
    assert!(node.write(&[&tail]).is_err());
    assert!(node.directory.mark_clean_shutdown(1).is_err());
    assert_eq!(node.logs[0].reader().durable_end(), Offset(4));
    assert_eq!(
        tags_after_start(&node.lose_unsynced_records()),
        [0, 1, 2, 3]
    );
}

#[test]
fn journal_that_cannot_grow_on_a_full_disk_refuses_until_there_is_room() {
    let mut node = Node::format(1, 1, 16);
    append(&mut node.logs[0], &Sent::plain(1, 70), 0).unwrap();
    flush(&mut node.logs[0]);
    let tail = node.append(1);

    // The size of the files is chosen when they are opened.
    node.write(&[]).unwrap();

    let used_bytes = node.disk.used_bytes();
    node.disk.set_capacity_bytes(Some(used_bytes + BLOCK_BYTES));
    assert_eq!(node.write(&[&tail]).unwrap(), [false]);
    assert_eq!(node.disk.used_bytes(), used_bytes);

    node.disk.set_capacity_bytes(None);
    assert_eq!(node.write(&[&tail]).unwrap(), [true]);
}

const LOG_COUNT: usize = 3;

/// The steps of a broker's threads in a random order, and the records that they have appended.
struct Life<'a> {
    node: Node,
    random: &'a SeededRandomness,
    /// For each log, the tag of the record at each offset.
    tags: Vec<Vec<u32>>,
    /// For each log, the number of records that have to survive.
    durable_counts: Vec<usize>,
    leader_epoch: LeaderEpoch,
    tails: BTreeMap<usize, LogTail>,
    flushes: BTreeMap<usize, FlushWork>,
    checkpoint: Option<JournalCheckpoint>,
    synced_checkpoint: Option<SyncedCheckpoint>,
    /// The log and the number of records of a truncation that has not ended.
    truncation: Option<(usize, usize)>,
    journaled_count: usize,
}

impl<'a> Life<'a> {
    fn of(
        node: Node,
        random: &'a SeededRandomness,
        durable_counts: Vec<usize>,
        leader_epoch: LeaderEpoch,
    ) -> Self {
        Self {
            tags: node.logs.iter().map(tags).collect(),
            node,
            random,
            durable_counts,
            leader_epoch,
            tails: BTreeMap::new(),
            flushes: BTreeMap::new(),
            checkpoint: None,
            synced_checkpoint: None,
            truncation: None,
            journaled_count: 0,
        }
    }

    fn below(&self, bound: usize) -> usize {
        self.random.below(bound as u64).try_into().unwrap()
    }

    fn step(&mut self) -> io::Result<()> {
        let index = self.below(LOG_COUNT);
        match self.below(40) {
            0..16 => self.append(index)?,
            16..26 => self.write_tails()?,
            26..34 => self.advance_flush(index)?,
            34..37 => self.advance_checkpoint()?,
            37 => self.store_recovery_points()?,
            _ => self.truncate(
                index,
                self.tags[index].len().saturating_sub(1 + self.below(3)),
            )?,
        }

        for (log, count) in self.node.logs.iter().zip(&mut self.durable_counts) {
            let durable_end = log.reader().durable_end();
            *count = usize::try_from(durable_end.0).unwrap().max(*count);
        }

        Ok(())
    }

    fn append(&mut self, index: usize) -> io::Result<()> {
        let tag = self.below(1 << 30).try_into().unwrap();
        // Equal sizes let the records of an earlier life fit where they do not belong.
        let batch = Sent::plain(1, 100 << self.below(2)).batch(tag);
        self.tags[index].push(tag);

        let log = &mut self.node.logs[index];
        let appended = log
            .append_as_leader(&[&batch], self.leader_epoch, NOW)
            .remove(0);
        appended.map_err(io::Error::other)?;

        self.tails
            .extend(log.journal_tail(TOPIC_ID).map(|tail| (index, tail)));
        Ok(())
    }

    fn write_tails(&mut self) -> io::Result<()> {
        let tails = std::mem::take(&mut self.tails);
        let tails: Vec<_> = tails.values().collect();

        let written = self.node.directory.journal().write(&tails, self.random)?;
        self.journaled_count += written.are_durable.iter().filter(|it| **it).count();
        Ok(())
    }

    fn advance_flush(&mut self, index: usize) -> io::Result<()> {
        let log = &mut self.node.logs[index];
        match self.flushes.remove(&index) {
            Some(work) => drop(log.on_flushed(work.run()?)),
            None => drop(self.flushes.insert(index, log.flush_work())),
        }

        Ok(())
    }

    fn advance_checkpoint(&mut self) -> io::Result<()> {
        let journal = self.node.directory.journal();
        if let Some(synced) = self.synced_checkpoint.take() {
            return journal.end_checkpoint(&synced);
        }

        match self.checkpoint.take() {
            Some(checkpoint) => self.synced_checkpoint = Some(checkpoint.sync(|| ())?),
            None => self.checkpoint = journal.begin_checkpoint(),
        }

        Ok(())
    }

    fn store_recovery_points(&self) -> io::Result<()> {
        let logs = self.node.logs.iter().enumerate();
        let points: Vec<_> = logs
            .map(|(index, log)| (partition(index), log.recovery_point()))
            .collect();
        self.node.directory.write_recovery_points(&points)
    }

    fn truncate(&mut self, index: usize, count: usize) -> io::Result<()> {
        self.truncation = Some((index, count));
        let log = &mut self.node.logs[index];
        log.leave_journal(self.node.directory.journal(), TOPIC_ID)?;

        // Until the truncation has ended, the removed records may stay or go.
        self.durable_counts[index] = self.durable_counts[index].min(count);
        log.truncate_to(Offset(count.try_into().unwrap()))?;
        self.store_recovery_points()?;

        self.truncation = None;
        self.tags[index].truncate(count);
        self.leader_epoch.0 += i32::from(self.below(2) == 0);
        Ok(())
    }
}

/// Ends a process in one of three ways. Returns the disk for the next one.
fn crash(disk: Arc<SimulatedDisk>, random: &SeededRandomness) -> Arc<SimulatedDisk> {
    disk.fail_after(None);
    match random.below(4) {
        0 => {}
        1 => disk.power_loss(),
        _ => disk.power_loss_in_any_order(),
    }

    disk
}

#[test]
fn durable_records_survive_crashes_at_any_point_and_truncated_ones_stay_away() {
    let mut journaled_count = 0;
    for seed in 0..200 {
        let random = SeededRandomness::new(seed);
        let node = Node::format(
            seed,
            LOG_COUNT,
            [2, 5, 30][usize::try_from(seed % 3).unwrap()],
        );
        let mut life = Life::of(node, &random, vec![0; LOG_COUNT], LeaderEpoch(0));

        for _ in 0..4 {
            life.node.disk.fail_after(Some(random.below(300)));
            while life.step().is_ok() {}

            journaled_count += life.journaled_count;
            let appended = std::mem::take(&mut life.tags);
            let durable_counts = std::mem::take(&mut life.durable_counts);
            let leader_epoch = life.leader_epoch;
            let truncation = life.truncation;
            let disk = Arc::clone(&life.node.disk);
            drop(life);
            let disk = crash(disk, &random);

            // Another crash may interrupt the replay.
            disk.fail_after(Some(random.below(12)));
            drop(LogDirectory::open(Arc::clone(&disk) as _, ROOT.as_ref()));
            let disk = crash(disk, &random);

            life = Life::of(
                Node::start(&disk, LOG_COUNT),
                &random,
                durable_counts,
                leader_epoch,
            );
            life.store_recovery_points().unwrap();

            // A follower finds the same divergence again.
            if let Some((index, count)) = truncation {
                life.truncate(index, count).unwrap();
            }

            for (index, found) in life.tags.iter().enumerate() {
                assert!(
                    appended[index].starts_with(found),
                    "seed {seed}: log {index} has other records"
                );
                assert!(
                    found.len() >= life.durable_counts[index],
                    "seed {seed}: log {index} has lost records"
                );
            }
        }
    }

    assert!(
        journaled_count > 2000,
        "only {journaled_count} tails have reached the journal"
    );
}

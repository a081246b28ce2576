//! Tests of transactions: consumers with `read_committed` must see each record of a committed transaction, and none of
//! an aborted or open one, wherever they begin and whatever has happened to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_log::{AppendError, BatchQuery, LogCopy, OpenOptions, PartitionLog, ReadError, Waiting};
use dohle_model::{LeaderEpoch, Offset, ProducerId};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, records};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;
use proptest::prelude::*;

use crate::compaction::{BUFFER_BYTES, compact, compacted};
use crate::support::{
    FOLDER, NOW, append_all, batches_of, bytes_of, config, disk, flush, names, options, path,
    validated,
};

/// Key and value of a record.
pub(crate) type Keyed = (u8, u32);

/// The folder of a copy that is to replace the log.
const COPY: &str = "/elsewhere/orders-0.future";

/// Reads from `start` like the Java client with `read_committed`, this many bytes at a time, and returns the records
/// with their offsets. Also checks that a listing marks the batches which that client skips.
pub(crate) fn committed(log: &PartitionLog, start: i64, read_bytes: usize) -> Vec<(i64, Keyed)> {
    let reader = log.reader();
    let bound = reader.last_stable_offset(reader.log_end_offset());
    let mut offset = Offset(start);
    let mut found = Vec::new();
    while offset < bound {
        let (slice, mut aborted) = reader
            .read_committed(offset, read_bytes, bound, true, Waiting::ForDisk)
            .unwrap();
        aborted.sort_by_key(|transaction| transaction.first_offset);

        let mut aborted = aborted.into_iter().peekable();
        let mut aborted_producers = BTreeSet::new();
        let batches = batches_of(bytes_of(&slice));
        assert!(!batches.is_empty(), "no batch at {offset}");

        let query = BatchQuery {
            offset,
            count: i64::MAX,
            upper_bound: bound,
            max_bytes: read_bytes,
            at_least_one_batch: true,
            marks_aborted: true,
        };

        let (_, listed) = reader.list_batches(&query, Waiting::ForDisk).unwrap();
        assert_eq!(listed.len(), batches.len());

        for (batch, listed) in batches.into_iter().zip(listed) {
            let header = BatchHeader::decode(&batch).unwrap();
            while let Some(begun) = aborted.next_if(|it| it.first_offset.0 <= header.last_offset())
            {
                aborted_producers.insert(begun.producer_id);
            }

            offset = Offset(header.last_offset() + 1);

            let producer_id = ProducerId(header.producer_id);
            let is_aborted = header.is_transactional()
                && !header.is_control()
                && aborted_producers.contains(&producer_id);
            assert_eq!(
                (listed.base_offset.0, listed.is_aborted),
                (header.base_offset, is_aborted)
            );

            if header.is_control() {
                if TransactionMarker::decode(&batch).is_some_and(|marker| !marker.is_commit) {
                    aborted_producers.remove(&producer_id);
                }
            } else if !is_aborted {
                for record in records(&batch)
                    .unwrap()
                    .into_iter()
                    .filter(|record| record.offset >= start)
                {
                    let value = u32::from_be_bytes(record.value.unwrap()[..4].try_into().unwrap());
                    found.push((record.offset, (record.key.unwrap()[0], value)));
                }
            }
        }
    }

    found
}

#[derive(Clone, Debug)]
enum Step {
    /// A batch with these keys. Producer 0 sends no transactions.
    Send(i64, Vec<u8>),
    End(i64, bool),
    Roll,
    Flush,
    Compact,
    Truncate(i64),
    /// Copies this many bytes to another folder, and makes them durable if the number is odd.
    Copy(usize),
    /// Goes on with the copy.
    Move,
    Restart,
    LosePower,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0_i64..5, prop::collection::vec(0_u8..6, 1..5)).prop_map(|(producer, keys)| Step::Send(producer, keys)),
        7 => (1_i64..5, any::<bool>()).prop_map(|(producer, is_commit)| Step::End(producer, is_commit)),
        3 => Just(Step::Roll),
        2 => Just(Step::Flush),
        2 => Just(Step::Compact),
        1 => (0_i64..12).prop_map(Step::Truncate),
        3 => (1_usize..2000).prop_map(Step::Copy),
        1 => Just(Step::Move),
        1 => Just(Step::Restart),
        1 => Just(Step::LosePower),
    ]
}

/// What was written at an offset.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry {
    Record(i64, Keyed),
    Marker(i64, bool),
}

/// Epoch and next sequence of a producer. Each transaction of the producers with odd numbers has a new epoch.
pub(crate) fn standing(history: &[Entry], producer: i64) -> (i16, i32) {
    let mut epoch = 0;
    let mut sequence = 0;
    for entry in history {
        match entry {
            Entry::Record(by, _) if *by == producer => sequence += 1,
            Entry::Marker(by, _) if *by == producer && producer % 2 == 1 => {
                epoch += 1;
                sequence = 0;
            }
            _ => {}
        }
    }

    (epoch, sequence)
}

/// A log, and everything that was ever written to it.
struct Life {
    disk: Arc<SimulatedDisk>,
    config: TopicConfig,
    log: PartitionLog,
    copy: Option<LogCopy>,
    history: Vec<Entry>,
    flushed: usize,
    /// Only committed records are compacted, and those are not truncated.
    compacted: usize,
    now: i64,
}

impl Life {
    fn end(&self) -> usize {
        usize::try_from(self.log.reader().log_end_offset().0).unwrap()
    }

    /// The first offset of a producer's open transaction.
    fn open_since(&self, producer: i64) -> Option<usize> {
        let mut open = None;
        for (offset, entry) in self.history.iter().enumerate() {
            match entry {
                Entry::Record(by, _) if *by == producer => open = open.or(Some(offset)),
                Entry::Marker(by, _) if *by == producer => open = None,
                _ => {}
            }
        }

        open
    }

    /// The records that consumers with `read_committed` may see, and the offset at which they must stop.
    fn expected(&self) -> (Vec<(i64, Keyed)>, i64) {
        let stable = (1..5)
            .filter_map(|producer| self.open_since(producer))
            .min()
            .unwrap_or(self.history.len());
        let mut visible = Vec::new();
        for (offset, entry) in self.history[..stable].iter().enumerate() {
            let Entry::Record(producer, keyed) = entry else {
                continue;
            };

            let end = self.history[offset..].iter().find_map(|later| match later {
                Entry::Marker(by, is_commit) if by == producer => Some(*is_commit),
                _ => None,
            });
            if *producer == 0 || end == Some(true) {
                visible.push((offset as i64, *keyed));
            }
        }

        (visible, stable as i64)
    }

    fn append(&mut self, batch: ValidatedBatch) {
        append_all(&mut self.log, &[batch]).remove(0).unwrap();
    }

    fn forget_from(&mut self, end: usize) {
        self.history.truncate(end);
        self.flushed = self.flushed.min(end);
        self.compacted = self.compacted.min(end);
    }

    fn copy(&mut self, bytes: usize, is_prepared: bool) {
        let source = self.log.copy_source(NOW);
        let copy = self.copy.get_or_insert_with(|| {
            self.disk.remove_directory_all(Path::new(COPY)).unwrap();
            self.disk.create_directories(Path::new(COPY)).unwrap();
            LogCopy::new(&source, COPY.into())
        });
        copy.advance(&source, bytes).unwrap();

        if is_prepared {
            copy.prepare(&source).unwrap();
        }
    }

    /// Lets the log continue in its copy, whatever is missing there.
    fn move_log(&mut self) {
        self.copy(1, false);

        while !self
            .log
            .complete_copy(self.copy.as_mut().unwrap(), 500, NOW)
            .unwrap()
        {
            self.copy(1000, true);
        }

        let old = Path::new("/logs/old");
        self.disk.rename(Path::new(FOLDER), old).unwrap();
        self.disk
            .rename(Path::new(COPY), Path::new(FOLDER))
            .unwrap();
        self.log
            .continue_in(&mut self.copy.take().unwrap(), FOLDER.into());
        self.disk.remove_directory_all(old).unwrap();
    }

    fn reopen(&mut self, clean_shutdown: bool) {
        self.copy = None;

        self.log = PartitionLog::open(OpenOptions {
            recovery_point: self.log.recovery_point(),
            cleaned_end: self.log.reader().cleaned_end(),
            clean_shutdown,
            ..options(&self.disk, self.config.clone())
        })
        .unwrap();
    }

    fn take(&mut self, step: &Step) {
        self.now += 30;

        match step {
            Step::Send(producer, keys) => {
                let (epoch, sequence) = standing(&self.history, *producer);
                let mut builder = BatchBuilder::default().producer(*producer, epoch, sequence);

                if *producer > 0 {
                    builder = builder.transactional();
                }

                for key in keys {
                    let tag = u32::try_from(self.history.len()).unwrap();
                    builder.record(NOW, Some(&[*key]), Some(&tag.to_be_bytes().repeat(6)), &[]);
                    self.history.push(Entry::Record(*producer, (*key, tag)));
                }

                self.append(
                    ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap(),
                );
            }
            Step::End(producer, is_commit) => {
                let marker = TransactionMarker {
                    is_commit: *is_commit,
                    coordinator_epoch: 2,
                };
                self.history.push(Entry::Marker(*producer, *is_commit));

                let (epoch, _) = standing(&self.history, *producer);
                let check = if epoch > 0 {
                    TransactionCheck::HasNewEpoch
                } else {
                    TransactionCheck::Nothing
                };
                self.append(
                    ValidatedBatch::own(marker.encode(*producer, epoch, NOW), check).unwrap(),
                );
            }
            Step::Roll => self.log.roll(NOW).unwrap(),
            Step::Flush => {
                flush(&mut self.log);
                self.flushed = self.end();
            }
            Step::Compact => {
                flush(&mut self.log);
                self.flushed = self.end();
                self.compacted = self.end();
                compact(&mut self.log, &self.disk, BUFFER_BYTES, self.now).unwrap();
            }
            Step::Truncate(back) => {
                let to = (self.end() as i64 - back).max(self.compacted as i64);
                self.log.truncate_to(Offset(to)).unwrap();
                self.forget_from(self.end());
            }
            Step::Copy(bytes) => self.copy(*bytes, bytes % 2 == 1),
            Step::Move => self.move_log(),
            Step::Restart => {
                self.log.close().unwrap();
                self.flushed = self.end();
                self.reopen(true);
            }
            Step::LosePower => {
                self.disk.power_loss();
                self.reopen(false);
                assert!(self.end() >= self.flushed);
                self.forget_from(self.end());
            }
        }
    }

    fn check(&self) {
        let reader = self.log.reader();
        let (visible, stable) = self.expected();
        assert_eq!(self.history.len(), self.end());
        assert_eq!(
            reader.last_stable_offset(reader.log_end_offset()),
            Offset(stable)
        );

        for start in (0..stable).step_by(3) {
            let found = committed(&self.log, start, 600);
            let expected = &visible[visible.partition_point(|(offset, _)| *offset < start)..];

            if !self.config.cleanup_policy.compact {
                assert_eq!(found, expected, "from {start}");
                continue;
            }

            assert!(
                found.iter().all(|record| expected.contains(record)),
                "aborted records from {start}: {found:?}"
            );

            let view = |records: &[(i64, Keyed)]| {
                records
                    .iter()
                    .map(|(_, keyed)| *keyed)
                    .collect::<BTreeMap<_, _>>()
            };

            assert_eq!(view(&found), view(expected), "from {start}");
        }

        for producer in self.log.producers() {
            let id = producer.producer_id.0;
            let start = if id > 0 { self.open_since(id) } else { None };
            assert_eq!(
                producer.transaction_start,
                start.map(|start| Offset(start as i64))
            );
        }
    }

    /// Checks that a follower that copies the log in pieces shows consumers the same.
    fn check_follower(&self) {
        let copy = disk(1);
        let mut follower = PartitionLog::open(options(&copy, config())).unwrap();
        let reader = self.log.reader();
        while follower.reader().log_end_offset() < reader.log_end_offset() {
            let from = follower.reader().log_end_offset();
            let end = reader.log_end_offset();
            let fetched = bytes_of(&reader.read(from, 900, end, true, Waiting::ForDisk).unwrap());
            follower
                .append_as_follower(&fetched, LeaderEpoch(3), NOW)
                .unwrap();
        }

        assert_eq!(committed(&follower, 0, 600), committed(&self.log, 0, 600));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn consumers_see_exactly_the_committed_transactions(
        seed: u64,
        compacts: bool,
        steps in prop::collection::vec(step(), 1..70),
    ) {
        let disk = disk(seed);
        let config = if compacts { compacted() } else { config() };
        let log = PartitionLog::open(options(&disk, config.clone())).unwrap();
        let mut life = Life { disk, config, log, copy: None, history: Vec::new(), flushed: 0, compacted: 0, now: NOW };
        for step in &steps {
            life.take(step);
            life.check();
        }
        life.check_follower();
    }
}

fn send(log: &mut PartitionLog, producer: i64, offset: i64) {
    let mut builder = BatchBuilder::default()
        .producer(producer, 0, -1)
        .transactional();
    builder.record(NOW, Some(b"k"), Some(&offset.to_be_bytes()), &[]);
    append_all(
        log,
        &[ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap()],
    )
    .remove(0)
    .unwrap();
}

fn end(log: &mut PartitionLog, producer: i64, is_commit: bool) {
    let marker = TransactionMarker {
        is_commit,
        coordinator_epoch: 0,
    }
    .encode(producer, 0, NOW);
    append_all(
        log,
        &[ValidatedBatch::own(marker, TransactionCheck::Nothing).unwrap()],
    )
    .remove(0)
    .unwrap();
}

/// Otherwise, a batch that is late could open a transaction that has ended at another leader, and stay open for ever.
#[test]
fn confirmation_of_a_transaction_ends_with_the_leadership() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, config())).unwrap();
    let mut builder = BatchBuilder::default().producer(7, 0, 0).transactional();
    builder.record(NOW, Some(b"k"), Some(b"late"), &[]);

    let mut late = ValidatedBatch::own(builder.build(), TransactionCheck::IsOpen).unwrap();
    late.transaction = log.begin_verification(&late.header, true, NOW).unwrap();

    let mut other = BatchBuilder::default();
    other.record(NOW, Some(b"k"), Some(b"of another leader"), &[]);
    log.append_as_follower(&other.build(), LeaderEpoch(4), NOW)
        .unwrap();

    let refused = append_all(&mut log, std::slice::from_ref(&late)).remove(0);
    assert!(
        matches!(refused, Err(AppendError::Producer(_))),
        "{refused:?}"
    );

    late.transaction = log.begin_verification(&late.header, true, NOW).unwrap();
    append_all(&mut log, &[late]).remove(0).unwrap();
}

#[test]
fn markers_stay_until_compaction_has_removed_their_records_and_their_retention_has_passed() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, compacted())).unwrap();
    send(&mut log, 1, 0);
    end(&mut log, 1, false);

    let markers = |log: &mut PartitionLog, now: i64| {
        // The last batch of each producer stays, so another one follows in its own segment.
        log.roll(NOW).unwrap();
        send(log, 1, 0);
        end(log, 1, true);
        log.roll(NOW).unwrap();
        flush(log);
        compact(log, &disk, BUFFER_BYTES, now).unwrap();

        let slice = log
            .reader()
            .read(Offset(0), 1 << 20, Offset(1000), true, Waiting::ForDisk)
            .unwrap();
        let aborts = batches_of(bytes_of(&slice))
            .into_iter()
            .filter_map(|batch| TransactionMarker::decode(&batch));
        aborts.filter(|marker| !marker.is_commit).count()
    };

    assert_eq!(markers(&mut log, NOW), 1, "it has just lost its records");
    assert_eq!(markers(&mut log, NOW + 1), 1, "its retention begins");
    assert_eq!(markers(&mut log, NOW + 100), 1);
    assert_eq!(markers(&mut log, NOW + 101), 0);
}

#[test]
fn damaged_transaction_index_is_rebuilt() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, config())).unwrap();
    for producer in 1..4 {
        send(&mut log, producer, 0);
    }

    log.roll(NOW).unwrap();
    (1..4).for_each(|producer| end(&mut log, producer, producer == 2));
    log.roll(NOW).unwrap();
    send(&mut log, 1, 6);
    end(&mut log, 1, true);

    let before = committed(&log, 0, 600);
    assert_eq!(before.len(), 2);

    log.close().unwrap();

    assert_eq!(
        names(&disk)
            .iter()
            .filter(|name| name.ends_with(".txnindex"))
            .count(),
        1
    );

    let index = path("00000000000000000003.txnindex");
    disk.open(&index, dohle_seams::OpenMode::ReadWrite)
        .unwrap()
        .set_size(40)
        .unwrap();

    let reopened = crate::support::reopen_cleanly(&disk, Offset(8));
    assert_eq!(committed(&reopened, 0, 600), before);
    assert_eq!(disk.facts(&index).unwrap().unwrap().size_bytes, 68);
    assert!(
        disk.list(FOLDER.as_ref())
            .unwrap()
            .iter()
            .all(|entry| !entry.name.ends_with(".deleted"))
    );
}

#[test]
fn transaction_stays_ended_if_an_index_is_lost_after_compaction_has_removed_its_marker() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, compacted())).unwrap();
    send(&mut log, 1, 0);

    // The last batch of a segment stays, so this is another one.
    let mut other = BatchBuilder::default();
    other.record(NOW, Some(b"other"), Some(b"v"), &[]);
    append_all(&mut log, &[validated(other)]).remove(0).unwrap();
    log.roll(NOW).unwrap();

    let marker = TransactionMarker {
        is_commit: true,
        coordinator_epoch: 0,
    }
    .encode(1, 1, NOW);
    append_all(
        &mut log,
        &[ValidatedBatch::own(marker, TransactionCheck::HasNewEpoch).unwrap()],
    )
    .remove(0)
    .unwrap();

    // Replaces the record of the first one.
    send(&mut log, 2, 3);
    end(&mut log, 2, true);
    log.roll(NOW).unwrap();

    for now in [NOW, NOW + 1, NOW + 200] {
        send(&mut log, 3, 5);
        end(&mut log, 3, true);
        log.roll(NOW).unwrap();
        flush(&mut log);

        // With these limits, no segments are merged.
        let narrow = TopicConfig {
            segment_bytes: 1,
            ..compacted()
        };
        log.update_config(Arc::new(narrow));
        compact(&mut log, &disk, BUFFER_BYTES, now).unwrap();
        log.update_config(Arc::new(compacted()));
    }

    let slice = log
        .reader()
        .read(Offset(2), 1, Offset(11), true, Waiting::ForDisk)
        .unwrap();
    let marker = BatchHeader::decode(&bytes_of(&slice)).unwrap();
    assert!(
        marker.is_control() && marker.record_count == 0,
        "the marker has lost its record"
    );

    let before = log.producers();
    assert!(
        before
            .iter()
            .all(|producer| producer.transaction_start.is_none())
    );

    log.close().unwrap();
    disk.remove_file(&path("00000000000000000002.index"))
        .unwrap();

    let reopened = PartitionLog::open(OpenOptions {
        clean_shutdown: true,
        recovery_point: log.recovery_point(),
        cleaned_end: log.reader().cleaned_end(),
        ..options(&disk, compacted())
    })
    .unwrap();

    assert_eq!(reopened.producers(), before);
    assert_eq!(reopened.reader().last_stable_offset(Offset(11)), Offset(11));
}

#[test]
fn copy_knows_the_transactions_that_were_aborted_after_a_failed_attempt_to_complete_it() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, config())).unwrap();
    (1..4).for_each(|producer| send(&mut log, producer, 0));
    end(&mut log, 1, false);
    disk.create_directories(Path::new(COPY)).unwrap();

    let source = log.copy_source(NOW);
    let mut copy = LogCopy::new(&source, COPY.into());
    copy.advance(&source, usize::MAX).unwrap();
    copy.prepare(&source).unwrap();
    flush(&mut log);
    end(&mut log, 2, false);
    flush(&mut log);

    // Only the last sync fails.
    let changes = (0..).find(|changes| {
        disk.fail_after(Some(*changes));

        let completed = log.complete_copy(&mut copy, 100_000, NOW);
        disk.fail_after(None);
        end(&mut log, 3, false);
        send(&mut log, 3, 0);

        completed.is_ok()
    });

    assert!(changes > Some(0), "the first attempts fail");

    end(&mut log, 3, false);

    let before = committed(&log, 0, 600);
    assert!(before.is_empty());
    assert!(log.complete_copy(&mut copy, 100_000, NOW).unwrap());

    disk.rename(Path::new(FOLDER), Path::new("/logs/old"))
        .unwrap();
    disk.rename(Path::new(COPY), Path::new(FOLDER)).unwrap();
    log.continue_in(&mut copy, FOLDER.into());
    assert_eq!(committed(&log, 0, 600), before);
}

#[test]
fn reader_that_misses_a_segment_during_a_move_finds_no_damage() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, config())).unwrap();
    send(&mut log, 1, 0);
    log.roll(NOW).unwrap();
    flush(&mut log);
    disk.create_directories(Path::new(COPY)).unwrap();

    let source = log.copy_source(NOW);
    let mut copy = LogCopy::new(&source, COPY.into());
    copy.advance(&source, usize::MAX).unwrap();
    copy.prepare(&source).unwrap();
    assert!(log.complete_copy(&mut copy, 100_000, NOW).unwrap());
    drop(source);

    let reader = log.reader();
    let read = |waiting| reader.read(Offset(0), 1000, Offset(1), true, waiting);

    let renaming = reader.begin_renaming();
    disk.rename(Path::new(FOLDER), Path::new("/logs/old"))
        .unwrap();
    assert!(matches!(read(Waiting::Never), Err(ReadError::NotInMemory)));
    assert!(matches!(read(Waiting::ForDisk), Err(ReadError::Moving)));

    log.continue_in(&mut copy, COPY.into());
    drop(renaming);
    assert!(read(Waiting::ForDisk).unwrap().size_bytes > 0);
}

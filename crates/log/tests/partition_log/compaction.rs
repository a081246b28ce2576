//! Tests of compaction, with interruptions at every step.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_config::{CleanupPolicy, TopicConfig};
use dohle_log::{
    CompactedTransactions, CompactionError, KeyMemory, OpenOptions, PartitionLog, ProducerBudget,
    Waiting,
};
use dohle_model::Offset;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, records};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;
use proptest::prelude::*;

use crate::support::{
    NOW, append_all, batches_of, bytes_of, config, disk, flush, names, options, path, validated,
};

const DELETE_RETENTION_MS: i64 = 100;
/// Enough for the keys of any test.
pub(crate) const BUFFER_BYTES: usize = 100_000;

pub(crate) fn compacted() -> TopicConfig {
    TopicConfig {
        cleanup_policy: CleanupPolicy {
            delete: false,
            compact: true,
        },
        delete_retention_ms: DELETE_RETENTION_MS,
        ..config()
    }
}

/// A record: its key, and its value unless it is a tombstone.
type Keyed = (u8, Option<u32>);

fn batch(written: &[Keyed], codec: Compression, producer: Option<(i64, i32)>) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(codec);

    if let Some((producer_id, sequence)) = producer {
        builder = builder.producer(producer_id, 0, sequence);
    }

    for (key, value) in written {
        let value = value.map(|value| value.to_be_bytes().repeat(10));
        builder.record(NOW, Some(&[*key]), value.as_deref(), &[]);
    }

    validated(builder)
}

/// Returns the header of every batch, and every record with its offset, read like a consumer does.
fn content(log: &PartitionLog) -> (Vec<BatchHeader>, Vec<(i64, Keyed)>) {
    let reader = log.reader();
    let mut offset = reader.log_start_offset();
    let mut headers = Vec::new();
    let mut found = Vec::new();
    while offset < reader.log_end_offset() {
        let slice = reader
            .read(offset, 700, reader.log_end_offset(), true, Waiting::ForDisk)
            .unwrap();
        let batches = batches_of(bytes_of(&slice));
        assert!(!batches.is_empty(), "no batch at {offset}");

        for batch in batches {
            let header = BatchHeader::decode(&batch).unwrap();
            assert!(
                header.last_offset() >= offset.0,
                "{offset} is after the batch at {}",
                header.base_offset
            );

            for record in records(&batch).unwrap() {
                let value = record
                    .value
                    .map(|value| u32::from_be_bytes(value[..4].try_into().unwrap()));
                found.push((record.offset, (record.key.unwrap()[0], value)));
            }

            offset = Offset(header.last_offset() + 1);
            headers.push(header);
        }
    }

    (headers, found)
}

/// Returns what a reader of all records knows at the end.
fn view(records: impl IntoIterator<Item = Keyed>) -> BTreeMap<u8, u32> {
    let mut view = BTreeMap::new();
    for (key, value) in records {
        match value {
            Some(value) => view.insert(key, value),
            None => view.remove(&key),
        };
    }

    view
}

fn memory(bytes_max: usize) -> KeyMemory {
    KeyMemory {
        bytes_max,
        fill_max: 0.9,
        seed: 3,
    }
}

pub(crate) fn compact(
    log: &mut PartitionLog,
    disk: &SimulatedDisk,
    buffer_bytes: usize,
    now: i64,
) -> Result<(), CompactionError> {
    let end = log.reader().log_end_offset();
    let Some(compaction) = log.compaction(end, now)? else {
        return Ok(());
    };

    let keys = compaction.read_keys(&memory(buffer_bytes), &|_| true)?;
    let mut transactions = CompactedTransactions::default();
    for group in compaction.groups(&keys) {
        let segment = compaction.rewrite(group, &keys, &mut transactions, &|_| true)?;
        let removed = log
            .replace_segments(&segment)?
            .expect("the log has not changed in the meantime");

        if now % 2 == 0 {
            removed
                .0
                .iter()
                .try_for_each(|path| disk.remove_file(path))?;
        }
    }

    log.on_compacted(&compaction, &keys);
    Ok(())
}

#[derive(Clone, Debug)]
enum Step {
    Append(Vec<(u8, bool)>, i16),
    Roll,
    Flush,
    /// With memory for this many keys, and a disk that fails after this many changes.
    Compact(usize, Option<u64>),
    Truncate(i64),
    Restart,
    LosePower,
}

fn step() -> impl Strategy<Value = Step> {
    let appended = prop::collection::vec((0_u8..9, prop::bool::weighted(0.2)), 1..6);
    prop_oneof![
        12 => (appended, 0_i16..5).prop_map(|(records, codec)| Step::Append(records, codec)),
        4 => Just(Step::Roll),
        4 => Just(Step::Flush),
        4 => (8_usize..60, prop::option::weighted(0.5, 0_u64..60)).prop_map(|(keys, fails)| Step::Compact(keys, fails)),
        1 => (0_i64..10).prop_map(Step::Truncate),
        1 => Just(Step::Restart),
        1 => Just(Step::LosePower),
    ]
}

/// A log, and every record ever written to it.
struct Life {
    disk: Arc<SimulatedDisk>,
    log: PartitionLog,
    history: Vec<Keyed>,
    flushed: usize,
    /// Only committed records are compacted, and those are not truncated.
    committed: usize,
    now: i64,
}

impl Life {
    fn end(&self) -> usize {
        usize::try_from(self.log.reader().log_end_offset().0).unwrap()
    }

    fn reopen(&mut self, clean_shutdown: bool) {
        self.log = PartitionLog::open(OpenOptions {
            recovery_point: self.log.recovery_point(),
            cleaned_end: self.log.reader().cleaned_end(),
            clean_shutdown,
            ..options(&self.disk, compacted())
        })
        .unwrap();

        let left = names(&self.disk);
        assert!(
            left.iter()
                .all(|name| !name.ends_with(".cleaned") && !name.ends_with(".swap")),
            "{left:?}"
        );
    }

    fn lose_power(&mut self) {
        self.disk.fail_after(None);
        self.disk.power_loss();
        self.reopen(false);
        assert!(
            self.end() >= self.flushed,
            "{} is before {}, which was flushed",
            self.end(),
            self.flushed
        );

        self.history.truncate(self.end());
        self.committed = self.committed.min(self.end());
    }

    fn take(&mut self, step: &Step) {
        self.now += 30;

        match step {
            Step::Append(written, codec) => {
                let tag = u32::try_from(self.history.len()).unwrap();
                let written: Vec<Keyed> = written
                    .iter()
                    .map(|(key, is_tombstone)| (*key, (!is_tombstone).then_some(tag)))
                    .collect();

                let producer = (4, i32::try_from(self.end()).unwrap());
                let batch = batch(
                    &written,
                    Compression::from_code(*codec).unwrap(),
                    Some(producer),
                );
                append_all(&mut self.log, &[batch]).remove(0).unwrap();
                self.history.extend(written);
            }
            Step::Roll => self.log.roll(NOW).unwrap(),
            Step::Flush => {
                flush(&mut self.log);
                self.flushed = self.end();
            }
            Step::Compact(keys, fails_after) => {
                self.committed = self.end();
                self.disk.fail_after(*fails_after);

                let result = compact(&mut self.log, &self.disk, keys * 18, self.now);
                self.disk.fail_after(None);

                match result {
                    Ok(()) => self.check_uniqueness(),
                    Err(CompactionError::Storage(_)) => self.lose_power(),
                    Err(other) => panic!("{other}"),
                }
            }
            Step::Truncate(back) => {
                let to = (self.end() as i64 - back).max(self.committed as i64);
                self.log.truncate_to(Offset(to)).unwrap();
                self.history.truncate(self.end());
                self.flushed = self.flushed.min(self.end());
            }
            Step::Restart => {
                self.log.close().unwrap();
                self.flushed = self.end();
                self.reopen(true);
            }
            Step::LosePower => self.lose_power(),
        }
    }

    /// Checks that the compacted part has each key only once.
    fn check_uniqueness(&self) {
        let mut keys = std::collections::BTreeSet::new();
        let cleaned_end = self.log.reader().cleaned_end().0;
        for (offset, (key, _)) in content(&self.log).1 {
            assert!(
                offset >= cleaned_end || keys.insert(key),
                "key {key} occurs twice before {cleaned_end}"
            );
        }
    }

    fn check(&self) {
        let (_, found) = content(&self.log);
        assert_eq!(self.history.len(), self.end());

        for (offset, record) in &found {
            assert_eq!(
                *record,
                self.history[usize::try_from(*offset).unwrap()],
                "offset {offset}"
            );
        }

        assert!(found.is_sorted_by(|(a, _), (b, _)| a < b), "offsets repeat");
        assert_eq!(
            view(found.into_iter().map(|(_, record)| record)),
            view(self.history.iter().copied())
        );

        let producer = self
            .log
            .producers()
            .first()
            .map(|producer| i64::from(producer.last_sequence));
        assert!(
            self.history.is_empty() || producer == Some(self.end() as i64 - 1),
            "{producer:?} at {}",
            self.end()
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn compacted_log_has_the_latest_record_of_each_key(seed: u64, steps in prop::collection::vec(step(), 1..70)) {
        let disk = disk(seed);
        let log = PartitionLog::open(options(&disk, compacted())).unwrap();
        let mut life = Life { disk, log, history: Vec::new(), flushed: 0, committed: 0, now: NOW };
        for step in &steps {
            life.take(step);
            life.check();
        }
    }
}

/// A log with one segment for each of these groups of batches, and an empty active one.
fn segments(config: TopicConfig, segments: &[&[&[Keyed]]]) -> (Arc<SimulatedDisk>, PartitionLog) {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, config)).unwrap();
    for segment in segments {
        for written in *segment {
            append_all(&mut log, &[batch(written, Compression::None, None)])
                .remove(0)
                .unwrap();
        }

        log.roll(NOW).unwrap();
    }

    flush(&mut log);
    (disk, log)
}

#[test]
fn need_follows_the_dirty_ratio_and_the_lags() {
    let written: [&[&[Keyed]]; 3] = [&[&[(1, Some(1))]], &[&[(1, Some(2))]], &[&[(2, Some(3))]]];
    let need = |config: TopicConfig, now: i64| {
        let (disk, mut log) = segments(config, &written);
        let all = log.reader().log_end_offset();
        let before = log.compaction_need(all, now).unwrap();
        assert_eq!(
            log.compaction_need(Offset(0), now).unwrap(),
            None,
            "nothing is committed"
        );

        compact(&mut log, &disk, BUFFER_BYTES, now).unwrap();

        if before.is_some() {
            assert_eq!(
                log.compaction_need(all, now).unwrap(),
                None,
                "everything is compacted"
            );
        }

        before
    };

    assert_eq!(need(compacted(), NOW), Some(1.0));
    assert_eq!(
        need(config(), NOW),
        None,
        "only topics with cleanup.policy=compact"
    );

    let patient = TopicConfig {
        min_compaction_lag_ms: 50,
        ..compacted()
    };
    assert_eq!(need(patient.clone(), NOW + 49), None);
    assert_eq!(need(patient, NOW + 50), Some(1.0));

    let strict = TopicConfig {
        min_cleanable_dirty_ratio: 1.0,
        max_compaction_lag_ms: 50,
        ..compacted()
    };
    assert_eq!(need(strict.clone(), NOW + 50), None);
    assert_eq!(
        need(strict, NOW + 51),
        Some(1.0),
        "a record has waited for too long"
    );
}

#[test]
fn segments_are_merged_and_old_files_stay_until_deleted() {
    let written: [&[&[Keyed]]; 3] = [
        &[&[(1, Some(1)), (2, Some(2))]],
        &[&[(1, Some(3))]],
        &[&[(3, Some(4))]],
    ];
    let (disk, mut log) = segments(compacted(), &written);
    let reader = log.reader();
    let slice = reader
        .read(Offset(0), 3000, Offset(4), true, Waiting::ForDisk)
        .unwrap();
    let before = bytes_of(&slice);

    compact(&mut log, &disk, BUFFER_BYTES, NOW + 1).unwrap();
    assert_eq!(
        bytes_of(&slice),
        before,
        "a reader can continue with the old file"
    );
    assert_eq!(
        names(&disk)
            .iter()
            .filter(|name| name.ends_with(".log"))
            .count(),
        2
    );
    assert_eq!(
        names(&disk)
            .iter()
            .filter(|name| name.ends_with(".log.deleted"))
            .count(),
        3
    );
    assert_eq!(
        content(&log).1,
        [(1, (2, Some(2))), (2, (1, Some(3))), (3, (3, Some(4)))]
    );
    assert_eq!(reader.cleaned_end(), Offset(4));
}

#[test]
fn snapshots_of_merged_segments_are_deleted_with_them() {
    let written: [&[&[Keyed]]; 3] = [&[&[(1, Some(1))]], &[&[(2, Some(2))]], &[&[(3, Some(3))]]];
    let snapshots = |disk: &SimulatedDisk| -> Vec<String> {
        names(disk)
            .into_iter()
            .filter(|name| name.ends_with(".snapshot"))
            .collect()
    };

    let (disk, mut log) = segments(compacted(), &written);
    let stray = path("00000000000000000001.snapshot");
    let old = disk.read_to_end(&stray).unwrap();
    assert_eq!(snapshots(&disk).len(), 3);

    compact(&mut log, &disk, BUFFER_BYTES, NOW).unwrap();
    assert_eq!(snapshots(&disk), ["00000000000000000003.snapshot"]);

    // Earlier releases left them.
    disk.replace_file(&stray, &old).unwrap();
    PartitionLog::open(OpenOptions {
        recovery_point: log.recovery_point(),
        ..options(&disk, compacted())
    })
    .unwrap();
    assert_eq!(snapshots(&disk), ["00000000000000000003.snapshot"]);
}

#[test]
fn tombstones_stay_for_their_retention() {
    let written: [&[&[Keyed]]; 1] = [&[&[(1, Some(1))], &[(1, None), (2, Some(2))]]];
    let (disk, mut log) = segments(compacted(), &written);
    compact(&mut log, &disk, BUFFER_BYTES, NOW).unwrap();

    let (headers, found) = content(&log);
    assert_eq!(found, [(1, (1, None)), (2, (2, Some(2)))]);
    assert_eq!(
        headers.last().unwrap().delete_horizon_ms(),
        Some(NOW + DELETE_RETENTION_MS)
    );

    let mut again = |now, value| {
        append_all(
            &mut log,
            &[batch(&[(3, Some(value))], Compression::None, None)],
        )
        .remove(0)
        .unwrap();

        log.roll(NOW).unwrap();
        flush(&mut log);
        compact(&mut log, &disk, BUFFER_BYTES, now).unwrap();
        content(&log)
            .1
            .iter()
            .any(|(_, record)| *record == (1, None))
    };

    assert!(
        again(NOW + DELETE_RETENTION_MS - 1, 7),
        "a consumer may not have seen the tombstone yet"
    );
    assert!(!again(NOW + DELETE_RETENTION_MS, 8));
}

#[test]
fn last_batch_of_a_producer_stays_without_records() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, compacted())).unwrap();
    for (producer, sequence) in [((4, 0), 1), ((4, 1), 2), ((5, 0), 3), ((5, 1), 4)] {
        append_all(
            &mut log,
            &[batch(
                &[(1, Some(sequence))],
                Compression::None,
                Some(producer),
            )],
        )
        .remove(0)
        .unwrap();
    }

    log.roll(NOW).unwrap();
    flush(&mut log);
    compact(&mut log, &disk, BUFFER_BYTES, NOW).unwrap();

    let (headers, found) = content(&log);
    assert_eq!(found, [(3, (1, Some(4)))]);

    let kept: Vec<_> = headers
        .iter()
        .map(|header| (header.producer_id, header.last_sequence()))
        .collect();
    assert_eq!(kept, [(4, 1), (5, 1)]);
}

#[test]
fn last_batch_of_a_producer_that_expired_early_stays_for_the_other_replicas() {
    let disk = disk(1);
    let producer_budget = Some(ProducerBudget::new(1 << 20));
    let mut log = PartitionLog::open(OpenOptions {
        producer_budget,
        ..options(&disk, compacted())
    })
    .unwrap();

    for (key, producer) in [(0, Some((4, 0))), (1, Some((4, 1))), (1, None), (1, None)] {
        append_all(
            &mut log,
            &[batch(&[(key, Some(0))], Compression::None, producer)],
        )
        .remove(0)
        .unwrap();
    }

    log.roll(NOW).unwrap();
    flush(&mut log);
    log.expire_producers_early(0);
    assert_eq!(log.producers(), []);

    compact(&mut log, &disk, BUFFER_BYTES, NOW).unwrap();

    assert_eq!(
        content(&log)
            .0
            .iter()
            .map(|header| header.base_offset)
            .collect::<Vec<_>>(),
        [0, 1, 3]
    );
}

#[test]
fn damage_stops_compaction_and_changes_nothing() {
    let written: [&[&[Keyed]]; 2] = [&[&[(1, Some(1))], &[(1, Some(2))]], &[&[(1, Some(3))]]];
    let (disk, mut log) = segments(compacted(), &written);
    let before = content(&log);
    disk.flip_bit(&path("00000000000000000002.log"), 80);

    let error = compact(&mut log, &disk, BUFFER_BYTES, NOW).unwrap_err();
    assert!(
        matches!(
            error,
            CompactionError::Damaged {
                offset: Offset(2),
                ..
            }
        ),
        "{error}"
    );

    disk.flip_bit(&path("00000000000000000002.log"), 80);
    assert_eq!(content(&log), before);
    assert!(names(&disk).iter().all(|name| !name.ends_with(".cleaned")));
}

#[test]
fn batch_with_more_keys_than_memory_is_named() {
    let many: Vec<Keyed> = (0..50).map(|key| (key, Some(1))).collect();
    let (disk, mut log) = segments(compacted(), &[&[&many]]);
    let error = compact(&mut log, &disk, 160, NOW).unwrap_err();
    assert!(
        matches!(error, CompactionError::TooManyKeys(Offset(0))),
        "{error}"
    );
}

#[test]
fn truncation_in_the_meantime_discards_the_new_segment() {
    let written: [&[&[Keyed]]; 2] = [&[&[(1, Some(1))], &[(1, Some(2))]], &[&[(1, Some(3))]]];
    let (_disk, mut log) = segments(compacted(), &written);
    let compaction = log.compaction(Offset(3), NOW).unwrap().unwrap();
    let keys = compaction
        .read_keys(&memory(BUFFER_BYTES), &|_| true)
        .unwrap();
    let segment = compaction
        .rewrite(0..2, &keys, &mut CompactedTransactions::default(), &|_| {
            true
        })
        .unwrap();
    log.truncate_to(Offset(1)).unwrap();
    assert!(log.replace_segments(&segment).unwrap().is_none());

    log.on_compacted(&compaction, &keys);
    assert_eq!(content(&log).1, [(0, (1, Some(1)))]);
    assert_eq!(log.reader().cleaned_end(), Offset(0));
}

#[test]
fn overtaken_compaction_leaves_no_files() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, compacted())).unwrap();
    append_all(&mut log, &[batch(&[(1, Some(1))], Compression::None, None)]);
    log.roll(NOW).unwrap();
    flush(&mut log);

    let before = names(&disk);
    let compaction = log.compaction(Offset(1), NOW).unwrap().unwrap();
    let keys = compaction
        .read_keys(&memory(BUFFER_BYTES), &|_| true)
        .unwrap();
    let segment = compaction
        .rewrite(0..1, &keys, &mut CompactedTransactions::default(), &|_| {
            true
        })
        .unwrap();

    log.forget_compaction();
    assert_eq!(log.replace_segments(&segment).unwrap(), None);
    assert_eq!(names(&disk), before);
}

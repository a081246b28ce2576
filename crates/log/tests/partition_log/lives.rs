//! Whole lives of logs: whatever may happen to one, in any order, with settings at the ends of their ranges. After each
//! event, consumers must see what a model says, and the log must know the same about its producers as before.
//!
//! `PROPTEST_CASES=10000` runs more lives.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_log::{
    AppendError, CompactionError, CopyError, LogCopy, OpenOptions, PartitionLog, ProducerState,
    Waiting,
};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, records};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};
use proptest::prelude::*;

use crate::compaction::{compact, compacted};
use crate::support::{FOLDER, NOW, config, disk, names, options, path};
use crate::transactions::{Entry, Keyed, committed, standing};

/// The lives in a normal run.
const CASES: u32 = 150;
/// The folder of a copy that is to replace the log.
const COPY: &str = "/elsewhere/orders-0.future";
/// Producers with a number from here on send transactions.
const FIRST_TRANSACTIONAL: i64 = 2;

#[derive(Clone, Debug)]
struct Settings {
    compacts: bool,
    segment_bytes: i32,
    index_bytes: i32,
    index_interval_bytes: i32,
    segment_ms: i64,
    delete_retention_ms: i64,
    preallocate: bool,
    key_buffer_bytes: usize,
}

fn settings() -> impl Strategy<Value = Settings> {
    let sizes = (
        prop::sample::select(vec![1, 300, 1000, 4000]),
        prop::sample::select(vec![4, 12, 24, 60, 4096]),
        prop::sample::select(vec![0, 1, 200, 4096]),
        prop::sample::select(vec![60, 200, 100_000]),
    );

    let times = (
        prop::sample::select(vec![1, 20, i64::MAX]),
        prop::sample::select(vec![0, 100]),
    );

    (any::<bool>(), any::<bool>(), sizes, times).prop_map(
        |(
            compacts,
            preallocate,
            (segment_bytes, index_bytes, index_interval_bytes, key_buffer_bytes),
            times,
        )| {
            Settings {
                compacts,
                segment_bytes,
                index_bytes,
                index_interval_bytes,
                segment_ms: times.0,
                delete_retention_ms: times.1,
                preallocate,
                key_buffer_bytes,
            }
        },
    )
}

impl Settings {
    fn config(&self) -> TopicConfig {
        TopicConfig {
            segment_bytes: self.segment_bytes,
            segment_index_bytes: self.index_bytes,
            index_interval_bytes: self.index_interval_bytes,
            segment_ms: self.segment_ms,
            delete_retention_ms: self.delete_retention_ms,
            preallocate: self.preallocate,
            ..if self.compacts { compacted() } else { config() }
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Batches that are written together: the producer, and the keys of its records.
    Send(Vec<(i64, Vec<u8>)>, i16),
    End(i64, bool),
    Roll,
    Flush,
    Compact,
    Truncate(usize),
    /// Deletes this many records.
    Delete(usize),
    /// Copies this many bytes to another folder, and makes them durable if the number is odd.
    Copy(usize),
    /// Continues in the copy. First attempts fail after this many changes to the disk.
    Move(Vec<u64>),
    /// Clean, but a file of an index may be lost.
    Restart(Option<prop::sample::Index>),
    /// Ends the process. All writes stay.
    Crash,
    LosePower,
}

fn step() -> impl Strategy<Value = Step> {
    let keys = prop::collection::vec(0_u8..6, 1..5);
    prop_oneof![
        14 => (prop::collection::vec((0_i64..6, keys), 1..4), 0_i16..5).prop_map(|(sent, codec)| Step::Send(sent, codec)),
        9 => (FIRST_TRANSACTIONAL..6, any::<bool>()).prop_map(|(producer, commits)| Step::End(producer, commits)),
        3 => Just(Step::Roll),
        2 => Just(Step::Flush),
        4 => Just(Step::Compact),
        1 => (0_usize..12).prop_map(Step::Truncate),
        1 => (0_usize..20).prop_map(Step::Delete),
        2 => (1_usize..2000).prop_map(Step::Copy),
        1 => prop::collection::vec(0_u64..12, 0..3).prop_map(Step::Move),
        2 => prop::option::weighted(0.7, any::<prop::sample::Index>()).prop_map(Step::Restart),
        1 => Just(Step::Crash),
        1 => Just(Step::LosePower),
    ]
}

#[derive(Debug)]
struct Failed;

impl From<io::Error> for Failed {
    fn from(_: io::Error) -> Self {
        Self
    }
}

/// A log, and everything that was ever written to it.
struct Life {
    disk: Arc<SimulatedDisk>,
    settings: Settings,
    log: PartitionLog,
    copy: Option<LogCopy>,
    history: Vec<Entry>,
    /// What the log knew about its producers when it ended at these offsets.
    producers: BTreeMap<usize, Vec<ProducerState>>,
    start: usize,
    flushed: usize,
    /// Only committed records are compacted or deleted, and those are not truncated.
    committed: usize,
    now: i64,
}

impl Life {
    fn new(seed: u64, settings: Settings) -> Self {
        let disk = disk(seed);
        let log = PartitionLog::open(options(&disk, settings.config())).unwrap();
        Self {
            disk,
            settings,
            log,
            copy: None,
            history: Vec::new(),
            producers: BTreeMap::from([(0, Vec::new())]),
            start: 0,
            flushed: 0,
            committed: 0,
            now: NOW,
        }
    }

    fn end(&self) -> usize {
        usize::try_from(self.log.reader().log_end_offset().0).unwrap()
    }

    /// The records that consumers with `read_committed` may see, and the offset at which they must stop.
    fn expected(&self) -> (Vec<(i64, Keyed)>, usize) {
        let mut outcomes: BTreeMap<i64, bool> = BTreeMap::new();
        let mut visible = Vec::new();
        let mut stable = self.history.len();
        for (offset, entry) in self.history.iter().enumerate().rev() {
            match entry {
                Entry::Marker(producer, is_commit) => {
                    outcomes.insert(*producer, *is_commit);
                }
                Entry::Record(producer, keyed) => {
                    let outcome = if *producer < FIRST_TRANSACTIONAL {
                        Some(&true)
                    } else {
                        outcomes.get(producer)
                    };

                    match outcome {
                        Some(true) => visible.push((offset as i64, *keyed)),
                        Some(false) => {}
                        None => stable = offset,
                    }
                }
            }
        }

        visible.reverse();
        visible.retain(|(offset, _)| {
            (self.start..stable.max(self.start)).contains(&(*offset as usize))
        });

        (visible, stable.max(self.start))
    }

    fn append(&mut self, batches: &[ValidatedBatch]) -> Result<(), Failed> {
        let batches: Vec<_> = batches.iter().collect();
        for result in self
            .log
            .append_as_leader(&batches, LeaderEpoch(3), self.now)
        {
            match result {
                Ok(appended) => assert!(!appended.duplicate),
                Err(AppendError::Storage(_)) => return Err(Failed),
                Err(other) => panic!("{other}"),
            }
        }

        Ok(())
    }

    fn send(&mut self, sent: &[(i64, Vec<u8>)], codec: i16) -> Result<(), Failed> {
        let mut batches = Vec::new();
        for (producer, keys) in sent {
            let (epoch, sequence) = standing(&self.history, *producer);
            let mut builder = BatchBuilder::new(Compression::from_code(codec).unwrap());

            // Producer 0 is not idempotent.
            if *producer > 0 {
                builder = builder.producer(*producer, epoch, sequence);
            }

            if *producer >= FIRST_TRANSACTIONAL {
                builder = builder.transactional();
            }

            for key in keys {
                let tag = u32::try_from(self.history.len()).unwrap();
                builder.record(
                    self.now + i64::from(*key),
                    Some(&[*key]),
                    Some(&tag.to_be_bytes().repeat(6)),
                    &[],
                );

                self.history.push(Entry::Record(*producer, (*key, tag)));
            }

            batches.push(ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap());
        }

        self.append(&batches)
    }

    fn end_transaction(&mut self, producer: i64, is_commit: bool) -> Result<(), Failed> {
        self.history.push(Entry::Marker(producer, is_commit));

        let (epoch, _) = standing(&self.history, producer);
        let check = if epoch > 0 {
            TransactionCheck::HasNewEpoch
        } else {
            TransactionCheck::Nothing
        };

        let marker = TransactionMarker {
            is_commit,
            coordinator_epoch: 2,
        }
        .encode(producer, epoch, self.now);
        self.append(&[ValidatedBatch::own(marker, check).unwrap()])
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = self.log.flush_work().run()?;
        self.log.on_flushed(flushed);
        self.flushed = self.end();
        Ok(())
    }

    fn compact(&mut self) -> Result<(), Failed> {
        self.flush()?;
        self.committed = self.end();

        match compact(
            &mut self.log,
            &self.disk,
            self.settings.key_buffer_bytes,
            self.now,
        ) {
            Err(CompactionError::Storage(_)) => Err(Failed),
            Ok(()) | Err(CompactionError::TooManyKeys(_)) => Ok(()),
            Err(other) => panic!("{other}"),
        }
    }

    fn delete(&mut self, count: usize) -> io::Result<()> {
        self.flush()?;
        self.committed = self.end();
        self.start = (self.start + count).min(self.end());
        self.log.raise_log_start_offset(Offset(self.start as i64))?;

        let removed = self
            .log
            .delete_old_segments(Offset(self.end() as i64), self.now)?;
        removed
            .0
            .iter()
            .skip(count % 3)
            .try_for_each(|path| self.disk.remove_file(path))
    }

    fn copy(&mut self, bytes: usize, is_prepared: bool) -> Result<(), CopyError> {
        let source = self.log.copy_source(self.now);
        let copy = self.copy.get_or_insert_with(|| {
            self.disk.remove_directory_all(Path::new(COPY)).unwrap();
            self.disk.create_directories(Path::new(COPY)).unwrap();
            LogCopy::new(&source, COPY.into())
        });
        copy.advance(&source, bytes)?;

        if is_prepared {
            copy.prepare(&source)
        } else {
            Ok(())
        }
    }

    /// Lets the log continue in its copy, whatever is missing there. Between attempts, it goes on.
    fn move_log(&mut self, failures: &[u64]) -> Result<(), Failed> {
        for fails_after in failures {
            self.disk.fail_after(Some(*fails_after));

            let copied = self.copy(usize::MAX, true);
            if copied.is_ok() {
                let completed =
                    self.log
                        .complete_copy(self.copy.as_mut().unwrap(), u64::MAX, self.now);
                assert!(
                    !matches!(completed, Err(CopyError::Source(_))),
                    "only changes fail"
                );
            }

            self.disk.fail_after(None);

            for producer in FIRST_TRANSACTIONAL..6 {
                self.end_transaction(producer, false)?;
            }
        }

        while self.copy.is_none()
            || !self
                .log
                .complete_copy(self.copy.as_mut().unwrap(), 500, self.now)
                .unwrap()
        {
            self.copy(1000, true).unwrap();
        }

        let old = Path::new("/logs/old");
        self.disk.rename(Path::new(FOLDER), old)?;
        self.disk.rename(Path::new(COPY), Path::new(FOLDER))?;
        self.log
            .continue_in(&mut self.copy.take().unwrap(), FOLDER.into());
        self.disk.remove_directory_all(old)?;
        self.flush()?;

        Ok(())
    }

    fn take(&mut self, step: &Step) -> Result<(), Failed> {
        match step {
            Step::Send(sent, codec) => self.send(sent, *codec)?,
            Step::End(producer, is_commit) => self.end_transaction(*producer, *is_commit)?,
            Step::Roll => self.log.roll(self.now)?,
            Step::Flush => self.flush()?,
            Step::Compact => self.compact()?,
            Step::Truncate(back) => {
                let to = self.end().saturating_sub(*back).max(self.committed);
                let flushed = std::mem::replace(&mut self.flushed, self.committed);
                self.log.truncate_to(Offset(to as i64))?;
                self.flushed = flushed;
                self.forget_from(self.end());
            }
            Step::Delete(count) => self.delete(*count)?,
            Step::Copy(bytes) => self.copy(*bytes, bytes % 2 == 1).map_err(|_| Failed)?,
            Step::Move(failures) => self.move_log(failures)?,
            Step::Restart(lost) => {
                self.log.close()?;
                self.flushed = self.end();

                if let Some(lost) = lost {
                    self.lose_index(lost);
                }

                self.reopen(true);
            }
            Step::Crash => self.reopen(false),
            Step::LosePower => self.lose_power(),
        }

        Ok(())
    }

    /// Removes a file of an index, or damages that of aborted transactions: there may be none, so its loss does not
    /// show.
    fn lose_index(&self, lost: &prop::sample::Index) {
        let indexes: Vec<_> = names(&self.disk)
            .into_iter()
            .filter(|name| name.ends_with("index"))
            .collect();
        let name = path(&indexes[lost.index(indexes.len())]);
        if name
            .extension()
            .is_some_and(|extension| extension == "txnindex")
        {
            let size = self.disk.facts(&name).unwrap().unwrap().size_bytes;
            self.disk
                .open(&name, OpenMode::ReadWrite)
                .unwrap()
                .set_size(size.saturating_sub(1))
                .unwrap();
        } else {
            self.disk.remove_file(&name).unwrap();
        }
    }

    fn lose_power(&mut self) {
        self.disk.power_loss();
        self.reopen(false);
    }

    fn reopen(&mut self, clean_shutdown: bool) {
        self.copy = None;

        self.log = PartitionLog::open(OpenOptions {
            recovery_point: self.log.recovery_point(),
            log_start_offset: self.log.reader().log_start_offset(),
            cleaned_end: self.log.reader().cleaned_end(),
            clean_shutdown,
            ..options(&self.disk, self.settings.config())
        })
        .unwrap();

        assert!(
            self.end() >= self.flushed,
            "{} is before {}, which was flushed",
            self.end(),
            self.flushed
        );

        self.forget_from(self.end());
    }

    fn forget_from(&mut self, end: usize) {
        self.history.truncate(end);
        self.producers.retain(|known, _| *known <= end);
        self.flushed = self.flushed.min(end);
        self.committed = self.committed.min(end);
    }

    fn check(&mut self, read_bytes: usize) {
        let reader = self.log.reader();
        let end = self.end();
        assert_eq!(self.history.len(), end);
        assert_eq!(reader.log_start_offset(), Offset(self.start as i64));
        assert_eq!(reader.local_log_start_offset(), reader.log_start_offset());

        let producers = self.log.producers();
        let known = self
            .producers
            .entry(end)
            .or_insert_with(|| producers.clone());
        assert_eq!(
            producers, *known,
            "the state of the producers at {end} has changed"
        );

        let (visible, stable) = self.expected();
        assert_eq!(
            reader.last_stable_offset(reader.log_end_offset()),
            Offset(stable as i64)
        );

        for start in (self.start..stable).step_by(5) {
            let found = committed(&self.log, start as i64, read_bytes);
            let expected =
                &visible[visible.partition_point(|(offset, _)| *offset < start as i64)..];

            if !self.settings.compacts {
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

        self.check_times(read_bytes);
        self.check_snapshots();
    }

    /// Compares lookups by time with what a reader of the whole log finds.
    fn check_times(&self, read_bytes: usize) {
        let reader = self.log.reader();
        let end = reader.log_end_offset();
        let mut offset = reader.log_start_offset();
        let mut times = Vec::new();
        while offset < end {
            let slice = reader
                .read(offset, read_bytes, end, true, Waiting::ForDisk)
                .unwrap();
            let mut bytes = crate::support::bytes_of(&slice);
            let before = offset;

            while let Some(header) = BatchHeader::decode_complete(&bytes).unwrap() {
                assert!(
                    header.last_offset() >= offset.0,
                    "{offset} is after the batch at {}",
                    header.base_offset
                );

                let found = records(&bytes.split_to(header.size_bytes())).unwrap();
                times.extend(
                    found
                        .iter()
                        .filter(|it| it.offset >= offset.0)
                        .map(|it| (it.offset, it.timestamp)),
                );

                offset = Offset(header.last_offset() + 1);
            }

            if slice.size_bytes == 0 {
                break;
            }

            assert!(offset > before, "no batch at {offset}");
        }

        for wanted in (NOW..=self.now + 10).step_by(37) {
            let expected = times.iter().find(|(_, timestamp)| *timestamp >= wanted);
            let found = reader.offset_for_timestamp(wanted, end).unwrap();
            let found = found.map(|(offset, timestamp, _)| (offset.0, timestamp));
            assert_eq!(
                found.as_ref(),
                expected,
                "the first record from {wanted} on"
            );
        }
    }

    /// Checks that a follower that copies the log in pieces, and begins new segments meanwhile, shows consumers the
    /// same.
    fn check_follower(&self, read_bytes: usize) {
        let copy = disk(1);
        let mut follower = PartitionLog::open(options(&copy, self.settings.config())).unwrap();
        let reader = self.log.reader();
        let start = reader.log_start_offset();
        let end = reader.log_end_offset();
        follower.restart_at(start, self.now).unwrap();

        while follower.reader().log_end_offset() < end {
            let from = follower.reader().log_end_offset();
            let fetched = crate::support::bytes_of(
                &reader
                    .read(from, read_bytes, end, true, Waiting::ForDisk)
                    .unwrap(),
            );
            follower
                .append_as_follower(&fetched, LeaderEpoch(3), self.now)
                .unwrap();

            assert!(
                follower.reader().log_end_offset() > from,
                "no batch at {from}"
            );

            if from.0 % 3 == 0 {
                follower.roll(self.now).unwrap();
            }
        }

        // It does not know of open transactions whose records were all deleted, and shows more then.
        let found = committed(&follower, start.0, read_bytes);
        let expected = committed(&self.log, start.0, read_bytes);
        assert!(
            found.starts_with(&expected),
            "{found:?} instead of {expected:?}"
        );
    }

    /// Checks that each producer snapshot begins a segment, except for that of the last clean shutdown.
    fn check_snapshots(&self) {
        let names = names(&self.disk);
        let with = |suffix: &str| -> Vec<String> {
            names
                .iter()
                .filter_map(|name| name.strip_suffix(suffix))
                .map(str::to_owned)
                .collect()
        };

        let segments = with(".log");
        let strays: Vec<_> = with(".snapshot")
            .into_iter()
            .filter(|snapshot| !segments.contains(snapshot))
            .collect();
        assert!(
            strays.len() <= 1,
            "{strays:?} belong to none of the segments {segments:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(CASES),
        max_shrink_iters: 20_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn nothing_changes_what_a_log_says(
        seed: u64,
        settings in settings(),
        read_bytes in prop::sample::select(vec![1, 61, 200, 700, 1 << 20]),
        steps in prop::collection::vec((step(), prop::option::weighted(0.05, 0_u64..40)), 1..60),
    ) {
        let mut life = Life::new(seed, settings);
        for (step, fails_after) in &steps {
            life.now += 30;
            let is_exempt = matches!(step, Step::Restart(_) | Step::Crash | Step::LosePower | Step::Move(_));
            let fails_after = if is_exempt { None } else { *fails_after };
            life.disk.fail_after(fails_after);
            let taken = life.take(step);
            life.disk.fail_after(None);
            if taken.is_err() {
                // A failed log is opened again before it is used.
                let start = life.log.reader().log_start_offset().0;
                life.start = usize::try_from(start).unwrap();
                if seed.is_multiple_of(2) { life.reopen(false) } else { life.lose_power() }
            }
            life.check(read_bytes);
        }
        life.check_follower(read_bytes);
    }
}

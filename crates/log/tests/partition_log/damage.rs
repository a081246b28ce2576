//! Damages the files of a small log at every position that matters, one at a time, and opens it with and without the
//! mark of a clean shutdown. The undamaged log is the model.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_log::{
    LogDirectory, LogDirectoryError, LogError, MetaProperties, OpenOptions, PartitionLog,
    ReadError, Waiting,
};
use dohle_model::{DirectoryId, LeaderEpoch, Offset, Uuid};
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, crc_is_right, records};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};

use crate::support::*;
use crate::verification::verify;

const LOGS: &str = "/logs";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    /// The file ends here.
    Cut(usize),
    /// The file contains only zeros from here on.
    Zeros(usize),
    /// One byte differs in these bits.
    Flip(usize, u8),
    Deleted,
}

impl Damage {
    fn apply(self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = bytes.to_vec();

        match self {
            Self::Cut(at) => bytes.truncate(at),
            Self::Zeros(at) => bytes[at..].fill(0),
            Self::Flip(at, bits) => bytes[at] ^= bits,
            Self::Deleted => return None,
        }

        Some(bytes)
    }

    /// Whether the damage affects any of these bytes.
    fn affects(self, bytes: &Range<usize>) -> bool {
        match self {
            Self::Cut(at) | Self::Zeros(at) => at < bytes.end,
            Self::Flip(at, _) => bytes.contains(&at),
            Self::Deleted => true,
        }
    }
}

/// A batch of the undamaged log.
struct Stored {
    path: PathBuf,
    bytes: Range<usize>,
    offsets: Range<i64>,
    content: Vec<u8>,
}

/// The undamaged log, and everything that can be read from it.
struct Original {
    files: BTreeMap<PathBuf, Vec<u8>>,
    batches: Vec<Stored>,
    config: TopicConfig,
    recovery_point: i64,
    view: View,
}

/// What clients can learn from a log.
#[derive(Debug, PartialEq, Eq)]
struct View {
    records: BTreeMap<i64, (i64, Option<Bytes>)>,
    end: i64,
    /// The first record at or after each timestamp.
    by_time: Vec<Option<i64>>,
    producers: Vec<dohle_log::ProducerState>,
    epochs: Vec<Option<LeaderEpoch>>,
}

/// Reads like a consumer that skips what cannot be read.
fn view(log: &PartitionLog) -> View {
    let reader = log.reader();
    let end = reader.log_end_offset();
    let mut offset = reader.log_start_offset();
    let mut found = BTreeMap::new();
    while offset < end {
        let slice = match reader.read(offset, 400, end, true, Waiting::ForDisk) {
            Ok(slice) => slice,
            Err(ReadError::Storage { path, .. }) => {
                assert!(path.starts_with(FOLDER));
                offset = offset.plus(1);
                continue;
            }
            Err(ReadError::Damaged(offsets)) => {
                offset = offsets.end;
                continue;
            }
            Err(error) => panic!("{error} at {offset}"),
        };

        let mut bytes = bytes_of(&slice);
        let before = offset;

        while let Ok(header) = BatchHeader::decode(&bytes)
            && header.size_bytes() <= bytes.len()
        {
            let batch = bytes.split_to(header.size_bytes());
            if !crc_is_right(&batch) {
                break;
            }

            for record in records(&batch)
                .unwrap()
                .into_iter()
                .filter(|record| record.offset >= offset.0)
            {
                found.insert(record.offset, (record.timestamp, record.value));
            }

            offset = offset.max(Offset(header.last_offset() + 1));
        }

        if offset == before {
            offset = offset.plus(1);
        }
    }

    let by_time = (0..20).map(|time| {
        let found = reader.offset_for_timestamp(NOW + time * 10, end);
        found.ok().flatten().map(|(offset, ..)| offset.0)
    });

    View {
        records: found,
        end: end.0,
        by_time: by_time.collect(),
        producers: log.producers(),
        epochs: (0..end.0)
            .map(|offset| reader.leader_epoch_at(Offset(offset)))
            .collect(),
    }
}

/// Appends batches of all kinds.
fn write(log: &mut PartitionLog, rounds: Range<i32>) {
    let codecs = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    let mut append = |batch: ValidatedBatch, epoch: i32| {
        log.append_as_leader(&[&batch], LeaderEpoch(epoch), NOW)
            .remove(0)
            .unwrap();
    };

    for round in rounds {
        let build = |codec: usize, producer: Option<i64>, count: i32, tag: u8| {
            let mut builder = BatchBuilder::new(codecs[codec]);

            if let Some(producer) = producer {
                builder = builder.producer(producer, 0, round * count);
            }

            let is_transactional = producer.is_some_and(|producer| producer < 5);
            if is_transactional {
                builder = builder.transactional();
            }

            for n in 0..count {
                let time = NOW + i64::from(round * 30 + n * 10 + i32::from(tag % 3));
                builder.record(
                    time,
                    Some(&[tag]),
                    Some(&[tag, round as u8, n as u8, 7, 7, 7]),
                    &[],
                );
            }

            let transaction = if is_transactional {
                TransactionCheck::Nothing
            } else {
                TransactionCheck::default()
            };
            ValidatedBatch::own(builder.build(), transaction).unwrap()
        };

        append(build(round as usize % 5, None, 3, 1), round / 2);
        append(build(0, Some(1), 2, 2), round / 2);
        append(build((round as usize + 1) % 5, Some(9), 2, 3), round / 2);

        let marker = TransactionMarker {
            is_commit: round % 2 == 0,
            coordinator_epoch: 1,
        }
        .encode(1, 0, NOW);
        append(
            ValidatedBatch::own(marker, TransactionCheck::Nothing).unwrap(),
            round / 2,
        );
    }
}

fn original() -> Original {
    let config = TopicConfig {
        segment_bytes: 700,
        index_interval_bytes: 100,
        segment_index_bytes: 240,
        ..config()
    };

    let disk = disk(1);
    let meta = MetaProperties {
        cluster_id: "c".to_owned(),
        node_id: 1,
        directory_id: DirectoryId(Uuid([1; 16])),
    };
    LogDirectory::format(&*disk, Path::new(LOGS), &meta).unwrap();

    let mut log = PartitionLog::open(options(&disk, config.clone())).unwrap();
    write(&mut log, 0..4);
    flush(&mut log);

    let recovery_point = log.recovery_point();
    write(&mut log, 4..8);

    let view = view(&log);
    log.close().unwrap();

    let directory =
        LogDirectory::open(Arc::clone(&disk) as Arc<dyn Disk>, Path::new(LOGS)).unwrap();
    let partition = options(&disk, config.clone()).topic_partition;
    directory
        .write_recovery_points(&[(partition.clone(), recovery_point)])
        .unwrap();

    directory
        .write_high_watermarks(&[(partition, log.recovery_point())])
        .unwrap();
    directory.write_log_start_offsets(&[]).unwrap();
    directory.write_cleaned_ends(&[]).unwrap();

    let mut files = BTreeMap::new();
    for folder in [LOGS, FOLDER] {
        for entry in disk
            .list(Path::new(folder))
            .unwrap()
            .into_iter()
            .filter(|entry| !entry.is_directory)
        {
            let path = Path::new(folder).join(entry.name);
            files.insert(path.clone(), disk.read_to_end(&path).unwrap());
        }
    }

    let mut batches = Vec::new();
    for (path, bytes) in files
        .iter()
        .filter(|(path, _)| path.extension().is_some_and(|end| end == "log"))
    {
        let mut at = 0;
        while let Ok(header) = BatchHeader::decode(&bytes[at..]) {
            let end = at + header.size_bytes();
            let offsets = header.base_offset..header.last_offset() + 1;
            batches.push(Stored {
                path: path.clone(),
                bytes: at..end,
                offsets,
                content: bytes[at..end].to_vec(),
            });

            at = end;
        }
    }

    Original {
        files,
        batches,
        config,
        recovery_point: recovery_point.0,
        view,
    }
}

#[derive(Debug)]
enum OpenError {
    Directory(LogDirectoryError),
    Log(LogError),
}

impl Original {
    fn damaged(&self, damaged: &Path, damage: Damage, is_clean: bool) -> Arc<SimulatedDisk> {
        let disk = disk(1);
        disk.create_directories(Path::new(FOLDER)).unwrap();

        for (path, bytes) in &self.files {
            let bytes = if path == damaged {
                damage.apply(bytes)
            } else {
                Some(bytes.clone())
            };

            if let Some(bytes) = bytes {
                let file = disk.open(path, OpenMode::CreateNew).unwrap();
                file.write_vectored_at(&[std::io::IoSlice::new(&bytes)], 0)
                    .unwrap();
            }
        }

        if is_clean {
            disk.replace_file(
                &Path::new(LOGS).join(".kafka_cleanshutdown"),
                br#"{"version":0,"brokerEpoch":1}"#,
            )
            .unwrap();
        }

        disk
    }

    fn open(&self, disk: &Arc<SimulatedDisk>) -> Result<(LogDirectory, PartitionLog), OpenError> {
        let directory = LogDirectory::open(Arc::clone(disk) as Arc<dyn Disk>, Path::new(LOGS))
            .map_err(OpenError::Directory)?;
        let options = options(disk, self.config.clone());
        let partition = &options.topic_partition;
        let log = PartitionLog::open(OpenOptions {
            recovery_point: directory.recovery_point(partition),
            log_start_offset: directory.log_start_offset(partition),
            cleaned_end: directory.cleaned_end(partition),
            clean_shutdown: directory.was_cleanly_shut_down(),
            ..options
        })
        .map_err(OpenError::Log)?;

        directory.forget_clean_shutdown().unwrap();
        Ok((directory, log))
    }

    /// Writes to the log, closes it, and checks that nothing is wrong with it except damage that remains in its
    /// batches.
    fn continue_after(
        &self,
        disk: &Arc<SimulatedDisk>,
        opened: (LogDirectory, PartitionLog),
    ) -> Result<(), String> {
        let (directory, mut log) = opened;
        let end = log.reader().log_end_offset();
        let appended = append(&mut log, &Sent::plain(2, 5), 99).unwrap();
        ensure(appended.base_offset == end, || {
            format!("an append at {end} returned {}", appended.base_offset)
        })?;

        let found = view(&log).records.range(end.0..).count();
        ensure(found == 2, || {
            format!("{found} of 2 records were read after an append")
        })?;
        log.close().unwrap();

        let partition = options(disk, self.config.clone()).topic_partition;
        directory
            .write_recovery_points(&[(partition.clone(), log.recovery_point())])
            .unwrap();
        directory
            .write_high_watermarks(&[(partition, log.recovery_point())])
            .unwrap();

        directory.write_log_start_offsets(&[]).unwrap();
        directory.write_cleaned_ends(&[]).unwrap();
        directory.mark_clean_shutdown(1).unwrap();
        drop(directory);

        for finding in verify(disk, LOGS).1 {
            // The damage itself remains, and files of trusted segments that no start has read.
            let is_unread = finding.path.extension().is_some_and(|end| end != "log");
            let remains = is_unread || finding.consequence.contains("cannot be read");
            ensure(remains, || {
                format!("still wrong after a clean shutdown: {finding}")
            })?;
        }

        Ok(())
    }

    fn paths(&self, suffix: &str) -> Vec<&PathBuf> {
        self.files
            .keys()
            .filter(|path| path.to_str().unwrap().ends_with(suffix))
            .collect()
    }
}

fn positions(size: usize, step: usize) -> impl Iterator<Item = usize> {
    (0..size).step_by(step)
}

/// All kinds of damage to a file of this size, at every `step`th byte.
fn damages(size: usize, step: usize) -> Vec<Damage> {
    let mut damages = vec![Damage::Deleted];
    damages.extend(positions(size, step).map(Damage::Cut));
    damages.extend(positions(size, step * 2 + 1).map(Damage::Zeros));
    damages.extend(
        positions(size, step).map(|at| Damage::Flip(at, if at % 2 == 0 { 0x01 } else { 0x82 })),
    );

    damages
}

fn ensure(holds: bool, problem: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem()) }
}

/// Checks every kind of damage to a file, at every `step`th byte, with and without the mark of a clean shutdown.
fn sweep(
    original: &Original,
    path: &Path,
    step: usize,
    check: fn(&Original, &Path, Damage, bool) -> Result<(), String>,
) -> Vec<String> {
    let bytes = &original.files[path];
    let mut problems = Vec::new();
    for damage in damages(bytes.len(), step)
        .into_iter()
        .filter(|damage| damage.apply(bytes).as_ref() != Some(bytes))
    {
        for is_clean in [true, false] {
            if let Err(problem) = check(original, path, damage, is_clean) {
                problems.push(format!(
                    "{} {damage:?}, clean: {is_clean}: {problem}",
                    path.display()
                ));
            }
        }
    }

    problems
}

#[test]
fn only_records_whose_own_bytes_are_damaged_are_lost() {
    let original = original();
    let segments = original.paths(".log");
    assert!(segments.len() >= 5, "the recovery point is in the middle");

    let problems: Vec<_> = segments
        .iter()
        .flat_map(|path| sweep(&original, path, 61, damage_segment))
        .collect();
    assert!(
        problems.is_empty(),
        "{} problems:\n{}",
        problems.len(),
        problems.join("\n")
    );
}

fn damage_segment(
    original: &Original,
    path: &Path,
    damage: Damage,
    is_clean: bool,
) -> Result<(), String> {
    let is_of = |batch: &Stored| batch.path == *path && damage.affects(&batch.bytes);
    let first = original.batches.iter().find(|batch| is_of(batch));

    // The CRC covers neither the base offset nor the leader epoch.
    let is_uncovered = matches!(damage, Damage::Flip(at, _) if first.is_some_and(|first| {
        let within = at - first.bytes.start;
        within < 8 || (12..16).contains(&within)
    }));

    // Fetches do not verify CRCs, so a damaged last offset hides the records after the batch that it seems to include.
    let hides_others = matches!(damage, Damage::Flip(at, _) if first.is_some_and(|first| {
        (23..27).contains(&(at - first.bytes.start))
    }));
    let disk = original.damaged(path, damage, is_clean);
    let findings = verify(&disk, LOGS).1;
    ensure(
        first.is_none() || is_uncovered || !findings.is_empty(),
        || "nothing was found".to_owned(),
    )?;

    let opened = original.open(&disk).map_err(|error| format!("{error:?}"))?;

    if is_uncovered {
        // The log may now contain another offset.
        return Ok(());
    }

    let end = opened.1.reader().log_end_offset().0;
    ensure(end <= original.view.end, || {
        format!("the log ends at {end}")
    })?;

    let found = view(&opened.1);
    for (offset, record) in &found.records {
        ensure(Some(record) == original.view.records.get(offset), || {
            format!("another record at {offset}")
        })?;
    }

    let kept: Vec<Vec<u8>> = names(&disk)
        .iter()
        .filter(|name| name.ends_with(".damaged"))
        .map(|name| disk.read_to_end(&crate::support::path(name)).unwrap())
        .collect();

    for batch in original.batches.iter().filter(|batch| !is_of(batch)) {
        let is_there = batch
            .offsets
            .clone()
            .all(|offset| found.records.contains_key(&offset));
        let is_kept = || kept.iter().any(|kept| contains(kept, &batch.content));
        let may_be_cut = !is_clean && batch.offsets.end > original.recovery_point;
        ensure(
            is_there || hides_others || (may_be_cut && is_kept()),
            || format!("{:?} is lost", batch.offsets),
        )?;
    }

    ensure(
        kept.iter().all(|kept| kept.iter().any(|byte| *byte != 0)),
        || "only zeros were kept".to_owned(),
    )?;

    original.continue_after(&disk, opened)
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[test]
fn damage_to_other_files_loses_no_record() {
    let original = original();
    let others = original
        .files
        .keys()
        .filter(|path| path.extension().is_none_or(|end| end != "log"));
    let problems: Vec<_> = others
        .flat_map(|path| sweep(&original, path, 31, damage_other))
        .collect();
    assert!(
        problems.is_empty(),
        "{} problems:\n{}",
        problems.len(),
        problems.join("\n")
    );
}

fn damage_other(
    original: &Original,
    path: &Path,
    damage: Damage,
    is_clean: bool,
) -> Result<(), String> {
    let disk = original.damaged(path, damage, is_clean);
    let opened = match original.open(&disk) {
        Ok(opened) => opened,
        // Files that cannot be rebuilt are named.
        Err(OpenError::Directory(LogDirectoryError::Malformed { path: named, .. }))
            if named == *path =>
        {
            return Ok(());
        }
        Err(OpenError::Log(LogError::Malformed { path: named, .. })) if named == *path => {
            return Ok(());
        }
        Err(OpenError::Log(LogError::TopicId { path: named, .. })) if named == *path => {
            return Ok(());
        }
        Err(OpenError::Directory(LogDirectoryError::NotFormatted(_)))
            if path.ends_with("meta.properties") =>
        {
            return Ok(());
        }
        Err(error) => return Err(format!("{error:?}")),
    };

    let found = view(&opened.1);
    ensure(found.records == original.view.records, || {
        "records differ".to_owned()
    })?;
    ensure(found.producers == original.view.producers, || {
        format!("producers differ: {:?}", found.producers)
    })?;

    // The largest timestamp of a trusted segment is taken from its time index.
    let is_trusted_time = path.extension().is_some_and(|end| end == "timeindex");
    ensure(
        is_trusted_time || found.by_time == original.view.by_time,
        || format!("by time: {:?}", found.by_time),
    )?;

    // Damage that leaves these two files well-formed is only found by the check of stored logs.
    if path.ends_with("leader-epoch-checkpoint")
        || path.extension().is_some_and(|end| end == "txnindex")
    {
        return Ok(());
    }

    ensure(found.epochs == original.view.epochs, || {
        "leader epochs differ".to_owned()
    })?;
    original.continue_after(&disk, opened)
}

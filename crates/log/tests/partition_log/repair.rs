//! A log notices which records it has lost, fails to read only those, and gets them back from a healthy copy.

use std::ops::Range;
use std::sync::{Arc, Barrier};

use dohle_config::TopicConfig;
use dohle_log::{
    CompactionError, DamageKind, IntactRecords, LogCopy, LogDirectory, MetaProperties, OpenOptions,
    PartitionLog, ReadError, RebuiltFiles, RepairStep, SetAsideCause, Waiting,
};
use dohle_model::{DirectoryId, LeaderEpoch, Offset, Uuid};
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};

use crate::compaction::{BUFFER_BYTES, compact, compacted};
use crate::support::*;

/// Five segments. A batch has three records.
const BATCHES: u32 = 60;
const END: Offset = Offset(180);

fn filled() -> (Arc<SimulatedDisk>, PartitionLog) {
    let disk = disk(1);
    let meta = MetaProperties {
        cluster_id: "c".to_owned(),
        node_id: 1,
        directory_id: DirectoryId(Uuid([1; 16])),
    };
    LogDirectory::format(&*disk, "/logs".as_ref(), &meta).unwrap();

    let mut log = open(&disk);
    fill(&mut log, BATCHES);
    flush(&mut log);
    (disk, log)
}

fn closed() -> Arc<SimulatedDisk> {
    let (disk, mut log) = filled();
    log.close().unwrap();
    disk
}

fn reopen(disk: &Arc<SimulatedDisk>, clean_shutdown: bool) -> PartitionLog {
    let options = OpenOptions {
        has_current_segments: true,
        has_other_replicas: true,
        ..options(disk, config())
    };

    // After a crash, the checkpoint may be older than all records.
    let recovery_point = if clean_shutdown { END } else { Offset(0) };
    PartitionLog::open(OpenOptions {
        clean_shutdown,
        recovery_point,
        ..options
    })
    .unwrap()
}

fn segment_names(disk: &SimulatedDisk) -> Vec<String> {
    names(disk)
        .into_iter()
        .filter(|name| name.ends_with(".log"))
        .collect()
}

fn base_of(name: &str) -> i64 {
    name[..20].parse().unwrap()
}

fn remove_segment(disk: &SimulatedDisk, name: &str) {
    names(disk)
        .iter()
        .filter(|it| it.starts_with(&name[..20]))
        .for_each(|it| disk.remove_file(&path(it)).unwrap());
}

fn damage(log: &PartitionLog) -> Vec<(DamageKind, Range<i64>)> {
    log.reader()
        .damage()
        .into_iter()
        .map(|it| (it.kind, it.offsets.start.0..it.offsets.end.0))
        .collect()
}

/// Returns whether it has rebuilt a derived file.
pub(crate) fn check(log: &mut PartitionLog) -> bool {
    let mut offset = Offset(0);
    let mut has_rebuilt = false;
    while let Some(mut check) = log.begin_check(offset).unwrap() {
        while check.advance(1000).unwrap() > 0 {}
        offset = check.end_offset();
        has_rebuilt |= log.on_checked(check).unwrap() != RebuiltFiles::default();
    }

    has_rebuilt
}

/// Asserts that reading fails exactly within the known holes, and returns nothing else than intact batches.
fn assert_only_holes_fail(log: &PartitionLog) {
    let reader = log.reader();
    for offset in (0..reader.log_end_offset().0).map(Offset) {
        let is_hole = reader
            .damage()
            .iter()
            .any(|it| it.kind == DamageKind::Unreadable && it.offsets.contains(&offset));

        match reader.read(
            offset,
            100_000,
            reader.log_end_offset(),
            true,
            Waiting::ForDisk,
        ) {
            Ok(slice) if !is_hole => {
                let batches = batches_of(bytes_of(&slice));
                assert_eq!(
                    batches.iter().map(|batch| batch.len()).sum::<usize>(),
                    slice.size_bytes
                );
                assert_eq!(
                    batches[0][..8],
                    (offset.0 / 3 * 3).to_be_bytes(),
                    "at {offset}"
                );
            }
            Err(ReadError::Damaged(_)) if is_hole => {}
            other => panic!("{other:?} at {offset}"),
        }
    }
}

fn repair(
    disk: &Arc<SimulatedDisk>,
    log: &mut PartitionLog,
    source: &PartitionLog,
) -> std::io::Result<()> {
    let directory = LogDirectory::open(Arc::clone(disk) as Arc<dyn Disk>, "/logs".as_ref())
        .map_err(std::io::Error::other)?;
    for segment in log.reader().damaged_segments() {
        log.roll(NOW)?;

        let flushed = log.flush_work().run()?;
        log.on_flushed(flushed);

        let mut repair = log
            .plan_repair(segment.offsets.start, NOW)
            .unwrap()
            .begin()?;
        loop {
            match repair.advance(1000)? {
                RepairStep::Copied(_) => {}
                RepairStep::Complete => break,
                RepairStep::Lacks(hole) => {
                    match source.reader().read_intact(&hole, 1000).unwrap() {
                        IntactRecords::Found(records) => repair.add(&records, &hole)?,
                        IntactRecords::Damaged { end, .. } => repair.leave_out(end),
                        other => panic!("{other:?}"),
                    }
                }
            }
        }

        let name = &options(disk, config()).topic_partition;
        let mut writer = directory.set_aside_writer(name, SetAsideCause::Replacement, NOW, 0);
        log.replace_damaged(repair.finish()?, &mut writer)?.unwrap();
    }

    Ok(())
}

#[test]
fn flipped_bit_in_any_field_costs_only_its_batch_and_is_repaired() {
    let (_, healthy) = filled();
    let batch_bytes = usize::try_from(healthy.reader().size_bytes()).unwrap() / BATCHES as usize;
    let (disk, _) = filled();

    let segments = segment_names(&disk);
    let per_segment = usize::try_from(base_of(&segments[1]) / 3).unwrap();
    let last = BATCHES as usize - 1;
    for batch in [0, 1, per_segment - 1, per_segment, last - 1, last] {
        for at in (0..62).chain([batch_bytes - 1]) {
            let (disk, mut log) = filled();
            disk.flip_bit(
                &path(&segments[batch / per_segment]),
                batch % per_segment * batch_bytes + at,
            );
            check(&mut log);

            let first = i64::try_from(batch).unwrap() * 3;
            assert_eq!(
                damage(&log),
                [(DamageKind::Unreadable, first..first + 3)],
                "byte {at} of batch {batch}"
            );
            assert_only_holes_fail(&log);

            repair(&disk, &mut log, &healthy).unwrap();
            assert_eq!(
                (damage(&log), all_records(&log)),
                (vec![], all_records(&healthy)),
                "byte {at} of batch {batch}"
            );
        }
    }
}

#[test]
fn read_during_a_check_never_skips_the_records_that_it_finds_damaged() {
    for _ in 0..200 {
        let (disk, mut log) = filled();
        let reader = log.reader();

        // The second batch gets an unknown magic.
        let batch_bytes = usize::try_from(reader.size_bytes()).unwrap() / BATCHES as usize;
        disk.flip_bit(&path(&segment_names(&disk)[0]), batch_bytes + 16);

        let start = Barrier::new(2);
        let read_until_damaged = || {
            start.wait();
            loop {
                match reader.read(Offset(3), 1, END, true, Waiting::ForDisk) {
                    Ok(slice) => assert_eq!(slice.position, batch_bytes as u64),
                    Err(ReadError::Damaged(_)) => return,
                    Err(_) => {}
                }
            }
        };

        std::thread::scope(|scope| {
            scope.spawn(read_until_damaged);
            start.wait();
            check(&mut log);
        });
    }
}

#[test]
fn segment_that_cannot_be_opened_is_damaged_until_it_can_and_is_never_replaced() {
    let (_, healthy) = filled();
    let (disk, mut log) = filled();
    let file = path(&segment_names(&disk)[1]);
    disk.set_forbidden(&file, true);
    disk.set_forbidden(
        &path(&segment_names(&disk)[2]).with_extension("index"),
        true,
    );

    assert!(check(&mut log), "the index is rebuilt");
    assert_eq!(damage(&log), [(DamageKind::Unreadable, 36..72)]);
    assert_only_holes_fail(&log);
    assert!(repair(&disk, &mut log, &healthy).is_err());

    log.close().unwrap();
    let mut log = reopen(&disk, true);
    assert_eq!(damage(&log), [], "nothing says that the records are lost");

    check(&mut log);
    assert_eq!(damage(&log), [(DamageKind::Unreadable, 36..72)]);
    assert!(log.reader().unopened_segments()[0].error.is_some());

    disk.set_forbidden(&file, false);
    assert!(log.reader().unopened_segments()[0].error.is_none());

    check(&mut log);
    assert!(damage(&log).is_empty() && log.reader().unopened_segments().is_empty());
    assert_eq!(all_records(&log), all_records(&healthy));
}

#[test]
fn gaps_in_a_segment_that_could_not_be_opened_are_no_damage_afterwards() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, compacted())).unwrap();
    for key in [0, 1, 1, 1, 2] {
        let mut batch = BatchBuilder::default();
        batch.record(NOW, Some(&[key]), Some(b"value"), &[]);
        append_all(&mut log, &[validated(batch)]).remove(0).unwrap();
    }

    log.roll(NOW).unwrap();
    compact(&mut log, &disk, BUFFER_BYTES, NOW).unwrap();

    let file = path(&segment_names(&disk)[0]);
    disk.set_forbidden(&file, true);
    check(&mut log);
    assert_eq!(damage(&log), [(DamageKind::Unreadable, 0..5)]);

    disk.set_forbidden(&file, false);
    check(&mut log);
    assert_eq!(damage(&log), []);
}

#[test]
fn segment_that_is_open_for_appends_is_intact_without_its_permissions() {
    let (disk, mut log) = filled();
    fill(&mut log, 1);

    disk.set_forbidden(&path(segment_names(&disk).last().unwrap()), true);
    check(&mut log);
    assert_eq!(damage(&log), []);
}

#[test]
fn lowered_offset_is_not_taken_for_a_gap_before_any_check() {
    let disk = closed();
    let batch_bytes =
        usize::try_from(reopen(&disk, true).reader().size_bytes()).unwrap() / BATCHES as usize;

    // The batch with the offsets 3 to 5 now claims 2 to 4.
    disk.flip_bit(&path(&segment_names(&disk)[0]), batch_bytes + 7);

    let log = reopen(&disk, true);
    let is_read = |offset| {
        log.reader()
            .read(Offset(offset), 1 << 20, END, true, Waiting::ForDisk)
            .is_ok()
    };
    assert_eq!([0, 5, 6].map(is_read), [true, false, true]);
}

#[test]
fn damaged_leader_epochs_condemn_no_batch_and_are_corrected() {
    for entry in ["2 24", "2 27", "2 33", "2 36", "2 39", "6 30"] {
        let disk = disk(1);
        let mut log = open(&disk);
        for batch in 0..20 {
            let epoch = LeaderEpoch(if batch < 10 { 1 } else { 2 });
            log.append_as_leader(&[&Sent::plain(3, 70).batch(batch)], epoch, NOW)
                .remove(0)
                .unwrap();
        }

        log.close().unwrap();
        let file = path("leader-epoch-checkpoint");
        let intact = disk.read_to_end(&file).unwrap();
        disk.replace_file(&file, format!("0\n2\n1 0\n{entry}\n").as_bytes())
            .unwrap();

        let options = OpenOptions {
            clean_shutdown: true,
            recovery_point: Offset(60),
            ..options(&disk, config())
        };
        let mut log = PartitionLog::open(options).unwrap();
        assert_eq!(
            log.reader().unlisted_last_epoch().unwrap().is_some(),
            entry == "6 30"
        );

        check(&mut log);
        assert_eq!(damage(&log), [], "{entry}");

        let is_ambiguous = ["2 27", "2 33"].contains(&entry);
        assert_eq!(
            disk.read_to_end(&file).unwrap() == intact,
            !is_ambiguous,
            "{entry}"
        );
    }
}

#[test]
fn recovery_lists_no_epoch_that_is_above_the_next_one_or_the_partitions() {
    // The batches have the epoch 2, so the flips raise it to 3, or to 258.
    for (damaged, byte) in [(1, 15), (4, 15), (5, 14)] {
        let disk = disk(1);
        let mut log = open(&disk);
        for batch in 0..6 {
            log.append_as_leader(&[&Sent::plain(3, 10).batch(batch)], LeaderEpoch(2), NOW)
                .remove(0)
                .unwrap();
        }

        drop(log);
        let file = path(&segment_names(&disk)[0]);
        disk.flip_bit(
            &file,
            disk.read_to_end(&file).unwrap().len() / 6 * damaged + byte,
        );

        let log = PartitionLog::open(OpenOptions {
            leader_epoch: Some(LeaderEpoch(7)),
            ..options(&disk, config())
        });
        let log = log.unwrap();
        assert_eq!(
            log.reader().log_end_offset(),
            Offset(18),
            "no batch is removed"
        );
        assert_eq!(
            log.reader().latest_epoch(),
            Some(LeaderEpoch(2)),
            "batch {damaged}"
        );
    }
}

/// Has three aborted transactions in its sealed segment, and one in the active one.
fn with_aborted_transactions(disk: &Arc<SimulatedDisk>) -> PartitionLog {
    let config = TopicConfig {
        index_interval_bytes: 1,
        ..config()
    };
    let mut log = PartitionLog::open(options(disk, config)).unwrap();
    for sequence in 0..4 {
        if sequence == 3 {
            log.roll(NOW).unwrap();
        }

        let timestamp = NOW + i64::from(sequence);
        let mut batch = BatchBuilder::new(Compression::None)
            .producer(7, 0, sequence)
            .transactional();
        batch.record(timestamp, None, Some(b"value"), &[]);

        let marker = TransactionMarker {
            is_commit: false,
            coordinator_epoch: 1,
        }
        .encode(7, 0, timestamp);

        for bytes in [batch.build(), marker] {
            let batch = ValidatedBatch::own(bytes, TransactionCheck::Nothing).unwrap();
            log.append_as_leader(&[&batch], LeaderEpoch(3), NOW)
                .remove(0)
                .unwrap();
        }
    }

    log
}

#[test]
fn check_rebuilds_each_index_that_is_missing_or_has_a_flipped_bit() {
    let names = [
        (0, "index"),
        (0, "timeindex"),
        (0, "txnindex"),
        (6, "txnindex"),
    ];

    for name in names.map(|(base, suffix)| format!("{base:020}.{suffix}")) {
        let file = path(&name);
        let healthy = disk(1);
        assert!(
            !check(&mut with_aborted_transactions(&healthy)),
            "nothing is damaged"
        );

        let intact = healthy.read_to_end(&file).unwrap();
        for byte in (0..intact.len()).map(Some).chain([None]) {
            let disk = disk(1);
            let mut log = with_aborted_transactions(&disk);

            match byte {
                Some(byte) => disk.flip_bit(&file, byte),
                None => disk.remove_file(&file).unwrap(),
            }

            // A timestamp is also right for the marker that follows its record.
            let is_harmless =
                name.ends_with("timeindex") && byte.is_some_and(|byte| byte % 12 == 11);
            assert!(check(&mut log) || is_harmless, "{name} {byte:?}");
            assert!(!check(&mut log), "{name} {byte:?}");
            assert!(
                !name.ends_with("txnindex") || disk.read_to_end(&file).unwrap() == intact,
                "{name} {byte:?}"
            );
        }
    }
}

#[test]
fn damaged_index_of_aborted_transactions_is_neither_compacted_by_nor_copied() {
    let disk = disk(1);
    let mut log = with_aborted_transactions(&disk);
    let name = names(&disk)
        .into_iter()
        .find(|name| name.ends_with(".txnindex"))
        .unwrap();
    disk.flip_bit(&path(&name), 9);

    log.update_config(Arc::new(compacted()));
    flush(&mut log);
    let compacted = compact(&mut log, &disk, BUFFER_BYTES, NOW);
    assert!(
        matches!(compacted, Err(CompactionError::Damaged { .. })),
        "{compacted:?}"
    );

    let part = log.reader().sealed_segment(Offset(base_of(&name))).unwrap();
    assert!(part.end().is_err());

    let folder = "/elsewhere/orders-0";
    disk.create_directories(folder.as_ref()).unwrap();
    let source = log.copy_source(NOW);
    let mut copy = LogCopy::new(&source, folder.into());
    assert!(copy.advance(&source, usize::MAX).is_err());

    assert!(check(&mut log));
    assert!(part.end().is_ok() && copy.advance(&source, usize::MAX).is_ok());
}

#[test]
fn start_rebuilds_an_index_of_aborted_transactions_with_a_flipped_bit() {
    for file in [0, 6].map(|base| path(&format!("{base:020}.txnindex"))) {
        for byte in 0..34 {
            let disk = disk(1);
            with_aborted_transactions(&disk).close().unwrap();

            let intact = disk.read_to_end(&file).unwrap();
            disk.flip_bit(&file, byte);

            let options = OpenOptions {
                clean_shutdown: true,
                has_current_segments: true,
                ..options(&disk, config())
            };
            let log = PartitionLog::open(options).unwrap();
            assert_eq!(
                (damage(&log), disk.read_to_end(&file).unwrap()),
                (vec![], intact),
                "byte {byte}"
            );
        }
    }
}

#[test]
fn start_notices_each_missing_or_shortened_segment_and_remembers_it() {
    let (disk, healthy) = filled();
    let segments = segment_names(&disk);
    for (at, name) in segments.iter().enumerate() {
        let end = segments.get(at + 1).map_or(END.0, |next| base_of(next));
        let kind = if end == END.0 {
            DamageKind::LostEnd
        } else {
            DamageKind::Unreadable
        };

        for (is_clean, is_removed) in [(true, true), (true, false), (false, true), (false, false)] {
            let disk = closed();

            if is_removed {
                remove_segment(&disk, name);
            } else {
                disk.open(&path(name), OpenMode::ReadWrite)
                    .unwrap()
                    .set_size(400)
                    .unwrap();
            }

            let expected = [(kind, base_of(name) + if is_removed { 0 } else { 3 }..end)];
            assert_eq!(
                damage(&reopen(&disk, is_clean)),
                expected,
                "{name} {is_clean} {is_removed}"
            );

            disk.power_loss();
            let mut log = reopen(&disk, false);
            assert_eq!(
                damage(&log),
                expected,
                "{name} {is_clean} {is_removed}, after another crash"
            );
            assert_only_holes_fail(&log);

            if kind == DamageKind::Unreadable {
                repair(&disk, &mut log, &healthy).unwrap();
                assert_eq!(
                    (damage(&log), all_records(&log)),
                    (vec![], all_records(&healthy))
                );
            }
        }
    }
}

#[test]
fn gap_of_unknown_history_is_no_damage_but_an_orphaned_index_is_evidence() {
    let disk = closed();
    let segments = segment_names(&disk);
    remove_segment(&disk, &segments[0]);
    remove_segment(&disk, &segments[2]);
    disk.remove_file(&path(&segments[3])).unwrap();

    // Another program has used the files, so the list of segments does not count.
    let mut log = reopen_cleanly(&disk, END);
    check(&mut log);

    assert_eq!(
        damage(&log),
        [(
            DamageKind::Unreadable,
            base_of(&segments[3])..base_of(&segments[4])
        )]
    );

    let gap = Offset(base_of(&segments[2]));
    let found = log.reader().read_intact(&(gap..END), 1000).unwrap();
    assert_eq!(
        found,
        IntactRecords::Gap {
            end: Offset(base_of(&segments[3]))
        }
    );
}

#[test]
fn removals_and_power_cuts_raise_no_false_alarm() {
    for changes in 0..80 {
        let (disk, mut log) = filled();
        log.update_config(Arc::new(TopicConfig {
            retention_bytes: 9000,
            ..config()
        }));
        disk.fail_after(Some(changes));

        let _ = log
            .delete_old_segments(END, NOW)
            .and_then(|_| log.truncate_to(Offset(130)));
        disk.fail_after(None);

        if changes % 2 == 0 {
            disk.power_loss();
        }

        assert_eq!(damage(&reopen(&disk, false)), [], "after {changes} changes");
    }
}

#[test]
fn repair_survives_a_power_cut_at_any_point() {
    let (_, healthy) = filled();
    for changes in 0.. {
        let (disk, mut log) = filled();
        disk.flip_bit(&path(&segment_names(&disk)[1]), 1000);
        check(&mut log);
        disk.fail_after(Some(changes));

        let is_done = repair(&disk, &mut log, &healthy).is_ok();
        disk.fail_after(None);
        disk.power_loss();

        let options = OpenOptions {
            recovery_point: END,
            has_current_segments: true,
            ..options(&disk, config())
        };
        let mut log = PartitionLog::open(options).unwrap();
        assert_only_holes_fail(&log);

        repair(&disk, &mut log, &healthy).unwrap();
        assert_eq!(
            (damage(&log), all_records(&log)),
            (vec![], all_records(&healthy)),
            "after {changes} changes"
        );

        if is_done {
            break;
        }
    }
}

#[test]
fn unreadable_sectors_and_truncations_leave_the_log_usable() {
    let (disk, mut log) = filled();
    let segments = segment_names(&disk);
    disk.break_file(&path(&segments[1]));
    disk.flip_bit(&path(&segments[3]), 1000);
    check(&mut log);

    let [(_, broken), (_, flipped)] = &damage(&log)[..] else {
        panic!("{:?}", damage(&log))
    };

    assert_eq!(*broken, base_of(&segments[1])..base_of(&segments[2]));

    log.truncate_to(Offset(flipped.end)).unwrap();
    assert_eq!(
        (log.reader().log_end_offset().0, damage(&log).len()),
        (flipped.start, 1)
    );

    fill(&mut log, 3);
    assert_only_holes_fail(&log);
}

#[test]
fn aborted_records_stay_hidden_if_their_index_or_their_marker_is_lost() {
    let write = |disk: &Arc<SimulatedDisk>| {
        let mut log = open(disk);
        for (sequence, is_commit) in [(0, false), (1, true)] {
            let mut batch = BatchBuilder::new(Compression::None)
                .producer(7, 0, sequence)
                .transactional();
            batch.record(NOW, None, Some(b"value"), &[]);

            let marker = TransactionMarker {
                is_commit,
                coordinator_epoch: 1,
            }
            .encode(7, 0, NOW);

            for bytes in [batch.build(), marker] {
                let batch = ValidatedBatch::own(bytes, TransactionCheck::Nothing).unwrap();
                log.append_as_leader(&[&batch], LeaderEpoch(3), NOW)
                    .remove(0)
                    .unwrap();
                log.roll(NOW).unwrap();
            }
        }

        log.close().unwrap();
        log
    };

    let aborted = |log: &PartitionLog| {
        let read = log
            .reader()
            .read_committed(Offset(0), 1000, Offset(4), true, Waiting::ForDisk);
        read.map(|(_, aborted)| {
            aborted
                .iter()
                .map(|it| it.first_offset.0)
                .collect::<Vec<_>>()
        })
        .ok()
    };

    let healthy = write(&disk(1));
    let (disk, _) = filled();
    disk.remove_directory_all(FOLDER.as_ref()).unwrap();
    write(&disk);

    let reopen = |clean_shutdown| {
        let options = OpenOptions {
            clean_shutdown,
            has_current_segments: true,
            ..options(&disk, config())
        };
        PartitionLog::open(options).unwrap()
    };

    disk.remove_file(&path("00000000000000000001.txnindex"))
        .unwrap();
    assert_eq!(aborted(&reopen(true)), Some(vec![0]));

    // Without the later snapshots, the start takes the commit for the end of both transactions.
    remove_segment(&disk, "00000000000000000001.log");
    names(&disk)
        .iter()
        .filter(|it| it.ends_with(".snapshot"))
        .for_each(|it| disk.remove_file(&path(it)).unwrap());

    let mut log = reopen(false);
    assert_eq!(aborted(&log), None);

    repair(&disk, &mut log, &healthy).unwrap();
    assert_eq!(
        (aborted(&log), log.producers()),
        (Some(vec![0]), healthy.producers())
    );
}

#[test]
fn flipped_bit_in_the_offset_index_reveals_no_aborted_record() {
    let disk = disk(1);
    let log = with_aborted_transactions(&disk);
    let index = path("00000000000000000000.index");
    let intact = disk.read_to_end(&index).unwrap();
    assert!(intact.len() >= 40);

    for bit in 0..intact.len() * 8 {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        disk.replace_file(&index, &bytes).unwrap();

        let (slice, aborted) = log
            .reader()
            .read_committed(Offset(0), 400, Offset(8), true, Waiting::ForDisk)
            .unwrap();
        let transaction_count = batches_of(bytes_of(&slice)).len().div_ceil(2);
        assert!(aborted.len() >= transaction_count, "bit {bit}");
    }
}

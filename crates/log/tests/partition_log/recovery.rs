//! Tests of recovery after power losses, torn writes and disk damage.

use std::sync::Arc;

use dohle_config::{CleanupPolicy, TopicConfig};
use dohle_log::{OpenOptions, PartitionLog, Waiting};
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;
use proptest::prelude::*;

use crate::support::*;

#[derive(Clone, Debug)]
enum Step {
    Append(Vec<(usize, usize)>),
    Flush,
    Roll,
    NewEpoch,
    Retain,
    Truncate(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => prop::collection::vec((1_usize..5, 0_usize..400), 1..5).prop_map(Step::Append),
        2 => Just(Step::Flush),
        1 => Just(Step::Roll),
        1 => Just(Step::NewEpoch),
        1 => Just(Step::Retain),
        1 => (0_usize..10).prop_map(Step::Truncate),
    ]
}

/// A log that is written to, interrupted by power losses, and reopened, together with its expected content.
struct Life {
    disk: Arc<SimulatedDisk>,
    log: PartitionLog,
    config: TopicConfig,
    /// The offset and tag of every record since the start.
    written: Vec<(i64, u32)>,
    flushed: i64,
    epoch: i32,
    tag: u32,
}

impl Life {
    fn new(seed: u64) -> Self {
        let config = TopicConfig {
            retention_bytes: 9000,
            ..config()
        };
        let disk = disk(seed);

        // Opening the log makes its folder durable.
        let log = PartitionLog::open(options(&disk, config.clone())).unwrap();
        Self {
            disk,
            log,
            config,
            written: Vec::new(),
            flushed: 0,
            epoch: 0,
            tag: 0,
        }
    }

    fn end(&self) -> i64 {
        self.log.reader().log_end_offset().0
    }

    fn take(&mut self, step: &Step) {
        match step {
            Step::Append(sizes) => {
                let mut sequence = i32::try_from(self.end()).unwrap();
                let mut batches = Vec::new();
                for (count, value_bytes) in sizes {
                    self.tag += 1;

                    // The producer's sequences equal the offsets, so its state must always match the log.
                    let sent = Sent {
                        value_bytes: *value_bytes,
                        ..Sent::by(4, sequence, *count)
                    };
                    batches.push(sent.batch(self.tag));
                    self.written
                        .extend((0..*count as i64).map(|n| (i64::from(sequence) + n, self.tag)));
                    sequence += *count as i32;
                }

                let results = self.log.append_as_leader(
                    &batches.iter().collect::<Vec<_>>(),
                    LeaderEpoch(self.epoch),
                    NOW,
                );
                assert!(results.into_iter().all(|result| !result.unwrap().duplicate));
            }
            Step::Flush => {
                flush(&mut self.log);
                self.flushed = self.end();
                assert_eq!(self.log.recovery_point(), Offset(self.flushed));
            }
            Step::Roll => self.log.roll(NOW).unwrap(),
            Step::NewEpoch => {
                self.epoch += 1;
                self.log
                    .assign_leader_epoch(LeaderEpoch(self.epoch), Offset(self.end()));
            }
            Step::Retain => {
                let removed = self
                    .log
                    .delete_old_segments(Offset(self.end()), NOW)
                    .unwrap();
                let start = self.log.reader().log_start_offset().0;
                self.written.retain(|(offset, _)| *offset >= start);

                if removed.0.len().is_multiple_of(2) {
                    removed
                        .0
                        .iter()
                        .for_each(|path| self.disk.remove_file(path).unwrap());
                }
            }
            Step::Truncate(back) => {
                let start = self.log.reader().log_start_offset().0;
                let to = (self.end() - *back as i64).max(start);
                self.log.truncate_to(Offset(to)).unwrap();

                let end = self.end();
                self.written.retain(|(offset, _)| *offset < end);
                self.flushed = self.flushed.min(end);
                self.epoch += 1;
            }
        }
    }

    fn lose_power(&mut self) {
        self.disk.power_loss();

        let options = OpenOptions {
            recovery_point: self.log.recovery_point(),
            ..options(&self.disk, self.config.clone())
        };
        self.log = PartitionLog::open(options).unwrap();

        let start = self.log.reader().log_start_offset().0;
        let end = self.end();
        assert!(
            end >= self.flushed,
            "{end} is before {}, which was flushed",
            self.flushed
        );

        // Unsynced deletions by retention may be reverted.
        let found: Vec<_> = all_records(&self.log)
            .into_iter()
            .map(|(offset, tag, _)| (offset, tag))
            .collect();
        let first = self.written.first().map_or(end, |(offset, _)| *offset);
        assert!(
            start <= first || self.written.is_empty(),
            "{start} is after {first}"
        );

        let kept: Vec<_> = found
            .into_iter()
            .filter(|(offset, _)| *offset >= first)
            .collect();
        assert_eq!(kept[..], self.written[..kept.len()], "a prefix, in order");

        self.written.truncate(kept.len());

        // Producers whose records were all deleted by retention may be unknown.
        let remembered = self
            .log
            .producers()
            .first()
            .map(|producer| i64::from(producer.last_sequence));
        assert!(
            remembered == Some(end - 1) || (remembered.is_none() && start == end),
            "{remembered:?} at {end}"
        );

        self.check_epochs();
        self.epoch += 1;
    }

    /// Checks that the epoch at each batch is the one in its header.
    fn check_epochs(&self) {
        let reader = self.log.reader();
        let mut offset = reader.log_start_offset();
        while offset < reader.log_end_offset() {
            let slice = reader
                .read(offset, 1, reader.log_end_offset(), true, Waiting::ForDisk)
                .unwrap();
            let header =
                dohle_protocol::record_batch::BatchHeader::decode(&bytes_of(&slice)).unwrap();
            let epoch = LeaderEpoch(header.partition_leader_epoch);
            assert_eq!(reader.leader_epoch_at(offset), Some(epoch), "at {offset}");

            let (found, end) = reader.end_offset_for_epoch(epoch).unwrap();
            assert!(found == epoch && end.0 > header.last_offset());

            offset = Offset(header.last_offset() + 1);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn flushed_records_survive_and_others_are_a_prefix(
        seed in any::<u64>(),
        lives in prop::collection::vec(prop::collection::vec(step(), 1..25), 1..5),
    ) {
        let mut life = Life::new(seed);
        for steps in &lives {
            steps.iter().for_each(|step| life.take(step));
            life.lose_power();
        }
    }
}

#[test]
fn log_torn_at_any_byte_is_truncated() {
    let build = || {
        let disk = disk(1);
        let mut log = open(&disk);
        fill(&mut log, 3);
        disk
    };

    let name = path("00000000000000000000.log");
    let size = build().facts(&name).unwrap().unwrap().size_bytes;
    let batch = size / 3;
    for kept in 0..=size {
        let disk = build();
        disk.open(&name, dohle_seams::OpenMode::ReadWrite)
            .unwrap()
            .set_size(kept)
            .unwrap();

        let mut log = open(&disk);
        assert_eq!(
            log.reader().log_end_offset(),
            Offset(i64::try_from(kept / batch * 3).unwrap()),
            "{kept} bytes"
        );
        assert_eq!(
            disk.facts(&name).unwrap().unwrap().size_bytes,
            kept / batch * batch
        );

        append(&mut log, &Sent::plain(1, 1), 99).unwrap();
        assert_eq!(all_records(&log).last().unwrap().1, 99);
    }
}

#[test]
fn log_is_truncated_at_any_flipped_bit_after_the_recovery_point() {
    let build = || {
        let disk = disk(1);
        let mut log = open(&disk);
        fill(&mut log, 3);
        disk
    };

    let name = path("00000000000000000000.log");
    let size = usize::try_from(build().facts(&name).unwrap().unwrap().size_bytes).unwrap();
    for position in 0..size {
        // The CRC does not cover offsets and epochs.
        let within = position % (size / 3);
        if within < 8 || (12..16).contains(&within) {
            continue;
        }

        let disk = build();
        disk.flip_bit(&name, position);

        let Ok(log) = PartitionLog::open(options(&disk, config())) else {
            assert_eq!(within, 16, "only old message formats are rejected");
            continue;
        };

        let good = position / (size / 3);
        assert_eq!(
            log.reader().log_end_offset(),
            Offset(3 * good as i64),
            "byte {position}"
        );
        assert_eq!(all_records(&log).len(), 3 * good);
    }
}

#[test]
fn segments_after_a_truncated_one_are_removed() {
    let disk = disk(1);
    let mut log = open(&disk);
    fill(&mut log, 60);
    drop(log);
    disk.flip_bit(&path("00000000000000000036.log"), 700);

    let mut log = open(&disk);
    let end = log.reader().log_end_offset();
    assert!(end > Offset(36) && end < Offset(72));

    fill(&mut log, 60);
    drop(log);

    let log = open(&disk);
    assert_eq!(log.reader().log_end_offset(), end.plus(180));
    assert_eq!(all_records(&log).len() as i64, end.0 + 180);
}

#[test]
fn log_ends_at_a_missing_segment_after_the_recovery_point_unless_compacted() {
    for compact in [false, true] {
        let disk = disk(1);

        let config = TopicConfig {
            cleanup_policy: CleanupPolicy {
                delete: !compact,
                compact,
            },
            ..config()
        };

        let mut log = PartitionLog::open(options(&disk, config.clone())).unwrap();
        fill(&mut log, 60);
        drop(log);
        disk.remove_file(&path("00000000000000000036.log")).unwrap();

        let cleaned_end = Offset(if compact { 72 } else { 0 });
        let log = PartitionLog::open(OpenOptions {
            cleaned_end,
            ..options(&disk, config)
        })
        .unwrap();
        assert_eq!(
            log.reader().log_end_offset(),
            Offset(if compact { 180 } else { 36 })
        );
        assert_eq!(all_records(&log).len(), if compact { 144 } else { 36 });
    }
}

#[test]
fn recovery_reads_only_what_was_written_since_the_recovery_point() {
    let disk = disk(1);
    let mut log = open(&disk);
    fill(&mut log, 240);
    flush(&mut log);
    fill(&mut log, 12);

    let recovery_point = log.recovery_point();
    assert_eq!(recovery_point, Offset(720));
    drop(log);

    // Segments before the recovery point are not read, so damage there is not detected.
    for base in (0..720 - 36).step_by(36) {
        disk.flip_bit(&path(&format!("{base:020}.log")), 100);
    }

    let log = PartitionLog::open(OpenOptions {
        recovery_point,
        ..options(&disk, config())
    })
    .unwrap();
    assert_eq!(
        (
            log.reader().log_start_offset(),
            log.reader().log_end_offset()
        ),
        (Offset(0), Offset(756))
    );
}

#[test]
fn recovery_skips_the_segments_that_were_synced_since_the_last_checkpoint() {
    let disk = disk(1);
    let mut log = open(&disk);
    fill(&mut log, 240);
    flush(&mut log);
    fill(&mut log, 12);
    drop(log);

    // A recovery that read these segments would report their damage.
    for base in (0..720 - 36).step_by(36) {
        disk.flip_bit(&path(&format!("{base:020}.log")), 100);
    }

    let log = PartitionLog::open(OpenOptions {
        has_current_segments: true,
        ..options(&disk, config())
    })
    .unwrap();
    assert_eq!(
        (
            log.reader().log_start_offset(),
            log.reader().log_end_offset()
        ),
        (Offset(0), Offset(756))
    );
    assert!(log.reader().damage().is_empty());
}

#[test]
fn index_of_a_segment_sealed_after_the_last_flush_is_not_trusted() {
    for seed in 0..100 {
        let disk = disk(seed);
        let mut log = open(&disk);

        // A once durable index of batches that no longer exist.
        fill(&mut log, 13);
        flush(&mut log);
        log.truncate_to(Offset(3)).unwrap();

        for tag in 0..9 {
            append(&mut log, &Sent::plain(3, 90), tag).unwrap();
        }

        flush(&mut log);
        log.roll(NOW).unwrap();

        let recovery_point = log.recovery_point();
        assert_eq!(recovery_point, log.reader().log_end_offset());

        disk.power_loss();

        let log = PartitionLog::open(OpenOptions {
            recovery_point,
            ..options(&disk, config())
        })
        .unwrap();
        let reader = log.reader();
        for offset in 0..30 {
            let slice = reader
                .read(Offset(offset), 1, Offset(30), true, Waiting::ForDisk)
                .unwrap();
            assert_eq!(
                batches_of(bytes_of(&slice)).len(),
                1,
                "seed {seed}, offset {offset}"
            );
        }
    }
}

#[test]
fn log_that_ends_before_its_start_offset_is_emptied() {
    let disk = disk(1);
    let mut log = open(&disk);
    fill(&mut log, 5);
    drop(log);

    let beyond = OpenOptions {
        log_start_offset: Offset(100),
        recovery_point: Offset(100),
        ..options(&disk, config())
    };
    let mut log = PartitionLog::open(beyond).unwrap();
    assert_eq!(
        (
            log.reader().log_start_offset(),
            log.reader().log_end_offset()
        ),
        (Offset(100), Offset(100))
    );
    assert_eq!(
        (log.recovery_point(), log.reader().latest_epoch()),
        (Offset(100), None)
    );

    append(&mut log, &Sent::plain(2, 5), 8).unwrap();
    assert_eq!(all_records(&log), [(100, 8, NOW), (101, 8, NOW)]);
}

#[test]
fn producer_state_survives_a_crash_and_a_clean_shutdown() {
    for clean in [false, true] {
        for damaged in [false, true] {
            let disk = disk(1);
            let mut log = open(&disk);
            for n in 0..100 {
                append(&mut log, &Sent::by(9, n, 1), 0).unwrap();
            }

            if clean {
                log.close().unwrap();
            }

            let newest = names(&disk)
                .into_iter()
                .rfind(|name| name.ends_with(".snapshot"))
                .unwrap();

            if damaged {
                disk.flip_bit(&path(&newest), 20);
            }

            let log = PartitionLog::open(OpenOptions {
                clean_shutdown: clean,
                ..options(&disk, config())
            });
            let mut log = log.unwrap();

            // A damaged one is removed, and written again if a segment begins there.
            assert_eq!(names(&disk).contains(&newest), !(damaged && clean));
            assert!(append(&mut log, &Sent::by(9, 99, 1), 0).unwrap().duplicate);
            assert!(!append(&mut log, &Sent::by(9, 100, 1), 0).unwrap().duplicate);
        }
    }
}

#[test]
fn epochs_are_taken_from_the_batches_if_their_file_is_lost() {
    for torn in [None, Some(&b"0\n2\n0 0\n1"[..]), Some(b"")] {
        let disk = disk(1);
        let mut log = open(&disk);
        for epoch in 0..40 {
            let batch = Sent::plain(3, 70).batch(0);
            log.append_as_leader(&[&batch], LeaderEpoch(epoch), NOW)
                .remove(0)
                .unwrap();
        }

        log.close().unwrap();
        let file = path("leader-epoch-checkpoint");
        let good = disk.read_to_end(&file).unwrap();

        match torn {
            None => disk.remove_file(&file).unwrap(),
            Some(bytes) => disk.replace_file(&file, bytes).unwrap(),
        }

        let log = reopen_cleanly(&disk, Offset(120));
        assert_eq!(disk.read_to_end(&file).unwrap(), good);
        assert_eq!(
            log.reader().leader_epoch_at(Offset(61)),
            Some(LeaderEpoch(20))
        );
    }
}

//! Tests of reading by offset and by timestamp, compared with a list of all records.

use std::path::Path;

use dohle_log::{PartitionLog, ReadError, Waiting};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchHeader, records};
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, Fault, OpenMode};
use proptest::prelude::*;

use crate::support::*;

fn sent() -> impl Strategy<Value = Sent> {
    (
        prop::collection::vec(0_i64..50, 1..6),
        0_usize..400,
        0_i16..5,
    )
        .prop_map(|(deltas, value_bytes, codec)| Sent {
            timestamps: deltas.into_iter().map(|delta| NOW + delta).collect(),
            value_bytes,
            producer: None,
            codec: Compression::from_code(codec).unwrap(),
        })
}

/// The expected content of a log.
struct Model {
    /// The base offset and size of each batch.
    batches: Vec<(i64, usize)>,
    /// The offset and timestamp of each record.
    records: Vec<(i64, i64)>,
}

fn build(log: &mut PartitionLog, all: &[Sent]) -> Model {
    let mut model = Model {
        batches: Vec::new(),
        records: Vec::new(),
    };
    for (tag, sent) in (0..).zip(all) {
        let batch = sent.batch(tag);
        let base = model.records.len() as i64;
        model.batches.push((base, batch.bytes.len()));
        model
            .records
            .extend((base..).zip(sent.timestamps.iter().copied()));
        append_all(log, &[batch]).remove(0).unwrap();
    }

    model
}

fn check(
    log: &PartitionLog,
    model: &Model,
    start: i64,
    bound: usize,
    max_bytes: usize,
) -> Result<(), TestCaseError> {
    let reader = log.reader();
    let (bound, _) = model
        .batches
        .get(bound)
        .copied()
        .unwrap_or((model.records.len() as i64, 0));
    let whole: usize = {
        let slice = reader
            .read(
                Offset(start),
                max_bytes,
                Offset(bound),
                true,
                Waiting::ForDisk,
            )
            .unwrap();

        let first = model.batches.partition_point(|(base, _)| *base <= start) - 1;
        let bytes = bytes_of(&slice);

        if start >= bound {
            prop_assert_eq!(slice.size_bytes, 0);
            0
        } else {
            let header = BatchHeader::decode(&bytes).unwrap();
            prop_assert_eq!(
                header.base_offset,
                model.batches[first].0,
                "starts with the batch that contains the offset"
            );

            let batches = batches_of(bytes);
            prop_assert!(batches.len() == 1 || slice.size_bytes <= max_bytes);

            for (batch, (base, size)) in batches.iter().zip(&model.batches[first..]) {
                prop_assert_eq!(BatchHeader::decode(batch).unwrap().base_offset, *base);
                prop_assert_eq!(batch.len(), *size);
                prop_assert!(*base < bound, "nothing at or above the bound");
            }

            batches.len()
        }
    };

    let without = reader
        .read(
            Offset(start),
            max_bytes,
            Offset(bound),
            false,
            Waiting::ForDisk,
        )
        .unwrap();

    prop_assert_eq!(
        batches_of(bytes_of(&without)).len() == whole,
        whole != 1 || without.size_bytes > 0
    );

    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(120))]

    #[test]
    fn reads_match_the_list_of_all_records(
        all in prop::collection::vec(sent(), 1..60),
        asked in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0_usize..3000), 20),
        times in prop::collection::vec((-1_i64..52, any::<prop::sample::Index>()), 20),
        reopen in any::<bool>(),
    ) {
        let disk = disk(1);
        let mut log = open(&disk);
        let model = build(&mut log, &all);
        if reopen {
            log.close().unwrap();
            log = reopen_cleanly(&disk, log.recovery_point());
        }
        let count = model.records.len();
        for (start, bound, max_bytes) in asked {
            check(&log, &model, start.index(count) as i64, bound.index(model.batches.len() + 1), max_bytes)?;
        }
        let reader = log.reader();
        for (delta, bound) in times {
            let bound = bound.index(count + 1) as i64;
            let expected = model.records.iter().find(|(_, timestamp)| *timestamp >= NOW + delta);
            let expected = expected.filter(|(offset, _)| *offset < bound);
            let found = reader.offset_for_timestamp(NOW + delta, Offset(bound)).unwrap();
            prop_assert_eq!(found, expected.map(|(offset, timestamp)| (Offset(*offset), *timestamp, LeaderEpoch(3))));
        }
        let largest = model.records.iter().map(|(_, timestamp)| *timestamp).max().unwrap();
        let expected = model.records.iter().find(|(_, timestamp)| *timestamp == largest).unwrap();
        let found = reader.max_timestamp(Offset(count as i64)).unwrap().unwrap();
        prop_assert_eq!((found.0.0, found.1), *expected);
    }
}

#[test]
fn offsets_outside_the_log_are_rejected() {
    let disk = disk(1);
    let mut log = open(&disk);
    fill(&mut log, 2);

    let reader = log.reader();
    assert_eq!(
        reader
            .read(Offset(6), 100, Offset(6), true, Waiting::ForDisk)
            .unwrap()
            .size_bytes,
        0,
        "reading at the end is valid"
    );

    for offset in [-1, 7] {
        let error = reader
            .read(Offset(offset), 100, Offset(6), true, Waiting::ForDisk)
            .unwrap_err();
        assert!(matches!(
            error,
            ReadError::OutOfRange {
                log_end_offset: Offset(6),
                ..
            }
        ));
    }
}

#[test]
fn concurrent_readers_see_consistent_data() {
    let disk = disk(1);
    let mut log = open(&disk);
    let reader = log.reader();
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..3)
            .map(|_| {
                scope.spawn(|| {
                    let mut next = 0;
                    while next < 3000 {
                        let end = reader.log_end_offset();
                        if end.0 == next {
                            std::thread::yield_now();
                            continue;
                        }

                        let slice = reader
                            .read(Offset(next), 2000, end, true, Waiting::ForDisk)
                            .unwrap();
                        for batch in batches_of(bytes_of(&slice)) {
                            for record in records(&batch).unwrap() {
                                assert_eq!(record.offset, next);
                                next += 1;
                                assert!(next <= end.0, "nothing beyond the bound");
                            }
                        }
                    }
                })
            })
            .collect();

        fill(&mut log, 1000);
        readers
            .into_iter()
            .for_each(|reader| reader.join().unwrap());
    });
}

#[test]
fn max_timestamp_may_be_before_the_log_start() {
    let disk = disk(1);
    let mut log = open(&disk);
    for (tag, timestamp) in [9, 5, 7].into_iter().enumerate() {
        let sent = Sent {
            timestamps: vec![NOW + timestamp],
            ..Sent::plain(1, 10)
        };
        append(&mut log, &sent, u8::try_from(tag).unwrap().into()).unwrap();
    }

    log.raise_log_start_offset(Offset(1)).unwrap();

    let found = |largest: Option<(Offset, i64, LeaderEpoch)>| {
        largest.map(|(offset, timestamp, _)| (offset.0, timestamp - NOW))
    };
    let reader = log.reader();
    assert_eq!(
        found(reader.max_timestamp(Offset(3)).unwrap()),
        Some((0, 9)),
        "as in Kafka"
    );
    assert_eq!(
        found(reader.offset_for_timestamp(NOW + 6, Offset(3)).unwrap()),
        Some((2, 7))
    );
    assert_eq!(
        found(reader.offset_for_timestamp(NOW + 8, Offset(3)).unwrap()),
        None
    );
}

#[test]
fn unreadable_segment_is_named_and_the_others_stay_readable() {
    type Damage<'a> = &'a dyn Fn(&SimulatedDisk, &Path);

    let damages: [(Fault, Damage<'_>); 4] = [
        (Fault::File, &|disk, path| disk.remove_file(path).unwrap()),
        (Fault::File, &|disk, path| {
            disk.open(path, OpenMode::ReadWrite)
                .unwrap()
                .set_size(100)
                .unwrap()
        }),
        (Fault::File, &|disk, path| {
            disk.replace_file(path, &[0; 4000]).unwrap()
        }),
        (Fault::Disk, &|disk, path| disk.break_file(path)),
    ];

    for (number, (fault, damage)) in damages.into_iter().enumerate() {
        let disk = disk(1);
        let mut log = open(&disk);
        fill(&mut log, 40);

        let reader = log.reader();
        let file = path("00000000000000000036.log");
        damage(&disk, &file);

        let end = reader.log_end_offset();
        let read = |offset| reader.read(Offset(offset), 1000, end, true, Waiting::ForDisk);

        let check = |error: ReadError| {
            let ReadError::Storage { path, source } = &error else {
                panic!("damage {number}: {error}")
            };

            assert_eq!(
                (path, Fault::of(source)),
                (&file, fault),
                "damage {number}: {error}"
            );

            let code = if fault == Fault::File {
                ErrorCode::CorruptMessage
            } else {
                ErrorCode::KafkaStorageError
            };
            assert_eq!(error.error_code(), code);
        };

        check(read(40).unwrap_err());

        for offset in [0, 35, 72, 119] {
            assert!(
                read(offset).unwrap().size_bytes > 0,
                "damage {number}: offset {offset}"
            );
        }

        log.raise_log_start_offset(Offset(36)).unwrap();
        check(reader.offset_for_timestamp(NOW, end).unwrap_err());
        log.raise_log_start_offset(Offset(72)).unwrap();
        log.delete_old_segments(end, NOW).unwrap();
        assert_eq!(all_records(&log).len(), 48, "damage {number}");
    }
}

//! Tests of listing batches, from the positions in memory and from the files.

use std::io::IoSlice;

use dohle_log::{BatchQuery, ReadError, Waiting};
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{Disk, OpenMode};

use crate::support::{batches_of, bytes_of, disk, fill, open, path};

#[test]
fn listing_ends_with_the_first_of_its_limits() {
    let mut log = open(&disk(1));
    fill(&mut log, 20);

    let reader = log.reader();
    let end = reader.log_end_offset();

    // The first segment is sealed. The last one has the positions of its batches in memory.
    for first in [0, end.0 - 12] {
        let all = BatchQuery {
            offset: Offset(first + 1),
            count: 9,
            upper_bound: end,
            max_bytes: usize::MAX,
            at_least_one_batch: true,
            marks_aborted: false,
        };

        let batch_bytes = reader.list_batches(&all, Waiting::ForDisk).unwrap().1[0].size_bytes;
        for (query, count) in [
            (all, 4),
            (BatchQuery { count: 8, ..all }, 3),
            (BatchQuery { count: 1, ..all }, 1),
            (
                BatchQuery {
                    upper_bound: Offset(first + 6),
                    ..all
                },
                2,
            ),
            (
                BatchQuery {
                    max_bytes: 3 * batch_bytes - 1,
                    ..all
                },
                2,
            ),
            (
                BatchQuery {
                    max_bytes: 1,
                    ..all
                },
                1,
            ),
            (
                BatchQuery {
                    max_bytes: 1,
                    at_least_one_batch: false,
                    ..all
                },
                0,
            ),
        ] {
            let (slice, listed) = reader.list_batches(&query, Waiting::ForDisk).unwrap();
            let expected: Vec<_> = (0..count).map(|number| first + 3 * number).collect();
            assert_eq!(
                listed
                    .iter()
                    .map(|batch| batch.base_offset.0)
                    .collect::<Vec<_>>(),
                expected,
                "{query:?}"
            );

            let stored = batches_of(bytes_of(&slice));
            let stored: Vec<_> = stored
                .iter()
                .map(|batch| BatchHeader::decode(batch).unwrap().base_offset)
                .collect();
            assert_eq!(
                (stored, slice.size_bytes),
                (expected, listed.len() * batch_bytes),
                "{query:?}"
            );
        }
    }
}

#[test]
fn batch_with_a_lowered_offset_is_not_listed() {
    // The second segment is sealed. The last one has the positions of its batches in memory.
    for (segment, base_offset) in [(36, 51), (72, 87)] {
        let disk = disk(1);
        let mut log = open(&disk);
        fill(&mut log, 30);

        let query = BatchQuery {
            offset: Offset(base_offset),
            count: 1,
            upper_bound: Offset(90),
            max_bytes: usize::MAX,
            at_least_one_batch: true,
            marks_aborted: false,
        };
        let list = || log.reader().list_batches(&query, Waiting::ForDisk);
        let (_, listed) = list().unwrap();

        let lowered = (base_offset - 1).to_be_bytes();
        let file = path(&format!("{segment:020}.log"));
        let file = disk.open(&file, OpenMode::ReadWrite).unwrap();
        file.write_vectored_at(&[IoSlice::new(&lowered)], listed[0].position)
            .unwrap();

        assert!(
            matches!(list(), Err(ReadError::Storage { .. })),
            "{base_offset}"
        );
    }
}

//! Builds record batches of dead letters, with Kafka's headers.

use bytes::Bytes;
use dohle_model::{Offset, PartitionIndex, TopicName, TopicPartition};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, Record, records, records_within};
use dohle_share_partitions::{DeadLetterCause, DeadLetterRange};

use super::BATCH_BYTES_MAX;

/// An upper bound for the bytes that a letter takes beside its key, its value and the texts of its headers: lengths and
/// deltas.
const LETTER_OVERHEAD_BYTES_MAX: usize = 40;

/// Batches of the source partition, from which letters copy keys and values.
#[derive(Clone, Debug, Default)]
pub(super) struct Originals {
    /// The batches. The last one may be incomplete.
    pub(super) batches: Bytes,
    /// The start of the log. The first batch may contain records below this offset, which are deleted and must not
    /// appear again.
    pub(super) log_start_offset: Offset,
    /// With limited memory, the records of a batch that takes more bytes when it is unpacked count as unreadable.
    pub(super) unpacked_bytes_max: Option<usize>,
    /// Whether letters copy from the batches. Otherwise they only show which offsets have no record.
    pub(super) are_copied: bool,
}

/// The first letters of some ranges.
#[derive(Clone, Debug)]
pub(super) struct LetterBatch {
    /// The encoded batch. It is empty if all offsets are omitted.
    pub(super) bytes: Bytes,
    /// The last source offset that the batch covers.
    pub(super) last_offset: Offset,
    /// The number of letters that should contain their record, and have only headers.
    pub(super) uncopied: usize,
    /// The number of offsets that need no letter.
    pub(super) omitted: u64,
}

/// Builds an uncompressed batch with a letter for the first offset of `ranges`, and for as many more as fit into
/// `size_bytes_max`.
///
/// With `originals`, the batch ends where they do, and letters may contain the keys and values of their records. A
/// letter has only headers if its record is missing, or too large for any batch. An offset that compaction has emptied
/// gets no letter for its deliveries: some clients never acknowledge it.
pub(super) fn build(
    source: &TopicPartition,
    group_id: &str,
    ranges: &[DeadLetterRange],
    originals: Option<Originals>,
    size_bytes_max: usize,
    now_ms: i64,
) -> LetterBatch {
    let offsets = ranges
        .iter()
        .flat_map(|range| (range.first_offset.0..=range.last_offset.0).map(move |at| (at, range)));
    let mut offsets = offsets.peekable();
    let batch = BatchBuilder::default();
    let mut letters = Letters {
        source,
        group_id,
        batch,
        size_bytes_max,
        now_ms,
        last_offset: -1,
        uncopied: 0,
    };

    let Originals {
        mut batches,
        log_start_offset,
        unpacked_bytes_max,
        are_copied,
    } = originals.unwrap_or_default();

    let unpack = |batch: &Bytes| {
        unpacked_bytes_max.map_or_else(|| records(batch), |max| records_within(batch, max))
    };
    let mut omitted = 0;

    // Only one of the originals is decompressed at a time, and only if a letter needs it.
    'batches: while let Ok(Some(header)) = BatchHeader::decode_complete(&batches) {
        let batch = batches.split_to(header.size_bytes());
        let mut decoded = None;
        while let Some((offset, range)) =
            offsets.next_if(|(offset, _)| *offset <= header.last_offset())
        {
            let decoded = decoded.get_or_insert_with(|| unpack(&batch).ok());
            let known = if offset >= log_start_offset.0 {
                decoded.as_deref()
            } else {
                None
            };
            let original = match known {
                Some(records) if !header.is_control() => {
                    let index = records.binary_search_by_key(&offset, |record| record.offset);
                    index.ok().map(|index| &records[index])
                }
                _ => None,
            };
            let copied = if are_copied { original } else { None };

            if known.is_some()
                && original.is_none()
                && range.cause == DeadLetterCause::DeliveryCountExceeded
            {
                letters.last_offset = offset;
                omitted += 1;
            } else if !letters.add(offset, range, copied) {
                break 'batches;
            }
        }
    }

    if letters.batch.count() == 0 && omitted == 0 {
        // The originals cover none of the offsets, so the letters have only headers.
        for (offset, range) in offsets {
            if !letters.add(offset, range, None) {
                break;
            }
        }
    }

    LetterBatch {
        bytes: if letters.batch.count() == 0 {
            Bytes::new()
        } else {
            letters.batch.build()
        },
        last_offset: Offset(letters.last_offset),
        uncopied: if are_copied { letters.uncopied } else { 0 },
        omitted,
    }
}

/// The size that a batch can have whose only letter has no key and no value.
pub(super) fn size_without_record(topic: TopicName, group_id: &str) -> usize {
    let source = TopicPartition {
        topic,
        partition: PartitionIndex(i32::MAX),
    };
    let last = Offset(i64::MAX - 1);
    let cause = DeadLetterCause::DeliveryCountExceeded;
    let range = DeadLetterRange {
        first_offset: last,
        last_offset: last,
        delivery_count: i16::MAX,
        cause,
    };

    build(&source, group_id, &[range], None, usize::MAX, 0)
        .bytes
        .len()
}

/// A batch under construction.
struct Letters<'a> {
    source: &'a TopicPartition,
    group_id: &'a str,
    batch: BatchBuilder,
    size_bytes_max: usize,
    now_ms: i64,
    last_offset: i64,
    uncopied: usize,
}

impl Letters<'_> {
    fn headers(&self, offset: i64, range: &DeadLetterRange) -> [(&'static str, String); 6] {
        let message = match range.cause {
            DeadLetterCause::Rejected => "Offset rejected by client.",
            DeadLetterCause::DeliveryCountExceeded => {
                "Offset delivery count exceeded the threshold."
            }
        };

        [
            ("__dlq.errors.topic", self.source.topic.to_string()),
            ("__dlq.errors.partition", self.source.partition.to_string()),
            ("__dlq.errors.offset", offset.to_string()),
            ("__dlq.errors.group", self.group_id.to_owned()),
            (
                "__dlq.errors.delivery.count",
                range.delivery_count.to_string(),
            ),
            ("__dlq.errors.message", message.to_owned()),
        ]
    }

    /// Adds the letter for an offset of `range`. Returns `false` if it has to wait for the next batch, which the first
    /// one never does.
    fn add(&mut self, offset: i64, range: &DeadLetterRange, original: Option<&Record>) -> bool {
        let headers = self.headers(offset, range);
        let header_bytes: usize = headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        let size_bytes = |original: Option<&Record>| {
            let content = original
                .into_iter()
                .flat_map(|record| record.key.iter().chain(&record.value));
            LETTER_OVERHEAD_BYTES_MAX + header_bytes + content.map(Bytes::len).sum::<usize>()
        };

        // A record that is too large for any batch is not copied.
        let fits = BatchHeader::SIZE_BYTES + size_bytes(original) <= self.size_bytes_max;
        let original = if fits { original } else { None };

        let limit = self.size_bytes_max.min(BATCH_BYTES_MAX);
        if self.batch.count() > 0 && self.batch.size_bytes() + size_bytes(original) > limit {
            return false;
        }

        let (key, value) = original.map_or((None, None), |record| {
            (record.key.as_deref(), record.value.as_deref())
        });
        let headers = headers
            .each_ref()
            .map(|(name, value)| (*name, Some(value.as_bytes())));
        self.batch.record(self.now_ms, key, value, &headers);
        self.uncopied += usize::from(original.is_none());
        self.last_offset = offset;

        true
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::PartitionIndex;
    use dohle_protocol::compression::Compression;

    use super::*;

    const NOW_MS: i64 = 5000;

    /// The letters for rejected records from the first to the last offset of each pair. The log starts at offset 10.
    fn letters(
        offsets: &[(i64, i64)],
        batches: Option<Bytes>,
        size_bytes_max: usize,
    ) -> LetterBatch {
        let source = TopicPartition {
            topic: "jobs".into(),
            partition: PartitionIndex(2),
        };
        let range = |(first, last): &(i64, i64)| DeadLetterRange {
            first_offset: Offset(*first),
            last_offset: Offset(*last),
            delivery_count: 3,
            cause: DeadLetterCause::Rejected,
        };

        let ranges: Vec<_> = offsets.iter().map(range).collect();
        let originals = batches.map(|batches| Originals {
            batches,
            log_start_offset: Offset(10),
            unpacked_bytes_max: Some(10_000),
            are_copied: true,
        });

        build(
            &source,
            "workers",
            &ranges,
            originals,
            size_bytes_max,
            NOW_MS,
        )
    }

    /// A compressed batch whose records have these values, and a header of their own.
    fn originals(base_offset: i64, values: &[&str]) -> Bytes {
        let mut batch = BatchBuilder::new(Compression::Gzip);
        for value in values {
            batch.record(1, Some(b"key"), Some(value.as_bytes()), &[("own", None)]);
        }

        [&base_offset.to_be_bytes(), &batch.build()[8..]]
            .concat()
            .into()
    }

    /// The values of the letters, with `-` for none.
    fn values(batch: &LetterBatch) -> String {
        let values = records(&batch.bytes)
            .unwrap()
            .into_iter()
            .map(|record| record.value.unwrap_or("-".into()));
        String::from_utf8(values.flatten().collect()).unwrap()
    }

    #[test]
    fn letter_has_kafkas_headers_and_none_of_the_original_ones() {
        let headers = [
            ("topic", "jobs"),
            ("partition", "2"),
            ("offset", "11"),
            ("group", "workers"),
            ("delivery.count", "3"),
            ("message", "Offset rejected by client."),
        ];

        let headers = headers
            .map(|(name, value)| (format!("__dlq.errors.{name}"), Some(Bytes::from(value))))
            .to_vec();
        let plain = Record {
            offset: 0,
            timestamp: NOW_MS,
            key: None,
            value: None,
            headers,
        };

        assert_eq!(
            records(&letters(&[(11, 11)], None, 1000).bytes).unwrap(),
            std::slice::from_ref(&plain)
        );

        let copied = letters(&[(11, 11)], Some(originals(10, &["a", "b", "c"])), 1000);
        assert_eq!(
            records(&copied.bytes).unwrap(),
            [Record {
                key: Some("key".into()),
                value: Some("b".into()),
                ..plain
            }]
        );
    }

    #[test]
    fn ranges_are_split_into_batches_that_the_topic_accepts() {
        for size_bytes_max in [300, 301, 700, 5000] {
            let mut next = 0;
            let mut count = 0;
            while next < 100 {
                let batch = letters(&[(next, 99)], None, size_bytes_max);
                assert!(
                    batch.bytes.len() <= size_bytes_max && batch.uncopied == 0,
                    "{batch:?}"
                );

                next = batch.last_offset.0 + 1;
                count += values(&batch).len();
            }

            assert_eq!((next, count), (100, 100));
        }
    }

    #[test]
    fn ranges_share_a_batch_that_ends_where_the_complete_originals_end() {
        let read = [
            &originals(10, &["a", "b", "c"])[..],
            &originals(13, &["d", "e"]),
            &originals(15, &["f"])[..70],
        ]
        .concat();

        let batch = letters(&[(10, 10), (12, 12), (14, 15)], Some(read.into()), 5000);
        assert_eq!(
            (values(&batch).as_str(), batch.last_offset),
            ("ace", Offset(14))
        );
    }

    #[test]
    fn offset_that_compaction_has_emptied_gets_no_letter_for_its_deliveries() {
        let source = TopicPartition {
            topic: "jobs".into(),
            partition: PartitionIndex(2),
        };
        let letters = |last, cause| {
            let range = DeadLetterRange {
                first_offset: Offset(10),
                last_offset: Offset(last),
                delivery_count: 5,
                cause,
            };

            let originals = Originals {
                batches: originals(12, &["a"]),
                ..Originals::default()
            };
            build(&source, "workers", &[range], Some(originals), 5000, NOW_MS)
        };

        let batch = letters(12, DeadLetterCause::DeliveryCountExceeded);
        assert_eq!(
            (values(&batch).as_str(), batch.omitted, batch.last_offset),
            ("-", 2, Offset(12))
        );

        let batch = letters(11, DeadLetterCause::DeliveryCountExceeded);
        assert_eq!(
            (batch.bytes.len(), batch.omitted, batch.last_offset),
            (0, 2, Offset(11))
        );
        assert_eq!(
            values(&letters(11, DeadLetterCause::Rejected)),
            "--",
            "a member has seen these records"
        );
    }

    #[test]
    fn deleted_oversized_and_unreadable_records_yield_only_headers() {
        let batch = letters(
            &[(8, 11)],
            Some(originals(9, &["deleted", &"x".repeat(1900), "b"])),
            2000,
        );
        assert_eq!((values(&batch).as_str(), batch.uncopied), ("---b", 3));

        let expanding = letters(
            &[(10, 11)],
            Some(originals(10, &["a", &"x".repeat(10_000)])),
            50_000,
        );
        assert_eq!((values(&expanding).as_str(), expanding.uncopied), ("--", 2));

        let unreadable = letters(&[(10, 11)], Some(Bytes::new()), 2000);
        assert_eq!(
            (values(&unreadable).as_str(), unreadable.uncopied),
            ("--", 2)
        );
    }
}

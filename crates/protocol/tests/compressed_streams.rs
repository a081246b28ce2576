//! Which compressed streams a produced batch may hold.
//!
//! `compressed_streams.tsv` has a small stream for each peculiarity of the four formats. `kafka` is what Apache Kafka
//! 4.3.1 answers to a batch with that stream, and `records` is the record count in the header of the batch.
//! `unreadable_for` names the clients whose consumers fail on a batch that Kafka accepts (Java 4.3.1, librdkafka
//! 2.16.2).

use bytes::Bytes;
use dohle_model::{PartitionIndex, TopicName, TopicPartition};
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::validation::{ValidationRules, validate, validate_small};

const STREAMS: &str = include_str!("compressed_streams.tsv");
const NOW: i64 = 1_800_000_000_000;
const PLAIN_BYTES: usize = 16;

/// A batch that holds `stream` instead of compressed records.
fn batch(codec: Compression, records: i32, stream: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    (0..records).for_each(|_| builder.record(NOW, None, None, &[]));

    let mut batch = builder.build()[..BatchHeader::SIZE_BYTES].to_vec();
    batch.extend_from_slice(stream);

    let length =
        i32::try_from(batch.len() - BatchHeader::LENGTH_OVERHEAD_BYTES).expect("streams are small");
    batch[8..12].copy_from_slice(&length.to_be_bytes());

    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

fn error_of(batch: &Bytes) -> Option<ErrorCode> {
    let rules = ValidationRules {
        topic_partition: TopicPartition {
            topic: TopicName::from("t"),
            partition: PartitionIndex(0),
        },
        max_message_bytes: 1 << 20,
        max_decompressed_message_bytes: usize::MAX,
        segment_bytes: 1 << 20,
        log_append_time: false,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        compacted: false,
        target_compression: None,
        produce_version: 13,
    };

    let error = validate(batch.clone(), &rules, NOW)
        .err()
        .map(|error| error.code);

    // The records of most streams take exactly this many bytes, which must not hide what follows them.
    if let Some(small) = validate_small(batch, &rules, NOW, PLAIN_BYTES) {
        assert_eq!(small.err().map(|error| error.code), error);
    }

    error
}

#[test]
fn batches_are_refused_exactly_if_kafka_refuses_them() {
    let mut wrong = Vec::new();
    for line in STREAMS.lines().skip(1) {
        let fields: Vec<&str> = line.split('\t').collect();
        let [codec, kafka, _unreadable_for, records, what, hex] = fields[..] else {
            panic!("not six fields: {line}")
        };

        let codec = match codec {
            "gzip" => Compression::Gzip,
            "snappy" => Compression::Snappy,
            "lz4" => Compression::Lz4,
            "zstd" => Compression::Zstd,
            other => panic!("{other} is not a codec"),
        };

        let stream: Vec<u8> = (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect();
        let error = error_of(&batch(codec, records.parse().unwrap(), &stream));

        let expected = match kafka {
            "accepted" => None,
            "INVALID_RECORD" => Some(ErrorCode::InvalidRecord),
            "UNKNOWN_SERVER_ERROR" => Some(ErrorCode::UnknownServerError),
            _ => panic!("{kafka} is not an answer"),
        };

        if error != expected {
            wrong.push(format!("{codec:?}, {what}: {error:?}, not {expected:?}"));
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

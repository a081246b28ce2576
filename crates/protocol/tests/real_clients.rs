//! Record batches recorded from real clients: the Java client 4.3 and librdkafka, with every codec. Also a request that
//! Kafka's schema forbids, but that librdkafka sends.

use bytes::Bytes;
use dohle_model::{PartitionIndex, TopicName, TopicPartition};
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::PushTelemetryRequest;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right, recompress, records};
use dohle_protocol::validation::{ValidationRules, validate};
use dohle_protocol::wire::{Message as _, Reader};

const NOW: i64 = 1_800_000_000_000;

macro_rules! batches {
    ($($client:literal)*) => {
        [$(
            ($client, Compression::None, include_bytes!(concat!("batches/", $client, "-none.batch")) as &[u8]),
            ($client, Compression::Gzip, include_bytes!(concat!("batches/", $client, "-gzip.batch"))),
            ($client, Compression::Snappy, include_bytes!(concat!("batches/", $client, "-snappy.batch"))),
            ($client, Compression::Lz4, include_bytes!(concat!("batches/", $client, "-lz4.batch"))),
            ($client, Compression::Zstd, include_bytes!(concat!("batches/", $client, "-zstd.batch"))),
        )*]
    };
}

const BATCHES: [(&str, Compression, &[u8]); 10] = batches!("java" "rdkafka");

fn rules() -> ValidationRules {
    ValidationRules {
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
    }
}

#[test]
fn batches_are_accepted_without_copying() {
    for (client, codec, bytes) in BATCHES {
        let bytes = Bytes::from_static(bytes);
        let validated = validate(bytes.clone(), &rules(), NOW).unwrap();
        assert_eq!(
            validated.bytes.as_ptr(),
            bytes.as_ptr(),
            "{client} {codec:?}: the batch was copied"
        );
        assert_eq!(validated.header.compression(), Ok(codec));
        assert_eq!(validated.header.record_count, 40);
    }
}

#[test]
fn records_are_decoded() {
    for (client, codec, bytes) in BATCHES {
        let records = records(&Bytes::from_static(bytes)).unwrap();
        assert_eq!(records.len(), 40, "{client} {codec:?}");

        for (n, record) in records.iter().enumerate() {
            assert_eq!(record.offset, n as i64);

            let key = format!("key-{}", n % 7);
            let value = format!("some text that repeats, number {n}");
            let headers: Vec<_> = record
                .headers
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_deref()))
                .collect();

            if client == "java" {
                assert_eq!(record.key.as_deref(), Some(key.as_bytes()));
                assert_eq!(record.value.as_deref(), Some(value.as_bytes()));

                let number = n.to_string();
                assert_eq!(
                    headers,
                    [("trace", Some(&b"abc"[..])), ("n", Some(number.as_bytes()))]
                );
            } else {
                assert_eq!(
                    record.key.as_deref(),
                    (n % 5 != 0).then_some(key.as_bytes())
                );
                assert_eq!(
                    record.value.as_deref(),
                    (n % 9 != 0).then_some(value.as_bytes())
                );

                let expected = if n % 3 == 0 {
                    vec![("trace", Some(&b"abc"[..])), ("empty", None)]
                } else {
                    vec![]
                };
                assert_eq!(headers, expected);
                assert_eq!(
                    record.timestamp,
                    1_700_000_000_000 + n as i64 * 3 - n as i64 % 4
                );
            }
        }
    }
}

#[test]
fn batches_can_be_rebuilt_with_every_codec() {
    for (client, codec, bytes) in BATCHES {
        let original = records(&Bytes::from_static(bytes)).unwrap();
        for code in 0..5 {
            let target = Compression::from_code(code).unwrap();
            let rebuilt = recompress(bytes, target, None, 1 << 20).unwrap();
            assert!(crc_is_right(&rebuilt));
            assert_eq!(
                records(&rebuilt).unwrap(),
                original,
                "{client} {codec:?} as {target:?}"
            );
            assert!(validate(rebuilt, &rules(), NOW).is_ok());
        }
    }
}

/// Changes each byte, and truncates the batch at each length, with a corrected CRC. Damage must not cause a panic, and
/// a truncated batch must be refused.
#[test]
fn damage_with_a_correct_crc_is_harmless() {
    for (client, codec, bytes) in BATCHES {
        let with_crc = |mut bytes: Vec<u8>| -> Bytes {
            let crc = crc32c::crc32c(&bytes[21..]);
            bytes[17..21].copy_from_slice(&crc.to_be_bytes());
            bytes.into()
        };

        for position in 8..bytes.len() {
            for flip in [0x01, 0x80, 0xff] {
                let mut damaged = bytes.to_vec();
                damaged[position] ^= flip;

                let damaged = with_crc(damaged);
                let _ = records(&damaged);

                if let Ok(validated) = validate(damaged, &rules(), NOW) {
                    assert_eq!(
                        validated.header.record_count, 40,
                        "{client} {codec:?} byte {position}"
                    );
                    assert_eq!(records(&validated.bytes).unwrap().len(), 40);
                }
            }
        }

        for length in BatchHeader::SIZE_BYTES..bytes.len() {
            let mut cut = bytes[..length].to_vec();
            let batch_length = i32::try_from(length - BatchHeader::LENGTH_OVERHEAD_BYTES).unwrap();
            cut[8..12].copy_from_slice(&batch_length.to_be_bytes());

            let cut = with_crc(cut);
            assert!(
                validate(cut, &rules(), NOW).is_err(),
                "{client} {codec:?} {length}"
            );
        }
    }
}

#[test]
fn push_with_null_for_its_metrics_is_an_empty_one() {
    // The instance, the subscription, two bytes for the flag and the codec, null, and no tagged fields.
    let bytes = Bytes::from(vec![0; 16 + 4 + 2 + 1 + 1]);
    assert_eq!(
        PushTelemetryRequest::decode(&mut Reader::new(&bytes), 0).unwrap(),
        PushTelemetryRequest::default()
    );
}

//! The responses of Apache Kafka's controllers to a broker that observes their metadata log: the broker's metadata only
//! ever moves forward, and can be written to a snapshot and read again.

use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::{Image, features};
use dohle_model::Uuid;
use dohle_protocol::messages::{
    FetchResponse, FetchSnapshotResponse, fetch_response, fetch_snapshot_response,
};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::records::control::SnapshotFooterRecord;
use dohle_protocol::records::metadata::{
    BeginTransactionRecord, ClearElrRecord, ConfigRecord, EndTransactionRecord, FeatureLevelRecord,
    MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Writer};
use dohle_quorum::{ControllerResponse, KafkaObserver, Observation};

/// The first byte of a part of the input. A part is a whole response, or one record of the next committed batch:
/// mutations would hardly get past a checksum.
const RESPONSE: u8 = 0;
const RECORD: u8 = 1;
const FETCH_VERSION: i16 = 17;
const FETCH_SNAPSHOT_VERSION: i16 = 1;

/// Runs the target. Each part of the input has its kind, two bytes of length, and its contents.
pub fn run(data: &[u8]) {
    follow(data);
}

/// Returns the last metadata.
fn follow(mut data: &[u8]) -> Arc<Image> {
    let mut image = Arc::<Image>::default();
    let mut observer = KafkaObserver::new("cluster", Arc::clone(&image), -1);
    let mut end_offset = 0;
    while let Some(([kind, high, low], rest)) = data.split_first_chunk() {
        let part;
        (part, data) = rest.split_at(rest.len().min(u16::from_be_bytes([*high, *low]).into()));

        let body = if kind % 2 == RESPONSE {
            Bytes::copy_from_slice(part)
        } else {
            end_offset = end_offset.max(image.metadata_offset() + 1);

            let records = Some(batch(end_offset, None, part));
            end_offset = end_offset.saturating_add(1);
            fetched(fetch_response::PartitionData {
                high_watermark: end_offset,
                records,
                ..Default::default()
            })
        };

        let version = if observer.question().api_key == ApiKey::Fetch {
            FETCH_VERSION
        } else {
            FETCH_SNAPSHOT_VERSION
        };

        match observer.on_response(&ControllerResponse {
            body,
            version,
            metadata_offset: None,
            is_repeated: false,
        }) {
            Ok(Observation::Followed(Some((change, end)))) => {
                assert!(
                    Arc::ptr_eq(&change.from, &image)
                        && change.to.metadata_offset() > image.metadata_offset()
                );
                assert_eq!(end.offset, change.to.metadata_offset());

                image = change.to;
            }
            Ok(_) => {}
            Err(_) => break,
        }
    }

    Image::from_records(0, &image.to_records()).expect("a snapshot of the metadata can be read");
    image
}

fn encode(message: &impl Message, version: i16) -> Bytes {
    let mut writer = Writer::new();
    message.encode(&mut writer, version);
    writer.into_bytes()
}

fn fetched(partition: fetch_response::PartitionData) -> Bytes {
    let topic = fetch_response::FetchableTopicResponse {
        partitions: vec![partition],
        ..Default::default()
    };

    encode(
        &FetchResponse {
            responses: vec![topic],
            ..Default::default()
        },
        FETCH_VERSION,
    )
}

/// A batch of epoch 1 with one record, which is a control record if it has a key.
fn batch(offset: i64, key: Option<&[u8]>, value: &[u8]) -> Bytes {
    let mut batch = if key.is_some() {
        BatchBuilder::default().control()
    } else {
        BatchBuilder::default()
    };
    batch.record(0, key, Some(value), &[]);

    let batch = batch.build();
    let prefix = BatchHeader::decode(&batch)
        .expect("it was just built")
        .patched_prefix(offset, 1);

    [&prefix[..], &batch[BatchHeader::PREFIX_BYTES..]]
        .concat()
        .into()
}

fn frame(record: &MetadataRecord) -> Bytes {
    let mut writer = Writer::new();
    record.encode_frame(&mut writer);
    writer.into_bytes()
}

fn part(kind: u8, contents: &[u8]) -> Vec<u8> {
    let length = u16::try_from(contents.len()).expect("a seed is short");
    [&[kind][..], &length.to_be_bytes(), contents].concat()
}

/// The responses that deliver a snapshot with one record, which ends at offset 5.
fn snapshot_with(record: &MetadataRecord) -> Vec<u8> {
    let snapshot_id = fetch_response::SnapshotId {
        end_offset: 5,
        epoch: 1,
    };
    let footer = encode(&SnapshotFooterRecord { version: 0 }, 0);
    let key = [[0, 0], SnapshotFooterRecord::TYPE.to_be_bytes()].concat();
    let bytes = [
        batch(0, None, &frame(record)),
        batch(1, Some(&key), &footer),
    ]
    .concat();
    let partition = fetch_snapshot_response::PartitionSnapshot {
        snapshot_id: fetch_snapshot_response::SnapshotId {
            end_offset: 5,
            epoch: 1,
        },
        size: i64::try_from(bytes.len()).expect("a seed is short"),
        unaligned_records: bytes.into(),
        ..Default::default()
    };

    let topic = fetch_snapshot_response::TopicSnapshot {
        partitions: vec![partition],
        ..Default::default()
    };
    let responses = [
        fetched(fetch_response::PartitionData {
            snapshot_id,
            ..Default::default()
        }),
        encode(
            &FetchSnapshotResponse {
                topics: vec![topic],
                ..Default::default()
            },
            FETCH_SNAPSHOT_VERSION,
        ),
        fetched(fetch_response::PartitionData {
            high_watermark: 5,
            ..Default::default()
        }),
    ];

    responses
        .iter()
        .flat_map(|response| part(RESPONSE, response))
        .collect()
}

/// A log that is read from its start, and one that is read from a snapshot.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let current_leader = fetch_response::LeaderIdAndEpoch {
        leader_id: 1,
        leader_epoch: 1,
    };
    let error_code = ErrorCode::FencedLeaderEpoch.code();
    let fenced = fetched(fetch_response::PartitionData {
        error_code,
        current_leader,
        ..Default::default()
    });

    let level = FeatureLevelRecord {
        name: features::METADATA_VERSION.to_owned(),
        feature_level: 21,
    }
    .into();
    let topic_id = Uuid([3; 16]);
    let name = "t".to_owned();

    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![1],
        last_known_elr: Some(vec![1]),
        ..Default::default()
    };

    let records: [MetadataRecord; 9] = [
        RegisterBrokerRecord {
            broker_id: 1,
            broker_epoch: 2,
            ..Default::default()
        }
        .into(),
        ConfigRecord {
            resource_type: 2,
            resource_name: name.clone(),
            name: name.clone(),
            value: Some(name.clone()),
        }
        .into(),
        BeginTransactionRecord::default().into(),
        TopicRecord {
            name: name.clone(),
            topic_id,
        }
        .into(),
        partition.clone().into(),
        EndTransactionRecord::default().into(),
        ClearElrRecord { topic_name: name }.into(),
        partition.into(),
        PartitionChangeRecord {
            partition_id: 0,
            topic_id,
            leader: 1,
            ..Default::default()
        }
        .into(),
    ];

    let log: Vec<u8> = records
        .iter()
        .flat_map(|record| part(RECORD, &frame(record)))
        .collect();
    let seeds = [part(RECORD, &frame(&level)), snapshot_with(&level)]
        .map(|start| [part(RESPONSE, &fenced), start, log.clone()].concat());
    assert!(
        seeds
            .iter()
            .all(|seed| follow(seed).partitions().count() == 1),
        "the seeds are read to their end"
    );

    seeds.into()
}

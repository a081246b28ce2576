//! The bytes of the records, and logs that only Kafka writes.

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_model::LeaderEpoch;
use dohle_protocol::Writer;
use dohle_protocol::record_batch::BatchBuilder;

use super::broker::{ACKNOWLEDGED, AVAILABLE, Broker, batch, key};
use crate::StateBatch;
use crate::batches::StateBatches;
use crate::records::{RecordValue, ShareRecord, ShareSnapshot, ShareUpdate};

/// The key of partition 3 after its type. This and the values below are what Kafka 4.3.1 encodes.
const KEY: &str = "0005 67726f7570 01010101010101010101010101010101 00000003";
const SNAPSHOT: &str = "0000 00000001 00000002 00000003 0000000000000004 0000000000000006 0000000000000007 \
                        02 0000000000000008 0000000000000009 02 0001 00 01 00 04 00000005";
const UPDATE: &str =
    "0000 00000001 00000003 0000000000000004 02 0000000000000008 0000000000000009 02 0001 00 00";

fn bytes(hex: &str) -> Bytes {
    let digits: Vec<u32> = hex.chars().filter_map(|digit| digit.to_digit(16)).collect();
    digits
        .chunks(2)
        .map(|pair| u8::try_from(pair[0] * 16 + pair[1]).unwrap())
        .collect()
}

fn encode(record: &ShareRecord) -> (Bytes, Option<Bytes>) {
    let mut key = Writer::new();
    let mut value = Writer::new();
    let has_value = record.encode(&mut key, &mut value);
    (key.into_bytes(), has_value.then(|| value.into_bytes()))
}

fn update(leader_epoch: i32, start_offset: i64, batch: StateBatch) -> RecordValue {
    RecordValue::Update(ShareUpdate {
        snapshot_epoch: 1,
        leader_epoch: LeaderEpoch(leader_epoch),
        start_offset,
        delivery_complete_count: -1,
        state_batches: StateBatches::combined(vec![batch], start_offset),
        offsets_epoch: None,
    })
}

#[test]
fn records_are_encoded_as_by_kafka() {
    let snapshot = ShareSnapshot {
        snapshot_epoch: 1,
        state_epoch: 2,
        leader_epoch: LeaderEpoch(3),
        start_offset: 4,
        delivery_complete_count: 5,
        create_timestamp_ms: 6,
        write_timestamp_ms: 7,
        state_batches: StateBatches::combined(vec![batch(8, 9, ACKNOWLEDGED, 1)], 4),
        offsets_epoch: None,
    };

    for (value, kind, expected) in [
        (RecordValue::Snapshot(snapshot), "0000", Some(SNAPSHOT)),
        (
            update(3, 4, batch(8, 9, ACKNOWLEDGED, 1)),
            "0001",
            Some(UPDATE),
        ),
        (RecordValue::Tombstone, "0000", None),
    ] {
        let record = ShareRecord { key: key(3), value };
        let key = bytes(&format!("{kind} {KEY}"));
        let value = expected.map(bytes);
        assert_eq!(encode(&record), (key.clone(), value.clone()));
        assert_eq!(ShareRecord::decode(&key, value.as_ref()), Ok(record));
    }
}

#[test]
fn records_of_a_newer_release_are_skipped_and_damaged_ones_are_not() {
    let decode = |kind: &str, value: &str| {
        ShareRecord::decode(&bytes(&format!("{kind} {KEY}")), Some(&bytes(value)))
    };
    assert_eq!(decode("0007", UPDATE), Err(ReplayError::UnknownType(7)));
    assert_eq!(decode("0001", "0009"), Err(ReplayError::UnknownType(9)));
    assert!(matches!(
        decode("0001", "0000 0000"),
        Err(ReplayError::Malformed(_))
    ));
}

#[tokio::test(start_paused = true)]
async fn updates_of_kafka_may_keep_or_lower_the_start_offset() {
    let mut broker = Broker::start(500).await;
    broker.initialize(key(0)).await;

    for (value, expected) in [
        (
            update(3, 10, batch(12, 13, AVAILABLE, 1)),
            (10, vec![batch(12, 13, AVAILABLE, 1)]),
        ),
        (
            update(-1, -1, batch(0, 11, AVAILABLE, 1)),
            (10, vec![batch(10, 13, AVAILABLE, 1)]),
        ),
        (
            update(3, 8, batch(0, 9, AVAILABLE, 1)),
            (8, vec![batch(8, 13, AVAILABLE, 1)]),
        ),
    ] {
        let (record_key, value) = encode(&ShareRecord { key: key(0), value });
        let mut records = BatchBuilder::default();
        records.record(0, Some(&record_key), value.as_deref(), &[]);
        broker.logs.append_now(0, &records.build());
        broker.take_over().await;

        assert_eq!(
            broker
                .coordinator
                .read_summary(key(0))
                .await
                .unwrap()
                .leader_epoch,
            LeaderEpoch(3)
        );

        let state = broker
            .coordinator
            .read(key(0), LeaderEpoch(3))
            .await
            .unwrap();
        assert_eq!((state.start_offset, state.state_batches), expected);
    }
}

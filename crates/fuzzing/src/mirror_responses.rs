//! The responses of a mirror's source: whatever it sends, only whole batches with rising offsets and earlier leader
//! epochs may reach the log, and only addresses that can be shown are noted.

use bytes::Bytes;
use dohle_mirroring::{AcceptableBatches, broker_addresses, inspect_batches};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use dohle_protocol::messages::metadata_response::MetadataResponseBroker;
use dohle_protocol::messages::{FetchResponse, MetadataResponse};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::{Message, Reader, Writer};

const BASE_EPOCH: i32 = 100;

/// Runs the target. The input has a version, the end offset of the mirror, and a response or bare records.
pub fn run(data: &[u8]) {
    let Some((&[version, end], body)) = data.split_first_chunk() else {
        return;
    };

    let body = Bytes::copy_from_slice(body);
    accept(&body, end.into());

    if let Ok(response) = FetchResponse::decode(&mut Reader::new(&body), version.into()) {
        let partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        partitions
            .flat_map(|partition| &partition.records)
            .for_each(|records| accept(records, end.into()));
    }

    if let Ok(response) = MetadataResponse::decode(&mut Reader::new(&body), version.into()) {
        for (host, _) in broker_addresses(&response).unwrap_or_default().values() {
            assert!(!host.is_empty() && !host.contains(char::is_control));
        }
    }
}

fn accept(records: &[u8], mut end: i64) {
    let AcceptableBatches {
        size_bytes,
        obstacle,
        ..
    } = inspect_batches(
        records,
        Offset(end),
        Offset(i64::MAX),
        LeaderEpoch(BASE_EPOCH),
    );

    let (mut accepted, rest) = records.split_at(size_bytes);
    // Later batches may be left to the next fetch, but the first one is taken or has an obstacle.
    let is_incomplete = matches!(BatchHeader::decode_complete(rest), Ok(None));
    assert!(
        size_bytes > 0 || obstacle.is_some() || is_incomplete,
        "the mirror would stand still without a reason"
    );

    let mut base_min = 0;
    while !accepted.is_empty() {
        let header = BatchHeader::decode(accepted).expect("accepted batches are whole");
        assert!(header.base_offset >= base_min && header.last_offset() >= end);
        assert!(header.partition_leader_epoch < BASE_EPOCH);

        end = header.last_offset() + 1;
        base_min = end;
        accepted = &accepted[header.size_bytes()..];
    }
}

fn batch(offset: i64, epoch: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.record(1, None, Some(b"value"), &[]);

    let bytes = builder.build();
    let header = BatchHeader::decode(&bytes).expect("a built batch is valid");
    [
        &header.patched_prefix(offset, epoch),
        &bytes[BatchHeader::PREFIX_BYTES..],
    ]
    .concat()
}

fn input(response: &impl Message, version: u8) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.raw(&[version, 5]);
    response.encode(&mut writer, version.into());
    writer.into_bytes().to_vec()
}

/// Responses of the oldest and the newest source, with a gap, a late epoch and an old message.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let brokers = vec![MetadataResponseBroker {
        node_id: 1,
        host: "localhost".to_owned(),
        port: 9092,
        rack: None,
    }];

    let metadata = MetadataResponse {
        brokers,
        ..Default::default()
    };
    let mut seeds = vec![input(&metadata, 8), input(&metadata, 13)];
    let old_message = [&20_i64.to_be_bytes()[..], &70_i32.to_be_bytes(), &[0; 70]].concat();
    for last in [batch(10, 2), batch(10, BASE_EPOCH), old_message] {
        let records = [batch(5, 1), batch(9, 2), last].concat();
        seeds.push([&[0, 5], &records[..]].concat());

        let partitions = vec![PartitionData {
            records: Some(records.into()),
            ..Default::default()
        }];
        let responses = vec![FetchableTopicResponse {
            partitions,
            ..Default::default()
        }];
        let response = FetchResponse {
            responses,
            ..Default::default()
        };
        seeds.extend([input(&response, 11), input(&response, 18)]);
    }

    seeds
}

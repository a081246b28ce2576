//! What Apache Kafka's brokers need from this one: answers to their requests, and batches that they can compact.

use std::time::Duration;

use dohle_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use dohle_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use dohle_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::Disk as _;
use tokio::time::sleep;

use crate::simulation::transactions::Versions;
use crate::simulation::{Client, simulate};
use crate::transactions::{TOPIC, begin};

pub(crate) const GROUP: &str = "group";

/// The group's offset in partition 0, once its coordinator is loaded and no transaction can change it.
pub(crate) async fn stable_offset(client: &mut Client) -> i64 {
    loop {
        if client.find_coordinator(GROUP).await.unwrap().is_ok()
            && let Ok(offset) = client.stable_offset(GROUP, TOPIC, 0).await.unwrap()
        {
            return offset;
        }

        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn markers_of_one_producer_get_one_result_with_all_partitions() {
    simulate(1, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 2, &[]).await.unwrap();

        let marker = |(producer_epoch, partition)| WritableTxnMarker {
            producer_id: 7,
            producer_epoch,
            topics: vec![WritableTxnMarkerTopic {
                name: TOPIC.to_owned(),
                partition_indexes: vec![partition],
            }],
            ..Default::default()
        };

        // The last one is left from an earlier transaction, and is refused.
        let request = WriteTxnMarkersRequest {
            markers: [(5, 0), (5, 2), (5, 1), (4, 0)].map(marker).into(),
        };
        let response: WriteTxnMarkersResponse = client
            .call(ApiKey::WriteTxnMarkers, 1, &request)
            .await
            .unwrap();
        let [result] = &response.markers[..] else {
            panic!("{response:?}")
        };

        let errors: Vec<_> = result.topics[0]
            .partitions
            .iter()
            .map(|it| (it.partition_index, it.error_code))
            .collect();
        assert_eq!(
            errors,
            [
                (0, 0),
                (1, 0),
                (2, ErrorCode::UnknownTopicOrPartition.code())
            ]
        );
    });
}

#[test]
fn transaction_gets_the_partitions_of_every_entry_of_a_topic() {
    simulate(1, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 2, &[]).await.unwrap();

        let mut producer = begin(&mut client, "id", Versions::LIBRDKAFKA).await;
        let topic = |partition| AddPartitionsToTxnTopic {
            name: TOPIC.to_owned(),
            partitions: vec![partition],
        };
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: "id".to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            topics: vec![topic(0), topic(1)],
            ..Default::default()
        };

        let request = AddPartitionsToTxnRequest {
            transactions: vec![transaction],
            ..Default::default()
        };
        let _: AddPartitionsToTxnResponse = client
            .call(ApiKey::AddPartitionsToTxn, 5, &request)
            .await
            .unwrap();

        for partition in 0..2 {
            assert_eq!(
                producer
                    .produce(&mut client, TOPIC, partition, &["v".to_owned()])
                    .await
                    .unwrap(),
                Ok(0)
            );
        }
    });
}

#[test]
fn offsets_in_transactions_have_the_sequence_0_and_are_never_taken_for_repetitions() {
    for versions in [Versions::LIBRDKAFKA, Versions::NEWEST] {
        simulate(1, |mut world| async move {
            world.configure("offsets.topic.num.partitions=1");

            let node = world.start().await;
            world.connect().create_topic(TOPIC, 1, &[]).await.unwrap();

            let mut producer = begin(&mut world.connect(), "id", versions).await;
            node.shutdown().await;

            for offsets in [[1, 2], [3, 4]] {
                let node = world.start().await;
                let mut client = world.connect();
                let mut groups = world.connect();
                stable_offset(&mut groups).await;

                for offset in offsets {
                    while producer
                        .commit_offset(&mut client, &mut groups, GROUP, TOPIC, 0, offset)
                        .await
                        .unwrap()
                        .is_err()
                    {
                        sleep(Duration::from_millis(10)).await;
                    }
                }

                producer.end(&mut client, true).await.unwrap().unwrap();
                assert_eq!(stable_offset(&mut groups).await, offsets[1]);

                node.shutdown().await;
            }

            let path = world
                .log_directory()
                .join("__consumer_offsets-0/00000000000000000000.log");
            let segment = world.disk.read_to_end(&path).unwrap();
            let mut rest = &segment[..];
            let mut sequences = Vec::new();
            while let Some(header) = BatchHeader::decode_complete(rest).unwrap() {
                sequences.extend(
                    (header.is_transactional() && !header.is_control())
                        .then_some(header.base_sequence),
                );
                rest = &rest[header.size_bytes()..];
            }

            assert_eq!(sequences, [0; 4]);
        });
    }
}

#[test]
fn offsets_of_an_invalid_producer_are_refused_even_without_verification() {
    simulate(1, |mut world| async move {
        world.configure("transaction.partition.verification.enable=false");

        let _node = world.start().await;
        let mut client = world.connect();
        let mut groups = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();
        stable_offset(&mut groups).await;

        let mut producer = begin(
            &mut client,
            "id",
            Versions {
                add: None,
                ..Versions::LIBRDKAFKA
            },
        )
        .await;

        for (id, epoch) in [(-1, 0), (producer.id, -1)] {
            producer.id = id;
            producer.epoch = epoch;

            let committed = producer
                .commit_offset(&mut client, &mut groups, GROUP, TOPIC, 0, 1)
                .await
                .unwrap();
            assert_eq!(committed, Err(ErrorCode::UnknownServerError.code()));
        }
    });
}

//! Coordinators whose offsets and producer epochs are as high as after years.

use std::time::Duration;

use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::records::transaction::TransactionLogValue;
use dohle_protocol::{Message as _, Writer};
use dohle_seams::Disk as _;
use tokio::time::sleep;

use crate::beside_kafka::{GROUP, stable_offset};
use crate::simulation::transactions::Versions;
use crate::simulation::{World, simulate};
use crate::transactions::{TOPIC, begin, settled};

/// The logs pass 2^32 after a few records.
const START: i64 = (1 << 32) - 3;
const OLD_PRODUCER_ID: i64 = 1 << 40;

/// Replaces the log of a topic's only partition by one that begins at [`START`].
pub(crate) fn replace_log(world: &World, topic: &str, batches: &[u8]) {
    let folder = world.log_directory().join(format!("{topic}-0"));
    for entry in world
        .disk
        .list(&folder)
        .unwrap()
        .iter()
        .filter(|entry| entry.name.starts_with('0'))
    {
        world.disk.remove_file(&folder.join(&entry.name)).unwrap();
    }

    world
        .disk
        .replace_file(&folder.join(format!("{START:020}.log")), batches)
        .unwrap();
}

/// A batch with the state of a transactional id that has few epochs left.
fn worn_out_state(transactional_id: &str) -> Vec<u8> {
    let mut key = Writer::new();
    let mut value = Writer::new();
    key.int16(0);
    key.string(transactional_id, false);
    value.int16(1);

    TransactionLogValue {
        producer_id: OLD_PRODUCER_ID,
        producer_epoch: i16::MAX - 3,
        ..Default::default()
    }
    .encode(&mut value, 1);

    let mut batch = BatchBuilder::default();
    batch.record(0, Some(&key.into_bytes()), Some(&value.into_bytes()), &[]);
    [&START.to_be_bytes(), &batch.build()[8..]].concat()
}

#[test]
fn transactions_go_on_beyond_the_last_epoch_and_32_bit_offsets() {
    for versions in [Versions::LIBRDKAFKA, Versions::NEWEST] {
        simulate(1, |mut world| async move {
            world.configure(
                "offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1",
            );

            let node = world.start().await;
            world.connect().create_topic(TOPIC, 1, &[]).await.unwrap();
            begin(&mut world.connect(), "id", versions).await;
            stable_offset(&mut world.connect()).await;
            node.shutdown().await;
            replace_log(&world, "__consumer_offsets", &[]);
            replace_log(&world, "__transaction_state", &worn_out_state("id"));

            let mut committed = -1;
            let mut values = Vec::new();
            let mut producer_ids = Vec::new();
            for life in 0..4 {
                let node = world.start().await;
                let mut client = world.connect();
                let mut groups = world.connect();
                let mut producer = begin(&mut client, "id", versions).await;
                producer_ids.push(producer.id);
                assert_eq!(stable_offset(&mut groups).await, committed);

                // The next producer aborts the third transaction.
                for number in 0..3 {
                    let offset = START + 3 * life + number;
                    producer.add(&mut client, TOPIC, 0).await.unwrap().unwrap();
                    producer
                        .produce(&mut client, TOPIC, 0, &[offset.to_string()])
                        .await
                        .unwrap()
                        .unwrap();

                    producer
                        .commit_offset(&mut client, &mut groups, GROUP, TOPIC, 0, offset)
                        .await
                        .unwrap()
                        .unwrap();

                    if number < 2 {
                        producer.end(&mut client, true).await.unwrap().unwrap();
                        committed = offset;
                        values.push(offset.to_string());
                        assert_eq!(settled(&mut client, 0).await.values, values);
                    }
                }

                assert!(
                    client
                        .latest_offset("__consumer_offsets", 0, -1)
                        .await
                        .unwrap()
                        .unwrap()
                        > 1 << 32
                );

                node.shutdown().await;
            }

            producer_ids.dedup();
            assert!(
                matches!(producer_ids[..], [OLD_PRODUCER_ID, _]),
                "{producer_ids:?}"
            );
        });
    }
}

#[test]
fn more_transactions_time_out_at_once_than_a_batch_can_hold() {
    simulate(1, |mut world| async move {
        world.configure("transaction.state.log.num.partitions=1\nmessage.max.bytes=1000");

        let _node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();

        for number in 0..30 {
            let mut producer = begin(&mut client, &format!("id-{number}"), Versions::NEWEST).await;
            producer
                .produce(&mut client, TOPIC, 0, &["lost".to_owned()])
                .await
                .unwrap()
                .unwrap();
        }

        // On the simulated clock, this is the timeout and the next check.
        sleep(Duration::from_secs(75)).await;

        assert_eq!(
            client
                .read_committed(TOPIC, 0, 0)
                .await
                .unwrap()
                .unwrap()
                .last_stable_offset,
            60
        );
    });
}

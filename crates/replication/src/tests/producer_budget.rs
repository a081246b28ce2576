//! How the replica manager keeps the state of producers within the memory of the node.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::PartitionIndex;
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;

use super::manager::{Metadata, NoPeers, new_world, options, topic};
use crate::partition::Partition;
use crate::partition::leading::append_completion::AppendCompletion;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::replica_manager::{ReplicaManager, ReplicaManagerOptions};

/// Sends a producer's first batch, and returns whether the log had it already.
async fn send(partition: &Partition, producer_id: i64, timestamp: i64) -> Result<bool, ErrorCode> {
    let mut builder = BatchBuilder::default().producer(producer_id, 0, 0);
    builder.record(timestamp, None, Some(b"v"), &[]);

    let batch = ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap();
    let completion = AppendCompletion::new(1);
    partition.enqueue_append(batch, RequiredAcks::Leader, &completion, 0, None);
    partition.drain_appends();
    completion.wait().await;

    completion
        .take_results()
        .remove(0)
        .map(|appended| appended.duplicate)
        .map_err(|error| error.error_code())
}

#[tokio::test(start_paused = true)]
async fn idle_producers_of_one_partition_make_room_in_another_after_five_minutes() {
    let (_, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    metadata.change(&topic("orders", 1, 2));

    let unlimited = options(&environment, &["/a"], Vec::new(), Arc::new(NoPeers));
    let limited = ReplicaManagerOptions {
        producers_bytes: Some(2048),
        ..unlimited
    };
    let manager = ReplicaManager::start(limited, &metadata.0).await.unwrap();

    let orders = manager.topic("orders").unwrap();
    let [full, other] = [0, 1].map(|index| orders.partition(PartitionIndex(index)).unwrap());
    let long_ago = environment.clock.now_ms() - 3_600_000;
    for producer_id in 0..8 {
        assert_eq!(send(full, producer_id, long_ago).await, Ok(false));
    }

    tokio::time::sleep(Duration::from_secs(299)).await;
    assert_eq!(
        send(other, 8, long_ago).await,
        Err(ErrorCode::NotEnoughReplicas)
    );
    assert_eq!(send(full, 0, long_ago).await, Ok(true));

    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(send(other, 8, long_ago).await, Ok(false));
    assert_eq!(send(full, 0, long_ago).await, Ok(true));
}

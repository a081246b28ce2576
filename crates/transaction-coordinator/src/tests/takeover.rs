//! Coordinators with their runtime, which leave decided transactions to each other.

use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dohle_coordinator_runtime::memory_logs::MemoryLogs;
use dohle_protocol::messages::{DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::{ErrorCode, Writer};
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_security::{ClientIdentity, Principal};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use super::machine::{ID, Outbox, partitions};
use crate::records::TransactionRecord;
use crate::transaction::TransactionMetadata;
use crate::{
    MarkerOutbox, OutgoingMarkers, ProducerIdAndEpoch, ProducerIdSource, TransactionCoordinator,
    TransactionCoordinatorConfig, TransactionDependencies,
};

struct OneId;

impl ProducerIdSource for OneId {
    fn next(&self) -> BoxFuture<'_, Result<i64, ErrorCode>> {
        Box::pin(async { Ok(7) })
    }
}

fn coordinator(logs: &Arc<MemoryLogs>, outbox: Arc<dyn MarkerOutbox>) -> TransactionCoordinator {
    let dependencies = TransactionDependencies {
        logs: Arc::clone(logs) as _,
        environment: world(1, SimulatedDisk::new(1)),
        outbox,
        producer_ids: Arc::new(OneId),
        partition_count: Box::new(|| Some(1)),
        version: Arc::new(|| 2),
    };

    TransactionCoordinator::new(TransactionCoordinatorConfig::default(), dependencies)
}

/// Commits a transaction.
async fn commit(coordinator: &TransactionCoordinator) {
    let client = ClientIdentity {
        principal: Principal::new(Principal::USER, "alice"),
        address: Ipv4Addr::LOCALHOST.into(),
        client_id: None,
        knows_quota_errors: true,
    };

    let request = InitProducerIdRequest {
        transaction_timeout_ms: 1000,
        producer_id: -1,
        ..Default::default()
    };
    let producer = loop {
        let response = coordinator
            .init_producer_id(ID, &request, client.clone())
            .await;
        if response.error_code == 0 {
            break ProducerIdAndEpoch {
                id: response.producer_id,
                epoch: response.producer_epoch,
            };
        }

        sleep(Duration::from_millis(1)).await;
    };

    coordinator
        .add_partitions(ID, producer, &partitions(&[0]), true)
        .await
        .unwrap();

    let end = EndTxnRequest {
        transactional_id: ID.to_owned(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        committed: true,
    };

    assert_eq!(
        coordinator
            .end_transaction(5, &end, client)
            .await
            .error_code,
        0
    );
}

async fn sent(outbox: &Outbox) -> OutgoingMarkers {
    loop {
        match outbox.take().pop() {
            Some(sent) => return sent,
            None => sleep(Duration::from_millis(1)).await,
        }
    }
}

async fn state(coordinator: &TransactionCoordinator) -> String {
    let asked = DescribeTransactionsRequest {
        transactional_ids: vec![ID.to_owned()],
    };
    loop {
        let described = coordinator
            .describe(asked.clone())
            .await
            .transaction_states
            .remove(0);

        if described.error_code == 0 {
            return described.transaction_state;
        }

        sleep(Duration::from_millis(1)).await;
    }
}

/// Reports markers as written before the coordinator has done anything else.
#[derive(Debug, Default)]
struct Eager(OnceLock<TransactionCoordinator>);

impl MarkerOutbox for Eager {
    fn send(&self, markers: OutgoingMarkers) {
        let coordinator = self.0.get().unwrap().clone();
        let mut reporting = Box::pin(async move { coordinator.markers_written(&markers).await });
        if (&mut reporting).now_or_never().is_none() {
            tokio::spawn(reporting);
        }
    }
}

/// Markers may be written before the partition accepts requests. Nothing else would complete the transaction.
#[tokio::test(start_paused = true)]
async fn transaction_is_completed_although_its_coordinator_is_loading() {
    let logs = Arc::<MemoryLogs>::default();
    let outbox = Arc::<Outbox>::default();
    let first = coordinator(&logs, outbox);
    first.elected(0, 0);
    commit(&first).await;
    first.shutdown().await;

    let outbox = Arc::<Eager>::default();
    let second = coordinator(&logs, Arc::clone(&outbox) as _);
    outbox.0.set(second.clone()).unwrap();
    second.elected(0, 1);

    let completed = async {
        while state(&second).await != "CompleteCommit" {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(10), completed)
        .await
        .expect("the transaction is never completed");
}

#[tokio::test(start_paused = true)]
async fn coordinator_that_returns_writes_the_markers_again() {
    let logs = Arc::<MemoryLogs>::default();
    let outbox = Arc::<Outbox>::default();
    let coordinator = coordinator(&logs, Arc::clone(&outbox) as _);
    coordinator.elected(0, 0);
    commit(&coordinator).await;

    let old = sent(&outbox).await;
    coordinator.resigned(0, Some(1));

    while old.lease.is_valid() {
        sleep(Duration::from_millis(1)).await;
    }

    coordinator.elected(0, 2);

    let new = sent(&outbox).await;
    assert_eq!(
        (old.marker.coordinator_epoch, new.marker.coordinator_epoch),
        (0, 2)
    );

    coordinator.markers_written(&old).await;
    assert_eq!(state(&coordinator).await, "PrepareCommit");

    coordinator.markers_written(&new).await;
    assert_eq!(state(&coordinator).await, "CompleteCommit");
    assert!(!new.lease.is_valid());
}

/// Kafka answers the producer's abort with the id and epoch that it has loaded.
#[tokio::test(start_paused = true)]
async fn timeout_in_the_last_epoch_leaves_a_new_producer_id() {
    let logs = Arc::<MemoryLogs>::default();
    let outbox = Arc::<Outbox>::default();
    let mut open = TransactionMetadata::new(3, 1000, 0).with_partitions(&partitions(&[0]), 2, 0);
    open.producer.epoch = i16::MAX - 1;

    let record = TransactionRecord {
        transactional_id: ID.into(),
        transaction: Some(open),
        version: 1,
    };
    let mut key = Writer::new();
    let mut value = Writer::new();
    assert!(record.encode(&mut key, &mut value));

    let mut batch = BatchBuilder::default();
    batch.record(0, Some(&key.into_bytes()), Some(&value.into_bytes()), &[]);
    logs.append_now(0, &batch.build());

    let coordinator = coordinator(&logs, Arc::clone(&outbox) as _);
    coordinator.elected(0, 0);

    let markers = sent(&outbox).await;
    assert_eq!(
        markers.producer,
        ProducerIdAndEpoch {
            id: 3,
            epoch: i16::MAX
        }
    );

    coordinator.markers_written(&markers).await;

    let asked = DescribeTransactionsRequest {
        transactional_ids: vec![ID.to_owned()],
    };
    let described = coordinator
        .describe(asked)
        .await
        .transaction_states
        .remove(0);
    assert_eq!(described.transaction_state, "CompleteAbort");
    assert_eq!((described.producer_id, described.producer_epoch), (7, 0));

    let late = ProducerIdAndEpoch {
        id: 3,
        epoch: i16::MAX - 1,
    };
    assert_eq!(
        coordinator
            .add_partitions(ID, late, &partitions(&[1]), true)
            .await,
        Err(ErrorCode::ProducerFenced)
    );
}

//! A replica on RocksDB and a real disk: it keeps its state across restarts and detects a truncated log.
#![expect(clippy::unwrap_used, reason = "these are tests")]

use std::path::Path;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_model::{BrokerId, DirectoryId, Uuid};
use dohle_protocol::messages::broker_registration_request::Feature;
use dohle_protocol::messages::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use dohle_quorum::{
    Endpoints, MetadataLogStore, OpenStore, Quorum, QuorumError, QuorumOptions, StandaloneLink,
};
use dohle_quorum_rocksdb::RocksDbStore;
use dohle_seams::live::LiveDisk;
use dohle_seams::{Disk, Environment, OpenMode};
use tokio::runtime::Handle;

const CLUSTER_ID: &str = "a-cluster-of-one-node1";

async fn try_start(folder: &Path) -> Result<Quorum, QuorumError> {
    let open_store: OpenStore = Box::new(|folder| {
        RocksDbStore::open(folder).map(|store| Arc::new(store) as Arc<dyn MetadataLogStore>)
    });
    Quorum::start(QuorumOptions {
        has_partitions: false,
        environment: Environment::live(Handle::current(), Handle::current()),
        config: Arc::new(ServerConfig::zero_config(None).unwrap()),
        cluster_id: CLUSTER_ID.to_owned(),
        directory_id: DirectoryId(Uuid([7; 16])),
        metadata_directory: folder.to_owned(),
        open_store,
        replicas: Arc::new(StandaloneLink),
        controllers: Arc::new(StandaloneLink),
        own_endpoints: Endpoints::default(),
    })
    .await
}

async fn register(quorum: &Quorum, incarnation: u8) -> BrokerRegistrationResponse {
    let feature = |name: &str, min_supported_version, max_supported_version| Feature {
        name: name.to_owned(),
        min_supported_version,
        max_supported_version,
    };
    let request = BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: CLUSTER_ID.to_owned(),
        incarnation_id: Uuid([incarnation; 16]),
        features: vec![
            feature("metadata.version", 33, 33),
            feature("eligible.leader.replicas.version", 0, 1),
            feature("group.version", 0, 1),
            feature("share.version", 0, 2),
            feature("streams.version", 0, 1),
            feature("transaction.version", 0, 2),
        ],
        log_dirs: vec![Uuid([7; 16])],
        ..Default::default()
    };

    quorum.controller().ask(request).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn decisions_survive_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let mut next_producer_id = 0;
    for life in 1..=6_u8 {
        let quorum = try_start(folder.path()).await.unwrap();
        let image = quorum.controller().image();
        assert_eq!(image.next_producer_id(), next_producer_id);

        let response = register(&quorum, life).await;
        assert_eq!(
            (response.error_code, response.broker_epoch),
            (0, i64::from(life) - 1)
        );

        for _ in 0..10 {
            let (first, count) = quorum
                .controller()
                .allocate_producer_ids(BrokerId(1))
                .await
                .unwrap();
            assert_eq!(first.0, next_producer_id);

            next_producer_id += i64::from(count);
        }

        quorum.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn log_that_lost_synced_entries_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let quorum = try_start(folder.path()).await.unwrap();
    register(&quorum, 1).await;

    for _ in 0..50 {
        quorum
            .controller()
            .allocate_producer_ids(BrokerId(1))
            .await
            .unwrap();
    }

    quorum.shutdown().await;

    // RocksDB accepts this as a torn tail.
    let store = folder.path().join("__cluster_metadata-0/quorum");
    let logs = LiveDisk
        .list(&store)
        .unwrap()
        .into_iter()
        .filter(|entry| entry.name.ends_with(".log"));
    let log = logs
        .map(|entry| store.join(entry.name))
        .next_back()
        .unwrap();
    let log = LiveDisk.open(&log, OpenMode::ReadWrite).unwrap();
    log.set_size(log.size_bytes().unwrap() * 3 / 4).unwrap();

    let error = try_start(folder.path()).await.unwrap_err();
    assert!(matches!(error, QuorumError::LogLost { .. }), "{error}");
}

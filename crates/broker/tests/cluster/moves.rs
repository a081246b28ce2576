//! Moves a partition to other replicas and back, as an operator does.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use dohle_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest,
    ElectLeadersResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::client::Client;
use crate::runs::REPLICAS;
use crate::world::connect;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request may wait after its client has given up.
const UNDER_WAY_MAX: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(100);
const PREFERRED: i8 = 0;

/// The operator's view of the cluster. Requests go to any node that answers.
#[derive(Clone)]
pub(crate) struct Operator {
    pub(crate) network: Arc<SimulatedNetwork>,
    pub(crate) nodes: u8,
    /// How many moves have not ended.
    pub(crate) moving: Arc<AtomicUsize>,
    pub(crate) faults_are_over: Arc<AtomicBool>,
    pub(crate) homes: Arc<Mutex<Homes>>,
}

/// The replicas that each partition had before its first move. Moves that returned to different ones would never end.
type Homes = BTreeMap<(String, i32), Vec<i32>>;

async fn replicas(
    client: &mut Client,
    topic: &str,
    partition: i32,
) -> io::Result<Option<Vec<i32>>> {
    let metadata = client.metadata().await?;
    let topic = metadata
        .topics
        .into_iter()
        .find(|found| found.name.as_deref() == Some(topic));
    let mut partitions = topic.into_iter().flat_map(|topic| topic.partitions);

    Ok(partitions
        .find(|found| found.partition_index == partition)
        .map(|found| found.replica_nodes))
}

/// Returns `None` unless the controller has accepted the replicas.
pub(crate) async fn assign(
    client: &mut Client,
    topic: &str,
    partition: i32,
    replicas: &[i32],
) -> io::Result<Option<()>> {
    let partitions = vec![ReassignablePartition {
        partition_index: partition,
        replicas: Some(replicas.to_vec()),
    }];
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.to_owned(),
            partitions,
        }],
        ..AlterPartitionReassignmentsRequest::default()
    };

    let response: AlterPartitionReassignmentsResponse = client
        .call(ApiKey::AlterPartitionReassignments, 0, &request)
        .await?;
    let mut codes = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|it| it.error_code);
    let is_accepted = response.error_code == ErrorCode::None.code()
        && codes.all(|code| code == ErrorCode::None.code());
    Ok(is_accepted.then_some(()))
}

/// Asks the nodes in turn until one answers with a value, or until `$is_over`. A macro, because the compiler cannot
/// prove that a future is `Send` if it contains a function that is called more than once.
macro_rules! ask {
    ($operator:expr, $is_over:expr, $client:ident => $request:expr) => {{
        let (network, nodes): (&Arc<SimulatedNetwork>, u8) = (&$operator.network, $operator.nodes);
        let mut node = 0;
        loop {
            node = node % nodes + 1;
            let asked = async {
                let mut connected = connect(network, node).await?;
                let $client = &mut connected;
                $request.await
            };
            if let Ok(Ok(Some(answer))) = timeout(REQUEST_TIMEOUT, asked).await {
                break Some(answer);
            }
            if $is_over.load(Ordering::Relaxed) {
                break None;
            }
            sleep(RETRY).await;
        }
    }};
}

async fn elect(client: &mut Client) -> io::Result<Option<()>> {
    let request = ElectLeadersRequest {
        election_type: PREFERRED,
        topic_partitions: None,
        timeout_ms: 1000,
    };
    let response: ElectLeadersResponse = client.call(ApiKey::ElectLeaders, 2, &request).await?;
    Ok((response.error_code == ErrorCode::None.code()).then_some(()))
}

impl Operator {
    /// Raises `dohle.version`, unless that has not worked by the time of `is_over`.
    pub(crate) async fn raise_dohle_version(self, is_over: Arc<AtomicBool>) {
        let _: Option<()> = ask!(self, is_over, client => client.raise_dohle_version());
    }

    /// Moves a partition, and back again once `is_over`.
    pub(crate) async fn move_away(
        self,
        topic: String,
        partition: i32,
        to: Vec<i32>,
        is_over: Arc<AtomicBool>,
    ) {
        let never = AtomicBool::new(false);
        let former: Option<Vec<i32>> =
            ask!(self, is_over, client => replicas(client, &topic, partition));

        // With another number, the partition is still returning from an earlier move.
        if let Some(former) = former.filter(|former| former.len() == REPLICAS) {
            let former = self
                .homes
                .lock()
                .entry((topic.clone(), partition))
                .or_insert(former)
                .clone();

            let asked = Instant::now();
            let _: Option<()> =
                ask!(self, is_over, client => assign(client, &topic, partition, &to));
            let was_given_up = asked.elapsed() >= REQUEST_TIMEOUT;

            while !is_over.load(Ordering::Relaxed) {
                sleep(RETRY).await;
            }

            // An earlier request may have waited on its way, and take effect after this one.
            loop {
                let _: Option<()> =
                    ask!(self, never, client => assign(client, &topic, partition, &former));
                sleep(UNDER_WAY_MAX).await;

                let now: Option<Vec<i32>> =
                    ask!(self, never, client => replicas(client, &topic, partition));
                if now.is_some_and(|now| former.iter().all(|replica| now.contains(replica))) {
                    break;
                }
            }

            // Such a request shows in the metadata only once its move has ended.
            let _: Option<()> =
                ask!(self, never, client => assign(client, &topic, partition, &former));

            // A broker holds a request for as long as it finds no controller.
            if was_given_up {
                while !self.faults_are_over.load(Ordering::Relaxed) {
                    sleep(RETRY).await;
                }

                sleep(UNDER_WAY_MAX).await;

                let _: Option<()> =
                    ask!(self, never, client => assign(client, &topic, partition, &former));
            }
        }

        self.moving.fetch_sub(1, Ordering::Relaxed);
    }

    /// Elects the preferred leaders of all partitions.
    pub(crate) async fn elect(self, is_over: Arc<AtomicBool>) {
        let _: Option<()> = ask!(self, is_over, client => elect(client));
    }
}

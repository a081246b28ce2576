//! Clients that look for the node to ask, as metadata and coordinators change.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ErrorCode;
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::world::connect;

/// How long clients wait for a response.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client waits for a random node to name the right one. The next attempt asks another one, probably.
pub(crate) const FINDING_MAX: Duration = Duration::from_millis(500);
/// The delay after a request that has failed.
pub(crate) const RETRY: Duration = Duration::from_millis(30);

/// Whom a request is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Role<'a> {
    Leader(&'a str, i32),
    GroupCoordinator(&'a str),
    TransactionCoordinator(&'a str),
}

/// The error with a code.
pub(crate) fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or_else(|| panic!("Kafka has no error {code}"))
}

/// A client that asks random nodes for the right one.
#[derive(Debug)]
pub(crate) struct Finder {
    network: Arc<SimulatedNetwork>,
    nodes: u8,
    pub(crate) randomness: SeededRandomness,
    /// The newest known leader epochs. Clients ignore older leaders, which may not know yet that they were replaced.
    epochs: Mutex<BTreeMap<(String, i32), i32>>,
    /// The node that was last found for each role.
    found: Mutex<BTreeMap<String, u8>>,
}

impl Finder {
    pub(crate) fn new(seed: u64, nodes: u8, network: &Arc<SimulatedNetwork>) -> Self {
        let epochs = Mutex::default();
        let found = Mutex::default();
        Self {
            network: Arc::clone(network),
            nodes,
            randomness: SeededRandomness::new(seed),
            epochs,
            found,
        }
    }

    pub(crate) async fn any(&self) -> io::Result<Client> {
        connect(
            &self.network,
            1 + u8::try_from(self.randomness.below(self.nodes.into())).unwrap(),
        )
        .await
    }

    /// The node with a role, as `any` knows it.
    async fn named(&self, mut any: Client, role: Role<'_>) -> io::Result<u8> {
        let found = match role {
            Role::Leader(topic, partition) => {
                let metadata = any.metadata().await?;
                let named = metadata
                    .topics
                    .iter()
                    .find(|found| found.name.as_deref() == Some(topic));
                let mut partitions = named.into_iter().flat_map(|topic| &topic.partitions);
                let found = partitions.find(|found| found.partition_index == partition);
                let mut epochs = self.epochs.lock();
                let newest = epochs.entry((topic.to_owned(), partition)).or_default();

                found
                    .filter(|found| found.leader_epoch >= *newest)
                    .map(|found| {
                        *newest = found.leader_epoch;
                        found.leader_id
                    })
            }
            Role::GroupCoordinator(group) => any.find_coordinator(group).await?.ok(),
            Role::TransactionCoordinator(id) => any.find_transaction_coordinator(id).await?.ok(),
        };

        let node = found
            .and_then(|node| u8::try_from(node).ok())
            .filter(|node| *node > 0);
        node.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    async fn find(&self, role: Role<'_>) -> io::Result<Client> {
        let node = self.named(self.any().await?, role).await?;
        self.found.lock().insert(format!("{role:?}"), node);
        connect(&self.network, node).await
    }

    /// Whether a node names another one than the last that was found. That one may have lost its role without knowing
    /// it yet, and its refusals say nothing then.
    pub(crate) async fn is_disputed(&self, role: Role<'_>) -> bool {
        let last = self.found.lock().get(&format!("{role:?}")).copied();
        for node in 1..=self.nodes {
            let named = async { self.named(connect(&self.network, node).await?, role).await };
            if let Ok(Ok(named)) = timeout(FINDING_MAX, named).await
                && Some(named) != last
            {
                return true;
            }
        }

        false
    }

    /// Pauses, and connects to the node with a role as soon as there is one.
    pub(crate) async fn reach(&self, role: Role<'_>) -> Client {
        loop {
            sleep(RETRY).await;
            if let Ok(Ok(client)) = timeout(FINDING_MAX, self.find(role)).await {
                return client;
            }
        }
    }

    /// Asks the right node once. Returns `None` if there was no response in time. `client` is its connection, which is
    /// looked up again after any failure.
    pub(crate) async fn ask<T>(
        &self,
        client: &mut Option<Client>,
        role: Role<'_>,
        limit: Duration,
        request: impl AsyncFnOnce(&mut Client) -> io::Result<Result<T, i16>>,
    ) -> Option<Result<T, ErrorCode>> {
        let asked = async {
            let mut found = match client.take() {
                Some(client) => client,
                None => timeout(FINDING_MAX, self.find(role)).await??,
            };
            let answer = timeout(limit, request(&mut found)).await??;
            if answer.is_ok() {
                *client = Some(found);
            }

            Ok::<_, io::Error>(answer)
        };

        let answer = asked.await;
        if !matches!(answer, Ok(Ok(_))) {
            sleep(RETRY).await;
        }

        answer.ok().map(|answer| answer.map_err(error))
    }
}

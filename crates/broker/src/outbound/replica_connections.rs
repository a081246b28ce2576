//! Connections between the controllers, for the messages of the metadata quorum.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dohle_network::{Call, CallError};
use dohle_protocol::messages::{ConsensusRequest, ConsensusResponse, FetchRequest, FetchResponse};
use dohle_protocol::{ErrorCode, Message};
use dohle_quorum::{Endpoint, Lane, QuorumError, ReplicaLink};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::outbound::connection_pool::ConnectionPool;
use crate::outbound::dialer::{Destination, Dialer};

/// The messages exchanged with other replicas since the start.
#[derive(Debug, Default)]
pub(crate) struct ReplicaTraffic {
    pub(crate) requests: AtomicU64,
    pub(crate) responses: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
}

/// Connections to the other replicas.
#[derive(Debug)]
pub(crate) struct ReplicaConnections {
    pool: ConnectionPool<Lane>,
    traffic: Arc<ReplicaTraffic>,
}

impl ReplicaConnections {
    /// Starts without connections. They are opened by the first message that needs them, and served on `runtime`.
    pub(crate) fn new(dialer: Dialer, client_id: String, runtime: Handle) -> Self {
        Self {
            pool: ConnectionPool::new(dialer, client_id, runtime),
            traffic: Arc::default(),
        }
    }

    pub(crate) fn traffic(&self) -> &Arc<ReplicaTraffic> {
        &self.traffic
    }
}

impl ReplicaLink for ReplicaConnections {
    fn exchange(
        &self,
        to: Endpoint,
        lane: Lane,
        message: ConsensusRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ConsensusResponse, QuorumError>> {
        Box::pin(async move {
            let address = (to.host, to.port);
            let destination = match message.receiver_id {
                ..0 => Destination::Controller,
                id => Destination::Replica(id),
            };

            if lane == Lane::Votes {
                // The winner must be heard before the voters give up on it, which leaves no time for handshakes.
                self.pool.prepare(destination, &address, Lane::Heartbeats);
                self.pool.prepare(destination, &address, Lane::Entries);
            }

            let unreachable = |error: &dyn Display| QuorumError::Unreachable(error.to_string());
            let client = timeout_at(deadline, self.pool.client(destination, &address, lane)).await;
            let client = client
                .map_err(|_| QuorumError::TimedOut)?
                .map_err(|error| unreachable(&error))?;
            if client.is_kafkas_controller() {
                self.pool.on_refusal(&address, lane);
                return Err(unreachable(&format!(
                    "the voter at {}:{} still runs Apache Kafka",
                    address.0, address.1
                )));
            }

            let call = Call::new(&message, ConsensusRequest::MAX_VERSION);
            let count = |counter: &AtomicU64, amount| counter.fetch_add(amount, Ordering::Relaxed);
            count(&self.traffic.requests, 1);
            count(&self.traffic.sent_bytes, call.body.len() as u64);

            let sent = Instant::now();
            let answer = client.call(call, deadline).await.map_err(|error| {
                if matches!(error, CallError::TimedOut) {
                    self.pool.on_timeout(&client, sent);
                }
                unreachable(&error)
            })?;

            self.pool.on_response(&client);
            count(&self.traffic.responses, 1);
            count(&self.traffic.received_bytes, answer.body.len() as u64);

            let response: ConsensusResponse =
                answer.decode().map_err(|error| unreachable(&error))?;

            // Another address of the name may lead to the disk that is the voter.
            if response.error_code == ErrorCode::InvalidVoterKey.code() {
                self.pool.on_refusal(&address, lane);
            }

            Ok(response)
        })
    }

    fn fetch_from_kafka(
        &self,
        of: Endpoint,
        request: FetchRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Option<FetchResponse>> {
        Box::pin(async move {
            let address = (of.host, of.port);
            let client = timeout_at(
                deadline,
                self.pool
                    .client(Destination::Controller, &address, Lane::Votes),
            )
            .await
            .ok()?
            .ok()?;

            if !client.is_kafkas_controller() {
                return None;
            }

            let sent = Instant::now();
            let response = client.request(&request, deadline).await;
            match response {
                Err(CallError::TimedOut) => {
                    self.pool.on_timeout(&client, sent);
                }
                _ => self.pool.on_response(&client),
            }

            response.ok()
        })
    }

    fn supported_features(
        &self,
        of: Endpoint,
        deadline: Instant,
    ) -> BoxFuture<'_, Option<BTreeMap<String, i16>>> {
        Box::pin(async move {
            // Every connection begins with ApiVersions.
            let address = (of.host, of.port);
            let client = timeout_at(
                deadline,
                self.pool
                    .client(Destination::Controller, &address, Lane::Heartbeats),
            )
            .await
            .ok()?
            .ok()?;

            let supported = &client.versions().supported_features;
            Some(
                supported
                    .iter()
                    .map(|feature| (feature.name.clone(), feature.max_version))
                    .collect(),
            )
        })
    }
}

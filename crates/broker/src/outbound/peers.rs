//! Connections from this node to other brokers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_metadata::Image;
use dohle_metadata::joining::is_dohle_broker;
use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::{CallError, Client};
use dohle_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AlterPartitionRequest,
    AlterPartitionResponse, DescribeClockRequest, DescribeLagRequest, DescribeLagResponse,
    FetchLogStateRequest, FetchLogStateResponse, FetchRepairRequest, FetchRepairResponse,
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceRequest,
    ProduceResponse, SyncMirrorRequest, SyncMirrorResponse, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Request};
use dohle_quorum::{ControllerHandle, ControllerKind};
use dohle_replication::{PeerError, Peers};
use dohle_seams::workers::rescuable;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::outbound::dialer::{Destination, Dialer};
use crate::outbound::idle_connections::{IdleConnections, Target};
use crate::outbound::suspected_brokers::SuspectedBrokers;

/// How long a broker may take to accept a connection that only tests it.
const PROBE_MAX: Duration = Duration::from_secs(1);

/// The lane of the requests for lag. Replicas use the lanes from 0 on.
const LAG_LANE: usize = usize::MAX;
const MARKER_LANE: usize = usize::MAX - 1;
const VERIFICATION_LANE: usize = usize::MAX - 2;
const DEAD_LETTER_LANE: usize = usize::MAX - 3;
const SHARE_STATE_LANE: usize = usize::MAX - 4;
const MIRROR_LANE: usize = usize::MAX - 5;
const REPAIR_LANE: usize = usize::MAX - 6;

/// The way to other brokers: their listener for each other.
#[derive(Clone, Debug)]
pub(crate) struct Routes {
    pub(crate) dialer: Dialer,
    /// The metadata, which contains the addresses of the other brokers.
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) listener_name: String,
}

impl Routes {
    fn address_of(&self, broker: BrokerId) -> io::Result<(String, u16)> {
        let image = self.image.load_full();
        let endpoints = image
            .broker(broker)
            .map(|broker| &broker.endpoints[..])
            .unwrap_or_default();
        let endpoint = endpoints
            .iter()
            .find(|endpoint| endpoint.name == self.listener_name);
        let Some(endpoint) = endpoint.filter(|endpoint| !endpoint.host.is_empty()) else {
            let name = &self.listener_name;
            return Err(io::Error::other(format!(
                "broker {broker} has no known address for the listener {name}"
            )));
        };

        Ok((endpoint.host.clone(), endpoint.port))
    }

    async fn accepts_connections(&self, broker: BrokerId) -> bool {
        let Ok((host, port)) = self.address_of(broker) else {
            return false;
        };

        self.dialer
            .probe((&host, port), Instant::now() + PROBE_MAX)
            .await
            .is_ok()
    }
}

/// Requests from this broker's replicas to the controller, and to other brokers through the inter-broker listener.
#[derive(Debug)]
pub(crate) struct BrokerConnections {
    pub(crate) node_id: BrokerId,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) controller: ControllerHandle,
    pub(crate) routes: Routes,
    pub(crate) client_id: String,
    pub(crate) runtime: Handle,
    pub(crate) open: Arc<Mutex<IdleConnections>>,
    /// Receives the brokers that close connections or refuse them.
    pub(crate) suspected: Arc<SuspectedBrokers>,
}

impl BrokerConnections {
    /// Whether a broker runs Apache Kafka. Dohle's first release registers like one, but only with Dohle's controllers.
    pub(crate) fn runs_kafka(&self, broker: BrokerId) -> bool {
        self.controller.kind() == ControllerKind::Kafka
            && !self
                .routes
                .image
                .load()
                .broker(broker)
                .is_some_and(is_dohle_broker)
    }

    fn suspect(&self, broker: BrokerId) {
        let image = self.routes.image.load();
        if let Some(registered) = image
            .broker(broker)
            .filter(|registered| self.suspected.suspect(registered))
        {
            let epoch = registered.epoch;
            let suspected = Arc::clone(&self.suspected);
            let routes = self.routes.clone();
            self.runtime.spawn(rescuable(async move {
                let accepts = || routes.accepts_connections(broker);
                suspected.check(broker, epoch, &routes.image, accepts).await;
            }));
        }
    }

    /// Takes an idle connection out of the map, or opens one.
    async fn client(&self, target: Target) -> Result<Client, PeerError> {
        let broker = target.broker;
        let idle = self.open.lock().take(target);
        if let Some(client) = idle {
            return Ok(client);
        }

        let client = self.dial(target).await.map_err(|error| {
            if error.kind() == io::ErrorKind::ConnectionRefused {
                self.suspect(broker);
            }
            PeerError(error.to_string())
        })?;

        if let Some(registered) = self.routes.image.load().broker(broker) {
            self.suspected.accepts(registered);
        }

        Ok(client)
    }

    /// Opens a connection. If the caller gives up first, the next one finds it idle: otherwise a request whose deadline
    /// is shorter than the handshakes would never be sent.
    async fn dial(&self, target: Target) -> io::Result<Client> {
        let broker = target.broker;
        let (host, port) = self.routes.address_of(broker)?;
        let dialer = self.routes.dialer.clone();
        let client_id = self.client_id.clone();
        let runtime = self.runtime.clone();

        let destination = if self.runs_kafka(broker) {
            Destination::KafkaBroker(broker)
        } else {
            Destination::Broker(broker)
        };

        let open = Arc::downgrade(&self.open);
        let (done, outcome) = oneshot::channel();
        self.runtime.spawn(rescuable(async move {
            let client = dialer
                .dial(destination, (&host, port), &client_id, &runtime)
                .await;
            if let (Err(Ok(client)), Some(open)) = (done.send(client), open.upgrade()) {
                open.lock().offer(target, client);
            }
        }));

        outcome.await.map_err(io::Error::other)?
    }

    async fn call<Q: Request>(
        &self,
        broker: BrokerId,
        lane: usize,
        request: &Q,
        deadline: Instant,
    ) -> Result<Q::Response, PeerError> {
        let epoch = self
            .routes
            .image
            .load()
            .broker(broker)
            .map(|registered| registered.epoch);

        let target = Target {
            broker,
            lane,
            epoch,
        };
        let began = Instant::now();
        let client = timeout_at(deadline, self.client(target)).await;
        let too_late = || PeerError(format!("no connection to broker {broker} in time"));
        let client = client.map_err(|_| too_late())??;

        // Connecting takes at least two round trips. With less than half as much time left, the request could time
        // out and cost the connection, and so could each one after it.
        if deadline.saturating_duration_since(Instant::now()) < began.elapsed() / 2 {
            self.open.lock().offer(target, client);
            return Err(too_late());
        }

        // The metadata may lag behind a broker that has gone back to Apache Kafka, which would log an error and close
        // the connection.
        if Q::KEY.is_own()
            && self.controller.kind() == ControllerKind::Kafka
            && !lists(&client, Q::KEY)
        {
            return Err(PeerError(format!(
                "broker {broker} does not support {}",
                Q::KEY.name()
            )));
        }

        // If the call fails or is given up, the connection is not used again: the leader may still be processing the
        // request, which would delay the response to the next one.
        match client.request(request, deadline).await {
            Ok(answer) => {
                let is_misrouted = client.may_be_another_broker(&answer)
                    && self
                        .routes
                        .address_of(broker)
                        .is_ok_and(|(host, _)| self.routes.dialer.on_refusal(&host, &client));

                if !is_misrouted {
                    self.open.lock().put(target, client);
                }

                Ok(answer)
            }
            Err(error) => {
                if matches!(error, CallError::Closed(_)) {
                    self.suspect(broker);
                }
                Err(PeerError(error.to_string()))
            }
        }
    }

    /// Asks a leader how far consumer groups are behind. This has a connection of its own, so that it delays no
    /// replica.
    pub(crate) async fn describe_lag(
        &self,
        leader: BrokerId,
        request: &DescribeLagRequest,
        deadline: Instant,
    ) -> Result<DescribeLagResponse, PeerError> {
        self.call(leader, LAG_LANE, request, deadline).await
    }

    /// Takes the place of [`Self::describe_lag`] if the leader runs Apache Kafka.
    pub(crate) async fn list_offsets_for_lag(
        &self,
        leader: BrokerId,
        request: &ListOffsetsRequest,
        deadline: Instant,
    ) -> Result<ListOffsetsResponse, PeerError> {
        self.call(leader, LAG_LANE, request, deadline).await
    }

    /// Ends transactions in partitions of their leader.
    pub(crate) async fn write_markers(
        &self,
        leader: BrokerId,
        request: &WriteTxnMarkersRequest,
        deadline: Instant,
    ) -> Result<WriteTxnMarkersResponse, PeerError> {
        self.call(leader, MARKER_LANE, request, deadline).await
    }

    /// Sends a request to a share coordinator.
    pub(crate) async fn share_state<Q: Request>(
        &self,
        coordinator: BrokerId,
        request: &Q,
        deadline: Instant,
    ) -> Result<Q::Response, PeerError> {
        self.call(coordinator, SHARE_STATE_LANE, request, deadline)
            .await
    }

    /// Sends a request of a mirror's coordinator.
    pub(crate) async fn sync_mirror(
        &self,
        broker: BrokerId,
        request: &SyncMirrorRequest,
        deadline: Instant,
    ) -> Result<SyncMirrorResponse, PeerError> {
        self.call(broker, MIRROR_LANE, request, deadline).await
    }

    /// Appends dead letters to a partition of its leader.
    pub(crate) async fn produce(
        &self,
        leader: BrokerId,
        request: &ProduceRequest,
        deadline: Instant,
    ) -> Result<ProduceResponse, PeerError> {
        self.call(leader, DEAD_LETTER_LANE, request, deadline).await
    }

    /// Asks a transaction coordinator to add partitions to transactions, or whether they contain them.
    pub(crate) async fn add_partitions_to_transactions(
        &self,
        coordinator: BrokerId,
        request: &AddPartitionsToTxnRequest,
        deadline: Instant,
    ) -> Result<AddPartitionsToTxnResponse, PeerError> {
        self.call(coordinator, VERIFICATION_LANE, request, deadline)
            .await
    }
}

fn lists(client: &Client, api_key: ApiKey) -> bool {
    client
        .versions()
        .api_keys
        .iter()
        .any(|api| api.api_key == api_key.code())
}

impl Peers for BrokerConnections {
    fn fetch(
        &self,
        leader: BrokerId,
        lane: usize,
        request: FetchRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchResponse, PeerError>> {
        Box::pin(async move { self.call(leader, lane, &request, deadline).await })
    }

    fn list_offsets(
        &self,
        leader: BrokerId,
        lane: usize,
        request: ListOffsetsRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, PeerError>> {
        Box::pin(async move { self.call(leader, lane, &request, deadline).await })
    }

    fn fetch_log_state(
        &self,
        leader: BrokerId,
        lane: usize,
        request: FetchLogStateRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchLogStateResponse, PeerError>> {
        Box::pin(async move { self.call(leader, lane, &request, deadline).await })
    }

    fn fetch_repair(
        &self,
        broker: BrokerId,
        request: FetchRepairRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchRepairResponse, PeerError>> {
        Box::pin(async move { self.call(broker, REPAIR_LANE, &request, deadline).await })
    }

    fn time_ms(
        &self,
        broker: BrokerId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<i64, PeerError>> {
        Box::pin(async move {
            let request = DescribeClockRequest {
                broker_id: self.node_id.0,
            };
            let response = self.call(broker, REPAIR_LANE, &request, deadline).await?;
            let is_answered = response.error_code == ErrorCode::None.code();

            is_answered
                .then_some(response.time_ms)
                .ok_or_else(|| PeerError(format!("broker {broker} refuses its time")))
        })
    }

    fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, PeerError>> {
        let request = AlterPartitionRequest {
            broker_id: self.node_id.0,
            broker_epoch: self.broker_epoch.0,
            ..request
        };

        Box::pin(async move {
            self.controller
                .ask(request)
                .await
                .map_err(|error| PeerError(error.to_string()))
        })
    }
}

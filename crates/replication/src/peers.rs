//! The interface through which replicas reach other brokers and the controller.

use std::fmt::Debug;

use dohle_model::BrokerId;
use dohle_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, FetchLogStateRequest, FetchLogStateResponse,
    FetchRepairRequest, FetchRepairResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse,
};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

/// Why a request to another process failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct PeerError(pub String);

/// Sends the requests of replicas to other processes.
pub trait Peers: Send + Sync + Debug {
    /// Fetches records from a leader, in the newest version of the API. Requests of the same lane share a connection
    /// and a fetch session. Dropping the future gives the request up, and the next one does not wait for its response.
    fn fetch(
        &self,
        leader: BrokerId,
        lane: usize,
        request: FetchRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchResponse, PeerError>>;

    /// Looks up where a leader's log starts or ends, in the newest version of the API.
    fn list_offsets(
        &self,
        leader: BrokerId,
        lane: usize,
        request: ListOffsetsRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, PeerError>>;

    /// Asks the leader of a tiered partition for the state before its local records.
    fn fetch_log_state(
        &self,
        leader: BrokerId,
        lane: usize,
        request: FetchLogStateRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchLogStateResponse, PeerError>>;

    /// Asks another replica for verified records. Fails for Apache Kafka and earlier releases.
    fn fetch_repair(
        &self,
        broker: BrokerId,
        request: FetchRepairRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchRepairResponse, PeerError>>;

    /// Asks another broker for its time in milliseconds since 1970. Fails for Apache Kafka and earlier releases.
    fn time_ms(&self, broker: BrokerId, deadline: Instant)
    -> BoxFuture<'_, Result<i64, PeerError>>;

    /// Proposes ISR changes to the controller. The implementation fills in the id and epoch of this broker.
    fn alter_partition(
        &self,
        request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, PeerError>>;
}

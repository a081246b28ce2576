//! Fetch and FetchSnapshot as an observer of Kafka's metadata quorum uses them.
//!
//! The replica id is always -1, the default. A static quorum counts any Fetch with a voter's id as that voter's
//! acknowledgement, and the broker of a node that was split has such an id.

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::fetch_snapshot_request::{
    PartitionSnapshot, SnapshotId, TopicSnapshot,
};
use dohle_protocol::messages::{
    FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse,
};
use dohle_protocol::{ErrorCode, Message, Reader};

use super::error::KafkaResponseError;
use crate::controller::handle::{CLUSTER_METADATA, ControllerCall, ControllerResponse};

/// The most that one response should contain, as in Kafka.
const RESPONSE_BYTES_MAX: i32 = 8 * 1024 * 1024;

/// A host and a port.
pub(crate) type Address = (String, u16);

/// The end of a log or of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The offset of the next record.
    pub(crate) offset: i64,
    /// The epoch of the last record.
    pub(crate) epoch: i32,
}

/// Asks for the batches after `from`. The leader waits for news unless its high watermark is above the given one.
pub(super) fn fetch(
    cluster_id: &str,
    leader_epoch: i32,
    from: Position,
    high_watermark: i64,
    max_wait_ms: i32,
) -> ControllerCall {
    let request = fetch_request(cluster_id, leader_epoch, from, high_watermark);
    ControllerCall::new(
        FetchRequest {
            max_wait_ms,
            max_bytes: RESPONSE_BYTES_MAX,
            ..request
        },
        None,
    )
}

/// Asks for the high watermark, and whether the leader's log continues one that ends at `end`.
pub(crate) fn probe(cluster_id: &str, leader_epoch: i32, end: Position) -> ControllerCall {
    ControllerCall::new(
        FetchRequest {
            max_bytes: 1,
            ..fetch_request(cluster_id, leader_epoch, end, -1)
        },
        None,
    )
}

fn fetch_request(
    cluster_id: &str,
    leader_epoch: i32,
    from: Position,
    high_watermark: i64,
) -> FetchRequest {
    let partition = FetchPartition {
        current_leader_epoch: leader_epoch,
        fetch_offset: from.offset,
        last_fetched_epoch: from.epoch,
        high_watermark,
        ..Default::default()
    };

    let topic = FetchTopic {
        topic: CLUSTER_METADATA.to_owned(),
        topic_id: Uuid::ONE,
        partitions: vec![partition],
    };

    FetchRequest {
        cluster_id: Some(cluster_id.to_owned()),
        topics: vec![topic],
        ..Default::default()
    }
}

/// Asks for the bytes of a snapshot from `position` on.
pub(super) fn fetch_snapshot(
    cluster_id: &str,
    leader_epoch: i32,
    id: Position,
    position: usize,
) -> ControllerCall {
    let partition = PartitionSnapshot {
        current_leader_epoch: leader_epoch,
        snapshot_id: SnapshotId {
            end_offset: id.offset,
            epoch: id.epoch,
        },
        position: i64::try_from(position).unwrap_or(i64::MAX),
        ..Default::default()
    };

    let request = FetchSnapshotRequest {
        cluster_id: Some(cluster_id.to_owned()),
        max_bytes: RESPONSE_BYTES_MAX,
        topics: vec![TopicSnapshot {
            name: CLUSTER_METADATA.to_owned(),
            partitions: vec![partition],
        }],
        ..Default::default()
    };

    ControllerCall::new(request, None)
}

/// What a response without an error contains.
#[derive(Debug)]
pub(super) enum Contents {
    /// The batches after the request's offset, committed or not.
    Batches(Bytes),
    /// The leader's log does not have the request's epoch at its offset.
    Diverging,
    /// The observer has to read this snapshot first.
    Snapshot(Position),
    /// A part of a snapshot.
    Piece {
        id: Position,
        size_bytes: i64,
        position: i64,
        bytes: Bytes,
    },
}

/// A response to either request.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) error: ErrorCode,
    /// The high watermark; -1 if the leader has not committed in its epoch yet, and in a response to FetchSnapshot.
    pub(crate) high_watermark: i64,
    /// The leader's `node.id`; -1 if the controller knows no leader.
    pub(super) leader_id: i32,
    pub(super) leader_epoch: i32,
    pub(super) leader: Option<Address>,
    pub(super) contents: Contents,
}

impl Reply {
    /// Reads a response to Fetch, or returns why it is malformed.
    pub(crate) fn of_fetch(response: &ControllerResponse) -> Result<Self, KafkaResponseError> {
        let response = FetchResponse::decode(&mut Reader::new(&response.body), response.version)
            .map_err(KafkaResponseError::Malformed)?;
        let Some(partition) = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
        else {
            return Self::without_partition(response.error_code);
        };

        let leader = partition.current_leader;
        let snapshot = partition.snapshot_id;
        let diverging = partition.diverging_epoch;
        let contents = if (snapshot.end_offset, snapshot.epoch) != (-1, -1) {
            Contents::Snapshot(Position {
                offset: snapshot.end_offset,
                epoch: snapshot.epoch,
            })
        } else if (diverging.end_offset, diverging.epoch) != (-1, -1) {
            Contents::Diverging
        } else {
            Contents::Batches(partition.records.unwrap_or_default())
        };

        let endpoint = response
            .node_endpoints
            .into_iter()
            .find(|endpoint| endpoint.node_id == leader.leader_id);

        Ok(Self {
            error: error_of(response.error_code, partition.error_code),
            high_watermark: partition.high_watermark,
            leader_id: leader.leader_id,
            leader_epoch: leader.leader_epoch,
            leader: endpoint
                .and_then(|endpoint| Some((endpoint.host, u16::try_from(endpoint.port).ok()?))),
            contents,
        })
    }

    /// Reads a response to FetchSnapshot, or returns why it is malformed.
    pub(super) fn of_fetch_snapshot(
        response: &ControllerResponse,
    ) -> Result<Self, KafkaResponseError> {
        let response =
            FetchSnapshotResponse::decode(&mut Reader::new(&response.body), response.version)
                .map_err(KafkaResponseError::Malformed)?;
        let Some(partition) = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
        else {
            return Self::without_partition(response.error_code);
        };

        let leader = partition.current_leader;
        let endpoint = response
            .node_endpoints
            .into_iter()
            .find(|endpoint| endpoint.node_id == leader.leader_id);

        Ok(Self {
            error: error_of(response.error_code, partition.error_code),
            high_watermark: -1,
            leader_id: leader.leader_id,
            leader_epoch: leader.leader_epoch,
            leader: endpoint.map(|endpoint| (endpoint.host, endpoint.port)),
            contents: Contents::Piece {
                id: Position {
                    offset: partition.snapshot_id.end_offset,
                    epoch: partition.snapshot_id.epoch,
                },
                size_bytes: partition.size,
                position: partition.position,
                bytes: partition.unaligned_records,
            },
        })
    }

    fn without_partition(code: i16) -> Result<Self, KafkaResponseError> {
        let contents = Contents::Batches(Bytes::new());

        match error_of(code, 0) {
            ErrorCode::None => Err(KafkaResponseError::NoPartition),
            error => Ok(Self {
                error,
                high_watermark: -1,
                leader_id: -1,
                leader_epoch: -1,
                leader: None,
                contents,
            }),
        }
    }
}

fn error_of(top_level: i16, of_partition: i16) -> ErrorCode {
    ErrorCode::from_code(if top_level == 0 {
        of_partition
    } else {
        top_level
    })
    .unwrap_or(ErrorCode::UnknownServerError)
}

/// The meaning of an error code after which the observer can only ask again.
pub(super) fn refusal(error: ErrorCode, cluster_id: &str) -> KafkaResponseError {
    match error {
        ErrorCode::InconsistentClusterId => KafkaResponseError::OtherCluster {
            cluster_id: cluster_id.to_owned(),
        },
        ErrorCode::ClusterAuthorizationFailed => KafkaResponseError::Denied,
        error => KafkaResponseError::Refused(error),
    }
}

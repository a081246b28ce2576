//! Encodes ShareFetch responses around their records, which go directly from the file to the socket.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_network::{Response, ResponseBuilder};
use dohle_protocol::{ErrorCode, NodeEndpoint, Writer};
use dohle_share_partitions::TopicIdPartition;

use super::fetch::Fetched;
use super::partition::Refusal;

/// Versions 1 and 2 are both flexible, and have the same response.
const FLEXIBLE: bool = true;
const NO_TAGGED_FIELDS: u32 = 0;
/// The approximate size of a partition without its records.
const PARTITION_BYTES: usize = 48;

/// The part of a response for one partition.
#[derive(Debug)]
pub(crate) struct PartitionResponse {
    pub(crate) fetched: Fetched,
    pub(crate) refusal: Option<Refusal>,
    /// The leader and its epoch, if the client should go there.
    pub(crate) current_leader: Option<(i32, i32)>,
}

impl From<Fetched> for PartitionResponse {
    fn from(fetched: Fetched) -> Self {
        Self {
            fetched,
            refusal: None,
            current_leader: None,
        }
    }
}

impl PartitionResponse {
    /// The error of the fetch, and that of the acknowledgements.
    pub(crate) fn errors(&self) -> [ErrorCode; 2] {
        let fetch = if let Fetched::Failed(error) = self.fetched {
            error
        } else {
            ErrorCode::None
        };

        [
            fetch,
            self.refusal
                .as_ref()
                .map_or(ErrorCode::None, |refusal| refusal.code),
        ]
    }

    fn encode(&self, builder: &mut ResponseBuilder) {
        let [error, acknowledge_error] = self.errors();
        let writer = builder.writer();
        writer.int16(error.code());

        // Kafka sends no message with the error of a fetch.
        writer.null_string(FLEXIBLE);
        writer.int16(acknowledge_error.code());
        nullable_string(
            writer,
            self.refusal
                .as_ref()
                .and_then(|refusal| refusal.message.as_deref()),
        );

        let (leader_id, leader_epoch) = self.current_leader.unwrap_or_default();
        writer.int32(leader_id);
        writer.int32(leader_epoch);
        writer.unsigned_varint(NO_TAGGED_FIELDS);

        let acquired = if let Fetched::Records(acquired, slice) = &self.fetched {
            writer.bytes_length(slice.size_bytes, FLEXIBLE);
            builder.region(Arc::clone(&slice.file), slice.position, slice.size_bytes);
            acquired.as_slice()
        } else {
            writer.bytes_length(0, FLEXIBLE);
            &[]
        };

        let writer = builder.writer();
        writer.array_length(acquired.len(), FLEXIBLE);
        for records in acquired {
            writer.int64(records.first_offset.0);
            writer.int64(records.last_offset.0);
            writer.int16(records.delivery_count);
            writer.unsigned_varint(NO_TAGGED_FIELDS);
        }

        writer.unsigned_varint(NO_TAGGED_FIELDS);
    }
}

/// A response without an error of its own.
#[derive(Debug)]
pub(crate) struct ShareFetchResult<'a> {
    pub(crate) acquisition_lock_timeout_ms: i32,
    pub(crate) partitions: &'a BTreeMap<TopicIdPartition, PartitionResponse>,
    pub(crate) endpoints: &'a [NodeEndpoint],
}

impl ShareFetchResult<'_> {
    /// The approximate size of the response apart from its records.
    pub(crate) fn bytes_without_records(&self) -> usize {
        self.partitions.len() * PARTITION_BYTES
    }

    /// Appends the body to `writer`, which has the header.
    pub(crate) fn encode(&self, mut writer: Writer, throttle_time_ms: i32) -> Response {
        writer.int32(throttle_time_ms);
        writer.int16(ErrorCode::None.code());
        writer.null_string(FLEXIBLE);
        writer.int32(self.acquisition_lock_timeout_ms);

        let partitions: Vec<_> = self.partitions.iter().collect();
        let topics = || partitions.chunk_by(|((a, _), _), ((b, _), _)| a == b);
        writer.array_length(topics().count(), FLEXIBLE);

        let mut builder = ResponseBuilder::from_writer(writer);
        for topic in topics() {
            let ((topic_id, _), _) = topic[0];
            builder.writer().uuid(topic_id.0);
            builder.writer().array_length(topic.len(), FLEXIBLE);
            for ((_, index), partition) in topic {
                builder.writer().int32(index.0);
                partition.encode(&mut builder);
            }

            builder.writer().unsigned_varint(NO_TAGGED_FIELDS);
        }

        let writer = builder.writer();
        writer.array_length(self.endpoints.len(), FLEXIBLE);
        for endpoint in self.endpoints {
            writer.int32(endpoint.node_id);
            writer.string(&endpoint.host, FLEXIBLE);
            writer.int32(endpoint.port);
            nullable_string(writer, endpoint.rack.as_deref());
            writer.unsigned_varint(NO_TAGGED_FIELDS);
        }

        writer.unsigned_varint(NO_TAGGED_FIELDS);
        builder.finish()
    }
}

fn nullable_string(writer: &mut Writer, text: Option<&str>) {
    match text {
        Some(text) => writer.string(text, FLEXIBLE),
        None => writer.null_string(FLEXIBLE),
    }
}

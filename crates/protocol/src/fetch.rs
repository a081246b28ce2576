//! An encoder for Fetch responses that leaves out the records: the fields between the records of two partitions go into
//! a buffer, while the records themselves go directly from the file to the socket.

use dohle_model::Uuid;

use crate::node_endpoint::{NodeEndpoint, encode_last_section};
use crate::wire::Writer;

const FLEXIBLE_FROM: i16 = 12;
const TOPIC_IDS_FROM: i16 = 13;
const NODE_ENDPOINTS_FROM: i16 = 16;

/// The fields of a partition that precede its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartitionHead {
    /// The partition's index.
    pub partition_index: i32,
    /// The error code; 0 for success.
    pub error_code: i16,
    /// The offset after the last committed record; -1 after an error.
    pub high_watermark: i64,
    /// The offset up to which `read_committed` consumers may read; -1 after an error.
    pub last_stable_offset: i64,
    /// The first offset of the log; -1 after an error.
    pub log_start_offset: i64,
    /// The producer and first offset of each aborted transaction with records in the response, for consumers with
    /// `read_committed`; `None` for others.
    pub aborted_transactions: Option<Vec<(i64, i64)>>,
    /// The largest common epoch and its end offset, if the log of the reader has diverged (from version 12 on).
    pub diverging_epoch: Option<(i32, i64)>,
    /// The leader and its epoch, if the request went to the wrong broker (from version 12 on).
    pub current_leader: Option<(i32, i32)>,
    /// The replica from which the consumer should read instead, if there is a closer one (from version 11 on).
    pub preferred_read_replica: Option<i32>,
}

impl FetchPartitionHead {
    /// Creates the fields for an error.
    #[must_use]
    pub fn failed(partition_index: i32, error_code: i16) -> Self {
        Self {
            partition_index,
            error_code,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            aborted_transactions: None,
            diverging_epoch: None,
            current_leader: None,
            preferred_read_replica: None,
        }
    }
}

/// Encodes the body of a response piece by piece, in versions 4 to 18. Call the methods in the order of their
/// definition.
#[derive(Clone, Copy, Debug)]
pub struct FetchEncoder {
    version: i16,
    throttle_time_ms: i32,
}

impl FetchEncoder {
    /// Creates an encoder for a version from 4 to 18.
    #[must_use]
    pub fn new(version: i16) -> Self {
        Self {
            version,
            throttle_time_ms: 0,
        }
    }

    /// Tells the client to wait for this many milliseconds.
    #[must_use]
    pub fn with_throttle_time_ms(self, throttle_time_ms: i32) -> Self {
        Self {
            throttle_time_ms,
            ..self
        }
    }

    fn flexible(self) -> bool {
        self.version >= FLEXIBLE_FROM
    }

    /// Writes everything before the first topic.
    pub fn begin(self, writer: &mut Writer, error_code: i16, session_id: i32, topic_count: usize) {
        writer.int32(self.throttle_time_ms);
        if self.version >= 7 {
            writer.int16(error_code);
            writer.int32(session_id);
        }

        writer.array_length(topic_count, self.flexible());
    }

    /// Writes everything between the start of a topic and its first partition.
    pub fn topic(self, writer: &mut Writer, name: &str, id: Uuid, partition_count: usize) {
        if self.version >= TOPIC_IDS_FROM {
            writer.uuid(id);
        } else {
            writer.string(name, self.flexible());
        }

        writer.array_length(partition_count, self.flexible());
    }

    /// Writes the fields of a partition up to and including the length of its records.
    pub fn partition_head(
        self,
        writer: &mut Writer,
        head: &FetchPartitionHead,
        records_size_bytes: usize,
    ) {
        writer.int32(head.partition_index);
        writer.int16(head.error_code);
        writer.int64(head.high_watermark);
        writer.int64(head.last_stable_offset);

        if self.version >= 5 {
            writer.int64(head.log_start_offset);
        }

        if let Some(aborted) = &head.aborted_transactions {
            writer.array_length(aborted.len(), self.flexible());

            for (producer_id, first_offset) in aborted {
                writer.int64(*producer_id);
                writer.int64(*first_offset);
                if self.flexible() {
                    writer.unsigned_varint(0);
                }
            }
        } else {
            writer.null_array(self.flexible());
        }

        if self.version >= 11 {
            writer.int32(head.preferred_read_replica.unwrap_or(-1));
        }

        writer.bytes_length(records_size_bytes, self.flexible());
    }

    /// Writes everything after the records of a partition.
    pub fn partition_tail(self, writer: &mut Writer, head: &FetchPartitionHead) {
        if !self.flexible() {
            return;
        }

        let tagged = [
            head.diverging_epoch.is_some(),
            head.current_leader.is_some(),
        ];
        writer.unsigned_varint(tagged.into_iter().map(u32::from).sum());

        if let Some((epoch, end_offset)) = head.diverging_epoch {
            writer.tagged_field(0, |writer| {
                writer.int32(epoch);
                writer.int64(end_offset);
                writer.unsigned_varint(0);
            });
        }

        if let Some((leader, epoch)) = head.current_leader {
            writer.tagged_field(1, |writer| {
                writer.int32(leader);
                writer.int32(epoch);
                writer.unsigned_varint(0);
            });
        }
    }

    /// Writes everything after the last partition of a topic.
    pub fn topic_end(self, writer: &mut Writer) {
        if self.flexible() {
            writer.unsigned_varint(0);
        }
    }

    /// Writes everything after the last topic: the endpoints of the leaders in the partitions (from version 16 on).
    pub fn end(self, writer: &mut Writer, endpoints: &[NodeEndpoint]) {
        if self.flexible() {
            encode_last_section(
                writer,
                if self.version >= NODE_ENDPOINTS_FROM {
                    endpoints
                } else {
                    &[]
                },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::FetchResponse;
    use crate::wire::{Message, Reader};

    #[test]
    fn pieces_form_a_valid_response_in_every_version() {
        for version in 4..=18 {
            let encoder = FetchEncoder::new(version);

            let good = FetchPartitionHead {
                high_watermark: 10,
                last_stable_offset: 10,
                log_start_offset: 2,
                error_code: 0,
                aborted_transactions: Some(vec![(7, 3), (8, 4)]),
                preferred_read_replica: Some(7),
                ..FetchPartitionHead::failed(3, 0)
            };

            let bad = FetchPartitionHead {
                diverging_epoch: Some((4, 99)),
                current_leader: Some((1, 5)),
                ..FetchPartitionHead::failed(4, 6)
            };

            let mut writer = Writer::new();
            encoder.begin(&mut writer, 0, 0, 1);
            encoder.topic(&mut writer, "orders", Uuid([9; 16]), 2);
            encoder.partition_head(&mut writer, &good, 5);
            writer.raw(b"bytes");
            encoder.partition_tail(&mut writer, &good);
            encoder.partition_head(&mut writer, &bad, 0);
            encoder.partition_tail(&mut writer, &bad);
            encoder.topic_end(&mut writer);

            let endpoint = NodeEndpoint {
                node_id: 1,
                host: "b1".to_owned(),
                port: 9092,
                rack: Some("r".to_owned()),
            };

            encoder.end(&mut writer, &[endpoint]);

            let bytes = writer.into_bytes();
            let mut reader = Reader::new(&bytes);
            let response = FetchResponse::decode(&mut reader, version).unwrap();
            reader.finish().unwrap();

            let partitions = &response.responses[0].partitions;
            assert_eq!(partitions[0].records.as_deref(), Some(&b"bytes"[..]));

            let aborted = partitions[0].aborted_transactions.as_ref().unwrap();
            assert_eq!(
                aborted
                    .iter()
                    .map(|it| (it.producer_id, it.first_offset))
                    .collect::<Vec<_>>(),
                [(7, 3), (8, 4)]
            );
            assert_eq!(partitions[1].aborted_transactions, None);
            assert_eq!(
                partitions[1].records.as_deref(),
                Some(&b""[..]),
                "records must be empty, not null"
            );

            if version >= 11 {
                assert_eq!(
                    partitions
                        .iter()
                        .map(|it| it.preferred_read_replica)
                        .collect::<Vec<_>>(),
                    [7, -1]
                );
            }

            if version >= 12 {
                assert_eq!(partitions[1].diverging_epoch.end_offset, 99);
                assert_eq!(partitions[1].current_leader.leader_epoch, 5);
            }

            if version >= 16 {
                assert_eq!(response.node_endpoints[0].rack.as_deref(), Some("r"));
            }
        }
    }
}

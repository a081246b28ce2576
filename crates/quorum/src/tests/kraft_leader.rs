//! The log of a KRaft quorum, and the responses of its voters to an observer.

use bytes::Bytes;
use dohle_protocol::messages::{
    FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, fetch_response,
    fetch_snapshot_response,
};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::records::control::{LeaderChangeMessage, SnapshotFooterRecord};
use dohle_protocol::records::metadata::MetadataRecord;
use dohle_protocol::{ErrorCode, Writer};

use super::wire::encode;

/// The port of voter 0. The others follow.
pub(super) const FIRST_PORT: u16 = 9000;

pub(super) fn batch(base_offset: i64, epoch: i32, records: &[MetadataRecord]) -> Bytes {
    let mut batch = BatchBuilder::default();
    for record in records {
        let mut frame = Writer::new();
        record.encode_frame(&mut frame);
        batch.record(1, None, Some(frame.as_slice()), &[]);
    }

    placed(batch, base_offset, epoch)
}

pub(super) fn control_batch(base_offset: i64, epoch: i32, kind: i16, value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::default().control();
    batch.record(
        1,
        Some(&[[0, 0], kind.to_be_bytes()].concat()),
        Some(value),
        &[],
    );

    placed(batch, base_offset, epoch)
}

fn placed(batch: BatchBuilder, base_offset: i64, epoch: i32) -> Bytes {
    let batch = batch.build();
    let prefix = BatchHeader::decode(&batch)
        .unwrap()
        .patched_prefix(base_offset, epoch);

    [&prefix[..], &batch[BatchHeader::PREFIX_BYTES..]]
        .concat()
        .into()
}

pub(super) fn checkpoint(epoch: i32, records: &[MetadataRecord]) -> Vec<Bytes> {
    let footer = encode(&SnapshotFooterRecord { version: 0 }, 0);
    let end = i64::try_from(records.len()).unwrap();
    vec![
        batch(0, epoch, records),
        control_batch(end, epoch, SnapshotFooterRecord::TYPE, &footer),
    ]
}

#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) end_offset: i64,
    pub(super) epoch: i32,
    bytes: Bytes,
}

#[derive(Clone, Debug)]
struct Snapshot {
    end_offset: i64,
    epoch: i32,
    bytes: Bytes,
}

#[derive(Clone, Debug, Default)]
pub(super) struct KraftLeader {
    pub(super) id: i32,
    pub(super) epoch: i32,
    /// Also those before the snapshot, which no response contains.
    pub(super) batches: Vec<Batch>,
    /// The offset below which no election changes the log.
    pub(super) committed: i64,
    /// The offset of the first batch of this epoch. The leader has a high watermark once that is committed.
    pub(super) epoch_start: i64,
    snapshot: Option<Snapshot>,
}

impl KraftLeader {
    pub(super) fn end_offset(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.end_offset)
    }

    pub(super) fn append(&mut self, records: &[MetadataRecord]) {
        let base = self.end_offset();
        let epoch = self.epoch;
        let end_offset = base + i64::try_from(records.len()).unwrap();
        self.batches.push(Batch {
            end_offset,
            epoch,
            bytes: batch(base, epoch, records),
        });
    }

    /// Elects a voter whose log ends at `end_offset`.
    pub(super) fn elect(&mut self, id: i32, end_offset: i64) {
        assert!(end_offset >= self.committed);

        self.batches.retain(|batch| batch.end_offset <= end_offset);
        self.epoch_start = self.end_offset();
        self.id = id;
        self.epoch += 1;

        let change = encode(
            &LeaderChangeMessage {
                leader_id: id,
                ..Default::default()
            },
            0,
        );

        let bytes = control_batch(
            self.epoch_start,
            self.epoch,
            LeaderChangeMessage::TYPE,
            &change,
        );

        self.batches.push(Batch {
            end_offset: self.epoch_start + 1,
            epoch: self.epoch,
            bytes,
        });
    }

    /// Replaces the committed batches, and the snapshot before, by `records`.
    pub(super) fn take_snapshot(&mut self, records: &[MetadataRecord]) {
        let epoch = self
            .batches
            .iter()
            .find(|batch| batch.end_offset == self.committed)
            .unwrap()
            .epoch;

        let bytes = checkpoint(epoch, records).concat().into();
        self.snapshot = Some(Snapshot {
            end_offset: self.committed,
            epoch,
            bytes,
        });
    }

    fn refusal(&self, voter: i32, epoch: i32) -> ErrorCode {
        match epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Less => ErrorCode::FencedLeaderEpoch,
            std::cmp::Ordering::Greater => ErrorCode::UnknownLeaderEpoch,
            std::cmp::Ordering::Equal if voter != self.id => ErrorCode::NotLeaderOrFollower,
            std::cmp::Ordering::Equal => ErrorCode::None,
        }
    }

    /// The response of a voter. It has a whole batch if there is one, and may end with a part of another.
    pub(super) fn fetch(
        &self,
        voter: i32,
        request: &FetchRequest,
        size_bytes: usize,
    ) -> FetchResponse {
        assert_eq!(
            (request.replica_id, request.replica_state.replica_id),
            (-1, -1),
            "a voter's id would acknowledge"
        );

        let asked = &request.topics[0].partitions[0];
        let offset = asked.fetch_offset;
        let epoch = asked.last_fetched_epoch;
        assert!(
            offset >= 0 && (0..=asked.current_leader_epoch).contains(&epoch),
            "Kafka refuses {asked:?}"
        );

        let mut partition = fetch_response::PartitionData {
            error_code: self.refusal(voter, asked.current_leader_epoch).code(),
            high_watermark: if self.committed > self.epoch_start && voter == self.id {
                self.committed
            } else {
                -1
            },
            current_leader: fetch_response::LeaderIdAndEpoch {
                leader_id: self.id,
                leader_epoch: self.epoch,
            },
            ..Default::default()
        };

        let last_of_epoch = self.batches.iter().rfind(|batch| batch.epoch <= epoch);
        let (known_epoch, known_end) =
            last_of_epoch.map_or((0, 0), |batch| (batch.epoch, batch.end_offset));
        let is_needed = |it: &&Snapshot| {
            offset < it.end_offset
                || epoch < it.epoch
                || (offset == it.end_offset && epoch != it.epoch)
        };

        if partition.error_code != 0 {
            partition.high_watermark = -1;
        } else if let Some(snapshot) = self.snapshot.as_ref().filter(is_needed) {
            partition.snapshot_id = fetch_response::SnapshotId {
                end_offset: snapshot.end_offset,
                epoch: snapshot.epoch,
            };
        } else if known_epoch != epoch || known_end < offset {
            partition.diverging_epoch = fetch_response::EpochEndOffset {
                epoch: known_epoch,
                end_offset: known_end,
            };
        } else {
            let later = self
                .batches
                .iter()
                .filter(|batch| batch.end_offset > offset);
            let later: Vec<Bytes> = later.map(|batch| batch.bytes.clone()).collect();
            let mut records = later.concat();
            records.truncate(size_bytes.max(later.first().map_or(0, Bytes::len)));
            partition.records = Some(records.into());
        }

        let port = i32::from(FIRST_PORT) + self.id;
        let endpoint = (self.id >= 0).then(|| fetch_response::NodeEndpoint {
            node_id: self.id,
            port,
            ..Default::default()
        });

        FetchResponse {
            responses: vec![fetch_response::FetchableTopicResponse {
                partitions: vec![partition],
                ..Default::default()
            }],
            node_endpoints: endpoint.into_iter().collect(),
            ..Default::default()
        }
    }

    pub(super) fn fetch_snapshot(
        &self,
        voter: i32,
        request: &FetchSnapshotRequest,
        size_bytes: usize,
    ) -> FetchSnapshotResponse {
        assert_eq!(
            request.replica_id, -1,
            "a voter's id would keep the leader in office"
        );

        let asked = &request.topics[0].partitions[0];
        let end_offset = asked.snapshot_id.end_offset;
        let epoch = asked.snapshot_id.epoch;
        let mut partition = fetch_snapshot_response::PartitionSnapshot {
            error_code: self.refusal(voter, asked.current_leader_epoch).code(),
            snapshot_id: fetch_snapshot_response::SnapshotId { end_offset, epoch },
            current_leader: fetch_snapshot_response::LeaderIdAndEpoch {
                leader_id: self.id,
                leader_epoch: self.epoch,
            },
            position: asked.position,
            ..Default::default()
        };

        match self
            .snapshot
            .as_ref()
            .filter(|it| (it.end_offset, it.epoch) == (end_offset, epoch))
        {
            _ if partition.error_code != 0 => {}
            None => partition.error_code = ErrorCode::SnapshotNotFound.code(),
            Some(Snapshot { bytes, .. }) => {
                let start = usize::try_from(asked.position).unwrap();
                partition.size = i64::try_from(bytes.len()).unwrap();
                partition.unaligned_records =
                    bytes.slice(start..bytes.len().min(start + size_bytes));
            }
        }

        let topic = fetch_snapshot_response::TopicSnapshot {
            partitions: vec![partition],
            ..Default::default()
        };

        FetchSnapshotResponse {
            topics: vec![topic],
            ..Default::default()
        }
    }
}

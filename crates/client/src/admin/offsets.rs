//! Where partitions start and end, and the deletion of their oldest records.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, ListOffsetsRequest};

use super::{Admin, Results};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::{ask_leaders, by_topic};
use crate::offsets::list_offsets;

/// An offset for each partition.
pub type Offsets = BTreeMap<PartitionName, i64>;

/// Which offset of a partition is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The high watermark.
    Latest,
    /// The log start offset.
    Earliest,
    /// The offset of the record with the highest timestamp.
    MaxTimestamp,
    /// The first offset on the broker's own disks.
    EarliestLocal,
    /// The last offset in tiered storage.
    LatestTiered,
    /// The first offset that awaits its upload to tiered storage.
    EarliestPendingUpload,
    /// The offset of the first record from this time on, in milliseconds since 1970.
    Timestamp(i64),
}

impl OffsetSpec {
    /// The kinds with a name, each with its code in place of a timestamp, and the first version of ListOffsets that
    /// knows it.
    pub const NAMED: [(Self, &'static str, i64, i16); 6] = [
        (Self::Latest, "latest", -1, 1),
        (Self::Earliest, "earliest", -2, 1),
        (Self::MaxTimestamp, "max-timestamp", -3, 7),
        (Self::EarliestLocal, "earliest-local", -4, 8),
        (Self::LatestTiered, "latest-tiered", -5, 9),
        (
            Self::EarliestPendingUpload,
            "earliest-pending-upload",
            -6,
            11,
        ),
    ];

    /// The meaning of a number as ListOffsets defines it: a negative code, or else a timestamp.
    #[must_use]
    pub fn from_code(code: i64) -> Self {
        Self::NAMED
            .into_iter()
            .find(|named| named.2 == code)
            .map_or(Self::Timestamp(code), |(spec, ..)| spec)
    }
}

impl Admin {
    /// An offset of each partition, or -1 if there is no such record. A partition that does not exist or has no leader
    /// fails at once. Fails as a whole with [`ClientError::TooOld`] if the brokers do not know `spec`.
    pub async fn list_offsets(
        &self,
        partitions: &BTreeSet<PartitionName>,
        spec: OffsetSpec,
    ) -> Result<Results<PartitionName, i64>, ClientError> {
        let cluster = self.cluster.operation("listOffsets");
        let timestamp = match (
            spec,
            OffsetSpec::NAMED.into_iter().find(|named| named.0 == spec),
        ) {
            (_, Some((_, name, code, version))) => {
                cluster
                    .require::<ListOffsetsRequest>(Route::Any, version, name)
                    .await?;
                code
            }
            (OffsetSpec::Timestamp(timestamp), None) => timestamp,
            (_, None) => unreachable!("all other kinds have a name"),
        };

        list_offsets(&cluster, partitions, timestamp).await
    }

    /// Like [`list_offsets`](Self::list_offsets), for callers that need all of them. The error names the partitions
    /// that do not exist, or else those without a leader.
    pub async fn list_all_offsets(
        &self,
        partitions: &BTreeSet<PartitionName>,
        spec: OffsetSpec,
    ) -> Result<Offsets, ClientError> {
        require_all(&self.list_offsets(partitions, spec).await?, partitions)
    }

    /// Deletes the records before these offsets; -1 stands for the high watermark. Returns the new log start offsets.
    pub async fn delete_records(
        &self,
        offsets: &Offsets,
    ) -> Result<Results<PartitionName, i64>, ClientError> {
        let cluster = self.cluster.operation("deleteRecords");
        let timeout_ms = cluster.remaining_ms();
        let request = |led: &[PartitionName]| {
            let topics = by_topic(led).map(|(name, indexes)| {
                let partition = |index| DeleteRecordsPartition {
                    partition_index: index,
                    offset: offsets[&(name.clone(), index)],
                };

                DeleteRecordsTopic {
                    partitions: indexes.into_iter().map(partition).collect(),
                    name,
                }
            });

            DeleteRecordsRequest {
                topics: topics.collect(),
                timeout_ms,
            }
        };

        let read = |deleted: DeleteRecordsResponse| {
            let mut results = Results::new();
            for topic in deleted.topics {
                for it in topic.partitions {
                    let start = ClientError::check(it.error_code, None).map(|()| it.low_watermark);
                    results.insert((topic.name.clone(), it.partition_index), start);
                }
            }

            results
        };

        ask_leaders(&cluster, &offsets.keys().cloned().collect(), request, read).await
    }
}

/// The offsets of these partitions, all of which are in `listed`.
pub(super) fn require_all(
    listed: &Results<PartitionName, i64>,
    partitions: &BTreeSet<PartitionName>,
) -> Result<Offsets, ClientError> {
    for (code, finding) in [
        (ErrorCode::UnknownTopicOrPartition, "do not exist"),
        (ErrorCode::LeaderNotAvailable, "have no leader"),
    ] {
        let failed = partitions.iter().filter(|it| {
            listed[it]
                .as_ref()
                .is_err_and(|error| error.code() == Some(code))
        });
        let names: Vec<_> = failed
            .map(|(topic, index)| format!("{topic}-{index}"))
            .collect();
        if !names.is_empty() {
            let text = format!("The partitions \"{}\" {finding}", names.join(","));
            return Err(ClientError::refused(code.code(), Some(&text)));
        }
    }

    partitions
        .iter()
        .map(|partition| Ok((partition.clone(), listed[partition].clone()?)))
        .collect()
}

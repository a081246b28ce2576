//! The log directories of brokers, and the moves of replicas between them (KIP-113).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use dohle_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use dohle_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use dohle_seams::Backoff;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{Admin, Results, all};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;
use crate::scatter::results_for;

/// The delay until a broker is asked again that has not created a new replica yet.
const REPLICA_BACKOFF: Duration = Duration::from_millis(100);

/// The id of a broker, and a partition.
pub type Replica = (i32, PartitionName);
/// The path of the log directory that each replica belongs in.
pub type LogDirMoves = BTreeMap<Replica, String>;

/// A log directory of a broker.
#[derive(Clone, Debug, Default)]
pub struct LogDirDescription {
    /// The absolute path.
    pub path: String,
    /// Why the directory is offline, if it is.
    pub error: Option<ClientError>,
    /// The size of the directory's volume. Brokers before Kafka 3.3 do not report it.
    pub total_bytes: Option<u64>,
    /// The free space on the directory's volume. Brokers before Kafka 3.3 do not report it.
    pub usable_bytes: Option<u64>,
    /// Whether a broker of Dohle refuses records for lack of space. For a broker that does not report that, it is
    /// whether less than the default reserve is free.
    pub is_almost_full: bool,
    /// Whether the directory gets no new replicas. Brokers before Kafka 4.3 have no cordons.
    pub is_cordoned: bool,
    /// The replicas in the directory, in the broker's order.
    pub replicas: Vec<ReplicaInfo>,
}

/// A replica in a log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaInfo {
    /// The partition.
    pub partition: PartitionName,
    /// The size of its segments.
    pub size_bytes: i64,
    /// How many offsets the replica is behind the high watermark, or as a future replica behind the current one.
    pub offset_lag: i64,
    /// Whether the replica is the copy that a move to this directory is writing.
    pub is_future: bool,
}

/// The files of a replica in one log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaLocation {
    /// The path of the directory.
    pub path: String,
    /// The size of the segments.
    pub size_bytes: i64,
}

/// The log directories that hold replicas, and those that replicas are moving to.
#[derive(Clone, Debug, Default)]
pub struct ReplicaLocations {
    /// Where each replica is.
    pub current: BTreeMap<Replica, ReplicaLocation>,
    /// Where replicas are being copied to.
    pub future: BTreeMap<Replica, ReplicaLocation>,
}

impl ReplicaLocations {
    /// Whether a replica exists and does not move.
    #[must_use]
    pub fn is_at_rest(&self, replica: &Replica) -> bool {
        self.current.contains_key(replica) && !self.future.contains_key(replica)
    }

    /// The moves that cancel those of these that are running: each leads to the current directory.
    #[must_use]
    pub fn cancellations(&self, moves: &LogDirMoves) -> LogDirMoves {
        let running = moves
            .keys()
            .filter(|replica| self.future.contains_key(replica));
        running
            .filter_map(|replica| Some((replica.clone(), self.current.get(replica)?.path.clone())))
            .collect()
    }
}

impl Admin {
    /// The log directories of brokers, in each broker's order.
    pub async fn describe_log_dirs(
        &self,
        brokers: &BTreeSet<i32>,
    ) -> Results<i32, Vec<LogDirDescription>> {
        let calls = brokers
            .iter()
            .copied()
            .map(|id| async move { (id, self.describe_log_dirs_of(id).await) });
        join_all(calls).await.into_iter().collect()
    }

    pub(super) async fn describe_log_dirs_of(
        &self,
        broker: i32,
    ) -> Result<Vec<LogDirDescription>, ClientError> {
        self.ask_for_log_dirs(
            broker,
            &DescribeLogDirsRequest {
                topics: None,
                wants_room: true,
            },
        )
        .await
    }

    /// The log directories of a broker without their replicas, of which there may be very many.
    pub(super) async fn describe_disks_of(
        &self,
        broker: i32,
    ) -> Result<Vec<LogDirDescription>, ClientError> {
        self.ask_for_log_dirs(
            broker,
            &DescribeLogDirsRequest {
                topics: Some(Vec::new()),
                wants_room: true,
            },
        )
        .await
    }

    async fn ask_for_log_dirs(
        &self,
        broker: i32,
        request: &DescribeLogDirsRequest,
    ) -> Result<Vec<LogDirDescription>, ClientError> {
        let described = self
            .cluster
            .operation("describeLogDirs")
            .call(Route::Node(broker), request)
            .await?;
        ClientError::check(described.error_code, None)?;

        // Before version 3, a denial has no code.
        if described.results.is_empty() {
            return Err(ClientError::refused(
                ErrorCode::ClusterAuthorizationFailed.code(),
                None,
            ));
        }

        Ok(described.results.into_iter().map(description).collect())
    }

    /// Where the replicas of these brokers are, as far as the brokers are alive.
    pub async fn describe_replica_log_dirs(
        &self,
        brokers: &BTreeSet<i32>,
    ) -> Result<ReplicaLocations, ClientError> {
        let alive = brokers & &self.list_node_ids().await?;
        let mut locations = ReplicaLocations::default();
        for (broker, directories) in all(self.describe_log_dirs(&alive).await)? {
            for directory in directories {
                for it in directory.replicas {
                    let kind = if it.is_future {
                        &mut locations.future
                    } else {
                        &mut locations.current
                    };

                    let location = ReplicaLocation {
                        path: directory.path.clone(),
                        size_bytes: it.size_bytes,
                    };
                    kind.insert((broker, it.partition), location);
                }
            }
        }

        Ok(locations)
    }

    /// Starts moves. A reassignment may be about to create a replica, so a broker that lacks one is asked again for up
    /// to `patience`. After that, the replica fails with `REPLICA_NOT_AVAILABLE`.
    pub async fn alter_replica_log_dirs(
        &self,
        moves: &LogDirMoves,
        patience: Duration,
    ) -> Results<Replica, ()> {
        let mut by_broker: BTreeMap<i32, LogDirMoves> = BTreeMap::new();
        for (replica, path) in moves {
            by_broker
                .entry(replica.0)
                .or_default()
                .insert(replica.clone(), path.clone());
        }

        let deadline = Instant::now() + patience;
        let calls = by_broker.into_iter().map(|(broker, mut moves)| async move {
            let mut results = Results::new();
            let mut retries = Backoff::constant(REPLICA_BACKOFF).retry_until(deadline);
            loop {
                let answered = self.request_moves(broker, &moves).await;
                results.extend(results_for(moves.keys().cloned(), answered));

                let is_missing =
                    |error: &ClientError| error.code() == Some(ErrorCode::ReplicaNotAvailable);
                moves.retain(|replica, _| results[replica].as_ref().is_err_and(is_missing));

                if moves.is_empty() || !retries.wait().await {
                    return results;
                }
            }
        });

        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn request_moves(
        &self,
        broker: i32,
        moves: &LogDirMoves,
    ) -> Result<Results<Replica, ()>, ClientError> {
        let mut by_path: BTreeMap<&String, Vec<&PartitionName>> = BTreeMap::new();
        for ((_, partition), path) in moves {
            by_path.entry(path).or_default().push(partition);
        }

        let dirs = by_path
            .into_iter()
            .map(|(path, partitions)| AlterReplicaLogDir {
                path: path.clone(),
                topics: by_topic(partitions)
                    .map(|(name, partitions)| AlterReplicaLogDirTopic { name, partitions })
                    .collect(),
            });

        let request = AlterReplicaLogDirsRequest {
            dirs: dirs.collect(),
        };
        let mut results = Results::new();
        for topic in self
            .cluster
            .operation("alterReplicaLogDirs")
            .call(Route::Node(broker), &request)
            .await?
            .results
        {
            for it in topic.partitions {
                let replica = (broker, (topic.topic_name.clone(), it.partition_index));
                results.insert(replica, ClientError::check(it.error_code, None));
            }
        }

        Ok(results)
    }
}

/// The reserve of a log directory. Apache Kafka reports none, and gets the one that Dohle has by default.
pub(super) fn reserve_bytes_of(described: &DescribeLogDirsResult) -> u64 {
    const FIXED_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;

    let total_bytes = u64::try_from(described.total_bytes).unwrap_or(0);
    u64::try_from(described.reserve_bytes)
        .unwrap_or_else(|_| dohle_seams::reserve_bytes(total_bytes, FIXED_BYTES_MAX))
}

fn description(described: DescribeLogDirsResult) -> LogDirDescription {
    let replicas = described.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| ReplicaInfo {
            partition: (topic.name.clone(), it.partition_index),
            size_bytes: it.partition_size,
            offset_lag: it.offset_lag,
            is_future: it.is_future_key,
        })
    });

    let usable_bytes = u64::try_from(described.usable_bytes).ok();
    let lacks_reserve = usable_bytes.is_some_and(|free| free < reserve_bytes_of(&described));

    LogDirDescription {
        is_almost_full: described.is_almost_full || lacks_reserve,
        replicas: replicas.collect(),
        path: described.log_dir,
        is_cordoned: described.is_cordoned,
        error: ClientError::check(described.error_code, None).err(),
        total_bytes: described.total_bytes.try_into().ok(),
        usable_bytes,
    }
}

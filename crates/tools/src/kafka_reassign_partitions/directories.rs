//! The moves between log directories, which each broker runs (KIP-113).

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{ClientError, Cluster, PartitionName, Route, by_topic};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::AlterReplicaLogDirsRequest;
use dohle_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use tokio::time::{Instant, sleep};

use super::plan::{self, Directories, Replica};
use super::{fail, plural};
use crate::tool::{Ended, Failure};
use crate::topics::Replicas;
use crate::{java, kafka_log_dirs};

/// The pause until a broker is asked again that has not created a new replica yet.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The files of a replica in one log directory.
pub(super) struct Location {
    pub(super) path: String,
    pub(super) size_bytes: i64,
}

/// The log directories that hold replicas, and those that replicas are moving to.
#[derive(Default)]
pub(super) struct Locations {
    pub(super) current: BTreeMap<Replica, Location>,
    pub(super) future: BTreeMap<Replica, Location>,
}

impl Locations {
    /// Asks those of the brokers that are alive.
    pub(super) async fn of(cluster: &mut Cluster, brokers: BTreeSet<i32>) -> Result<Self, ClientError> {
        let mut locations = Self::default();
        for broker in &brokers & &kafka_log_dirs::live_brokers(cluster).await? {
            for directory in kafka_log_dirs::describe(cluster, broker).await? {
                for (topic, it) in
                    directory.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (&topic.name, it)))
                {
                    let kind = if it.is_future_key { &mut locations.future } else { &mut locations.current };
                    let location = Location { path: directory.log_dir.clone(), size_bytes: it.partition_size };
                    kind.insert((broker, (topic.clone(), it.partition_index)), location);
                }
            }
        }
        Ok(locations)
    }

    /// Whether a replica exists and does not move.
    pub(super) fn is_at_rest(&self, replica: &Replica) -> bool {
        self.current.contains_key(replica) && !self.future.contains_key(replica)
    }

    /// The current directories of those planned replicas that are moving. A move to there cancels the running one.
    pub(super) fn origins(self, planned: &Directories) -> Directories {
        let moving =
            self.current.into_iter().filter(|(it, _)| planned.contains_key(it) && self.future.contains_key(it));
        moving.map(|(replica, location)| (replica, location.path)).collect()
    }

    /// The line of `--verify` for a replica that belongs in the directory `wanted`.
    pub(super) fn state(&self, replica: &Replica, wanted: &str) -> String {
        let (broker, partition) = (replica.0, java::partition(&replica.1));
        match [&self.current, &self.future].map(|kind| kind.get(replica).map(|it| it.path.as_str())) {
            [None, _] => format!(
                "Partition {partition} is not found in any live log dir on broker {broker}. There is likely an offline log \
                 directory on the broker."
            ),
            [Some(path), None] if path == wanted => {
                format!("Reassignment of replica {} completed successfully.", name(replica))
            }
            [Some(path), None] => {
                format!("Partition {partition} on broker {broker} is not being moved from log dir {path} to {wanted}.")
            }
            [_, Some(path)] if path == wanted => {
                format!("Reassignment of replica {} is still in progress.", name(replica))
            }
            [_, Some(path)] => format!(
                "Partition {partition} on broker {broker} is being moved to log dir {path} instead of {wanted}."
            ),
        }
    }
}

fn name((broker, (topic, index)): &Replica) -> String {
    format!("{topic}-{index}-{broker}")
}

/// The plan that leads back to the current replicas in their current directories.
pub(super) async fn as_plan(cluster: &mut Cluster, current: &Replicas) -> Result<String, ClientError> {
    let locations = Locations::of(cluster, current.values().flatten().copied().collect()).await?;
    Ok(plan::to_json(current, &locations.current.into_iter().map(|(replica, it)| (replica, it.path)).collect()))
}

/// Starts moves, and waits for up to `patience` until brokers have the replicas that are new to them.
pub(super) async fn start(
    cluster: &mut Cluster,
    mut moves: Directories,
    patience: Duration,
    out: &mut dyn Write,
) -> Ended {
    let began = Instant::now();
    loop {
        for broker in plan::brokers_of(&moves) {
            for partition in request(cluster, broker, &moves).await? {
                let name = java::partition(&partition);
                let path = moves.remove(&(broker, partition)).unwrap_or_default();
                writeln!(
                    out,
                    "Successfully started moving log directory to {path} for replica {name} with broker {broker} "
                )?;
            }
        }
        if moves.is_empty() {
            return Ok(ExitCode::SUCCESS);
        }
        if began.elapsed() >= patience {
            let names = java::joined(moves.keys().map(name), ",");
            return fail(
                &format!("Timed out before log directory move{} could be started for: {names}", plural(moves.len())),
                out,
            );
        }
        out.flush()?;
        sleep(ASK_AGAIN).await;
    }
}

/// Asks a broker for its moves, and returns those that it has started.
async fn request(cluster: &mut Cluster, broker: i32, moves: &Directories) -> Result<BTreeSet<PartitionName>, Failure> {
    let mut by_path: BTreeMap<&String, Vec<&PartitionName>> = BTreeMap::new();
    for ((_, partition), path) in moves.iter().filter(|((id, _), _)| *id == broker) {
        by_path.entry(path).or_default().push(partition);
    }
    let dirs = by_path.into_iter().map(|(path, partitions)| AlterReplicaLogDir {
        path: path.clone(),
        topics: by_topic(partitions).map(|(name, partitions)| AlterReplicaLogDirTopic { name, partitions }).collect(),
    });
    cluster.begin("alterReplicaLogDirs");
    let mut started = BTreeSet::new();
    for topic in cluster.call(Route::Node(broker), &AlterReplicaLogDirsRequest { dirs: dirs.collect() }).await?.results
    {
        for result in topic.partitions.iter().filter(|it| it.error_code != ErrorCode::ReplicaNotAvailable.code()) {
            let replica = (broker, (topic.topic_name.clone(), result.partition_index));
            ClientError::check(result.error_code, None)
                .map_err(|error| Failure::text(format!("Failed to alter dir for {}: {error}", name(&replica))))?;
            started.insert(replica.1);
        }
    }
    Ok(started)
}

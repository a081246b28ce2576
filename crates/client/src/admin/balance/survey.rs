//! Describes a cluster in the terms of the planner.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_balancer::{Broker, BrokerState, Cluster, Disk, Partition, Replica, room_bytes};
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::DescribeLogDirsRequest;
use dohle_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use futures_util::future::join_all;

use crate::admin::log_dirs::reserve_bytes_of;
use crate::admin::{Admin, PartitionInfo, Rates};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// How long a broker may take to describe its log directories. One that takes longer counts as down.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// Why a partition must stay as it is for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pin {
    /// The partition is being reassigned, or a replica is changing its disk.
    Moving,
    /// The partition has no leader to copy from.
    Leaderless,
    /// This broker is down, so a move would take away one of the few replicas that are in sync.
    Down(i32),
    /// This broker is cordoned, and the controller refuses any assignment that names it.
    Cordoned(i32),
}

/// A cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The input of the planner. A partition that is being reassigned is at its target already.
    pub cluster: Cluster,
    /// The name of each of the planner's partitions.
    pub names: Vec<PartitionName>,
    /// Why partitions are pinned, by their index.
    pub pins: BTreeMap<usize, Pin>,
    /// The paths of the disks of each broker that has answered.
    pub paths: BTreeMap<i32, Vec<String>>,
    /// The draining brokers that the cluster does not know.
    pub unregistered: BTreeSet<i32>,
    /// The brokers that are not fenced, and have not answered.
    pub silent: BTreeSet<i32>,
    /// The number of replicas that each broker has at this moment.
    pub held: BTreeMap<i32, usize>,
    /// The partitions whose preferred leader is in sync and does not lead.
    pub needing_preferred_election: BTreeSet<PartitionName>,
    /// The topics on the disks of draining brokers that the metadata does not list: the client may not describe them,
    /// or they are being deleted.
    pub unlisted_topics: BTreeSet<String>,
    /// The topics on any disk that the client may not describe.
    pub hidden_topics: BTreeSet<String>,
}

/// What the disks say about a partition.
#[derive(Default)]
struct Stored {
    size_bytes: u64,
    /// The broker, the disk and the size of each replica.
    disks: Vec<(i32, usize, u64)>,
    /// The broker, the disk and the size of each copy that is on its way to another disk.
    future_disks: Vec<(i32, usize, u64)>,
}

impl Admin {
    /// Describes the brokers and all partitions. The `draining` brokers are listed even if they are not registered.
    /// Needs Describe on the cluster and on the topics.
    pub async fn survey(&self, draining: &BTreeSet<i32>) -> Result<Survey, ClientError> {
        let mut nodes = match self.describe_cluster_with_fenced_brokers().await {
            Err(ClientError::TooOld { .. } | ClientError::Unsupported(_)) => {
                self.list_nodes().await?
            }
            described => described?.nodes,
        };

        nodes.sort_by_key(|node| node.id);

        let alive = nodes
            .iter()
            .filter(|node| !node.is_fenced)
            .map(|node| node.id)
            .collect();
        let mut directories = self
            .read_log_dirs(
                &alive,
                &DescribeLogDirsRequest {
                    topics: None,
                    wants_room: true,
                },
            )
            .await?;

        let reassignments = self.list_partition_reassignments(None).await?;
        let topics = self.list_topics().await?;
        let rates = match self.describe_topic_rates(None).await {
            Ok(rates) if rates.unanswered.is_empty() => rates.topics,
            // Brokers of Apache Kafka report no traffic, and the rates of some brokers would make only those look busy.
            _ => BTreeMap::new(),
        };

        let unregistered = draining - &nodes.iter().map(|node| node.id).collect();
        let silent = &alive - &directories.keys().copied().collect();
        let mut survey = Survey {
            unregistered: unregistered.clone(),
            silent,
            ..Survey::default()
        };

        let mut stored: BTreeMap<String, BTreeMap<i32, Stored>> = BTreeMap::new();
        for (id, rack) in nodes
            .iter()
            .map(|node| (node.id, node.rack.clone()))
            .chain(unregistered.iter().map(|id| (*id, None)))
        {
            let online = directories.remove(&id).unwrap_or_default();
            let state = match () {
                () if draining.contains(&id) => BrokerState::Draining,
                () if online.is_empty() => BrokerState::Down,
                () if online.iter().all(|directory| directory.is_cordoned) => BrokerState::Cordoned,
                () => BrokerState::Open,
            };

            if state == BrokerState::Draining {
                let on_disks = online
                    .iter()
                    .flat_map(|it| &it.topics)
                    .filter(|it| !it.partitions.is_empty());
                survey.unlisted_topics.extend(
                    on_disks
                        .map(|it| it.name.clone())
                        .filter(|it| !topics.contains_key(it)),
                );
            }

            let disks = online.iter().map(disk).collect();
            survey.cluster.brokers.push(Broker {
                id: BrokerId(id),
                rack,
                state,
                disks,
            });

            survey.add_disks(id, online, &mut stored);
        }

        let states = survey
            .cluster
            .brokers
            .iter()
            .map(|broker| (broker.id.0, broker.state))
            .collect();

        for (topic, (name, description)) in (0..).zip(topics) {
            let mut stored = stored.remove(&name).unwrap_or_default();
            let first = survey.cluster.partitions.len();

            for mut info in description.partitions {
                let name = (name.clone(), info.index);
                let stored = stored.remove(&info.index).unwrap_or_default();
                info.replicas
                    .iter()
                    .for_each(|id| *survey.held.entry(*id).or_default() += 1);

                let reassignment = reassignments.get(&name);
                if let Some(running) = reassignment {
                    info.replicas.clone_from(&running.replicas);
                    info.replicas
                        .retain(|id| !running.removing_replicas.contains(id));
                }

                let adding = reassignment.map_or(&[][..], |running| &running.adding_replicas);
                survey.reserve_room(&stored, adding);

                let is_moving = reassignment.is_some() || !stored.future_disks.is_empty();
                let pin = if is_moving {
                    Some(Pin::Moving)
                } else {
                    obstacle(&info, &states)
                };
                survey.add_partition(name, topic, &info, &stored, pin);
            }

            divide_traffic(
                rates.get(&name).copied().unwrap_or_default(),
                &mut survey.cluster.partitions[first..],
            );
        }

        stored.retain(|_, partitions| !partitions.is_empty());

        if !stored.is_empty() {
            let mut described = self
                .describe_topics(&Vec::from_iter(stored.into_keys()))
                .await;
            described.retain(|_, result| {
                result
                    .as_ref()
                    .is_err_and(ClientError::is_authorization_failure)
            });
            survey.hidden_topics = described.into_keys().collect();
        }

        Ok(survey)
    }

    /// The online log directories of each of these brokers that answers, by path. Needs Describe on the cluster.
    pub async fn describe_disks(
        &self,
        brokers: &BTreeSet<i32>,
    ) -> Result<BTreeMap<i32, BTreeMap<String, Disk>>, ClientError> {
        let directories = self
            .read_log_dirs(
                brokers,
                &DescribeLogDirsRequest {
                    topics: Some(Vec::new()),
                    wants_room: true,
                },
            )
            .await?;

        let by_path = |online: &[DescribeLogDirsResult]| {
            online
                .iter()
                .map(|it| (it.log_dir.clone(), disk(it)))
                .collect()
        };

        Ok(directories
            .iter()
            .map(|(id, online)| (*id, by_path(online)))
            .collect())
    }

    /// The log directories that are online, ordered by path, of those brokers that answer.
    pub(super) async fn read_log_dirs(
        &self,
        brokers: &BTreeSet<i32>,
        request: &DescribeLogDirsRequest,
    ) -> Result<BTreeMap<i32, Vec<DescribeLogDirsResult>>, ClientError> {
        let cluster = &self
            .cluster
            .without_retries()
            .operation_within("describeLogDirs", ANSWER_MAX);
        let calls = brokers.iter().map(|id| async move {
            (
                *id,
                cluster
                    .ask(Route::Node(*id), request, |it| {
                        ClientError::check(it.error_code, None)
                    })
                    .await,
            )
        });

        let mut directories = BTreeMap::new();
        for (id, answer) in join_all(calls).await {
            match answer.map(|response| response.results) {
                // Before version 3, a denial has no code.
                Ok(all) if all.is_empty() && request.topics.is_none() => {
                    return Err(ClientError::refused(
                        ErrorCode::ClusterAuthorizationFailed.code(),
                        None,
                    ));
                }
                Ok(mut online) => {
                    online.retain(|directory| directory.error_code == ErrorCode::None.code());
                    online.sort_by(|left, right| left.log_dir.cmp(&right.log_dir));
                    directories.insert(id, online);
                }
                Err(error) if error.is_temporary() => {}
                Err(error) => return Err(error),
            }
        }

        Ok(directories)
    }
}

impl Survey {
    /// A topic that the client may not describe, and that a draining broker holds or, if it is down, may hold.
    #[must_use]
    pub fn hidden_topic_to_drain(&self) -> Option<&String> {
        let mut draining = self
            .cluster
            .brokers
            .iter()
            .filter(|broker| broker.state == BrokerState::Draining);
        let is_unknown = draining.any(|broker| !self.paths.contains_key(&broker.id.0));

        self.hidden_topics
            .iter()
            .find(|topic| is_unknown || self.unlisted_topics.contains(*topic))
    }

    fn add_disks(
        &mut self,
        broker: i32,
        online: Vec<DescribeLogDirsResult>,
        stored: &mut BTreeMap<String, BTreeMap<i32, Stored>>,
    ) {
        for (disk, directory) in online.into_iter().enumerate() {
            self.paths
                .entry(broker)
                .or_default()
                .push(directory.log_dir);

            for topic in directory.topics {
                let partitions = stored.entry(topic.name).or_default();
                for replica in topic.partitions {
                    let partition = partitions.entry(replica.partition_index).or_default();
                    let size_bytes = replica.partition_size.try_into().unwrap_or(0);
                    partition.size_bytes = partition.size_bytes.max(size_bytes);

                    let disks = if replica.is_future_key {
                        &mut partition.future_disks
                    } else {
                        &mut partition.disks
                    };
                    disks.push((broker, disk, size_bytes));
                }
            }
        }
    }

    /// Takes what the unfinished copies of a partition still need from the room of their disks.
    fn reserve_room(&mut self, stored: &Stored, adding: &[i32]) {
        let new = stored
            .disks
            .iter()
            .filter(|(broker, ..)| adding.contains(broker));
        for (id, disk, copied_bytes) in new.chain(&stored.future_disks) {
            let broker = self
                .cluster
                .brokers
                .iter_mut()
                .find(|broker| broker.id.0 == *id);

            if let Some(room) = broker.and_then(|broker| broker.disks[*disk].room_bytes.as_mut()) {
                *room = room.saturating_sub(stored.size_bytes - copied_bytes);
            }
        }
    }

    fn add_partition(
        &mut self,
        name: PartitionName,
        topic: u32,
        info: &PartitionInfo,
        stored: &Stored,
        pin: Option<Pin>,
    ) {
        let replica = |id: &i32| Replica {
            broker: BrokerId(*id),
            disk: stored
                .disks
                .iter()
                .find(|(broker, ..)| broker == id)
                .map(|(_, disk, _)| *disk),
        };

        if pin.is_none()
            && info
                .replicas
                .first()
                .is_some_and(|id| info.leader != Some(*id) && info.isr.contains(id))
        {
            self.needing_preferred_election.insert(name.clone());
        }

        self.pins.extend(pin.map(|pin| (self.names.len(), pin)));
        self.names.push(name);

        self.cluster.partitions.push(Partition {
            topic,
            replicas: info.replicas.iter().map(replica).collect(),
            size_bytes: stored.size_bytes,
            is_pinned: pin.is_some(),
            ..Partition::default()
        });
    }
}

fn disk(directory: &DescribeLogDirsResult) -> Disk {
    let space = u64::try_from(directory.total_bytes)
        .ok()
        .zip(u64::try_from(directory.usable_bytes).ok());
    let disposable = u64::try_from(directory.disposable_bytes).unwrap_or(0);
    let room_bytes = space.and_then(|(total, usable)| {
        room_bytes(total, usable + disposable, reserve_bytes_of(directory))
    });

    Disk {
        is_cordoned: directory.is_cordoned,
        room_bytes,
    }
}

fn obstacle(partition: &PartitionInfo, states: &BTreeMap<i32, BrokerState>) -> Option<Pin> {
    if partition.leader.is_none() {
        return Some(Pin::Leaderless);
    }

    partition
        .replicas
        .iter()
        .find_map(|id| match states.get(id) {
            Some(BrokerState::Open | BrokerState::Draining) => None,
            Some(BrokerState::Cordoned) => Some(Pin::Cordoned(*id)),
            Some(BrokerState::Down) | None => Some(Pin::Down(*id)),
        })
}

/// Divides the traffic of a topic among its partitions by their sizes. Brokers count traffic by topic, and a busy
/// partition is large.
fn divide_traffic(rates: Rates, partitions: &mut [Partition]) {
    let total: f64 = partitions
        .iter()
        .map(|partition| partition.size_bytes as f64 + 1.0)
        .sum();
    for partition in partitions {
        let share = (partition.size_bytes as f64 + 1.0) / total;
        partition.bytes_in = (rates.bytes_in * share) as u64;
        partition.bytes_out = (rates.bytes_out * share) as u64;
    }
}

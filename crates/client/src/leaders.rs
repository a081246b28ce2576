//! Requests about partitions, each sent to its leader.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::{ErrorCode, Request};

use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// The result for each partition.
pub type Outcomes<T> = BTreeMap<PartitionName, Result<T, ClientError>>;

/// Groups partitions as requests list them: each topic with its indexes.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a PartitionName>,
) -> impl Iterator<Item = (String, Vec<i32>)> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(topic.clone()).or_default().push(*index);
    }
    topics.into_iter()
}

/// Sends each leader the `request` for its partitions, and follows leaders that change until the operation's time is over.
/// Every partition has an outcome. Those that do not exist or have no leader fail at once.
///
/// # Errors
/// If no broker answers with metadata in time.
pub async fn ask_leaders<Q: Request, T>(
    cluster: &mut Cluster,
    partitions: &BTreeSet<PartitionName>,
    request: impl Fn(&[PartitionName]) -> Q,
    read: impl Fn(Q::Response) -> Outcomes<T>,
) -> Result<Outcomes<T>, ClientError> {
    let mut outcomes = Outcomes::new();
    let mut open = partitions.clone();
    while !open.is_empty() {
        let mut by_leader: BTreeMap<i32, Vec<PartitionName>> = BTreeMap::new();
        for (partition, leader) in leaders_of(cluster, std::mem::take(&mut open)).await? {
            match leader {
                Ok(leader) => by_leader.entry(leader).or_default().push(partition),
                Err(error) => drop(outcomes.insert(partition, Err(error))),
            }
        }
        let mut transient = None;
        for (leader, led) in by_leader {
            let mut answered = cluster.call_once(Route::Node(leader), i16::MAX, &request(&led)).await.map(&read);
            for partition in led {
                let outcome = match &mut answered {
                    Ok(answered) => answered.remove(&partition).unwrap_or_else(|| Err(unanswered())),
                    Err(error) => Err(error.clone()),
                };
                match outcome {
                    Err(error) if error.is_transient() && error.code() != Some(ErrorCode::CorruptMessage) => {
                        open.insert(partition);
                        transient = Some(error);
                    }
                    outcome => drop(outcomes.insert(partition, outcome)),
                }
            }
        }
        if let Some(error) = transient
            && let Err(late) = cluster.wait_after(&error).await
        {
            outcomes.extend(open.into_iter().map(|partition| (partition, Err(late.clone()))));
            break;
        }
    }
    Ok(outcomes)
}

async fn leaders_of(cluster: &mut Cluster, partitions: BTreeSet<PartitionName>) -> Result<Outcomes<i32>, ClientError> {
    let names: Vec<String> = by_topic(&partitions).map(|(name, _)| name).collect();
    let (mut codes, mut leaders) = (BTreeMap::new(), BTreeMap::new());
    for topic in cluster.metadata(Some(&names)).await?.topics {
        let name = topic.name.unwrap_or_default();
        leaders.extend(topic.partitions.iter().map(|it| ((name.clone(), it.partition_index), it.leader_id)));
        codes.insert(name, topic.error_code);
    }
    let leader = |partition: &PartitionName| {
        ClientError::check(codes.get(&partition.0).copied().unwrap_or(0), None)?;
        match leaders.get(partition) {
            Some(leader @ 0..) => Ok(*leader),
            Some(_) => Err(no_leader()),
            None => Err(ClientError::refused(ErrorCode::UnknownTopicOrPartition.code(), None)),
        }
    };
    Ok(partitions.iter().map(|partition| (partition.clone(), leader(partition))).collect())
}

/// The error of a partition that a response does not mention.
pub(crate) fn unanswered() -> ClientError {
    ClientError::Disconnected("the response lacks the partition".to_owned())
}

/// The error of a partition that has no leader now.
pub(crate) fn no_leader() -> ClientError {
    ClientError::refused(ErrorCode::LeaderNotAvailable.code(), None)
}

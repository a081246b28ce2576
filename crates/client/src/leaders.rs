//! Requests about partitions, each sent to its leader.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::{ErrorCode, Request};

use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::scatter::{Results, scatter};

/// The result for each partition.
pub(crate) type Outcomes<T> = Results<PartitionName, T>;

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

/// Sends each leader the `request` for its partitions, all at once, and follows leaders that change until the
/// operation's time is over. Every partition has an outcome. Those that do not exist or have no leader fail at once.
///
/// # Errors
/// If no broker answers with metadata in time.
pub(crate) async fn ask_leaders<Q: Request, T>(
    cluster: &Cluster,
    partitions: &BTreeSet<PartitionName>,
    request: impl Fn(&[PartitionName]) -> Q,
    read: impl Fn(Q::Response) -> Outcomes<T>,
) -> Result<Outcomes<T>, ClientError> {
    let request = &request;
    let read = &read;
    let ask = |leader, led: Vec<PartitionName>| async move {
        cluster
            .call_once(Route::Node(leader), i16::MAX, &request(&led))
            .await
            .map(read)
    };

    // The metadata has the last word on whether a partition exists and has a leader.
    scatter(
        cluster,
        partitions,
        |open| leaders_of(cluster, open),
        |_| false,
        ask,
    )
    .await
}

async fn leaders_of(
    cluster: &Cluster,
    partitions: Vec<PartitionName>,
) -> Result<Outcomes<i32>, ClientError> {
    let names: Vec<String> = by_topic(&partitions).map(|(name, _)| name).collect();
    let mut codes = BTreeMap::new();
    let mut leaders = BTreeMap::new();
    for topic in cluster.metadata(Some(&names)).await?.topics {
        let name = topic.name.unwrap_or_default();
        leaders.extend(
            topic
                .partitions
                .iter()
                .map(|it| ((name.clone(), it.partition_index), it.leader_id)),
        );

        codes.insert(name, topic.error_code);
    }

    let leader = |partition: &PartitionName| {
        ClientError::check(codes.get(&partition.0).copied().unwrap_or(0), None)?;

        match leaders.get(partition) {
            Some(leader @ 0..) => Ok(*leader),
            Some(_) => Err(no_leader()),
            None => Err(ClientError::refused(
                ErrorCode::UnknownTopicOrPartition.code(),
                None,
            )),
        }
    };

    Ok(partitions
        .iter()
        .map(|partition| (partition.clone(), leader(partition)))
        .collect())
}

/// The error of a partition or another item that a response does not mention.
pub(crate) fn unanswered() -> ClientError {
    ClientError::Disconnected("the response lacks a result that was asked for".to_owned())
}

/// The error of a partition that has no leader now.
pub(crate) fn no_leader() -> ClientError {
    ClientError::refused(ErrorCode::LeaderNotAvailable.code(), None)
}

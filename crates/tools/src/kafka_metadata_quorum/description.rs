//! The two views of the quorum.

use std::io::Write;

use dohle_client::{ClientError, Cluster, Route};
use dohle_protocol::messages::describe_quorum_response::{Node, PartitionData, ReplicaState};
use dohle_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse, describe_quorum_request};

use super::endpoint;
use crate::table::Table;
use crate::tool::{Failure, now_ms};
use crate::{java, kafka_cluster};

struct Quorum {
    state: PartitionData,
    leader: ReplicaState,
    nodes: Vec<Node>,
}

async fn quorum(cluster: &mut Cluster) -> Result<Quorum, Failure> {
    cluster.begin("describeMetadataQuorum");
    let partitions = vec![describe_quorum_request::PartitionData { partition_index: 0 }];
    let topics = vec![describe_quorum_request::TopicData { topic_name: "__cluster_metadata".to_owned(), partitions }];
    let check = |described: &DescribeQuorumResponse| {
        ClientError::check(described.error_code, described.error_message.as_deref())?;
        let mut partitions = described.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref()))
    };
    let described = cluster.ask(Route::Any, &DescribeQuorumRequest { topics }, check).await?;
    let state = described.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
    // A leader that is removing itself is an observer already.
    let leader =
        state.current_voters.iter().chain(&state.observers).find(|it| it.replica_id == state.leader_id).cloned();
    let leader = leader.ok_or_else(|| Failure::text("The controllers are electing a leader. Try again."))?;
    Ok(Quorum { state, leader, nodes: described.nodes })
}

pub(super) async fn status(cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Failure> {
    let cluster_id = kafka_cluster::describe(cluster, false).await?.cluster_id;
    let Quorum { state, leader, nodes } = quorum(cluster).await?;
    let slowest = state.current_voters.iter().min_by_key(|voter| voter.log_end_offset).unwrap_or(&leader);
    let lag_ms = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
        _ if slowest.replica_id == leader.replica_id => 0,
        (now @ 0.., then @ 0..) => now - then,
        _ => -1,
    };
    let members = |replicas: &[ReplicaState]| java::list(replicas.iter().map(|replica| member(replica, &nodes)));
    for (label, value) in [
        ("ClusterId:", cluster_id),
        ("LeaderId:", state.leader_id.to_string()),
        ("LeaderEpoch:", state.leader_epoch.to_string()),
        ("HighWatermark:", state.high_watermark.to_string()),
        ("MaxFollowerLag:", (leader.log_end_offset - slowest.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", members(&state.current_voters)),
        ("CurrentObservers:", members(&state.observers)),
    ] {
        writeln!(out, "{label:24}{value}")?;
    }
    Ok(())
}

fn member(replica: &ReplicaState, nodes: &[Node]) -> String {
    let mut fields = vec![format!("\"id\": {}", replica.replica_id)];
    if !replica.replica_directory_id.is_zero() {
        fields.push(format!("\"directoryId\": \"{}\"", replica.replica_directory_id));
    }
    if let Some(node) = nodes.iter().find(|node| node.node_id == replica.replica_id && !node.listeners.is_empty()) {
        let endpoints = node.listeners.iter().map(|it| format!("\"{}\"", endpoint(&it.name, &it.host, it.port)));
        fields.push(format!("\"endpoints\": {}", java::list(endpoints)));
    }
    format!("{{{}}}", fields.join(", "))
}

pub(super) async fn replication(cluster: &mut Cluster, shows_ages: bool, out: &mut dyn Write) -> Result<(), Failure> {
    let Quorum { state, leader, .. } = quorum(cluster).await?;
    let time = |ms: i64| if shows_ages && ms >= 0 { format!("{} ms ago", now_ms() - ms) } else { ms.to_string() };
    let followers =
        state.current_voters.iter().filter(|it| it.replica_id != leader.replica_id).map(|it| (it, "Follower"));
    let observers = state.observers.iter().map(|it| (it, "Observer"));
    let mut table = Table::new([
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ]);
    for (it, role) in [(&leader, "Leader")].into_iter().chain(followers).chain(observers) {
        let lag = leader.log_end_offset - it.log_end_offset;
        let (fetched, caught_up) = (time(it.last_fetch_timestamp), time(it.last_caught_up_timestamp));
        table.add([&it.replica_id, &it.replica_directory_id, &it.log_end_offset, &lag, &fetched, &caught_up, &role]);
    }
    Ok(table.write(out)?)
}

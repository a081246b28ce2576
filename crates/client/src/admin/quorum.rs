//! The controllers, and which of them vote (KIP-853).

use std::collections::BTreeMap;

use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
pub use dohle_protocol::messages::add_raft_voter_request::Listener as RaftVoterEndpoint;
use dohle_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
pub use dohle_protocol::messages::describe_quorum_response::ReplicaState;
use dohle_protocol::messages::{
    AddRaftVoterRequest, DescribeQuorumRequest, DescribeQuorumResponse, RemoveRaftVoterRequest,
};

use super::Admin;
use crate::cluster::Route;
use crate::errors::ClientError;

/// The metadata quorum, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QuorumInfo {
    /// The id of the active controller.
    pub leader_id: i32,
    /// The epoch in which the active controller leads.
    pub leader_epoch: i32,
    /// The offset after the last committed record of the metadata.
    pub high_watermark: i64,
    /// The controllers that vote.
    pub voters: Vec<ReplicaState>,
    /// The brokers, and the controllers that do not vote.
    pub observers: Vec<ReplicaState>,
    /// The listeners of the voters, by id. Nodes before Kafka 3.9 do not report them.
    pub endpoints: BTreeMap<i32, Vec<RaftVoterEndpoint>>,
}

impl QuorumInfo {
    /// The state of the leader. `None` during an election.
    #[must_use]
    pub fn leader(&self) -> Option<&ReplicaState> {
        // A leader that is removing itself is an observer already.
        self.voters
            .iter()
            .chain(&self.observers)
            .find(|replica| replica.replica_id == self.leader_id)
    }
}

impl Admin {
    /// Describes the metadata quorum.
    pub async fn describe_metadata_quorum(&self) -> Result<QuorumInfo, ClientError> {
        let partitions = vec![PartitionData { partition_index: 0 }];
        let topics = vec![TopicData {
            topic_name: "__cluster_metadata".to_owned(),
            partitions,
        }];
        let check = |described: &DescribeQuorumResponse| {
            ClientError::check(described.error_code, described.error_message.as_deref())?;
            let mut partitions = described.topics.iter().flat_map(|topic| &topic.partitions);
            partitions
                .try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref()))
        };

        let cluster = self.cluster.operation("describeMetadataQuorum");
        let described = cluster
            .ask(Route::Any, &DescribeQuorumRequest { topics }, check)
            .await?;
        let state = described
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
            .unwrap_or_default();

        let endpoints = described.nodes.into_iter().map(|node| {
            let listeners = node.listeners.into_iter();
            (
                node.node_id,
                listeners
                    .map(|it| RaftVoterEndpoint {
                        name: it.name,
                        host: it.host,
                        port: it.port,
                    })
                    .collect(),
            )
        });

        Ok(QuorumInfo {
            leader_id: state.leader_id,
            leader_epoch: state.leader_epoch,
            high_watermark: state.high_watermark,
            voters: state.current_voters,
            observers: state.observers,
            endpoints: endpoints.collect(),
        })
    }

    /// Gives a running controller a vote. `directory_id` is that of its metadata directory.
    pub async fn add_raft_voter(
        &self,
        id: i32,
        directory_id: Uuid,
        endpoints: &[RaftVoterEndpoint],
    ) -> Result<(), ClientError> {
        let cluster = self.cluster.operation("addRaftVoter");
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: cluster.remaining_ms(),
            voter_id: id,
            voter_directory_id: directory_id,
            listeners: endpoints.to_vec(),
            ..Default::default()
        };

        let added = cluster
            .ask(Route::Any, &request, |it| {
                check_unless_timed_out(it.error_code, it.error_message.as_deref())
            })
            .await?;
        ClientError::check(added.error_code, added.error_message.as_deref())
    }

    /// Takes the vote from a controller.
    pub async fn remove_raft_voter(&self, id: i32, directory_id: Uuid) -> Result<(), ClientError> {
        let cluster = self.cluster.operation("removeRaftVoter");
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: directory_id,
        };
        let removed = cluster
            .ask(Route::Any, &request, |it| {
                check_unless_timed_out(it.error_code, it.error_message.as_deref())
            })
            .await?;
        ClientError::check(removed.error_code, removed.error_message.as_deref())
    }
}

/// Keeps a change of the voters from being repeated after a timeout. It may have been made, and the second attempt
/// would then report that as an error.
fn check_unless_timed_out(code: i16, message: Option<&str>) -> Result<(), ClientError> {
    if code == ErrorCode::RequestTimedOut.code() {
        Ok(())
    } else {
        ClientError::check(code, message)
    }
}

//! Elections of the leaders of partitions.

use std::collections::BTreeSet;

use dohle_protocol::messages::ElectLeadersRequest;
use dohle_protocol::messages::elect_leaders_request::TopicPartitions;

use super::{Admin, Results};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;
use crate::scatter::results_for;

/// Which replica an election chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred = 0,
    /// Any replica that is alive, if the partition has no leader. This may lose records.
    Unclean = 1,
}

impl Admin {
    /// Elects the leaders of these partitions. One that has the right leader fails with `ELECTION_NOT_NEEDED`. `None`
    /// stands for all partitions that need the election.
    pub async fn elect_leaders(
        &self,
        kind: ElectionType,
        partitions: Option<&BTreeSet<PartitionName>>,
    ) -> Result<Results<PartitionName, ()>, ClientError> {
        let cluster = self.cluster.operation("electLeaders");
        let topic = |(topic, partitions)| TopicPartitions { topic, partitions };
        let request = ElectLeadersRequest {
            election_type: kind as i8,
            topic_partitions: partitions
                .map(|partitions| by_topic(partitions).map(topic).collect()),
            timeout_ms: cluster.remaining_ms(),
        };

        let elected = cluster
            .ask(Route::Any, &request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await?;

        let mut results = Results::new();
        for topic in elected.replica_election_results {
            for it in topic.partition_result {
                let result = ClientError::check(it.error_code, it.error_message.as_deref());
                results.insert((topic.topic.clone(), it.partition_id), result);
            }
        }

        Ok(match partitions {
            Some(partitions) => results_for(partitions.clone(), Ok(results)),
            None => results,
        })
    }
}

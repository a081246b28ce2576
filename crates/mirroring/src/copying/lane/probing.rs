//! Finds the partition whose next batch is too large for this node. Such a response ends its connection before it is
//! read, so it does not show which partition that was.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_protocol::messages::FetchRequest;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_replication::PartitionKey;
use tokio::time::Instant;

use super::{CopyError, Lane};
use crate::copying::response::Expectation;
use crate::source::{SourceConnection, SourceError};

/// How long a partition with such a batch stays out of the fetches.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

impl Lane {
    /// Fetches the next batch of each suspect among these partitions by itself, on another connection.
    pub(super) async fn probe(&mut self, keys: &[PartitionKey]) -> Result<(), SourceError> {
        let mut open = None;
        for key in keys {
            if !self.suspects.contains(key) || self.partitions[key].cursor.is_none() {
                continue;
            }

            let connection = match open.take() {
                Some(connection) => connection,
                None => self.source.connect(self.leader).await?,
            };
            match self.fetch_alone(&connection, *key).await {
                Ok(()) => {
                    self.suspects.remove(key);
                    open = Some(connection);
                }
                Err(SourceError::TooLarge(reason)) => {
                    let problem = format!(
                        "Its next batch is too large: {reason}. Raise memory.limit.bytes, or else mirror.fetch.max.bytes."
                    );
                    self.settle(
                        *key,
                        Err(CopyError::Transient(problem)),
                        Instant::now() + PROBE_INTERVAL,
                    );
                }
                Err(error) => return Err(error),
            }
        }

        Ok(())
    }

    /// Fetches from one partition alone. A lane fetches its own last batch again before the next one, and either may be
    /// too large.
    async fn fetch_alone(
        &self,
        connection: &SourceConnection,
        key: PartitionKey,
    ) -> Result<(), SourceError> {
        let partition = &self.partitions[&key];
        let (topic, topic_id) = self.at_source(key.0.0);
        let first = self.session.position(key).map(|(_, offset, _)| offset);
        let next = partition
            .cursor
            .as_ref()
            .map(|cursor| match cursor.expectation {
                Expectation::SourceStart(start) => start,
                _ => cursor.end,
            });

        for offset in first.into_iter().chain(next).collect::<BTreeSet<_>>() {
            let partitions = vec![FetchPartition {
                partition: key.1.0,
                current_leader_epoch: partition.source_epoch.0,
                fetch_offset: offset.0,
                partition_max_bytes: 1,
                ..FetchPartition::default()
            }];
            let topics = vec![FetchTopic {
                topic: topic.clone(),
                topic_id,
                partitions,
            }];
            let request = FetchRequest {
                max_bytes: 1,
                topics,
                ..FetchRequest::default()
            };

            connection
                .request_at_most(self.fetch_version_max(), &request)
                .await?;
        }

        Ok(())
    }
}

//! A member of a share group (KIP-932) that accepts every record at once. Like the Java client with its defaults, it
//! asks for 500 records, and acknowledges them with its next fetch.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dohle_protocol::ApiKey;
use dohle_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use dohle_protocol::messages::share_group_heartbeat_response::TopicPartitions;
use dohle_protocol::messages::{
    ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use crate::admin::{Admin, may_pass, succeeded};
use crate::frames::versions;
use crate::interrupt::pause;

const LIMIT: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(100);
const RECORDS_MAX: i32 = 500;
/// How long a fetch waits. It is shorter than the client's default, because the end of a round waits for it.
const WAIT_MAX_MS: i32 = 100;
const ACCEPT: i8 = 1;
/// The epoch with which a member leaves, and with which a session ends.
const FINAL_EPOCH: i32 = -1;

/// A member with its connection to the only broker.
pub(crate) struct ShareConsumer {
    connection: Admin,
    group_id: String,
    member_id: String,
    member_epoch: i32,
    session_epoch: i32,
    /// The topic, and the partitions that this member fetches.
    pub(crate) assignment: TopicPartitions,
    /// The first and last offsets of the acquired ranges, by partition.
    acquired: BTreeMap<i32, Vec<(i64, i64)>>,
}

impl ShareConsumer {
    /// Joins a group, and sends heartbeats until it has partitions of `topic`: at the broker's interval, or at
    /// `interval_max` if that is shorter.
    ///
    /// # Errors
    /// If the broker refuses, or assigns nothing in time.
    pub(crate) fn join(
        connection: Admin,
        group_id: &str,
        number: usize,
        topic: &str,
        interval_max: Duration,
    ) -> Result<Self> {
        let mut member = Self::new(connection, group_id, number);
        let limit = Instant::now() + LIMIT;
        while member.assignment.partitions.is_empty() {
            ensure!(
                Instant::now() < limit,
                "no partition is assigned after {LIMIT:?}"
            );

            let response =
                member.heartbeat((member.member_epoch == 0).then(|| vec![topic.to_owned()]))?;
            if may_pass(response.error_code) {
                pause(RETRY_AFTER)?;
                continue;
            }

            succeeded("heartbeat", response.error_code)?;
            member.member_epoch = response.member_epoch;

            match response
                .assignment
                .and_then(|assignment| assignment.topic_partitions.into_iter().next())
            {
                Some(assignment) if !assignment.partitions.is_empty() => {
                    member.assignment = assignment
                }
                _ => pause(
                    Duration::from_millis(u64::try_from(response.heartbeat_interval_ms)?)
                        .min(interval_max),
                )?,
            }
        }

        Ok(member)
    }

    fn new(connection: Admin, group_id: &str, number: usize) -> Self {
        Self {
            connection,
            group_id: group_id.to_owned(),
            // A UUID in Base64, like the id of a Java client.
            member_id: format!("{:021}A", number + 1),
            member_epoch: 0,
            session_epoch: 0,
            assignment: TopicPartitions::default(),
            acquired: BTreeMap::new(),
        }
    }

    /// The number of records that the last fetch has acquired.
    pub(crate) fn records_acquired(&self) -> u64 {
        self.acquired
            .values()
            .flatten()
            .map(|(first, last)| last.abs_diff(*first) + 1)
            .sum()
    }

    /// Acknowledges the acquired records, and acquires the next. Returns the number of confirmed acknowledgements.
    ///
    /// # Errors
    /// If the broker reports an error, or delivers a record for the second time.
    pub(crate) fn fetch(&mut self) -> Result<u64> {
        let acknowledged = self.records_acquired();
        let named = if self.session_epoch == 0 {
            &self.assignment.partitions[..]
        } else {
            &[]
        };
        let mut partitions = std::mem::take(&mut self.acquired);
        partitions.extend(named.iter().map(|index| (*index, Vec::new())));

        let response = self.share_fetch(partitions)?;
        self.session_epoch += 1;

        for partition in response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
        {
            succeeded("fetch of a partition", partition.error_code)?;
            succeeded("acknowledgement", partition.acknowledge_error_code)?;

            for range in partition.acquired_records {
                ensure!(
                    range.delivery_count == 1,
                    "offset {} is delivered again",
                    range.first_offset
                );

                let ranges = self.acquired.entry(partition.partition_index).or_default();
                ranges.push((range.first_offset, range.last_offset));
            }
        }

        Ok(acknowledged)
    }

    /// Ends the session and leaves the group. Otherwise they would expire during a later measurement.
    ///
    /// # Errors
    /// If the broker refuses.
    pub(crate) fn leave(mut self) -> Result<()> {
        if self.session_epoch > 0 {
            self.session_epoch = FINAL_EPOCH;
            self.share_fetch(BTreeMap::new())?;
        }

        self.member_epoch = FINAL_EPOCH;
        succeeded("leave", self.heartbeat(None)?.error_code)
    }

    fn heartbeat(
        &mut self,
        subscribed_topic_names: Option<Vec<String>>,
    ) -> Result<ShareGroupHeartbeatResponse> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group_id.clone(),
            member_id: self.member_id.clone(),
            member_epoch: self.member_epoch,
            subscribed_topic_names,
            ..Default::default()
        };

        self.connection.call(
            ApiKey::ShareGroupHeartbeat,
            versions::SHARE_GROUP_HEARTBEAT,
            &request,
        )
    }

    fn share_fetch(
        &mut self,
        partitions: BTreeMap<i32, Vec<(i64, i64)>>,
    ) -> Result<ShareFetchResponse> {
        let accept = |(first_offset, last_offset)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![ACCEPT],
        };
        let partition = |(partition_index, ranges): (i32, Vec<(i64, i64)>)| FetchPartition {
            partition_index,
            acknowledgement_batches: ranges.into_iter().map(accept).collect(),
            ..Default::default()
        };
        let topic = FetchTopic {
            topic_id: self.assignment.topic_id,
            partitions: partitions.into_iter().map(partition).collect(),
        };

        let request = ShareFetchRequest {
            group_id: Some(self.group_id.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: WAIT_MAX_MS,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_records: RECORDS_MAX,
            batch_size: RECORDS_MAX,
            topics: if topic.partitions.is_empty() {
                Vec::new()
            } else {
                vec![topic]
            },
            ..Default::default()
        };

        let response: ShareFetchResponse =
            self.connection
                .call(ApiKey::ShareFetch, versions::SHARE_FETCH, &request)?;
        succeeded("fetch", response.error_code)?;

        Ok(response)
    }
}

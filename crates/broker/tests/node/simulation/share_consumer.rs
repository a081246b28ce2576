//! The requests of share consumers, and those that configure and inspect their groups.

use std::io;

use dohle_model::Uuid;
use dohle_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use dohle_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use dohle_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::*;
use dohle_protocol::record_batch::{BatchHeader, Record, records};
use dohle_protocol::{ApiKey, ErrorCode};

use super::client::{Client, next_batch};

pub const GAP: i8 = 0;
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;
/// The value of `ShareAcquireMode` with which a fetch never gets more than its maximum of records.
pub const RECORD_LIMIT: i8 = 1;

const GROUP_RESOURCE: i8 = 32;
const FINAL_EPOCH: i32 = -1;

fn result(error_code: i16) -> Result<(), i16> {
    if error_code == ErrorCode::None.code() {
        Ok(())
    } else {
        Err(error_code)
    }
}

/// A record that a member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub offset: i64,
    pub count: i16,
    pub value: String,
}

/// The records that a response lets its receiver process, as clients find them: those that are both sent and acquired.
pub fn deliveries(response: &ShareFetchResponse) -> Vec<Delivery> {
    let mut found = Vec::new();
    for partition in response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
    {
        let mut bytes = partition.records.clone().unwrap_or_default();
        while let Some(batch) = next_batch(&mut bytes) {
            if BatchHeader::decode(&batch).unwrap().is_control() {
                continue;
            }

            for Record { offset, value, .. } in records(&batch).unwrap() {
                let mut acquired = partition.acquired_records.iter();
                if let Some(range) = acquired
                    .find(|range| (range.first_offset..=range.last_offset).contains(&offset))
                {
                    let value = String::from_utf8(value.unwrap().to_vec()).unwrap();
                    found.push(Delivery {
                        offset,
                        count: range.delivery_count,
                        value,
                    });
                }
            }
        }
    }

    found
}

/// A share session with one partition. Its first request must be a fetch.
#[derive(Debug)]
pub struct ShareSession {
    group_id: String,
    member_id: String,
    topic_id: Uuid,
    partition: i32,
    epoch: i32,
    /// The limit of the next fetches.
    pub max_records: i32,
    /// The `ShareAcquireMode` of the fetches.
    pub acquire_mode: i8,
    /// The offsets without a record that the last fetch has acquired.
    pub gaps: Vec<i64>,
}

impl ShareSession {
    pub fn new(group_id: &str, member_id: &str, topic_id: Uuid, partition: i32) -> Self {
        let group_id = group_id.to_owned();
        let member_id = member_id.to_owned();
        Self {
            group_id,
            member_id,
            topic_id,
            partition,
            epoch: 0,
            max_records: 500,
            acquire_mode: 0,
            gaps: Vec::new(),
        }
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// The next fetch of the session. `acknowledgements` are offsets in ascending order, with their types.
    pub fn fetch_request(
        &mut self,
        max_wait_ms: i32,
        acknowledgements: &[(i64, i8)],
    ) -> ShareFetchRequest {
        let batch = |(offset, kind): &(i64, i8)| share_fetch_request::AcknowledgementBatch {
            first_offset: *offset,
            last_offset: *offset,
            acknowledge_types: vec![*kind],
        };
        let partition = FetchPartition {
            partition_index: self.partition,
            acknowledgement_batches: acknowledgements.iter().map(batch).collect(),
            ..Default::default()
        };

        ShareFetchRequest {
            group_id: Some(self.group_id.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms,
            min_bytes: 1,
            max_records: self.max_records,
            batch_size: self.max_records,
            share_acquire_mode: self.acquire_mode,
            topics: vec![FetchTopic {
                topic_id: self.topic_id,
                partitions: vec![partition],
            }],
            ..Default::default()
        }
    }

    /// Acquires records. Returns the first error code of the response if it has one.
    pub async fn fetch(
        &mut self,
        leader: &mut Client,
        max_wait_ms: i32,
    ) -> io::Result<Result<Vec<Delivery>, i16>> {
        let request = self.fetch_request(max_wait_ms, &[]);
        let response: ShareFetchResponse = leader.call(ApiKey::ShareFetch, 2, &request).await?;
        let mut partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let checked = result(response.error_code)
            .and_then(|()| partitions.try_for_each(|it| result(it.error_code)));

        let deliveries = deliveries(&response);
        let ranges = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
            .flat_map(|it| &it.acquired_records);
        let acquired = ranges.flat_map(|range| range.first_offset..=range.last_offset);
        self.gaps = acquired
            .filter(|offset| {
                deliveries
                    .binary_search_by_key(offset, |it| it.offset)
                    .is_err()
            })
            .collect();

        Ok(checked.map(|()| deliveries))
    }

    /// The next ShareAcknowledge of the session. `acknowledgements` are offsets in ascending order, with their types.
    pub fn acknowledge_request(
        &mut self,
        acknowledgements: &[(i64, i8)],
    ) -> ShareAcknowledgeRequest {
        let batch = |(offset, kind): &(i64, i8)| share_acknowledge_request::AcknowledgementBatch {
            first_offset: *offset,
            last_offset: *offset,
            acknowledge_types: vec![*kind],
        };
        let acknowledgement_batches = acknowledgements.iter().map(batch).collect();
        let partitions = vec![AcknowledgePartition {
            partition_index: self.partition,
            acknowledgement_batches,
        }];

        ShareAcknowledgeRequest {
            group_id: Some(self.group_id.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.next_epoch(),
            is_renew_ack: acknowledgements.iter().any(|(_, kind)| *kind == RENEW),
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic_id,
                partitions,
            }],
        }
    }

    /// Acknowledges at least one offset. Returns the first error code of the response if it has one.
    pub async fn acknowledge(
        &mut self,
        leader: &mut Client,
        acknowledgements: &[(i64, i8)],
    ) -> io::Result<Result<(), i16>> {
        let request = self.acknowledge_request(acknowledgements);
        let response: ShareAcknowledgeResponse =
            leader.call(ApiKey::ShareAcknowledge, 2, &request).await?;
        Ok(result(response.error_code)
            .and_then(|()| result(response.responses[0].partitions[0].error_code)))
    }

    /// Ends the session, which releases its records.
    pub async fn close(mut self, leader: &mut Client) -> io::Result<Result<(), i16>> {
        let request = ShareAcknowledgeRequest {
            share_session_epoch: FINAL_EPOCH,
            topics: Vec::new(),
            ..self.acknowledge_request(&[])
        };
        let response: ShareAcknowledgeResponse =
            leader.call(ApiKey::ShareAcknowledge, 2, &request).await?;
        Ok(result(response.error_code))
    }
}

/// The value of a header of a dead letter. `name` lacks the prefix that all of them have.
pub fn dead_letter_header<'a>(letter: &'a Record, name: &str) -> &'a str {
    let header = letter
        .headers
        .iter()
        .find(|(key, _)| key.strip_prefix("__dlq.errors.") == Some(name));
    std::str::from_utf8(header.unwrap().1.as_deref().unwrap()).unwrap()
}

impl Client {
    /// Sets configurations of a group.
    pub async fn configure_group(
        &mut self,
        group: &str,
        settings: &[(&str, &str)],
    ) -> io::Result<()> {
        let config = |(name, value): &(&str, &str)| AlterableConfig {
            name: (*name).to_owned(),
            config_operation: 0,
            value: Some((*value).to_owned()),
        };
        let resource = AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: group.to_owned(),
            configs: settings.iter().map(config).collect(),
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
        };

        let response: IncrementalAlterConfigsResponse = self
            .call(ApiKey::IncrementalAlterConfigs, 1, &request)
            .await?;
        assert_eq!(
            response.responses[0].error_code,
            ErrorCode::None.code(),
            "{response:?}"
        );

        Ok(())
    }

    /// Sends the heartbeat of a member that subscribes to one topic.
    pub async fn share_heartbeat(
        &mut self,
        group: &str,
        (member_id, member_epoch): (&str, i32),
        topic: &str,
    ) -> io::Result<Result<ShareGroupHeartbeatResponse, i16>> {
        let request = ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: member_id.to_owned(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch >= 0).then(|| vec![topic.to_owned()]),
        };

        let response: ShareGroupHeartbeatResponse =
            self.call(ApiKey::ShareGroupHeartbeat, 1, &request).await?;
        Ok(result(response.error_code).map(|()| response))
    }

    /// Returns the lag of a share group in a partition, which is -1 if the group has not started there.
    pub async fn share_lag(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> io::Result<Result<i64, i16>> {
        let topic = DescribeShareGroupOffsetsRequestTopic {
            topic_name: topic.to_owned(),
            partitions: vec![partition],
        };
        let groups = vec![DescribeShareGroupOffsetsRequestGroup {
            include_untouched: false,
            group_id: group.to_owned(),
            topics: Some(vec![topic]),
        }];
        let response: DescribeShareGroupOffsetsResponse = self
            .call(
                ApiKey::DescribeShareGroupOffsets,
                1,
                &DescribeShareGroupOffsetsRequest { groups },
            )
            .await?;

        let group = &response.groups[0];
        Ok(result(group.error_code).and_then(|()| {
            let partition = &group.topics[0].partitions[0];
            result(partition.error_code).map(|()| partition.lag)
        }))
    }

    /// Sets the start offset of a share group in partition 0 of a topic.
    pub async fn alter_share_offset(
        &mut self,
        group: &str,
        topic: &str,
        offset: i64,
    ) -> io::Result<Result<(), i16>> {
        let partitions = vec![AlterShareGroupOffsetsRequestPartition {
            partition_index: 0,
            start_offset: offset,
        }];
        let topics = vec![AlterShareGroupOffsetsRequestTopic {
            topic_name: topic.to_owned(),
            partitions,
        }];
        let request = AlterShareGroupOffsetsRequest {
            group_id: group.to_owned(),
            topics,
        };

        let response: AlterShareGroupOffsetsResponse = self
            .call(ApiKey::AlterShareGroupOffsets, 0, &request)
            .await?;
        Ok(result(response.error_code)
            .and_then(|()| result(response.responses[0].partitions[0].error_code)))
    }

    /// Reads all records of a partition without transactions, with their keys and headers.
    pub async fn records(
        &mut self,
        topic: &str,
        partition: i32,
    ) -> io::Result<Result<Vec<Record>, i16>> {
        let partitions = vec![fetch_request::FetchPartition {
            partition,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topics = vec![fetch_request::FetchTopic {
            topic: topic.to_owned(),
            partitions,
            ..Default::default()
        }];
        let mut request = FetchRequest {
            topics,
            ..Default::default()
        };

        let mut found = Vec::<Record>::new();
        loop {
            let response: FetchResponse = self.call(ApiKey::Fetch, 12, &request).await?;
            let answer = &response.responses[0].partitions[0];
            if let Err(error) = result(answer.error_code) {
                return Ok(Err(error));
            }

            let mut bytes = answer.records.clone().unwrap_or_default();
            while let Some(batch) = next_batch(&mut bytes) {
                found.extend(records(&batch).unwrap());
            }

            let next = found.last().map_or(0, |record| record.offset + 1);
            if next >= answer.high_watermark {
                return Ok(Ok(found));
            }

            request.topics[0].partitions[0].fetch_offset = next;
        }
    }
}

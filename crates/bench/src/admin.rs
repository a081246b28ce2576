//! A blocking client for everything around a measurement: topics, offsets, producer ids, and checking that the broker
//! responds.

use std::io::{Read, Write};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use dohle_protocol::messages::api_versions_request::ApiVersionsRequest;
use dohle_protocol::messages::api_versions_response::ApiVersionsResponse;
use dohle_protocol::messages::create_partitions_request::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use dohle_protocol::messages::create_partitions_response::CreatePartitionsResponse;
use dohle_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use dohle_protocol::messages::create_topics_response::CreateTopicsResponse;
use dohle_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use dohle_protocol::messages::delete_topics_response::DeleteTopicsResponse;
use dohle_protocol::messages::fetch_request::FetchRequest;
use dohle_protocol::messages::fetch_response::FetchResponse;
use dohle_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use dohle_protocol::messages::find_coordinator_response::FindCoordinatorResponse;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use dohle_protocol::messages::incremental_alter_configs_response::IncrementalAlterConfigsResponse;
use dohle_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use dohle_protocol::messages::init_producer_id_response::InitProducerIdResponse;
use dohle_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use dohle_protocol::messages::list_offsets_response::ListOffsetsResponse;
use dohle_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use dohle_protocol::messages::metadata_response::MetadataResponse;
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};

use crate::frames::batches::Producer;
use crate::frames::requests::frame;
use crate::frames::responses::check_produce;
use crate::frames::versions;
use crate::interrupt::wait_for;
use crate::socket::{Socket, Target};

/// The time limit of a request. Creating ten thousand partitions takes a while.
const PATIENCE: Duration = Duration::from_secs(120);
/// The number of partitions that one request creates. A single request may not create more than ten thousand metadata
/// records.
const PARTITIONS_AT_ONCE: i32 = 5000;
const ASK_EVERY: Duration = Duration::from_millis(5);
const LATEST: i64 = -1;
const EARLIEST_LOCAL: i64 = -4;

/// The owner of a dynamic setting.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConfigOwner<'a> {
    /// The topic with this name.
    Topic(&'a str),
    /// The group with this id.
    Group(&'a str),
    /// All brokers.
    Brokers,
}

/// A connection that handles one request at a time.
#[derive(Debug)]
pub(crate) struct Admin {
    stream: Socket,
}

impl Admin {
    /// Connects.
    ///
    /// # Errors
    /// If nothing listens on the address.
    pub(crate) fn connect(target: impl Into<Target>) -> Result<Self> {
        let stream = Socket::connect(target.into())?;
        stream.tcp().set_read_timeout(Some(PATIENCE))?;
        Ok(Self { stream })
    }

    /// Sends a frame and waits for its response, which is returned without its length prefix.
    ///
    /// # Errors
    /// If the connection ends or no response arrives.
    pub(crate) fn exchange(&mut self, frame: &[u8]) -> Result<Bytes> {
        self.stream
            .write_all(frame)
            .and_then(|()| self.stream.flush())
            .context("send a request")?;

        let mut length = [0; 4];
        self.stream
            .read_exact(&mut length)
            .context("wait for a response")?;

        let mut response = vec![0; usize::try_from(i32::from_be_bytes(length))?];
        self.stream
            .read_exact(&mut response)
            .context("read a response")?;

        Ok(response.into())
    }

    /// Sends a request and decodes its response.
    ///
    /// # Errors
    /// If the connection ends, no response arrives, or the response cannot be decoded.
    pub(crate) fn call<R: Message>(
        &mut self,
        key: ApiKey,
        version: i16,
        request: &impl Message,
    ) -> Result<R> {
        let response = self.exchange(&frame(key, version, request))?;
        decode_response(key, version, &response)
    }

    /// Sends an ApiVersions request.
    ///
    /// # Errors
    /// If the broker does not respond, or responds with an error.
    pub(crate) fn api_versions(&mut self) -> Result<()> {
        let request = ApiVersionsRequest {
            client_software_name: "dohle-bench".to_owned(),
            client_software_version: "1".to_owned(),
            ..ApiVersionsRequest::default()
        };
        let response: ApiVersionsResponse =
            self.call(ApiKey::ApiVersions, versions::API_VERSIONS, &request)?;
        succeeded("ApiVersions", response.error_code)
    }

    /// Creates a topic and waits until all its partitions have leaders that respond.
    ///
    /// # Errors
    /// If the broker refuses, or the partitions do not become available.
    pub(crate) fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions.min(PARTITIONS_AT_ONCE),
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };

        self.create(topic)?;
        let mut created = PARTITIONS_AT_ONCE;
        while created < partitions {
            created = partitions.min(created + PARTITIONS_AT_ONCE);
            self.grow_topic(name, created)?;
        }

        self.await_end_offsets(name, &Vec::from_iter(0..partitions))
            .map(drop)
    }

    /// Waits until this broker leads the partitions, which must be in ascending order, and returns their end offsets.
    ///
    /// # Errors
    /// If the broker does not become their leader in time.
    pub(crate) fn await_end_offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
    ) -> Result<Vec<i64>> {
        wait_for(&format!("leaders of {topic}"), PATIENCE, ASK_EVERY, || {
            Ok(self.try_end_offsets(topic, partitions)?.ok())
        })
    }

    /// Creates a topic with these brokers for each partition. The first of them becomes its leader, for which this does
    /// not wait.
    ///
    /// # Errors
    /// If the broker refuses.
    pub(crate) fn create_replicated_topic(
        &mut self,
        name: &str,
        replicas: &[[u16; 3]],
    ) -> Result<()> {
        let assignment =
            |(partition_index, replicas): (i32, &[u16; 3])| CreatableReplicaAssignment {
                partition_index,
                broker_ids: replicas.map(i32::from).to_vec(),
            };

        self.create(CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).map(assignment).collect(),
            ..Default::default()
        })
    }

    /// Returns the end offset of a partition, if this broker leads it.
    ///
    /// # Errors
    /// If the broker does not respond.
    pub(crate) fn end_offset(&mut self, topic: &str, partition: i32) -> Result<Option<i64>> {
        Ok(self
            .try_end_offsets(topic, &[partition])?
            .ok()
            .and_then(|offsets| offsets.first().copied()))
    }

    /// Waits until this broker leads a partition, and returns its end offset.
    ///
    /// # Errors
    /// If the broker does not become the leader in time.
    pub(crate) fn await_end_offset(&mut self, topic: &str, partition: i32) -> Result<i64> {
        wait_for(&format!("leader of {topic}"), PATIENCE, ASK_EVERY, || {
            self.end_offset(topic, partition)
        })
    }

    /// Returns the first offset of a topic's first partition that is on this broker's disk.
    ///
    /// # Errors
    /// If the broker does not lead the partition.
    pub(crate) fn local_start_offset(&mut self, topic: &str) -> Result<i64> {
        let partition = ListOffsetsPartition {
            partition_index: 0,
            current_leader_epoch: -1,
            timestamp: EARLIEST_LOCAL,
        };
        let topics = vec![ListOffsetsTopic {
            name: topic.to_owned(),
            partitions: vec![partition],
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics,
            ..Default::default()
        };

        let response: ListOffsetsResponse =
            self.call(ApiKey::ListOffsets, versions::LIST_LOCAL_OFFSETS, &request)?;
        let result = response
            .topics
            .first()
            .and_then(|it| it.partitions.first())
            .context("no result for the topic")?;
        succeeded(&format!("local start of {topic}"), result.error_code).map(|()| result.offset)
    }

    fn create(&mut self, topic: CreatableTopic) -> Result<()> {
        let name = topic.name.clone();
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: i32::try_from(PATIENCE.as_millis())?,
            ..Default::default()
        };
        let response: CreateTopicsResponse =
            self.call(ApiKey::CreateTopics, versions::CREATE_TOPICS, &request)?;
        let result = response.topics.first().context("no result for the topic")?;

        succeeded(&format!("create {name}"), result.error_code)
            .with_context(|| result.error_message.clone().unwrap_or_default())
    }

    /// The number of live brokers.
    ///
    /// # Errors
    /// If the broker does not respond.
    pub(crate) fn broker_count(&mut self) -> Result<usize> {
        Ok(self.metadata(Vec::new())?.brokers.len())
    }

    /// The number of in-sync replicas of a topic's first partition. It is 0 until this broker knows the topic.
    ///
    /// # Errors
    /// If the broker does not respond.
    pub(crate) fn isr_size(&mut self, topic: &str) -> Result<usize> {
        let topic = MetadataRequestTopic {
            name: Some(topic.to_owned()),
            ..Default::default()
        };
        let metadata = self.metadata(vec![topic])?;
        let partition = metadata
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        Ok(partition.map_or(0, |partition| partition.isr_nodes.len()))
    }

    fn metadata(&mut self, topics: Vec<MetadataRequestTopic>) -> Result<MetadataResponse> {
        let request = MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        self.call(ApiKey::Metadata, versions::METADATA, &request)
    }

    /// Increases the number of partitions of a topic to `partitions`.
    fn grow_topic(&mut self, name: &str, partitions: i32) -> Result<()> {
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: name.to_owned(),
                count: partitions,
                assignments: None,
            }],
            timeout_ms: i32::try_from(PATIENCE.as_millis())?,
            ..Default::default()
        };

        let response: CreatePartitionsResponse = self.call(
            ApiKey::CreatePartitions,
            versions::CREATE_PARTITIONS,
            &request,
        )?;
        let result = response
            .results
            .first()
            .context("no result for the topic")?;

        succeeded(&format!("grow {name}"), result.error_code)
            .with_context(|| result.error_message.clone().unwrap_or_default())
    }

    /// Sets a setting of a topic, of a group, or of all brokers.
    ///
    /// # Errors
    /// If the broker refuses.
    pub(crate) fn alter_config(
        &mut self,
        owner: ConfigOwner<'_>,
        name: &str,
        value: &str,
    ) -> Result<()> {
        const SET: i8 = 0;

        let (resource_type, resource_name) = match owner {
            ConfigOwner::Topic(topic) => (2, topic.to_owned()),
            ConfigOwner::Group(group) => (32, group.to_owned()),
            ConfigOwner::Brokers => (4, String::new()),
        };

        let config = AlterableConfig {
            name: name.to_owned(),
            config_operation: SET,
            value: Some(value.to_owned()),
        };
        let resource = AlterConfigsResource {
            resource_type,
            resource_name,
            configs: vec![config],
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
        };

        let version = versions::INCREMENTAL_ALTER_CONFIGS;
        let response: IncrementalAlterConfigsResponse =
            self.call(ApiKey::IncrementalAlterConfigs, version, &request)?;
        let result = response
            .responses
            .first()
            .context("no result for the setting")?;

        succeeded(&format!("set {name}"), result.error_code)
            .with_context(|| result.error_message.clone().unwrap_or_default())
    }

    /// Deletes a topic.
    ///
    /// # Errors
    /// If the broker refuses.
    pub(crate) fn delete_topic(&mut self, name: &str) -> Result<()> {
        let request = DeleteTopicsRequest {
            topic_names: vec![name.to_owned()],
            timeout_ms: i32::try_from(PATIENCE.as_millis())?,
            ..Default::default()
        };
        let response: DeleteTopicsResponse =
            self.call(ApiKey::DeleteTopics, versions::DELETE_TOPICS, &request)?;
        let result = response
            .responses
            .first()
            .context("no result for the topic")?;
        succeeded(&format!("delete {name}"), result.error_code)
    }

    /// Returns the end offsets of the first `partitions` partitions of a topic.
    ///
    /// # Errors
    /// If a partition does not respond, or responds with an error.
    pub(crate) fn end_offsets(&mut self, topic: &str, partitions: i32) -> Result<Vec<i64>> {
        self.try_end_offsets(topic, &Vec::from_iter(0..partitions))?
            .map_err(|error_code| {
                let name = ErrorCode::from_code(error_code).map_or("unknown", ErrorCode::name);
                anyhow::anyhow!("end offsets of {topic}: error {error_code} ({name})")
            })
    }

    /// Like [`end_offsets`](Self::end_offsets), but returns a partition's error code as the inner error.
    fn try_end_offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
    ) -> Result<Result<Vec<i64>, i16>> {
        let partition = |partition_index| ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp: LATEST,
        };
        let topics = vec![ListOffsetsTopic {
            name: topic.to_owned(),
            partitions: partitions.iter().copied().map(partition).collect(),
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics,
            ..Default::default()
        };

        let response: ListOffsetsResponse =
            self.call(ApiKey::ListOffsets, versions::LIST_OFFSETS, &request)?;
        let topic = response.topics.first().context("no result for the topic")?;
        let mut offsets = vec![-1; partitions.len()];
        for partition in &topic.partitions {
            if partition.error_code != 0 {
                return Ok(Err(partition.error_code));
            }

            let index = partitions.binary_search(&partition.partition_index).ok();
            offsets[index.context("a partition that was not requested")?] = partition.offset;
        }

        ensure!(
            offsets.iter().all(|offset| *offset >= 0),
            "no result for some partitions"
        );

        Ok(Ok(offsets))
    }

    /// Requests the id of a new idempotent producer.
    ///
    /// # Errors
    /// If the broker does not assign one in time.
    pub(crate) fn init_producer_id(&mut self) -> Result<Producer> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            ..Default::default()
        };

        wait_for("a producer id", PATIENCE, ASK_EVERY, || {
            let response: InitProducerIdResponse =
                self.call(ApiKey::InitProducerId, versions::INIT_PRODUCER_ID, &request)?;
            let InitProducerIdResponse {
                producer_id,
                producer_epoch,
                error_code,
                ..
            } = response;

            if may_pass(error_code) {
                return Ok(None);
            }

            succeeded("a producer id", error_code)?;
            Ok(Some(Producer {
                producer_id,
                producer_epoch,
            }))
        })
    }

    /// Starts a transactional producer.
    ///
    /// # Errors
    /// If its coordinator does not answer in time.
    pub(crate) fn init_transactions(&mut self, transactional_id: &str) -> Result<Producer> {
        let coordinator_keys = vec![transactional_id.to_owned()];
        let find = FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys,
            ..Default::default()
        };

        let request = InitProducerIdRequest {
            transactional_id: Some(transactional_id.to_owned()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };

        wait_for("a transactional producer", PATIENCE, ASK_EVERY, || {
            // Creates the topic of the coordinator.
            let _: FindCoordinatorResponse =
                self.call(ApiKey::FindCoordinator, versions::FIND_COORDINATOR, &find)?;
            let response: InitProducerIdResponse =
                self.call(ApiKey::InitProducerId, versions::INIT_PRODUCER_ID, &request)?;
            let InitProducerIdResponse {
                producer_id,
                producer_epoch,
                error_code,
                ..
            } = response;

            if may_pass(error_code) {
                return Ok(None);
            }

            succeeded("a transactional producer", error_code)?;
            Ok(Some(Producer {
                producer_id,
                producer_epoch,
            }))
        })
    }

    /// Waits until each of the groups has a coordinator.
    ///
    /// # Errors
    /// If a coordinator does not become available.
    pub(crate) fn await_coordinators(&mut self, groups: &[String]) -> Result<()> {
        let request = FindCoordinatorRequest {
            coordinator_keys: groups.to_vec(),
            ..Default::default()
        };

        wait_for("coordinators", PATIENCE, ASK_EVERY, || {
            let response: FindCoordinatorResponse = self.call(
                ApiKey::FindCoordinator,
                versions::FIND_COORDINATOR,
                &request,
            )?;
            ensure!(
                response.coordinators.len() == groups.len(),
                "the response does not cover all groups"
            );

            for coordinator in &response.coordinators {
                if may_pass(coordinator.error_code) {
                    return Ok(None);
                }

                succeeded("a coordinator", coordinator.error_code)?;
            }

            Ok(Some(()))
        })
    }

    /// Sends a Fetch request.
    ///
    /// # Errors
    /// If the request fails, or one of its partitions.
    pub(crate) fn fetch(&mut self, request: &FetchRequest) -> Result<FetchResponse> {
        let response: FetchResponse = self.call(ApiKey::Fetch, versions::FETCH, request)?;
        succeeded("fetch", response.error_code)?;

        for partition in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            succeeded("fetch", partition.error_code)?;
        }

        Ok(response)
    }

    /// Sends a produce frame and waits until it succeeds.
    ///
    /// # Errors
    /// If the request fails.
    pub(crate) fn produce(&mut self, frame: &[u8]) -> Result<i64> {
        check_produce(&self.exchange(frame)?)
    }
}

/// Decodes a response that has no length prefix.
///
/// # Errors
/// If the response cannot be decoded.
pub(crate) fn decode_response<R: Message>(
    key: ApiKey,
    version: i16,
    response: &Bytes,
) -> Result<R> {
    let mut reader = Reader::new(response);
    reader.int32()?;
    if key != ApiKey::ApiVersions && key.is_flexible(version) {
        reader.skip_tagged_fields()?;
    }
    R::decode(&mut reader, version).with_context(|| format!("response to {key:?}"))
}

/// Whether the error is temporary.
pub(crate) fn may_pass(error_code: i16) -> bool {
    let passing = [
        ErrorCode::CoordinatorNotAvailable,
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::NotCoordinator,
    ];
    passing.iter().any(|error| error.code() == error_code)
}

/// Turns an error code into an error that names the request.
pub(crate) fn succeeded(what: &str, error_code: i16) -> Result<()> {
    if error_code != 0 {
        bail!(
            "{what}: error {error_code} ({})",
            ErrorCode::from_code(error_code).map_or("unknown", ErrorCode::name)
        );
    }

    Ok(())
}

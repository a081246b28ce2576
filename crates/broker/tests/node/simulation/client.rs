//! A client that uses the protocol over a simulated stream, with one request at a time.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use dohle_network::simulated::SimulatedStream;
use dohle_protocol::compression::Compression;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use dohle_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ApiVersionsRequest, ApiVersionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, FetchRequest, FetchResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    InitProducerIdRequest, InitProducerIdResponse, JoinGroupRequest, JoinGroupResponse,
    ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse, ProduceRequest,
    ProduceResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, records};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const API_VERSIONS_VERSION: i16 = 3;
const METADATA_VERSION: i16 = 12;
const FIND_COORDINATOR_VERSION: i16 = 4;
const JOIN_GROUP_VERSION: i16 = 9;
const CREATE_TOPICS_VERSION: i16 = 7;
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;
const INIT_PRODUCER_ID_VERSION: i16 = 4;
const ACKS_ALL: i16 = -1;
const LATEST: i64 = -1;
const NO_LEADER_EPOCH: i32 = -1;
const FETCH_BYTES_MAX: i32 = 4 * 1024;

/// One connection.
pub struct Client {
    stream: SimulatedStream,
    correlation_id: i32,
    id: &'static str,
}

impl Client {
    pub fn new(stream: SimulatedStream) -> Self {
        Self {
            stream,
            correlation_id: 0,
            id: "simulation",
        }
    }

    /// Uses another client id.
    pub fn with_id(self, id: &'static str) -> Self {
        Self { id, ..self }
    }

    /// Sends a request and decodes its complete response.
    pub async fn call<Q: Message, R: Message>(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &Q,
    ) -> io::Result<R> {
        let mut writer = Writer::new();
        request.encode(&mut writer, version);

        let body = self
            .call_raw(api.code(), version, &writer.into_bytes())
            .await?;
        let mut reader = Reader::new(&body);
        let decoded = R::decode(&mut reader, version).unwrap();
        assert_eq!(reader.remaining(), 0, "the response has trailing bytes");

        Ok(decoded)
    }

    /// Sends a request with the given body, and returns the body of the response.
    pub async fn call_raw(&mut self, api_key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
        self.send_raw(api_key, version, body).await?;

        let response = self.read_frame().await?;
        let mut reader = Reader::new(&response);
        assert_eq!(
            reader.int32().unwrap(),
            self.correlation_id,
            "responses must be in the order of the requests"
        );

        let api = ApiKey::from_code(api_key);
        if api.is_some_and(|api| api.is_flexible(version) && api != ApiKey::ApiVersions) {
            reader.skip_tagged_fields().unwrap();
        }

        Ok(response.slice(reader.position()..))
    }

    /// Sends a request without waiting for the response.
    pub async fn send<Q: Message>(
        &mut self,
        api: ApiKey,
        version: i16,
        request: &Q,
    ) -> io::Result<()> {
        let mut writer = Writer::new();
        request.encode(&mut writer, version);
        self.send_raw(api.code(), version, &writer.into_bytes())
            .await
    }

    async fn send_raw(&mut self, api_key: i16, version: i16, body: &[u8]) -> io::Result<()> {
        self.correlation_id += 1;

        let header = RequestHeader {
            api_key,
            api_version: version,
            correlation_id: self.correlation_id,
            client_id: Some(self.id.to_owned()),
        };

        let mut writer = Writer::new();
        header.encode(&mut writer);
        writer.raw(body);

        let frame = writer.into_bytes();
        self.send_bytes(&i32::try_from(frame.len()).unwrap().to_be_bytes())
            .await?;
        self.send_bytes(&frame).await
    }

    /// Sends raw bytes.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await
    }

    /// Reads the next frame.
    pub async fn read_frame(&mut self) -> io::Result<Bytes> {
        let size = usize::try_from(self.stream.read_i32().await?).unwrap();
        let mut response = BytesMut::zeroed(size);
        self.stream.read_exact(&mut response).await?;
        Ok(response.freeze())
    }

    /// Requests the supported API versions.
    pub async fn api_versions(&mut self) -> io::Result<ApiVersionsResponse> {
        let request = ApiVersionsRequest {
            client_software_name: "simulation".to_owned(),
            client_software_version: "1".to_owned(),
            ..ApiVersionsRequest::default()
        };

        self.call(ApiKey::ApiVersions, API_VERSIONS_VERSION, &request)
            .await
    }

    /// Requests all topics and live brokers.
    pub async fn metadata(&mut self) -> io::Result<MetadataResponse> {
        let request = MetadataRequest {
            topics: None,
            ..MetadataRequest::default()
        };
        self.call(ApiKey::Metadata, METADATA_VERSION, &request)
            .await
    }

    /// Returns the coordinator of a group, or the error code.
    pub async fn find_coordinator(&mut self, group: &str) -> io::Result<Result<i32, i16>> {
        let request = FindCoordinatorRequest {
            coordinator_keys: vec![group.to_owned()],
            ..FindCoordinatorRequest::default()
        };
        let response: FindCoordinatorResponse = self
            .call(ApiKey::FindCoordinator, FIND_COORDINATOR_VERSION, &request)
            .await?;
        let found = &response.coordinators[0];

        Ok(if found.error_code == ErrorCode::None.code() {
            Ok(found.node_id)
        } else {
            Err(found.error_code)
        })
    }

    /// Joins a group as the first member.
    pub async fn join_group(
        &mut self,
        group: &str,
        member_id: &str,
    ) -> io::Result<JoinGroupResponse> {
        let request = JoinGroupRequest {
            group_id: group.to_owned(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            member_id: member_id.to_owned(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "range".to_owned(),
                metadata: Bytes::new(),
            }],
            ..JoinGroupRequest::default()
        };

        self.call(ApiKey::JoinGroup, JOIN_GROUP_VERSION, &request)
            .await
    }

    /// Sets or removes a quota. An entity is a type with a name, or `None` for the default.
    pub async fn set_quota(
        &mut self,
        entity: (&str, Option<&str>),
        key: &str,
        limit: Option<f64>,
    ) -> io::Result<()> {
        let entity = vec![EntityData {
            entity_type: entity.0.to_owned(),
            entity_name: entity.1.map(str::to_owned),
        }];
        let ops = vec![OpData {
            key: key.to_owned(),
            value: limit.unwrap_or_default(),
            remove: limit.is_none(),
        }];
        let request = AlterClientQuotasRequest {
            entries: vec![EntryData { entity, ops }],
            validate_only: false,
        };

        let response: AlterClientQuotasResponse =
            self.call(ApiKey::AlterClientQuotas, 1, &request).await?;
        assert_eq!(
            response.entries[0].error_code,
            ErrorCode::None.code(),
            "{response:?}"
        );

        Ok(())
    }

    /// Sets one dynamic setting. Returns the message of an error.
    pub async fn set_config(
        &mut self,
        resource_type: i8,
        resource: &str,
        name: &str,
        value: &str,
    ) -> io::Result<Option<String>> {
        let configs = vec![AlterableConfig {
            name: name.to_owned(),
            config_operation: 0,
            value: Some(value.to_owned()),
        }];
        let resources = vec![AlterConfigsResource {
            resource_type,
            resource_name: resource.to_owned(),
            configs,
        }];
        let request = IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        };

        let mut response: IncrementalAlterConfigsResponse = self
            .call(ApiKey::IncrementalAlterConfigs, 1, &request)
            .await?;
        let result = response.responses.remove(0);
        Ok((result.error_code != 0).then(|| result.error_message.unwrap_or_default()))
    }

    /// Returns `None` if the level has not been raised.
    pub async fn raise_dohle_version(&mut self) -> io::Result<Option<()>> {
        let update = FeatureUpdateKey {
            feature: "dohle.version".to_owned(),
            max_version_level: 1,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest {
            timeout_ms: 1000,
            feature_updates: vec![update],
            validate_only: false,
        };
        let response: UpdateFeaturesResponse =
            self.call(ApiKey::UpdateFeatures, 2, &request).await?;
        Ok((response.error_code == 0).then_some(()))
    }

    /// Creates a topic with one replica per partition.
    pub async fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> io::Result<()> {
        self.create_replicated_topic(name, partitions, 1, configs)
            .await
    }

    /// Creates a topic.
    pub async fn create_replicated_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> io::Result<()> {
        let (code, message) = self
            .try_to_create_topic(name, partitions, replication_factor, configs)
            .await?;
        assert_eq!(code, ErrorCode::None.code(), "{message:?}");
        Ok(())
    }

    /// Creates a topic. Returns the error code and message.
    pub async fn try_to_create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> io::Result<(i16, Option<String>)> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.to_owned(),
                num_partitions: partitions,
                replication_factor,
                configs: configs.iter().map(config).collect(),
                ..CreatableTopic::default()
            }],
            timeout_ms: 10_000,
            ..CreateTopicsRequest::default()
        };

        let mut response: CreateTopicsResponse = self
            .call(ApiKey::CreateTopics, CREATE_TOPICS_VERSION, &request)
            .await?;
        let topic = response.topics.remove(0);
        Ok((topic.error_code, topic.error_message))
    }

    /// Produces values as one batch with acks=all. Returns the offset of the first record, or the partition's error
    /// code.
    pub async fn produce(
        &mut self,
        topic: &str,
        partition: i32,
        values: &[String],
    ) -> io::Result<Result<i64, i16>> {
        let mut builder = BatchBuilder::new(Compression::None);
        for value in values {
            builder.record(1_767_225_600_000, None, Some(value.as_bytes()), &[]);
        }
        self.produce_batch(topic, partition, builder.build()).await
    }

    /// Produces one batch with acks=all. Returns the offset of its first record, or the partition's error code.
    pub async fn produce_batch(
        &mut self,
        topic: &str,
        partition: i32,
        batch: Bytes,
    ) -> io::Result<Result<i64, i16>> {
        let request = ProduceRequest {
            acks: ACKS_ALL,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: topic.to_owned(),
                partition_data: vec![PartitionProduceData {
                    index: partition,
                    records: Some(batch),
                }],
                ..TopicProduceData::default()
            }],
            ..ProduceRequest::default()
        };

        let response: ProduceResponse = self
            .call(ApiKey::Produce, PRODUCE_VERSION, &request)
            .await?;
        let answer = &response.responses[0].partition_responses[0];

        Ok(if answer.error_code == ErrorCode::None.code() {
            Ok(answer.base_offset)
        } else {
            Err(answer.error_code)
        })
    }

    /// Reads all values of a partition with their offsets.
    pub async fn read_all(
        &mut self,
        topic: &str,
        partition: i32,
    ) -> io::Result<Vec<(i64, String)>> {
        let mut values = Vec::new();
        let mut position = 0;
        loop {
            let mut fetched = self
                .fetch(topic, partition, position, NO_LEADER_EPOCH)
                .await?;
            assert_eq!(
                fetched.error_code,
                ErrorCode::None.code(),
                "fetch of {topic}-{partition} at {position}"
            );

            if fetched.next_offset == position {
                assert_eq!(
                    position, fetched.high_watermark,
                    "all committed records must be readable"
                );
                return Ok(values);
            }

            position = fetched.next_offset;
            values.append(&mut fetched.values);
        }
    }

    /// Reads the values at `position` and some of those that follow. Does not wait for new ones.
    pub async fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        position: i64,
        current_leader_epoch: i32,
    ) -> io::Result<Fetched> {
        let request = FetchRequest {
            replica_id: -1,
            min_bytes: 0,
            max_bytes: FETCH_BYTES_MAX,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: topic.to_owned(),
                partitions: vec![FetchPartition {
                    partition,
                    current_leader_epoch,
                    fetch_offset: position,
                    partition_max_bytes: FETCH_BYTES_MAX,
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };

        let response: FetchResponse = self.call(ApiKey::Fetch, FETCH_VERSION, &request).await?;
        let answer = &response.responses[0].partitions[0];
        let mut fetched = Fetched {
            error_code: answer.error_code,
            high_watermark: answer.high_watermark,
            next_offset: position,
            values: Vec::new(),
        };

        let mut bytes = answer.records.clone().unwrap_or_default();
        while let Some(batch) = next_batch(&mut bytes) {
            let header = BatchHeader::decode(&batch).unwrap();
            fetched.next_offset = header.last_offset() + 1;

            if header.is_control() {
                continue;
            }

            for record in records(&batch)
                .unwrap()
                .into_iter()
                .filter(|record| record.offset >= position)
            {
                fetched.values.push((
                    record.offset,
                    String::from_utf8(record.value.unwrap().to_vec()).unwrap(),
                ));
            }
        }

        Ok(fetched)
    }

    /// Returns the offset after the last committed record, or the partition's error code.
    pub async fn latest_offset(
        &mut self,
        topic: &str,
        partition: i32,
        current_leader_epoch: i32,
    ) -> io::Result<Result<i64, i16>> {
        let asked = ListOffsetsPartition {
            partition_index: partition,
            current_leader_epoch,
            timestamp: LATEST,
        };
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: topic.to_owned(),
                partitions: vec![asked],
            }],
            ..ListOffsetsRequest::default()
        };

        let response: ListOffsetsResponse = self
            .call(ApiKey::ListOffsets, LIST_OFFSETS_VERSION, &request)
            .await?;
        let answer = &response.topics[0].partitions[0];

        Ok(if answer.error_code == ErrorCode::None.code() {
            Ok(answer.offset)
        } else {
            Err(answer.error_code)
        })
    }

    /// Returns the id of a new idempotent producer, or the error code.
    pub async fn init_producer_id(&mut self) -> io::Result<Result<i64, i16>> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            ..InitProducerIdRequest::default()
        };
        let response: InitProducerIdResponse = self
            .call(ApiKey::InitProducerId, INIT_PRODUCER_ID_VERSION, &request)
            .await?;
        let succeeded = response.error_code == ErrorCode::None.code();

        Ok(if succeeded {
            Ok(response.producer_id)
        } else {
            Err(response.error_code)
        })
    }
}

/// The response to a fetch of one partition.
pub struct Fetched {
    pub error_code: i16,
    pub high_watermark: i64,
    /// The offset after the last complete batch, or the requested one if there is none.
    pub next_offset: i64,
    pub values: Vec<(i64, String)>,
}

/// Returns the next complete batch. The last one in a response may be truncated.
pub(super) fn next_batch(bytes: &mut Bytes) -> Option<Bytes> {
    let header = BatchHeader::decode(bytes).ok()?;
    (bytes.len() >= header.size_bytes()).then(|| {
        let batch = bytes.slice(..header.size_bytes());
        bytes.advance(header.size_bytes());
        batch
    })
}

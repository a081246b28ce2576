//! CreateTopics: validates names, configuration, and numbers of partitions and replicas, and places the replicas.

use std::collections::{BTreeMap, BTreeSet};

use dohle_config::property::Scope;
use dohle_config::{TopicState, describe_new_topic, validate_topic_configs};
use dohle_metadata::ConfigResource;
use dohle_model::{BrokerId, TopicId, TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use dohle_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use dohle_protocol::records::metadata::{ConfigRecord, MetadataRecord, TopicRecord};
use dohle_seams::RandomnessExt;

use crate::decision::{ApiError, Context, Decision, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::mirrors::narrow_grants;
use crate::mutation_quota::MutationQuota;
use crate::new_partition::{NewPartition, check_replicas};
use crate::partition_budget::Headroom;
use crate::replica_placement::{candidates, place};
use crate::topic_gate::{self, Origin};
use crate::{readable_records, tiering};

/// A coordinator's topic with up to this many partitions is created even if the memory for partitions is used up. It
/// has 50 by default, but any client that may create topics can ask for thousands.
const EXEMPT_PARTITIONS_MAX: usize = 200;

/// The metadata log's own topic, which Kafka reserves.
pub(crate) const CLUSTER_METADATA: &str = "__cluster_metadata";

/// The maximum number of partitions that one request may create, as in Kafka.
const PARTITIONS_MAX: i64 = 10_000;

/// Stands for the broker's default number of partitions or replicas.
const DEFAULT: i32 = -1;

/// Creates all topics of a request that can be created. Each topic has its own result. A request that is
/// too large creates nothing.
pub(crate) fn create_topics(
    context: &Context<'_>,
    request: &CreateTopicsRequest,
    origin: Origin,
    quota: &mut MutationQuota<'_>,
    headroom: &mut Headroom<'_>,
) -> Decision<CreateTopicsResponse> {
    let refuse_all = |message: &str| {
        let error = ApiError::new(ErrorCode::PolicyViolation, message);
        let topics = request
            .topics
            .iter()
            .map(|topic| refusal(&topic.name, error.clone()))
            .collect();

        Decision::unchanged(CreateTopicsResponse {
            topics,
            ..Default::default()
        })
    };

    let mut seen = BTreeSet::new();
    let mut refused: BTreeMap<&str, ApiError> = BTreeMap::new();
    for topic in &request.topics {
        let name = topic.name.as_str();
        let folder_name = if context.config.log_dirs_ignore_case() {
            name.to_ascii_lowercase()
        } else {
            name.to_owned()
        };

        if !seen.insert(folder_name) {
            refused.insert(
                name,
                ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."),
            );
        } else if name == CLUSTER_METADATA {
            let message = format!("Creation of internal topic {name} is prohibited.");
            refused.insert(name, ApiError::new(ErrorCode::InvalidRequest, message));
        }
    }

    let wanted: Vec<&CreatableTopic> = request
        .topics
        .iter()
        .filter(|topic| !refused.contains_key(topic.name.as_str()))
        .collect();

    let partition_count: i64 = wanted
        .iter()
        .map(|topic| partitions_asked_for(context, topic))
        .sum();
    if partition_count > PARTITIONS_MAX {
        return refuse_all("Excessively large number of partitions per request.");
    }

    let mut records = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in wanted {
        let admitted = NewTopic::decide(context, topic, origin)
            .and_then(|new| new.admit(quota, headroom).map(|()| new));
        match admitted {
            Ok(new) => {
                topics.push(new.result(context));
                records.extend(new.records);
            }
            Err(error) => topics.push(refusal(&topic.name, error)),
        }

        if records.len() > RECORDS_MAX {
            return refuse_all(TOO_MANY_RECORDS);
        }
    }

    topics.extend(
        refused
            .into_iter()
            .map(|(name, error)| refusal(name, error)),
    );

    if request.validate_only {
        records.clear();
    } else {
        let created = topics
            .iter()
            .filter(|topic| topic.error_code == ErrorCode::None.code());
        let names: Vec<&str> = created.clone().map(|topic| &*topic.name).collect();
        match narrow_grants(context, &names, None) {
            Ok(narrowing) => records.extend(narrowing),
            Err(error) => return refuse_all(&error.message.unwrap_or_default()),
        }

        for topic in created {
            let partitions = topic.num_partitions;
            tracing::info!(topic = topic.name, topic_id = %topic.topic_id, partitions, "creating a topic");
        }
    }

    Decision {
        records,
        response: CreateTopicsResponse {
            topics,
            throttle_time_ms: quota.throttle_time_ms(),
        },
    }
}

fn partitions_asked_for(context: &Context<'_>, topic: &CreatableTopic) -> i64 {
    if !topic.assignments.is_empty() {
        return i64::try_from(topic.assignments.len()).unwrap_or(i64::MAX);
    }

    match topic.num_partitions {
        DEFAULT => context.config.num_partitions.into(),
        count => i64::from(count).max(0),
    }
}

fn refusal(name: &str, error: ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.to_owned(),
        error_code: error.code.code(),
        error_message: error.message,
        ..Default::default()
    }
}

/// A validated topic.
pub(crate) struct NewTopic {
    name: TopicName,
    pub(crate) id: Uuid,
    overrides: BTreeMap<String, String>,
    replication_factor: usize,
    partition_count: usize,
    pub(crate) records: Vec<MetadataRecord>,
}

impl NewTopic {
    /// Validates a topic in Kafka's order: name, existence, configuration, partitions, rules.
    pub(crate) fn decide(
        context: &Context<'_>,
        topic: &CreatableTopic,
        origin: Origin,
    ) -> Result<Self, ApiError> {
        let name = TopicName::from(topic.name.as_str());
        name.validate()
            .map_err(|error| ApiError::new(ErrorCode::InvalidTopicException, error.to_string()))?;

        if context.image.topic(&name).is_some() {
            return Err(ApiError::new(
                ErrorCode::TopicAlreadyExists,
                format!("Topic '{name}' already exists."),
            ));
        }

        if let Some(other) = colliding_topic(context, &name) {
            return Err(ApiError::new(
                ErrorCode::InvalidTopicException,
                format!("Topic '{name}' collides with existing topic: {other}"),
            ));
        }

        // If a property is given twice, the last value wins.
        let configs: BTreeMap<String, Option<String>> = topic
            .configs
            .iter()
            .map(|config| (config.name.clone(), config.value.clone()))
            .collect();
        validate_topic_configs(&context.config.topic_defaults, &configs)
            .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;

        for (name, value) in &configs {
            readable_records::check_setting(
                context,
                Scope::Topic,
                name,
                value.as_deref().unwrap_or_default(),
            )?;
        }

        let overrides = configs
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect();
        tiering::check_topic(context, &name, &overrides)?;

        let placed = if topic.assignments.is_empty() {
            place_automatically(context, topic)?
        } else {
            place_as_assigned(context, topic)?
        };

        let replication_factor = placed.first().map_or(0, NewPartition::replication_factor);
        let state = TopicState {
            partitions: placed.len(),
            replicas: replication_factor,
            overrides: &overrides,
        };
        topic_gate::check(context.config, origin, &name, None, Some(&state))?;

        let id = unused_id(context);
        Ok(Self {
            records: topic_records(context, &name, id, &overrides, &placed),
            name,
            id,
            overrides,
            replication_factor,
            partition_count: placed.len(),
        })
    }

    /// Counts the topic against the quota of the client and the memory of the nodes, unless one of them refuses it.
    pub(crate) fn admit(
        &self,
        quota: &mut MutationQuota<'_>,
        headroom: &mut Headroom<'_>,
    ) -> Result<(), ApiError> {
        // Without the topics of the coordinators, groups and transactions could not use the topics that exist.
        if !self.name.is_internal() || self.partition_count > EXEMPT_PARTITIONS_MAX {
            headroom.check(&self.records)?;
        }

        quota.take(self.partition_count)?;
        headroom.take(&self.records);
        Ok(())
    }

    fn result(&self, context: &Context<'_>) -> CreatableTopicResult {
        let configs = describe_new_topic(context.config, &self.overrides).into_iter();
        let configs = configs.map(|config| CreatableTopicConfigs {
            name: config.name,
            value: config.value,
            read_only: config.read_only,
            config_source: config.source.code(),
            is_sensitive: config.is_sensitive,
        });

        CreatableTopicResult {
            name: self.name.as_str().to_owned(),
            topic_id: self.id,
            error_code: ErrorCode::None.code(),
            error_message: None,
            topic_config_error_code: ErrorCode::None.code(),
            num_partitions: i32::try_from(self.partition_count).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(self.replication_factor).unwrap_or(i16::MAX),
            configs: Some(configs.collect()),
        }
    }
}

/// The records for a topic, its configuration and its partitions, in this order.
fn topic_records(
    context: &Context<'_>,
    name: &TopicName,
    id: Uuid,
    overrides: &BTreeMap<String, String>,
    placed: &[NewPartition],
) -> Vec<MetadataRecord> {
    let (resource_type, resource_name) = ConfigResource::Topic(name.clone()).type_and_name();
    let mut records = vec![MetadataRecord::from(TopicRecord {
        name: name.as_str().to_owned(),
        topic_id: id,
    })];

    records.extend(overrides.iter().map(|(name, value)| {
        let resource_name = resource_name.clone();
        let name = name.clone();
        let value = Some(value.clone());
        MetadataRecord::from(ConfigRecord {
            resource_type,
            resource_name,
            name,
            value,
        })
    }));

    let partitions = placed
        .iter()
        .enumerate()
        .map(|(index, placed)| placed.record(context, id, index));
    records.extend(partitions.map(MetadataRecord::from));

    records
}

/// Finds a topic that could be mistaken for a new one with this name.
fn colliding_topic<'a>(context: &Context<'a>, name: &str) -> Option<&'a TopicName> {
    if context.config.log_dirs_ignore_case()
        && let Some(other) = context
            .image
            .topics()
            .find(|other| other.name.eq_ignore_ascii_case(name))
    {
        return Some(&other.name);
    }

    context.image.colliding_topic(name)
}

/// The replication factor that a topic gets.
fn capped(context: &Context<'_>, topic: &str, wanted: i32) -> i32 {
    let Some(cap) = context
        .config
        .replication_factor_cap()
        .filter(|cap| *cap < wanted)
    else {
        return wanted;
    };

    // `dohle dev` looks for this line.
    tracing::warn!(
        "the topic {topic} asks for {wanted} replicas and gets {cap}, because of replication.factor.cap"
    );
    cap
}

fn place_automatically(
    context: &Context<'_>,
    topic: &CreatableTopic,
) -> Result<Vec<NewPartition>, ApiError> {
    let replication_factor = match i32::from(topic.replication_factor) {
        DEFAULT => context.config.default_replication_factor,
        count => count,
    };
    let replication_factor = capped(context, &topic.name, replication_factor);
    let partitions = match topic.num_partitions {
        DEFAULT => context.config.num_partitions,
        count => count,
    };

    let Some(replication_factor) = usize::try_from(replication_factor)
        .ok()
        .filter(|count| *count > 0)
    else {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicationFactor,
            "Replication factor must be larger than 0, or -1 to use the default value.",
        ));
    };

    let Some(partitions) = usize::try_from(partitions).ok().filter(|count| *count > 0) else {
        return Err(ApiError::new(
            ErrorCode::InvalidPartitions,
            "Number of partitions was set to an invalid non-positive value.",
        ));
    };

    let impossible = |message: &str| {
        ApiError::new(
            ErrorCode::InvalidReplicationFactor,
            format!("Unable to replicate the partition {replication_factor} time(s): {message}"),
        )
    };

    let candidates = candidates(context.image);
    let placed = place(
        &candidates,
        partitions,
        replication_factor,
        context.randomness,
    )
    .map_err(|error| impossible(&error.to_string()))?;

    placed
        .into_iter()
        .map(|replicas| {
            NewPartition::new(context, replicas).ok_or_else(|| {
                impossible("All brokers are currently fenced or in controlled shutdown.")
            })
        })
        .collect()
}

fn place_as_assigned(
    context: &Context<'_>,
    topic: &CreatableTopic,
) -> Result<Vec<NewPartition>, ApiError> {
    let contradiction = |what: &str| {
        let message =
            format!("A manual partition assignment was specified, but {what} was not set to -1.");
        Err(ApiError::new(ErrorCode::InvalidRequest, message))
    };

    if i32::from(topic.replication_factor) != DEFAULT {
        return contradiction("replication factor");
    }
    if topic.num_partitions != DEFAULT {
        return contradiction("numPartitions");
    }

    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    let mut placed: BTreeMap<i32, NewPartition> = BTreeMap::new();
    let mut replication_factor = None;
    for assignment in &topic.assignments {
        let index = assignment.partition_index;
        if placed.contains_key(&index) {
            return refuse(format!(
                "Found multiple manual partition assignments for partition {index}"
            ));
        }

        let replicas: Vec<BrokerId> = assignment
            .broker_ids
            .iter()
            .copied()
            .map(BrokerId)
            .collect();
        check_replicas(context.image, &replicas, replication_factor)?;
        replication_factor = Some(replicas.len());

        let Some(partition) = NewPartition::new(context, replicas) else {
            return refuse(format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                 controlled shutdown."
            ));
        };

        placed.insert(index, partition);
    }

    if !placed.keys().copied().eq((0..).take(placed.len())) {
        return refuse("partitions should be a consecutive 0-based integer sequence".to_owned());
    }

    Ok(placed.into_values().collect())
}

fn unused_id(context: &Context<'_>) -> Uuid {
    loop {
        let id = context.randomness.uuid();
        if context.image.topic_by_id(TopicId(id)).is_none() {
            return id;
        }
    }
}

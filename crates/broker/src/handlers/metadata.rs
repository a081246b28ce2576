//! Metadata (API key 3): the brokers, topics and partition leaders. Requested topics may be created automatically.

use std::collections::BTreeSet;

use dohle_metadata::{BrokerImage, PartitionImage, TopicImage};
use dohle_model::{BrokerId, PartitionIndex, TopicId, TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use dohle_protocol::messages::{MetadataRequest, MetadataResponse};
use dohle_security::{Operation, ResourceType};

use super::authorized_operations::{CLUSTER_OPERATIONS, TOPIC_OPERATIONS, cluster_operations};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for MetadataRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<MetadataResponse> {
        authorize_topics(self, access, version)
    }
}

/// The first version with LISTENER_NOT_FOUND. Earlier versions use LEADER_NOT_AVAILABLE instead.
const LISTENER_NOT_FOUND_FROM: i16 = 6;
/// The first version that supports topic ids in requests, although the field exists earlier.
const TOPIC_IDS_FROM: i16 = 12;
/// The first version that can forbid the creation of topics. Earlier versions always permit it.
const AUTO_CREATION_CHOICE_FROM: i16 = 4;

/// Responds from the metadata image. Missing topics are created in the background if the request and
/// `auto.create.topics.enable` permit it. Until then, the response contains an error that clients retry.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: MetadataRequest,
) -> Answer<MetadataResponse> {
    let version = context.header.api_version;
    let authorized = request.include_topic_authorized_operations;
    let topics = match request.topics {
        None => all_topics(context, authorized),
        // Version 0 has no null: an empty list requests all topics.
        Some(topics) if version == 0 && topics.is_empty() => all_topics(context, authorized),
        Some(topics) => {
            if has_early_ids(&topics, version) {
                return Answer::Now(refuse(topics, ErrorCode::InvalidRequest));
            }

            let ids: BTreeSet<_> = topics
                .iter()
                .map(|topic| topic.topic_id)
                .filter(|id| !id.is_zero())
                .collect();

            // If there is any id, Kafka ignores the names.
            if ids.is_empty() {
                if topics.iter().any(|topic| topic.name.is_none()) {
                    // Kafka fails with an unexpected exception.
                    return Answer::Now(refuse(topics, ErrorCode::UnknownServerError));
                }

                let create = context.broker.static_config.auto_create_topics_enable
                    && (version < AUTO_CREATION_CHOICE_FROM || request.allow_auto_topic_creation);
                topics_by_name(context, topics, create, authorized)
            } else {
                topics_by_id(context, ids, authorized)
            }
        }
    };

    Answer::Now(MetadataResponse {
        brokers: live_brokers(context),
        cluster_id: Some(context.broker.cluster_id.clone()),
        controller_id: context.controller_id(),
        topics,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            CLUSTER_OPERATIONS
        } else {
            i32::MIN
        },
        ..MetadataResponse::default()
    })
}

/// The brokers that are not fenced. If there is none, as while the only broker shuts down, this broker names itself.
/// Apache Kafka sends an empty list then, upon which librdkafka 2.10 and later forgets all addresses for good.
fn live_brokers(context: &RequestContext<'_>) -> Vec<MetadataResponseBroker> {
    let describe = |broker: &BrokerImage| {
        let (host, port) = context.endpoint_of(broker)?;
        Some(MetadataResponseBroker {
            node_id: broker.id.0,
            host,
            port: i32::from(port),
            rack: broker.rack.clone(),
        })
    };

    let mut brokers: Vec<_> = context
        .image
        .brokers()
        .filter(|broker| !broker.fenced)
        .filter_map(describe)
        .collect();

    if brokers.is_empty() {
        let own = context.image.broker(context.broker.node_id);
        brokers.extend(own.and_then(describe));
    }

    brokers
}

/// Whether a version without topic ids asks for a topic other than by its name.
fn has_early_ids(topics: &[MetadataRequestTopic], version: i16) -> bool {
    version < TOPIC_IDS_FROM
        && topics
            .iter()
            .any(|topic| topic.name.is_none() || !topic.topic_id.is_zero())
}

/// The response to an invalid request, or one that its version does not support.
fn refuse(topics: Vec<MetadataRequestTopic>, error: ErrorCode) -> MetadataResponse {
    let refuse = |topic: MetadataRequestTopic| MetadataResponseTopic {
        is_internal: false,
        ..failed(error, Some(topic.name.unwrap_or_default()), topic.topic_id)
    };

    MetadataResponse {
        error_code: error.code(),
        topics: topics.into_iter().map(refuse).collect(),
        ..MetadataResponse::default()
    }
}

fn all_topics(context: &RequestContext<'_>, authorized: bool) -> Vec<MetadataResponseTopic> {
    context
        .image
        .topics()
        .map(|topic| describe(context, topic, authorized))
        .collect()
}

fn topics_by_id(
    context: &RequestContext<'_>,
    ids: BTreeSet<Uuid>,
    authorized: bool,
) -> Vec<MetadataResponseTopic> {
    let by_id = |id| match context.image.topic_by_id(TopicId(id)) {
        Some(found) => describe(context, found, authorized),
        None => failed(ErrorCode::UnknownTopicId, None, id),
    };
    ids.into_iter().map(by_id).collect()
}

/// Returns each topic once, even if it is named more than once.
fn topics_by_name(
    context: &RequestContext<'_>,
    topics: Vec<MetadataRequestTopic>,
    create: bool,
    authorized: bool,
) -> Vec<MetadataResponseTopic> {
    let names: BTreeSet<String> = topics.into_iter().filter_map(|topic| topic.name).collect();
    let mut missing = Vec::new();
    let by_name = |name: String| {
        if let Some(found) = context.image.topic(&name) {
            return describe(context, found, authorized);
        }

        let topic_name = TopicName::from(name.as_str());
        let error = if topic_name.validate().is_err() {
            ErrorCode::InvalidTopicException
        } else {
            missing.push(topic_name);
            ErrorCode::UnknownTopicOrPartition
        };

        MetadataResponseTopic {
            topic_authorized_operations: operations(authorized),
            ..failed(error, Some(name), Uuid::ZERO)
        }
    };

    let described = names.into_iter().map(by_name).collect();

    if create {
        context
            .broker
            .topic_creation
            .create_in_background(&missing, Some(context.client()));
    }

    described
}

fn failed(error: ErrorCode, name: Option<String>, topic_id: Uuid) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: error.code(),
        is_internal: name
            .as_deref()
            .is_some_and(|name| TopicName::from(name).is_internal()),
        name,
        topic_id,
        ..MetadataResponseTopic::default()
    }
}

/// Returns the authorized operations on a topic, if requested.
fn operations(wanted: bool) -> i32 {
    if wanted { TOPIC_OPERATIONS } else { i32::MIN }
}

fn describe(
    context: &RequestContext<'_>,
    topic: &TopicImage,
    authorized: bool,
) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: ErrorCode::None.code(),
        name: Some(topic.name.as_str().to_owned()),
        topic_id: topic.id.0,
        is_internal: topic.name.is_internal(),
        partitions: topic
            .partitions()
            .map(|(index, partition)| describe_partition(context, index, partition))
            .collect(),
        topic_authorized_operations: operations(authorized),
    }
}

fn describe_partition(
    context: &RequestContext<'_>,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> MetadataResponsePartition {
    let version = context.header.api_version;

    // Version 0 omits unreachable replicas and reports this with an error.
    let is_live = |id: BrokerId| context.image.is_active(id) && context.has_endpoint(id);
    let shown = |replicas: &[BrokerId]| {
        let reachable = replicas.iter().filter(|id| version > 0 || is_live(**id));
        reachable.map(|id| id.0).collect::<Vec<_>>()
    };
    let replica_nodes = shown(&partition.replicas);
    let isr_nodes = shown(&partition.isr);

    let leader = context.leader_of(partition);
    let reachable_leader = leader.filter(|leader| context.has_endpoint(*leader));
    let error = match (leader, reachable_leader) {
        (Some(leader), None)
            if version >= LISTENER_NOT_FOUND_FROM && context.image.broker(leader).is_some() =>
        {
            ErrorCode::ListenerNotFound
        }
        (_, None) => ErrorCode::LeaderNotAvailable,
        _ if replica_nodes.len() < partition.replicas.len()
            || isr_nodes.len() < partition.isr.len() =>
        {
            ErrorCode::ReplicaNotAvailable
        }
        _ => ErrorCode::None,
    };

    MetadataResponsePartition {
        error_code: error.code(),
        partition_index: index.0,
        leader_id: reachable_leader.map_or(-1, |leader| leader.0),
        leader_epoch: partition.leader_epoch.0,
        replica_nodes,
        isr_nodes,
        offline_replicas: context.offline_replicas(partition),
    }
}

/// Removes the topics that the client may not see or create, and hides such topics where it asks for all.
fn authorize_topics(
    request: &mut MetadataRequest,
    access: &Access,
    version: i16,
) -> Authorization<MetadataResponse> {
    if let Some(topics) = request
        .topics
        .take_if(|topics| has_early_ids(topics, version))
    {
        return Authorization::Denied(refuse(topics, ErrorCode::InvalidRequest));
    }

    let creates = access.creates_topics()
        && (version < AUTO_CREATION_CHOICE_FROM || request.allow_auto_topic_creation);
    let creates_any = access.permits_on_cluster(Operation::Create);
    let is_denied = |name: &str| {
        let would_create = creates && !creates_any && !access.has_topic(name);
        !access.topic(Operation::Describe, name)
            || (would_create && !access.topic(Operation::Create, name))
    };

    let error = ErrorCode::TopicAuthorizationFailed;
    let mut denied = Vec::new();
    let asked = request
        .topics
        .as_mut()
        .filter(|topics| version > 0 || !topics.is_empty());
    let wants_all = asked.is_none();

    if let Some(topics) = asked {
        topics.retain(|topic| {
            if !topic.topic_id.is_zero() {
                if !access.topic_id(Operation::Describe, topic.topic_id) {
                    denied.push(failed(error, None, topic.topic_id));
                    return false;
                }
            } else if let Some(name) = &topic.name
                && is_denied(name)
            {
                denied.push(failed(error, Some(name.clone()), Uuid::ZERO));
                return false;
            }

            true
        });

        denied.sort_unstable_by(|one, other| {
            (&one.name, one.topic_id).cmp(&(&other.name, other.topic_id))
        });
        denied.dedup();
    }

    // Version 0 interprets an empty list as a request for all topics.
    let is_nothing_left = !wants_all && request.topics.as_ref().is_some_and(Vec::is_empty);
    let access = access.clone();
    Authorization::partial(move |response: &mut MetadataResponse| {
        if is_nothing_left {
            response.topics.clear();
        }

        let shows = |name: &str| access.permits(Operation::Describe, ResourceType::Topic, name);
        response
            .topics
            .retain(|topic| !wants_all || topic.name.as_deref().is_some_and(shows));

        for topic in &mut response.topics {
            if topic.topic_authorized_operations != i32::MIN {
                let name = topic.name.as_deref().unwrap_or_default();
                topic.topic_authorized_operations =
                    access.operations(TOPIC_OPERATIONS, ResourceType::Topic, name);
            }
        }

        if response.cluster_authorized_operations != i32::MIN {
            response.cluster_authorized_operations = cluster_operations(&access);
        }

        response.topics.extend(denied);
    })
}

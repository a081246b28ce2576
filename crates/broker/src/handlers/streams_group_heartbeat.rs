//! StreamsGroupHeartbeat (API key 88): keeps a member in its streams group, gives it its tasks, and creates the
//! internal topics of its topology (KIP-1071).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_group_coordinator::{MISSING_INTERNAL_TOPICS, StreamsHeartbeatReply};
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

/// The number of topics whose errors a status names.
const NAMED_FAILURES_MAX: usize = 3;

impl Api for StreamsGroupHeartbeatRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<StreamsGroupHeartbeatResponse> {
        if !access.group(Operation::Read, &self.group_id) {
            return Authorization::Denied(refusal(ErrorCode::GroupAuthorizationFailed));
        }

        let topics = topics_of(self);
        if let Some(response) = refusal_of_names(&topics) {
            return Authorization::Denied(response);
        }

        let sees_all = topics
            .iter()
            .all(|name| access.topic(Operation::Describe, name));
        Authorization::all_or_nothing(sees_all, || refusal(ErrorCode::TopicAuthorizationFailed))
    }
}

fn refusal(error: ErrorCode) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse {
        error_code: error.code(),
        ..Default::default()
    }
}

/// The topics of the request's topology, if it has one, in the order of their first mention.
fn topics_of(request: &StreamsGroupHeartbeatRequest) -> Vec<TopicName> {
    let names = request
        .topology
        .iter()
        .flat_map(|topology| &topology.subtopologies)
        .flat_map(|it| {
            let internal = it
                .repartition_source_topics
                .iter()
                .chain(&it.state_changelog_topics);

            it.source_topics
                .iter()
                .chain(&it.repartition_sink_topics)
                .chain(internal.map(|topic| &topic.name))
        });

    let mut seen = BTreeSet::new();
    names
        .filter(|name| seen.insert(*name))
        .map(|name| name.as_str().into())
        .collect()
}

/// Refuses a topology that uses a coordinator's topic or an invalid name.
fn refusal_of_names(topics: &[TopicName]) -> Option<StreamsGroupHeartbeatResponse> {
    let list = |is_refused: fn(&TopicName) -> bool| {
        let names: Vec<&str> = topics
            .iter()
            .filter(|name| is_refused(name))
            .map(TopicName::as_str)
            .collect();
        (!names.is_empty()).then(|| names.join(","))
    };

    let message = match list(TopicName::is_internal) {
        Some(names) => format!(
            "Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited."
        ),
        None => format!(
            "Topic names {} are not valid topic names.",
            list(|name| name.validate().is_err())?
        ),
    };

    Some(StreamsGroupHeartbeatResponse {
        error_message: Some(message),
        ..refusal(ErrorCode::StreamsInvalidTopology)
    })
}

/// Forwards the request to the group coordinator. The response does not wait for the creation of topics: a later
/// heartbeat finds them, or learns why they are still missing.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: StreamsGroupHeartbeatRequest,
) -> Answer<StreamsGroupHeartbeatResponse> {
    if !context.serves_streams_groups() {
        return Answer::Now(refusal(ErrorCode::UnsupportedVersion));
    }

    if let Some(response) = refusal_of_names(&topics_of(&request)) {
        return Answer::Now(response);
    }

    let result = context
        .broker
        .coordinators
        .groups
        .streams_group_heartbeat(context.group_request_info(), request);

    let creation = Arc::clone(&context.broker.topic_creation);
    let client = context.client();
    let access = context.access.clone();
    Answer::Later(Box::pin(async move {
        let StreamsHeartbeatReply {
            mut response,
            missing_topics,
        } = result.await;
        if missing_topics.is_empty() {
            return response;
        }

        let mut obstacle = access.and_then(|access| denial(&access, &missing_topics));
        if obstacle.is_none() {
            let interval_ms = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
            let backoff = 2 * Duration::from_millis(interval_ms);
            let failures = creation.create_for_streams_group(missing_topics, &client, backoff);
            obstacle = describe_failures(&failures);
        }

        let status = response
            .status
            .iter_mut()
            .flatten()
            .find(|status| status.status_code == MISSING_INTERNAL_TOPICS);

        if let (Some(status), Some(obstacle)) = (status, obstacle) {
            status.status_detail = format!("{}; {obstacle}", status.status_detail);
        }

        response
    }))
}

/// Names the topics that the client may not create. As in Kafka, none is created if there are any.
fn denial(access: &Access, topics: &[CreatableTopic]) -> Option<String> {
    let names = topics.iter().map(|topic| topic.name.as_str());

    if access.permits_on_cluster(Operation::Create) {
        for name in names {
            access.record(true, Operation::Create, ResourceType::Topic, name);
        }
        return None;
    }

    let denied: Vec<&str> = names
        .filter(|name| !access.topic(Operation::Create, name))
        .collect();
    (!denied.is_empty()).then(|| format!("Unauthorized to CREATE on topics {}.", denied.join(", ")))
}

/// Describes the topics that could not be created, given by their names and the reasons.
fn describe_failures(failures: &[(String, String)]) -> Option<String> {
    let named = failures
        .iter()
        .take(NAMED_FAILURES_MAX)
        .map(|(topic, reason)| format!("{topic} ({reason})"));
    let named = named.collect::<Vec<_>>().join(", ");

    match failures.len() {
        0 => None,
        1..=NAMED_FAILURES_MAX => Some(format!("Creation failed: {named}.")),
        count => Some(format!(
            "Creation failed: {named} and {} more.",
            count - NAMED_FAILURES_MAX
        )),
    }
}

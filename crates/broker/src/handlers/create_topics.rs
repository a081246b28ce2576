//! CreateTopics (API key 19). Forwarded to the controller; the response is sent once this broker serves the new topics.

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::create_topics_response::CreatableTopicResult;
use dohle_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for CreateTopicsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<CreateTopicsResponse> {
        let mut seen = BTreeSet::new();
        let names = self.topics.iter().map(|topic| topic.name.as_str());
        let repeated: BTreeSet<String> = names
            .filter(|name| !seen.insert(*name))
            .map(str::to_owned)
            .collect();
        let creates_any = access.permits_on_cluster(Operation::Create);

        // As in Kafka, a repeated name is an error of its own.
        let is_denied = |topic: &mut CreatableTopic| {
            if creates_any {
                access.record(true, Operation::Create, ResourceType::Topic, &topic.name);
            }

            !creates_any
                && !repeated.contains(&topic.name)
                && !access.topic(Operation::Create, &topic.name)
        };

        let denied: Vec<CreatableTopic> = self.topics.extract_if(.., is_denied).collect();

        let access = access.clone();
        Authorization::partial(move |response: &mut CreateTopicsResponse| {
            let shows =
                |name: &str| access.permits(Operation::DescribeConfigs, ResourceType::Topic, name);
            for topic in &mut response.topics {
                if topic.error_code == 0 && !shows(&topic.name) {
                    topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
                    topic.num_partitions = -1;
                    topic.replication_factor = -1;
                    topic.configs = None;
                }
            }

            response
                .topics
                .extend(denied.into_iter().map(|topic| CreatableTopicResult {
                    name: topic.name,
                    error_code: ErrorCode::TopicAuthorizationFailed.code(),
                    error_message: Some("Authorization failed.".to_owned()),
                    ..Default::default()
                }));
        })
    }
}

/// Responds when the topics can be written to on this broker, or after the request's timeout.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: CreateTopicsRequest,
) -> Answer<CreateTopicsResponse> {
    forward(context, request)
}

impl Forwarded for CreateTopicsRequest {
    fn error_response(&self) -> ErrorResponse<CreateTopicsResponse> {
        let names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        Box::new(move |error| {
            let (error_code, error_message) = error_fields(error);
            let refuse = |name| CreatableTopicResult {
                name,
                error_code,
                error_message: error_message.clone(),
                ..CreatableTopicResult::default()
            };

            let topics = names.into_iter().map(refuse).collect();
            CreateTopicsResponse {
                topics,
                ..CreateTopicsResponse::default()
            }
        })
    }
}

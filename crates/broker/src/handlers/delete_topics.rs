//! DeleteTopics (API key 20). Forwarded to the controller; the response is sent once this broker has stopped serving
//! the topics.

use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::delete_topics_response::DeletableTopicResult;
use dohle_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for DeleteTopicsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DeleteTopicsResponse> {
        if access.permits_on_cluster(Operation::Delete) {
            let record =
                |name: &str| access.record(true, Operation::Delete, ResourceType::Topic, name);
            for name in &self.topic_names {
                record(name);
            }

            for topic in &self.topics {
                let name = topic.name.as_deref();
                if let Some(name) = name.or_else(|| access.name_of(topic.topic_id)) {
                    record(name);
                }
            }

            return Authorization::Allowed;
        }

        let mut refused = Vec::new();
        let mut passes = |name: Option<&str>, id| match denial(access, name, id) {
            Some(result) => {
                refused.push(result);
                false
            }
            None => true,
        };
        self.topic_names
            .retain(|name| passes(Some(name), Uuid::ZERO));
        self.topics
            .retain(|topic| passes(topic.name.as_deref(), topic.topic_id));

        Authorization::partial(move |response: &mut DeleteTopicsResponse| {
            response.responses.extend(refused)
        })
    }
}

/// The result for an entry that must not reach the controller. That includes topics that are missing here, unless the
/// client may delete them: the controller may have created one that this node has not seen yet.
fn denial(access: &Access, name: Option<&str>, topic_id: Uuid) -> Option<DeletableTopicResult> {
    let result = |name: Option<&str>, error: ErrorCode, error_message| DeletableTopicResult {
        name: name.map(str::to_owned),
        topic_id,
        error_code: error.code(),
        error_message,
    };

    let Some(known) = name.or_else(|| access.name_of(topic_id)) else {
        let text = "This server does not host this topic ID.".to_owned();
        // The controller refuses an entry with neither name nor id.
        return (!topic_id.is_zero()).then(|| result(None, ErrorCode::UnknownTopicId, Some(text)));
    };

    let may = |operation| access.permits(operation, ResourceType::Topic, known);
    if may(Operation::Describe) && !may(Operation::Delete) && !access.has_topic(known) {
        let text = "This server does not host this topic-partition.".to_owned();
        // The controller also refuses an entry with both.
        return topic_id
            .is_zero()
            .then(|| result(name, ErrorCode::UnknownTopicOrPartition, Some(text)));
    }

    let error = ErrorCode::TopicAuthorizationFailed;
    let shown = name.or(may(Operation::Describe).then_some(known));
    (!access.topic(Operation::Delete, known)).then(|| result(shown, error, message(error)))
}

/// The first version with the error TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_FROM: i16 = 3;

/// Responds when this broker has stopped serving the topics, or after the request's timeout.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DeleteTopicsRequest,
) -> Answer<DeleteTopicsResponse> {
    if !context.broker.static_config.delete_topic_enable {
        let version = context.header.api_version;
        return Answer::Now(refuse_all(
            request.in_newest_form(version).topics,
            deletion_disabled(version),
        ));
    }

    forward(context, request)
}

impl Forwarded for DeleteTopicsRequest {
    /// Converts the plain names of versions below 6 to the entries of version 6.
    fn in_newest_form(self, _version: i16) -> Self {
        let Self {
            mut topics,
            topic_names,
            timeout_ms,
        } = self;
        topics.extend(topic_names.into_iter().map(|name| DeleteTopicState {
            name: Some(name),
            topic_id: Uuid::ZERO,
        }));

        Self {
            topics,
            timeout_ms,
            ..Self::default()
        }
    }

    fn error_response(&self) -> ErrorResponse<DeleteTopicsResponse> {
        let asked = self.topics.clone();
        Box::new(|error| refuse_all(asked, error_fields(error)))
    }
}

fn deletion_disabled(version: i16) -> (i16, Option<String>) {
    if version < DELETION_DISABLED_FROM {
        let message = "This version does not support topic deletion being disabled.";
        return (ErrorCode::InvalidRequest.code(), Some(message.to_owned()));
    }

    (
        ErrorCode::TopicDeletionDisabled.code(),
        Some("Topic deletion is disabled.".to_owned()),
    )
}

fn refuse_all(
    topics: Vec<DeleteTopicState>,
    (error_code, error_message): (i16, Option<String>),
) -> DeleteTopicsResponse {
    let refuse = |topic: DeleteTopicState| DeletableTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        error_code,
        error_message: error_message.clone(),
    };

    DeleteTopicsResponse {
        responses: topics.into_iter().map(refuse).collect(),
        ..DeleteTopicsResponse::default()
    }
}

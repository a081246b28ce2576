//! CreatePartitions (API key 37). Forwarded to the controller; the response is sent once this broker serves the new
//! partitions.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use dohle_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for CreatePartitionsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<CreatePartitionsResponse> {
        let denied: Vec<_> = self
            .topics
            .extract_if(.., |topic| !access.topic(Operation::Alter, &topic.name))
            .collect();

        Authorization::partial(move |response: &mut CreatePartitionsResponse| {
            response
                .results
                .extend(denied.into_iter().map(|topic| CreatePartitionsTopicResult {
                    name: topic.name,
                    error_code: ErrorCode::TopicAuthorizationFailed.code(),
                    error_message: None,
                }));
        })
    }
}

/// Responds when the partitions can be written to on this broker, or after the request's timeout.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: CreatePartitionsRequest,
) -> Answer<CreatePartitionsResponse> {
    forward(context, request)
}

impl Forwarded for CreatePartitionsRequest {
    fn error_response(&self) -> ErrorResponse<CreatePartitionsResponse> {
        let names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        Box::new(move |error| {
            let (error_code, error_message) = error_fields(error);
            let refuse = |name| CreatePartitionsTopicResult {
                name,
                error_code,
                error_message: error_message.clone(),
            };

            CreatePartitionsResponse {
                results: names.into_iter().map(refuse).collect(),
                ..Default::default()
            }
        })
    }
}

//! CreatePartitions (API key 37). Forwarded to the controller; the response is sent once this broker serves the new
//! partitions.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use dohle_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::controller_change::{Forwarded, Refusal, as_refusal, forward};
use crate::request::api::{Api, Screening};

impl Api for CreatePartitionsRequest {
    fn screen(&mut self, access: &Access, _: i16) -> Screening<CreatePartitionsResponse> {
        let denied: Vec<_> = self.topics.extract_if(.., |topic| !access.topic(Operation::Alter, &topic.name)).collect();
        Screening::partly(move |response: &mut CreatePartitionsResponse| {
            response.results.extend(denied.into_iter().map(|topic| CreatePartitionsTopicResult {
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
    fn refusal(&self) -> Refusal<CreatePartitionsResponse> {
        let names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        Box::new(move |error| {
            let (error_code, error_message) = as_refusal(error);
            let refuse = |name| CreatePartitionsTopicResult { name, error_code, error_message: error_message.clone() };
            CreatePartitionsResponse { results: names.into_iter().map(refuse).collect(), ..Default::default() }
        })
    }
}

//! DeleteShareGroupOffsets (API key 92): makes an empty share group forget its progress in topics (KIP-932).

use std::sync::Arc;

use dohle_group_coordinator::GroupError;
use dohle_metadata::features::has_share_groups;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use dohle_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};

impl Api for DeleteShareGroupOffsetsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DeleteShareGroupOffsetsResponse> {
        if !access.group(Operation::Delete, &self.group_id) {
            let code = ErrorCode::GroupAuthorizationFailed;
            return Authorization::Denied(refusal(GroupError {
                code,
                message: message(code),
            }));
        }

        let denied: Vec<_> = self
            .topics
            .extract_if(.., |it| !access.topic(Operation::Read, &it.topic_name))
            .collect();

        Authorization::partial(move |response: &mut DeleteShareGroupOffsetsResponse| {
            if response.error_code == ErrorCode::None.code() {
                let error = ErrorCode::TopicAuthorizationFailed;
                let denied = denied.into_iter().map(|topic| DeletedTopic {
                    topic_name: topic.topic_name,
                    error_code: error.code(),
                    error_message: message(error),
                    ..Default::default()
                });

                response.responses.splice(..0, denied);
            }
        })
    }
}

fn refusal(GroupError { code, message }: GroupError) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse {
        error_code: code.code(),
        error_message: message,
        ..Default::default()
    }
}

/// Forwards the request to the group coordinator, which responds once the share coordinators have deleted the state.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DeleteShareGroupOffsetsRequest,
) -> Answer<DeleteShareGroupOffsetsResponse> {
    if !has_share_groups(&context.image) {
        return Answer::Now(refusal(
            GroupError::from(ErrorCode::UnsupportedVersion).with_default_message(),
        ));
    }

    let broker = Arc::clone(context.broker);
    Answer::Later(Box::pin(async move {
        broker
            .coordinators
            .groups
            .delete_share_group_offsets(request, &broker.share_group_states)
            .await
    }))
}

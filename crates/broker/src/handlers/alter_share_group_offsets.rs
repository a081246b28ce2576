//! AlterShareGroupOffsets (API key 91): sets the offsets at which an empty share group continues (KIP-932).

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_group_coordinator::GroupError;
use dohle_metadata::features::has_share_groups;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use dohle_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};

impl Api for AlterShareGroupOffsetsRequest {
    /// Unlike in Kafka, a denied topic has no id in the response, because that would reveal whether it exists.
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<AlterShareGroupOffsetsResponse> {
        if !access.group(Operation::Read, &self.group_id) {
            let code = ErrorCode::GroupAuthorizationFailed;
            return Authorization::Denied(refusal(GroupError {
                code,
                message: message(code),
            }));
        }

        let error = ErrorCode::TopicAuthorizationFailed;
        let mut denied = BTreeMap::<_, Vec<_>>::new();
        let is_denied = |name: &str| !access.topic(Operation::Read, name);
        for topic in self
            .topics
            .extract_if(.., |topic| is_denied(&topic.topic_name))
        {
            denied
                .entry(topic.topic_name)
                .or_default()
                .extend(topic.partitions.iter().map(|asked| AlteredPartition {
                    partition_index: asked.partition_index,
                    error_code: error.code(),
                    error_message: message(error),
                }));
        }

        Authorization::partial(move |response: &mut AlterShareGroupOffsetsResponse| {
            if response.error_code == ErrorCode::None.code() {
                let topic = |(topic_name, partitions)| AlteredTopic {
                    topic_name,
                    partitions,
                    ..Default::default()
                };
                response
                    .responses
                    .splice(..0, denied.into_iter().map(topic));
            }
        })
    }
}

fn refusal(GroupError { code, message }: GroupError) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse {
        error_code: code.code(),
        error_message: message,
        ..Default::default()
    }
}

/// Forwards the request to the group coordinator, which responds once the share coordinators have the offsets.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AlterShareGroupOffsetsRequest,
) -> Answer<AlterShareGroupOffsetsResponse> {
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
            .alter_share_group_offsets(request, &broker.share_group_states)
            .await
    }))
}

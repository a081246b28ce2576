//! OffsetCommit (API key 8): stores the offsets of a group.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use dohle_protocol::messages::offset_commit_response::OffsetCommitResponsePartition;
use dohle_protocol::messages::offset_commit_response::OffsetCommitResponseTopic;
use dohle_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for OffsetCommitRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<OffsetCommitResponse> {
        let denied_all = !access.group(Operation::Read, &self.group_id);
        let is_denied = |topic: &mut OffsetCommitRequestTopic| {
            denied_all || !access.topic_or_id(Operation::Read, &topic.name, topic.topic_id)
        };
        let denied: Vec<_> = self.topics.extract_if(.., is_denied).collect();

        let error_code = if denied_all {
            ErrorCode::GroupAuthorizationFailed.code()
        } else {
            ErrorCode::TopicAuthorizationFailed.code()
        };

        let refused = denied
            .into_iter()
            .map(move |topic| OffsetCommitResponseTopic {
                name: topic.name,
                topic_id: topic.topic_id,
                partitions: topic
                    .partitions
                    .into_iter()
                    .map(|asked| OffsetCommitResponsePartition {
                        partition_index: asked.partition_index,
                        error_code,
                    })
                    .collect(),
            });

        if denied_all {
            return Authorization::Denied(OffsetCommitResponse {
                topics: refused.collect(),
                ..Default::default()
            });
        }

        Authorization::partial(move |response: &mut OffsetCommitResponse| {
            response.topics.extend(refused)
        })
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: OffsetCommitRequest,
) -> Answer<OffsetCommitResponse> {
    let groups = &context.broker.coordinators.groups;
    let committing = groups.offset_commit(context.header.api_version, request);
    Answer::Later(Box::pin(committing))
}

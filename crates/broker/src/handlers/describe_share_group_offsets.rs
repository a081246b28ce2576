//! DescribeShareGroupOffsets (API key 90): the start offsets and lags of share groups (KIP-932, KIP-1226).

use std::sync::Arc;

use dohle_coordinator_runtime::join_all;
use dohle_metadata::features::has_share_groups;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic as RequestedTopic;
use dohle_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use dohle_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::coordination::share_groups::{describe_offsets, without_offset};
use crate::request::repeats::Mentions;

/// What a client may not see of one entry of its request.
enum Denial {
    Group(String),
    /// The denied topics among those that the entry names.
    Topics(Vec<RequestedTopic>),
    /// The entry asks for all topics, so the response shows which have to be left out.
    Undecided,
}

impl Api for DescribeShareGroupOffsetsRequest {
    fn limit_repeats(&mut self) {
        // The results for named partitions are small.
        let mut mentions = Mentions::default();
        self.groups
            .retain(|group| group.topics.is_some() || mentions.admit(group.group_id.clone()));
    }

    /// A request may name a group twice, so entries of the response are matched by their positions.
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeShareGroupOffsetsResponse> {
        let mut denials = Vec::new();
        self.groups.retain_mut(|group| {
            let is_allowed = access.group(Operation::Describe, &group.group_id);
            denials.push(match &mut group.topics {
                _ if !is_allowed => Denial::Group(std::mem::take(&mut group.group_id)),
                Some(topics) => Denial::Topics(
                    topics
                        .extract_if(.., |topic| {
                            !access.topic(Operation::Describe, &topic.topic_name)
                        })
                        .collect(),
                ),
                None => Denial::Undecided,
            });

            is_allowed
        });

        let access = access.clone();
        Authorization::partial(move |response: &mut DescribeShareGroupOffsetsResponse| {
            let mut described = std::mem::take(&mut response.groups).into_iter();
            response.groups.extend(
                denials
                    .into_iter()
                    .filter_map(|denial| restrict(denial, &mut described, &access)),
            );
        })
    }
}

/// Returns the entry of the response that belongs to a denial. Unless the group is denied, that is the next of
/// `described`.
fn restrict(
    denial: Denial,
    described: &mut impl Iterator<Item = DescribedGroup>,
    access: &Access,
) -> Option<DescribedGroup> {
    match denial {
        Denial::Group(group_id) => Some(refusal(group_id, ErrorCode::GroupAuthorizationFailed)),
        Denial::Topics(denied) => described.next().map(|mut group| {
            if group.error_code == ErrorCode::None.code() {
                group.topics.extend(denied.into_iter().map(denied_topic));
            }
            group
        }),
        Denial::Undecided => described.next().map(|mut group| {
            group
                .topics
                .retain(|topic| access.topic(Operation::Describe, &topic.topic_name));
            group
        }),
    }
}

fn denied_topic(
    RequestedTopic {
        topic_name,
        partitions,
    }: RequestedTopic,
) -> DescribedTopic {
    let error = ErrorCode::TopicAuthorizationFailed;
    let denied = |index| DescribedPartition {
        error_code: error.code(),
        error_message: message(error),
        ..without_offset(index)
    };

    DescribedTopic {
        topic_name,
        partitions: partitions.into_iter().map(denied).collect(),
        ..Default::default()
    }
}

fn refusal(group_id: String, error: ErrorCode) -> DescribedGroup {
    DescribedGroup {
        group_id,
        error_code: error.code(),
        ..Default::default()
    }
}

/// Answers each entry of the request, in its order.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeShareGroupOffsetsRequest,
) -> Answer<DescribeShareGroupOffsetsResponse> {
    if !has_share_groups(&context.image) {
        let groups = request
            .groups
            .into_iter()
            .map(|it| refusal(it.group_id, ErrorCode::UnsupportedVersion))
            .collect();
        return Answer::Now(DescribeShareGroupOffsetsResponse {
            groups,
            ..Default::default()
        });
    }

    let broker = Arc::clone(context.broker);
    let image = Arc::clone(&context.image);
    Answer::Later(Box::pin(async move {
        let describe =
            |group| describe_offsets(&broker.coordinators.groups, &broker.lag, &image, group);
        let groups = join_all(request.groups.into_iter().map(describe)).await;
        DescribeShareGroupOffsetsResponse {
            groups,
            ..Default::default()
        }
    }))
}

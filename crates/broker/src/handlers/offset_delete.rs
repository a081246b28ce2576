//! OffsetDelete (API key 47): deletes a group's offsets for topics that no member is subscribed to (KIP-496).

use std::collections::BTreeMap;

use dohle_model::PartitionIndex;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use dohle_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use dohle_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for OffsetDeleteRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<OffsetDeleteResponse> {
        if !access.group(Operation::Delete, &self.group_id) {
            let error_code = ErrorCode::GroupAuthorizationFailed.code();
            return Authorization::Denied(OffsetDeleteResponse {
                error_code,
                ..Default::default()
            });
        }

        let denied: Vec<_> = self
            .topics
            .extract_if(.., |topic| !access.topic(Operation::Read, &topic.name))
            .collect();

        Authorization::partial(move |response: &mut OffsetDeleteResponse| {
            let error_code = ErrorCode::TopicAuthorizationFailed.code();
            let refuse = |partition_index| OffsetDeleteResponsePartition {
                partition_index,
                error_code,
            };
            response.topics.extend(denied.into_iter().map(|topic| {
                OffsetDeleteResponseTopic {
                    name: topic.name,
                    partitions: topic
                        .partitions
                        .into_iter()
                        .map(|asked| refuse(asked.partition_index))
                        .collect(),
                }
            }));
        })
    }
}

/// Rejects unknown partitions and forwards the others to the group coordinator. It responds once the state that the
/// response is based on is committed. The request is forwarded even if no partition is left, since the group may be
/// invalid, too.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    mut request: OffsetDeleteRequest,
) -> Answer<OffsetDeleteResponse> {
    let refused: Vec<_> = request
        .topics
        .iter_mut()
        .filter_map(|topic| take_unknown(context, topic))
        .collect();
    request.topics.retain(|topic| !topic.partitions.is_empty());

    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    Answer::Later(Box::pin(async move {
        let response = groups.offset_delete(&info, request).await;
        if response.error_code == ErrorCode::None.code() {
            merge(refused, response)
        } else {
            response
        }
    }))
}

/// Removes the unknown partitions from a topic and returns their errors, or `None` if there are none.
fn take_unknown(
    context: &RequestContext<'_>,
    topic: &mut OffsetDeleteRequestTopic,
) -> Option<OffsetDeleteResponseTopic> {
    let known = context.image.topic(&topic.name);
    let refuse = |index| OffsetDeleteResponsePartition {
        partition_index: index,
        error_code: ErrorCode::UnknownTopicOrPartition.code(),
    };

    let is_unknown =
        |index: i32| known.is_none_or(|topic| topic.partition(PartitionIndex(index)).is_none());
    let unknown = topic
        .partitions
        .extract_if(.., |partition| is_unknown(partition.partition_index));
    let partitions: Vec<_> = unknown
        .map(|partition| refuse(partition.partition_index))
        .collect();

    (!partitions.is_empty()).then(|| OffsetDeleteResponseTopic {
        name: topic.name.clone(),
        partitions,
    })
}

/// Combines the results. Rejected partitions come first, with one entry per topic. The other topics appear as often as
/// in the request.
fn merge(
    refused: Vec<OffsetDeleteResponseTopic>,
    response: OffsetDeleteResponse,
) -> OffsetDeleteResponse {
    let mut topics: Vec<OffsetDeleteResponseTopic> =
        Vec::with_capacity(refused.len() + response.topics.len());
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    for mut topic in refused {
        match places.get(&topic.name) {
            Some(place) => topics[*place].partitions.append(&mut topic.partitions),
            None => {
                places.insert(topic.name.clone(), topics.len());
                topics.push(topic);
            }
        }
    }

    for mut topic in response.topics {
        match places.get(&topic.name) {
            Some(place) => topics[*place].partitions.append(&mut topic.partitions),
            None => topics.push(topic),
        }
    }

    OffsetDeleteResponse { topics, ..response }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str, partitions: &[i32], error: ErrorCode) -> OffsetDeleteResponseTopic {
        let partition = |index: &i32| OffsetDeleteResponsePartition {
            partition_index: *index,
            error_code: error.code(),
        };

        OffsetDeleteResponseTopic {
            name: name.to_owned(),
            partitions: partitions.iter().map(partition).collect(),
        }
    }

    #[test]
    fn rejected_partitions_come_first_in_a_single_entry_per_topic() {
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let refused = vec![
            topic("a", &[5], unknown),
            topic("x", &[0, 1], unknown),
            topic("a", &[6], unknown),
        ];

        let answered = vec![
            topic("b", &[0], ErrorCode::None),
            topic("a", &[0], ErrorCode::None),
        ];
        let merged = merge(
            refused,
            OffsetDeleteResponse {
                topics: answered,
                ..OffsetDeleteResponse::default()
            },
        );

        let found: Vec<(&str, Vec<(i32, i16)>)> = merged
            .topics
            .iter()
            .map(|topic| {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|found| (found.partition_index, found.error_code));
                (topic.name.as_str(), partitions.collect())
            })
            .collect();

        assert_eq!(
            found,
            [
                ("a", vec![(5, 3), (6, 3), (0, 0)]),
                ("x", vec![(0, 3), (1, 3)]),
                ("b", vec![(0, 0)])
            ]
        );
    }
}

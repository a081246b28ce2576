//! What the five APIs of the share coordinator have in common. Only brokers call them.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_coordinator_runtime::join_all;
use dohle_protocol::{ErrorCode, Request};
use dohle_security::Operation;
use dohle_share_coordinator::{SharePartitionKey, ShareStateError};

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::Authorization;
use crate::coordination::share_state::messages::StateRequest;
use crate::coordination::share_state::operations::StateOperation;

/// Allows the request if its client may act as a broker.
pub(super) fn authorize<Q: StateRequest>(
    request: &mut Q,
    access: &Access,
) -> Authorization<Q::Response> {
    Authorization::all_or_nothing(access.cluster(Operation::ClusterAction), || {
        let code = ErrorCode::ClusterAuthorizationFailed;
        let error = ShareStateError {
            code,
            message: message(code).unwrap_or_default().into(),
        };

        let (_, topics) = request.take_parts();
        let results = topics.into_iter().map(|(topic_id, partitions)| {
            (
                topic_id,
                partitions
                    .into_iter()
                    .map(|(index, _)| (index, Err(error.clone())))
                    .collect(),
            )
        });

        Q::response(results.collect())
    })
}

/// What a request does with a topic that has no partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EmptyTopics {
    /// The request leaves the topic out.
    Skipped,
    /// The request does nothing at all.
    Refused,
}

/// Does the operation of each partition, and responds once all are committed. As in Kafka, the response to a request
/// that is refused or has no group is empty, and a partition that is named twice has one result: that of its last
/// operation, unless an earlier one has failed. Kafka's brokers send several writes to a partition at once, and apply
/// that result to all of them.
pub(super) fn handle<O: StateOperation>(
    context: &RequestContext<'_>,
    mut request: O::Request,
    empty_topics: EmptyTopics,
) -> Answer<<O::Request as Request>::Response> {
    let (group_id, topics) = request.take_parts();
    let has_empty_topic = topics.iter().any(|(_, partitions)| partitions.is_empty());
    if group_id.is_empty() || (has_empty_topic && empty_topics == EmptyTopics::Refused) {
        tracing::debug!(
            group_id,
            api = O::Request::KEY.name(),
            "refused a request without a group or without partitions"
        );
        return Answer::Now(O::Request::response(Vec::new()));
    }

    let group_id = Arc::<str>::from(group_id);
    let coordinator = context.broker.share_state.local();
    let mut partitions = Vec::new();
    let mut started = Vec::new();
    for (topic_id, operations) in topics {
        for (index, data) in operations {
            let key = SharePartitionKey::new(Arc::clone(&group_id), topic_id, index);
            partitions.push((topic_id, index));
            started.push(O::from_data(data).start(coordinator, key));
        }
    }

    Answer::Later(Box::pin(async move {
        let outputs = join_all(started).await;
        let mut by_topic = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((topic_id, index), output) in partitions.into_iter().zip(outputs) {
            let results = by_topic.entry(topic_id).or_default();
            if !matches!(results.get(&index), Some(Err(_))) {
                results.insert(index, output.map(O::output_to_result));
            }
        }

        let results = by_topic
            .into_iter()
            .map(|(topic_id, partitions)| (topic_id, partitions.into_iter().collect()));
        O::Request::response(results.collect())
    }))
}

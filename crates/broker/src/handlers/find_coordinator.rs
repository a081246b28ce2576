//! FindCoordinator (API key 10): finds the coordinator of a group, a transactional id or a share partition (KIP-98,
//! KIP-699, KIP-932).

use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::find_coordinator_response::Coordinator;
use dohle_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use dohle_security::Operation;
use dohle_share_coordinator::SharePartitionKey;
use tokio::time::timeout;

use super::{Answer, INVALID_REQUEST, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

impl Api for FindCoordinatorRequest {
    fn authorize(
        &mut self,
        access: &Access,
        version: i16,
    ) -> Authorization<FindCoordinatorResponse> {
        let key_type = self.key_type;
        let error = denial(self.key_type);
        let may_find = |key: &str| match key_type {
            GROUP => access.group(Operation::Describe, key),
            TRANSACTION => access.transactional_id(Operation::Describe, key),
            SHARE => access.cluster(Operation::ClusterAction),
            _ => true,
        };

        if version < SEVERAL_FROM {
            return Authorization::all_or_nothing(may_find(&self.key), || {
                FindCoordinatorResponse {
                    error_code: error.code(),
                    error_message: message(error),
                    node_id: -1,
                    port: -1,
                    ..Default::default()
                }
            });
        }

        let denied: Vec<String> = self
            .coordinator_keys
            .extract_if(.., |key| !may_find(key))
            .collect();

        Authorization::partial(move |response: &mut FindCoordinatorResponse| {
            response
                .coordinators
                .extend(denied.into_iter().map(|key| Coordinator {
                    key,
                    node_id: -1,
                    port: -1,
                    error_code: error.code(),
                    error_message: Some(String::new()),
                    ..Default::default()
                }));
        })
    }
}

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// The first version that supports share coordinators.
const SHARE_FROM: i16 = 6;
/// The first version that supports several keys.
const SEVERAL_FROM: i16 = 4;

/// Kafka's message for a coordinator that was found, in versions with a single key.
const FOUND: &str = "NONE";
/// Kafka's message if there is no coordinator, in versions with a single key.
const NOT_AVAILABLE: &str = "The coordinator is not available.";

/// How long a request waits while this broker opens the logs of a new `__consumer_offsets`.
const OPENING_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns the leader of each key's partition in the coordinator's topic. Creates the topic on first use.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: FindCoordinatorRequest,
) -> Answer<FindCoordinatorResponse> {
    let image = &image_for(context, request.key_type).await;

    if context.header.api_version < SEVERAL_FROM {
        let found = find(context, image, request.key, request.key_type);
        let message = match ErrorCode::from_code(found.error_code) {
            Some(ErrorCode::None) => FOUND.to_owned(),
            Some(ErrorCode::CoordinatorNotAvailable) => NOT_AVAILABLE.to_owned(),
            Some(ErrorCode::InvalidRequest) => INVALID_REQUEST.to_owned(),
            _ => found.error_message.unwrap_or_default(),
        };

        return Answer::Now(FindCoordinatorResponse {
            error_code: found.error_code,
            error_message: Some(message),
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..FindCoordinatorResponse::default()
        });
    }

    let keys = request.coordinator_keys.into_iter();
    let coordinators = keys
        .map(|key| find(context, image, key, request.key_type))
        .collect();

    Answer::Now(FindCoordinatorResponse {
        coordinators,
        ..FindCoordinatorResponse::default()
    })
}

/// Returns the metadata for the answer. If the topic of the groups has just been created, waits until it is served.
///
/// A transactional producer of librdkafka asks for the coordinator of a group only three times, within 0.3 seconds, and
/// then hangs. Opening the logs of 50 partitions often takes longer.
async fn image_for(context: &RequestContext<'_>, key_type: i8) -> Arc<Image> {
    if key_type == GROUP && context.image.topic(CONSUMER_OFFSETS).is_none() {
        let newest = context.broker.controller.image();
        if newest.topic(CONSUMER_OFFSETS).is_some() {
            // After a timeout, the client learns that no coordinator is available.
            let published = context.broker.published.wait_for(newest.metadata_offset());
            let _ = timeout(OPENING_TIME_MAX, published).await;
            return context.broker.image.load_full();
        }
    }

    Arc::clone(&context.image)
}

/// Returns the result as in versions with several keys, where most results have no message.
fn find(context: &RequestContext<'_>, image: &Image, key: String, key_type: i8) -> Coordinator {
    let refuse = |key: String, error: ErrorCode, message: &str| Coordinator {
        key,
        node_id: -1,
        host: String::new(),
        port: -1,
        error_code: error.code(),
        error_message: Some(message.to_owned()),
    };

    let coordinators = &context.broker.coordinators;
    let (name, partition) = match key_type {
        GROUP => (CONSUMER_OFFSETS, coordinators.groups.partition_for(&key)),
        TRANSACTION => (
            TRANSACTION_STATE,
            coordinators.transactions.partition_for(&key),
        ),
        SHARE if context.header.api_version < SHARE_FROM => {
            return refuse(key, ErrorCode::InvalidRequest, "");
        }
        SHARE => match SharePartitionKey::parse(&key) {
            Some(share_partition) => (
                SHARE_GROUP_STATE,
                coordinators.shares.partition_for(&share_partition),
            ),
            None => return refuse(key, ErrorCode::InvalidRequest, ""),
        },
        _ => return refuse(key, ErrorCode::InvalidRequest, INVALID_REQUEST),
    };

    let Some(topic) = image.topic(name) else {
        context
            .broker
            .topic_creation
            .create_in_background(&[name.into()], None);
        return refuse(key, ErrorCode::CoordinatorNotAvailable, "");
    };

    let endpoint = topic
        .partition(dohle_model::PartitionIndex(partition))
        .and_then(|partition| context.leader_of(partition))
        .and_then(|leader| image.broker(leader))
        .and_then(|broker| Some((broker.id, context.endpoint_of(broker)?)));

    match endpoint {
        Some((id, (host, port))) => Coordinator {
            key,
            node_id: id.0,
            host,
            port: i32::from(port),
            error_code: ErrorCode::None.code(),
            error_message: Some(String::new()),
        },
        None => refuse(key, ErrorCode::CoordinatorNotAvailable, ""),
    }
}

/// The error for a coordinator that the client may not ask for.
fn denial(key_type: i8) -> ErrorCode {
    match key_type {
        GROUP => ErrorCode::GroupAuthorizationFailed,
        TRANSACTION => ErrorCode::TransactionalIdAuthorizationFailed,
        _ => ErrorCode::ClusterAuthorizationFailed,
    }
}

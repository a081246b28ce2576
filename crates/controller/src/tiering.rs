//! Tiered storage (KIP-405): when a topic may use it, and what the cluster has to ensure from then on.
//!
//! The brokers' registrations say whether they have a bucket, so a controller needs no setting for it.

use std::collections::BTreeMap;

use dohle_config::{TopicConfig, validate_tiering};
use dohle_metadata::features::{READABLE_RECORDS, REMOTE_STORAGE, WAY_BACK};
use dohle_metadata::joining::is_tiered;
use dohle_metadata::{BrokerImage, FeatureRange, Image, TopicImage};
use dohle_model::{TopicId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::BrokerRegistrationRequest;
use dohle_protocol::records::metadata::MetadataRecord;

use crate::decision::{ApiError, Context};
use crate::readable_records::REMEDY;
use crate::update_features::{is_left_by_kafka, unregistered_voter};

/// The level of [`READABLE_RECORDS`] from which a node knows tiered topics.
const TIERED_TOPICS: i16 = 2;

const NO_REMOTE_STORAGE: &str = "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.";

/// Checks the overrides that a new or existing topic is to have.
///
/// # Errors
/// INVALID_CONFIG, with Kafka's message or the node that is not ready.
pub(crate) fn check_topic(
    context: &Context<'_>,
    topic: &TopicName,
    overrides: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    let invalid = |message: String| ApiError::new(ErrorCode::InvalidConfig, message);
    let image = context.image;
    let defaults = &context.config.topic_defaults;

    if TopicConfig::resolve(defaults, overrides).remote_storage_enable && !is_tiered(image, topic) {
        if !image.brokers().any(has_bucket) {
            return Err(invalid(NO_REMOTE_STORAGE.to_owned()));
        }

        if topic.is_internal() {
            return Err(invalid(format!(
                "The internal topic {topic} cannot use remote storage, because coordinators load it from their disks."
            )));
        }

        if let Some(obstacle) = unready_broker(image).or_else(|| unready_controller(context)) {
            return Err(invalid(format!(
                "remote.storage.enable cannot be turned on yet: {obstacle}"
            )));
        }
    }

    validate_tiering(defaults, &image.topic_overrides(topic), overrides)
        .map_err(|error| invalid(error.to_string()))
}

fn has_bucket(broker: &BrokerImage) -> bool {
    broker.features.contains_key(REMOTE_STORAGE.0)
}

fn knows_tiering(features: &BTreeMap<String, FeatureRange>) -> bool {
    features
        .get(READABLE_RECORDS.0)
        .is_some_and(|range| range.max >= TIERED_TOPICS)
}

/// Describes a broker that has no bucket, with the remedy. Brokers that are down count, too.
fn unready_broker(image: &Image) -> Option<String> {
    let broker = image.brokers().find(|broker| !has_bucket(broker))?;
    let action = if knows_tiering(&broker.features) {
        "Restart it"
    } else {
        "Upgrade it, and start it"
    };

    Some(format!(
        "broker {} has no bucket. {action} with remote.log.storage.system.enable=true and the rsm.config.* settings, \
         or unregister it if it is gone.",
        broker.id
    ))
}

/// Describes a controller that is not ready for tiered topics, with the remedy. A controller of Apache Kafka would
/// note no deletions, and admit Kafka's brokers.
fn unready_controller(context: &Context<'_>) -> Option<String> {
    let registered = || {
        context
            .image
            .controllers()
            .filter(|it| !is_left_by_kafka(context, it))
    };

    if let Some(returning) = registered().find(|it| it.features.contains_key(WAY_BACK.0)) {
        return Some(format!(
            "controller {} can still return to Apache Kafka, which cannot read Dohle's remote segments. Run `dohle \
             storage adopt --finalize` on each controller to end the way back.",
            returning.id
        ));
    }

    if let Some(earlier) = registered().find(|it| !knows_tiering(&it.features)) {
        return Some(format!("controller {} {REMEDY}", earlier.id));
    }

    let voter = unregistered_voter(context)?;
    Some(format!(
        "controller {voter} has not registered. Start it with this release, or remove it from the quorum."
    ))
}

/// Keeps a broker of Apache Kafka away from tiered topics. It would mistake their local part for the whole log.
///
/// # Errors
/// UNSUPPORTED_VERSION, with the name of such a topic.
pub(crate) fn check_registration(
    image: &Image,
    request: &BrokerRegistrationRequest,
) -> Result<(), ApiError> {
    let knows_tiering = request
        .features
        .iter()
        .any(|it| it.name == READABLE_RECORDS.0 && it.max_supported_version >= TIERED_TOPICS);
    if knows_tiering {
        return Ok(());
    }

    let Some(topic) = image.topics().find(|topic| is_tiered(image, &topic.name)) else {
        return Ok(());
    };

    let message = format!(
        "Apache Kafka cannot serve Dohle's tiered topics, such as {}. Start the broker with Dohle.",
        topic.name
    );
    Err(ApiError::new(ErrorCode::UnsupportedVersion, message))
}

/// The records that let brokers remove topics from the bucket. `image` still has the topics. One that is not tiered
/// may have been so before.
pub(crate) fn deletion_records(
    image: &Image,
    ids: impl Iterator<Item = TopicId>,
    now_ms: i64,
) -> Vec<MetadataRecord> {
    let mut topics: Vec<&TopicImage> = ids
        .filter_map(|id| Some(&**image.topic_by_id(id)?))
        .collect();
    if topics.is_empty() {
        return Vec::new();
    }

    if !image.brokers().any(has_bucket) {
        topics.retain(|topic| is_tiered(image, &topic.name));
    }

    image.remote_deletion_records(&topics, now_ms)
}

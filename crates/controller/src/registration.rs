//! Registration and unregistration of brokers, and fencing of brokers that no longer send heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_metadata::dohle_state::broker_registration_records;
use dohle_metadata::{BrokerImage, FeatureRange, Image, features};
use dohle_model::{BrokerId, DirectoryId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, UnregisterBrokerRequest,
    UnregisterBrokerResponse,
};
use dohle_protocol::records::metadata::register_broker_record::{BrokerEndpoint, BrokerFeature};
use dohle_protocol::records::metadata::{
    BrokerRegistrationChangeRecord, MetadataRecord, RegisterBrokerRecord, UnregisterBrokerRecord,
};

use crate::decision::{ApiError, Context, Decision, Requester};
use crate::leadership::{broker_leaves, broker_returns_damaged};
use crate::sessions::Sessions;
use crate::{bucket_guards, tiering};

/// The highest of Kafka's codes for security protocols.
const SECURITY_PROTOCOL_MAX: i16 = 3;

/// Checks that a request comes from the current registration of a broker, which is returned.
///
/// # Errors
/// Returns STALE_BROKER_EPOCH if it does not.
pub(crate) fn check_epoch(
    image: &Image,
    broker: BrokerId,
    epoch: i64,
) -> Result<&BrokerImage, ErrorCode> {
    image
        .broker(broker)
        .filter(|registered| registered.epoch.0 == epoch)
        .ok_or(ErrorCode::StaleBrokerEpoch)
}

/// Registers a broker as fenced, or updates the registration of the same incarnation. A new incarnation gets a new
/// epoch, and the partitions led by the previous one get other leaders first.
pub(crate) fn register_broker(
    context: &Context<'_>,
    sessions: &mut Sessions,
    cluster_id: &str,
    request: &BrokerRegistrationRequest,
    requester: &Requester,
    now: Duration,
) -> Decision<BrokerRegistrationResponse> {
    match try_register(context, sessions, cluster_id, request, requester, now) {
        Ok((records, broker_epoch)) => Decision {
            records,
            response: BrokerRegistrationResponse {
                broker_epoch,
                ..Default::default()
            },
        },
        Err(error) => {
            // The response has no field for the message.
            let broker = request.broker_id;
            let code = error.code;
            tracing::info!(broker, %code, reason = error.message, "rejected a broker registration");
            Decision::unchanged(BrokerRegistrationResponse {
                error_code: code.code(),
                broker_epoch: -1,
                ..Default::default()
            })
        }
    }
}

fn try_register(
    context: &Context<'_>,
    sessions: &mut Sessions,
    cluster_id: &str,
    request: &BrokerRegistrationRequest,
    requester: &Requester,
    now: Duration,
) -> Result<(Vec<MetadataRecord>, i64), ApiError> {
    if request.cluster_id != cluster_id {
        return Err(ApiError::new(
            ErrorCode::InconsistentClusterId,
            format!(
                "Expected cluster ID {cluster_id}, but got cluster ID {}",
                request.cluster_id
            ),
        ));
    }

    let id = BrokerId(request.broker_id);
    let existing = context.image.broker(id);
    let same_incarnation =
        existing.filter(|broker| broker.incarnation_id == request.incarnation_id);

    // After a failure of all nodes, this controller only assumes the sessions of brokers that it has never heard from.
    if let Some(existing) = existing
        && same_incarnation.is_none()
        && *requester != Requester::ThisProcess
        && sessions.is_valid(id, existing.epoch, now)
        && !(sessions.metadata_offset(id) < 0 && existing.has_log_directories(&request.log_dirs))
    {
        return Err(ApiError::new(
            ErrorCode::DuplicateBrokerRegistration,
            "Another broker is registered with that broker id. If the broker was recently restarted this should \
             self-resolve once the heartbeat manager expires the broker's session.",
        ));
    }

    if request.is_migrating_zk_broker {
        return Err(ApiError::new(
            ErrorCode::BrokerIdNotRegistered,
            "Controller does not support registering ZK brokers.",
        ));
    }

    check_directories(context.image, request)?;
    check_features(context.image, request)?;
    tiering::check_registration(context.image, request)?;
    let endpoints = endpoints(request)?;

    let mut records = Vec::new();
    let mut record = RegisterBrokerRecord {
        broker_id: id.0,
        is_migrating_zk_broker: false,
        incarnation_id: request.incarnation_id,
        broker_epoch: context.image.next_broker_epoch(),
        end_points: endpoints,
        features: request
            .features
            .iter()
            .map(|feature| BrokerFeature {
                name: feature.name.clone(),
                min_supported_version: feature.min_supported_version,
                max_supported_version: feature.max_supported_version,
            })
            .collect(),
        rack: request.rack.clone(),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: request.log_dirs.clone(),
        cordoned_log_dirs: None,
    };

    if let Some(amended) = same_incarnation {
        record.broker_epoch = amended.epoch.0;
        record.fenced = amended.fenced;
        record.in_controlled_shutdown = amended.in_controlled_shutdown;
        record.cordoned_log_dirs = amended
            .cordoned_log_directories
            .as_ref()
            .map(|directories| directories.iter().map(|directory| directory.0).collect());
    } else {
        // After a clean shutdown, a broker knows the epoch of its last registration.
        let was_clean =
            existing.is_some_and(|broker| broker.epoch.0 == request.previous_broker_epoch);
        let leave = if was_clean {
            broker_leaves
        } else {
            broker_returns_damaged
        };
        records.extend(leave(context, id));
        sessions.end(id);
    }

    // The note comes first, so that no broker sees its registration without it.
    records.extend(bucket_guards::registration_record(context.image, request));

    let epoch = record.broker_epoch;
    records.extend(broker_registration_records(context.image, record));
    Ok((records, epoch))
}

fn check_directories(image: &Image, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidRegistration, message));

    if request.broker_id < 0 {
        return refuse(format!("Invalid broker ID {}", request.broker_id));
    }

    let directories: Vec<DirectoryId> = request.log_dirs.iter().copied().map(DirectoryId).collect();
    if directories.is_empty() {
        return refuse("No directories specified in request".to_owned());
    }
    if directories.iter().any(|directory| directory.is_reserved()) {
        return refuse("Reserved directory ID in request".to_owned());
    }
    if directories.iter().collect::<BTreeSet<_>>().len() != directories.len() {
        return refuse("Duplicate directory ID in request".to_owned());
    }

    let others = image
        .brokers()
        .filter(|broker| broker.id.0 != request.broker_id);
    for broker in others {
        let is_taken = |directory: &&DirectoryId| broker.log_directories.contains(directory);
        if let Some(taken) = directories.iter().find(is_taken) {
            return refuse(format!(
                "Broker {} is already registered with directory {taken}",
                broker.id
            ));
        }
    }

    Ok(())
}

/// Checks that the broker supports every finalized feature at its level.
fn check_features(image: &Image, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
    let supported: BTreeMap<&str, FeatureRange> = request
        .features
        .iter()
        .map(|feature| {
            let range = FeatureRange {
                min: feature.min_supported_version,
                max: feature.max_supported_version,
            };
            (feature.name.as_str(), range)
        })
        .collect();

    if !supported.contains_key(features::METADATA_VERSION) {
        return Err(ApiError::new(
            ErrorCode::InvalidRegistration,
            format!(
                "Request features do not contain '{}'",
                features::METADATA_VERSION
            ),
        ));
    }

    let off = FeatureRange { min: 0, max: 0 };
    for (name, level) in image.features() {
        let range = supported.get(name).copied().unwrap_or(off);
        if !range.contains(level) {
            return Err(unsupported(name, level, range));
        }
    }

    // Features that are not finalized are at level 0, which a broker may no longer support.
    let unfinalized = supported
        .iter()
        .filter(|(name, _)| image.feature_level(name).is_none());
    for (name, range) in unfinalized {
        if !range.contains(0) && *name != features::METADATA_VERSION {
            return Err(unsupported(name, 0, *range));
        }
    }

    Ok(())
}

fn unsupported(name: &str, level: i16, range: FeatureRange) -> ApiError {
    ApiError::new(
        ErrorCode::UnsupportedVersion,
        format!(
            "Unable to register because the broker does not support finalized version {level} of {name}. The broker \
             wants a version between {} and {}, inclusive.",
            range.min, range.max
        ),
    )
}

/// The endpoints by listener. If a listener has two, the last one wins.
fn endpoints(request: &BrokerRegistrationRequest) -> Result<Vec<BrokerEndpoint>, ApiError> {
    let mut endpoints: Vec<BrokerEndpoint> = Vec::new();
    for listener in &request.listeners {
        if !(0..=SECURITY_PROTOCOL_MAX).contains(&listener.security_protocol) {
            return Err(ApiError::new(
                ErrorCode::InvalidRegistration,
                format!(
                    "Listener {} has the unknown security protocol {}",
                    listener.name, listener.security_protocol
                ),
            ));
        }

        endpoints.retain(|earlier| earlier.name != listener.name);
        endpoints.push(BrokerEndpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
        });
    }

    Ok(endpoints)
}

/// Fences a broker. Other brokers take over its partitions, and it is removed from every ISR of which
/// it is not the last member.
pub(crate) fn fence(context: &Context<'_>, broker: BrokerId) -> Vec<MetadataRecord> {
    let Some(registered) = context.image.broker(broker).filter(|broker| !broker.fenced) else {
        return Vec::new();
    };

    let mut records = broker_leaves(context, broker);
    let change = BrokerRegistrationChangeRecord {
        broker_id: broker.0,
        broker_epoch: registered.epoch.0,
        fenced: 1,
        ..Default::default()
    };

    records.push(change.into());
    records
}

/// Fences the broker with the oldest heartbeat if its session has expired. The response says whether there was such a
/// session.
pub(crate) fn fence_expired(
    context: &Context<'_>,
    sessions: &mut Sessions,
    now: Duration,
) -> Decision<bool> {
    let Some((broker, epoch)) = sessions.expired(now) else {
        return Decision::unchanged(false);
    };

    sessions.end(broker);

    // The session may belong to an earlier registration.
    let is_current = check_epoch(context.image, broker, epoch.0).is_ok();
    let records = if is_current {
        fence(context, broker)
    } else {
        Vec::new()
    };

    if !records.is_empty() {
        tracing::info!(%broker, broker_epoch = %epoch, "fencing a broker: its session has expired");
    }

    Decision {
        records,
        response: true,
    }
}

/// Unregisters a broker permanently (KIP-631). If it is still alive, its epoch is rejected from then on.
pub(crate) fn unregister_broker(
    context: &Context<'_>,
    sessions: &mut Sessions,
    request: &UnregisterBrokerRequest,
) -> Decision<UnregisterBrokerResponse> {
    let broker = BrokerId(request.broker_id);
    let Some(registered) = context.image.broker(broker) else {
        return Decision::unchanged(UnregisterBrokerResponse {
            error_code: ErrorCode::BrokerIdNotRegistered.code(),
            error_message: Some(format!("Broker ID {broker} is not currently registered")),
            ..Default::default()
        });
    };

    let mut records = broker_leaves(context, broker);
    let record = UnregisterBrokerRecord {
        broker_id: broker.0,
        broker_epoch: registered.epoch.0,
    };
    records.push(record.into());

    sessions.end(broker);
    Decision {
        records,
        response: UnregisterBrokerResponse::default(),
    }
}

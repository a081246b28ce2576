//! Registers a controller with the active one, so that the cluster knows what each of them supports.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_controller::topic_rules_feature;
use dohle_metadata::features::{self, COMBINED_NODE, READABLE_RECORDS, WAY_BACK};
use dohle_metadata::{FeatureRange, Image};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::ControllerRegistrationRequest;
use dohle_protocol::messages::broker_registration_request::Listener as BrokerListener;
use dohle_protocol::messages::controller_registration_request::{Feature, Listener};
use dohle_quorum::{ControllerHandle, DeltaSubscription, WayBack};
use dohle_seams::{Randomness, RandomnessExt};
use tokio::time::sleep;

/// The delay between two attempts.
const DELAY: Duration = Duration::from_millis(500);
/// How often the image is looked at while no request can be sent. A new cluster refuses rules, users and quotas until
/// all controllers have registered, and scripts create them as soon as it is ready.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The registration of this process. `endpoints` are its advertised listeners for controllers.
pub(crate) fn registration(
    config: &ServerConfig,
    randomness: &dyn Randomness,
    endpoints: &[BrokerListener],
) -> ControllerRegistrationRequest {
    let listener = |endpoint: &BrokerListener| Listener {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    };

    ControllerRegistrationRequest {
        controller_id: config.node_id.0,
        incarnation_id: randomness.uuid(),
        listeners: endpoints.iter().map(listener).collect(),
        features: features::SUPPORTED
            .into_iter()
            .chain([READABLE_RECORDS, topic_rules_feature(config)])
            .map(feature)
            .collect(),
        ..Default::default()
    }
}

/// The registration of a voter that can return to Apache Kafka. It has the ranges of that release, so that no level
/// rises beyond them.
pub(crate) fn with_way_back(
    registration: ControllerRegistrationRequest,
    way_back: Option<&WayBack>,
    config: &ServerConfig,
) -> ControllerRegistrationRequest {
    let Some(way_back) = way_back else {
        return registration;
    };

    let marks = [READABLE_RECORDS, WAY_BACK, topic_rules_feature(config)]
        .into_iter()
        .chain(config.roles.broker.then_some(COMBINED_NODE));
    let features = way_back
        .supported_features()
        .into_iter()
        .chain(marks)
        .map(feature)
        .collect();

    ControllerRegistrationRequest {
        features,
        ..registration
    }
}

fn feature((name, range): (&str, FeatureRange)) -> Feature {
    Feature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    }
}

/// Registers this controller, and again whenever it is unregistered while it runs, as in Kafka.
pub(crate) async fn register(
    controller: ControllerHandle,
    mut metadata: DeltaSubscription,
    request: ControllerRegistrationRequest,
) {
    loop {
        register_once(&controller, &request).await;

        while controller
            .image()
            .controller(request.controller_id)
            .is_some()
        {
            if metadata.next().await.is_none() {
                return;
            }
        }
    }
}

/// Ends once the registration is committed.
async fn register_once(controller: &ControllerHandle, request: &ControllerRegistrationRequest) {
    loop {
        let image = controller.image();
        let known = image.controller(request.controller_id);
        if known.is_some_and(|known| known.incarnation_id == request.incarnation_id) {
            return;
        }

        // The first release closes the connection instead of answering, and other requests share it. A controller that
        // can register others has registered itself.
        let active = controller.active_controller();
        if controller.is_active() || active.is_some_and(|active| can_register(&image, active)) {
            match controller.ask(request.clone()).await {
                Ok(response) if response.error_code == ErrorCode::None.code() => {}
                Ok(response) => tracing::warn!(
                    error = response.error_code,
                    reason = response.error_message,
                    "the active controller refuses the registration of this one"
                ),
                Err(error) => tracing::debug!(%error, "cannot register this controller yet"),
            }

            sleep(DELAY).await;
        } else {
            sleep(LOOK_INTERVAL).await;
        }
    }
}

fn can_register(image: &Image, controller: i32) -> bool {
    let reads_all =
        |features: &BTreeMap<String, FeatureRange>| features.contains_key(READABLE_RECORDS.0);
    image
        .controller(controller)
        .is_some_and(|controller| reads_all(&controller.features))
}

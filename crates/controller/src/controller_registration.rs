//! ControllerRegistration and UnregisterController: the metadata says where the controllers are and what they support
//! (KIP-919).

use dohle_metadata::features::{self, GROUP_VERSION, WAY_BACK};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    ControllerRegistrationRequest, ControllerRegistrationResponse, UnregisterControllerRequest,
    UnregisterControllerResponse,
};
use dohle_protocol::records::metadata::register_controller_record::{
    ControllerEndpoint, ControllerFeature,
};
use dohle_protocol::records::metadata::{RegisterControllerRecord, UnregisterControllerRecord};

use crate::decision::{ApiError, Context, Decision};

/// Records the registration of a controller, which replaces the registration of its earlier process.
pub(crate) fn register_controller(
    context: &Context<'_>,
    request: &ControllerRegistrationRequest,
) -> Decision<ControllerRegistrationResponse> {
    let known = context.image.controller(request.controller_id);
    if known.is_some_and(|known| known.incarnation_id == request.incarnation_id) {
        return Decision::unchanged(ControllerRegistrationResponse::default());
    }

    let end_points = request.listeners.iter().map(|listener| ControllerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    let features = request.features.iter().map(|feature| ControllerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
    });

    let record = RegisterControllerRecord {
        controller_id: request.controller_id,
        incarnation_id: request.incarnation_id,
        zk_migration_ready: false,
        end_points: end_points.collect(),
        features: features.collect(),
    };

    Decision {
        records: vec![record.into()],
        response: ControllerRegistrationResponse::default(),
    }
}

/// Checks that no voter can return to Kafka 3.9, which has no settings of groups, and would write them into its
/// checkpoints as those of an unknown resource. It is the only release without `group.version`.
///
/// # Errors
/// INVALID_CONFIG, with the name of such a voter.
pub(crate) fn check_group_settings(context: &Context<'_>) -> Result<(), ApiError> {
    let mut voters = context
        .voters
        .iter()
        .filter_map(|id| context.image.controller(*id));
    let returning = voters.find(|voter| {
        voter.features.contains_key(WAY_BACK.0)
            && voter
                .features
                .get(GROUP_VERSION)
                .is_none_or(|range| range.max == 0)
    });
    let Some(voter) = returning else {
        return Ok(());
    };

    let message = format!(
        "Groups cannot have settings yet: controller {} can still return to Kafka 3.9. Run `dohle storage adopt --finalize` on each \
         controller to end the way back.",
        voter.id
    );
    Err(ApiError::new(ErrorCode::InvalidConfig, message))
}

/// Removes the registration of a controller, so that it no longer holds back feature levels. A voter keeps its vote.
pub(crate) fn unregister_controller(
    context: &Context<'_>,
    request: &UnregisterControllerRequest,
) -> Decision<UnregisterControllerResponse> {
    let controller_id = request.controller_id;
    let (error, message) = if controller_id == context.config.node_id.0 {
        (
            ErrorCode::InvalidRequest,
            "Controller cannot unregister itself while it is active.".to_owned(),
        )
    } else if !features::can_unregister_controllers(context.image) {
        let message =
            "The current MetadataVersion is too old to support controller unregistration.";
        (ErrorCode::UnsupportedVersion, message.to_owned())
    } else if context.image.controller(controller_id).is_none() {
        (
            ErrorCode::ControllerIdNotRegistered,
            format!("Controller ID {controller_id} is not currently registered."),
        )
    } else {
        tracing::info!(controller = controller_id, "unregistering a controller");

        let records = vec![UnregisterControllerRecord { controller_id }.into()];
        return Decision {
            records,
            response: UnregisterControllerResponse::default(),
        };
    };

    let error_code = error.code();
    let error_message = Some(message);
    Decision::unchanged(UnregisterControllerResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

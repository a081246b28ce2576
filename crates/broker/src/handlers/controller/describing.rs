//! Requests of administration tools that a controller answers without a decision (`--bootstrap-controller`, KIP-919).

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_config::DynamicConfig;
use dohle_metadata::features;
use dohle_network::{CloseReason, Outcome};
use dohle_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use dohle_protocol::messages::{
    DescribeAclsRequest, DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeQuorumRequest, ListPartitionReassignmentsRequest,
};
use dohle_protocol::{DecodeError, ErrorCode};

use crate::handlers::authorized_operations::CLUSTER_OPERATIONS;
use crate::handlers::describe_cluster::{ENDPOINT_BROKERS, ENDPOINT_CONTROLLERS};
use crate::handlers::describe_configs::ConfigSources;
use crate::handlers::{
    describe_acls, describe_configs, describe_quorum, list_partition_reassignments,
};
use crate::request::controller_context::ControllerContext;

/// Lists the controllers, which are the nodes that a client of this listener can reach. As in Kafka, these include the
/// registered ones without a vote.
pub(crate) async fn cluster(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let (request, complete) = match context.decode_authorized::<DescribeClusterRequest>()? {
        Ok(authorized) => authorized,
        Err(denial) => return Ok(denial),
    };

    let (error, message) = match request.endpoint_type {
        _ if !features::describes_controllers(&context.state.controller.image()) => {
            let message = "Direct-to-controller communication is not supported with the current MetadataVersion.";
            (ErrorCode::UnsupportedVersion, Some(message.to_owned()))
        }
        ENDPOINT_CONTROLLERS => (ErrorCode::None, None),
        ENDPOINT_BROKERS => {
            let message = "The request was sent to an endpoint of type CONTROLLER, but we wanted an endpoint of type BROKER";
            (ErrorCode::MismatchedEndpointType, Some(message.to_owned()))
        }
        other => (
            ErrorCode::UnsupportedEndpointType,
            Some(format!("Unsupported endpoint type {other}")),
        ),
    };

    if error != ErrorCode::None {
        let response = DescribeClusterResponse {
            error_code: error.code(),
            error_message: message,
            ..DescribeClusterResponse::default()
        };
        return Ok(context.answer_now(response));
    }

    let node_id = context.state.config.node_id.0;
    let listener = context.connection.listener_name();
    let endpoint = context
        .state
        .endpoints
        .iter()
        .find(|endpoint| endpoint.name == listener);

    let described = |broker_id, host, port: u16| DescribeClusterBroker {
        broker_id,
        host,
        port: i32::from(port),
        rack: None,
        is_fenced: false,
    };

    let own = endpoint.map(|endpoint| {
        let host = match endpoint.host.as_str() {
            "" => context.connection.local_address().ip().to_string(),
            host => host.to_owned(),
        };
        described(node_id, host, endpoint.port)
    });

    let controller = &context.state.controller;
    let mut ids: BTreeSet<i32> = controller.voters().into_iter().map(|(id, _)| id).collect();
    ids.extend(
        controller
            .image()
            .controllers()
            .map(|registered| registered.id),
    );

    let others = ids
        .into_iter()
        .filter(|id| *id != node_id)
        .filter_map(|id| {
            let (host, port) = context.state.address_of(id, listener)?;
            Some(described(id, host, port))
        });

    let mut response = DescribeClusterResponse {
        endpoint_type: request.endpoint_type,
        cluster_id: context.state.cluster_id.clone(),
        controller_id: context.state.controller.active_controller().unwrap_or(-1),
        brokers: own.into_iter().chain(others).collect(),
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            CLUSTER_OPERATIONS
        } else {
            i32::MIN
        },
        ..DescribeClusterResponse::default()
    };

    complete(&mut response);
    Ok(context.answer_now(response))
}

/// Handles DescribeAcls.
pub(crate) async fn acls(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let (request, complete) = match context.decode_authorized::<DescribeAclsRequest>()? {
        Ok(authorized) => authorized,
        Err(denial) => return Ok(denial),
    };

    let state = context.state;
    match describe_acls::respond(
        &state.controller.image(),
        state.authorizer.is_some(),
        request,
    ) {
        Ok(mut response) => {
            complete(&mut response);
            Ok(context.answer_now(response))
        }
        Err(why) => Ok(Outcome::Close {
            reason: CloseReason::Malformed(format!("DescribeAcls: {why}")),
        }),
    }
}

/// Handles DescribeQuorum.
pub(crate) async fn quorum(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let (request, complete) = match context.decode_authorized::<DescribeQuorumRequest>()? {
        Ok(authorized) => authorized,
        Err(denial) => return Ok(denial),
    };

    let now_ms = context.state.environment.clock.now_ms();
    let state = context.state.controller.quorum_state();
    let mut response = describe_quorum::respond(&request, state, &context.state.config, now_ms);
    complete(&mut response);

    Ok(context.answer_as_controller(response))
}

/// Handles DescribeConfigs.
pub(crate) async fn configs(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let (request, complete) = match context.decode_authorized::<DescribeConfigsRequest>()? {
        Ok(authorized) => authorized,
        Err(denial) => return Ok(denial),
    };

    let state = context.state;
    let node_id = state.config.node_id;
    let image = &*state.controller.image();
    let loggers = &*state.loggers;

    let mut dynamic = DynamicConfig::new(Arc::clone(&state.config));
    // Settings that contradict each other have no effect. The active controller refuses them where it can.
    let _ = dynamic.update(
        image.broker_overrides(None),
        image.broker_overrides(Some(node_id)),
    );

    let mut response = describe_configs::respond(
        &ConfigSources {
            node_id,
            config: dynamic.effective(),
            image,
            loggers,
        },
        request,
    );

    complete(&mut response);
    Ok(context.answer_now(response))
}

/// Handles ListPartitionReassignments.
pub(crate) async fn reassignments(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let (request, complete) =
        match context.decode_authorized::<ListPartitionReassignmentsRequest>()? {
            Ok(authorized) => authorized,
            Err(denial) => return Ok(denial),
        };

    let mut response =
        list_partition_reassignments::respond(&context.state.controller.image(), request);
    complete(&mut response);

    Ok(context.answer_now(response))
}

//! DescribeCluster (API key 60): the brokers and the cluster id (KIP-700, KIP-919, KIP-1073).

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use dohle_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use dohle_security::Operation;

use super::authorized_operations::{CLUSTER_OPERATIONS, cluster_operations};
use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeClusterRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeClusterResponse> {
        if self.endpoint_type == ENDPOINT_CONTROLLERS && !access.cluster(Operation::Alter) {
            return Authorization::Denied(DescribeClusterResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                error_message: message(ErrorCode::ClusterAuthorizationFailed),
                ..Default::default()
            });
        }

        let access = access.clone();
        Authorization::partial(move |response: &mut DescribeClusterResponse| {
            if response.cluster_authorized_operations != i32::MIN {
                response.cluster_authorized_operations = cluster_operations(&access);
            }
        })
    }
}

pub(crate) const ENDPOINT_BROKERS: i8 = 1;
pub(crate) const ENDPOINT_CONTROLLERS: i8 = 2;

/// Responds from the metadata image.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeClusterRequest,
) -> Answer<DescribeClusterResponse> {
    let refuse = |error: ErrorCode, message: String| {
        Answer::Now(DescribeClusterResponse {
            error_code: error.code(),
            error_message: Some(message),
            ..DescribeClusterResponse::default()
        })
    };

    match request.endpoint_type {
        ENDPOINT_BROKERS => {}
        ENDPOINT_CONTROLLERS => {
            return refuse(
                ErrorCode::MismatchedEndpointType,
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER"
                    .to_owned(),
            );
        }
        other => {
            return refuse(
                ErrorCode::UnsupportedEndpointType,
                format!("Unsupported endpoint type {other}"),
            );
        }
    }

    let brokers = context
        .image
        .brokers()
        .filter(|broker| request.include_fenced_brokers || !broker.fenced)
        .filter_map(|broker| {
            let (host, port) = context.endpoint_of(broker)?;
            Some(DescribeClusterBroker {
                broker_id: broker.id.0,
                host,
                port: i32::from(port),
                rack: broker.rack.clone(),
                is_fenced: broker.fenced,
            })
        })
        .collect();

    Answer::Now(DescribeClusterResponse {
        endpoint_type: request.endpoint_type,
        cluster_id: context.broker.cluster_id.clone(),
        controller_id: context.controller_id(),
        brokers,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            CLUSTER_OPERATIONS
        } else {
            i32::MIN
        },
        ..DescribeClusterResponse::default()
    })
}

//! The requests that only nodes of the cluster may send to a controller.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    AdmitStopRequest, AdmitStopResponse, AllocateProducerIdsRequest, AllocateProducerIdsResponse,
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, BrokerRegistrationResponse, ConsensusRequest, ConsensusResponse,
    ControllerRegistrationRequest, ControllerRegistrationResponse, FollowMetadataRequest,
    FollowMetadataResponse, RenewBucketTokenRequest, RenewBucketTokenResponse, ReportLoadRequest,
    ReportLoadResponse, ReportLogsRequest, ReportLogsResponse, UpdateMirrorRequest,
    UpdateMirrorResponse, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use dohle_security::Operation;

use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};

macro_rules! between_nodes {
    ($($request:ident -> $response:ident;)*) => {$(
        impl Api for $request {
            fn authorize(&mut self, access: &Access, _: i16) -> Authorization<$response> {
                Authorization::all_or_nothing(access.cluster(Operation::ClusterAction), || {
                    let mut response = $response::default();
                    response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
                    response
                })
            }
        }
    )*};
}

between_nodes! {
    AdmitStopRequest -> AdmitStopResponse;
    AllocateProducerIdsRequest -> AllocateProducerIdsResponse;
    AlterPartitionRequest -> AlterPartitionResponse;
    AssignReplicasToDirsRequest -> AssignReplicasToDirsResponse;
    BrokerHeartbeatRequest -> BrokerHeartbeatResponse;
    BrokerRegistrationRequest -> BrokerRegistrationResponse;
    ConsensusRequest -> ConsensusResponse;
    ControllerRegistrationRequest -> ControllerRegistrationResponse;
    FollowMetadataRequest -> FollowMetadataResponse;
    RenewBucketTokenRequest -> RenewBucketTokenResponse;
    ReportLoadRequest -> ReportLoadResponse;
    ReportLogsRequest -> ReportLogsResponse;
    UpdateMirrorRequest -> UpdateMirrorResponse;
    UpdateRaftVoterRequest -> UpdateRaftVoterResponse;
}

impl Forwarded for BrokerRegistrationRequest {
    fn error_response(&self) -> ErrorResponse<BrokerRegistrationResponse> {
        Box::new(|error| BrokerRegistrationResponse {
            error_code: error_fields(error).0,
            ..Default::default()
        })
    }
}

impl Forwarded for ControllerRegistrationRequest {
    fn error_response(&self) -> ErrorResponse<ControllerRegistrationResponse> {
        Box::new(|error| {
            let (error_code, error_message) = error_fields(error);
            ControllerRegistrationResponse {
                error_code,
                error_message,
                ..Default::default()
            }
        })
    }
}

impl Forwarded for AdmitStopRequest {
    fn error_response(&self) -> ErrorResponse<AdmitStopResponse> {
        Box::new(|error| AdmitStopResponse {
            error_code: error_fields(error).0,
            ..Default::default()
        })
    }
}

impl Forwarded for RenewBucketTokenRequest {
    fn error_response(&self) -> ErrorResponse<RenewBucketTokenResponse> {
        Box::new(|error| RenewBucketTokenResponse {
            error_code: error_fields(error).0,
        })
    }
}

impl Forwarded for ReportLoadRequest {
    fn error_response(&self) -> ErrorResponse<ReportLoadResponse> {
        Box::new(|error| ReportLoadResponse {
            error_code: error_fields(error).0,
        })
    }
}

impl Forwarded for ReportLogsRequest {
    fn error_response(&self) -> ErrorResponse<ReportLogsResponse> {
        Box::new(|error| ReportLogsResponse {
            error_code: error_fields(error).0,
        })
    }
}

impl Forwarded for UpdateMirrorRequest {
    fn error_response(&self) -> ErrorResponse<UpdateMirrorResponse> {
        Box::new(|error| {
            let (error_code, error_message) = error_fields(error);
            UpdateMirrorResponse {
                error_code,
                error_message,
                ..Default::default()
            }
        })
    }
}

impl Forwarded for AlterPartitionRequest {
    fn error_response(&self) -> ErrorResponse<AlterPartitionResponse> {
        Box::new(|error| AlterPartitionResponse {
            error_code: error_fields(error).0,
            ..Default::default()
        })
    }
}

impl Forwarded for AssignReplicasToDirsRequest {
    fn error_response(&self) -> ErrorResponse<AssignReplicasToDirsResponse> {
        Box::new(|error| AssignReplicasToDirsResponse {
            error_code: error_fields(error).0,
            ..Default::default()
        })
    }
}

impl Forwarded for AllocateProducerIdsRequest {
    fn error_response(&self) -> ErrorResponse<AllocateProducerIdsResponse> {
        Box::new(|error| AllocateProducerIdsResponse {
            error_code: error_fields(error).0,
            ..Default::default()
        })
    }
}

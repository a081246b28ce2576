//! The requests that only nodes of the cluster may send to a controller.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterPartitionRequest, AlterPartitionResponse,
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, BrokerRegistrationResponse, ConsensusRequest, ConsensusResponse,
    ControllerRegistrationRequest, ControllerRegistrationResponse, FollowMetadataRequest, FollowMetadataResponse,
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use dohle_security::Operation;

use crate::authorization::access::Access;
use crate::controller_change::{Forwarded, Refusal, as_refusal};
use crate::request::api::{Api, Screening};

macro_rules! between_nodes {
    ($($request:ident -> $response:ident;)*) => {$(
        impl Api for $request {
            fn screen(&mut self, access: &Access, _: i16) -> Screening<$response> {
                Screening::all_or_nothing(access.cluster(Operation::ClusterAction), || $response {
                    error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                    ..Default::default()
                })
            }
        }
    )*};
}

between_nodes! {
    AllocateProducerIdsRequest -> AllocateProducerIdsResponse;
    AlterPartitionRequest -> AlterPartitionResponse;
    AssignReplicasToDirsRequest -> AssignReplicasToDirsResponse;
    BrokerHeartbeatRequest -> BrokerHeartbeatResponse;
    BrokerRegistrationRequest -> BrokerRegistrationResponse;
    ConsensusRequest -> ConsensusResponse;
    ControllerRegistrationRequest -> ControllerRegistrationResponse;
    FollowMetadataRequest -> FollowMetadataResponse;
    UpdateRaftVoterRequest -> UpdateRaftVoterResponse;
}

impl Forwarded for BrokerRegistrationRequest {
    fn refusal(&self) -> Refusal<BrokerRegistrationResponse> {
        Box::new(|error| BrokerRegistrationResponse { error_code: as_refusal(error).0, ..Default::default() })
    }
}

impl Forwarded for ControllerRegistrationRequest {
    fn refusal(&self) -> Refusal<ControllerRegistrationResponse> {
        Box::new(|error| {
            let (error_code, error_message) = as_refusal(error);
            ControllerRegistrationResponse { error_code, error_message, ..Default::default() }
        })
    }
}

impl Forwarded for AlterPartitionRequest {
    fn refusal(&self) -> Refusal<AlterPartitionResponse> {
        Box::new(|error| AlterPartitionResponse { error_code: as_refusal(error).0, ..Default::default() })
    }
}

impl Forwarded for AssignReplicasToDirsRequest {
    fn refusal(&self) -> Refusal<AssignReplicasToDirsResponse> {
        Box::new(|error| AssignReplicasToDirsResponse { error_code: as_refusal(error).0, ..Default::default() })
    }
}

impl Forwarded for AllocateProducerIdsRequest {
    fn refusal(&self) -> Refusal<AllocateProducerIdsResponse> {
        Box::new(|error| AllocateProducerIdsResponse { error_code: as_refusal(error).0, ..Default::default() })
    }
}

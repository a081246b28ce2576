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

use crate::door::access::Access;
use crate::door::api::{Api, Screening};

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

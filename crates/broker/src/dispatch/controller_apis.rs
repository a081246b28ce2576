//! What the listeners of controllers serve: the requests of nodes, and of tools that connect with
//! `--bootstrap-controller`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use dohle_controller::Requester;
use dohle_network::{CLIENT_SOFTWARE_NAME, Connection, ExpectedNode, Outcome};
use dohle_protocol::header::{RequestHeader, Sender};
use dohle_protocol::messages::{
    AddRaftVoterRequest, AdmitStopRequest, AllocateProducerIdsRequest, AlterClientQuotasRequest,
    AlterConfigsRequest, AlterMirrorRequest, AlterPartitionReassignmentsRequest,
    AlterPartitionRequest, AlterUserScramCredentialsRequest, ApiVersionsRequest,
    ApiVersionsResponse, AssignReplicasToDirsRequest, BrokerHeartbeatRequest,
    BrokerRegistrationRequest, ConsensusRequest, ControllerRegistrationRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest,
    DeleteTopicsRequest, DescribeAclsRequest, DescribeClusterRequest, DescribeConfigsRequest,
    DescribeDelegationTokenRequest, DescribeNodeSecurityRequest, DescribeQuorumOutageRequest,
    DescribeQuorumRequest, ElectLeadersRequest, ExpireDelegationTokenRequest,
    FollowMetadataRequest, IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest,
    RemoveRaftVoterRequest, RenewBucketTokenRequest, RenewDelegationTokenRequest,
    ReportLoadRequest, ReportLogsRequest, RestoreTopicRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, UnregisterBrokerRequest, UnregisterControllerRequest,
    UpdateFeaturesRequest, UpdateMirrorRequest, UpdateRaftVoterRequest,
};
use dohle_protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader, Request as _, VersionRange};
use dohle_security::{InvalidIdentity, Operation};

use crate::accounting::metering::Meter;
use crate::authorization::access::Access;
use crate::authorization::api::Api;
use crate::dispatch::dispatcher::{Apis, Request};
use crate::handlers::controller::{brokers, decide, describing, kafka_voters, quorum};
use crate::handlers::{
    api_versions, delegation_tokens, describe_delegation_token, describe_node_security,
    describe_quorum_outage,
};
use crate::request::context::client_identity;
use crate::request::controller_context::ControllerContext;
use crate::request::response::malformed_header;
use crate::state::ControllerState;

/// Answers the requests on a controller's listeners.
#[derive(Clone, Debug)]
pub(crate) struct ControllerApis(pub(crate) Arc<ControllerState>);

/// Declares what is served. Requests that the controller decides are decoded, handed to it, and answered with its
/// decision.
macro_rules! served {
    (decided { $($request:ident,)* } answered { $($other:ident => $handle:path,)* }) => {
        /// Every API served on the listeners of controllers, by key.
        static SERVED: LazyLock<BTreeMap<ApiKey, VersionRange>> = LazyLock::new(|| {
            BTreeMap::from([
                $(($request::KEY, $request::VERSIONS),)*
                $(($other::KEY, $other::VERSIONS),)*
            ])
        });

        async fn dispatch(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
            match context.key {
                $($request::KEY => decide::<$request>(context).await,)*
                $($other::KEY => $handle(context).await,)*
                _ => Ok(kafka_voters::refuse(context)),
            }
        }
    };
}

served! {
    decided {
        CreateTopicsRequest,
        DeleteTopicsRequest,
        CreatePartitionsRequest,
        ElectLeadersRequest,
        AlterPartitionReassignmentsRequest,
        UpdateFeaturesRequest,
        UnregisterBrokerRequest,
        UnregisterControllerRequest,
        AllocateProducerIdsRequest,
        AlterPartitionRequest,
        AssignReplicasToDirsRequest,
        AlterConfigsRequest,
        IncrementalAlterConfigsRequest,
        CreateAclsRequest,
        DeleteAclsRequest,
        AlterUserScramCredentialsRequest,
        AlterClientQuotasRequest,
        ControllerRegistrationRequest,
        AdmitStopRequest,
        ReportLoadRequest,
        ReportLogsRequest,
        RestoreTopicRequest,
        AlterMirrorRequest,
        UpdateMirrorRequest,
        RenewBucketTokenRequest,
    }
    answered {
        ApiVersionsRequest => describe_apis,
        BrokerRegistrationRequest => brokers::register,
        BrokerHeartbeatRequest => brokers::heartbeat,
        FollowMetadataRequest => quorum::follow_metadata,
        ConsensusRequest => quorum::exchange,
        AddRaftVoterRequest => quorum::change_voters::<AddRaftVoterRequest>,
        RemoveRaftVoterRequest => quorum::change_voters::<RemoveRaftVoterRequest>,
        UpdateRaftVoterRequest => quorum::change_voters::<UpdateRaftVoterRequest>,
        CreateDelegationTokenRequest => delegation_tokens::at_controller::<CreateDelegationTokenRequest>,
        RenewDelegationTokenRequest => delegation_tokens::at_controller::<RenewDelegationTokenRequest>,
        ExpireDelegationTokenRequest => delegation_tokens::at_controller::<ExpireDelegationTokenRequest>,
        DescribeDelegationTokenRequest => describe_delegation_token::at_controller,
        DescribeAclsRequest => describing::acls,
        DescribeClusterRequest => describing::cluster,
        DescribeQuorumRequest => describing::quorum,
        DescribeQuorumOutageRequest => describe_quorum_outage::at_controller,
        DescribeNodeSecurityRequest => describe_node_security::at_controller,
        DescribeConfigsRequest => describing::configs,
        ListPartitionReassignmentsRequest => describing::reassignments,
    }
}

impl Apis for ControllerApis {
    type Turn = ();

    fn versions(&self, key: ApiKey) -> Option<VersionRange> {
        let for_kafka = || {
            self.0
                .replica
                .way_back()
                .and(kafka_voters::APIS.into_iter().find(|(api, _)| *api == key))
        };

        SERVED
            .get(&key)
            .copied()
            .or_else(|| for_kafka().map(|(_, versions)| versions))
    }

    async fn serve(&self, request: Request<'_>, (): &mut ()) -> Result<Outcome, DecodeError> {
        let Request {
            connection,
            header,
            sender,
            key,
            body,
            ..
        } = request;

        let access = self.0.access(connection, key);
        let precedes_metadata = access.as_ref().is_some_and(Access::lacks_metadata);
        let is_for_active = matches!(sender, Sender::Node(_)) && key != ApiKey::Consensus;
        let is_node = access
            .as_ref()
            .is_none_or(|access| access.permits_on_cluster(Operation::ClusterAction));
        let requester = match requester(connection, header, sender, is_node) {
            Ok(requester) => requester,
            Err(error) => return Ok(malformed_header(&error)),
        };
        let is_direct = matches!(
            requester,
            Requester::Client {
                is_forwarded: false,
                ..
            }
        );

        let access = match &requester {
            Requester::Client {
                is_forwarded: false,
                ..
            } => access,
            Requester::Client {
                client,
                is_forwarded: true,
            } => self.0.authorizer.clone().map(|authorizer| {
                Access::at_controller(authorizer, self.0.controller.image(), client, key)
            }),
            Requester::Node | Requester::ThisProcess => None,
        };

        let meter = is_direct.then(|| {
            self.0
                .quota_manager
                .meter(&self.0.controller.image(), connection, header)
        });
        let timing = meter.clone().filter(Meter::is_timed);

        let RequestHeader {
            api_version: version,
            correlation_id,
            ..
        } = *header;
        let context = ControllerContext {
            state: &self.0,
            connection,
            requester,
            is_for_active,
            access,
            precedes_metadata,
            meter,
            key,
            version,
            correlation_id,
            body,
        };

        let stage_one = Box::pin(dispatch(context));

        match timing {
            Some(meter) => meter.time_request(stage_one).await,
            None => stage_one.await,
        }
    }

    fn end_turn(&self, (): ()) {}

    /// Requests reach the controller's mailbox in stage one, and so in order; their answers need not wait for each
    /// other.
    fn overlaps(&self, _api_key: i16) -> bool {
        true
    }
}

/// Finds out on whose behalf a request is made. A header that names a node is believed only if the connection's
/// principal may act as one; the listener does not matter, or a cluster could not change its listeners one node at a
/// time.
fn requester(
    connection: &Connection,
    header: &RequestHeader,
    sender: Sender,
    acts_as_node: bool,
) -> Result<Requester, InvalidIdentity> {
    Ok(match sender {
        Sender::Node(None) if acts_as_node => Requester::Node,
        Sender::Node(Some(client)) if acts_as_node => Requester::Client {
            client: client.try_into()?,
            is_forwarded: true,
        },
        Sender::Client | Sender::Node(_) => Requester::Client {
            client: client_identity(connection, header),
            is_forwarded: false,
        },
    })
}

async fn describe_apis(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let image = context.state.controller.image();
    let request = ApiVersionsRequest::decode(&mut Reader::new(&context.body), context.version)
        .unwrap_or_default();
    let is_own_client = request.client_software_name == CLIENT_SOFTWARE_NAME;

    // Kafka's controllers do not check whom a client expects (KIP-1242), so only our own nodes and tools are told.
    let is_meant = request.cluster_id.is_none_or(|cluster_id| {
        cluster_id == context.state.cluster_id
            && [context.state.config.node_id.0, ExpectedNode::ANY_CONTROLLER]
                .contains(&request.node_id)
    });

    if is_own_client && !is_meant {
        let error_code = ErrorCode::RebootstrapRequired.code();
        return Ok(context.answer_now(ApiVersionsResponse {
            error_code,
            ..ApiVersionsResponse::default()
        }));
    }

    // Messages of our own are between our own nodes, which take the two oldest for granted.
    let is_hidden = |key: ApiKey| {
        matches!(key, ApiKey::FollowMetadata | ApiKey::Consensus)
            || (key.is_own() && !is_own_client)
    };
    let mut apis = SERVED.clone();
    apis.retain(|key, _| !is_hidden(*key));

    // Our own nodes and tools recognize a controller of Apache Kafka by its Fetch.
    let has_way_back = context.state.replica.way_back().is_some();
    if has_way_back && !is_own_client {
        apis.extend(kafka_voters::APIS);
    }

    // The authenticator serves these.
    if context
        .state
        .config
        .protocol_of(context.connection.listener_name())
        .has_sasl()
    {
        apis.insert(ApiKey::SaslHandshake, SaslHandshakeRequest::VERSIONS);
        apis.insert(ApiKey::SaslAuthenticate, SaslAuthenticateRequest::VERSIONS);
    }

    let mut response = api_versions::describe(
        apis.into_iter(),
        &image,
        &context.state.config,
        context.version,
    );

    response.founding = if is_own_client {
        image.founding_state().to_field()
    } else {
        None
    };

    // The first active controller asks the other voters which of the levels of a new cluster they support.
    if !(is_own_client && image.is_empty()) {
        api_versions::hide_own_feature(&mut response, &image);
    }

    Ok(context.answer_now(response))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use dohle_protocol::header::ForwardedClient;
    use dohle_security::{ClientIdentity, Principal};

    use super::*;

    #[test]
    fn request_belongs_to_the_client_and_not_to_the_broker_that_forwards_it() {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9093));
        let connection = Connection::new(1, "CONTROLLER".into(), address, address);
        let client_id = Some("sender".to_owned());
        let header = RequestHeader {
            api_key: 0,
            api_version: 0,
            correlation_id: 0,
            client_id: client_id.clone(),
        };

        let requester = |sender| requester(&connection, &header, sender, true);

        assert_eq!(requester(Sender::Node(None)), Ok(Requester::Node));

        let client = ClientIdentity {
            principal: Principal::anonymous(),
            address: address.ip(),
            client_id,
            knows_quota_errors: true,
        };

        assert_eq!(
            requester(Sender::Client),
            Ok(Requester::Client {
                client: client.clone(),
                is_forwarded: false
            })
        );

        let other = ClientIdentity {
            principal: Principal::new("Team", "a"),
            ..client
        };
        let forwarded = ForwardedClient::from(&other);
        assert_eq!(
            requester(Sender::Node(Some(forwarded.clone()))),
            Ok(Requester::Client {
                client: other,
                is_forwarded: true
            })
        );

        let nowhere = ForwardedClient {
            address: String::new(),
            ..forwarded
        };
        assert!(requester(Sender::Node(Some(nowhere))).is_err());
    }
}

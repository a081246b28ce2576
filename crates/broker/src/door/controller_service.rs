//! Requests on the listeners of controllers: brokers that register, live and follow the metadata, and tools that turn to the
//! controller itself (`--bootstrap-controller`).

mod describing;
mod node_requests;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_controller::Requester;
use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::{Connection, Outcome, Response};
use dohle_protocol::header::{RequestHeader, Responder, Sender, encode_response_header_of};
use dohle_protocol::messages::{
    AddRaftVoterRequest, AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterClientQuotasRequest,
    AlterConfigsRequest, AlterConfigsResponse, AlterPartitionReassignmentsRequest, AlterPartitionRequest,
    AlterPartitionResponse, AlterUserScramCredentialsRequest, ApiVersionsRequest, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, ConsensusRequest, ConsensusResponse, ControllerRegistrationRequest,
    ControllerRegistrationResponse, CreateAclsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest,
    DeleteTopicsRequest, DescribeAclsRequest, DescribeClusterRequest, DescribeConfigsRequest, DescribeQuorumRequest,
    ElectLeadersRequest, FollowMetadataRequest, FollowMetadataResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ListPartitionReassignmentsRequest, RemoveRaftVoterRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest, UnregisterBrokerRequest, UpdateFeaturesRequest,
    UpdateRaftVoterRequest, alter_configs_response, broker_registration_request, incremental_alter_configs_response,
};
use dohle_protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader, Request as _, VersionRange};
use dohle_quorum::{ControllerHandle, MetadataFeed, QuorumError, ReplicaService, VoterRequest};
use dohle_seams::Environment;
use dohle_security::{InvalidIdentity, Operation};
use futures_util::future::BoxFuture;

use crate::controller_change::{self, Forwarded, Refusal, as_refusal, if_authorized};
use crate::door::access::{Access, Guard};
use crate::door::api::{Api, Completion, Screening};
use crate::door::entrance::{Offer, Request, malformed_header};
use crate::door::metering::{ClientLedgers, Meter};
use crate::door::request_context::client_identity;
use crate::door::request_errors::RequestErrors;
use crate::handlers::api_versions;
use crate::node::loggers::Loggers;
use crate::node::newest_metadata::NewestMetadata;
use crate::outbound::lost_brokers::LostBrokers;

/// The parts of a controller that its requests use.
#[derive(Debug)]
pub(crate) struct ControllerState {
    pub(crate) cluster_id: String,
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) environment: Environment,
    /// Decides what clients may do. `None` if everyone may do everything.
    pub(crate) guard: Option<Arc<Guard>>,
    pub(crate) controller: ControllerHandle,
    /// The source of the ACLs.
    pub(crate) newest: NewestMetadata,
    pub(crate) feed: MetadataFeed,
    pub(crate) replica: ReplicaService,
    pub(crate) lost_brokers: Arc<LostBrokers>,
    /// The use of quotas on this node.
    pub(crate) ledgers: Arc<ClientLedgers>,
    pub(crate) request_errors: Arc<RequestErrors>,
    pub(crate) loggers: Arc<dyn Loggers>,
    /// The advertised addresses of the listeners.
    pub(crate) endpoints: Vec<broker_registration_request::Listener>,
}

impl ControllerState {
    /// What the principal of a connection may do. `None` without an authorizer.
    fn access(&self, connection: &Connection, key: ApiKey) -> Option<Access> {
        let guard = self.guard.as_ref()?;
        // Without metadata, FollowMetadata only reveals that there is none. That is how founders learn that their cluster is new.
        let is_loaded = key == ApiKey::FollowMetadata || self.newest.is_loaded();
        let guard = if is_loaded { Arc::clone(guard) } else { guard.before_acls_are_loaded() };
        Some(Access::new(guard, self.newest.image(), connection, key, false))
    }

    /// The host and port of a listener of another controller. `controller.quorum.voters` names only one listener of each; its
    /// registration has all.
    fn address_of(&self, id: i32, listener: &str) -> Option<(String, u16)> {
        let (_, endpoints) = self.controller.voters().into_iter().find(|(voter, _)| *voter == id)?;
        if let Some(endpoint) = endpoints.0.into_iter().find(|endpoint| endpoint.listener == listener) {
            return Some((endpoint.host, endpoint.port));
        }
        let image = self.controller.image();
        let endpoint = image.controller(id)?.endpoints.iter().find(|it| it.name == listener && !it.host.is_empty())?;
        Some((endpoint.host.clone(), endpoint.port))
    }

    /// Names the active controller to a client of `listener`, which could not speak the protocol of another listener.
    fn inactive(&self, listener: &str) -> Responder {
        Responder::Inactive(match &self.config.controller_listeners[..] {
            [_] => self.controller.other_controller(),
            _ => {
                let active = self.controller.active_controller().filter(|id| *id != self.config.node_id.0);
                active.and_then(|id| self.address_of(id, listener))
            }
        })
    }

    /// The active controller, if a request failed because this node is not the active one, or no longer part of the quorum.
    fn redirection(&self, listener: &str, error: Option<&QuorumError>) -> Option<Responder> {
        let goes_elsewhere = matches!(error, Some(QuorumError::NotController { .. } | QuorumError::Stopped));
        goes_elsewhere.then(|| self.inactive(listener))
    }
}

/// Answers the requests on a controller's listeners.
#[derive(Clone, Debug)]
pub(crate) struct ControllerService(pub(crate) Arc<ControllerState>);

/// A response, and what its header says about this node.
type Answered<R> = (R, Responder);

/// Says nothing about this node.
const PLAIN: Responder = Responder::Competent { metadata_offset: None };

/// A request of which something is allowed and the function that completes its response, or the answer to one that is denied.
type Admission<Q> = Result<(Q, Completion<<Q as dohle_protocol::Request>::Response>), Outcome>;

/// One request, before its body is decoded.
struct Call<'a> {
    state: &'a Arc<ControllerState>,
    connection: &'a Connection,
    requester: Requester,
    /// Whether the sender is looking for the active controller, and follows a redirection.
    is_for_active: bool,
    /// What the requester may do. `None` if it may do everything, such as another node.
    access: Option<Access>,
    /// Whether an authorizer has judged the request before this node had any metadata.
    precedes_metadata: bool,
    /// `None` on the connection of a node, which is never muted: the client's broker passes on the delay in a response.
    meter: Option<Meter>,
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    body: Bytes,
}

/// Declares what is served. Requests that the controller decides are decoded, handed to it, and answered with its decision.
macro_rules! served {
    (decided { $($request:ident,)* } answered { $($other:ident => $handle:path,)* }) => {
        /// Every API served on the listeners of controllers, by key.
        static SERVED: LazyLock<BTreeMap<ApiKey, VersionRange>> = LazyLock::new(|| {
            BTreeMap::from([
                $(($request::KEY, $request::VERSIONS),)*
                $(($other::KEY, $other::VERSIONS),)*
            ])
        });

        async fn dispatch(call: Call<'_>) -> Result<Outcome, DecodeError> {
            match call.key {
                $($request::KEY => decide::<$request>(call).await,)*
                $($other::KEY => $handle(call).await,)*
                _ => unreachable!("checked against the table of what is served"),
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
    }
    answered {
        ApiVersionsRequest => describe_apis,
        BrokerRegistrationRequest => register,
        BrokerHeartbeatRequest => heartbeat,
        FollowMetadataRequest => follow_metadata,
        ConsensusRequest => exchange,
        AddRaftVoterRequest => change_voters::<AddRaftVoterRequest>,
        RemoveRaftVoterRequest => change_voters::<RemoveRaftVoterRequest>,
        UpdateRaftVoterRequest => change_voters::<UpdateRaftVoterRequest>,
        DescribeAclsRequest => describing::access_rules,
        DescribeClusterRequest => describing::cluster,
        DescribeQuorumRequest => describing::quorum,
        DescribeConfigsRequest => describing::configs,
        ListPartitionReassignmentsRequest => describing::reassignments,
    }
}

impl Offer for ControllerService {
    type Turn = ();

    fn versions(&self, key: ApiKey) -> Option<VersionRange> {
        SERVED.get(&key).copied()
    }

    async fn serve(&self, request: Request<'_>, (): &mut ()) -> Result<Outcome, DecodeError> {
        let Request { connection, header, sender, key, body, .. } = request;
        let access = self.0.access(connection, key);
        let precedes_metadata = access.as_ref().is_some_and(Access::lacks_metadata);
        let is_for_active = matches!(sender, Sender::Node(_)) && key != ApiKey::Consensus;
        let is_node = access.as_ref().is_none_or(|access| access.cluster_includes(Operation::ClusterAction));
        let requester = match requester(connection, header, sender, is_node) {
            Ok(requester) => requester,
            Err(error) => return Ok(malformed_header(&error)),
        };
        let is_direct = matches!(requester, Requester::Client { is_forwarded: false, .. });
        let access = match &requester {
            Requester::Client { is_forwarded: false, .. } => access,
            Requester::Client { client, is_forwarded: true } => {
                self.0.guard.clone().map(|guard| Access::at_controller(guard, self.0.controller.image(), client, key))
            }
            Requester::Node | Requester::ThisProcess => None,
        };
        let meter = is_direct.then(|| self.0.ledgers.meter(&self.0.controller.image(), connection, header));
        let timing = meter.clone().filter(Meter::is_timed);
        let RequestHeader { api_version: version, correlation_id, .. } = *header;
        let call = Call {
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
        let stage_one = Box::pin(dispatch(call));
        match timing {
            Some(meter) => meter.time_request(stage_one).await,
            None => stage_one.await,
        }
    }

    fn end_turn(&self, (): ()) {}

    /// Requests reach the controller's mailbox in stage one, and so in order; their answers need not wait for each other.
    fn overlaps(&self, _api_key: i16) -> bool {
        true
    }
}

/// On whose behalf a request is made. A header that names a node is believed only if the connection's principal may act as one; the
/// listener does not matter, or a cluster could not change its listeners one node at a time.
fn requester(
    connection: &Connection,
    header: &RequestHeader,
    sender: Sender,
    acts_as_node: bool,
) -> Result<Requester, InvalidIdentity> {
    Ok(match sender {
        Sender::Node(None) if acts_as_node => Requester::Node,
        Sender::Node(Some(client)) if acts_as_node => {
            Requester::Client { client: client.try_into()?, is_forwarded: true }
        }
        Sender::Client | Sender::Node(_) => {
            Requester::Client { client: client_identity(connection, header), is_forwarded: false }
        }
    })
}

impl Call<'_> {
    /// Returns the function that counts, throttles and encodes the response.
    fn encoder<R: Message>(&self) -> impl FnOnce(Answered<R>) -> Response + use<R> {
        let Self { key, version, correlation_id, .. } = *self;
        let (errors, meter) = (Arc::clone(&self.state.request_errors), self.meter.clone());
        move |(mut response, responder)| {
            errors.count_all(key, &response);
            let delay = meter.map(|meter| meter.throttle(&mut response)).unwrap_or_default();
            let mut writer = Response::writer();
            encode_response_header_of(&mut writer, key, version, correlation_id, &responder);
            response.encode(&mut writer, version);
            Response::from_writer(writer).with_throttle(delay)
        }
    }

    /// Decodes the request, and takes out what the requester may not do. The function that comes with it completes the response.
    fn admit<Q: Api>(&self) -> Result<Admission<Q>, DecodeError> {
        // Bytes left over are ignored, as Kafka does.
        let mut request = Q::decode(&mut Reader::new(&self.body), self.version)?;
        let screening = match &self.access {
            None => Screening::Allowed,
            Some(access) => request.screen(access, self.version),
        };
        Ok(match screening {
            Screening::Allowed => Ok((request, Box::new(|_: &mut Q::Response| {}))),
            Screening::Partly(complete) => Ok((request, complete)),
            // The ACLs of another controller than the active one may be out of date, too.
            Screening::Refused(response) if self.is_for_active => Err(self.answer_as_controller(response)),
            Screening::Refused(response) => Err(self.answer_now(response)),
        })
    }

    fn is_forwarded(&self) -> bool {
        matches!(self.requester, Requester::Client { is_forwarded: true, .. })
    }

    fn answer_now<R: Message>(&self, response: R) -> Outcome {
        Outcome::Now(self.encoder()((response, PLAIN)))
    }

    /// Answers a request that only the active controller can answer fully, which another controller says.
    fn answer_as_controller<R: Message>(&self, response: R) -> Outcome {
        let controller = &self.state.controller;
        let responder =
            if controller.is_active() { PLAIN } else { self.state.inactive(self.connection.listener_name()) };
        Outcome::Now(self.encoder()((response, responder)))
    }

    /// Answers with what `response` resolves to. It is polled once before the connection's next request is taken.
    async fn answer<R: Message + Send + 'static>(&self, response: BoxFuture<'static, Answered<R>>) -> Outcome {
        let encode = self.encoder();
        let mut response = response;
        match futures_util::poll!(&mut response) {
            std::task::Poll::Ready(response) => Outcome::Now(encode(response)),
            std::task::Poll::Pending => Outcome::Later(Box::pin(async move { encode(response.await) })),
        }
    }
}

async fn decide<Q: Forwarded>(mut call: Call<'_>) -> Result<Outcome, DecodeError> {
    // Every client is checked as part of the decision. Before that, only those are kept away that no broker has checked.
    if call.is_forwarded() {
        call.access = None;
    }
    match call.admit::<Q>()? {
        Ok((request, complete)) => decide_request(call, request, complete).await,
        Err(refusal) => Ok(refusal),
    }
}

async fn decide_request<Q: Forwarded>(
    call: Call<'_>,
    request: Q,
    complete: Completion<Q::Response>,
) -> Result<Outcome, DecodeError> {
    let version = call.version;
    let request = request.in_newest_form(version);
    let refusal = request.refusal();
    let (state, requester) = (Arc::clone(call.state), call.requester.clone());
    let listener = call.connection.listener_name().to_owned();
    // The client's broker waits until it has the change itself.
    let awaits_change = call.is_forwarded();
    let response = async move {
        let controller = &state.controller;
        let answer = controller.decide_here(request, requester, if_authorized(state.guard.clone())).await;
        let metadata_offset = awaits_change.then(|| controller.image().metadata_offset());
        let responder =
            state.redirection(&listener, answer.as_ref().err()).unwrap_or(Responder::Competent { metadata_offset });
        let mut response = Q::in_form_of(answer.unwrap_or_else(|error| refusal(&error)), version);
        complete(&mut response);
        (response, responder)
    };
    Ok(call.answer(Box::pin(response)).await)
}

async fn register(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let (mut request, complete) = match call.admit::<BrokerRegistrationRequest>()? {
        Ok(admitted) => admitted,
        Err(refusal) => return Ok(refusal),
    };
    // A listener without a host: the others reach the broker at the address from which it has reached this controller.
    for listener in request.listeners.iter_mut().filter(|listener| listener.host.is_empty()) {
        listener.host = call.connection.peer_address().ip().to_string();
    }
    call.state.lost_brokers.on_registration(&request).await;
    decide_request(call, request, complete).await
}

async fn describe_apis(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let image = call.state.controller.image();
    // Messages of our own are between our own nodes.
    let is_ours = |key: ApiKey| matches!(key, ApiKey::FollowMetadata | ApiKey::Consensus);
    let mut apis = SERVED.clone();
    apis.retain(|key, _| !is_ours(*key));
    // The entrance serves these.
    if call.state.config.protocol_of(call.connection.listener_name()).has_sasl() {
        apis.insert(ApiKey::SaslHandshake, SaslHandshakeRequest::VERSIONS);
        apis.insert(ApiKey::SaslAuthenticate, SaslAuthenticateRequest::VERSIONS);
    }
    let response = api_versions::describe(apis.into_iter(), &image, &call.state.config, call.version);
    Ok(call.answer_now(response))
}

async fn heartbeat(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<BrokerHeartbeatRequest>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    let (broker, epoch) = (BrokerId(request.broker_id), BrokerEpoch(request.broker_epoch));
    let answer = call.state.controller.ask_here(request, call.requester.clone()).await;
    if answer.as_ref().is_ok_and(|answer| answer.error_code == ErrorCode::None.code() && !answer.is_fenced) {
        call.state.lost_brokers.on_heartbeat(call.connection, broker, epoch);
    }
    let responder = call.state.redirection(call.connection.listener_name(), answer.as_ref().err()).unwrap_or(PLAIN);
    let response = answer
        .unwrap_or_else(|error| BrokerHeartbeatResponse { error_code: as_refusal(&error).0, ..Default::default() });
    Ok(Outcome::Now(call.encoder()((response, responder))))
}

async fn follow_metadata(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<FollowMetadataRequest>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    if request.controller_id == call.state.config.node_id.0 {
        // Its own answer must not convince a controller that there is no metadata.
        let error_code = ErrorCode::InvalidRequest.code();
        return Ok(call.answer_now(FollowMetadataResponse { error_code, ..Default::default() }));
    }
    if request.controller_id < 0 && !call.state.controller.is_active() {
        return Ok(call.answer_as_controller(FollowMetadataResponse::default()));
    }
    // Metadata that has arrived since may have ACLs that deny this request. The feed only tells another cluster of its mistake.
    if call.precedes_metadata && request.cluster_id == call.state.cluster_id {
        // A broker tries again after a pause.
        let responder = if request.controller_id < 0 { Responder::Inactive(None) } else { PLAIN };
        return Ok(Outcome::Now(call.encoder()((FollowMetadataResponse::default(), responder))));
    }
    let feed = call.state.feed.clone();
    Ok(call.answer(Box::pin(async move { (feed.follow(request).await, PLAIN) })).await)
}

async fn exchange(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<ConsensusRequest>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    if ReplicaService::is_for_leader(&request) && !call.state.controller.is_active() {
        return Ok(call.answer_as_controller(ConsensusResponse::default()));
    }
    let replica = call.state.replica.clone();
    let peer = call.connection.peer_address().ip();
    Ok(call.answer(Box::pin(async move { (replica.answer(request, peer).await, PLAIN) })).await)
}

async fn change_voters<Q: VoterRequest + Api>(call: Call<'_>) -> Result<Outcome, DecodeError> {
    let request = match call.admit::<Q>()? {
        Ok((request, _)) => request,
        Err(refusal) => return Ok(refusal),
    };
    let controller = call.state.controller.clone();
    if !controller.is_active() {
        return Ok(call.answer_as_controller(Q::response(ErrorCode::NotLeaderOrFollower.code(), None)));
    }
    let client = match call.requester.clone() {
        Requester::Client { client, .. } => Some(client),
        Requester::Node | Requester::ThisProcess => None,
    };
    let response = async move { (controller_change::change_voters(&controller, request, client).await, PLAIN) };
    Ok(call.answer(Box::pin(response)).await)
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

impl Forwarded for AlterConfigsRequest {
    fn refusal(&self) -> Refusal<AlterConfigsResponse> {
        let resources: Vec<_> = self.resources.iter().map(|it| (it.resource_type, it.resource_name.clone())).collect();
        Box::new(move |error| {
            let (error_code, error_message) = as_refusal(error);
            let result = |(resource_type, resource_name)| alter_configs_response::AlterConfigsResourceResponse {
                error_code,
                error_message: error_message.clone(),
                resource_type,
                resource_name,
            };
            AlterConfigsResponse { responses: resources.into_iter().map(result).collect(), ..Default::default() }
        })
    }
}

impl Forwarded for IncrementalAlterConfigsRequest {
    fn refusal(&self) -> Refusal<IncrementalAlterConfigsResponse> {
        let resources: Vec<_> = self.resources.iter().map(|it| (it.resource_type, it.resource_name.clone())).collect();
        Box::new(move |error| {
            let (error_code, error_message) = as_refusal(error);
            let result =
                |(resource_type, resource_name)| incremental_alter_configs_response::AlterConfigsResourceResponse {
                    error_code,
                    error_message: error_message.clone(),
                    resource_type,
                    resource_name,
                };
            let responses = resources.into_iter().map(result).collect();
            IncrementalAlterConfigsResponse { responses, ..Default::default() }
        })
    }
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
        let header = RequestHeader { api_key: 0, api_version: 0, correlation_id: 0, client_id: client_id.clone() };
        let requester = |sender| requester(&connection, &header, sender, true);

        assert_eq!(requester(Sender::Node(None)), Ok(Requester::Node));
        let client = ClientIdentity {
            principal: Principal::anonymous(),
            address: address.ip(),
            client_id,
            knows_quota_errors: true,
        };
        assert_eq!(requester(Sender::Client), Ok(Requester::Client { client: client.clone(), is_forwarded: false }));
        let other = ClientIdentity { principal: Principal::new("Team", "a"), ..client };
        let forwarded = ForwardedClient::from(&other);
        assert_eq!(
            requester(Sender::Node(Some(forwarded.clone()))),
            Ok(Requester::Client { client: other, is_forwarded: true })
        );
        let nowhere = ForwardedClient { address: String::new(), ..forwarded };
        assert!(requester(Sender::Node(Some(nowhere))).is_err());
    }
}

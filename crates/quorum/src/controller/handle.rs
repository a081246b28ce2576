//! Access to the controller, in this process or another one.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_controller::{Controller, Requester};
use dohle_metadata::founding::FoundingState;
use dohle_metadata::{Image, features};
use dohle_model::{BrokerEpoch, BrokerId, ProducerId};
use dohle_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use dohle_protocol::messages::{
    AllocateProducerIdsRequest, DescribeQuorumRequest, DescribeQuorumResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Request, VersionRange, Writer};
use dohle_security::ClientIdentity;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::consensus::quorum_state::{Metrics, QuorumState, ReplicaStatus};
use crate::consensus::replica::Endpoints;
use crate::consensus::voter_changes::{VoterChanges, VoterRequest};
use crate::controller::operation::{
    ControllerRequest, Decide, EntryOutcome, Operation, Reply as OperationReply, ResponseTimeout,
};
use crate::error::QuorumError;
use crate::following::subscription::{MetadataProvenance, OwnFounding, Publications};
use crate::kraft::observer::KafkaQuorumView;
use crate::kraft::observer::messages::{self, Position, Reply};

/// The name of the quorum's topic in Kafka's protocol. It has one partition.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// The time until this process asks again while the active controller changes.
const ELECTION_DELAY: Duration = Duration::from_millis(5);

/// A controller answers a broker's requests for metadata several times within this time, even without news.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The time until a postponed request is decided again.
const POSTPONED_DELAY: Duration = Duration::from_millis(50);

/// The time until the high watermark is asked for again while Apache Kafka's leader changes.
const KAFKA_ELECTION_DELAY: Duration = Duration::from_millis(50);

/// The request for the state of the metadata quorum.
#[must_use]
pub fn describe_quorum_request() -> DescribeQuorumRequest {
    let partitions = vec![PartitionData { partition_index: 0 }];
    DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: CLUSTER_METADATA.to_owned(),
            partitions,
        }],
    }
}

/// Writes a request in a version.
type Encoder = dyn Fn(&mut Writer, i16) + Send + Sync;

/// A request to the controller, which is encoded once the link knows the versions of the peer.
#[derive(Clone)]
pub struct ControllerCall {
    /// The API.
    pub api_key: ApiKey,
    /// The versions in which the request may be sent.
    pub versions: VersionRange,
    /// The client whose request this is. `None` if the node asks for itself.
    pub client: Option<ClientIdentity>,
    encode: Arc<Encoder>,
}

impl ControllerCall {
    /// Creates the call of this node, or one on behalf of a client.
    #[must_use]
    pub fn new<Q: Request>(request: Q, client: Option<ClientIdentity>) -> Self {
        // An older version could drop a part of what the client has asked for. Only flexible headers can name a node.
        let min = if client.is_some() {
            Q::MAX_VERSION
        } else {
            Q::KEY.flexible_from().unwrap_or(0).max(Q::MIN_VERSION)
        };

        let encode = Arc::new(move |writer: &mut Writer, version| request.encode(writer, version));
        Self {
            api_key: Q::KEY,
            versions: VersionRange::new(min, Q::MAX_VERSION),
            client,
            encode,
        }
    }

    /// The request without its header, in one of its versions.
    #[must_use]
    pub fn body(&self, version: i16) -> Bytes {
        let mut writer = Writer::new();
        (self.encode)(&mut writer, version);
        writer.into_bytes()
    }
}

impl Debug for ControllerCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControllerCall")
            .field("api_key", &self.api_key)
            .finish_non_exhaustive()
    }
}

/// The controller's encoded response.
#[derive(Clone, Debug)]
pub struct ControllerResponse {
    /// The response without its header.
    pub body: Bytes,
    /// The version of the body.
    pub version: i16,
    /// The offset in the metadata that includes everything that the response reveals or promises. `None` if the
    /// controller's release does not report it.
    pub metadata_offset: Option<i64>,
    /// Whether an earlier attempt got no answer, and may have been carried out.
    pub is_repeated: bool,
}

/// Which program a controller is. A controller whose response to ApiVersions lists Fetch is Apache Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControllerKind {
    /// One of Dohle's.
    Dohle,
    /// One of Apache Kafka's, which must never be sent one of Dohle's own APIs.
    Kafka,
}

/// One question in the two forms that the two kinds of controller understand.
#[derive(Clone, Debug)]
pub struct EitherCall {
    /// The form for Dohle's controllers. Its API also decides which connection is used.
    pub dohle: ControllerCall,
    /// The form for Apache Kafka's controllers: Fetch or FetchSnapshot.
    pub kafka: ControllerCall,
    /// With which of the controllers the search begins, unless the active one is known. Any number is valid.
    pub turn: usize,
}

/// The response to an [`EitherCall`].
#[derive(Clone, Debug)]
pub enum EitherResponse {
    /// The response of Dohle's active controller.
    Dohle(ControllerResponse),
    /// The response of a controller of Apache Kafka, which may not be the active one.
    Kafka {
        /// The controller's host and port.
        address: (String, u16),
        /// The controller's response.
        response: ControllerResponse,
    },
}

/// Sends requests to a controller in another process.
pub trait ControllerLink: Send + Sync + Debug {
    /// Sends a request to the active controller, and returns its response.
    ///
    /// # Errors
    /// After [`QuorumError::TimedOut`], [`QuorumError::OutcomeUnknown`] and [`QuorumError::Unreachable`], the request
    /// may have been carried out.
    fn send(
        &self,
        call: ControllerCall,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, QuorumError>>;

    /// Like [`send`](Self::send), but returns the first response of a controller of Apache Kafka as it is. The caller
    /// then reports what it says with [`on_kafka_response`](Self::on_kafka_response).
    ///
    /// # Errors
    /// See [`send`](Self::send).
    fn send_either(
        &self,
        call: EitherCall,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<EitherResponse, QuorumError>> {
        Box::pin(async move {
            self.send(call.dohle, deadline)
                .await
                .map(EitherResponse::Dohle)
        })
    }

    /// Reports where Apache Kafka's leader is, according to the controller at `asked`. `leader` is `asked` if that one
    /// has answered as the leader, and `None` if it does not lead and knows no other that does.
    fn on_kafka_response(&self, _asked: &(String, u16), _leader: Option<(String, u16)>) {}

    /// Reports that the controller which has answered as the active one belongs to another cluster. Those of earlier
    /// releases do not report their cluster when a connection opens.
    fn on_other_cluster(&self) {}

    /// Adds the hosts and ports of other voters to the places where the active controller is looked for. They replace
    /// those of the last call.
    fn set_voters(&self, _addresses: Vec<(String, u16)>) {}

    /// Tells the link, once, where it finds the founding of this node's metadata. It sends nothing to controllers of
    /// another one.
    fn set_founding(&self, _own: OwnFounding) {}

    /// Names the host and port of the leader that this node's replica is, or has just heard from. Repeated while that
    /// holds.
    fn set_leader(&self, _address: (String, u16)) {}

    /// The level of `kraft.version` that Dohle's active controller has named when the last connection to it was opened.
    /// `None` until one has answered.
    fn kraft_version(&self) -> Option<i16> {
        None
    }
}

/// The controller's decision about a request.
#[derive(Clone, Debug)]
pub struct CommittedResponse<R> {
    /// The response.
    pub response: R,
    /// The offset in the metadata that includes the decision. `None` if the controller's release does not report it.
    pub metadata_offset: Option<i64>,
}

/// Sends a node's own message through a link and decodes the response.
pub(crate) async fn send<Q: Request>(
    link: &dyn ControllerLink,
    request: &Q,
    deadline: Instant,
) -> Result<Q::Response, QuorumError> {
    send_for(None, link, request, deadline)
        .await
        .map(|decided| decided.response)
}

/// Like [`send`], but on behalf of a client, if there is one.
async fn send_for<Q: Request>(
    client: Option<ClientIdentity>,
    link: &dyn ControllerLink,
    request: &Q,
    deadline: Instant,
) -> Result<CommittedResponse<Q::Response>, QuorumError> {
    let call = ControllerCall::new(request.clone(), client);
    let is_for_client = call.client.is_some();
    let ControllerResponse {
        body,
        version,
        metadata_offset,
        is_repeated,
    } = link.send(call, deadline).await?;

    let malformed = |error| {
        QuorumError::Unreachable(format!("malformed response from the controller: {error}"))
    };
    let response = Q::Response::decode(&mut Reader::new(&body), version).map_err(malformed)?;

    if is_repeated && is_for_client {
        // An error such as TOPIC_ALREADY_EXISTS may only show that the first attempt has succeeded.
        let mut has_error = false;
        response.visit_errors(&mut |code| has_error |= code != ErrorCode::None.code());

        if has_error {
            return Err(QuorumError::OutcomeUnknown);
        }
    }

    Ok(CommittedResponse {
        response,
        metadata_offset,
    })
}

/// The offset of the last committed entry, according to a response to DescribeQuorum.
fn last_committed(response: &ControllerResponse) -> Result<i64, QuorumError> {
    let response =
        DescribeQuorumResponse::decode(&mut Reader::new(&response.body), response.version)
            .map_err(|error| {
                QuorumError::Unreachable(format!("malformed response from the controller: {error}"))
            })?;
    let partition = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let partition = partition.filter(|partition| partition.error_code == ErrorCode::None.code());

    Ok(partition
        .ok_or(QuorumError::NotController { leader: None })?
        .high_watermark
        - 1)
}

/// Where the controller is.
#[derive(Clone, Debug)]
enum ControllerLocation {
    /// A replica of the quorum is in this process. The link leads to the active controller while that is another one.
    Local {
        mailbox: mpsc::Sender<Operation>,
        metrics: Metrics,
        changes: Arc<VoterChanges>,
        link: Arc<dyn ControllerLink>,
    },
    Remote(Arc<dyn ControllerLink>),
}

/// A handle to the controller. Each call returns once its changes are committed. Errors that Kafka's protocol can
/// express are in the responses.
#[derive(Clone, Debug)]
pub struct ControllerHandle {
    location: ControllerLocation,
    publications: Arc<Publications>,
    /// The means to ask Apache Kafka's controllers. `None` in a process with a replica of the quorum.
    kafka: Option<KafkaSide>,
    /// When the active controller has last answered a request for metadata, in a process without a replica.
    last_followed: Arc<Mutex<Option<Instant>>>,
    request_timeout: Duration,
    heartbeat_timeout: Duration,
}

/// What a broker needs to ask Apache Kafka's controllers.
#[derive(Clone, Debug)]
pub(crate) struct KafkaSide {
    pub(crate) cluster_id: Arc<str>,
    /// The quorum of Apache Kafka. `None` while the broker follows Dohle's controllers, or none yet.
    pub(crate) quorum: watch::Receiver<Option<KafkaQuorumView>>,
}

fn milliseconds(value: i32) -> Duration {
    Duration::from_millis(u64::try_from(value).unwrap_or(0))
}

impl ControllerHandle {
    pub(crate) fn local(
        mailbox: mpsc::Sender<Operation>,
        changes: VoterChanges,
        link: Arc<dyn ControllerLink>,
        publications: Arc<Publications>,
        config: &ServerConfig,
    ) -> Self {
        let metrics = changes.metrics.clone();
        Self::new(
            ControllerLocation::Local {
                mailbox,
                metrics,
                changes: Arc::new(changes),
                link,
            },
            publications,
            config,
        )
    }

    pub(crate) fn remote(
        link: Arc<dyn ControllerLink>,
        publications: Arc<Publications>,
        kafka: KafkaSide,
        last_followed: Arc<Mutex<Option<Instant>>>,
        config: &ServerConfig,
    ) -> Self {
        Self {
            kafka: Some(kafka),
            last_followed,
            ..Self::new(ControllerLocation::Remote(link), publications, config)
        }
    }

    fn new(
        location: ControllerLocation,
        publications: Arc<Publications>,
        config: &ServerConfig,
    ) -> Self {
        Self {
            location,
            publications,
            kafka: None,
            last_followed: Arc::default(),
            request_timeout: milliseconds(config.request_timeout_ms),
            // A short interval leaves no time for a distance. Half a session leaves time to ask another controller.
            heartbeat_timeout: milliseconds(
                config
                    .controller_quorum_request_timeout_ms
                    .min(config.broker_session_timeout_ms / 2)
                    .max(config.broker_heartbeat_interval_ms),
            ),
        }
    }

    /// The committed metadata that has been applied in this process.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.publications.image()
    }

    /// What this node has of a founding of the quorum.
    #[must_use]
    pub fn founding(&self) -> FoundingState {
        self.publications.founding()
    }

    /// Whether this node is a controller that knows of its cluster even without metadata: from its partitions, from
    /// metadata that was set aside, or from another controller.
    #[must_use]
    pub fn knows_cluster(&self) -> bool {
        matches!(&self.location, ControllerLocation::Local { metrics, .. } if metrics.foundings.knows_cluster())
    }

    /// Whether this node is the active controller, or gets its metadata from it.
    #[must_use]
    pub fn has_controller(&self) -> bool {
        self.has_live_leader()
            || self
                .last_followed
                .lock()
                .is_some_and(|at| at.elapsed() < SILENCE_MAX)
    }

    /// Like [`has_controller`](Self::has_controller), but `false` while this node's replica is catching up.
    #[must_use]
    pub fn has_current_metadata(&self) -> bool {
        let is_replica = matches!(self.location, ControllerLocation::Local { .. });
        let is_behind = is_replica && !self.is_active() && !self.has_caught_up();

        self.has_controller() && !is_behind
    }

    /// The kind of the controllers whose metadata this process has followed last. Dohle's until one has answered.
    #[must_use]
    pub fn kind(&self) -> ControllerKind {
        if self.kafka_quorum().is_some() {
            ControllerKind::Kafka
        } else {
            ControllerKind::Dohle
        }
    }

    /// Apache Kafka's quorum, if this broker follows one.
    #[must_use]
    pub fn kafka_quorum(&self) -> Option<KafkaQuorumView> {
        *self.kafka.as_ref()?.quorum.borrow()
    }

    /// The level of `kraft.version` according to the controllers, if none is in this process. The settings of a broker
    /// do not show whether the quorum is dynamic, and the metadata only shows it if a static quorum of Dohle has
    /// become dynamic.
    #[must_use]
    pub fn remote_kraft_version(&self) -> Option<i16> {
        let ControllerLocation::Remote(link) = &self.location else {
            return None;
        };

        match self.kafka_quorum() {
            Some(quorum) => Some(quorum.kraft_version),
            None => self
                .image()
                .feature_level(features::KRAFT_VERSION)
                .or_else(|| link.kraft_version()),
        }
    }

    /// Sends a request of this node to the controller, and returns the response.
    ///
    /// # Errors
    /// [`QuorumError::NotController`] if another node leads, [`QuorumError::TimedOut`] if the response does not arrive
    /// in time, [`QuorumError::Unreachable`] if the controller's process cannot be reached, and
    /// [`QuorumError::Stopped`] once the quorum has stopped.
    pub async fn ask<Q: ControllerRequest>(&self, request: Q) -> Result<Q::Response, QuorumError> {
        self.ask_active(request, Requester::ThisProcess, Q::decide)
            .await
            .map(|decided| decided.response)
    }

    /// Forwards the request of a client of this broker, which has checked it, to the controller. `decide` is used only
    /// if that is in this process.
    ///
    /// # Errors
    /// Those of [`ask`](Self::ask), and [`QuorumError::OutcomeUnknown`].
    pub async fn forward<Q: ControllerRequest>(
        &self,
        request: Q,
        client: ClientIdentity,
        decide: impl Decide<Q>,
    ) -> Result<CommittedResponse<Q::Response>, QuorumError> {
        self.ask_active(
            request,
            Requester::Client {
                client,
                is_forwarded: true,
            },
            decide,
        )
        .await
    }

    /// Has this process decide a request that was sent to its controller, which may be another node's or a client's.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    pub async fn ask_here<Q: ControllerRequest>(
        &self,
        request: Q,
        requester: Requester,
    ) -> Result<Q::Response, QuorumError> {
        self.decide_here(request, requester, Q::decide).await
    }

    /// Like [`ask_here`](Self::ask_here), with another function than the request's own.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    pub async fn decide_here<Q: ControllerRequest>(
        &self,
        request: Q,
        requester: Requester,
        decide: impl Decide<Q>,
    ) -> Result<Q::Response, QuorumError> {
        let deadline = Instant::now() + self.time_for(&request);

        match &self.location {
            ControllerLocation::Local { mailbox, .. } => {
                submit(mailbox, request, requester, decide, deadline).await
            }
            ControllerLocation::Remote(_) => Err(QuorumError::NotController { leader: None }),
        }
    }

    /// Asks the active controller, wherever it is.
    async fn ask_active<Q: ControllerRequest>(
        &self,
        request: Q,
        requester: Requester,
        decide: impl Decide<Q>,
    ) -> Result<CommittedResponse<Q::Response>, QuorumError> {
        let deadline = Instant::now() + self.time_for(&request);
        loop {
            let answer = match (&self.location, self.link()) {
                (_, Some(link)) | (ControllerLocation::Remote(link), None) => {
                    let client = match requester {
                        Requester::Client { client, .. } => Some(client),
                        Requester::ThisProcess | Requester::Node => None,
                    };
                    return send_for(client, &**link, &request, deadline).await;
                }
                (ControllerLocation::Local { mailbox, .. }, None) => {
                    submit(
                        mailbox,
                        request.clone(),
                        requester.clone(),
                        decide.clone(),
                        deadline,
                    )
                    .await
                }
            };

            // This replica has just been elected or replaced. Another process would look for the active controller,
            // too.
            let is_changing = matches!(answer, Err(QuorumError::NotController { .. }));
            if !is_changing || Instant::now() + ELECTION_DELAY >= deadline {
                // Changes are applied to the image before they are answered.
                let metadata_offset = Some(self.image().metadata_offset());
                return answer.map(|response| CommittedResponse {
                    response,
                    metadata_offset,
                });
            }

            sleep(ELECTION_DELAY).await;
        }
    }

    /// How long [`ask`](Self::ask) waits for an answer to `request`.
    pub fn time_for<Q: ControllerRequest>(&self, request: &Q) -> Duration {
        match request.response_timeout() {
            ResponseTimeout::Milliseconds(value) => milliseconds(value),
            ResponseTimeout::RequestTimeout => self.request_timeout,
            ResponseTimeout::Heartbeat => self.heartbeat_timeout,
        }
    }

    /// Allocates a new block of producer ids for a registered broker. Returns the first id and the number of ids.
    ///
    /// # Errors
    /// See [`ask`](Self::ask); [`QuorumError::Refused`] if the broker is not registered.
    pub async fn allocate_producer_ids(
        &self,
        broker: BrokerId,
    ) -> Result<(ProducerId, i32), QuorumError> {
        let registered = self.image().broker(broker).map(|broker| broker.epoch);
        let broker_epoch = registered
            .ok_or(QuorumError::Refused(ErrorCode::BrokerIdNotRegistered))?
            .0;
        let response = self
            .ask(AllocateProducerIdsRequest {
                broker_id: broker.0,
                broker_epoch,
            })
            .await?;

        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => Ok((
                ProducerId(response.producer_id_start),
                response.producer_id_len,
            )),
            error => Err(QuorumError::Refused(
                error.unwrap_or(ErrorCode::UnknownServerError),
            )),
        }
    }

    /// The offset of the last committed entry. It covers all changes that were answered before this call.
    ///
    /// # Errors
    /// See [`ControllerLink::send`], if the controller is in another process.
    pub async fn committed_offset(&self) -> Result<i64, QuorumError> {
        // Changes are applied to the image before they are answered.
        let Some(link) = self.link() else {
            return Ok(self.image().metadata_offset());
        };

        let deadline = Instant::now() + self.request_timeout;
        let question = ControllerCall::new(describe_quorum_request(), None);
        let Some(kafka) = &self.kafka else {
            return last_committed(&link.send(question, deadline).await?);
        };

        let mut turn = 0;
        loop {
            // Kafka's leader may have answered a change before the follower has noticed that it leads. Unlike
            // DescribeQuorum, a Fetch needs no right that a broker may lack.
            let (_, point) = self.image_with_point();
            let own_epoch = i32::try_from(point.epoch.max(0)).unwrap_or(0);
            let leader_epoch = self
                .kafka_quorum()
                .map_or(own_epoch, |quorum| quorum.leader_epoch);

            // For an offset within its log, the leader would send all records from there, once more for each waiting
            // client.
            let past_the_end = Position {
                offset: i64::MAX,
                epoch: leader_epoch,
            };
            let probe = messages::probe(&kafka.cluster_id, leader_epoch, past_the_end);
            let call = EitherCall {
                dohle: question.clone(),
                kafka: probe,
                turn,
            };
            let reply = match link.send_either(call, deadline).await? {
                EitherResponse::Dohle(response) => return last_committed(&response),
                EitherResponse::Kafka { response, .. } => Reply::of_fetch(&response)
                    .map_err(|error| QuorumError::Unreachable(error.to_string()))?,
            };

            if reply.error == ErrorCode::None && reply.high_watermark > 0 {
                return Ok(reply.high_watermark - 1);
            }
            if reply.error == ErrorCode::ClusterAuthorizationFailed {
                return Err(QuorumError::Refused(reply.error));
            }

            // The follower finds the leader and its epoch.
            if Instant::now() + KAFKA_ELECTION_DELAY >= deadline {
                return Err(QuorumError::TimedOut);
            }

            sleep(KAFKA_ELECTION_DELAY).await;
            turn += 1;
        }
    }

    /// Forwards a client's question to the active controller. Returns `None` if the controller is in this process.
    ///
    /// # Errors
    /// See [`ControllerLink::send`].
    pub async fn relay<Q: Request>(
        &self,
        request: &Q,
        client: ClientIdentity,
    ) -> Option<Result<Q::Response, QuorumError>> {
        let link = self.link()?;
        let deadline = Instant::now() + self.request_timeout;
        let answer = send_for(Some(client), &**link, request, deadline).await;
        Some(answer.map(|decided| decided.response))
    }

    /// Fences a broker whose process is known to have ended, if it is still registered with `epoch`.
    pub async fn fence_lost_broker(&self, broker: BrokerId, epoch: BrokerEpoch) {
        if let ControllerLocation::Local { mailbox, .. } = &self.location {
            let fence = move |controller: &mut Controller, _| {
                if controller
                    .image()
                    .broker(broker)
                    .is_some_and(|registered| registered.epoch == epoch && !registered.fenced)
                {
                    controller.fence_lost_broker(broker);
                }
            };

            // Sending fails only if the controller has stopped.
            drop(mailbox.send(Operation::unanswered(fence)).await);
        }
    }

    /// Elects leaders for partitions without one, where an unclean election is allowed and possible.
    pub async fn elect_unclean_leaders(&self) {
        if let ControllerLocation::Local { mailbox, .. } = &self.location {
            // Sending fails only if the controller has stopped.
            drop(
                mailbox
                    .send(Operation::unanswered(|controller, _| {
                        controller.elect_unclean_leaders()
                    }))
                    .await,
            );
        }
    }

    /// Removes the delegation tokens that have expired, if this node is the active controller.
    pub async fn remove_expired_tokens(&self) {
        if let ControllerLocation::Local { mailbox, .. } = &self.location {
            // Sending fails only if the controller has stopped.
            drop(
                mailbox
                    .send(Operation::unanswered(|controller, _| {
                        controller.remove_expired_tokens()
                    }))
                    .await,
            );
        }
    }

    /// Reads state of the controller that is not in the metadata, with the controller's time. Waits for earlier
    /// requests. `None` if this node is not the active controller.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: fn(&Controller, Duration) -> T,
    ) -> Option<T> {
        let ControllerLocation::Local { mailbox, .. } = &self.location else {
            return None;
        };

        let (reply, answer) = oneshot::channel();
        mailbox
            .send(Operation::unanswered(move |controller, now| {
                drop(reply.send(read(controller, now)))
            }))
            .await
            .ok()?;

        answer.await.ok()
    }

    /// Lets the controller make a decision of its own, and waits until that is committed. Returns false if this node is
    /// not the active controller, or has ceased to be: the decision may have been committed nevertheless.
    pub async fn act(&self, decide: impl FnOnce(&mut Controller) + Send + 'static) -> bool {
        let ControllerLocation::Local { mailbox, .. } = &self.location else {
            return false;
        };

        let (reply, committed) = oneshot::channel();
        mailbox
            .send(Operation::confirmed(decide, reply))
            .await
            .is_ok()
            && committed.await.is_ok()
    }

    /// Adds or removes a voter of the quorum, for a client or for the node itself.
    ///
    /// # Errors
    /// See [`ControllerLink::send`], if the active controller is in another process.
    pub async fn change_voters<Q: VoterRequest>(
        &self,
        request: &Q,
        client: Option<ClientIdentity>,
    ) -> Result<Q::Response, QuorumError> {
        match (&self.location, self.link()) {
            (ControllerLocation::Local { changes, .. }, None) => Ok(changes.respond(request).await),
            (_, Some(link)) | (ControllerLocation::Remote(link), None) => {
                let deadline = Instant::now() + request.time_max().max(self.request_timeout);
                let answer = send_for(client, &**link, request, deadline).await;
                answer.map(|decided| decided.response)
            }
        }
    }

    /// The current state of the quorum.
    ///
    /// # Errors
    /// Returns [`QuorumError::NotController`] if another node leads the quorum: only the leader knows its state.
    pub fn quorum_state(&self) -> Result<QuorumState, QuorumError> {
        match &self.location {
            ControllerLocation::Local { metrics, .. } => {
                let image = self.image();
                let mut state = QuorumState::read(metrics, &image)?;
                let brokers = self.publications.observers.describe(&image, &state);
                state.observers.extend(brokers);
                Ok(state)
            }
            ControllerLocation::Remote(_) => Err(QuorumError::NotController { leader: None }),
        }
    }

    /// The link to the active controller, or `None` if it is in this process.
    #[must_use]
    pub fn link(&self) -> Option<&Arc<dyn ControllerLink>> {
        match &self.location {
            ControllerLocation::Local { metrics, .. } if metrics.leads() => None,
            ControllerLocation::Local { metrics, .. } if metrics.is_alone() => None,
            ControllerLocation::Local { link, .. } | ControllerLocation::Remote(link) => Some(link),
        }
    }

    /// Whether the active controller is in this process.
    #[must_use]
    pub fn is_active(&self) -> bool {
        matches!(&self.location, ControllerLocation::Local { metrics, .. } if metrics.leads())
    }

    /// The `node.id` of the active controller, if this process has a replica of the quorum that knows it.
    #[must_use]
    pub fn active_controller(&self) -> Option<i32> {
        match &self.location {
            ControllerLocation::Local { metrics, .. } => {
                Some(metrics.leader().0).filter(|leader| *leader >= 0)
            }
            ControllerLocation::Remote(_) => None,
        }
    }

    /// The state of this process's replica of the quorum, if it has one.
    #[must_use]
    pub fn replica_status(&self) -> Option<ReplicaStatus> {
        match &self.location {
            ControllerLocation::Local { metrics, .. } => Some(metrics.status()),
            ControllerLocation::Remote(_) => None,
        }
    }

    /// The addresses of the voters by `node.id`, if this process has a replica of the quorum. A voter that was added as
    /// the only one has no addresses.
    #[must_use]
    pub fn voters(&self) -> Vec<(i32, Endpoints)> {
        match &self.location {
            ControllerLocation::Local { metrics, .. } => metrics.voter_endpoints(),
            ControllerLocation::Remote(_) => Vec::new(),
        }
    }

    /// The committed image, and its place in the history of the metadata.
    #[must_use]
    pub fn image_with_point(&self) -> (Arc<Image>, MetadataProvenance) {
        self.publications.image_with_point()
    }

    /// Whether this node's replica is the leader, or in contact with it.
    #[must_use]
    pub fn has_live_leader(&self) -> bool {
        matches!(&self.location, ControllerLocation::Local { metrics, .. } if metrics.has_live_leader())
    }

    /// The host and port of the leader, if this node's replica is the leader or in contact with it.
    #[must_use]
    pub fn live_leader(&self) -> Option<(String, u16)> {
        match &self.location {
            ControllerLocation::Local { metrics, .. } => metrics.live_leader(),
            ControllerLocation::Remote(_) => None,
        }
    }

    /// Whether this node's replica is in contact with a leader, and has applied all that the leader has reported as
    /// committed.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        matches!(&self.location, ControllerLocation::Local { metrics, .. } if metrics.has_caught_up())
    }

    /// The host and port of the active controller, if it is known and on another node.
    #[must_use]
    pub fn other_controller(&self) -> Option<(String, u16)> {
        match &self.location {
            ControllerLocation::Local { metrics, .. } => metrics.other_leader(),
            ControllerLocation::Remote(_) => None,
        }
    }
}

/// Passes a request to the controller in this process.
async fn submit<Q: ControllerRequest>(
    mailbox: &mpsc::Sender<Operation>,
    request: Q,
    requester: Requester,
    decide: impl Decide<Q>,
    deadline: Instant,
) -> Result<Q::Response, QuorumError> {
    let is_for_client = matches!(requester, Requester::Client { .. });
    let asked = async {
        loop {
            let (reply, answer) = oneshot::channel();
            let operation = Operation::new(
                request.clone(),
                requester.clone(),
                decide.clone(),
                deadline,
                reply,
            );

            mailbox
                .send(operation)
                .await
                .map_err(|_| QuorumError::Stopped)?;

            let response = match answer.await {
                Ok(OperationReply::Final(answer)) => answer?,
                // A client that is told NOT_CONTROLLER asks again, and its change would be made twice.
                Ok(OperationReply::Unconfirmed(response, entry)) if is_for_client => {
                    match entry.await {
                        EntryOutcome::Committed => response,
                        EntryOutcome::Rejected => {
                            return Err(QuorumError::NotController { leader: None });
                        }
                        EntryOutcome::Unknown => return Err(QuorumError::OutcomeUnknown),
                    }
                }
                Err(_) if is_for_client => return Err(QuorumError::OutcomeUnknown),
                // The requests of nodes can be repeated, and must find the next controller quickly.
                Ok(OperationReply::Unconfirmed(..)) => {
                    return Err(QuorumError::NotController { leader: None });
                }
                Err(_) => return Err(QuorumError::Stopped),
            };

            // The response says what the request has waited for, which a timeout would not.
            if !Q::is_postponed(&response) || Instant::now() + 2 * POSTPONED_DELAY >= deadline {
                return Ok(response);
            }

            sleep(POSTPONED_DELAY).await;
        }
    };

    timeout_at(deadline, asked)
        .await
        .map_err(|_| QuorumError::TimedOut)?
}

//! Outbound connections, over which nodes and tools send requests: framing, negotiation of versions, login and
//! re-authentication.
//!
//! Many callers share a connection. Their requests are sent in the order in which they were made, and each caller
//! receives the response with its correlation id, or an error at its own deadline. A connection never reconnects: its
//! owner opens a new one, and chooses the address.
//!
//! If the owner gives up a connection while requests are unanswered, it is reset. Otherwise the system would go on
//! sending them for minutes, and a request could arrive after its own repetition on another connection.

mod session;
mod task;
mod versions;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::header::{ActiveController, ForwardedClient};
use dohle_protocol::messages::ApiVersionsResponse;
use dohle_protocol::{
    ApiKey, DecodeError, ErrorCode, Message, Reader, Request, VersionRange, Writer,
};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use self::session::Session;
pub use self::session::{Credentials, LoginError};
use self::task::{Queue, QueuedRequest};
pub use self::versions::{CLIENT_SOFTWARE_NAME, ExpectedNode};
use crate::byte_stream::ByteStream;

/// Why a request has no response. The peer may have executed it nevertheless.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The deadline passed.
    #[error("no response in time")]
    TimedOut,
    /// The connection ended before the response arrived. `InvalidData` means that the two sides do not agree on TLS,
    /// and `FileTooLarge` that a response has exceeded its [`ResponseLimits`].
    #[error("the connection ended: {0}")]
    Closed(Arc<io::Error>),
    /// The peer is not the active controller, and names the one that is, if it knows.
    #[error("the peer is not the active controller")]
    Redirected(ActiveController),
    /// The address leads to another node than the expected one (KIP-1242). Nothing was sent but the request for its
    /// versions.
    #[error("{}", .0.describe_mismatch())]
    Misrouted(ExpectedNode),
    /// The peer does not have the API, or no version of it that this side can send. Nothing was sent.
    #[error("{0}")]
    Unsupported(String),
    /// The login or a re-authentication has failed. The connection is of no further use.
    #[error(transparent)]
    Login(#[from] LoginError),
    /// The response cannot be decoded.
    #[error("malformed response: {0}")]
    Malformed(#[from] DecodeError),
}

/// The identity of the side that opens a connection, and the peer that it expects.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The name in the peer's logs and quotas.
    pub client_id: String,
    /// Whether requests are marked as those of a node, which may act on behalf of its clients. A controller of Apache
    /// Kafka gets the mark only with ApiVersions, before it is known as one.
    pub is_node: bool,
    /// The account, if the listener requires SASL.
    pub credentials: Option<Arc<dyn Credentials>>,
    /// The node that the address should lead to, if that is known.
    pub expected_node: Option<ExpectedNode>,
}

/// How much a peer that is not trusted may send. A response beyond that ends its connection before it is read.
#[derive(Clone, Debug)]
pub struct ResponseLimits {
    each_bytes: usize,
    /// One permit for each byte of the incomplete responses on all connections.
    arriving: Arc<Semaphore>,
}

impl ResponseLimits {
    /// Creates limits. `total_bytes` is for the incomplete responses on all connections that have a clone of them.
    #[must_use]
    pub fn new(each_bytes: usize, total_bytes: usize) -> Self {
        let arriving = Arc::new(Semaphore::new(total_bytes.min(Semaphore::MAX_PERMITS)));
        Self {
            each_bytes: each_bytes.min(total_bytes),
            arriving,
        }
    }
}

/// An encoded request.
#[derive(Clone, Debug)]
pub struct Call {
    /// The API.
    pub api_key: ApiKey,
    /// The version of the body.
    pub version: i16,
    /// The request without its header.
    pub body: Bytes,
    /// The client on whose behalf a node asks.
    pub client: Option<ForwardedClient>,
    /// Whether the peer responds. False for Produce with `acks=0`, whose result is empty and arrives once it is
    /// written.
    pub expects_response: bool,
}

impl Call {
    /// Encodes a request that the sender makes for itself.
    #[must_use]
    pub fn new<Q: Request>(request: &Q, version: i16) -> Self {
        let mut writer = Writer::new();
        request.encode(&mut writer, version);

        Self {
            api_key: Q::KEY,
            version,
            body: writer.into_bytes(),
            client: None,
            expects_response: true,
        }
    }
}

/// An encoded response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientResponse {
    /// The body.
    pub body: Bytes,
    /// The version of the body.
    pub version: i16,
    /// The metadata offset that includes everything that the response reveals or promises, if the sender reports it.
    pub metadata_offset: Option<i64>,
}

impl ClientResponse {
    /// Decodes the body. Trailing bytes are ignored, as in Kafka.
    ///
    /// # Errors
    /// If the body is not such a message.
    pub fn decode<R: Message>(&self) -> Result<R, DecodeError> {
        R::decode(&mut Reader::new(&self.body), self.version)
    }
}

/// A request that is on its way. Dropping it gives up the response, and the request too if it has not left the queue.
#[derive(Debug)]
pub struct PendingClientResponse {
    answer: oneshot::Receiver<Result<ClientResponse, CallError>>,
    queue: Queue,
    deadline: Instant,
}

impl PendingClientResponse {
    /// Moves the deadline of the request, for example by the time for which the peer has muted the connection.
    pub fn extend(&mut self, time: Duration) {
        self.deadline += time;
    }

    /// Waits for the response until the deadline of the request. May be cancelled and called again, but not after it
    /// has returned.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn wait(&mut self) -> Result<ClientResponse, CallError> {
        match timeout_at(self.deadline, &mut self.answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(CallError::Closed(self.queue.ended().await)),
            Err(_) => Err(CallError::TimedOut),
        }
    }
}

/// A connection to a broker or controller. Clones share it; it closes when the last one is dropped.
#[derive(Clone, Debug)]
pub struct Client {
    queue: Queue,
    /// Whether requests are marked as those of a node.
    is_node: bool,
    peer_address: SocketAddr,
    opened: Instant,
    /// Whether a certain node was expected, and the peer may not have checked that.
    is_unconfirmed: bool,
    versions: Arc<ApiVersionsResponse>,
    session: Option<Arc<Session>>,
}

impl Client {
    /// Asks the peer of a connected stream for its versions, and logs in. The connection's task runs on `runtime`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn open(
        stream: Box<dyn ByteStream>,
        options: ClientOptions,
        runtime: &Handle,
        deadline: Instant,
    ) -> Result<Self, CallError> {
        Self::open_with_limits(stream, options, None, runtime, deadline).await
    }

    /// Like [`open`](Self::open), with limits for the responses.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn open_with_limits(
        stream: Box<dyn ByteStream>,
        options: ClientOptions,
        limits: Option<ResponseLimits>,
        runtime: &Handle,
        deadline: Instant,
    ) -> Result<Self, CallError> {
        let ClientOptions {
            client_id,
            is_node,
            credentials,
            expected_node,
        } = options;
        let mut client = Self::start(stream, client_id, is_node, limits, runtime);

        let has_expectation = expected_node.is_some();
        client.versions = Arc::new(versions::negotiate(&client, expected_node, deadline).await?);
        client.is_unconfirmed =
            has_expectation && !versions::checks_expected_broker(&client.versions);
        client.is_node &= !client.is_kafkas_controller();

        if let Some(credentials) = credentials {
            client.session = Session::begin(&client, credentials, runtime, deadline).await?;
        }

        client.opened = Instant::now();
        Ok(client)
    }

    /// Creates a node's client that neither negotiates nor logs in, for callers that choose the versions themselves.
    #[must_use]
    pub fn new(stream: Box<dyn ByteStream>, client_id: &str, runtime: &Handle) -> Self {
        Self::start(stream, client_id.to_owned(), true, None, runtime)
    }

    fn start(
        stream: Box<dyn ByteStream>,
        client_id: String,
        is_node: bool,
        limits: Option<ResponseLimits>,
        runtime: &Handle,
    ) -> Self {
        let peer_address = stream.peer_address();
        let queue = task::spawn(stream, client_id, limits, runtime);
        Self {
            queue,
            is_node,
            peer_address,
            opened: Instant::now(),
            is_unconfirmed: false,
            versions: Arc::default(),
            session: None,
        }
    }

    /// The address of the peer.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// The number of bytes that have arrived. It distinguishes a slow response from a silent peer.
    #[must_use]
    pub fn received_bytes(&self) -> usize {
        self.queue.received_bytes()
    }

    /// The time since the end of the handshakes.
    pub(crate) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    /// Whether the peer has not confirmed that it is the expected broker, and answers as another one would. Report that
    /// to [`Connector::on_refusal`](crate::Connector::on_refusal).
    #[must_use]
    pub fn may_be_another_broker(&self, response: &impl Message) -> bool {
        const ELSEWHERE: [ErrorCode; 4] = [
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::NotCoordinator,
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::UnknownTopicId,
        ];

        let mut is_elsewhere = false;
        if self.is_unconfirmed {
            response.visit_errors(&mut |code| {
                is_elsewhere |= ELSEWHERE.iter().any(|error| error.code() == code)
            });
        }

        is_elsewhere
    }

    /// The peer's response to ApiVersions, ordered by key.
    #[must_use]
    pub fn versions(&self) -> &ApiVersionsResponse {
        &self.versions
    }

    /// Whether the peer is a controller of Apache Kafka, and not one of Dohle or a broker.
    #[must_use]
    pub fn is_kafkas_controller(&self) -> bool {
        versions::is_kafkas_controller(&self.versions)
    }

    /// The highest of the `own` versions of an API that the peer supports.
    ///
    /// # Errors
    /// [`CallError::Unsupported`] if there is none.
    pub fn common_version(&self, api_key: ApiKey, own: VersionRange) -> Result<i16, CallError> {
        versions::highest_common(&self.versions, api_key, own)
    }

    /// The highest version of a request that both sides support.
    ///
    /// # Errors
    /// [`CallError::Unsupported`] if there is none.
    pub fn version_of<Q: Request>(&self) -> Result<i16, CallError> {
        self.common_version(Q::KEY, VersionRange::new(Q::MIN_VERSION, Q::MAX_VERSION))
    }

    /// Whether the connection is known to have ended, or has lost its session.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.queue.has_ended()
            || self
                .session
                .as_ref()
                .is_some_and(|session| session.has_failed())
    }

    /// Resolves with the reason once the connection has ended.
    pub async fn ended(&self) -> Arc<io::Error> {
        self.queue.ended().await
    }

    /// Whether two clients share a connection.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.queue.is_same(&other.queue)
    }

    /// Sends a request in the highest common version, and waits for its response until `deadline`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn request<Q: Request>(
        &self,
        request: &Q,
        deadline: Instant,
    ) -> Result<Q::Response, CallError> {
        let call = Call::new(request, self.version_of::<Q>()?);
        let response = self.call(call, deadline).await?;
        Ok(response.decode()?)
    }

    /// Sends an encoded request, and waits for its response until `deadline`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(&self, call: Call, deadline: Instant) -> Result<ClientResponse, CallError> {
        self.send(call, deadline).await?.wait().await
    }

    /// Like [`call`](Self::call), with the bodies alone.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call_raw(
        &self,
        api_key: ApiKey,
        version: i16,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let call = Call {
            api_key,
            version,
            body,
            client: None,
            expects_response: true,
        };

        self.call(call, deadline).await.map(|answer| answer.body)
    }

    /// Queues a request without waiting for its response. Re-authenticates first if the session is about to end.
    ///
    /// # Errors
    /// [`CallError::TimedOut`] if the queue stays full, and the errors of the re-authentication.
    pub async fn send(
        &self,
        call: Call,
        deadline: Instant,
    ) -> Result<PendingClientResponse, CallError> {
        let (reply, answer) = oneshot::channel();
        let queuing = async {
            let _turn = match &self.session {
                Some(session) => session.admit(self, call.api_key).await?,
                None => None,
            };

            self.queue
                .push(QueuedRequest {
                    call,
                    is_node: self.is_node,
                    reply,
                })
                .await;

            Ok::<_, CallError>(())
        };

        timeout_at(deadline, queuing)
            .await
            .map_err(|_| CallError::TimedOut)??;

        Ok(PendingClientResponse {
            answer,
            queue: self.queue.clone(),
            deadline,
        })
    }
}

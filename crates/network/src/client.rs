//! Outbound connections, over which a node sends requests to another.
//!
//! Many callers share a connection. Their requests are sent in the order in which they were made, and each caller
//! receives the response with its correlation id, or an error at its own deadline. A connection never reconnects: its
//! owner opens a new one, and chooses the address.
//!
//! If the owner gives up a connection while requests are unanswered, it is reset. Otherwise the system would go on sending them
//! for minutes, and a request could arrive after its own repetition on another connection.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use dohle_protocol::header::{ActiveController, ForwardedClient, RequestHeader, Responder, decode_responder};
use dohle_protocol::{ApiKey, DecodeError, Message, Reader, Writer};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use crate::byte_stream::{ByteStream, Following};

/// The capacity of the queue to the connection's task. Callers wait while it is full.
const QUEUED_REQUESTS_MAX: usize = 64;
/// While this many bytes wait for the socket, no further requests are taken from the queue.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;
/// The size of a read while the size of the next response is unknown.
const READ_BYTES: usize = 16 * 1024;
/// The maximum memory reserved in advance for one response. For a longer one, the buffer grows as bytes arrive.
const RESERVED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Opens outbound streams.
pub trait Connect: Send + Sync + Debug {
    /// Connects to a host by name or address.
    ///
    /// # Errors
    /// The network's error, for example `ConnectionRefused`.
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>>;

    /// Encrypts a stream to `host` with the settings that this node has for `listener`.
    ///
    /// # Errors
    /// If the settings cannot be used, or the network has no encryption.
    fn encrypt<'a>(
        &'a self,
        listener: &'a str,
        host: &'a str,
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        let _ = (listener, host, stream);
        Box::pin(async { Err(io::Error::new(io::ErrorKind::Unsupported, "this network has no encryption")) })
    }
}

/// Why a request has no response. The peer may have executed it nevertheless.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The deadline passed.
    #[error("no response in time")]
    TimedOut,
    /// The connection ended before the response arrived.
    #[error("the connection ended: {0}")]
    Closed(Arc<str>),
    /// The peer is not the active controller, and names the one that is, if it knows.
    #[error("the peer is not the active controller")]
    Redirected(ActiveController),
    /// The response cannot be decoded.
    #[error("malformed response: {0}")]
    Malformed(#[from] DecodeError),
}

/// An encoded response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The body.
    pub body: Bytes,
    /// The offset in the metadata that includes everything that the response reveals or promises, if the sender tells.
    pub metadata_offset: Option<i64>,
}

type Reply = oneshot::Sender<Result<Answer, CallError>>;

/// A request in the queue to the connection's task.
struct Request {
    api_key: ApiKey,
    version: i16,
    body: Bytes,
    client: Option<ForwardedClient>,
    reply: Reply,
}

/// A request that awaits its response.
struct Unanswered {
    correlation_id: i32,
    api_key: ApiKey,
    version: i16,
    reply: Reply,
}

/// A connection to another node. Clones share it; it closes when the last one is dropped.
#[derive(Clone, Debug)]
pub struct Client {
    requests: mpsc::Sender<Request>,
    /// Why the connection ended, once it has.
    ended: watch::Receiver<Option<Arc<str>>>,
    peer_address: SocketAddr,
}

impl Client {
    /// Creates a client for a connected stream. `client_id` identifies this node in the peer's logs. The connection's
    /// task runs on `runtime`.
    #[must_use]
    pub fn new(stream: Box<dyn ByteStream>, client_id: &str, runtime: &Handle) -> Self {
        let (requests, queue) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let (end, ended) = watch::channel(None);
        let peer_address = stream.peer_address();
        let exchange = Exchange {
            stream,
            is_established: false,
            client_id: client_id.to_owned(),
            queue,
            is_queue_open: true,
            next_correlation_id: 0,
            unsent: BytesMut::new(),
            unanswered: VecDeque::new(),
            incoming: BytesMut::new(),
        };
        runtime.spawn(exchange.run(end));
        Self { requests, ended, peer_address }
    }

    /// A reference that does not keep the connection open.
    #[must_use]
    pub fn downgrade(&self) -> WeakClient {
        let Self { requests, ended, peer_address } = self;
        WeakClient { requests: requests.downgrade(), ended: ended.clone(), peer_address: *peer_address }
    }

    /// The address of the peer.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// Whether the connection is known to have ended.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.ended.borrow().is_some()
    }

    /// Resolves with the reason once the connection has ended.
    pub async fn ended(&self) -> Arc<str> {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_else(|| "closed".into()),
            Err(_) => "the runtime has stopped".into(),
        }
    }

    /// Sends a request and waits for its response until `deadline`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call<Q: Message, R: Message>(
        &self,
        api_key: ApiKey,
        version: i16,
        request: &Q,
        deadline: Instant,
    ) -> Result<R, CallError> {
        let mut writer = Writer::new();
        request.encode(&mut writer, version);
        let body = self.call_raw(api_key, version, writer.into_bytes(), deadline).await?;
        // Trailing bytes are ignored, as in Kafka.
        Ok(R::decode(&mut Reader::new(&body), version)?)
    }

    /// Like [`call`](Self::call), but takes an encoded request body and returns an encoded response body.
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
        self.call_for(None, api_key, version, body, deadline).await.map(|answer| answer.body)
    }

    /// Like [`call_raw`](Self::call_raw), but on behalf of a client, if there is one.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call_for(
        &self,
        client: Option<ForwardedClient>,
        api_key: ApiKey,
        version: i16,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Answer, CallError> {
        let (reply, answer) = oneshot::channel();
        let asked = async {
            // If the request cannot be sent, it is dropped together with `reply`, which ends the wait below.
            drop(self.requests.send(Request { api_key, version, body, client, reply }).await);
            match answer.await {
                Ok(answer) => answer,
                Err(_) => Err(CallError::Closed(self.ended().await)),
            }
        };
        timeout_at(deadline, asked).await.map_err(|_| CallError::TimedOut)?
    }
}

/// A connection that closes when its users have dropped it, whether or not this exists.
#[derive(Clone, Debug)]
pub struct WeakClient {
    requests: mpsc::WeakSender<Request>,
    ended: watch::Receiver<Option<Arc<str>>>,
    peer_address: SocketAddr,
}

impl WeakClient {
    /// The connection, unless its users have dropped it.
    #[must_use]
    pub fn upgrade(&self) -> Option<Client> {
        let Self { requests, ended, peer_address } = self;
        Some(Client { requests: requests.upgrade()?, ended: ended.clone(), peer_address: *peer_address })
    }
}

/// The connection's task.
struct Exchange {
    stream: Box<dyn ByteStream>,
    /// Whether the stream can carry requests. Until then, they wait here, each up to its own deadline.
    is_established: bool,
    client_id: String,
    queue: mpsc::Receiver<Request>,
    is_queue_open: bool,
    next_correlation_id: i32,
    /// Encoded requests that the socket has not accepted yet.
    unsent: BytesMut,
    unanswered: VecDeque<Unanswered>,
    incoming: BytesMut,
}

impl Exchange {
    async fn run(mut self, end: watch::Sender<Option<Arc<str>>>) {
        let reason: Arc<str> = poll_fn(|context| self.poll(context)).await.into();
        end.send_replace(Some(Arc::clone(&reason)));
        for unanswered in self.unanswered.drain(..) {
            drop(unanswered.reply.send(Err(CallError::Closed(Arc::clone(&reason)))));
        }
    }

    /// Sends and receives until neither makes progress. Ready with the reason once the connection has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<String> {
        loop {
            let taken = self.take_requests(context);
            if !self.is_queue_open && self.unanswered.iter().all(|unanswered| unanswered.reply.is_closed()) {
                if !self.unanswered.is_empty() {
                    self.stream.abandon();
                }
                return Poll::Ready("no longer needed".to_owned());
            }
            if !self.is_established {
                match self.stream.poll_established(context) {
                    Poll::Ready(Ok(())) => self.is_established = true,
                    Poll::Ready(Err(error)) => return Poll::Ready(error.to_string()),
                    Poll::Pending => return Poll::Pending,
                }
            }
            let moved = self.send(context).and_then(|sent| Ok(self.receive(context)? || sent));
            match moved {
                Ok(moved) if moved || taken => {}
                Ok(_) => return Poll::Pending,
                Err(error) => return Poll::Ready(error.to_string()),
            }
        }
    }

    fn take_requests(&mut self, context: &mut Context<'_>) -> bool {
        let mut taken = false;
        while self.is_queue_open && self.unsent.len() < UNSENT_BYTES_MAX {
            match self.queue.poll_recv(context) {
                Poll::Ready(Some(request)) => self.encode(request),
                Poll::Ready(None) => self.is_queue_open = false,
                Poll::Pending => break,
            }
            taken = true;
        }
        taken
    }

    fn encode(&mut self, request: Request) {
        let Request { api_key, version, body, client, reply } = request;
        // The caller has stopped waiting.
        if reply.is_closed() {
            return;
        }
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id = correlation_id.wrapping_add(1) & i32::MAX;
        let mut writer = Writer::new();
        let client_id = Some(self.client_id.clone());
        let header = RequestHeader { api_key: api_key.code(), api_version: version, correlation_id, client_id };
        header.encode_as_node(client.as_ref(), &mut writer);
        let header = writer.into_bytes();
        let Ok(size) = i32::try_from(header.len() + body.len()) else {
            drop(reply.send(Err(CallError::Closed("the request is too large for a frame".into()))));
            return;
        };
        self.unsent.extend_from_slice(&size.to_be_bytes());
        self.unsent.extend_from_slice(&header);
        self.unsent.extend_from_slice(&body);
        self.unanswered.push_back(Unanswered { correlation_id, api_key, version, reply });
    }

    fn send(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut sent = false;
        while !self.unsent.is_empty() {
            match self.stream.poll_write(context, &[IoSlice::new(&self.unsent)], Following::Nothing) {
                Poll::Ready(count) => self.unsent.advance(count?),
                Poll::Pending => break,
            }
            sent = true;
        }
        Ok(sent)
    }

    fn receive(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut received = false;
        loop {
            while let Some(frame) = self.next_frame()? {
                self.answer(&frame)?;
            }
            let limit = self.missing_bytes();
            self.incoming.reserve(limit);
            match self.stream.poll_read(context, &mut self.incoming, limit) {
                Poll::Ready(Ok(0)) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "closed by the peer")),
                Poll::Ready(Ok(_)) => received = true,
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(received),
            }
        }
    }

    /// The size of the frame at the front of the buffer, once its length prefix has arrived.
    fn frame_bytes(&self) -> io::Result<Option<usize>> {
        let Some(prefix) = self.incoming.first_chunk() else { return Ok(None) };
        match usize::try_from(i32::from_be_bytes(*prefix)) {
            Ok(size) => Ok(Some(size)),
            Err(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "a response has a negative size")),
        }
    }

    fn missing_bytes(&self) -> usize {
        match self.frame_bytes() {
            Ok(Some(size)) => (size + 4 - self.incoming.len()).clamp(1, RESERVED_BYTES_MAX),
            _ => READ_BYTES,
        }
    }

    fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let Some(size) = self.frame_bytes()? else { return Ok(None) };
        if self.incoming.len() < size + 4 {
            return Ok(None);
        }
        self.incoming.advance(4);
        Ok(Some(self.incoming.split_to(size).freeze()))
    }

    fn answer(&mut self, frame: &Bytes) -> io::Result<()> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let mut reader = Reader::new(frame);
        let correlation_id = reader.int32().map_err(|error| invalid(error.to_string()))?;
        // Responses arrive in the order of their requests, so this one belongs to the oldest.
        let Some(unanswered) = self.unanswered.pop_front() else {
            return Err(invalid(format!("received response {correlation_id} without a request")));
        };
        let Unanswered { correlation_id: expected, api_key, version, reply } = unanswered;
        if correlation_id != expected {
            return Err(invalid(format!("received response {correlation_id}, expected {expected}")));
        }
        let mut read = || match decode_responder(&mut reader, api_key, version)? {
            Responder::Inactive(active) => Err(CallError::Redirected(active)),
            Responder::Competent { metadata_offset } => {
                Ok(Answer { body: frame.slice(reader.position()..), metadata_offset })
            }
        };
        drop(reply.send(read()));
        Ok(())
    }
}

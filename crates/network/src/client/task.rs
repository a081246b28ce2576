//! The task that owns the stream of an outbound connection: it writes requests as frames, and hands each response to
//! its caller.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use dohle_protocol::header::{RequestHeader, ResponderRole, decode_responder};
use dohle_protocol::{ApiKey, Reader, Writer};
use dohle_seams::workers::rescuable;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};

use super::{Call, CallError, ClientResponse, ResponseLimits};
use crate::byte_stream::{ByteStream, WriteHint};

/// The capacity of the queue to the connection's task. Callers wait while it is full.
const QUEUED_REQUESTS_MAX: usize = 64;
/// While this many bytes wait for the socket, no further requests are taken from the queue.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;
/// The size of a read while the size of the next response is unknown.
const READ_BYTES: usize = 16 * 1024;
/// The maximum memory reserved in advance for one response. For a longer one, the buffer grows as bytes arrive.
const RESERVED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The limit of the first response. The first bytes of other protocols, such as `HTTP`, read as a larger size.
const FIRST_RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The limit of versions and of the steps of a login, if the connection has [`ResponseLimits`].
const HANDSHAKE_BYTES_MAX: usize = 64 * 1024;
/// The first bytes of an alert in TLS, with which some servers answer a request without encryption.
const TLS_ALERT: [u8; 2] = [21, 3];

type Reply = oneshot::Sender<Result<ClientResponse, CallError>>;

/// A request in the queue to the task.
pub(super) struct QueuedRequest {
    pub(super) call: Call,
    /// Whether the header marks the request as a node's.
    pub(super) is_node: bool,
    pub(super) reply: Reply,
}

/// A request that awaits its response.
struct InFlightRequest {
    correlation_id: i32,
    api_key: ApiKey,
    version: i16,
    reply: Reply,
}

/// A request without a response that is not written completely yet.
struct UnsentRequest {
    /// The position of the request's end in the stream.
    end: usize,
    version: i16,
    reply: Reply,
}

/// The queue to the connection's task, which ends when all clones are dropped.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    requests: mpsc::Sender<QueuedRequest>,
    /// Why the connection ended, once it has.
    ended: watch::Receiver<Option<Arc<io::Error>>>,
    received_bytes: Arc<AtomicUsize>,
}

impl Queue {
    /// Waits for room. If the task has ended, the request is dropped with its reply, which notifies the caller.
    pub(super) async fn push(&self, request: QueuedRequest) {
        drop(self.requests.send(request).await);
    }

    pub(super) fn received_bytes(&self) -> usize {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.borrow().is_some()
    }

    pub(super) async fn ended(&self) -> Arc<io::Error> {
        let reason = self
            .ended
            .clone()
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|reason| reason.clone());

        reason.unwrap_or_else(|| Arc::new(io::Error::other("the runtime has stopped")))
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.requests.same_channel(&other.requests)
    }
}

/// Starts the task of a connection.
pub(super) fn spawn(
    stream: Box<dyn ByteStream>,
    client_id: String,
    limits: Option<ResponseLimits>,
    runtime: &Handle,
) -> Queue {
    let (requests, queue) = mpsc::channel(QUEUED_REQUESTS_MAX);
    let (end, ended) = watch::channel(None);
    let received_bytes = Arc::<AtomicUsize>::default();

    let exchange = ClientTask {
        stream,
        is_established: false,
        client_id,
        queue,
        next_correlation_id: 0,
        unsent: BytesMut::new(),
        sent_bytes: 0,
        unwritten: VecDeque::new(),
        unanswered: VecDeque::new(),
        incoming: BytesMut::new(),
        has_received: false,
        received_bytes: Arc::clone(&received_bytes),
        limits,
        reservation: None,
    };
    runtime.spawn(rescuable(exchange.run(end)));
    Queue {
        requests,
        ended,
        received_bytes,
    }
}

/// The connection's task.
struct ClientTask {
    stream: Box<dyn ByteStream>,
    /// Whether the stream can carry requests. Until then, they wait here, each up to its own deadline.
    is_established: bool,
    client_id: String,
    queue: mpsc::Receiver<QueuedRequest>,
    next_correlation_id: i32,
    /// Encoded requests that the socket has not accepted yet.
    unsent: BytesMut,
    sent_bytes: usize,
    unwritten: VecDeque<UnsentRequest>,
    unanswered: VecDeque<InFlightRequest>,
    incoming: BytesMut,
    has_received: bool,
    received_bytes: Arc<AtomicUsize>,
    limits: Option<ResponseLimits>,
    /// The share of the limits that the incomplete response has.
    reservation: Option<OwnedSemaphorePermit>,
}

impl ClientTask {
    async fn run(mut self, end: watch::Sender<Option<Arc<io::Error>>>) {
        // The queue is not looked at while the socket is full, so its end could go unnoticed.
        let reason = tokio::select! {
            biased;
            () = end.closed() => None,
            reason = poll_fn(|context| self.poll(context)) => Some(reason),
        };
        let Some(reason) = reason else {
            if !self.unanswered.is_empty() || !self.unsent.is_empty() {
                self.stream.abandon();
            }
            return;
        };

        // Callers read the reason when their replies are dropped.
        end.send_replace(Some(Arc::new(reason)));
    }

    /// Sends and receives until neither makes progress. Ready with the reason once the connection has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            let taken = self.take_requests(context);

            if !self.is_established {
                match self.stream.poll_established(context) {
                    Poll::Ready(Ok(())) => self.is_established = true,
                    Poll::Ready(Err(error)) => return Poll::Ready(error),
                    Poll::Pending => return Poll::Pending,
                }
            }

            let moved = self
                .send(context)
                .and_then(|sent| Ok(self.receive(context)? || sent));
            match moved {
                Ok(moved) if moved || taken => {}
                Ok(_) => return Poll::Pending,
                Err(error) => return Poll::Ready(error),
            }
        }
    }

    fn take_requests(&mut self, context: &mut Context<'_>) -> bool {
        let mut taken = false;
        while self.unsent.len() < UNSENT_BYTES_MAX {
            match self.queue.poll_recv(context) {
                Poll::Ready(Some(request)) => self.encode(request),
                Poll::Ready(None) | Poll::Pending => break,
            }
            taken = true;
        }

        taken
    }

    fn encode(&mut self, request: QueuedRequest) {
        let QueuedRequest {
            call,
            is_node,
            reply,
        } = request;
        let Call {
            api_key,
            version,
            body,
            client,
            expects_response,
        } = call;

        // The caller has stopped waiting.
        if reply.is_closed() {
            return;
        }

        let correlation_id = self.next_correlation_id;
        self.next_correlation_id = correlation_id.wrapping_add(1) & i32::MAX;

        let mut writer = Writer::new();
        let client_id = Some(self.client_id.clone());
        let header = RequestHeader {
            api_key: api_key.code(),
            api_version: version,
            correlation_id,
            client_id,
        };
        if is_node {
            header.encode_as_node(client.as_ref(), &mut writer);
        } else {
            header.encode(&mut writer);
        }
        let header = writer.into_bytes();

        let Ok(size) = i32::try_from(header.len() + body.len()) else {
            drop(reply.send(Err(CallError::Unsupported(
                "The request is too large for a frame".to_owned(),
            ))));
            return;
        };

        self.unsent.extend_from_slice(&size.to_be_bytes());
        self.unsent.extend_from_slice(&header);
        self.unsent.extend_from_slice(&body);

        if expects_response {
            self.unanswered.push_back(InFlightRequest {
                correlation_id,
                api_key,
                version,
                reply,
            });
        } else {
            self.unwritten.push_back(UnsentRequest {
                end: self.sent_bytes + self.unsent.len(),
                version,
                reply,
            });
        }
    }

    fn send(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut sent = false;
        while !self.unsent.is_empty() {
            let parts = [IoSlice::new(&self.unsent)];
            let count = match self.stream.poll_write(context, &parts, WriteHint::Flush) {
                Poll::Ready(count) => count?,
                Poll::Pending => break,
            };

            self.unsent.advance(count);
            self.sent_bytes += count;

            while let Some(UnsentRequest { version, reply, .. }) =
                self.unwritten.pop_front_if(|it| it.end <= self.sent_bytes)
            {
                drop(reply.send(Ok(ClientResponse {
                    body: Bytes::new(),
                    version,
                    metadata_offset: None,
                })));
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
                Poll::Ready(Ok(0)) => {
                    return Err(io::Error::new(
                        io::ErrorKind::UnexpectedEof,
                        "closed by the peer",
                    ));
                }
                Poll::Ready(Ok(count)) => {
                    self.received_bytes.fetch_add(count, Ordering::Relaxed);
                    received = true;
                }
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(received),
            }
        }
    }

    /// The size of the frame at the front of the buffer, once its length prefix has arrived.
    fn frame_bytes(&self) -> io::Result<Option<usize>> {
        let Some(prefix) = self.incoming.first_chunk() else {
            return Ok(None);
        };

        if !self.has_received && prefix.starts_with(&TLS_ALERT) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the peer speaks TLS",
            ));
        }

        match usize::try_from(i32::from_be_bytes(*prefix)) {
            Ok(size) if self.has_received || size <= FIRST_RESPONSE_BYTES_MAX => Ok(Some(size)),
            _ => Err(io::Error::other("this is not a Kafka broker")),
        }
    }

    fn missing_bytes(&self) -> usize {
        match self.frame_bytes() {
            Ok(Some(size)) => (size + 4 - self.incoming.len()).clamp(1, RESERVED_BYTES_MAX),
            _ => READ_BYTES,
        }
    }

    /// Checks the size of the frame at the front of the buffer against the limits.
    fn admit(&mut self, size: usize) -> io::Result<()> {
        if self.reservation.is_some() {
            return Ok(());
        }
        let Some(limits) = &self.limits else {
            return Ok(());
        };

        let max = match self.unanswered.front().map(|request| request.api_key) {
            None | Some(ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) => {
                HANDSHAKE_BYTES_MAX
            }
            Some(_) => limits.each_bytes,
        };

        let refusal = |kind, reason: &str| {
            io::Error::new(kind, format!("a response of {size} bytes exceeds {reason}"))
        };
        let permits = match u32::try_from(size) {
            Ok(permits) if size <= max => permits,
            _ => {
                return Err(refusal(
                    io::ErrorKind::FileTooLarge,
                    &format!("the limit of {max}"),
                ));
            }
        };

        let reservation = Arc::clone(&limits.arriving)
            .try_acquire_many_owned(permits)
            .map_err(|_| {
                refusal(
                    io::ErrorKind::OutOfMemory,
                    "the memory that is left for this peer",
                )
            })?;
        self.reservation = Some(reservation);

        Ok(())
    }

    fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let Some(size) = self.frame_bytes()? else {
            return Ok(None);
        };

        self.admit(size)?;

        if self.incoming.len() < size + 4 {
            return Ok(None);
        }

        self.incoming.advance(4);
        self.has_received = true;
        self.reservation = None;
        Ok(Some(self.incoming.split_to(size).freeze()))
    }

    fn answer(&mut self, frame: &Bytes) -> io::Result<()> {
        let invalid = io::Error::other::<String>;
        let mut reader = Reader::new(frame);
        let correlation_id = reader.int32().map_err(|error| invalid(error.to_string()))?;

        // Responses arrive in the order of their requests, so this one belongs to the oldest.
        let Some(unanswered) = self.unanswered.pop_front() else {
            return Err(invalid(format!(
                "received response {correlation_id} without a request"
            )));
        };

        let InFlightRequest {
            correlation_id: expected,
            api_key,
            version,
            reply,
        } = unanswered;
        if correlation_id != expected {
            return Err(invalid(format!(
                "received response {correlation_id}, expected {expected}"
            )));
        }

        let mut read = || match decode_responder(&mut reader, api_key, version)? {
            ResponderRole::Inactive(active) => Err(CallError::Redirected(active)),
            ResponderRole::Active { metadata_offset } => Ok(ClientResponse {
                body: frame.slice(reader.position()..),
                version,
                metadata_offset,
            }),
        };
        drop(reply.send(read()));

        Ok(())
    }
}

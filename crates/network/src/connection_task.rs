//! The task that serves one connection: takes frames, collects responses in order, sends them, and waits.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dohle_protocol::ApiKey;
use dohle_security::{Principal, Session};
use tokio::time::{Instant, Sleep};

use crate::byte_stream::ByteStream;
use crate::connection::Connection;
use crate::connection_control::ConnectionControl;
use crate::frame_buffer::{FrameBuffer, FrameHead, InvalidFrameSize, TURN_BYTES};
use crate::held_memory::{HeldShare, MemoryPressure};
use crate::output::{Output, SendError};
use crate::request_memory::RequestShare;
use crate::request_times::RequestKind;
use crate::response::{CloseReason, Outcome, Response};
use crate::service::Service;
use crate::socket_memory::{BULK_BYTES, SocketShare};

/// The minimum cost of a frame when a turn's size is counted in bytes, so that many tiny frames
/// do not make a long turn.
const FRAME_COST_MIN_BYTES: usize = 512;
/// The size of a turn's responses from which it takes no more frames.
const TURN_RESPONSE_BYTES: usize = 1024 * 1024;
/// The maximum number of pending requests per connection.
const PENDING_MAX: usize = 512;
/// The total size of the frames of pending requests from which no further request starts, because the requests may
/// hold on to their frames.
const PENDING_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How long a TLS handshake may take. Even the slowest network needs less, and a peer that only connects must not hold
/// the connection for as long as an idle client may.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The size below which unsent responses and incomplete requests are ignored.
const HELD_SMALL_BYTES: usize = 64 * 1024;
/// How often to check whether memory held on behalf of peers is running low.
const HELD_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a peer may read nothing, or send slowly, while that memory is running low.
const PATIENCE: Duration = Duration::from_secs(10);
/// The progress that a request must make between two checks. If less of it arrives, it gives its memory to waiting
/// connections, until this many more bytes have arrived.
const PROGRESS_BYTES: usize = 16 * 1024;
/// The number of checks at which others may be waiting for memory while one request arrives. By then, the default
/// `request.timeout.ms` of its client has passed. Checks are counted instead of time, because a pause of this process
/// is not the fault of the peer.
const DELAYING_CHECKS_MAX: u32 = 30;
/// The approximate memory of a pending request, in addition to a share of its size that stands for its partitions.
const PENDING_COST_BYTES: usize = 1024;
const PENDING_SIZE_DIVISOR: usize = 16;
/// How long a request waits before it checks again whether there is memory for its response.
pub const RESPONSE_MEMORY_WAIT: Duration = Duration::from_millis(100);
/// The number of bytes per second from which a peer is not considered slow.
const BRISK_BYTES: u128 = 256 * 1024;

/// The connection's shares of the memory held on behalf of peers.
pub(crate) struct HeldShares {
    /// Responses that the peer has not read.
    pub(crate) unsent: HeldShare,
    /// Requests that have not been received completely.
    pub(crate) unfinished: HeldShare,
    /// The further shares on a node whose memory is limited.
    pub(crate) limited: Option<Box<LimitedShares>>,
}

/// The connection's shares of what only a node with limited memory counts.
pub(crate) struct LimitedShares {
    /// Requests that wait, for example for followers.
    pub(crate) pending: HeldShare,
    pub(crate) receiving: SocketShare,
    pub(crate) sending: SocketShare,
}

/// A request that has started and whose response has not been moved to the output.
struct PendingRequest {
    answer: PendingResponse,
    request: StartedRequest,
}

/// A request that has been passed to the service.
#[derive(Clone, Copy)]
struct StartedRequest {
    head: FrameHead,
    /// When the connection last received or sent something: when the request arrived, or, if it had to wait for the
    /// response to an earlier one, when that was sent.
    at: Instant,
}

enum PendingResponse {
    Waiting(Pin<Box<dyn Future<Output = Response> + Send>>),
    Ready(Response),
}

impl PendingRequest {
    fn poll(&mut self, context: &mut Context<'_>) -> bool {
        if let PendingResponse::Waiting(future) = &mut self.answer {
            match future.as_mut().poll(context) {
                Poll::Ready(response) => self.answer = PendingResponse::Ready(response),
                Poll::Pending => return false,
            }
        }

        true
    }

    /// The size of a response that waits for earlier ones.
    fn response_bytes(&self) -> usize {
        match &self.answer {
            PendingResponse::Ready(response) => response.size_bytes(),
            PendingResponse::Waiting(_) => 0,
        }
    }
}

/// Lets requests finish while their connection waits for something else. Until then they hold memory, for which other
/// requests may be waiting, even the next one of the same connection.
fn poll_all(pending: &mut VecDeque<PendingRequest>, context: &mut Context<'_>) {
    for request in pending {
        request.poll(context);
    }
}

pub(crate) struct ConnectionTask<S> {
    service: Arc<S>,
    connection: Connection,
    control: Arc<ConnectionControl>,
    stream: Box<dyn ByteStream>,
    input: FrameBuffer,
    /// The pending requests, in their order. The first is never ready while the task waits.
    pending: VecDeque<PendingRequest>,
    /// Whether all pending requests allow overlapping.
    pending_overlaps: bool,
    /// Total size of the frames of the pending requests.
    pending_bytes: usize,
    output: Output,
    held: HeldShares,
    /// When to check for a memory shortage next. The timer is kept until it fires, so that large frames in quick
    /// succession do not create one each.
    held_timer: Option<Pin<Box<Sleep>>>,
    /// When the current response began to wait for the peer to read.
    unsent_since: Option<Instant>,
    /// When the current large request began to arrive.
    unfinished_since: Option<Instant>,
    /// How much of the current request had arrived at the last check.
    checked_bytes: usize,
    /// The number of checks at which others were waiting for memory while the current request arrived.
    delaying_checks: u32,
    /// If set, no more frames are taken, and the connection closes once all pending requests are answered.
    ending: Option<CloseReason>,
    /// Whether the next frame, or the end of the connection, has been reported to the requests that it waits for.
    is_next_reported: bool,
    throttled_until: Option<Instant>,
    throttle_timer: Option<Pin<Box<Sleep>>>,
    idle_max: Option<Duration>,
    idle_timer: Option<Pin<Box<Sleep>>>,
    last_active: Instant,
    /// Bytes processed since other tasks could last run on this thread.
    spent: usize,
}

impl<S: Service> ConnectionTask<S> {
    pub(crate) fn new(
        service: Arc<S>,
        connection: Connection,
        control: Arc<ConnectionControl>,
        stream: Box<dyn ByteStream>,
        input: FrameBuffer,
        held: HeldShares,
        idle_max: Option<Duration>,
    ) -> Self {
        let mut output = Output::default();
        output.cuts_parts = held.limited.is_some();

        Self {
            service,
            connection,
            control,
            stream,
            input,
            pending: VecDeque::new(),
            pending_overlaps: true,
            pending_bytes: 0,
            output,
            held,
            held_timer: None,
            unsent_since: None,
            unfinished_since: None,
            checked_bytes: 0,
            delaying_checks: 0,
            ending: None,
            is_next_reported: false,
            throttled_until: None,
            throttle_timer: None,
            idle_max,
            idle_timer: None,
            last_active: Instant::now(),
            spent: 0,
        }
    }

    /// Serves the connection until it closes.
    pub(crate) async fn run(mut self: Box<Self>) -> CloseReason {
        if let Err(reason) = poll_fn(|context| self.poll_established(context)).await {
            return reason;
        }

        let mut is_restricted = true;
        loop {
            if is_restricted {
                let receive_max = self.service.receive_max(&self.connection);
                is_restricted = receive_max.is_some();
                self.input.restrict(receive_max);
            }

            self.take_turn().await;

            if let Err(reason) = self.flush().await {
                return reason;
            }

            if self.pending.is_empty()
                && let Some(reason) = self.ending.take()
            {
                return reason;
            }

            if self.spent >= TURN_BYTES {
                self.spent = 0;
                tokio::task::yield_now().await;
            }

            if self.may_take().is_none()
                && let Err(reason) = poll_fn(|context| self.poll_wait(context)).await
            {
                return reason;
            }
        }
    }

    /// Waits for the stream's handshake, if it has one.
    fn poll_established(&mut self, context: &mut Context<'_>) -> Poll<Result<(), CloseReason>> {
        match self.stream.poll_established(context) {
            Poll::Ready(Ok(())) => {
                if let Some(name) = self.stream.peer_certificate_name() {
                    self.connection
                        .authenticate(Session::of(Principal::new(Principal::USER, name)));
                }

                // The timer was for the handshake.
                if self.idle_timer.take().is_some() {
                    self.last_active = Instant::now();
                }

                return Poll::Ready(Ok(()));
            }
            Poll::Ready(Err(error)) => {
                return Poll::Ready(Err(match failed(&error) {
                    CloseReason::Failed(_) => CloseReason::HandshakeFailed(error.to_string()),
                    reason => reason,
                }));
            }
            Poll::Pending => {}
        }

        if self.control.poll_draining(context) {
            return Poll::Ready(Err(CloseReason::ShuttingDown));
        }

        let end = self.last_active + HANDSHAKE_MAX;
        let timer = self
            .idle_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(end)));
        timer.as_mut().poll(context).map(|()| {
            Err(CloseReason::HandshakeFailed(format!(
                "not complete after {} seconds",
                HANDSHAKE_MAX.as_secs()
            )))
        })
    }

    /// Passes all frames that may start to the service, ends the turn, and moves responses that
    /// are ready to the output.
    async fn take_turn(&mut self) {
        let before = self.pending.len();

        if let Some(mut head) = self.may_take() {
            let mut turn = S::Turn::default();
            let mut cost = 0;
            let mut gathers = false;
            loop {
                let frame = self.input.take(head);
                self.is_next_reported = false;
                let request = StartedRequest {
                    head,
                    at: self.last_active,
                };

                self.unfinished_since = None;
                self.checked_bytes = 0;
                self.delaying_checks = 0;

                cost += head.size_bytes.max(FRAME_COST_MIN_BYTES);
                self.spent += FRAME_COST_MIN_BYTES;
                gathers |= self.overlaps(head);

                let outcome = {
                    let mut call = pin!(self.service.call(&self.connection, frame, &mut turn));
                    let pending = &mut self.pending;
                    let is_limited = self.held.limited.is_some();
                    poll_fn(|context| {
                        let outcome = call.as_mut().poll(context);
                        if outcome.is_pending() && is_limited {
                            poll_all(pending, context);
                        }
                        outcome
                    })
                    .await
                };

                match outcome {
                    Outcome::Now(response) if self.pending.is_empty() => {
                        self.answer(response, request, &mut None)
                    }
                    Outcome::Now(response) => {
                        self.wait_in_line(PendingResponse::Ready(response), request)
                    }
                    Outcome::Later(future) => {
                        self.wait_in_line(PendingResponse::Waiting(future), request)
                    }
                    Outcome::Throttled(future, throttle) => {
                        self.throttle(throttle);
                        self.wait_in_line(PendingResponse::Waiting(future), request);
                    }
                    Outcome::NoResponse => self.count(request, false, &mut None),
                    Outcome::Close { reason } => self.ending = Some(reason),
                }

                self.connection.request_started(head.api_key);

                if cost >= self.input.turn_bytes()
                    || self.output.size_bytes() >= TURN_RESPONSE_BYTES
                {
                    break;
                }

                match self.may_take_in_turn() {
                    // The work gathered in this turn, even by requests without a response, must finish before a
                    // request that may not overlap.
                    Some(next) if !gathers || self.overlaps(next) => head = next,
                    _ => break,
                }
            }

            self.service.end_turn(turn);
            self.input.release_unused();
        }

        if !self.pending.is_empty() {
            poll_fn(|context| {
                self.poll_pending(before, context);
                Poll::Ready(())
            })
            .await;
        }

        self.count_pending_memory();
    }

    /// Updates the connection's share of the memory for pending requests, if that is limited.
    fn count_pending_memory(&mut self) {
        let Some(limited) = &mut self.held.limited else {
            return;
        };

        // The first request may always start, so it must not keep those of other connections from overlapping.
        let further = self.pending.len().saturating_sub(1);
        let first_bytes = self
            .pending
            .front()
            .map_or(0, |first| first.request.head.size_bytes);
        let size_bytes = self.pending_bytes - first_bytes;
        let ready_bytes: usize = self
            .pending
            .iter()
            .map(PendingRequest::response_bytes)
            .sum();

        limited
            .pending
            .set(further * PENDING_COST_BYTES + size_bytes / PENDING_SIZE_DIVISOR + ready_bytes);
    }

    /// Whether the pending requests of all connections take so much memory that this one must finish its own first.
    fn is_pending_short(&self) -> bool {
        !self.pending.is_empty()
            && self.pending_overlaps
            && self
                .held
                .limited
                .as_ref()
                .is_some_and(|limited| limited.pending.shortage() != MemoryPressure::None)
    }

    /// The next frame, if it may start now.
    fn may_take(&mut self) -> Option<FrameHead> {
        if self.output.is_empty() {
            self.may_take_in_turn()
        } else {
            None
        }
    }

    /// Like [`Self::may_take`], but within a turn, where unsent responses may accumulate.
    fn may_take_in_turn(&mut self) -> Option<FrameHead> {
        if self.ending.is_none() && self.control.is_draining() {
            self.ending = Some(CloseReason::ShuttingDown);
        }

        let is_full = self.pending.len() >= PENDING_MAX || self.pending_bytes >= PENDING_BYTES_MAX;
        if is_full
            || self.ending.is_some()
            || self.throttled_until.is_some()
            || self.is_pending_short()
        {
            return None;
        }

        let head = match self.input.head() {
            Ok(head) => head?,
            Err(InvalidFrameSize(size_bytes)) => {
                self.ending = Some(CloseReason::InvalidFrameSize { size_bytes });
                return None;
            }
        };

        let lacks_response_memory = self.held.limited.is_some()
            && waits_from(head).is_some_and(|pressure| self.held.unsent.shortage() >= pressure);
        if lacks_response_memory {
            self.throttled_until = Some(Instant::now() + RESPONSE_MEMORY_WAIT);
            return None;
        }

        let may_start = self.pending.is_empty() || (self.pending_overlaps && self.overlaps(head));
        may_start.then_some(head)
    }

    fn overlaps(&self, head: FrameHead) -> bool {
        head.api_key.is_some_and(|key| self.service.overlaps(key))
    }

    fn wait_in_line(&mut self, answer: PendingResponse, request: StartedRequest) {
        self.pending_overlaps =
            self.overlaps(request.head) && (self.pending_overlaps || self.pending.is_empty());
        self.pending_bytes += request.head.size_bytes;
        self.pending.push_back(PendingRequest { answer, request });
    }

    /// Polls each new request (from index `before`) once, and moves the responses that are ready
    /// at the front to the output.
    fn poll_pending(&mut self, before: usize, context: &mut Context<'_>) {
        for pending in self.pending.iter_mut().skip(before.max(1)) {
            pending.poll(context);
        }

        // The clock is read once for all responses that became ready together.
        let mut now = None;
        while self
            .pending
            .front_mut()
            .is_some_and(|first| first.poll(context))
        {
            let Some(PendingRequest {
                answer: PendingResponse::Ready(response),
                request,
            }) = self.pending.pop_front()
            else {
                unreachable!("poll returned true, so the response is ready")
            };

            self.pending_bytes -= request.head.size_bytes;
            self.answer(response, request, &mut now);
        }
    }

    /// Measures an answered request. `now` is set by the first of several that were answered together.
    fn count(&self, request: StartedRequest, is_replication: bool, now: &mut Option<Instant>) {
        if let Some(api_key) = request.head.api_key
            && self.control.request_times().is_on()
        {
            let took = now
                .get_or_insert_with(Instant::now)
                .saturating_duration_since(request.at);
            let kind = RequestKind {
                api_key,
                is_replication,
            };
            self.control
                .request_times()
                .record(kind, request.head.api_version, took);
        }
    }

    fn answer(
        &mut self,
        mut response: Response,
        request: StartedRequest,
        now: &mut Option<Instant>,
    ) {
        self.count(request, response.is_replication, now);

        if let Some(throttle) = response.throttle {
            self.throttle(throttle);
        }

        if let Some(reason) = response.close.take() {
            self.ending = Some(reason);
            self.pending.clear();
            self.pending_bytes = 0;
        }

        // The log of the metadata is replicated, too, but has its own place in the times of requests.
        let api_key = request.head.api_key;
        response.is_replication |= api_key == Some(ApiKey::FollowMetadata.code())
            || api_key == Some(ApiKey::Consensus.code());
        self.output.push_response(response);
    }

    fn throttle(&mut self, throttle: Duration) {
        let until = Instant::now() + throttle;
        self.control.throttled(until);
        self.throttled_until = Some(self.throttled_until.map_or(until, |other| other.max(until)));
    }

    async fn flush(&mut self) -> Result<(), CloseReason> {
        while !self.output.is_empty() {
            self.held.unsent.set(self.output.memory_bytes());
            self.output.is_short_of_memory = self.held.unsent.shortage() != MemoryPressure::None;

            // Followers are few, and replication must not be slowed by the number of consumers.
            if !self.output.serves_follower()
                && let Some(limited) = &mut self.held.limited
            {
                limited.sending.carries(
                    self.output.size_bytes().min(TURN_BYTES),
                    self.stream.as_mut(),
                );
                self.output.is_short_of_memory |= limited.sending.is_small();
            }

            let sent = poll_fn(|context| self.poll_send(context)).await?;
            self.last_active = Instant::now();
            self.control.sent(sent, self.last_active);
            self.spent += sent;

            if self.spent >= TURN_BYTES && !self.output.is_empty() {
                self.spent = 0;
                tokio::task::yield_now().await;
            }
        }

        self.held.unsent.set(0);
        self.unsent_since = None;
        Ok(())
    }

    /// Sends some of the output. While the peer does not read, checks whether the connection has to be closed.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<usize, CloseReason>> {
        if let Poll::Ready(sent) = self.output.poll_send(self.stream.as_mut(), context) {
            return Poll::Ready(sent.map_err(|error| match error {
                SendError::Stream(error) => failed(&error),
                SendError::Region(error) => CloseReason::RegionFailed(error),
            }));
        }

        self.spent = 0;
        self.input.set_aside(0);
        if self.held.limited.is_some() {
            poll_all(&mut self.pending, context);
        }

        // Parts of files may have been read meanwhile.
        self.held.unsent.set(self.output.memory_bytes());

        let unsent_bytes = self.output.size_bytes();
        if self.poll_not_reading(context).is_ready() {
            return Poll::Ready(Err(CloseReason::NotReading { unsent_bytes }));
        }

        self.poll_idle(context)
            .map(|()| Err(CloseReason::IdleInResponse { unsent_bytes }))
    }

    /// Ready when the peer has read nothing for longer than the memory available for unsent responses permits.
    fn poll_not_reading(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // With limited memory, responses wait instead of piling up, so that closing connections is the last resort.
        let is_limited = self.held.limited.is_some();
        let small_bytes = if is_limited {
            HELD_SMALL_BYTES / 4
        } else {
            HELD_SMALL_BYTES
        };
        if self.output.memory_bytes() < small_bytes {
            return Poll::Pending;
        }

        let since = *self.unsent_since.get_or_insert_with(Instant::now);
        while self.poll_held_check(since, context).is_ready() {
            let patience = match self.held.unsent.shortage() {
                MemoryPressure::None => continue,
                MemoryPressure::Some if is_limited => continue,
                MemoryPressure::Severe if is_limited => PATIENCE,
                MemoryPressure::Some => PATIENCE,
                MemoryPressure::Severe | MemoryPressure::Extreme => Duration::ZERO,
            };

            if self.last_active.elapsed() >= patience {
                return Poll::Ready(());
            }
        }

        Poll::Pending
    }

    /// Ready when the peer has been sending a large request for longer, and more slowly, than the memory available for
    /// incomplete requests permits.
    fn poll_sluggish(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let held_bytes = self.large_unfinished_bytes();
        self.held.unfinished.set(held_bytes);

        let is_reserved = self.input.held_bytes() > 0
            && self
                .input
                .memory()
                .is_some_and(RequestShare::may_delay_others);
        let is_waiting = self.input.memory().is_some_and(RequestShare::is_waiting);
        if (held_bytes == 0 && !is_reserved) || is_waiting {
            self.unfinished_since = None;
            self.held_timer.take_if(|timer| timer.is_elapsed());
            return Poll::Pending;
        }

        let since = *self.unfinished_since.get_or_insert_with(Instant::now);
        while self.poll_held_check(since, context).is_ready() {
            let took = since.elapsed();
            let is_brisk = held_bytes as u128 * 1000 >= BRISK_BYTES * took.as_millis();
            let before = std::mem::replace(&mut self.checked_bytes, self.input.held_bytes());

            if self.input.memory().is_some_and(RequestShare::delays_others) {
                self.delaying_checks += 1;
                if self.checked_bytes < before + PROGRESS_BYTES {
                    self.input.set_aside(PROGRESS_BYTES);
                }
            }

            let is_given_up = match self.held.unfinished.shortage() {
                _ if self.delaying_checks > DELAYING_CHECKS_MAX => true,
                _ if held_bytes == 0 => false,
                MemoryPressure::None => false,
                MemoryPressure::Some => took >= PATIENCE && !is_brisk,
                MemoryPressure::Severe => !is_brisk,
                MemoryPressure::Extreme => true,
            };
            if is_given_up {
                return Poll::Ready(());
            }
        }

        Poll::Pending
    }

    /// The number of received bytes of an incomplete request, if it is large; otherwise 0.
    fn large_unfinished_bytes(&self) -> usize {
        match self.input.held_bytes() {
            held_bytes if held_bytes >= HELD_SMALL_BYTES => held_bytes,
            _ => 0,
        }
    }

    /// Ready when it is time to check for a memory shortage: periodically, starting from `since`.
    fn poll_held_check(&mut self, since: Instant, context: &mut Context<'_>) -> Poll<()> {
        let first = since + HELD_CHECK_INTERVAL;
        let timer = self
            .held_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(first)));
        while timer.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            if now >= first {
                timer.as_mut().reset(now + HELD_CHECK_INTERVAL);
                return Poll::Ready(());
            }

            // The timer was set for an earlier response or request.
            timer.as_mut().reset(first);
        }

        Poll::Pending
    }

    /// Waits until there is something to do. Everything ready to be sent has already been sent.
    fn poll_wait(&mut self, context: &mut Context<'_>) -> Poll<Result<(), CloseReason>> {
        if self.ending.is_none() && self.control.poll_draining(context) {
            self.ending = Some(CloseReason::ShuttingDown);
        }

        if self.ending.is_some() && self.pending.is_empty() {
            return Poll::Ready(Ok(()));
        }

        if let Some(first) = self.pending.front_mut()
            && first.poll(context)
        {
            return Poll::Ready(Ok(()));
        }

        if self.poll_throttle(context).is_ready() {
            return Poll::Ready(Ok(()));
        }

        // While a frame is waiting to start, nothing more is read: further requests queue in the peer's own buffer.
        let has_next = !matches!(self.input.head(), Ok(None));
        let holds_up = (has_next || self.ending.is_some()) && !self.pending.is_empty();
        if holds_up && !self.is_next_reported {
            self.is_next_reported = true;
            self.connection.frame_waits();
        }

        let reads = self.ending.is_none()
            && self.throttled_until.is_none()
            && !has_next
            && !self.is_pending_short();
        if reads {
            match self.input.poll_fill(self.stream.as_mut(), context) {
                Poll::Ready(Ok(0)) if self.pending.is_empty() => {
                    return Poll::Ready(Err(CloseReason::PeerClosed));
                }
                // The peer may have closed only its sending side. It still gets the responses that it awaits.
                Poll::Ready(Ok(0)) => {
                    self.ending = Some(CloseReason::PeerClosed);
                    self.connection.frame_waits();
                }
                Poll::Ready(Ok(received)) => {
                    self.spent += received;
                    self.last_active = Instant::now();
                    self.control.received(received, self.last_active);
                    self.held.unfinished.set(self.large_unfinished_bytes());

                    if let Some(limited) = &mut self.held.limited {
                        limited.receiving.carries(received, self.stream.as_mut());
                    }

                    return Poll::Ready(Ok(()));
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(failed(&error))),
                Poll::Pending => {}
            }

            if self.poll_sluggish(context).is_ready() {
                return Poll::Ready(Err(CloseReason::Sluggish {
                    received_bytes: self.input.held_bytes(),
                }));
            }
        } else {
            // Nothing is being read, so the delay is not the peer's fault.
            self.unfinished_since = None;
            self.input.set_aside(0);
        }

        let waits_for_memory = self.input.memory().is_some_and(RequestShare::is_waiting);
        if (waits_for_memory || self.is_pending_short())
            && let Some(limited) = &mut self.held.limited
        {
            // Further requests queue in the socket meanwhile.
            limited.receiving.carries(BULK_BYTES, self.stream.as_mut());
        }

        let is_only_muted = self.throttled_until.is_some() && self.pending.is_empty();
        if is_only_muted && self.input.held_bytes() == 0 {
            match self.input.poll_first_byte(self.stream.as_mut(), context) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(CloseReason::PeerClosed)),
                Poll::Ready(Ok(received)) => {
                    self.last_active = Instant::now();
                    self.control.received(received, self.last_active);
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(failed(&error))),
                // The client waits for the end of its delay, as it should.
                Poll::Pending => self.last_active = Instant::now(),
            }
        }

        if self.held.limited.is_some() && (waits_for_memory || !reads) {
            self.stream.pause_reading();
        }

        let is_read = reads && self.ending.is_none();
        if !is_read && !self.pending.is_empty() && self.stream.poll_reset(context).is_ready() {
            // While only a throttle is pending, this is not checked: a peer that needs no responses (acks=0) may have
            // closed the connection after requests that are still to be read.
            return Poll::Ready(Err(CloseReason::PeerClosed));
        }

        self.spent = 0;

        // A connection that awaits a response is not idle, unless its peer has closed it and has probably gone. A muted
        // one with unread requests is idle, as in Kafka: they hide whether the client has gone.
        let is_awaited =
            !self.pending.is_empty() && !matches!(self.ending, Some(CloseReason::PeerClosed));
        if is_awaited || (waits_for_memory && self.held.limited.is_some()) {
            self.last_active = Instant::now();
        }

        let reason = match self.input.held_bytes() {
            received_bytes if received_bytes > 0 && !is_only_muted => {
                CloseReason::IdleInRequest { received_bytes }
            }
            _ => CloseReason::Idle,
        };

        self.poll_idle(context).map(|()| Err(reason))
    }

    /// Ready once, when a throttle has just ended.
    fn poll_throttle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(until) = self.throttled_until else {
            return Poll::Pending;
        };

        let timer = self
            .throttle_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));
        if timer.deadline() != until {
            timer.as_mut().reset(until);
        }

        if timer.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }

        self.throttled_until = None;
        self.throttle_timer = None;

        // A throttle may be longer than a connection may be idle.
        self.last_active = Instant::now();
        Poll::Ready(())
    }

    /// Ready when no bytes were received or sent for too long. The timer is reset only when it
    /// fires, not for each request.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(idle_max) = self.idle_max else {
            return Poll::Pending;
        };

        let first = self.last_active + idle_max;
        let timer = self
            .idle_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(first)));
        while timer.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            let deadline = self.last_active + idle_max;
            if deadline <= now {
                return Poll::Ready(());
            }

            timer.as_mut().reset(deadline);
        }

        Poll::Pending
    }
}

/// The shortage of memory for responses from which a request waits. `None` if it never does.
fn waits_from(head: FrameHead) -> Option<MemoryPressure> {
    if may_have_large_response(head) {
        return Some(MemoryPressure::Severe);
    }

    // The results for a long list can take several times its size. This shortage is brief, because it ends the
    // connections that cause it.
    let may_replicate = |key: ApiKey| key == ApiKey::Fetch || key.is_own();
    let waits = head.size_bytes > HELD_SMALL_BYTES / 4
        && !head
            .api_key
            .and_then(ApiKey::from_code)
            .is_some_and(may_replicate);
    waits.then_some(MemoryPressure::Extreme)
}

/// Whether a small request of this API can have a response that grows with the cluster. Nodes need none of these to
/// replicate.
fn may_have_large_response(head: FrameHead) -> bool {
    matches!(
        head.api_key.and_then(ApiKey::from_code),
        Some(
            ApiKey::Metadata
                | ApiKey::DescribeTopicPartitions
                | ApiKey::DescribeConfigs
                | ApiKey::DescribeLogDirs
                | ApiKey::DescribeAcls
                | ApiKey::OffsetFetch
                | ApiKey::ListGroups
                | ApiKey::DescribeGroups
                | ApiKey::ConsumerGroupDescribe
                | ApiKey::ShareGroupDescribe
                | ApiKey::StreamsGroupDescribe
                | ApiKey::DescribeShareGroupOffsets
                | ApiKey::DescribeProducers
                | ApiKey::DescribeTransactions
                | ApiKey::ListTransactions
        )
    )
}

fn failed(error: &std::io::Error) -> CloseReason {
    match error.kind() {
        std::io::ErrorKind::ConnectionReset | std::io::ErrorKind::BrokenPipe => {
            CloseReason::PeerClosed
        }
        kind => CloseReason::Failed(kind),
    }
}

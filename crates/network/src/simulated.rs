//! A simulated in-memory network, controlled by a seed. Bytes arrive after a random delay and in random pieces, but in
//! order on each connection. Use it inside a tokio runtime with a paused clock.

mod clock;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use dohle_seams::simulated::SeededRandomness;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use self::clock::Clock;
use crate::byte_stream::{Acceptor, ByteStream, WriteHint};

/// The number of bytes in transit in one direction before the writer must wait, like a small socket buffer.
const PIPE_CAPACITY_BYTES: usize = 256 * 1024;
/// The maximum latency.
const LATENCY_MAX_MICROS: u64 = 500;
/// The first port assigned to clients.
const CLIENT_PORT_FIRST: u16 = 32_768;

/// Listeners and connections under one seed.
#[derive(Debug)]
pub struct SimulatedNetwork {
    randomness: SeededRandomness,
    clock: Clock,
    state: Mutex<NetworkState>,
}

#[derive(Debug, Default)]
struct NetworkState {
    listeners: BTreeMap<String, Arc<Mutex<Backlog>>>,
    connections: Vec<SimulatedConnection>,
    clients: u16,
    /// Pairs of addresses. Data from the first does not reach the second.
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    /// The additional time that data takes from the first address to the second.
    delays: BTreeMap<(IpAddr, IpAddr), Duration>,
}

impl NetworkState {
    fn delay(&self, from: IpAddr, to: IpAddr) -> Duration {
        self.delays.get(&(from, to)).copied().unwrap_or_default()
    }

    fn wake_all(&self) {
        for connection in &self.connections {
            connection.pipes.iter().for_each(|pipe| pipe.lock().wake());
        }
    }
}

#[derive(Debug)]
struct SimulatedConnection {
    listener: String,
    client: IpAddr,
    server: IpAddr,
    pipes: [Arc<Mutex<Pipe>>; 2],
}

#[derive(Debug)]
struct Backlog {
    address: SocketAddr,
    waiting: VecDeque<SimulatedStream>,
    waker: Option<Waker>,
}

impl SimulatedNetwork {
    /// Creates a network without listeners.
    #[must_use]
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            randomness: SeededRandomness::new(seed),
            clock: Clock::default(),
            state: Mutex::default(),
        })
    }

    /// Listens under a name that is unique in the network, until the acceptor is dropped.
    ///
    /// # Errors
    /// Returns `AddrInUse` if the name is taken.
    pub fn listen(
        self: &Arc<Self>,
        name: &str,
        address: SocketAddr,
    ) -> io::Result<SimulatedAcceptor> {
        let mut state = self.state.lock();
        if state.listeners.contains_key(name) {
            return Err(io::ErrorKind::AddrInUse.into());
        }

        let backlog = Arc::new(Mutex::new(Backlog {
            address,
            waiting: VecDeque::new(),
            waker: None,
        }));
        state
            .listeners
            .insert(name.to_owned(), Arc::clone(&backlog));

        Ok(SimulatedAcceptor {
            network: Arc::clone(self),
            name: name.to_owned(),
            address,
            backlog,
        })
    }

    /// Sets the network's time for the calling runtime, as a duration since the start of the network. Runtimes that
    /// share a network run in turn, and each must join at the current time of the others.
    pub fn join(&self, time: Duration) {
        self.clock.set(time);
    }

    /// Holds back all data from `from` to `to` until [`heal`](Self::heal) is called.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.state.lock().cuts.insert((from, to));
    }

    /// Restores all links that were cut, and delivers the data that was held back.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.cuts.clear();
        state.wake_all();
    }

    /// Restores the link from `from` to `to`, and delivers the data that was held back.
    pub fn restore(&self, from: IpAddr, to: IpAddr) {
        let mut state = self.state.lock();
        state.cuts.remove(&(from, to));
        state.wake_all();
    }

    /// Delays all data from `from` to `to` that is sent from now on.
    pub fn set_delay(&self, from: IpAddr, to: IpAddr, delay: Duration) {
        self.state.lock().delays.insert((from, to), delay);
    }

    /// The sum of the delays in both directions.
    #[must_use]
    pub fn round_trip(&self, one: IpAddr, other: IpAddr) -> Duration {
        let state = self.state.lock();
        state.delay(one, other) + state.delay(other, one)
    }

    fn is_cut(&self, from: IpAddr, to: IpAddr) -> bool {
        self.state.lock().cuts.contains(&(from, to))
    }

    /// Connects to the listener at an address. Waits while the link is cut in either direction.
    ///
    /// # Errors
    /// Returns `ConnectionRefused` if nothing listens there.
    pub async fn reach(
        self: &Arc<Self>,
        from: IpAddr,
        to: SocketAddr,
    ) -> io::Result<SimulatedStream> {
        /// The interval between attempts while the link is cut.
        const RETRY: Duration = Duration::from_millis(20);

        while self.is_cut(from, to.ip()) || self.is_cut(to.ip(), from) {
            tokio::time::sleep(RETRY).await;
        }

        tokio::time::sleep(self.latency() + self.round_trip(from, to.ip())).await;

        let listener = {
            let state = self.state.lock();
            let mut listeners = state.listeners.iter();
            listeners
                .find(|(_, backlog)| backlog.lock().address == to)
                .map(|(name, _)| name.clone())
        };

        self.connect_from(from, &listener.ok_or(io::ErrorKind::ConnectionRefused)?)
    }

    /// Connects to a listener from 127.0.0.1.
    ///
    /// # Errors
    /// Returns `ConnectionRefused` if there is no such listener.
    pub fn connect(self: &Arc<Self>, listener: &str) -> io::Result<SimulatedStream> {
        self.connect_from(IpAddr::V4(Ipv4Addr::LOCALHOST), listener)
    }

    /// Connects to a listener from a given address.
    ///
    /// # Errors
    /// Returns `ConnectionRefused` if there is no such listener.
    pub fn connect_from(
        self: &Arc<Self>,
        client: IpAddr,
        listener: &str,
    ) -> io::Result<SimulatedStream> {
        let mut state = self.state.lock();
        let backlog = state
            .listeners
            .get(listener)
            .cloned()
            .ok_or(io::ErrorKind::ConnectionRefused)?;
        let mut backlog = backlog.lock();

        state.clients = state.clients.wrapping_add(1);
        let client = SocketAddr::new(client, CLIENT_PORT_FIRST.wrapping_add(state.clients));
        let there = Arc::<Mutex<Pipe>>::default();
        let back = Arc::<Mutex<Pipe>>::default();

        state
            .connections
            .retain(|connection| connection.pipes.iter().any(|pipe| !pipe.lock().is_over()));
        let pipes = [Arc::clone(&there), Arc::clone(&back)];
        let client_ip = client.ip();
        let server_ip = backlog.address.ip();
        state.connections.push(SimulatedConnection {
            listener: listener.to_owned(),
            client: client_ip,
            server: server_ip,
            pipes,
        });

        let end = |incoming: &Arc<Mutex<Pipe>>, outgoing: &Arc<Mutex<Pipe>>, local, peer| {
            SimulatedStream {
                network: Arc::clone(self),
                incoming: Arc::clone(incoming),
                outgoing: Arc::clone(outgoing),
                local_address: local,
                peer_address: peer,
                arrival: None,
            }
        };

        let server = backlog.address;
        backlog
            .waiting
            .push_back(end(&there, &back, server, client));
        if let Some(waker) = backlog.waker.take() {
            waker.wake();
        }

        Ok(end(&back, &there, client, server))
    }

    /// Closes the connections of a process that dies, in the order in which they were opened. A runtime that is dropped
    /// closes them in another order each time.
    pub fn close_all(&self, process: IpAddr) {
        let state = self.state.lock();
        for connection in &state.connections {
            let [there, back] = &connection.pipes;
            let client = connection.client;
            let server = connection.server;
            for (end, peer, outgoing, incoming) in
                [(client, server, there, back), (server, client, back, there)]
            {
                if end == process {
                    close(outgoing, incoming, self.arrival() + state.delay(end, peer));
                }
            }
        }
    }

    /// Breaks all connections of a listener, like a failing router: both ends get an error at once.
    pub fn reset_connections(&self, listener: &str) {
        let state = self.state.lock();
        let connections = state
            .connections
            .iter()
            .filter(|connection| connection.listener == listener);
        for connection in connections {
            for pipe in &connection.pipes {
                pipe.lock().reset();
            }
        }
    }

    /// How many of `available` bytes are transferred at once: usually all, sometimes fewer.
    fn piece(&self, available: usize) -> usize {
        let number = self.randomness.next();
        if number.is_multiple_of(4) {
            1 + usize::try_from(number >> 8).unwrap_or(0) % available
        } else {
            available
        }
    }

    fn latency(&self) -> Duration {
        Duration::from_micros(self.randomness.next() % LATENCY_MAX_MICROS)
    }

    /// The arrival time of data that is sent now.
    fn arrival(&self) -> Duration {
        self.clock.now() + self.latency()
    }
}

/// Gives every name an address of its own, for tests whose servers go by name.
#[derive(Debug, Default)]
pub struct SimulatedHosts(Mutex<BTreeMap<String, IpAddr>>);

impl SimulatedHosts {
    /// The address of a name.
    #[must_use]
    pub fn address_of(&self, host: &str, port: u16) -> SocketAddr {
        let mut hosts = self.0.lock();
        let unused = IpAddr::from((hosts.len() as u128).to_be_bytes());
        SocketAddr::new(*hosts.entry(host.to_owned()).or_insert(unused), port)
    }

    /// The name that has this address, if any.
    #[must_use]
    pub fn host_at(&self, address: SocketAddr) -> Option<String> {
        self.0
            .lock()
            .iter()
            .find(|(_, own)| **own == address.ip())
            .map(|(host, _)| host.clone())
    }
}

/// A listener of a simulated network.
#[derive(Debug)]
pub struct SimulatedAcceptor {
    network: Arc<SimulatedNetwork>,
    name: String,
    address: SocketAddr,
    backlog: Arc<Mutex<Backlog>>,
}

impl Acceptor for SimulatedAcceptor {
    fn local_address(&self) -> SocketAddr {
        self.address
    }

    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn ByteStream>>> {
        let mut backlog = self.backlog.lock();
        match backlog.waiting.pop_front() {
            Some(stream) => Poll::Ready(Ok(Box::new(stream))),
            None => {
                backlog.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for SimulatedAcceptor {
    fn drop(&mut self) {
        self.network.state.lock().listeners.remove(&self.name);
        // Dropped after the lock is released: each stream closes its connection.
        let waiting = std::mem::take(&mut self.backlog.lock().waiting);
        drop(waiting);
    }
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Pipe {
    /// Each piece with its arrival time, which never decreases.
    pieces: VecDeque<(Duration, Bytes)>,
    size_bytes: usize,
    /// When the end of the stream arrives.
    finished: Option<Duration>,
    reader_gone: bool,
    broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn reset(&mut self) {
        self.broken = true;
        self.pieces.clear();
        self.wake();
    }

    fn wake(&mut self) {
        let wakers = [self.reader.take(), self.writer.take()];
        for waker in wakers.into_iter().flatten() {
            waker.wake();
        }
    }

    fn is_over(&self) -> bool {
        self.broken || self.reader_gone || self.finished.is_some()
    }

    fn arrival(&self, earliest: Duration) -> Duration {
        self.pieces
            .back()
            .map_or(earliest, |(last, _)| earliest.max(*last))
    }

    fn finish(&mut self, earliest: Duration) {
        if self.finished.is_none() {
            self.finished = Some(self.arrival(earliest));
            self.wake();
        }
    }
}

/// One end of a simulated connection. Clients use it through tokio's `AsyncRead` and `AsyncWrite`.
#[derive(Debug)]
pub struct SimulatedStream {
    network: Arc<SimulatedNetwork>,
    incoming: Arc<Mutex<Pipe>>,
    outgoing: Arc<Mutex<Pipe>>,
    local_address: SocketAddr,
    peer_address: SocketAddr,
    /// The timer that fires when the next piece arrives.
    arrival: Option<Pin<Box<Sleep>>>,
}

/// What has arrived at the reading end.
enum Arrival {
    /// The size of the first piece.
    Bytes(usize),
    End,
}

impl SimulatedStream {
    fn poll_arrived(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Arrival>> {
        loop {
            let is_cut = self.is_cut();
            let (what, at) = {
                let mut pipe = self.incoming.lock();
                if pipe.broken {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                if is_cut {
                    pipe.reader = Some(context.waker().clone());
                    return Poll::Pending;
                }

                if let Some((at, bytes)) = pipe.pieces.front() {
                    (Arrival::Bytes(bytes.len()), *at)
                } else if let Some(at) = pipe.finished {
                    (Arrival::End, at)
                } else {
                    pipe.reader = Some(context.waker().clone());
                    return Poll::Pending;
                }
            };

            if at <= self.network.clock.now() {
                return Poll::Ready(Ok(what));
            }

            ready!(self.poll_time(at, context));
        }
    }

    /// The arrival time of data that this end sends now.
    fn arrival(&self) -> Duration {
        let delay = self
            .network
            .state
            .lock()
            .delay(self.local_address.ip(), self.peer_address.ip());
        self.network.arrival() + delay
    }

    /// Whether the link from the peer is cut.
    fn is_cut(&self) -> bool {
        self.network
            .is_cut(self.peer_address.ip(), self.local_address.ip())
    }

    /// Waits until `at`, or until the connection breaks.
    fn poll_time(&mut self, at: Duration, context: &mut Context<'_>) -> Poll<()> {
        self.incoming.lock().reader = Some(context.waker().clone());

        let at = self.network.clock.instant(at);
        let timer = self
            .arrival
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(at)));
        if timer.deadline() != at {
            timer.as_mut().reset(at);
        }

        timer.as_mut().poll(context)
    }

    /// Takes up to `limit` of the bytes that have arrived. Returns no bytes at the end of the stream.
    fn poll_take(&mut self, context: &mut Context<'_>, limit: usize) -> Poll<io::Result<Bytes>> {
        let Arrival::Bytes(available) = ready!(self.poll_arrived(context))? else {
            return Poll::Ready(Ok(Bytes::new()));
        };

        let count = self.network.piece(available.min(limit));
        let mut pipe = self.incoming.lock();
        let Some((_, bytes)) = pipe.pieces.front_mut() else {
            return Poll::Ready(Ok(Bytes::new()));
        };

        let taken = bytes.split_to(count.min(bytes.len()));
        if !bytes.has_remaining() {
            pipe.pieces.pop_front();
        }

        pipe.size_bytes -= taken.len();
        if let Some(waker) = pipe.writer.take() {
            waker.wake();
        }

        Poll::Ready(Ok(taken))
    }

    fn poll_put(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut pipe = self.outgoing.lock();
        if pipe.broken || pipe.reader_gone || pipe.finished.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }

        let total: usize = parts.iter().map(|part| part.len()).sum();
        if total == 0 {
            return Poll::Ready(Ok(0));
        }

        let room = PIPE_CAPACITY_BYTES - pipe.size_bytes;
        if room == 0 {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }

        let count = self.network.piece(total.min(room));
        let mut bytes = BytesMut::with_capacity(count);
        for part in parts {
            bytes.extend_from_slice(&part[..part.len().min(count - bytes.len())]);
        }

        let at = pipe.arrival(self.arrival());
        pipe.pieces.push_back((at, bytes.freeze()));
        pipe.size_bytes += count;

        if let Some(waker) = pipe.reader.take() {
            waker.wake();
        }

        Poll::Ready(Ok(count))
    }
}

impl Drop for SimulatedStream {
    fn drop(&mut self) {
        close(&self.outgoing, &self.incoming, self.arrival());
    }
}

/// Closes one end of a connection.
fn close(outgoing: &Mutex<Pipe>, incoming: &Mutex<Pipe>, earliest: Duration) {
    outgoing.lock().finish(earliest);
    let mut incoming = incoming.lock();
    incoming.reader_gone = true;
    incoming.wake();
}

impl ByteStream for SimulatedStream {
    fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    fn poll_readable(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_arrived(context).map_ok(|_| ())
    }

    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> Poll<io::Result<usize>> {
        let bytes = ready!(self.poll_take(context, limit))?;
        buffer.extend_from_slice(&bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_reset(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut pipe = self.incoming.lock();
        if pipe.broken {
            return Poll::Ready(());
        }
        pipe.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn abandon(&mut self) {
        self.outgoing.lock().reset();
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
        _following: WriteHint,
    ) -> Poll<io::Result<usize>> {
        self.poll_put(context, parts)
    }
}

impl AsyncRead for SimulatedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0 {
            let bytes = ready!(self.poll_take(context, buffer.remaining()))?;
            buffer.put_slice(&bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimulatedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_put(context, &[IoSlice::new(bytes)])
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let earliest = self.arrival();
        self.outgoing.lock().finish(earliest);
        Poll::Ready(Ok(()))
    }
}

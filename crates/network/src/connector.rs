//! How a host name becomes a connection. Nodes, tools and the HTTP client open all of theirs here.
//!
//! A name may have several addresses, of which some are silent or lead to another node, and it may get new ones at any
//! time. So the attempts overlap (RFC 8305), an address counts only once its handshakes have succeeded, and no lookup
//! is cached.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::byte_stream::ByteStream;
use crate::client::Client;

/// How long an address may be silent before the next one is tried as well.
const UNTIL_NEXT_ADDRESS: Duration = Duration::from_millis(250);
/// How long the handshakes may take before the next address is tried as well. A process that hangs still accepts
/// connections.
const HANDSHAKES_ALONE: Duration = Duration::from_secs(1);
/// The time after which the name is looked up again, and its addresses get further attempts. The system repeats the
/// packets of an attempt ever more rarely, so that a new one succeeds sooner after an outage.
const UNTIL_NEXT_LOOKUP: Duration = Duration::from_secs(1);
/// The time from which a lookup is logged, because the requests that wait for it know only that they have timed out.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);
/// The age below which a connection outlasts refusals. The right node refuses, too, during an election, which
/// handshakes would prolong.
const REFUSED_AGE_MIN: Duration = Duration::from_secs(2);
/// How many avoided addresses are remembered for each name.
const AVOIDED_MAX: usize = 16;

/// The network below a [`Connector`].
pub trait Connect: Send + Sync + Debug {
    /// Looks up the addresses of a host, which may be an address itself.
    ///
    /// # Errors
    /// If the name is not known, or no name server answers.
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let address = host
            .parse()
            .map_err(|_| io::Error::other("this network has no names"));
        Box::pin(async move { Ok(vec![SocketAddr::new(address?, port)]) })
    }

    /// Connects to one address.
    ///
    /// # Errors
    /// The network's error, for example `ConnectionRefused`.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>>;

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
        Box::pin(async {
            Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "this network has no encryption",
            ))
        })
    }
}

/// Why no address of a host has given a connection. `E` is the error of the handshakes.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError<E> {
    /// The name has no known address.
    #[error("the lookup of its name has failed: {0}")]
    Lookup(io::Error),
    /// No address has accepted a connection.
    #[error("{error}")]
    Unreachable {
        /// A refusal if there was one, and otherwise `TimedOut` if an address was silent.
        error: io::Error,
        /// The addresses that have refused.
        refusing: BTreeSet<SocketAddr>,
    },
    /// The handshakes have failed at each address that has accepted a connection. This is the first error.
    #[error("{0}")]
    Handshake(E),
}

impl From<ConnectError<Self>> for io::Error {
    fn from(error: ConnectError<Self>) -> Self {
        match error {
            ConnectError::Lookup(_) => Self::other(error),
            ConnectError::Unreachable { error, .. } | ConnectError::Handshake(error) => error,
        }
    }
}

/// Opens connections to hosts, and remembers which of their addresses to try last.
#[derive(Debug)]
pub struct Connector {
    network: Arc<dyn Connect>,
    /// The addresses of each name whose peers have refused requests, with the latest refusal last.
    avoided: Mutex<BTreeMap<String, VecDeque<SocketAddr>>>,
    /// The names whose last lookup has failed. `None` if lookups are not logged.
    unresolved: Option<Mutex<BTreeSet<String>>>,
}

impl Connector {
    /// Creates a connector that logs nothing.
    #[must_use]
    pub fn new(network: Arc<dyn Connect>) -> Self {
        Self {
            network,
            avoided: Mutex::default(),
            unresolved: None,
        }
    }

    /// Logs when the lookups of a name begin to fail, and when they succeed again.
    #[must_use]
    pub fn with_log(self) -> Self {
        Self {
            unresolved: Some(Mutex::default()),
            ..self
        }
    }

    /// Returns the result of the first `handshakes` that succeed at an address of the host, and closes all other
    /// connections. Handshakes that have begun by the `deadline` may outlast it, and so need a limit of their own.
    ///
    /// # Errors
    /// As soon as the first lookup or all addresses have failed, and otherwise at the deadline.
    pub async fn connect<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        (host, port): (&str, u16),
        deadline: Instant,
        handshakes: impl Fn(Box<dyn ByteStream>) -> F,
    ) -> Result<T, ConnectError<E>> {
        let found = timeout_at(deadline, self.look_up(host, port)).await;
        let found = found
            .unwrap_or_else(|_| Err(no_name_server()))
            .map_err(ConnectError::Lookup)?;
        let mut attempts = Attempts::new(found);

        let look_up_later = || async {
            sleep(UNTIL_NEXT_LOOKUP).await;
            self.look_up(host, port).await
        };
        let mut lookup = Box::pin(look_up_later());

        let mut connecting = FuturesUnordered::new();
        let mut shaking = FuturesUnordered::new();
        let mut next_at = Instant::now();
        let mut is_late = false;
        while !shaking.is_empty() || !(is_late || attempts.have_all_failed()) {
            if !is_late
                && next_at <= Instant::now()
                && let Some(address) = attempts.waiting.pop_front()
            {
                connecting.push(async move { (address, self.network.connect(address).await) });
                next_at = Instant::now() + UNTIL_NEXT_ADDRESS;
            }

            tokio::select! {
                biased;
                Some((address, outcome)) = shaking.next() => match outcome {
                    Ok(connection) => return Ok(connection),
                    Err(error) => {
                        attempts.on_failed_handshake(address, error);
                        next_at = Instant::now();
                    }
                },
                Some((address, outcome)) = connecting.next(), if !is_late => match outcome {
                    Ok(stream) if attempts.accepting.insert(address) => {
                        let outcome = handshakes(stream);
                        shaking.push(async move { (address, outcome.await) });
                        next_at = Instant::now() + HANDSHAKES_ALONE;
                    }
                    Ok(_) => {}
                    Err(error) => {
                        attempts.errors.insert(address, error);
                        next_at = Instant::now();
                    }
                },
                () = sleep_until(deadline), if !is_late => is_late = true,
                found = &mut lookup, if !is_late => {
                    attempts.on_lookup(found.ok());
                    lookup.set(look_up_later());
                }
                () = sleep_until(next_at), if !is_late && !attempts.waiting.is_empty() => {}
            }
        }

        Err(attempts.into_error())
    }

    /// Reports that the peer of a connection to `host` has refused a request in a way that another node than the
    /// intended one would. Returns whether to close the connection, so that the name is looked up again. Its other
    /// addresses then come first.
    ///
    /// This is for peers that have not confirmed who they are, because they cannot, or because their `node.id` was not
    /// known.
    #[must_use]
    pub fn on_refusal(&self, host: &str, client: &Client) -> bool {
        if !is_name(host) {
            return false;
        }

        let address = client.peer_address();
        let mut avoided = self.avoided.lock();
        let addresses = avoided.entry(host.to_owned()).or_default();
        addresses.retain(|other| *other != address);
        addresses.push_back(address);
        if addresses.len() > AVOIDED_MAX {
            addresses.pop_front();
        }

        client.age() >= REFUSED_AGE_MIN
    }

    /// Returns at least one address, in the order in which they are tried.
    async fn look_up(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut lookup = self.network.resolve(host, port);
        let mut addresses = match timeout(SLOW_LOOKUP, &mut lookup).await {
            Ok(found) => {
                self.log(host, found.as_ref().err());
                found?
            }
            Err(_) => {
                self.log(host, Some(&no_name_server()));
                lookup.await?
            }
        };

        if let Some(avoided) = self.avoided.lock().get(host) {
            // The family stays the system's choice. It decides the source address, which ACLs and registrations depend
            // on.
            let is_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
            addresses.sort_by_key(|address| {
                (
                    address.is_ipv4() != is_ipv4,
                    avoided.iter().position(|it| it == address),
                )
            });
        }

        if addresses.is_empty() {
            Err(io::Error::other("it has no address"))
        } else {
            Ok(addresses)
        }
    }

    fn log(&self, host: &str, failure: Option<&io::Error>) {
        let Some(mut unresolved) = self.unresolved.as_ref().map(Mutex::lock) else {
            return;
        };

        match failure {
            Some(error) if unresolved.insert(host.to_owned()) => {
                tracing::warn!(host, %error, "cannot look up the name of another node");
            }
            None if unresolved.remove(host) => {
                tracing::info!(host, "can look up the name of another node again")
            }
            _ => {}
        }
    }
}

/// Whether a host is a name, and not an IP address.
#[must_use]
pub fn is_name(host: &str) -> bool {
    host.parse::<IpAddr>().is_err()
}

fn no_name_server() -> io::Error {
    io::Error::other("no name server has answered in time")
}

/// What is known about the addresses of a host while one connection is opened.
struct Attempts<E> {
    /// The addresses of the last lookup.
    addresses: Vec<SocketAddr>,
    /// The addresses that are due for an attempt.
    waiting: VecDeque<SocketAddr>,
    /// The addresses whose handshakes are under way.
    accepting: BTreeSet<SocketAddr>,
    errors: BTreeMap<SocketAddr, io::Error>,
    handshake_errors: Vec<(SocketAddr, E)>,
}

impl<E> Attempts<E> {
    fn new(addresses: Vec<SocketAddr>) -> Self {
        Self {
            waiting: addresses.iter().copied().collect(),
            addresses,
            accepting: BTreeSet::new(),
            errors: BTreeMap::new(),
            handshake_errors: Vec::new(),
        }
    }

    /// Gives each address another attempt. If the lookup has `found` nothing, the former addresses stay.
    fn on_lookup(&mut self, found: Option<Vec<SocketAddr>>) {
        if let Some(found) = found {
            self.waiting.retain(|address| found.contains(address));
            self.addresses = found;
        }

        for address in &self.addresses {
            if !self.waiting.contains(address) && !self.accepting.contains(address) {
                self.waiting.push_back(*address);
            }
        }
    }

    fn on_failed_handshake(&mut self, address: SocketAddr, error: E) {
        self.accepting.remove(&address);
        self.handshake_errors.push((address, error));
    }

    fn have_all_failed(&self) -> bool {
        let has_failed_handshake = |address| {
            self.handshake_errors
                .iter()
                .any(|(failed, _)| *failed == address)
        };

        self.addresses
            .iter()
            .all(|address| self.errors.contains_key(address) || has_failed_handshake(*address))
    }

    fn into_error(self) -> ConnectError<E> {
        let is_any_silent = !self.have_all_failed();
        if let Some((_, error)) = self.handshake_errors.into_iter().next() {
            return ConnectError::Handshake(error);
        }

        let is_refusal = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        let refusing = self
            .errors
            .iter()
            .filter(|(_, error)| is_refusal(error))
            .map(|(address, _)| *address)
            .collect();

        // Other errors mostly say that this machine lacks IPv6, which does not explain why IPv4 has failed.
        let error = self
            .errors
            .into_values()
            .max_by_key(is_refusal)
            .filter(|it| is_refusal(it) || !is_any_silent);

        ConnectError::Unreachable {
            error: error.unwrap_or_else(|| io::ErrorKind::TimedOut.into()),
            refusing,
        }
    }
}

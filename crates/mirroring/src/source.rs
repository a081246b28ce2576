//! The source of a mirror: where its brokers are, and the connections to them.
//!
//! The source is not trusted. The size of its responses, their elements, its throttle times and the number of its
//! brokers have limits, and each connection has to show the cluster id.

mod connection;
mod dialer;
mod error;
mod leaders;
mod login_gate;
mod security;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dohle_config::{MemoryBudget, MirrorConfig};
use dohle_model::{BrokerId, TopicName};
use dohle_network::Connect;
use dohle_protocol::Request;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{MetadataRequest, MetadataResponse};
use dohle_seams::Environment;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub use self::connection::SourceConnection;
use self::dialer::{Address, Dialer, shown};
pub use self::error::SourceError;
use self::leaders::adopt_later_leaders;
pub use self::security::{Plaintext, Protection, SourceSecurity};

const BROKERS_MAX: usize = 1000;
/// How long a broker may take to accept a connection before another one is tried as well, if any will do.
const UNTIL_NEXT_BROKER: Duration = Duration::from_secs(2);
/// How long metadata waits for a second broker, which may be the one that has failed.
const SECOND_VIEW_MAX: Duration = Duration::from_secs(3);
/// How many of the known brokers one search tries besides the bootstrap servers.
const TRIED_BROKERS_MAX: usize = 5;
/// A shared connection is replaced at this age. Its broker may be cut off from the controller and have stale metadata,
/// or its address may have passed to another broker.
const SHARED_AGE_MAX: Duration = Duration::from_secs(120);
/// For this time, requests share the failure of an attempt to connect.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// What a [`SourceCluster`] needs.
#[derive(Debug)]
pub struct SourceOptions {
    /// The name of the mirror.
    pub name: String,
    /// The settings of the mirror.
    pub config: MirrorConfig,
    /// The id that the source must have. Without one, the first connection decides.
    pub cluster_id: Option<String>,
    /// Opens streams.
    pub network: Arc<dyn Connect>,
    /// Encrypts the streams, and logs in.
    pub security: Arc<dyn SourceSecurity>,
    /// Runs the connections.
    pub environment: Environment,
    /// The budgets of this node, if its memory is limited.
    pub memory_budget: Option<MemoryBudget>,
}

/// The outcome of the last attempt to open a shared connection, and its time. It is locked during an attempt.
type Slot = tokio::sync::Mutex<Option<(Result<SourceConnection, SourceError>, Instant)>>;

/// The source of one mirror, as one broker reaches it.
#[derive(Debug)]
pub struct SourceCluster {
    dialer: Dialer,
    addresses: Mutex<BTreeMap<BrokerId, Address>>,
    /// The shared connections, by broker. `None` stands for any broker.
    shared: Mutex<BTreeMap<Option<BrokerId>, Arc<Slot>>>,
    /// The number of searches for any broker, each of which begins with another one.
    searches: AtomicUsize,
    /// The number of requests to a second broker, each of which goes to another one.
    second_views: AtomicUsize,
}

impl SourceCluster {
    /// Creates a source. This neither connects nor reads a file.
    #[must_use]
    pub fn new(options: SourceOptions) -> Self {
        Self {
            dialer: Dialer::new(options),
            addresses: Mutex::default(),
            shared: Mutex::default(),
            searches: 0.into(),
            second_views: 0.into(),
        }
    }

    /// The settings of the mirror.
    #[must_use]
    pub fn config(&self) -> &MirrorConfig {
        self.dialer.config()
    }

    /// The brokers in the last [metadata](Self::metadata).
    #[must_use]
    pub fn brokers(&self) -> Vec<BrokerId> {
        self.addresses.lock().keys().copied().collect()
    }

    /// Describes the brokers, and some topics or all. Creates no topic.
    ///
    /// A broker that is cut off from its controller goes on naming itself as leader, with its former end offsets. So a
    /// second broker is asked as well, and the later leader epochs count.
    ///
    /// # Errors
    /// If no broker answers, or its list of brokers cannot be used.
    pub async fn metadata(
        &self,
        topics: Option<&[TopicName]>,
    ) -> Result<MetadataResponse, SourceError> {
        let request = metadata_request(topics);
        let first = self.shared(None, self.connect_to_any()).await?;
        let mut metadata = first.request(&request).await?;

        let leave = || {
            self.shared.lock().remove(&None);
        };
        let listed = self
            .dialer
            .check_metadata(&metadata, first.address())
            .inspect_err(|_| leave())?;

        let others = if metadata.topics.is_empty() {
            Vec::new()
        } else {
            self.other_brokers(listed, first.address())
        };
        let views = others
            .into_iter()
            .map(|other| timeout(SECOND_VIEW_MAX, self.view_of(other, &request)));
        let views = join_all(Vec::from_iter(views)).await;
        for view in views.into_iter().flatten().flatten() {
            if adopt_later_leaders(&mut metadata, view) {
                leave();
            }
        }

        let addresses = broker_addresses(&metadata)?;
        let mut known = self.addresses.lock();
        let has_stayed = |id| {
            addresses
                .get(&id)
                .is_some_and(|new| known.get(&id).is_none_or(|old| old == new))
        };
        self.shared
            .lock()
            .retain(|broker, _| broker.is_none_or(has_stayed));
        *known = addresses;

        Ok(metadata)
    }

    /// Opens a connection that is not shared.
    ///
    /// # Errors
    /// If the broker is not known or cannot be reached, refuses the login, or belongs to another cluster.
    pub async fn connect(&self, broker: BrokerId) -> Result<SourceConnection, SourceError> {
        let address = || {
            self.addresses
                .lock()
                .get(&broker)
                .cloned()
                .ok_or(SourceError::UnknownBroker(broker))
        };

        if address().is_err() {
            self.metadata(Some(&[])).await?;
        }

        self.dialer.open(address()?, Some(broker)).await
    }

    /// The connection that all callers share for a broker, or for any one. Long polls do not belong there.
    ///
    /// # Errors
    /// See [`Self::connect`].
    pub async fn connection(
        &self,
        broker: Option<BrokerId>,
    ) -> Result<SourceConnection, SourceError> {
        // Boxed, so that each of many requests need not have room for the handshakes.
        match broker {
            Some(id) => {
                self.shared(broker, async { Box::pin(self.connect(id)).await })
                    .await
            }
            None => self.shared(None, self.connect_to_any()).await,
        }
    }

    /// Sends a request over the [shared connection](Self::connection).
    ///
    /// # Errors
    /// If there is no response. Error codes within one are left to the caller.
    pub async fn ask<Q: Request>(
        &self,
        broker: Option<BrokerId>,
        request: &Q,
    ) -> Result<Q::Response, SourceError> {
        self.ask_at_most(broker, i16::MAX, request).await
    }

    /// Like [`Self::ask`], in a version not above the given one.
    ///
    /// # Errors
    /// See [`Self::ask`].
    pub async fn ask_at_most<Q: Request>(
        &self,
        broker: Option<BrokerId>,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, SourceError> {
        self.connection(broker)
            .await?
            .request_at_most(version, request)
            .await
    }

    /// The version in which [`Self::ask`] sends a request.
    ///
    /// # Errors
    /// [`SourceError::Unsupported`] if there is none, and those of [`Self::connect`].
    pub async fn version_of<Q: Request>(
        &self,
        broker: Option<BrokerId>,
    ) -> Result<i16, SourceError> {
        self.connection(broker).await?.version_of::<Q>()
    }

    async fn shared(
        &self,
        broker: Option<BrokerId>,
        opening: impl Future<Output = Result<SourceConnection, SourceError>>,
    ) -> Result<SourceConnection, SourceError> {
        let slot = Arc::clone(self.shared.lock().entry(broker).or_default());
        let asked_at = Instant::now();

        let mut last = slot.lock().await;
        match &*last {
            Some((Ok(open), at)) if !open.has_ended() && at.elapsed() < SHARED_AGE_MAX => {
                Ok(open.clone())
            }
            Some((Err(error), at)) if asked_at < *at + RECONNECT_BACKOFF => Err(error.clone()),
            _ => last.insert((opening.await, Instant::now())).0.clone(),
        }
    }

    /// The next broker in turn besides the one at `first`. Two, if that address may be another name for one of them.
    fn other_brokers(
        &self,
        listed: BTreeMap<BrokerId, Address>,
        first: &str,
    ) -> Vec<(BrokerId, Address)> {
        let (same, mut others): (Vec<_>, Vec<_>) = listed
            .into_iter()
            .partition(|(_, address)| shown(address) == first);
        let turn = self.second_views.fetch_add(1, Ordering::Relaxed) % others.len().max(1);
        others.rotate_left(turn);
        others.truncate(if same.is_empty() { 2 } else { 1 });

        others
    }

    async fn view_of(
        &self,
        (id, address): (BrokerId, Address),
        request: &MetadataRequest,
    ) -> Result<MetadataResponse, SourceError> {
        let connection = self
            .shared(Some(id), self.dialer.open(address, Some(id)))
            .await?;
        let metadata = connection.request(request).await?;
        self.dialer
            .check_metadata(&metadata, connection.address())?;

        Ok(metadata)
    }

    /// The addresses to try. Known brokers and bootstrap servers take turns, because either may all be gone.
    fn candidates(&self) -> Vec<Address> {
        let search = self.searches.fetch_add(1, Ordering::Relaxed);
        let known = self.addresses.lock();
        let bootstrap = &self.config().bootstrap_servers;
        let mut candidates = Vec::new();
        for turn in 0..bootstrap.len().max(TRIED_BROKERS_MAX) {
            let broker = if turn < TRIED_BROKERS_MAX {
                known.values().nth((search + turn) % known.len().max(1))
            } else {
                None
            };
            let server = bootstrap.get((search + turn) % bootstrap.len().max(1));

            for address in broker.into_iter().chain(server) {
                if !candidates.contains(address) {
                    candidates.push(address.clone());
                }
            }
        }

        candidates
    }

    async fn connect_to_any(&self) -> Result<SourceConnection, SourceError> {
        let mut candidates = self.candidates().into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure = SourceError::Unreachable("the source has no address".to_owned());
        loop {
            if let Some(address) = candidates.next() {
                attempts.push(self.dialer.open(address, None));
            }

            match timeout(UNTIL_NEXT_BROKER, attempts.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error @ (SourceError::Settings(_) | SourceError::Login(_))))) => {
                    return Err(error);
                }
                // A broker that answers explains more than one that is down.
                Ok(Some(Err(error))) if matches!(failure, SourceError::Unreachable(_)) => {
                    failure = error
                }
                Ok(None) => return Err(failure),
                Ok(Some(Err(_))) | Err(_) => {}
            }
        }
    }
}

pub(crate) fn metadata_request(topics: Option<&[TopicName]>) -> MetadataRequest {
    let topic = |name: &TopicName| MetadataRequestTopic {
        name: Some(name.to_string()),
        ..Default::default()
    };
    let topics = topics.map(|names| names.iter().map(topic).collect());

    MetadataRequest {
        topics,
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

/// The host and port of each broker of a source.
///
/// # Errors
/// If there are none or too many, or one is invalid.
pub fn broker_addresses(
    metadata: &MetadataResponse,
) -> Result<BTreeMap<BrokerId, Address>, SourceError> {
    let count = metadata.brokers.len();
    let code = metadata.error_code;
    if code != 0 {
        return Err(SourceError::Malformed(format!(
            "its metadata has the error {code}"
        )));
    }

    if !(1..=BROKERS_MAX).contains(&count) {
        return Err(SourceError::Malformed(format!(
            "it names {count} brokers, and not 1 to {BROKERS_MAX}"
        )));
    }

    let addresses = metadata
        .brokers
        .iter()
        .map(|broker| match u16::try_from(broker.port) {
            Ok(port) if is_word(&broker.host) => {
                Ok((BrokerId(broker.node_id), (broker.host.clone(), port)))
            }
            _ => Err(SourceError::Malformed(format!(
                "broker {} has no valid address",
                broker.node_id
            ))),
        });

    addresses.collect()
}

/// Whether a host or a cluster id can be stored and shown as it is.
fn is_word(text: &str) -> bool {
    (1..=255).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

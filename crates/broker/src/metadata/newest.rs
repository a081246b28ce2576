//! The metadata by which a controller judges logins and requests.
//!
//! The leader brings the log to the other controllers, so each of them decides whether to let it in. One that has
//! missed a new password or ACL would refuse the very node that has it. So a controller that is not active also fetches
//! committed metadata from the others, and judges by that until its own log has come as far. It takes metadata only
//! over connections that it has opened itself, to the controllers of its configuration and of its log, and has verified
//! as their listener allows. Such an address may have passed to another machine, so the others are asked only while no
//! leader is in contact, and the configuration is the last resort of a node that has not caught up since its start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_metadata::founding::FoundingState;
use dohle_network::{CallError, Client};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{FollowMetadataRequest, FollowMetadataResponse};
use dohle_quorum::{ControllerHandle, Endpoints, MetadataProvenance, replay_response};
use dohle_seams::{Environment, OffloadExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use crate::outbound::dialer::{Destination, Dialer};

/// The time between two requests to a controller.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two requests while nothing is known about the ACLs. The first election of a cluster may wait for
/// that.
const INTERVAL_WITHOUT_METADATA: Duration = Duration::from_millis(100);
/// How long a starting controller relies on the voters in its log alone. Afterwards it assumes that all of them may
/// have moved.
const UNTIL_CONFIGURED_ADDRESSES: Duration = Duration::from_secs(10);
/// How long a response may take, which may be a large snapshot.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The host and port of a controller.
type Address = (String, u16);

/// The newest committed metadata that this node has seen.
#[derive(Clone, Debug)]
pub(crate) struct NewestMetadata {
    controller: ControllerHandle,
    /// What other controllers have sent, until this one has it, too. It is never empty.
    fetched: Arc<ArcSwapOption<(Arc<Image>, MetadataProvenance)>>,
    /// Whether a majority of the voters has been found without metadata.
    is_new_cluster: Arc<AtomicBool>,
}

impl NewestMetadata {
    /// The node's own metadata, until a [`MetadataFetcher`] finds newer.
    pub(crate) fn of(controller: ControllerHandle) -> Self {
        Self {
            controller,
            fetched: Arc::default(),
            is_new_cluster: Arc::default(),
        }
    }

    /// The newest image.
    pub(crate) fn image(&self) -> Arc<Image> {
        // In this order, because the fetched image is dropped once the own one has reached it.
        let fetched = self.fetched.load_full();
        let own = self.controller.image();
        fetched
            .filter(|it| it.1.offset > own.metadata_offset())
            .map_or(own, |it| Arc::clone(&it.0))
    }

    /// The newest image, and the point by which another controller recognizes its history.
    fn image_with_point(&self) -> (Arc<Image>, MetadataProvenance) {
        let fetched = self.fetched.load_full();
        let own = self.controller.image_with_point();
        fetched
            .filter(|it| it.1.offset > own.1.offset)
            .map_or(own, Arc::unwrap_or_clone)
    }

    /// Whether the image says anything about the cluster's ACLs. With a new disk, it lacks them even if there are some.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_new_cluster.load(Ordering::Relaxed) || !self.image().is_empty()
    }

    /// Adopts an image of another controller, unless a newer one is known.
    fn offer(&self, image: Arc<Image>, point: MetadataProvenance) {
        let offered = Arc::new((image, point));
        self.fetched.rcu(|known| {
            let newer = known
                .as_ref()
                .filter(|known| known.1.offset >= point.offset);
            Some(Arc::clone(newer.unwrap_or(&offered)))
        });
    }

    /// Frees the fetched image if it adds nothing. A controller that is up to date has everything that counts, whatever
    /// the offsets are: the cluster may have been restored from a backup.
    fn release(&self, is_up_to_date: bool) {
        let own = self.controller.image();
        if !own.is_empty() {
            self.fetched.rcu(|known| {
                known
                    .clone()
                    .filter(|it| !is_up_to_date && it.1.offset > own.metadata_offset())
            });
        }
    }
}

/// The addresses at which a controller has answered that it has no metadata.
type EmptyControllers = Mutex<BTreeSet<Address>>;

/// Fetches metadata from the other controllers. Any of them answers, because a quorum may need this one to elect a
/// leader.
pub(crate) struct MetadataFetcher {
    pub(crate) newest: NewestMetadata,
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) cluster_id: String,
    pub(crate) dialer: Dialer,
    pub(crate) environment: Environment,
    /// The term in which this node is the active controller.
    pub(crate) active_in: watch::Receiver<Option<u64>>,
    /// Whether this voter was one of Apache Kafka. Its cluster is not new, although it may not know of any committed
    /// metadata yet.
    pub(crate) is_adopted: bool,
}

impl MetadataFetcher {
    /// Runs until the task is aborted. Each address has a task of its own, so that a controller that hangs delays no
    /// other.
    pub(crate) async fn run(self) {
        let fetcher = Arc::new(self);
        let mut active_in = fetcher.active_in.clone();
        let mut tasks = JoinSet::new();
        let mut followed = BTreeMap::<Address, AbortHandle>::new();

        let empty = Arc::new(EmptyControllers::default());
        let started = Instant::now();
        let mut has_been_up_to_date = false;
        loop {
            let is_active = active_in.borrow_and_update().is_some();
            let is_up_to_date = is_active || fetcher.newest.controller.has_caught_up();
            has_been_up_to_date |= is_up_to_date;

            let doubts_voters =
                !has_been_up_to_date && started.elapsed() >= UNTIL_CONFIGURED_ADDRESSES;
            let wanted = if is_up_to_date {
                BTreeSet::new()
            } else {
                fetcher.addresses(doubts_voters)
            };
            followed
                .extract_if(.., |address, _| !wanted.contains(address))
                .for_each(|(_, task)| task.abort());

            for address in wanted {
                followed.entry(address.clone()).or_insert_with(|| {
                    tasks.spawn(Arc::clone(&fetcher).follow(address, Arc::clone(&empty)))
                });
            }

            while tasks.try_join_next().is_some() {}
            fetcher.newest.release(is_up_to_date);

            tokio::select! {
                changed = active_in.changed() => if changed.is_err() {
                    return;
                },
                () = sleep(INTERVAL), if !is_active => {}
            }
        }
    }

    /// The leader if it is in contact. Otherwise the voters of the log, and also the controllers of the configuration
    /// if this node `doubts_voters` or does not know where they are.
    fn addresses(&self, doubts_voters: bool) -> BTreeSet<Address> {
        if let Some(leader) = self.newest.controller.live_leader() {
            return BTreeSet::from([leader]);
        }

        let voters = self.newest.controller.voters();
        // A voter that has founded its quorum alone has no address at first.
        let lacks_address = voters.is_empty()
            || voters
                .iter()
                .any(|(_, Endpoints(endpoints))| endpoints.is_empty());

        let mut addresses: BTreeSet<Address> = BTreeSet::new();
        if doubts_voters || lacks_address {
            addresses.extend(self.config.controller_addresses.iter().cloned());
        }

        for (id, Endpoints(endpoints)) in voters {
            let Some(endpoint) = endpoints.into_iter().next() else {
                continue;
            };

            let address = (endpoint.host, endpoint.port);

            if id == self.config.node_id.0 {
                addresses.remove(&address);
            } else {
                addresses.insert(address);
            }
        }

        addresses
    }

    async fn follow(self: Arc<Self>, address: Address, empty: Arc<EmptyControllers>) {
        let mut connection = None;
        let mut last_refusal = None;
        loop {
            match self.fetch(&address, &mut connection).await {
                Ok(()) => {
                    last_refusal = None;
                    if !self.newest.is_loaded() && !self.is_adopted {
                        self.count_as_empty(&address, &empty);
                    }
                }
                Err(FetchError::Refused(reason)) if last_refusal.as_ref() != Some(&reason) => {
                    let (host, port) = &address;
                    tracing::warn!(
                        host,
                        port,
                        reason,
                        "cannot get the users and ACLs from another controller"
                    );

                    last_refusal = Some(reason);
                }
                Err(FetchError::Refused(reason) | FetchError::Unavailable(reason)) => {
                    tracing::debug!(reason, "another controller sends no metadata");
                }
            }

            sleep(if self.newest.is_loaded() {
                INTERVAL
            } else {
                INTERVAL_WITHOUT_METADATA
            })
            .await;
        }
    }

    /// A majority of voters without metadata is the sign of a new cluster, but only for one of its founders.
    fn count_as_empty(&self, address: &Address, empty: &EmptyControllers) {
        let voters = self.newest.controller.voters();
        let own_id = self.config.node_id.0;
        let mut empty = empty.lock();
        empty.insert(address.clone());

        let empty_voters = voters.iter().filter(|(id, Endpoints(endpoints))| {
            *id == own_id
                || endpoints
                    .iter()
                    .any(|it| empty.contains(&(it.host.clone(), it.port)))
        });

        if voters.iter().any(|(id, _)| *id == own_id) && empty_voters.count() > voters.len() / 2 {
            self.newest.is_new_cluster.store(true, Ordering::Relaxed);
        }
    }

    /// Asks one controller for what follows the newest image. `connection` is kept as long as it answers.
    async fn fetch(
        &self,
        (host, port): &Address,
        connection: &mut Option<Client>,
    ) -> Result<(), FetchError> {
        let client = match connection.take().filter(|client| !client.has_ended()) {
            Some(client) => client,
            None => {
                let client_id = format!("controller-{}", self.config.node_id);
                let runtime = &self.environment.control_runtime;

                // A voter that two names lead to must not count twice among the empty ones.
                let voter = self.newest.controller.voters().into_iter().find(
                    |(_, Endpoints(endpoints))| {
                        endpoints
                            .iter()
                            .any(|endpoint| endpoint.host == *host && endpoint.port == *port)
                    },
                );

                let destination =
                    voter.map_or(Destination::Controller, |(id, _)| Destination::Replica(id));
                self.dialer
                    .dial(destination, (host, *port), &client_id, runtime)
                    .await?
            }
        };

        if client.is_kafkas_controller() {
            *connection = Some(client).filter(|client| !self.dialer.on_refusal(host, client));
            return Err(FetchError::Unavailable("it runs Apache Kafka".to_owned()));
        }

        let (known, point) = self.newest.image_with_point();
        let own = known.founding_state();
        let told = FoundingState::from_field(client.versions().founding.as_deref());

        // A controller that had no metadata when the connection opened may have any founding by now.
        if own.conflicts_with(told) || (own.has_metadata() && told == FoundingState::Empty) {
            return Err(FetchError::Unavailable(format!("it has {told}")));
        }

        let request = FollowMetadataRequest {
            cluster_id: self.cluster_id.clone(),
            broker_id: -1,
            controller_id: self.config.node_id.0,
            offset: point.offset,
            entry_epoch: point.epoch,
            decided_at_ms: point.decided_at_ms,
            ..Default::default()
        };

        let answer = client.request(&request, Instant::now() + ANSWER_MAX).await;
        // A controller that is not active denies the request with a redirection.
        if matches!(answer, Ok(_) | Err(CallError::Redirected(_))) {
            let is_served = answer
                .as_ref()
                .is_ok_and(|answer| answer.error_code == ErrorCode::None.code());
            *connection =
                Some(client).filter(|client| is_served || !self.dialer.on_refusal(host, client));
        }

        self.apply_response(
            known,
            answer.map_err(|error| FetchError::Unavailable(error.to_string()))?,
        )
        .await
    }

    /// Applies the response to a request for what follows `known`.
    async fn apply_response(
        &self,
        known: Arc<Image>,
        answer: FollowMetadataResponse,
    ) -> Result<(), FetchError> {
        match ErrorCode::from_code(answer.error_code) {
            Some(ErrorCode::None) => {}
            Some(ErrorCode::InvalidRequest) => {
                return Err(FetchError::Unavailable("it is this controller".to_owned()));
            }
            error => {
                let name = || error.map_or("an unknown error", ErrorCode::name).to_owned();
                return Err(FetchError::Refused(
                    answer.error_message.unwrap_or_else(name),
                ));
            }
        }

        if answer.snapshot.is_none() && answer.entries.is_empty() {
            return Ok(());
        }

        let epoch = answer.entry_epoch;
        let decided_at_ms = answer.decided_at_ms;

        let replayed = self
            .environment
            .offload
            .run(move || replay_response(known, &answer, drop))
            .await;
        let image = replayed.map_err(|error| FetchError::Refused(error.to_string()))?;
        if !image.is_empty() {
            let point = MetadataProvenance {
                offset: image.metadata_offset(),
                epoch,
                decided_at_ms,
            };
            self.newest.offer(image, point);
        }

        Ok(())
    }
}

/// Why a controller has sent no metadata.
enum FetchError {
    /// The controller is down or cut off, which the quorum reports.
    Unavailable(String),
    /// An operator has to act.
    Refused(String),
}

impl From<std::io::Error> for FetchError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::PermissionDenied => Self::Refused(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

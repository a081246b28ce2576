//! Measures requests against the quotas of their clients, across all connections and threads of a node.
//!
//! Request time is the time for which a thread runs the code of a request. A request that waits is not polled, and so
//! costs nothing.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_controller::Controller;
use dohle_metadata::Image;
use dohle_network::{Connection, Outcome};
use dohle_protocol::header::RequestHeader;
use dohle_protocol::{ApiKey, Message};
use dohle_quorum::ControllerHandle;
use dohle_quotas::{Quota, QuotaKind, QuotaWindow, Usage, throttle_time_ms};
use tokio::time::{Instant, timeout};

use super::sharded_ledger::ShardedLedger;

/// How long [`mutation_usage`] waits for a controller that is busy or cannot commit.
const CONTROLLER_WAIT_MAX: Duration = Duration::from_millis(500);

/// The quotas of `controller_mutation_rate` in use. Empty unless the active controller runs in this node.
pub(crate) async fn mutation_usage(controller: &ControllerHandle) -> Vec<Usage> {
    if !controller.image().accounts().quota_table().limits_clients() {
        return Vec::new();
    }

    timeout(
        CONTROLLER_WAIT_MAX,
        controller.inspect(Controller::mutation_usage),
    )
    .await
    .ok()
    .flatten()
    .unwrap_or_default()
}

/// The use of the quotas that each node enforces by itself.
#[derive(Debug)]
pub(crate) struct ClientQuotaManager {
    origin: Instant,
    produced: ShardedLedger,
    fetched: ShardedLedger,
    worked: ShardedLedger,
}

impl ClientQuotaManager {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        let window = QuotaWindow::new(config.quota_window_num, config.quota_window_size_seconds);
        let [produced, fetched, worked] =
            [QuotaKind::Produce, QuotaKind::Fetch, QuotaKind::Request]
                .map(|kind| ShardedLedger::new(kind, window));

        Self {
            origin: Instant::now(),
            produced,
            fetched,
            worked,
        }
    }

    /// The meter for a client's request.
    pub(crate) fn meter(
        self: &Arc<Self>,
        image: &Image,
        connection: &Connection,
        header: &RequestHeader,
    ) -> Meter {
        let table = image.accounts().quota_table();
        let session = connection.session();
        let quota = |kind| {
            table.of_client(
                kind,
                session.principal().name(),
                header.client_id.as_deref(),
            )
        };

        let bytes = match ApiKey::from_code(header.api_key) {
            Some(ApiKey::Produce) => quota(QuotaKind::Produce),
            Some(ApiKey::Fetch | ApiKey::ShareFetch) => quota(QuotaKind::Fetch),
            _ => None,
        };

        let time = quota(QuotaKind::Request);
        let is_limited = bytes.is_some() || time.is_some();
        Meter(is_limited.then(|| {
            Arc::new(Quotas {
                quota_manager: Arc::clone(self),
                connection: connection.id(),
                bytes,
                time,
            })
        }))
    }

    /// The quotas in use.
    pub(crate) fn usage(&self) -> Vec<Usage> {
        [&self.produced, &self.fetched, &self.worked]
            .iter()
            .flat_map(|it| it.usage(self.now()))
            .collect()
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }
}

/// The quotas of one request.
struct Quotas {
    quota_manager: Arc<ClientQuotaManager>,
    connection: u64,
    bytes: Option<Quota>,
    time: Option<Quota>,
}

/// Counts the use of one request. The default is for a request without quotas: it reads no clock and takes no lock.
#[derive(Clone, Default)]
pub(crate) struct Meter(Option<Arc<Quotas>>);

impl Meter {
    fn bytes(&self) -> Option<(&ClientQuotaManager, &Quota)> {
        self.0
            .as_ref()
            .and_then(|quotas| Some((&*quotas.quota_manager, quotas.bytes.as_ref()?)))
    }

    fn time(&self) -> Option<(&ClientQuotaManager, &Quota)> {
        self.0
            .as_ref()
            .and_then(|quotas| Some((&*quotas.quota_manager, quotas.time.as_ref()?)))
    }

    /// Whether the client has a quota for request time.
    pub(crate) fn is_timed(&self) -> bool {
        self.time().is_some()
    }

    /// Runs `work` as request time.
    pub(crate) fn time_work<T>(&self, work: impl FnOnce() -> T) -> T {
        let Some((quota_manager, quota)) = self.time() else {
            return work();
        };

        let began = quota_manager.now();
        let result = work();
        let now = quota_manager.now();
        quota_manager.worked.lock(quota).count(
            quota,
            now.saturating_sub(began).as_secs_f64() * 100.0,
            now,
        );

        result
    }

    /// Runs both stages of a request as request time.
    pub(crate) async fn time_request<E>(
        &self,
        stage_one: impl Future<Output = Result<Outcome, E>>,
    ) -> Result<Outcome, E> {
        let mut stage_one = pin!(stage_one);
        let outcome =
            poll_fn(|context| self.time_work(|| stage_one.as_mut().poll(context))).await?;
        let meter = self.clone();

        Ok(outcome.map_later(|mut later| {
            Box::pin(poll_fn(move |context| {
                meter.time_work(|| later.as_mut().poll(context))
            }))
        }))
    }

    /// The delay for the request time so far. The work that is still running counts for the client's next response.
    pub(crate) fn delay_for_time(&self) -> Duration {
        self.time()
            .map_or(Duration::ZERO, |(quota_manager, quota)| {
                quota_manager
                    .worked
                    .lock(quota)
                    .charge(quota, 0.0, quota_manager.now())
            })
    }

    /// Writes the throttle time into a response, unless the controller has put a longer one there. Returns how long to
    /// mute the connection.
    pub(crate) fn throttle(&self, response: &mut impl Message) -> Duration {
        let delay = self.delay_for_time();
        let Some(throttle_ms) = response.throttle_time_ms_mut() else {
            return delay;
        };
        *throttle_ms = throttle_time_ms(delay).max(*throttle_ms);
        Duration::from_millis(throttle_ms.unsigned_abs().into())
    }

    /// Counts a produce request, and returns the delay for it.
    pub(crate) fn charge_produced(&self, size_bytes: usize) -> Duration {
        let Some((quota_manager, quota)) = self.bytes() else {
            return Duration::ZERO;
        };

        quota_manager
            .produced
            .lock(quota)
            .charge(quota, size_bytes as f64, quota_manager.now())
    }

    /// The most bytes that the quota lets one fetch have.
    pub(crate) fn fetch_max_bytes(&self) -> usize {
        let Some(Quotas {
            quota_manager,
            connection,
            bytes: Some(quota),
            ..
        }) = self.0.as_deref()
        else {
            return usize::MAX;
        };

        quota_manager
            .fetched
            .lock(quota)
            .share(quota, *connection, quota_manager.now())
            .ceil() as usize
    }

    /// Counts the records of a fetch response if the quota has room for them, and for the fetches that were refused
    /// earlier.
    ///
    /// # Errors
    /// Returns the delay after which the client should fetch again.
    pub(crate) fn admit_fetched(&self, size_bytes: impl FnOnce() -> usize) -> Result<(), Duration> {
        let Some(Quotas {
            quota_manager,
            connection,
            bytes: Some(quota),
            ..
        }) = self.0.as_deref()
        else {
            return Ok(());
        };

        let amount = size_bytes() as f64;
        quota_manager.fetched.lock(quota).admit_in_turn(
            quota,
            *connection,
            amount,
            quota_manager.now(),
        )
    }

    /// Counts the rest of a fetch response, whose size is only known once it is encoded.
    pub(crate) fn count_fetched(&self, size_bytes: impl FnOnce() -> usize) {
        if let Some((quota_manager, quota)) = self.bytes() {
            let amount = size_bytes() as f64;
            quota_manager
                .fetched
                .lock(quota)
                .count(quota, amount, quota_manager.now());
        }
    }
}

//! Answers the requests of clients, and owns the state that they share.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::ServerConfig;
use dohle_model::Uuid;
use dohle_network::Connect;
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::{Compression, decompress};
use dohle_protocol::messages::{GetTelemetrySubscriptionsResponse, PushTelemetryRequest};
use dohle_seams::{Environment, Randomness, RandomnessExt as _, WallClock};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::client::Client;
use crate::collector::HttpCollector;
use crate::export::ExportQueue;
use crate::instance::Instance;
use crate::otlp::{self, LabelError};
use crate::schema::{has_clock_skew, is_metrics_data};
use crate::settings::{Settings, SettingsError, Temporality};
use crate::subscriptions::{ClientSubscription, Subscription};

/// The codecs that clients may use, in the order of preference.
const CODECS: [Compression; 4] = [
    Compression::Zstd,
    Compression::Lz4,
    Compression::Gzip,
    Compression::Snappy,
];
/// How much labels may add to a push of the largest size. They repeat for each resource.
const LABEL_BYTES_MAX: usize = 256 * 1024;
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The client telemetry of a broker that has a collector. The export ends when this is dropped.
#[derive(Debug)]
pub struct ClientTelemetry {
    subscriptions: ArcSwap<Vec<Subscription>>,
    /// The client instances by connection. So the limits on connections bound this map, and no client can end or
    /// throttle the pushes of another.
    instances: Mutex<HashMap<u64, Option<Instance>>>,
    queue: ExportQueue,
    refused: AtomicU64,
    /// `telemetry.max.bytes`
    push_bytes_max: usize,
    temporality: Temporality,
    broker_labels: [(&'static str, String); 2],
    clock: Arc<dyn WallClock>,
    randomness: Arc<dyn Randomness>,
    _exporter: JoinSet<()>,
}

/// The values of the broker's own metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Statistics {
    /// Connected client instances.
    pub instances: usize,
    /// Pushes that the collector has taken.
    pub exported: u64,
    /// Pushes that the collector has rejected.
    pub dropped: u64,
    /// Pushes that were answered with an error.
    pub refused: u64,
    /// The size of the pushes that wait for the collector.
    pub queued_bytes: usize,
}

impl ClientTelemetry {
    /// Starts the export, without any subscription. Returns `None` if `config` names no collector. This opens no
    /// connection.
    ///
    /// # Errors
    /// If the settings of the collector cannot be used.
    pub fn start(
        config: &ServerConfig,
        cluster_id: &str,
        network: Arc<dyn Connect>,
        environment: &Environment,
    ) -> Result<Option<Self>, SettingsError> {
        let Some(settings) = Settings::read(config.static_values())? else {
            return Ok(None);
        };

        let collector = HttpCollector::new(&settings, network, environment)?;
        let (queue, exporter) = ExportQueue::new(
            settings.queue_bytes_max,
            collector,
            Arc::clone(&environment.randomness),
        );
        let mut task = JoinSet::new();
        task.spawn_on(exporter.run(), &environment.control_runtime);

        Ok(Some(Self {
            subscriptions: ArcSwap::default(),
            instances: Mutex::default(),
            queue,
            refused: AtomicU64::new(0),
            push_bytes_max: config.telemetry_max_bytes.try_into().unwrap_or(0),
            temporality: settings.temporality,
            broker_labels: [
                ("node_id", config.node_id.to_string()),
                ("cluster_id", cluster_id.to_owned()),
            ],
            clock: Arc::clone(&environment.clock),
            randomness: Arc::clone(&environment.randomness),
            _exporter: task,
        }))
    }

    /// Replaces all subscriptions, given by name and settings. Logs those that cannot be used.
    pub fn set_subscriptions<'a>(
        &self,
        all: impl Iterator<Item = (&'a str, BTreeMap<String, String>)>,
    ) {
        let usable = all.filter_map(|(subscription, settings)| {
            let parsed = Subscription::new(&settings);
            parsed
                .inspect_err(
                    |error| tracing::warn!(subscription, %error, "the subscription has no effect"),
                )
                .ok()
        });

        self.subscriptions.store(Arc::new(usable.collect()));
    }

    /// Answers GetTelemetrySubscriptions. A client with the id zero gets a new one.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client asks again before its interval has passed.
    pub fn subscription(
        &self,
        client: &Client,
        id: Uuid,
    ) -> Result<GetTelemetrySubscriptionsResponse, ErrorCode> {
        let id = if id.is_zero() {
            self.randomness.uuid()
        } else {
            id
        };
        let subscription = ClientSubscription::new(
            &self.subscriptions.load(),
            self.temporality,
            id,
            &client.selectors(id),
        );

        self.with_instance(client, id, &subscription, |instance| {
            instance.admit_get(Instant::now())
        })?;

        Ok(GetTelemetrySubscriptionsResponse {
            client_instance_id: id,
            subscription_id: subscription.id,
            accepted_compression_types: CODECS
                .iter()
                .filter_map(|codec| codec.code().try_into().ok())
                .collect(),
            push_interval_ms: subscription.interval_ms,
            telemetry_max_bytes: self.push_bytes_max.try_into().unwrap_or(i32::MAX),
            delta_temporality: self.temporality == Temporality::Delta,
            requested_metrics: subscription.prefixes,
            ..Default::default()
        })
    }

    /// Answers PushTelemetry: decompresses and labels the metrics, and queues them for the collector. This may take
    /// milliseconds of CPU time.
    ///
    /// # Errors
    /// Kafka's error for a reserved id, an early push, a stale subscription, an unknown codec, too many bytes or
    /// malformed ones. THROTTLING_QUOTA_EXCEEDED also stands for a full queue.
    pub fn push(&self, client: &Client, request: &PushTelemetryRequest) -> Result<(), ErrorCode> {
        self.enqueue(client, request).inspect_err(|error| {
            self.refused.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(client_id = client.id, address = %client.address, ?error, "a push of metrics is refused");
        })
    }

    fn enqueue(&self, client: &Client, request: &PushTelemetryRequest) -> Result<(), ErrorCode> {
        let id = request.client_instance_id;
        if [Uuid::ZERO, Uuid::ONE].contains(&id) {
            return Err(ErrorCode::InvalidRequest);
        }

        let selectors = client.selectors(id);
        let subscription =
            ClientSubscription::new(&self.subscriptions.load(), self.temporality, id, &selectors);
        let admit = |instance: &mut Instance| {
            instance.admit_push(request, self.push_bytes_max, Instant::now())
        };
        let compression = self.with_instance(client, id, &subscription, admit)?;

        // Clients without a matching metric name their codec, but send no byte.
        if request.metrics.is_empty() {
            return Ok(());
        }

        // Clients never push again after INVALID_RECORD, so metrics that are only too many get another error.
        let plain =
            decompress(compression, &request.metrics, self.push_bytes_max).map_err(|error| {
                let is_too_large = error.kind() == io::ErrorKind::FileTooLarge;
                if is_too_large {
                    ErrorCode::TelemetryTooLarge
                } else {
                    ErrorCode::InvalidRecord
                }
            })?;

        if !is_metrics_data(&plain) {
            return Err(ErrorCode::InvalidRecord);
        }

        let labels = selectors
            .into_iter()
            .chain([("principal", client.principal.clone())]);
        let labels: Vec<_> = labels.chain(self.broker_labels.clone()).collect();
        match otlp::add_labels(&plain, &labels, self.push_bytes_max + LABEL_BYTES_MAX) {
            Ok(metrics) if metrics.is_empty() => Ok(()),
            Ok(metrics) => self
                .queue
                .add(metrics, has_clock_skew(&plain, self.clock.now_ms())),
            Err(LabelError::Malformed(_)) => Err(ErrorCode::InvalidRecord),
            Err(LabelError::TooLarge) => Err(ErrorCode::TelemetryTooLarge),
        }
    }

    /// Begins to remember the client instance of a connection. Returns whether the connection is new, in which case the
    /// caller must report its end with [`Self::disconnect`].
    #[must_use]
    pub fn connect(&self, connection: u64) -> bool {
        let mut instances = self.instances.lock();
        !instances.contains_key(&connection) && instances.insert(connection, None).is_none()
    }

    /// Forgets the client instance of a connection that has ended.
    pub fn disconnect(&self, connection: u64) {
        self.instances.lock().remove(&connection);
    }

    /// Waits for up to two seconds until the collector has all accepted pushes, and logs if it does not.
    pub async fn flush(&self) {
        if timeout(FLUSH_MAX, self.queue.drain()).await.is_err() {
            tracing::warn!(
                size_bytes = self.queue.size_bytes(),
                "client metrics have not reached the collector"
            );
        }
    }

    /// Reads the current values.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        Statistics {
            instances: self.instances.lock().len(),
            exported: self.queue.outcomes.exported.load(Ordering::Relaxed),
            dropped: self.queue.outcomes.dropped.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
            queued_bytes: self.queue.size_bytes(),
        }
    }

    /// Runs work on a client instance. One whose subscription has changed starts again, so that it can ask for the
    /// new one.
    fn with_instance<T>(
        &self,
        client: &Client,
        id: Uuid,
        subscription: &ClientSubscription,
        decide: impl FnOnce(&mut Instance) -> T,
    ) -> T {
        let mut instances = self.instances.lock();
        // The connection may have ended since its request arrived.
        let Some(slot) = instances.get_mut(&client.connection) else {
            return decide(&mut Instance::new(id, subscription));
        };

        slot.take_if(|instance| !instance.is(id, subscription));
        decide(slot.get_or_insert_with(|| Instance::new(id, subscription)))
    }
}

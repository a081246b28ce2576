//! The configuration of a node: all settings, resolved, typed and validated.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_model::BrokerId;

use crate::broker_values::BrokerValues;
use crate::cores::Capacity;
use crate::dynamic_layers::DynamicLayers;
use crate::listener::{Listener, SecurityProtocol};
use crate::property::{DefaultValue, Scope, properties};
use crate::resolution::Roles;
use crate::settings::{ConfigErrors, RESERVE_MAX, Settings};
use crate::topic_config::{FSYNC_ENABLE, TopicConfig};
use crate::topic_rules::TopicRules;
use crate::value::Value;

/// The source of a value, with its code in DescribeConfigs (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// A topic override.
    Topic,
    /// A dynamic setting of a single broker.
    DynamicBroker,
    /// A dynamic cluster-wide default.
    DynamicDefaultBroker,
    /// The settings file, an environment variable or the command line.
    StaticBroker,
    /// Kafka's default.
    Default,
    /// The level of a logger.
    BrokerLogger,
    /// A client metrics subscription.
    ClientMetrics,
    /// A group override.
    Group,
}

impl ConfigSource {
    /// The code in a DescribeConfigs response.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Topic => 1,
            Self::DynamicBroker => 2,
            Self::DynamicDefaultBroker => 3,
            Self::StaticBroker => 4,
            Self::Default => 5,
            Self::BrokerLogger => 6,
            Self::ClientMetrics => 7,
            Self::Group => 8,
        }
    }
}

/// The type of a field of [`ServerConfig`].
trait FromValue: Sized {
    fn from_value(value: &Value) -> Option<Self>;
}

macro_rules! from_value {
    ($($type:ty: $variant:ident),*) => {$(
        impl FromValue for $type {
            fn from_value(value: &Value) -> Option<Self> {
                match value {
                    Value::$variant(value) => Some(value.clone()),
                    _ => None,
                }
            }
        }
    )*};
}

from_value!(bool: Boolean, i16: Short, i32: Int, i64: Long, f64: Double, String: Text, Vec<String>: List);

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Null => Some(None),
            other => T::from_value(other).map(Some),
        }
    }
}

/// The fields that depend on several properties.
pub(crate) struct DerivedFields {
    pub(crate) node_id: BrokerId,
    pub(crate) roles: Roles,
    pub(crate) controller_addresses: Vec<(String, u16)>,
    pub(crate) static_voters: Vec<(i32, String, u16)>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) controller_listeners: Vec<Listener>,
    pub(crate) inter_broker_listener_name: String,
    pub(crate) listener_protocols: BTreeMap<String, SecurityProtocol>,
    pub(crate) log_dirs: Vec<PathBuf>,
    pub(crate) metadata_log_dir: PathBuf,
    pub(crate) topic_defaults: TopicConfig,
    pub(crate) topic_rules: Arc<TopicRules>,
    pub(crate) values: BrokerValues,
    pub(crate) sources: Sources,
}

/// The sources of the values.
#[derive(Clone)]
pub(crate) struct Sources {
    /// The static settings.
    pub(crate) file: Arc<Settings>,
    /// The static settings by name, including `node.id` and `broker.id` if only one of them is set.
    pub(crate) static_values: BTreeMap<String, String>,
    /// The dynamic settings.
    pub(crate) layers: DynamicLayers,
    /// All settings by name, static and dynamic, from the source with the highest precedence.
    pub(crate) set_values: BTreeMap<String, String>,
}

/// Shows only the names, because values may be secrets.
impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.set_values.keys()).finish()
    }
}

/// Files and line numbers do not matter.
impl PartialEq for Sources {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            file: _,
            static_values,
            layers,
            set_values,
        } = self;

        *static_values == other.static_values
            && *layers == other.layers
            && *set_values == other.set_values
    }
}

macro_rules! server_config {
    ($($field:ident: $type:ty = $name:literal,)*) => {
        /// The configuration of a node. Fields have the names and types of their properties: times in milliseconds
        /// unless the name says otherwise, sizes in bytes. `topic_defaults` contains the properties that are defaults
        /// of topics.
        #[derive(Clone, Debug, PartialEq)]
        pub struct ServerConfig {
            /// `node.id`
            pub node_id: BrokerId,
            /// `process.roles`
            pub roles: Roles,
            /// Hosts and ports of the controllers (`controller.quorum.voters`, or
            /// `controller.quorum.bootstrap.servers`).
            pub controller_addresses: Vec<(String, u16)>,
            /// Ids, hosts and ports of the controllers in `controller.quorum.voters`.
            pub static_voters: Vec<(i32, String, u16)>,
            /// The listeners for clients and other brokers (`listeners` without controller listeners).
            pub listeners: Vec<Listener>,
            /// The listeners in `controller.listener.names`.
            pub controller_listeners: Vec<Listener>,
            /// The listener for connections between brokers.
            pub inter_broker_listener_name: String,
            /// The protocols of listeners by name, also of those that only other nodes have.
            pub listener_protocols: BTreeMap<String, SecurityProtocol>,
            /// `log.dirs`, or `log.dir`; never empty.
            pub log_dirs: Vec<PathBuf>,
            /// `metadata.log.dir`, or the first of `log_dirs`.
            pub metadata_log_dir: PathBuf,
            /// The settings of a topic without overrides.
            pub topic_defaults: TopicConfig,
            /// `topic.rules.*`
            pub topic_rules: Arc<TopicRules>,
            $(#[doc = concat!("`", $name, "`")] pub $field: $type,)*
            values: BrokerValues,
            sources: Sources,
        }

        impl ServerConfig {
            pub(crate) fn assemble(resolved: DerivedFields) -> Self {
                let values = &resolved.values;
                Self {
                    $($field: FromValue::from_value(values.get($name)).expect("the field has the property's type"),)*
                    node_id: resolved.node_id,
                    roles: resolved.roles,
                    controller_addresses: resolved.controller_addresses,
                    static_voters: resolved.static_voters,
                    listeners: resolved.listeners,
                    controller_listeners: resolved.controller_listeners,
                    inter_broker_listener_name: resolved.inter_broker_listener_name,
                    listener_protocols: resolved.listener_protocols,
                    log_dirs: resolved.log_dirs,
                    metadata_log_dir: resolved.metadata_log_dir,
                    topic_defaults: resolved.topic_defaults,
                    topic_rules: resolved.topic_rules,
                    values: resolved.values,
                    sources: resolved.sources,
                }
            }
        }
    };
}

server_config! {
    auto_create_topics_enable: bool = "auto.create.topics.enable",
    auto_leader_rebalance_enable: bool = "auto.leader.rebalance.enable",
    broker_heartbeat_interval_ms: i32 = "broker.heartbeat.interval.ms",
    broker_rack: Option<String> = "broker.rack",
    broker_session_timeout_ms: i32 = "broker.session.timeout.ms",
    connections_max_idle_ms: i64 = "connections.max.idle.ms",
    controlled_shutdown_enable: bool = "controlled.shutdown.enable",
    controller_listener_names: Vec<String> = "controller.listener.names",
    controller_quorum_auto_join_enable: bool = "controller.quorum.auto.join.enable",
    controller_quorum_append_linger_ms: i32 = "controller.quorum.append.linger.ms",
    controller_quorum_bootstrap_servers: Vec<String> = "controller.quorum.bootstrap.servers",
    controller_quorum_election_timeout_ms: i32 = "controller.quorum.election.timeout.ms",
    controller_quorum_fetch_timeout_ms: i32 = "controller.quorum.fetch.timeout.ms",
    controller_quorum_request_timeout_ms: i32 = "controller.quorum.request.timeout.ms",
    cordoned_log_dirs: Vec<String> = "cordoned.log.dirs",
    default_replication_factor: i32 = "default.replication.factor",
    delegation_token_expiry_check_interval_ms: i64 = "delegation.token.expiry.check.interval.ms",
    delegation_token_expiry_time_ms: i64 = "delegation.token.expiry.time.ms",
    delegation_token_max_lifetime_ms: i64 = "delegation.token.max.lifetime.ms",
    delete_topic_enable: bool = "delete.topic.enable",
    errors_deadletterqueue_auto_create_topics_enable: bool = "errors.deadletterqueue.auto.create.topics.enable",
    errors_deadletterqueue_topic_name_prefix: String = "errors.deadletterqueue.topic.name.prefix",
    fetch_max_bytes: i32 = "fetch.max.bytes",
    group_consumer_assignors: Vec<String> = "group.consumer.assignors",
    group_consumer_max_size: i32 = "group.consumer.max.size",
    group_consumer_migration_policy: String = "group.consumer.migration.policy",
    group_coordinator_append_linger_ms: i32 = "group.coordinator.append.linger.ms",
    group_coordinator_rebalance_protocols: Vec<String> = "group.coordinator.rebalance.protocols",
    group_initial_rebalance_delay_ms: i32 = "group.initial.rebalance.delay.ms",
    group_max_session_timeout_ms: i32 = "group.max.session.timeout.ms",
    group_max_size: i32 = "group.max.size",
    group_min_session_timeout_ms: i32 = "group.min.session.timeout.ms",
    group_share_initialize_retry_interval_ms: i32 = "group.share.initialize.retry.interval.ms",
    group_share_max_share_sessions: i32 = "group.share.max.share.sessions",
    group_share_max_size: i32 = "group.share.max.size",
    group_share_persister_class_name: String = "group.share.persister.class.name",
    group_streams_max_size: i32 = "group.streams.max.size",
    initial_broker_registration_timeout_ms: i32 = "initial.broker.registration.timeout.ms",
    leader_imbalance_check_interval_seconds: i64 = "leader.imbalance.check.interval.seconds",
    log_cleaner_backoff_ms: i64 = "log.cleaner.backoff.ms",
    log_cleaner_dedupe_buffer_size: i64 = "log.cleaner.dedupe.buffer.size",
    log_cleaner_enable: bool = "log.cleaner.enable",
    log_cleaner_io_buffer_load_factor: f64 = "log.cleaner.io.buffer.load.factor",
    log_cleaner_io_max_bytes_per_second: f64 = "log.cleaner.io.max.bytes.per.second",
    log_cleaner_threads: i32 = "log.cleaner.threads",
    log_dir_failure_timeout_ms: i64 = "log.dir.failure.timeout.ms",
    log_flush_offset_checkpoint_interval_ms: i32 = "log.flush.offset.checkpoint.interval.ms",
    log_flush_scheduler_interval_ms: i64 = "log.flush.scheduler.interval.ms",
    log_flush_start_offset_checkpoint_interval_ms: i32 = "log.flush.start.offset.checkpoint.interval.ms",
    log_initial_task_delay_ms: i64 = "log.initial.task.delay.ms",
    log_retention_check_interval_ms: i64 = "log.retention.check.interval.ms",
    max_connection_creation_rate: i32 = "max.connection.creation.rate",
    max_connections: i32 = "max.connections",
    max_connections_per_ip: i32 = "max.connections.per.ip",
    max_connections_per_ip_overrides: String = "max.connections.per.ip.overrides",
    max_incremental_fetch_session_cache_slots: i32 = "max.incremental.fetch.session.cache.slots",
    max_request_partition_size_limit: i32 = "max.request.partition.size.limit",
    message_max_bytes: i32 = "message.max.bytes",
    metadata_log_max_record_bytes_between_snapshots: i64 = "metadata.log.max.record.bytes.between.snapshots",
    metadata_log_max_snapshot_interval_ms: i64 = "metadata.log.max.snapshot.interval.ms",
    metadata_max_idle_interval_ms: i32 = "metadata.max.idle.interval.ms",
    min_insync_replicas: i32 = "min.insync.replicas",
    num_io_threads: i32 = "num.io.threads",
    num_partitions: i32 = "num.partitions",
    num_recovery_threads_per_data_dir: i32 = "num.recovery.threads.per.data.dir",
    num_replica_fetchers: i32 = "num.replica.fetchers",
    offset_metadata_max_bytes: i32 = "offset.metadata.max.bytes",
    offsets_commit_timeout_ms: i32 = "offsets.commit.timeout.ms",
    offsets_load_buffer_size: i32 = "offsets.load.buffer.size",
    offsets_retention_check_interval_ms: i64 = "offsets.retention.check.interval.ms",
    offsets_retention_minutes: i32 = "offsets.retention.minutes",
    offsets_topic_compression_codec: i32 = "offsets.topic.compression.codec",
    offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions",
    offsets_topic_replication_factor: i16 = "offsets.topic.replication.factor",
    offsets_topic_segment_bytes: i32 = "offsets.topic.segment.bytes",
    producer_id_expiration_check_interval_ms: i32 = "producer.id.expiration.check.interval.ms",
    producer_id_expiration_ms: i32 = "producer.id.expiration.ms",
    queued_max_request_bytes: i64 = "queued.max.request.bytes",
    queued_max_requests: i32 = "queued.max.requests",
    replica_fetch_backoff_ms: i32 = "replica.fetch.backoff.ms",
    replica_fetch_max_bytes: i32 = "replica.fetch.max.bytes",
    replica_fetch_min_bytes: i32 = "replica.fetch.min.bytes",
    replica_fetch_response_max_bytes: i32 = "replica.fetch.response.max.bytes",
    replica_fetch_wait_max_ms: i32 = "replica.fetch.wait.max.ms",
    replica_high_watermark_checkpoint_interval_ms: i64 = "replica.high.watermark.checkpoint.interval.ms",
    replica_lag_time_max_ms: i64 = "replica.lag.time.max.ms",
    replica_selector_class: Option<String> = "replica.selector.class",
    replica_socket_timeout_ms: i32 = "replica.socket.timeout.ms",
    quota_window_num: i32 = "quota.window.num",
    quota_window_size_seconds: i32 = "quota.window.size.seconds",
    controller_quota_window_num: i32 = "controller.quota.window.num",
    controller_quota_window_size_seconds: i32 = "controller.quota.window.size.seconds",
    replication_quota_window_num: i32 = "replication.quota.window.num",
    replication_quota_window_size_seconds: i32 = "replication.quota.window.size.seconds",
    request_timeout_ms: i32 = "request.timeout.ms",
    share_coordinator_cold_partition_snapshot_interval_ms: i32 = "share.coordinator.cold.partition.snapshot.interval.ms",
    share_coordinator_load_buffer_size: i32 = "share.coordinator.load.buffer.size",
    share_coordinator_snapshot_update_records_per_snapshot: i32 = "share.coordinator.snapshot.update.records.per.snapshot",
    share_coordinator_state_topic_compression_codec: i32 = "share.coordinator.state.topic.compression.codec",
    share_coordinator_state_topic_min_isr: i16 = "share.coordinator.state.topic.min.isr",
    share_coordinator_state_topic_num_partitions: i32 = "share.coordinator.state.topic.num.partitions",
    share_coordinator_state_topic_prune_interval_ms: i32 = "share.coordinator.state.topic.prune.interval.ms",
    share_coordinator_state_topic_replication_factor: i16 = "share.coordinator.state.topic.replication.factor",
    share_coordinator_state_topic_segment_bytes: i32 = "share.coordinator.state.topic.segment.bytes",
    share_coordinator_write_timeout_ms: i32 = "share.coordinator.write.timeout.ms",
    socket_connection_setup_timeout_max_ms: i64 = "socket.connection.setup.timeout.max.ms",
    socket_connection_setup_timeout_ms: i64 = "socket.connection.setup.timeout.ms",
    socket_listen_backlog_size: i32 = "socket.listen.backlog.size",
    socket_receive_buffer_bytes: i32 = "socket.receive.buffer.bytes",
    socket_request_max_bytes: i32 = "socket.request.max.bytes",
    socket_send_buffer_bytes: i32 = "socket.send.buffer.bytes",
    telemetry_max_bytes: i32 = "telemetry.max.bytes",
    transaction_abort_timed_out_transaction_cleanup_interval_ms: i32 =
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
    transaction_max_timeout_ms: i32 = "transaction.max.timeout.ms",
    transaction_partition_verification_enable: bool = "transaction.partition.verification.enable",
    unclean_leader_election_interval_ms: i64 = "unclean.leader.election.interval.ms",
    unstable_api_versions_enable: bool = "unstable.api.versions.enable",
    transaction_remove_expired_transaction_cleanup_interval_ms: i32 =
        "transaction.remove.expired.transaction.cleanup.interval.ms",
    transaction_state_log_load_buffer_size: i32 = "transaction.state.log.load.buffer.size",
    transaction_state_log_min_isr: i32 = "transaction.state.log.min.isr",
    transaction_state_log_num_partitions: i32 = "transaction.state.log.num.partitions",
    transaction_state_log_replication_factor: i16 = "transaction.state.log.replication.factor",
    transaction_state_log_segment_bytes: i32 = "transaction.state.log.segment.bytes",
    transactional_id_expiration_ms: i32 = "transactional.id.expiration.ms",
}

/// The selectors of Kafka. The second one always selects the leader.
pub(crate) const REPLICA_SELECTORS: [&str; 2] = [
    "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "org.apache.kafka.common.replica.LeaderSelector",
];

/// The persisters of Kafka. Only the first one stores the state of share groups.
pub(crate) const SHARE_PERSISTERS: [&str; 3] = [
    "org.apache.kafka.server.share.persister.DefaultStatePersister",
    "org.apache.kafka.server.share.persister.NoOpStatePersister",
    "",
];

/// Whether two paths are equal once they are absolute, as Kafka compares log directories (KAFKA-20901).
pub(crate) fn is_same_path(one: &Path, other: &Path) -> bool {
    one == other
        || std::path::absolute(one)
            .is_ok_and(|one| std::path::absolute(other).is_ok_and(|other| one == other))
}

impl ServerConfig {
    /// Whether the state of share groups is stored (`group.share.persister.class.name`). Only tests turn that off.
    #[must_use]
    pub fn persists_share_state(&self) -> bool {
        !SHARE_PERSISTERS[1..].contains(&self.group_share_persister_class_name.as_str())
    }

    /// The secret that signs delegation tokens (`delegation.token.secret.key`). Without one, tokens are disabled.
    #[must_use]
    pub fn delegation_token_secret_key(&self) -> Option<&str> {
        self.values
            .string("delegation.token.secret.key")
            .filter(|secret| !secret.is_empty())
    }

    /// Whether consumers are directed to a replica in their own rack (`replica.selector.class`).
    #[must_use]
    pub fn selects_replicas_by_rack(&self) -> bool {
        self.replica_selector_class.as_deref() == Some(REPLICA_SELECTORS[0])
    }

    /// Resolves and validates settings. Also returns warnings, such as settings without effect.
    ///
    /// # Errors
    /// All errors at once: invalid values, properties that contradict each other, and unsupported properties that would
    /// endanger security, roles or durability if they were ignored.
    pub fn resolve(settings: &Settings) -> Result<(Self, Vec<String>), ConfigErrors> {
        crate::resolution::resolve_layers(&Arc::new(settings.clone()), &DynamicLayers::default())
    }

    /// The configuration of a node without a settings file ([`Settings::built_in`]) that listens on `listen`
    /// (`HOST:PORT`) or on `localhost:9092`.
    ///
    /// # Errors
    /// `listen` is not a valid address.
    pub fn zero_config(listen: Option<&str>) -> Result<Self, ConfigErrors> {
        let mut settings = Settings::built_in();
        if let Some(listen) = listen {
            settings.set_listen(listen)?;
        }

        Ok(Self::resolve(&settings)?.0)
    }

    /// Whether a log directory receives no new partitions (`cordoned.log.dirs`).
    #[must_use]
    pub fn is_cordoned(&self, log_dir: &Path) -> bool {
        self.cordoned_log_dirs
            .iter()
            .any(|cordoned| cordoned == "*" || is_same_path(Path::new(cordoned), log_dir))
    }

    /// The value of any broker property, with or without a field. [`Value::Null`] if it has neither a value nor a
    /// default, or is unknown.
    #[must_use]
    pub fn value(&self, name: &str) -> &Value {
        self.values.get(name)
    }

    pub(crate) fn values(&self) -> &BrokerValues {
        &self.values
    }

    /// The source of a broker property's value.
    #[must_use]
    pub fn origin(&self, name: &str) -> ConfigSource {
        let Sources {
            static_values,
            layers,
            ..
        } = &self.sources;

        if layers.broker.contains_key(name) {
            ConfigSource::DynamicBroker
        } else if layers.default.contains_key(name) {
            ConfigSource::DynamicDefaultBroker
        } else if static_values.contains_key(name) {
            ConfigSource::StaticBroker
        } else {
            ConfigSource::Default
        }
    }

    /// `leader.replication.throttled.rate` in bytes per second. The largest number stands for no limit.
    #[must_use]
    pub fn leader_replication_throttled_rate(&self) -> i64 {
        self.dynamic_rate("leader.replication.throttled.rate")
    }

    /// `follower.replication.throttled.rate` in bytes per second. The largest number stands for no limit.
    #[must_use]
    pub fn follower_replication_throttled_rate(&self) -> i64 {
        self.dynamic_rate("follower.replication.throttled.rate")
    }

    /// `replica.alter.log.dirs.io.max.bytes.per.second`. The largest number stands for no limit.
    #[must_use]
    pub fn replica_alter_log_dirs_rate(&self) -> i64 {
        self.dynamic_rate("replica.alter.log.dirs.io.max.bytes.per.second")
    }

    /// A rate that can only be set on a running node, and so has no value in files.
    fn dynamic_rate(&self, name: &str) -> i64 {
        let DynamicLayers { broker, default } = &self.sources.layers;
        let text = broker.get(name).or_else(|| default.get(name));
        text.and_then(|text| text.trim().parse().ok())
            .unwrap_or(i64::MAX)
    }

    /// Whether responses to heartbeats of consumer groups wait for news (`group.consumer.heartbeat.hold.enable`).
    #[must_use]
    pub fn holds_heartbeats(&self) -> bool {
        let text = self
            .static_values()
            .get("group.consumer.heartbeat.hold.enable");
        text.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
    }

    /// The value of a property that only Dohle has, including a dynamic one, or its default. A node does not start with
    /// a value that is invalid.
    ///
    /// # Panics
    /// If there is no such property.
    #[must_use]
    pub fn own_value(&self, name: &str) -> Value {
        let property = properties()
            .find(Scope::Dohle, name)
            .expect("the table has the property");
        let set = self
            .set_values()
            .get(name)
            .and_then(|text| property.parse(text).ok());
        set.unwrap_or_else(|| property.default_value())
    }

    /// Adds the setting of Dohle to the defaults for topics.
    pub(crate) fn with_fsync_setting(mut self) -> Self {
        self.topic_defaults.fsync_enable = self.own_value(FSYNC_ENABLE) == Value::Boolean(true);
        self
    }

    /// The most replicas that a new topic gets (`replication.factor.cap`), if there is such a limit.
    #[must_use]
    pub fn replication_factor_cap(&self) -> Option<i32> {
        i32::from_value(&self.own_value("replication.factor.cap"))
    }

    /// The limit of the space that producers leave free on each disk, in bytes (`log.dir.reserve.max.bytes`).
    #[must_use]
    pub fn log_dir_reserve_bytes_max(&self) -> u64 {
        self.own_value(RESERVE_MAX)
            .as_i64()
            .map_or(0, i64::unsigned_abs)
    }

    /// Whether folders whose names differ only in case are the same (`log.dirs.ignore.case`).
    #[must_use]
    pub fn log_dirs_ignore_case(&self) -> bool {
        self.own_value("log.dirs.ignore.case") == Value::Boolean(true)
    }

    /// How long a disk may finish no write, or no read, before it counts as failed (`log.dir.stall.timeout.ms`). The
    /// default is `broker.session.timeout.ms`, because a broker that hangs altogether is replaced after the same
    /// time.
    #[must_use]
    pub fn stall_timeout(&self) -> Duration {
        let set = self
            .static_values()
            .get("log.dir.stall.timeout.ms")
            .and_then(|text| text.trim().parse().ok());

        Duration::from_millis(
            u64::try_from(set.unwrap_or(self.broker_session_timeout_ms)).unwrap_or(0),
        )
    }

    /// The `HOST:PORT` that serves metrics and health (`monitoring.listener`). `None` if it is empty.
    #[must_use]
    pub fn monitoring_listener(&self) -> Option<&str> {
        const NAME: &str = "monitoring.listener";

        let default = properties()
            .find(Scope::Dohle, NAME)
            .map(|property| property.default);
        let default = if let Some(DefaultValue::Text(text)) = default {
            text
        } else {
            ""
        };

        Some(
            self.static_values()
                .get(NAME)
                .map_or(default, |text| text.trim()),
        )
        .filter(|text| !text.is_empty())
    }

    /// All static settings as written, including unknown properties.
    #[must_use]
    pub fn static_values(&self) -> &BTreeMap<String, String> {
        &self.sources.static_values
    }

    /// All settings as written, static and dynamic, including unknown properties. The source with the highest
    /// precedence counts.
    #[must_use]
    pub fn set_values(&self) -> &BTreeMap<String, String> {
        &self.sources.set_values
    }

    /// The dynamic settings.
    #[must_use]
    pub fn layers(&self) -> &DynamicLayers {
        &self.sources.layers
    }

    /// `listener.name.<listener>.<name>` as an integer; `None` if it is not set.
    #[must_use]
    pub fn listener_number(&self, listener: &str, name: &str) -> Option<i64> {
        let full = format!("listener.name.{}.{name}", listener.to_ascii_lowercase());
        self.sources.set_values.get(&full)?.trim().parse().ok()
    }

    /// Replaces the dynamic settings. Also returns warnings for dynamic settings without effect.
    ///
    /// # Errors
    /// As for [`resolve`](Self::resolve).
    pub fn with_layers(&self, layers: &DynamicLayers) -> Result<(Self, Vec<String>), ConfigErrors> {
        if *layers == self.sources.layers {
            return Ok((self.clone(), Vec::new()));
        }
        crate::resolution::resolve_layers(&self.sources.file, layers)
    }

    /// The providers that the static settings define.
    pub(crate) fn providers(&self) -> &crate::Providers {
        &self.sources.file.providers
    }

    /// What the system allows the process to use.
    pub(crate) fn capacity(&self) -> Capacity {
        self.sources.file.capacity
    }
}

//! The settings of tiered storage (KIP-405), for brokers and for topics, and Kafka's rules between them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::mirror_config::NamePatterns;
use crate::server_config::ServerConfig;
use crate::setting_error::SettingError;
use crate::topic_config::TopicConfig;
use crate::value::Value;

pub(crate) const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
pub(crate) const COPY_MAX_AGE: &str = "remote.log.copy.max.age.ms";
/// The property that selects the compacted topics with a backup.
pub const BACKUP_TOPICS: &str = "remote.log.backup.topics";
/// The property with the prefix of the bucket's settings, and its default.
pub(crate) const BUCKET_PREFIX: (&str, &str) =
    ("remote.log.storage.manager.impl.prefix", "rsm.config.");
/// The property with the prefix of the settings of Kafka's metadata manager, and its default.
pub(crate) const METADATA_PREFIX: (&str, &str) =
    ("remote.log.metadata.manager.impl.prefix", "rlmm.config.");

/// How a broker uses remote storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteLogConfig {
    /// `remote.log.storage.system.enable`
    pub system_enable: bool,
    /// `remote.log.manager.task.interval.ms`
    pub task_interval: Duration,
    /// `remote.log.manager.task.retry.backoff.ms`
    pub retry_backoff: Duration,
    /// `remote.log.manager.task.retry.backoff.max.ms`
    pub retry_backoff_max: Duration,
    /// `remote.fetch.max.wait.ms`
    pub fetch_max_wait: Duration,
    /// `remote.list.offsets.request.timeout.ms`
    pub list_offsets_timeout: Duration,
    /// `remote.log.manager.copy.max.bytes.per.second`. The largest number stands for no limit.
    pub copy_bytes_per_second: i64,
    /// `remote.log.manager.fetch.max.bytes.per.second`. The largest number stands for no limit.
    pub fetch_bytes_per_second: i64,
    /// The length of all samples of `remote.log.manager.copy.quota.window.*` together.
    pub copy_quota_window: Duration,
    /// The length of all samples of `remote.log.manager.fetch.quota.window.*` together.
    pub fetch_quota_window: Duration,
    /// `follower.fetch.last.tiered.offset.enable`
    pub follower_fetches_last_tiered_offset: bool,
    /// `remote.log.copy.max.age.ms`. `None` if only sealed segments are uploaded.
    pub copy_max_age: Option<Duration>,
    /// `remote.log.cache.bytes`
    pub cache_bytes: u64,
    /// `remote.log.backup.interval.ms`
    pub backup_interval: Duration,
    /// `remote.log.delete.delay.ms`
    pub delete_delay: Duration,
    /// `remote.log.election.wait.ms`. `None` if there is no limit.
    pub election_wait: Option<Duration>,
}

impl ServerConfig {
    /// The settings of tiered storage, including dynamic ones. It allocates nothing.
    #[must_use]
    pub fn remote_log(&self) -> RemoteLogConfig {
        let number = |name| self.value(name).as_i64().unwrap_or_default();
        let time = |name| Duration::from_millis(number(name).unsigned_abs());
        let window = |samples, seconds| {
            Duration::from_secs((number(samples) * number(seconds)).unsigned_abs())
        };

        let own = |name| u64::try_from(self.own_value(name).as_i64()?).ok();
        let is_true = |name| *self.value(name) == Value::Boolean(true);
        RemoteLogConfig {
            system_enable: is_true(SYSTEM_ENABLE),
            task_interval: time("remote.log.manager.task.interval.ms"),
            retry_backoff: time("remote.log.manager.task.retry.backoff.ms"),
            retry_backoff_max: time("remote.log.manager.task.retry.backoff.max.ms"),
            fetch_max_wait: time("remote.fetch.max.wait.ms"),
            list_offsets_timeout: time("remote.list.offsets.request.timeout.ms"),
            copy_bytes_per_second: number("remote.log.manager.copy.max.bytes.per.second"),
            fetch_bytes_per_second: number("remote.log.manager.fetch.max.bytes.per.second"),
            copy_quota_window: window(
                "remote.log.manager.copy.quota.window.num",
                "remote.log.manager.copy.quota.window.size.seconds",
            ),
            fetch_quota_window: window(
                "remote.log.manager.fetch.quota.window.num",
                "remote.log.manager.fetch.quota.window.size.seconds",
            ),
            follower_fetches_last_tiered_offset: is_true(
                "follower.fetch.last.tiered.offset.enable",
            ),
            copy_max_age: own(COPY_MAX_AGE).map(Duration::from_millis),
            cache_bytes: own("remote.log.cache.bytes").unwrap_or_default(),
            backup_interval: Duration::from_millis(
                own("remote.log.backup.interval.ms").unwrap_or_default(),
            ),
            delete_delay: Duration::from_millis(
                own("remote.log.delete.delay.ms").unwrap_or_default(),
            ),
            election_wait: own("remote.log.election.wait.ms").map(Duration::from_millis),
        }
    }

    /// `remote.log.backup.topics`. This compiles the patterns, which a valid configuration passes.
    #[must_use]
    pub fn backup_topics(&self) -> Option<NamePatterns> {
        NamePatterns::parse(&self.own_value(BACKUP_TOPICS).text().unwrap_or_default()).ok()
    }

    /// The static settings of the bucket (`rsm.config.*`), without their prefix. The values may be secrets.
    #[must_use]
    pub fn remote_storage_settings(&self) -> BTreeMap<String, String> {
        let prefix = self.bucket_prefix();
        let settings = self.static_values().iter();
        settings
            .filter_map(|(name, text)| Some((name.strip_prefix(prefix)?.to_owned(), text.clone())))
            .collect()
    }

    pub(crate) fn bucket_prefix(&self) -> &str {
        self.values()
            .string(BUCKET_PREFIX.0)
            .unwrap_or(BUCKET_PREFIX.1)
    }
}

impl TopicConfig {
    /// How long uploaded records stay on the broker, in milliseconds (-1: no limit).
    #[must_use]
    pub fn local_retention_ms(&self) -> i64 {
        self.time_limits().local_retention()
    }

    /// The size of a partition beyond which uploaded records leave the broker, in bytes (-1: no limit).
    #[must_use]
    pub fn local_retention_bytes(&self) -> i64 {
        self.size_limits().local_retention()
    }

    /// Whether sealed segments wait for their upload (KIP-1241). Either lag of 0 turns that off.
    #[must_use]
    pub fn delays_remote_copy(&self) -> bool {
        self.time_limits().copy_lag() != 0 && self.size_limits().copy_lag() != 0
    }

    /// Whether a sealed segment has reached either copy lag. `age_ms` is the age of its largest timestamp, and
    /// `following_bytes` the size of all later local segments. A timestamp in the future counts as old enough.
    #[must_use]
    pub fn is_remote_copy_due(&self, age_ms: i64, following_bytes: u64) -> bool {
        let lag_ms = self.time_limits().copy_lag();
        let lag_bytes = self.size_limits().copy_lag();
        let is_old = lag_ms >= 0 && !(0..lag_ms).contains(&age_ms);
        is_old || u64::try_from(lag_bytes).is_ok_and(|lag_bytes| following_bytes >= lag_bytes)
    }

    pub(crate) fn time_limits(&self) -> Limits {
        Limits {
            unit: "ms",
            total: self.retention_ms,
            local: self.local_retention_ms,
            lag: self.remote_copy_lag_ms,
        }
    }

    pub(crate) fn size_limits(&self) -> Limits {
        let total = self.retention_bytes;
        let local = self.local_retention_bytes;
        Limits {
            unit: "bytes",
            total,
            local,
            lag: self.remote_copy_lag_bytes,
        }
    }
}

/// The retention, the local retention and the copy lag in one unit, as they are set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The last word in the names of the properties.
    pub(crate) unit: &'static str,
    total: i64,
    local: Option<i64>,
    lag: i64,
}

impl Limits {
    fn local_retention(self) -> i64 {
        self.local.unwrap_or(self.total).max(-1)
    }

    fn copy_lag(self) -> i64 {
        if self.lag == -1 {
            self.local_retention()
        } else {
            self.lag
        }
    }

    /// Checks that local retention does not exceed total retention. `prefix` is `log.` for the names of a broker's
    /// properties.
    pub(crate) fn check_retention(self, prefix: &str) -> Result<(), SettingError> {
        let Self {
            unit,
            total: total @ 0..,
            local: Some(local),
            ..
        } = self
        else {
            return Ok(());
        };

        let reason = match local {
            -1 => {
                format!("Value must not be -1 as {prefix}retention.{unit} value is set as {total}.")
            }
            _ if local > total => {
                format!(
                    "Value must not be more than {prefix}retention.{unit} property value: {total}"
                )
            }
            _ => return Ok(()),
        };

        let name = format!("{prefix}local.retention.{unit}");
        Err(SettingError::Rule(format!(
            "Invalid value {local} for configuration {name}: {reason}"
        )))
    }

    /// Checks that the copy lag does not exceed local retention.
    pub(crate) fn check_copy_lag(self, prefix: &str) -> Result<(), SettingError> {
        let Self { unit, lag, .. } = self;
        let local = self.local_retention();
        if local < 0 || lag <= local {
            return Ok(());
        }

        Err(SettingError::Rule(format!(
            "Invalid value {lag} for configuration {prefix}remote.copy.lag.{unit}: Value must not exceed \
             {prefix}local.retention.{unit} (effective value: {local})"
        )))
    }
}

/// Checks the rules of tiered storage for a topic whose overrides change from `before` to `after`. Whether the cluster
/// has remote storage is left to the caller.
///
/// # Errors
/// Kafka's message for INVALID_CONFIG, word for word.
pub fn validate_tiering(
    defaults: &TopicConfig,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), SettingError> {
    let refuse = |message: &str| Err(SettingError::Rule(message.to_owned()));
    let was_tiered = TopicConfig::as_set(defaults, before).remote_storage_enable;

    let config = TopicConfig::as_set(defaults, after);
    if !config.remote_storage_enable {
        if was_tiered && !config.remote_log_delete_on_disable {
            return refuse(
                "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote \
                 data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If \
                 you want to disable remote storage and delete all remote data, please set \
                 `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
            );
        }

        return Ok(());
    }

    // A default that came later does not apply to a tiered topic, so it must not block other changes.
    let keeps_policy = was_tiered && before.get("cleanup.policy") == after.get("cleanup.policy");
    if config.cleanup_policy.compact && !keeps_policy {
        return refuse(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.",
        );
    }

    let limits = [config.size_limits(), config.time_limits()];
    limits
        .iter()
        .try_for_each(|limits| limits.check_retention(""))?;
    limits
        .iter()
        .try_for_each(|limits| limits.check_copy_lag(""))?;

    match limits
        .iter()
        .find(|limits| limits.local.is_some_and(|local| local != limits.total))
    {
        Some(Limits { unit, .. }) if config.remote_log_copy_disable => refuse(&format!(
            "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` must \
             be set to the identical value because there will be no more logs copied to the remote storage."
        )),
        _ => Ok(()),
    }
}

//! The settings of a topic: its own overrides, then the broker's settings, then Kafka's defaults.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use dohle_model::{BrokerId, PartitionIndex};

use crate::broker_values::BrokerValues;
use crate::property::{Property, Scope, properties};
use crate::remote_storage::SYSTEM_ENABLE;
use crate::setting_error::SettingError;
use crate::value::Value;

/// The setting of brokers that decides whether records are on disk before they are committed.
pub const FSYNC_ENABLE: &str = "log.fsync.enable";

/// The source of record timestamps (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer: `CreateTime`.
    CreateTime,
    /// The broker, when it appends the record: `LogAppendTime`.
    LogAppendTime,
}

/// The codec of stored batches (`compression.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// The codec that the producer used.
    Producer,
    /// No compression.
    Uncompressed,
    /// Gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// How old records are removed (`cleanup.policy`): either, both or neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Delete segments by age and size.
    pub delete: bool,
    /// Keep only the latest record of each key.
    pub compact: bool,
}

/// The replicas of a topic whose replication is throttled (`leader.replication.throttled.replicas`,
/// `follower.replication.throttled.replicas`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottledReplicas {
    are_all: bool,
    listed: Vec<(PartitionIndex, BrokerId)>,
}

impl ThrottledReplicas {
    /// Parses `*`, or entries of the form `partition:broker`.
    fn of(entries: &[String]) -> Self {
        let replica = |entry: &String| {
            let (partition, broker) = entry.split_once(':')?;
            Some((
                PartitionIndex(partition.trim().parse().ok()?),
                BrokerId(broker.trim().parse().ok()?),
            ))
        };

        Self {
            are_all: entries.iter().any(|entry| entry == "*"),
            listed: entries.iter().filter_map(replica).collect(),
        }
    }

    /// Whether the replica of this partition on this broker is throttled.
    #[must_use]
    pub fn includes(&self, partition: PartitionIndex, broker: BrokerId) -> bool {
        self.are_all || self.listed.contains(&(partition, broker))
    }
}

/// The settings of a topic. Times in milliseconds, sizes in bytes.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a property")]
pub struct TopicConfig {
    /// `cleanup.policy`
    pub cleanup_policy: CleanupPolicy,
    /// `compression.type`
    pub compression_type: CompressionType,
    /// `compression.gzip.level`
    pub compression_gzip_level: i32,
    /// `compression.lz4.level`
    pub compression_lz4_level: i32,
    /// `compression.zstd.level`
    pub compression_zstd_level: i32,
    /// `delete.retention.ms`
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`
    pub file_delete_delay_ms: i64,
    /// `flush.messages`
    pub flush_messages: i64,
    /// `flush.ms`
    pub flush_ms: i64,
    /// `follower.replication.throttled.replicas`
    pub follower_throttled_replicas: ThrottledReplicas,
    /// The broker's `log.fsync.enable`. No topic can override it, because Kafka would refuse to change such a topic.
    pub fsync_enable: bool,
    /// `index.interval.bytes`
    pub index_interval_bytes: i32,
    /// Whether the topic is a mirror whose records expire at its source. This is no setting.
    pub is_retention_suspended: bool,
    /// `leader.replication.throttled.replicas`
    pub leader_throttled_replicas: ThrottledReplicas,
    /// `local.retention.bytes`, unless it follows `retention.bytes`. The method of this name has the effective value.
    pub local_retention_bytes: Option<i64>,
    /// `local.retention.ms`, unless it follows `retention.ms`. The method of this name has the effective value.
    pub local_retention_ms: Option<i64>,
    /// `max.compaction.lag.ms`
    pub max_compaction_lag_ms: i64,
    /// `max.decompressed.message.bytes`
    pub max_decompressed_message_bytes: i32,
    /// `max.message.bytes`
    pub max_message_bytes: i32,
    /// `message.timestamp.after.max.ms`
    pub message_timestamp_after_max_ms: i64,
    /// `message.timestamp.before.max.ms`
    pub message_timestamp_before_max_ms: i64,
    /// `message.timestamp.type`
    pub message_timestamp_type: TimestampType,
    /// `min.cleanable.dirty.ratio`
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`
    pub min_compaction_lag_ms: i64,
    /// `min.insync.replicas`
    pub min_insync_replicas: i32,
    /// `preallocate`
    pub preallocate: bool,
    /// `remote.copy.lag.bytes` (-1: the local retention)
    pub remote_copy_lag_bytes: i64,
    /// `remote.copy.lag.ms` (-1: the local retention)
    pub remote_copy_lag_ms: i64,
    /// `remote.log.copy.disable`
    pub remote_log_copy_disable: bool,
    /// `remote.log.delete.on.disable`
    pub remote_log_delete_on_disable: bool,
    /// The broker's `remote.log.storage.system.enable`. Without it, a tiered topic is not served.
    pub remote_log_storage_system_enable: bool,
    /// `remote.storage.enable`
    pub remote_storage_enable: bool,
    /// `retention.bytes` (-1: no limit)
    pub retention_bytes: i64,
    /// `retention.ms` (-1: no limit)
    pub retention_ms: i64,
    /// `segment.bytes`
    pub segment_bytes: i32,
    /// `segment.index.bytes`
    pub segment_index_bytes: i32,
    /// `segment.jitter.ms`
    pub segment_jitter_ms: i64,
    /// `segment.ms`
    pub segment_ms: i64,
    /// `unclean.leader.election.enable`
    pub unclean_leader_election_enable: bool,
}

impl Default for TopicConfig {
    /// The defaults of a broker.
    fn default() -> Self {
        Self {
            cleanup_policy: CleanupPolicy {
                delete: true,
                compact: false,
            },
            compression_type: CompressionType::Producer,
            compression_gzip_level: -1,
            compression_lz4_level: 9,
            compression_zstd_level: 3,
            delete_retention_ms: 86_400_000,
            file_delete_delay_ms: 60_000,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            follower_throttled_replicas: ThrottledReplicas::default(),
            fsync_enable: true,
            index_interval_bytes: 4096,
            is_retention_suspended: false,
            leader_throttled_replicas: ThrottledReplicas::default(),
            local_retention_bytes: None,
            local_retention_ms: None,
            max_compaction_lag_ms: i64::MAX,
            max_decompressed_message_bytes: 2_147_483_639,
            max_message_bytes: 1_048_588,
            message_timestamp_after_max_ms: 3_600_000,
            message_timestamp_before_max_ms: i64::MAX,
            message_timestamp_type: TimestampType::CreateTime,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            min_insync_replicas: 1,
            preallocate: false,
            remote_copy_lag_bytes: -1,
            remote_copy_lag_ms: 0,
            remote_log_copy_disable: false,
            remote_log_delete_on_disable: false,
            remote_log_storage_system_enable: false,
            remote_storage_enable: false,
            retention_bytes: -1,
            retention_ms: 604_800_000,
            segment_bytes: 1_073_741_824,
            segment_index_bytes: 10_485_760,
            segment_jitter_ms: 0,
            segment_ms: 604_800_000,
            unclean_leader_election_enable: false,
        }
    }
}

impl TopicConfig {
    /// Applies a topic's `overrides` to the broker's `defaults`. Unknown and invalid overrides are ignored: they were
    /// validated when they were set. A tiered topic is never compacted, whatever the broker's default has become.
    #[must_use]
    pub fn resolve(defaults: &Self, overrides: &BTreeMap<String, String>) -> Self {
        let mut config = Self::as_set(defaults, overrides);
        config.cleanup_policy.compact &= !config.remote_storage_enable;
        config
    }

    /// How a value for `retention.ms`, `retention.bytes` or `min.compaction.lag.ms` compares with the present one. The
    /// greater one keeps more records. Other settings compare as equal.
    #[must_use]
    pub fn compare_retention(&self, name: &str, value: &str) -> Ordering {
        // A negative limit is no limit.
        let limits = |it: &Self| {
            [
                it.retention_ms,
                it.retention_bytes,
                it.min_compaction_lag_ms,
            ]
            .map(i64::cast_unsigned)
        };

        limits(&Self::resolve(
            self,
            &BTreeMap::from([(name.to_owned(), value.to_owned())]),
        ))
        .cmp(&limits(self))
    }

    /// Like [`Self::resolve`], but without the exception for tiered topics.
    pub(crate) fn as_set(defaults: &Self, overrides: &BTreeMap<String, String>) -> Self {
        let mut config = defaults.clone();
        for (name, text) in overrides {
            let value = properties()
                .find(Scope::Topic, name)
                .and_then(|property| property.parse(text).ok());
            if let Some(value) = value {
                config.set(name, &value);
            }
        }

        if let Some(Value::Int(bytes)) = overrides.get("internal.segment.bytes").and_then(|text| {
            properties()
                .find(Scope::Topic, "internal.segment.bytes")
                .and_then(|property| property.parse(text).ok())
        }) {
            config.segment_bytes = bytes;
        }

        config
    }

    /// The broker's defaults for topics.
    pub(crate) fn of_broker(values: &BrokerValues) -> Self {
        let mut config = Self::default();
        for property in properties().of(Scope::Topic) {
            config.set(
                property.name,
                &broker_default(property, |name| values.get(name).clone()),
            );
        }

        config.remote_log_storage_system_enable =
            *values.get(SYSTEM_ENABLE) == Value::Boolean(true);
        config
    }

    fn set(&mut self, name: &str, value: &Value) {
        let int = |field: &mut i32| {
            if let Value::Int(number) = value {
                *field = *number;
            }
        };

        let long = |field: &mut i64| {
            if let Value::Long(number) = value {
                *field = *number;
            }
        };

        let boolean = |field: &mut bool| {
            if let Value::Boolean(is_true) = value {
                *field = *is_true;
            }
        };

        match name {
            "cleanup.policy" => {
                if let Value::List(entries) = value {
                    let has = |policy: &str| entries.iter().any(|entry| entry == policy);
                    self.cleanup_policy = CleanupPolicy {
                        delete: has("delete"),
                        compact: has("compact"),
                    };
                }
            }
            "follower.replication.throttled.replicas" => {
                if let Value::List(entries) = value {
                    self.follower_throttled_replicas = ThrottledReplicas::of(entries);
                }
            }
            "leader.replication.throttled.replicas" => {
                if let Value::List(entries) = value {
                    self.leader_throttled_replicas = ThrottledReplicas::of(entries);
                }
            }
            "compression.type" => {
                if let Value::Text(codec) = value {
                    self.compression_type = match codec.as_str() {
                        "uncompressed" => CompressionType::Uncompressed,
                        "gzip" => CompressionType::Gzip,
                        "snappy" => CompressionType::Snappy,
                        "lz4" => CompressionType::Lz4,
                        "zstd" => CompressionType::Zstd,
                        _ => CompressionType::Producer,
                    };
                }
            }
            "message.timestamp.type" => {
                if let Value::Text(kind) = value {
                    self.message_timestamp_type = if kind == "LogAppendTime" {
                        TimestampType::LogAppendTime
                    } else {
                        TimestampType::CreateTime
                    };
                }
            }
            "min.cleanable.dirty.ratio" => {
                if let Value::Double(ratio) = value {
                    self.min_cleanable_dirty_ratio = *ratio;
                }
            }
            "compression.gzip.level" => int(&mut self.compression_gzip_level),
            "compression.lz4.level" => int(&mut self.compression_lz4_level),
            "compression.zstd.level" => int(&mut self.compression_zstd_level),
            "delete.retention.ms" => long(&mut self.delete_retention_ms),
            "file.delete.delay.ms" => long(&mut self.file_delete_delay_ms),
            "flush.messages" => long(&mut self.flush_messages),
            "flush.ms" => long(&mut self.flush_ms),
            "index.interval.bytes" => int(&mut self.index_interval_bytes),
            "local.retention.bytes" => {
                self.local_retention_bytes = value.as_i64().filter(|bytes| *bytes != -2)
            }
            "local.retention.ms" => self.local_retention_ms = value.as_i64().filter(|ms| *ms != -2),
            "max.compaction.lag.ms" => long(&mut self.max_compaction_lag_ms),
            "max.decompressed.message.bytes" => int(&mut self.max_decompressed_message_bytes),
            "max.message.bytes" => int(&mut self.max_message_bytes),
            "message.timestamp.after.max.ms" => long(&mut self.message_timestamp_after_max_ms),
            "message.timestamp.before.max.ms" => long(&mut self.message_timestamp_before_max_ms),
            "min.compaction.lag.ms" => long(&mut self.min_compaction_lag_ms),
            "min.insync.replicas" => int(&mut self.min_insync_replicas),
            "preallocate" => boolean(&mut self.preallocate),
            "remote.copy.lag.bytes" => long(&mut self.remote_copy_lag_bytes),
            "remote.copy.lag.ms" => long(&mut self.remote_copy_lag_ms),
            "remote.log.copy.disable" => boolean(&mut self.remote_log_copy_disable),
            "remote.log.delete.on.disable" => boolean(&mut self.remote_log_delete_on_disable),
            "remote.storage.enable" => boolean(&mut self.remote_storage_enable),
            "retention.bytes" => long(&mut self.retention_bytes),
            "retention.ms" => long(&mut self.retention_ms),
            "segment.bytes" => int(&mut self.segment_bytes),
            "segment.index.bytes" => int(&mut self.segment_index_bytes),
            "segment.jitter.ms" => long(&mut self.segment_jitter_ms),
            "segment.ms" => long(&mut self.segment_ms),
            "unclean.leader.election.enable" => boolean(&mut self.unclean_leader_election_enable),
            // Dead letters do not concern the log. For `internal.segment.bytes`, see `resolve`.
            _ => {}
        }
    }
}

/// The broker's default for a topic property: the first of its broker properties that is set, converted to the unit of
/// the topic property, or else the topic property's own default.
pub(crate) fn broker_default(property: &Property, broker_value: impl Fn(&str) -> Value) -> Value {
    for synonym in &property.synonyms {
        let value = match broker_value(synonym.name) {
            Value::Null => continue,
            value => value,
        };

        // `log.retention.hours` is an INT, `retention.ms` a LONG.
        let value = match (value.as_i64(), property.default_value()) {
            (Some(number), Value::Long(_)) => Value::Long(number.saturating_mul(synonym.factor)),
            _ => value,
        };
        return match value {
            Value::Long(number) if property.name == "retention.ms" && number < 0 => Value::Long(-1),
            value => value,
        };
    }

    property.default_value()
}

/// Validates one override of a topic. `None` stands for a null value in the request.
///
/// # Errors
/// Kafka's message for INVALID_CONFIG, word for word.
pub fn validate_topic_config(name: &str, value: Option<&str>) -> Result<(), SettingError> {
    let Some(text) = value else {
        return Err(SettingError::NullValues(vec![name.to_owned()]));
    };

    let property = properties()
        .find(Scope::Topic, name)
        .ok_or_else(|| SettingError::UnknownToTopics(name.to_owned()))?;
    property.parse(text).map(drop)
}

/// Validates all overrides of a topic, individually, against each other and against the broker's defaults.
/// [`validate_tiering`](crate::validate_tiering) has the rules of tiered storage.
///
/// # Errors
/// The first error, in Kafka's order of checks: null values, unknown names, invalid values, rules.
pub fn validate_topic_configs(
    defaults: &TopicConfig,
    overrides: &BTreeMap<String, Option<String>>,
) -> Result<(), SettingError> {
    let nulls: Vec<String> = overrides
        .iter()
        .filter(|(_, value)| value.is_none())
        .map(|(name, _)| name.clone())
        .collect();

    if !nulls.is_empty() {
        return Err(SettingError::NullValues(nulls));
    }

    if let Some(name) = overrides
        .keys()
        .find(|name| properties().find(Scope::Topic, name).is_none())
    {
        return Err(SettingError::UnknownToTopics(name.clone()));
    }

    for (name, value) in overrides {
        validate_topic_config(name, value.as_deref())?;
    }

    let values = overrides
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
        .collect();
    let config = TopicConfig::resolve(defaults, &values);
    let min = config.min_compaction_lag_ms;
    let max = config.max_compaction_lag_ms;
    if min > max {
        return Err(SettingError::Rule(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
        )));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn defaults_are_kafkas() {
        assert_eq!(
            TopicConfig::of_broker(&BrokerValues::defaults()),
            TopicConfig::default()
        );
    }

    #[test]
    fn overrides_take_precedence() {
        let config = TopicConfig::resolve(
            &TopicConfig::default(),
            &map(&[
                ("cleanup.policy", "compact,delete"),
                ("compression.type", "zstd"),
                ("message.timestamp.type", "LogAppendTime"),
                ("min.cleanable.dirty.ratio", "0.25"),
                ("retention.ms", "5"),
                ("segment.bytes", "2097152"),
                ("preallocate", "true"),
                ("nonsense", "x"),
                ("flush.ms", "x"),
            ]),
        );

        let expected = TopicConfig {
            cleanup_policy: CleanupPolicy {
                delete: true,
                compact: true,
            },
            compression_type: CompressionType::Zstd,
            message_timestamp_type: TimestampType::LogAppendTime,
            min_cleanable_dirty_ratio: 0.25,
            retention_ms: 5,
            segment_bytes: 2_097_152,
            preallocate: true,
            ..TopicConfig::default()
        };

        assert_eq!(config, expected);

        let config = TopicConfig::resolve(
            &TopicConfig::default(),
            &map(&[
                ("segment.bytes", "2097152"),
                ("internal.segment.bytes", "100"),
            ]),
        );

        assert_eq!(config.segment_bytes, 100);
    }

    /// Responses of a Kafka 4.3.1 broker to CreateTopics.
    #[test]
    fn errors_are_kafkas_word_for_word() {
        let throttled = "follower.replication.throttled.replicas";
        for (name, value, message) in [
            ("x", "1", "Unknown topic config name: x"),
            (
                "retention.ms",
                "-5",
                "Invalid value -5 for configuration retention.ms: Value must be at least -1",
            ),
            (
                "retention.ms",
                "abc",
                "Invalid value abc for configuration retention.ms: Not a number of type LONG",
            ),
            (
                "retention.ms",
                "",
                "Invalid value  for configuration retention.ms: Not a number of type LONG",
            ),
            (
                "segment.bytes",
                "5",
                "Invalid value 5 for configuration segment.bytes: Value must be at least 1048576",
            ),
            (
                "cleanup.policy",
                "foo",
                "Invalid value foo for configuration cleanup.policy: String must be one of: compact, delete",
            ),
            (
                "cleanup.policy",
                "delete,none",
                "Invalid value none for configuration cleanup.policy: String must be one of: compact, delete",
            ),
            (
                "compression.type",
                "GZIP",
                "Invalid value GZIP for configuration compression.type: String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer",
            ),
            (
                "compression.gzip.level",
                "0",
                "Invalid value 0 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1",
            ),
            (
                "compression.lz4.level",
                "18",
                "Invalid value 18 for configuration compression.lz4.level: Value must be no more than 17",
            ),
            (
                "min.cleanable.dirty.ratio",
                "2",
                "Invalid value 2.0 for configuration min.cleanable.dirty.ratio: Value must be no more than 1",
            ),
            (
                "min.cleanable.dirty.ratio",
                "x",
                "Invalid value x for configuration min.cleanable.dirty.ratio: Not a number of type DOUBLE",
            ),
            (
                "preallocate",
                "maybe",
                "Invalid value maybe for configuration preallocate: Expected value to be either true or false",
            ),
            (
                "message.timestamp.type",
                "foo",
                "Invalid value foo for configuration message.timestamp.type: String must be one of: CreateTime, LogAppendTime",
            ),
            (
                throttled,
                "foo",
                "Invalid value [foo] for configuration follower.replication.throttled.replicas: follower.replication.throttled.replicas must be the literal '*' or a list of replicas in the following format: [partitionId]:[brokerId],[partitionId]:[brokerId],...",
            ),
        ] {
            assert_eq!(
                validate_topic_config(name, Some(value))
                    .unwrap_err()
                    .to_string(),
                message,
                "{name}={value}"
            );

            let overrides = BTreeMap::from([(name.to_owned(), Some(value.to_owned()))]);
            assert_eq!(
                validate_topic_configs(&TopicConfig::default(), &overrides)
                    .unwrap_err()
                    .to_string(),
                message,
                "{name}={value}"
            );
        }

        for (name, value) in [
            ("cleanup.policy", ""),
            ("cleanup.policy", "delete,delete"),
            ("preallocate", "TRUE"),
            ("retention.ms", "+5"),
            ("retention.bytes", "-7"),
            ("internal.segment.bytes", "10"),
            ("index.interval.bytes", " 12 "),
            (throttled, "*"),
            (throttled, "0:1,1:2"),
            ("remote.log.copy.disable", "true"),
            ("local.retention.ms", "9999999999"),
        ] {
            assert_eq!(
                validate_topic_config(name, Some(value)),
                Ok(()),
                "{name}={value}"
            );
        }
    }

    #[test]
    fn overrides_are_validated_together() {
        let check = |entries: &[(&str, Option<&str>)]| {
            let overrides = entries
                .iter()
                .map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned)))
                .collect();

            validate_topic_configs(&TopicConfig::default(), &overrides)
                .unwrap_err()
                .to_string()
        };

        assert_eq!(
            check(&[
                ("min.compaction.lag.ms", Some("10")),
                ("max.compaction.lag.ms", Some("5"))
            ]),
            "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)"
        );
        assert_eq!(
            check(&[("retention.ms", Some("-5")), ("x", Some("1"))]),
            "Unknown topic config name: x"
        );
        assert_eq!(
            check(&[("x", Some("1")), ("retention.ms", None), ("flush.ms", None)]),
            "Null value not supported for topic configs: flush.ms,retention.ms"
        );
    }
}

//! The configuration of nodes, topics, groups and mirrors: all properties of Kafka with their types, defaults and
//! bounds, the settings files, and the rules between settings.
//!
//! `properties.tsv` describes every property, and [`property`] reads it. Valid values and error messages are Kafka's,
//! because tools and operators match on them.
//!
//! # From a file to a configuration
//! [`Settings`] collects the settings as they were written in a file, in environment variables and on the command line,
//! each with its [`Origin`]. [`Settings::resolve_references`] replaces the references to config providers.
//! [`ServerConfig::resolve`] then parses the values and checks the rules, and returns either a [`ServerConfig`] or all
//! errors at once.
//!
//! # Changes while a node runs
//! [`validate_dynamic_settings`] checks a change of broker settings before it is stored, and [`DynamicConfig`] applies
//! the stored settings over the static ones. [`TopicConfig`], [`ShareGroupConfig`] and [`StreamsGroupConfig`] apply the
//! overrides of one topic or group to the broker's defaults. [`MirrorConfig`] has the settings of a mirror, and
//! [`describe`] builds the entries of DescribeConfigs.
//!
//! # What this crate may not do
//! It reads no file and no environment variable itself: callers pass the contents, or a [`ReferenceSource`]. Within the
//! workspace, it depends only on `dohle-model`.

mod authorizer;
mod broker_values;
mod client_metrics_config;
mod config_change;
mod cores;
pub mod describe;
mod dynamic_config;
mod dynamic_layers;
mod dynamic_rules;
mod dynamic_validation;
mod encoding;
mod environment;
mod files;
mod founders;
mod group_config;
pub mod hash_order;
pub mod java_values;
mod listener;
mod listener_security;
mod memory_budget;
mod mirror_config;
pub mod properties_file;
pub mod property;
mod references;
mod remote_storage;
mod resolution;
pub mod server_config;
mod setting_error;
pub mod settings;
mod share_group_config;
mod slips;
mod streams_group_config;
mod synonyms;
pub mod topic_config;
mod topic_rules;
pub mod value;

pub use authorizer::AuthorizerSettings;
pub use client_metrics_config::{
    ClientMetricsError, JOURNAL_SUBSCRIPTION, validate_client_metrics,
};
pub use config_change::{ConfigOperation, change_broker_settings, change_list, list_property};
pub use cores::WORKERS_WITHIN_ANY_LIMIT;
pub use describe::{
    ConfigSynonym, DescribedConfig, describe_broker, describe_broker_default,
    describe_client_metrics, describe_group, describe_new_topic, describe_topic,
};
pub use dynamic_config::DynamicConfig;
pub use dynamic_layers::{DynamicLayers, Layer};
pub use dynamic_validation::{DynamicSettingError, validate_dynamic_settings};
pub use encoding::{EncodingError, unicode_text};
pub use environment::EnvironmentSettings;
pub use group_config::{built_in_assignor, group_number, validate_group_configs};
pub use java_values::{duration_ms, parse_double};
pub use listener::{AdvertisedAddress, Listener, SecurityProtocol};
pub use memory_budget::MemoryBudget;
pub use mirror_config::{
    MirrorConfig, MirrorConfigError, MirrorSecrets, MirrorSecurity, NamePatterns, ResolvedSecurity,
    SecretSource,
};
pub use property::is_unknown_to_kafka_4_3;
pub use references::{Providers, ReferenceError, ReferenceSource};
pub use remote_storage::{BACKUP_TOPICS, RemoteLogConfig, validate_tiering};
pub use resolution::Roles;
pub use server_config::{ConfigSource, ServerConfig};
pub use setting_error::SettingError;
pub use settings::{
    ConfigError, ConfigErrors, Origin, RESERVE_MAX, SMALL_RESERVE, Setting, Settings,
};
pub use share_group_config::{DEAD_LETTER_SETTINGS, ShareGroupConfig};
pub use streams_group_config::{STICKY_ASSIGNOR, StreamsGroupConfig};
pub use topic_config::{
    CleanupPolicy, CompressionType, FSYNC_ENABLE, TimestampType, TopicConfig,
    validate_topic_config, validate_topic_configs,
};
pub use topic_rules::{TopicRuleError, TopicRules, TopicState, Violation, is_topic_rule};
pub use value::{ConfigType, OffsetReset, Value};

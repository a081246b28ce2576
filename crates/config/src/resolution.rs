//! Builds a [`ServerConfig`] from settings: parses values, reports unsupported settings, and checks rules between
//! properties.

mod internal_topics;
mod listeners;
mod remote_storage;
mod roles;
#[cfg(test)]
mod tests;
mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;

use dohle_model::BrokerId;

use crate::authorizer::{
    AUDIT_LOG, CLASS, RESERVED_USERS, STANDARD, SUPER_USERS, parse_super_users,
};
use crate::broker_values::BrokerValues;
use crate::dynamic_layers::DynamicLayers;
use crate::dynamic_rules::{is_secret_of_store, listener_property};
use crate::group_config::{built_in_assignor, has_duplicates};
use crate::listener_security::names_foreign_handler;
use crate::memory_budget::{self, LIMIT_MIN_BYTES};
use crate::mirror_config::{ALLOWLIST, check_allowlist};
use crate::property::{DefaultValue, Property, Scope, Support, properties};
use crate::references::is_detail;
use crate::server_config::{
    DerivedFields, REPLICA_SELECTORS, SHARE_PERSISTERS, ServerConfig, Sources, is_same_path,
};
use crate::settings::{ConfigError, ConfigErrors, Origin, Setting, Settings};
use crate::slips::instead_of;
use crate::streams_group_config::STICKY_ASSIGNOR;
use crate::topic_config::TopicConfig;
use crate::topic_rules::TopicRules;
use crate::value::Value;

use listeners::Listeners;
pub use roles::Roles;
pub(crate) use roles::parse_voter;

/// The properties that are supported for single listeners.
const SERVED_OF_LISTENERS: [&str; 2] = ["max.connections", "max.connection.creation.rate"];
/// The beginnings of the names of properties that secure a listener. A property that is supported for all listeners is
/// also supported for single ones.
const SECURING: [&str; 3] = ["ssl.", "sasl.", "connections.max.reauth.ms"];

/// The properties that listeners are made of.
const LISTENER_PROPERTIES: [&str; 6] = [
    "listeners",
    "advertised.listeners",
    "controller.listener.names",
    "listener.security.protocol.map",
    "inter.broker.listener.name",
    "security.inter.broker.protocol",
];

struct Resolution<'a> {
    settings: &'a Settings,
    values: BrokerValues,
    errors: Vec<ConfigError>,
    /// The properties that are wrong or missing by themselves.
    bad: BTreeSet<String>,
    warnings: Vec<String>,
    /// Settings without effect, by the missing feature.
    not_served: BTreeMap<&'static str, Vec<&'a str>>,
    /// Whether to warn about static settings: only at start, not again when dynamic settings change.
    warns_of_file: bool,
}

/// Resolves static settings overridden by dynamic ones. If there are dynamic settings, warnings concern only these.
pub(crate) fn resolve_layers(
    file: &Arc<Settings>,
    layers: &DynamicLayers,
) -> Result<(ServerConfig, Vec<String>), ConfigErrors> {
    let settings = layers.over(file);
    let mut resolution = Resolution {
        settings: &settings,
        values: BrokerValues::defaults(),
        errors: file.errors.iter().map(|(_, error)| error.clone()).collect(),
        bad: file
            .errors
            .iter()
            .map(|(name, _)| name.clone())
            .filter(|name| !name.is_empty())
            .collect(),
        warnings: if layers.is_empty() {
            file.warnings().to_vec()
        } else {
            Vec::new()
        },
        not_served: BTreeMap::new(),
        warns_of_file: layers.is_empty(),
    };

    resolution.read_all();
    resolution.check_required();
    resolution.check_rules();

    let listeners = if resolution.are_good(&LISTENER_PROPERTIES) {
        resolution.listeners()
    } else {
        None
    };
    resolution.finish(listeners, file, layers)
}

impl<'a> Resolution<'a> {
    fn error(&mut self, name: &str, message: impl Into<String>) {
        let origin = self
            .settings
            .get(name)
            .map_or_else(|| self.settings.source(), |setting| setting.origin.clone());
        self.errors.push(ConfigError::new(origin, message.into()));
    }

    /// Reports a property that is wrong by itself. Rules are not applied to it: they would see another value.
    fn refuse(&mut self, name: &str, message: impl Into<String>) {
        self.error(name, message);
        self.bad.insert(name.to_owned());
    }

    fn are_good(&self, names: &[&str]) -> bool {
        names.iter().all(|name| !self.bad.contains(*name))
    }

    /// Reports a broken rule between `name` and the properties that the message names, unless one of them is wrong by
    /// itself.
    fn require(&mut self, name: &str, holds: bool, message: impl FnOnce() -> String) {
        if holds || self.bad.contains(name) {
            return;
        }

        let message = message();
        if !self.bad.iter().any(|bad| message.contains(bad.as_str())) {
            self.error(name, message);
        }
    }

    /// Like [`Self::require`], for the rules that Kafka reports with "requirement failed".
    fn requirement(&mut self, name: &str, holds: bool, message: impl FnOnce() -> String) {
        let earlier = self.errors.len();
        self.require(name, holds, message);
        if let Some(error) = self.errors.get_mut(earlier) {
            error.is_requirement = true;
        }
    }

    fn number(&self, name: &str) -> i64 {
        self.values.number(name).unwrap_or_default()
    }

    fn is_set(&self, name: &str) -> bool {
        self.settings.get(name).is_some()
    }

    fn read_all(&mut self) {
        for (name, setting) in self.settings.iter() {
            let is_dynamic = matches!(setting.origin, Origin::Dynamic { .. });
            let warns = is_dynamic || self.warns_of_file;
            let of_brokers_that_run = || {
                if is_dynamic {
                    properties().find(Scope::BrokerDynamic, name)
                } else {
                    None
                }
            };

            if let Some(property) = properties().find(Scope::Broker, name) {
                self.read(property, name, setting);
            } else if let Some(property) = of_brokers_that_run() {
                self.read(property, name, setting);
            } else if let Some(property) = listener_property(name) {
                match property.parse(&setting.value) {
                    Ok(_) if SERVED_OF_LISTENERS.contains(&property.name) || !warns => {}
                    Ok(value)
                        if SECURING
                            .iter()
                            .any(|beginning| property.name.starts_with(beginning)) =>
                    {
                        if value != property.default_value() {
                            self.note_served(property, name, &setting.origin);
                        }
                    }
                    Ok(_) => self
                        .not_served
                        .entry("settings of single listeners")
                        .or_default()
                        .push(name),
                    Err(error) => self.refuse(name, error.to_string()),
                }
            } else if let Some(property) = properties().find(Scope::Dohle, name) {
                if let Err(error) = property.parse(&setting.value) {
                    self.refuse(name, error.to_string());
                }
            } else if let Some(property) = properties().find(Scope::Authorizer, name) {
                self.note_served(property, name, &setting.origin);
            } else if !is_dynamic && self.is_for_plug_in(name) {
                self.note_for_plug_in(name, setting);
            } else if warns && !(is_dynamic && is_detail(name)) {
                let advice = instead_of(name)
                    .map(|advice| format!("; {advice}"))
                    .unwrap_or_default();
                self.warnings.push(format!(
                    "{}: unknown property {name} is ignored{advice}",
                    setting.origin
                ));
            }

            if names_foreign_handler(name, &setting.value) {
                self.refuse(name, format!("{name} is not supported (Java classes cannot be loaded): remove it, or name Kafka's own handler for OAUTHBEARER"));
            }

            if setting.value.contains("${") && warns && !(is_dynamic && is_secret_of_store(name)) {
                self.warnings.push(format!(
                    "{}: references such as ${{...}} in {name} are not resolved",
                    setting.origin
                ));
            }
        }
    }

    fn read(&mut self, property: &'static Property, name: &'a str, setting: &Setting) {
        let Setting {
            value: text,
            origin,
            slip,
        } = setting;
        let is_dynamic = matches!(origin, Origin::Dynamic { .. });

        match property.parse(text) {
            Err(error) => {
                let allowed = match property.valid_text {
                    "-" => format!(" (expected {})", property.config_type.name()),
                    valid => format!(" (expected {} {valid})", property.config_type.name()),
                };
                let slip = match &slip {
                    Some(slip) if !is_dynamic => format!("; {slip}"),
                    _ => String::new(),
                };
                self.refuse(name, format!("{error}{allowed}{slip}"));
            }
            Ok(value) => {
                if let Some(slip) = &slip
                    && (is_dynamic || self.warns_of_file)
                {
                    self.warnings.push(format!("{origin}: {name}: {slip}"));
                }

                if value != property.default_value() {
                    self.note_served(property, name, origin);
                }

                self.values.set(name, value);
            }
        }
    }

    fn note_served(&mut self, property: &Property, name: &'a str, origin: &Origin) {
        match property.served {
            Support::Yes => {}
            Support::NotYet { .. } if *origin == Origin::BuiltIn => {}
            Support::NotYet { .. }
                if !self.warns_of_file && !matches!(origin, Origin::Dynamic { .. }) => {}
            Support::NotYet { why } => self.not_served.entry(why).or_default().push(name),
            Support::Refused { why } => {
                let default = match property.default {
                    DefaultValue::Text(text) if !text.is_empty() => format!("set it to {text}"),
                    _ => "leave it empty".to_owned(),
                };
                let substitute = match name.ends_with(".policy.class.name") {
                    true => ", and state its rules in the settings topic.rules.*",
                    false => "",
                };

                self.refuse(
                    name,
                    format!("{name} is not supported ({why}): remove it or {default}{substitute}"),
                );
            }
        }
    }

    fn check_required(&mut self) {
        // Each is the default of the other.
        for (name, other) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
            if let (None, Some(_)) = (self.settings.get(name), self.settings.get(other)) {
                let value = self.values.get(other).clone();
                self.values.set(name, value);
            }
        }

        if self.is_for_zookeeper() {
            return self.refuse_zookeeper();
        }

        for property in properties().of(Scope::Broker) {
            let name = property.name;
            let is_missing = || !self.is_set(name) && *self.values.get(name) == Value::Null;
            if property.default == DefaultValue::Required
                && is_missing()
                && !self.bad.contains(name)
            {
                self.refuse(
                    name,
                    format!(
                        "Missing required configuration \"{name}\" which has no default value."
                    ),
                );
            }
        }

        if !self.is_set("process.roles") {
            // What else its only value needs is reported, too.
            self.bad.remove("process.roles");
            self.values.set(
                "process.roles",
                Value::List(vec!["broker".to_owned(), "controller".to_owned()]),
            );
        }
    }

    fn check_rules(&mut self) {
        self.check_roles();
        self.check_founders();
        self.check_quorum();
        self.check_logs();
        self.check_remote_storage();
        self.check_internal_topics();
        self.check_limits();
        self.check_groups();
        self.check_share_groups();
        self.check_streams_groups();
        self.check_replica_selector();
        self.check_authorizer();
    }

    fn check_roles(&mut self) {
        let node_id = self.number("node.id");
        let broker_id = self.number("broker.id");
        self.require("node.id", node_id == broker_id, || {
            format!(
                "`node.id` and `broker.id` must be set to the same value: they are {node_id} and {broker_id}. `broker.id` is \
                 deprecated, please use `node.id` instead."
            )
        });

        self.require("node.id", node_id >= 0, || {
            "node.id: Value must be at least 0".to_owned()
        });
    }

    fn check_logs(&mut self) {
        let defaults = TopicConfig::of_broker(&self.values);
        self.requirement("log.roll.ms", defaults.segment_ms >= 1, || {
            "log.roll.ms must be greater than or equal to 1".to_owned()
        });
        self.requirement(
            "log.roll.jitter.ms",
            defaults.segment_jitter_ms >= 0,
            || "log.roll.jitter.ms must be greater than or equal to 0".to_owned(),
        );

        self.requirement(
            "log.retention.ms",
            defaults.retention_ms >= 1 || defaults.retention_ms == -1,
            || "log.retention.ms must be unlimited (-1) or, greater than or equal to 1".to_owned(),
        );

        let min = defaults.min_compaction_lag_ms;
        let max = defaults.max_compaction_lag_ms;
        self.require("log.cleaner.min.compaction.lag.ms", min <= max, || {
            format!(
                "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max}): see \
                 log.cleaner.min.compaction.lag.ms and log.cleaner.max.compaction.lag.ms"
            )
        });

        let per_thread = self.number("log.cleaner.dedupe.buffer.size")
            / self.number("log.cleaner.threads").max(1);
        self.requirement(
            "log.cleaner.dedupe.buffer.size",
            per_thread > 1024 * 1024,
            || "log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.".to_owned(),
        );

        for name in [
            "offsets.topic.compression.codec",
            "share.coordinator.state.topic.compression.codec",
        ] {
            let codec = self.number(name);
            self.require(name, (0..=4).contains(&codec), || {
                format!("{name}: Unknown compression type id: {codec}")
            });
        }

        let log_dirs = self.log_dirs();
        self.warn_of_windows_paths(&log_dirs);

        let cordoned = self.values.list("cordoned.log.dirs").to_vec();
        if cordoned.iter().any(|entry| entry == "*") {
            self.requirement("cordoned.log.dirs", cordoned.len() == 1, || {
                "When cordoned.log.dirs is set to *, it must not contain other values".to_owned()
            });
        } else {
            let is_log_dir = |entry: &str| {
                log_dirs
                    .iter()
                    .any(|dir| is_same_path(Path::new(dir), Path::new(entry)))
            };
            let unknown: Vec<String> = cordoned
                .into_iter()
                .filter(|entry| !is_log_dir(entry))
                .collect();
            self.requirement("cordoned.log.dirs", unknown.is_empty(), || {
                format!(
                    "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing entries : {}",
                    unknown.join(", ")
                )
            });
        }
    }

    fn warn_of_windows_paths(&mut self, log_dirs: &[String]) {
        let is_windows = |path: &&String| {
            let bytes = path.as_bytes();
            let has_drive = bytes.len() > 2 && bytes[0].is_ascii_alphabetic() && bytes[1] == b':';
            has_drive && matches!(bytes[2], b'/' | b'\\') || path.starts_with("\\\\")
        };

        let metadata = self.values.string("metadata.log.dir").map(str::to_owned);
        if self.warns_of_file
            && let Some(path) = log_dirs.iter().chain(&metadata).find(is_windows)
        {
            self.warnings.push(format!(
                "{path} is a path of Windows: here it names a folder in the current one"
            ));
        }
    }

    fn check_limits(&mut self) {
        let wait = self.number("replica.fetch.wait.max.ms");
        self.require("replica.fetch.wait.max.ms", wait <= self.number("replica.socket.timeout.ms"), || {
            "replica.socket.timeout.ms should always be at least replica.fetch.wait.max.ms to prevent unnecessary socket \
             timeouts"
                .to_owned()
        });

        self.require("replica.fetch.wait.max.ms", wait <= self.number("replica.lag.time.max.ms"), || {
            "replica.fetch.wait.max.ms should always be less than or equal to replica.lag.time.max.ms to prevent frequent \
             changes in ISR"
                .to_owned()
        });

        let heartbeat = self.number("broker.heartbeat.interval.ms");
        let session = self.number("broker.session.timeout.ms");
        if self.warns_of_file && heartbeat.saturating_mul(2) > session {
            self.warnings.push(format!(
                "broker.heartbeat.interval.ms ({heartbeat}) should be at most half of broker.session.timeout.ms ({session})"
            ));
        }

        let memory = self
            .settings
            .get(memory_budget::LIMIT)
            .and_then(|limit| limit.value.trim().parse::<i64>().ok());
        self.require(
            memory_budget::LIMIT,
            memory.is_none_or(|bytes| bytes == -1 || bytes >= LIMIT_MIN_BYTES),
            || {
                format!(
                    "{} must be at least {LIMIT_MIN_BYTES}, or -1 for no limit",
                    memory_budget::LIMIT
                )
            },
        );

        if let Some(Err(message)) = self
            .settings
            .get(ALLOWLIST)
            .map(|list| check_allowlist(&list.value))
        {
            self.refuse(ALLOWLIST, message);
        }

        let queued = self.number("queued.max.request.bytes");
        self.require(
            "queued.max.request.bytes",
            queued <= 0 || queued >= self.number("socket.request.max.bytes"),
            || {
                "queued.max.request.bytes must be larger or equal to socket.request.max.bytes"
                    .to_owned()
            },
        );

        let overrides = self
            .values
            .string("max.connections.per.ip.overrides")
            .unwrap_or_default()
            .to_owned();
        let entries: Vec<&str> = overrides
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .collect();

        for entry in &entries {
            let is_good = entry.rsplit_once(':').is_some_and(|(host, count)| {
                !host.is_empty() && count.trim().parse::<i32>().is_ok_and(|count| count >= 0)
            });
            self.require("max.connections.per.ip.overrides", is_good, || {
                format!("max.connections.per.ip.overrides: '{entry}' is not host:count")
            });
        }

        let needs_overrides = self.number("max.connections.per.ip") == 0;
        self.requirement("max.connections.per.ip", !needs_overrides || !entries.is_empty(), || {
            "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set."
                .to_owned()
        });

        let delay = self.number("connection.failed.authentication.delay.ms");
        let idle = self.number("connections.max.idle.ms");
        self.require("connections.max.idle.ms", idle < 0 || delay < idle, || {
            format!(
                "connection.failed.authentication.delay.ms={delay} should always be less than connections.max.idle.ms={idle} \
                 to prevent failed authentication responses from timing out"
            )
        });
    }

    fn check_replica_selector(&mut self) {
        const NAME: &str = "replica.selector.class";

        let class = self.values.get(NAME).text().unwrap_or_default();
        self.require(
            NAME,
            class.is_empty() || REPLICA_SELECTORS.contains(&class.as_str()),
            || {
                format!(
                    "{NAME}={class} is not supported: only {} are",
                    REPLICA_SELECTORS.join(" and ")
                )
            },
        );
    }

    fn check_authorizer(&mut self) {
        let class = self.values.get(CLASS).text().unwrap_or_default();
        self.require(CLASS, class.is_empty() || class == STANDARD, || {
            format!("{CLASS}={class} is not supported: Java classes cannot be loaded. Use {CLASS}={STANDARD}")
        });

        for name in [SUPER_USERS, RESERVED_USERS] {
            let principals = self
                .settings
                .get(name)
                .map(|it| parse_super_users(&it.value));
            if let Some(Err(error)) = principals {
                self.refuse(name, format!("{name}: {error}"));
            }
        }

        for name in [SUPER_USERS, AUDIT_LOG] {
            if self.warns_of_file && class.is_empty() && self.is_set(name) {
                self.warnings.push(format!(
                    "without {CLASS}, everyone may do everything, and {name} has no effect"
                ));
            }
        }
    }

    fn check_groups(&mut self) {
        let has_classic = self
            .values
            .list("group.coordinator.rebalance.protocols")
            .iter()
            .any(|protocol| protocol.eq_ignore_ascii_case("classic"));
        self.require("group.coordinator.rebalance.protocols", has_classic, || {
            "group.coordinator.rebalance.protocols: Disabling the 'classic' protocol is not supported.".to_owned()
        });

        for class in self
            .values
            .list("group.consumer.assignors")
            .iter()
            .filter(|it| built_in_assignor(it).is_none())
        {
            self.warnings.push(format!(
                "group.consumer.assignors: {class} is ignored; Dohle has uniform and range"
            ));
        }

        for kind in ["consumer", "share", "streams"] {
            for setting in [
                "session.timeout.ms",
                "heartbeat.interval.ms",
                "assignment.interval.ms",
            ] {
                self.check_within(kind, setting);
            }

            let heartbeat = format!("group.{kind}.heartbeat.interval.ms");
            let session = format!("group.{kind}.session.timeout.ms");
            self.require(
                &heartbeat,
                self.number(&heartbeat) < self.number(&session),
                || format!("{heartbeat} must be less than {session}"),
            );
        }
    }

    fn check_streams_groups(&mut self) {
        const ASSIGNORS: &str = "group.streams.assignors";
        const TAGS: &str = "group.streams.rack.aware.assignment.tags";

        const STICKY: [&str; 2] = [
            STICKY_ASSIGNOR,
            "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor",
        ];

        for role in ["standby", "warmup"] {
            let count = format!("group.streams.num.{role}.replicas");
            let max = format!("group.streams.max.{role}.replicas");
            self.require(&count, self.number(&count) <= self.number(&max), || {
                format!("{count} must be less than or equal to {max}")
            });
        }

        let interval = "group.streams.task.offset.interval.ms";
        let min = "group.streams.min.task.offset.interval.ms";
        self.require(interval, self.number(interval) >= self.number(min), || {
            format!("{interval} must be greater than or equal to {min}")
        });

        let repeats_a_tag = self
            .settings
            .get(TAGS)
            .is_some_and(|tags| has_duplicates(&tags.value));
        self.require(TAGS, !repeats_a_tag, || {
            format!("{TAGS} must not contain duplicate tag keys.")
        });

        for class in self
            .values
            .list(ASSIGNORS)
            .iter()
            .filter(|class| !STICKY.contains(&class.as_str()))
        {
            self.warnings.push(format!(
                "{ASSIGNORS}: {class} is ignored; Dohle has {STICKY_ASSIGNOR}"
            ));
        }
    }

    fn check_share_groups(&mut self) {
        const ASSIGNORS: &str = "group.share.assignors";
        const PERSISTER: &str = "group.share.persister.class.name";

        const SIMPLE_ASSIGNOR: [&str; 2] = [
            "simple",
            "org.apache.kafka.coordinator.group.assignor.SimpleAssignor",
        ];

        for setting in [
            "delivery.count.limit",
            "partition.max.record.locks",
            "record.lock.duration.ms",
        ] {
            self.check_within("share", setting);
        }

        let sessions = "group.share.max.share.sessions";
        let size = "group.share.max.size";
        self.require(sessions, self.number(sessions) >= self.number(size), || {
            format!("{sessions} must be greater than or equal to {size}")
        });

        let count = self.values.list(ASSIGNORS).len();
        self.require(ASSIGNORS, count == 1, || {
            format!("{ASSIGNORS} must contain exactly one assignor, but found {count}")
        });

        for class in self
            .values
            .list(ASSIGNORS)
            .iter()
            .filter(|class| !SIMPLE_ASSIGNOR.contains(&class.as_str()))
        {
            self.warnings
                .push(format!("{ASSIGNORS}: {class} is ignored; Dohle has simple"));
        }

        let class = self.values.get(PERSISTER).text().unwrap_or_default();
        if !SHARE_PERSISTERS.contains(&class.as_str()) {
            self.warnings.push(format!(
                "{PERSISTER}: {class} is ignored; Dohle stores the state in __share_group_state"
            ));
        }
    }

    /// Checks that `group.<kind>.<setting>` is between its minimum and maximum.
    fn check_within(&mut self, kind: &str, setting: &str) {
        let min = format!("group.{kind}.min.{setting}");
        let value = format!("group.{kind}.{setting}");
        let max = format!("group.{kind}.max.{setting}");
        for (low, high, named) in [(&min, &max, &max), (&min, &value, &value)] {
            self.require(named, self.number(low) <= self.number(high), || {
                format!("{high} must be greater than or equal to {low}")
            });
        }

        self.require(&value, self.number(&value) <= self.number(&max), || {
            format!("{value} must be less than or equal to {max}")
        });
    }

    fn log_dirs(&self) -> Vec<String> {
        match self.values.get("log.dirs") {
            Value::List(dirs) => dirs.clone(),
            _ => self.values.list("log.dir").to_vec(),
        }
    }

    /// Stored rules were checked against an earlier file. An error now would cost the node all its dynamic settings.
    fn topic_rules(&mut self) -> TopicRules {
        let settings = self
            .settings
            .iter()
            .map(|(name, setting)| (name, setting.value.as_str()));
        let rules = TopicRules::read(settings);

        for error in rules.mistakes() {
            match self.warns_of_file {
                true => self.error(&error.setting, error.to_string()),
                false => self.warnings.push(error.to_string()),
            }
        }

        rules
    }

    fn finish(
        mut self,
        listeners: Option<Listeners>,
        file: &Arc<Settings>,
        layers: &DynamicLayers,
    ) -> Result<(ServerConfig, Vec<String>), ConfigErrors> {
        let topic_rules = Arc::new(self.topic_rules());

        let listeners = match listeners {
            Some(listeners) if self.errors.is_empty() => listeners,
            _ => return Err(ConfigErrors(self.errors)),
        };

        for (why, names) in &self.not_served {
            self.warnings
                .push(format!("without effect ({why}): {}", names.join(", ")));
        }

        let log_dirs: Vec<PathBuf> = self.log_dirs().into_iter().map(PathBuf::from).collect();
        let metadata_log_dir = match self.values.string("metadata.log.dir") {
            Some(dir) => PathBuf::from(dir),
            None => log_dirs[0].clone(),
        };

        let node_id = self.number("node.id");
        let by_name = |settings: &Settings| {
            let mut values: BTreeMap<String, String> = settings
                .iter()
                .map(|(name, setting)| (name.to_owned(), setting.value.clone()))
                .collect();
            for name in ["node.id", "broker.id"] {
                values
                    .entry(name.to_owned())
                    .or_insert_with(|| node_id.to_string());
            }

            values
        };

        let sources = Sources {
            file: Arc::clone(file),
            static_values: by_name(file),
            layers: layers.clone(),
            set_values: by_name(self.settings),
        };

        let config = ServerConfig::assemble(DerivedFields {
            topic_rules,
            node_id: BrokerId(i32::try_from(node_id).expect("node.id is an INT")),
            roles: self.roles(),
            controller_addresses: self.controller_addresses(),
            static_voters: self.static_voters(),
            listeners: listeners.brokers,
            controller_listeners: listeners.controllers,
            inter_broker_listener_name: listeners.inter_broker,
            listener_protocols: listeners.protocols,
            log_dirs,
            metadata_log_dir,
            topic_defaults: TopicConfig::of_broker(&self.values),
            values: self.values,
            sources,
        });

        let mut lowered = Vec::new();
        let config = config.with_fsync_setting().within_memory(&mut lowered);
        if self.warns_of_file {
            self.warnings.extend(lowered);
        }

        Ok((config, self.warnings))
    }
}

//! The settings of a mirror. `docs/mirror-settings.md` describes them.
//!
//! A client writes them, and everyone who may describe the cluster's settings can read them. So they contain no secret,
//! and no error repeats a value that might be one.

mod login_module;
mod patterns;
mod secrets;
mod security;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use dohle_model::TopicName;

pub use self::patterns::NamePatterns;
pub(crate) use self::secrets::{ALLOWLIST, check_allowlist};
pub use self::secrets::{MirrorSecrets, ResolvedSecurity, SecretSource};
pub use self::security::MirrorSecurity;

/// The limit of all names and values together, which share a metadata record.
const SETTINGS_BYTES_MAX: usize = 128 * 1024;
/// The limit of a string in Kafka's protocol.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;
const BOOTSTRAP_SERVERS_MAX: usize = 100;
const HOUR_MS: u64 = 3_600_000;

const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
const PROPERTIES_EXCLUDE: &str = "mirror.topic.properties.exclude";
const USUAL_TOPIC_EXCEPTIONS: [&str; 3] =
    ["__.*", r"mm2-.*\.internal", r".*\.checkpoints\.internal"];
const USUAL_GROUP_EXCEPTIONS: [&str; 2] = ["__.*", "console-consumer-.*"];
/// Topics that describe their own cluster, although Metadata does not call them internal.
const CLUSTER_TOPICS: [&str; 2] = ["__cluster_metadata", "__remote_log_metadata"];
/// The beginnings of the topic settings that depend on the brokers and the bucket of a cluster.
const LOCAL_TOPIC_CONFIGS: [&str; 7] = [
    "auto.balance.enable",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "local.retention.",
    "min.insync.replicas",
    "remote.",
    "unclean.leader.election.enable",
];
/// A leader concludes from these topic settings whether it may have missed a tombstone.
const REQUIRED_TOPIC_CONFIGS: [&str; 2] = ["cleanup.policy", "delete.retention.ms"];

/// Why the settings of a mirror cannot be used. No message contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorConfigError {
    /// Mirrors have no setting of this name.
    #[error("Unknown mirror config name: {0}")]
    Unknown(String),
    /// The settings would not fit into the metadata.
    #[error(
        "The settings of a mirror are limited to {VALUE_BYTES_MAX} bytes each, and {SETTINGS_BYTES_MAX} in total"
    )]
    TooLarge,
    /// A setting does not accept its value.
    #[error("Invalid value for configuration {name}: {reason}")]
    Invalid {
        /// The setting.
        name: String,
        /// What is wrong with the value.
        reason: String,
    },
}

fn invalid(name: &str, reason: impl Display) -> MirrorConfigError {
    MirrorConfigError::Invalid {
        name: name.to_owned(),
        reason: reason.to_string(),
    }
}

/// The validated settings of a mirror.
#[derive(Clone, Debug)]
pub struct MirrorConfig {
    /// The hosts and ports at which the source is found. There is at least one.
    pub bootstrap_servers: Vec<(String, u16)>,
    /// The name in the source's logs and quotas, if one is set.
    pub client_id: Option<String>,
    /// How brokers encrypt and log in.
    pub security: MirrorSecurity,
    /// How long the source may be silent while a request waits.
    pub request_timeout: Duration,
    /// The number of fetching connections from each broker to each broker of the source.
    pub num_replica_fetchers: usize,
    /// The size of one fetch.
    pub fetch_max_bytes: i32,
    /// The bytes per second that each broker may fetch. `i64::MAX` for no limit.
    pub throttled_rate: i64,
    /// Whether a partition truncates by itself when the source has lost records.
    pub unclean_leader_election_enable: bool,
    /// How often topics, settings, ACLs and quotas are copied.
    pub metadata_refresh_interval: Duration,
    /// How often the offsets of groups are copied.
    pub offsets_sync_interval: Duration,
    /// The replication factor of new topics, if one is set.
    pub replication_factor: Option<i16>,
    /// Whether the ACLs of topics, groups and transactional ids are copied.
    pub acls_enable: bool,
    /// Whether the ACLs of the cluster are copied, too.
    pub cluster_acls_enable: bool,
    /// Whether client quotas are copied.
    pub quotas_enable: bool,
    /// `topics.include`. [`Self::includes_topic`] also knows the exceptions.
    pub topics_include: NamePatterns,
    /// `groups.include`. [`Self::includes_group`] also knows the exceptions.
    pub groups_include: NamePatterns,
    topics_exclude: NamePatterns,
    groups_exclude: NamePatterns,
    topic_properties_exclude: NamePatterns,
    delete_retention_check_enable: bool,
    delete_retention_check_exclude: NamePatterns,
}

impl MirrorConfig {
    /// Validates the settings. Reads no file, and does not know which ones a broker allows.
    ///
    /// # Errors
    /// The first setting that is unknown, missing or invalid, or that contains a secret.
    pub fn parse(settings: &BTreeMap<String, String>) -> Result<Self, MirrorConfigError> {
        let size_bytes: usize = settings
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        if size_bytes > SETTINGS_BYTES_MAX
            || settings.values().any(|value| value.len() > VALUE_BYTES_MAX)
        {
            return Err(MirrorConfigError::TooLarge);
        }

        let mut rest = UnreadSettings(
            settings
                .iter()
                .map(|(name, value)| (name.as_str(), value.trim()))
                .collect(),
        );

        let servers = rest.0.remove(BOOTSTRAP_SERVERS).unwrap_or_default();
        let config = Self {
            client_id: rest.0.remove("client.id").map(str::to_owned),
            request_timeout: rest.period("request.timeout.ms", 1000, 30_000)?,
            num_replica_fetchers: rest
                .number("mirror.num.replica.fetchers", 1..=64)?
                .unwrap_or(1),
            fetch_max_bytes: rest
                .number("mirror.fetch.max.bytes", 1..=1 << 30)?
                .unwrap_or(32 << 20),
            throttled_rate: rest
                .number("mirror.replication.throttled.rate", 1..=i64::MAX)?
                .unwrap_or(i64::MAX),
            unclean_leader_election_enable: rest
                .flag("mirror.unclean.leader.election.enable", false)?,
            delete_retention_check_enable: rest
                .flag("mirror.delete.retention.check.enable", true)?,
            delete_retention_check_exclude: rest
                .patterns("mirror.delete.retention.check.exclude", "")?,
            metadata_refresh_interval: rest.period(
                "mirror.metadata.refresh.interval.ms",
                100,
                30_000,
            )?,
            offsets_sync_interval: rest.period("mirror.offsets.sync.interval.ms", 100, 5000)?,
            replication_factor: rest.number("mirror.replication.factor", 1..=i16::MAX)?,
            acls_enable: rest.flag("mirror.acls.enable", true)?,
            cluster_acls_enable: rest.flag("mirror.cluster.acls.enable", false)?,
            quotas_enable: rest.flag("mirror.quotas.enable", true)?,
            topics_include: rest.patterns("topics.include", ".*")?,
            topics_exclude: rest.patterns("topics.exclude", &USUAL_TOPIC_EXCEPTIONS.join(","))?,
            groups_include: rest.patterns("groups.include", ".*")?,
            groups_exclude: rest.patterns("groups.exclude", &USUAL_GROUP_EXCEPTIONS.join(","))?,
            topic_properties_exclude: rest.patterns(PROPERTIES_EXCLUDE, "")?,
            // This refuses unknown names, of which one may be the reason why the servers are missing.
            security: MirrorSecurity::parse(&rest.0)?,
            bootstrap_servers: bootstrap_servers(servers)?,
        };

        if let Some(name) = REQUIRED_TOPIC_CONFIGS
            .iter()
            .find(|name| !config.copies_topic_config(name))
        {
            return Err(invalid(
                PROPERTIES_EXCLUDE,
                format!("it matches {name}, which compacted topics need"),
            ));
        }

        if config.cluster_acls_enable && !config.acls_enable {
            return Err(invalid(
                "mirror.cluster.acls.enable",
                "it needs mirror.acls.enable=true",
            ));
        }

        Ok(config)
    }

    /// Whether a topic of the source is mirrored. Kafka's internal topics never are, nor are invalid names.
    #[must_use]
    pub fn includes_topic(&self, name: &str) -> bool {
        let topic = TopicName::from(name);
        let is_ordinary =
            topic.validate().is_ok() && !topic.is_internal() && !CLUSTER_TOPICS.contains(&name);
        is_ordinary && self.topics_include.matches(name) && !self.topics_exclude.matches(name)
    }

    /// Whether the offsets and settings of a group are copied.
    #[must_use]
    pub fn includes_group(&self, id: &str) -> bool {
        self.groups_include.matches(id) && !self.groups_exclude.matches(id)
    }

    /// The patterns of `topics.exclude` that match none of the names, except for the default ones.
    pub fn unmatched_topic_exceptions<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<&str> {
        self.topics_exclude
            .unmatched(names)
            .into_iter()
            .filter(|it| !USUAL_TOPIC_EXCEPTIONS.contains(it))
            .collect()
    }

    /// Like [`Self::unmatched_topic_exceptions`], for `groups.exclude`.
    pub fn unmatched_group_exceptions<'a>(&self, ids: impl Iterator<Item = &'a str>) -> Vec<&str> {
        self.groups_exclude
            .unmatched(ids)
            .into_iter()
            .filter(|it| !USUAL_GROUP_EXCEPTIONS.contains(it))
            .collect()
    }

    /// Whether a setting of topics is meant to follow the source. It may still be unknown here.
    #[must_use]
    pub fn copies_topic_config(&self, name: &str) -> bool {
        !LOCAL_TOPIC_CONFIGS
            .iter()
            .any(|local| name.starts_with(local))
            && !self.topic_properties_exclude.matches(name)
    }

    /// Whether the partitions of a topic fail at a gap that may hide tombstones, markers or damaged records.
    #[must_use]
    pub fn checks_gaps_of(&self, topic: &str) -> bool {
        self.delete_retention_check_enable && !self.delete_retention_check_exclude.matches(topic)
    }

    /// Whether topics apply their own retention instead of the log start offsets of the source.
    #[must_use]
    pub fn has_own_retention(&self) -> bool {
        !self.copies_topic_config("retention.ms") || !self.copies_topic_config("retention.bytes")
    }
}

/// The settings that no field has taken yet.
struct UnreadSettings<'a>(BTreeMap<&'a str, &'a str>);

impl UnreadSettings<'_> {
    fn number<T>(
        &mut self,
        name: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, MirrorConfigError>
    where
        T: FromStr + PartialOrd + Display,
    {
        let Some(text) = self.0.remove(name) else {
            return Ok(None);
        };

        match text.parse() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(invalid(
                name,
                format!(
                    "it must be a whole number from {} to {}",
                    range.start(),
                    range.end()
                ),
            )),
        }
    }

    fn period(
        &mut self,
        name: &str,
        min_ms: u64,
        default_ms: u64,
    ) -> Result<Duration, MirrorConfigError> {
        Ok(Duration::from_millis(
            self.number(name, min_ms..=HOUR_MS)?.unwrap_or(default_ms),
        ))
    }

    fn flag(&mut self, name: &str, default: bool) -> Result<bool, MirrorConfigError> {
        let Some(text) = self.0.remove(name) else {
            return Ok(default);
        };
        text.to_ascii_lowercase()
            .parse()
            .map_err(|_| invalid(name, "it must be true or false"))
    }

    fn patterns(&mut self, name: &str, default: &str) -> Result<NamePatterns, MirrorConfigError> {
        NamePatterns::parse(self.0.remove(name).unwrap_or(default))
            .map_err(|reason| invalid(name, reason))
    }
}

fn bootstrap_servers(list: &str) -> Result<Vec<(String, u16)>, MirrorConfigError> {
    let server = |address: &str| {
        // People copy the listener as a whole.
        let (host, port) = address
            .split_once("://")
            .map_or(address, |(_, rest)| rest)
            .rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        let is_host = (1..=255).contains(&host.len()) && is_made_of(host, ".-_:%");

        is_host.then_some((
            host.to_owned(),
            port.parse::<u16>().ok().filter(|port| *port > 0)?,
        ))
    };

    let servers: Option<Vec<_>> = crate::references::entries(list).map(server).collect();
    servers
        .filter(|servers| (1..=BOOTSTRAP_SERVERS_MAX).contains(&servers.len()))
        .ok_or_else(|| {
            invalid(
                BOOTSTRAP_SERVERS,
                format!(
                    "it must name 1 to {BOOTSTRAP_SERVERS_MAX} brokers of the source as HOST:PORT"
                ),
            )
        })
}

/// Whether a text has only letters and digits of ASCII, and these `marks`.
fn is_made_of(text: &str, marks: &str) -> bool {
    text.chars()
        .all(|it| it.is_ascii_alphanumeric() || marks.contains(it))
}

//! The resources that can have stored configuration.

use dohle_model::{BrokerId, TopicName};

use self::config_resource_type::{BROKER, CLIENT_METRICS, GROUP, TOPIC};

/// Kafka's codes for resource types with configuration, in requests and records (`ConfigResource.Type`).
pub mod config_resource_type {
    /// A topic.
    pub const TOPIC: i8 = 2;
    /// One broker, or all of them.
    pub const BROKER: i8 = 4;
    /// The loggers of a broker. Their levels are not stored (KIP-412).
    pub const BROKER_LOGGER: i8 = 8;
    /// A client metrics subscription (KIP-714).
    pub const CLIENT_METRICS: i8 = 16;
    /// A group (KIP-848).
    pub const GROUP: i8 = 32;
}

/// The resource whose configuration a ConfigRecord changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResource {
    /// One topic's overrides.
    Topic(TopicName),
    /// The overrides of one broker, or with `None` the cluster-wide defaults of all brokers.
    Broker(Option<BrokerId>),
    /// One client metrics subscription (KIP-714). It exists as long as it has any configuration.
    ClientMetrics(String),
    /// One group's overrides, whether the group exists or not.
    Group(String),
}

impl ConfigResource {
    /// Converts Kafka's type and name. Returns `None` if the type has no stored configuration or the name is invalid.
    #[must_use]
    pub fn from_type_and_name(resource_type: i8, name: &str) -> Option<Self> {
        match resource_type {
            TOPIC => Some(Self::Topic(name.into())),
            BROKER if name.is_empty() => Some(Self::Broker(None)),
            BROKER => name
                .parse()
                .ok()
                .filter(|id| *id >= 0)
                .map(|id| Self::Broker(Some(BrokerId(id)))),
            CLIENT_METRICS => Some(Self::ClientMetrics(name.to_owned())),
            GROUP => Some(Self::Group(name.to_owned())),
            _ => None,
        }
    }

    /// Kafka's type and name of the resource.
    #[must_use]
    pub fn type_and_name(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (TOPIC, name.as_str().to_owned()),
            Self::Broker(id) => (BROKER, id.map(|id| id.to_string()).unwrap_or_default()),
            Self::ClientMetrics(name) => (CLIENT_METRICS, name.clone()),
            Self::Group(name) => (GROUP, name.clone()),
        }
    }
}

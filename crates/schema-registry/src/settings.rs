//! The `registry.*` properties, which a node and `dohle registry` have in common.

use dohle_http::server::{Port, PortError, Service, own_client_tls};
use dohle_model::TopicName;
use dohle_tls::ClientTls;

use crate::topic::guard_name;

const DEFAULT_TOPIC: &str = "_schemas";
const AMBIGUOUS_INDEXES: &str = "protobuf.allow.ambiguous.indexes";
const DEFAULT_REPLICATION_FACTOR: i16 = 3;
/// Each failed attempt at a restore is a further loss, and each state takes the memory of all its schemas.
const FORMER_STATES_MAX: usize = 8;

pub(crate) fn invalid(name: &'static str, reason: impl ToString) -> PortError {
    Service::Registry.invalid(name, reason)
}

/// What a caller without credentials may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Anonymous {
    None,
    Read,
    /// Also the changes for which the registry's own account has the right.
    Write,
    /// Like `Write`, unless the cluster has ACLs, whose `User:ANONYMOUS` may be a super user. The operator has not
    /// chosen this.
    WriteWithoutAcls,
}

/// How the registry serves its callers.
#[derive(Debug)]
pub struct Settings {
    pub(crate) port: Port,
    /// What a client needs for HTTPS. Only a console needs it, so an error does not stop the registry.
    pub(crate) client_tls: Result<Option<ClientTls>, String>,
    pub(crate) topic: String,
    pub(crate) replication_factor: i16,
    /// The number of losses of the topic whose former ids are still served.
    pub(crate) former_states_max: usize,
    /// `registry.protobuf.allow.ambiguous.indexes`
    pub(crate) allows_ambiguous_indexes: bool,
    /// Shows the warning about a file that only this setting lets in.
    pub(crate) warn: fn(&str),
    /// What callers without credentials may do. `None` leaves it to the way in which the registry connects.
    pub(crate) anonymous: Option<Anonymous>,
}

impl Settings {
    /// Reads the properties and the key store, and resolves the host of the listener. Blocks. `property` looks up a
    /// value by its whole name.
    ///
    /// # Errors
    /// If a value cannot be used.
    pub fn read(property: &dyn Fn(&str) -> Option<String>) -> Result<Self, PortError> {
        let text = |name: &str| {
            let value = property(&format!("registry.{name}"))?;
            Some(value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let port = Port::read(Service::Registry, &text)?;

        let topic = text("topic").unwrap_or_else(|| DEFAULT_TOPIC.to_owned());
        for name in [&topic, &guard_name(&topic)] {
            TopicName::from(name.as_str())
                .validate()
                .map_err(|error| invalid("topic", error))?;
        }

        let replication_factor = match text("topic.replication.factor").map(|value| value.parse()) {
            None => DEFAULT_REPLICATION_FACTOR,
            Some(Ok(count @ 1..)) => count,
            Some(_) => {
                return Err(invalid(
                    "topic.replication.factor",
                    "the value must be a positive number",
                ));
            }
        };

        let anonymous = match text("anonymous.access")
            .map(|value| value.to_ascii_lowercase())
            .as_deref()
        {
            None => None,
            Some("none") => Some(Anonymous::None),
            Some("read") => Some(Anonymous::Read),
            Some("write") => Some(Anonymous::Write),
            Some(_) => {
                return Err(invalid(
                    "anonymous.access",
                    "the value must be none, read or write",
                ));
            }
        };

        let allows_ambiguous_indexes = text(AMBIGUOUS_INDEXES)
            .map_or(Ok(false), |value| value.to_ascii_lowercase().parse())
            .map_err(|_| invalid(AMBIGUOUS_INDEXES, "the value must be true or false"))?;

        Ok(Self {
            port,
            allows_ambiguous_indexes,
            warn: |text| tracing::warn!("{text}"),
            client_tls: own_client_tls(&text),
            topic,
            replication_factor,
            former_states_max: FORMER_STATES_MAX,
            anonymous,
        })
    }

    /// Serves each id for as long as the registry runs, however often its topic is deleted.
    #[must_use]
    pub fn keeping_all_ids(self) -> Self {
        Self {
            former_states_max: usize::MAX,
            ..self
        }
    }

    /// Shows the warnings about ambiguous files with `warn`, for a process that has no log.
    #[must_use]
    pub fn warning_with(self, warn: fn(&str)) -> Self {
        Self { warn, ..self }
    }

    /// Lets a free port replace a busy default one.
    #[must_use]
    pub fn on_any_port(self) -> Self {
        Self {
            port: self.port.or_any_port(),
            ..self
        }
    }
}

//! Settings as written: in a file, in environment variables and on the command line. Values are not checked here.

use std::collections::BTreeMap;
use std::fmt;

use crate::cores::Capacity;
use crate::founders::{FOUNDERS, entries};
use crate::references::Providers;
use crate::resolution::parse_voter;
use crate::slips::slip_in_value;
use crate::synonyms::names_of_setting;

/// Where a setting was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A line of a properties file.
    Line {
        /// The file.
        file: String,
        /// The line number, from 1.
        line: usize,
    },
    /// A YAML file.
    File {
        /// The file.
        file: String,
    },
    /// An environment variable.
    Variable {
        /// The name of the variable.
        name: String,
    },
    /// An option of the command line.
    Option {
        /// The name of the option, including the dashes.
        name: &'static str,
    },
    /// The defaults of a node without a settings file.
    BuiltIn,
    /// A dynamic setting.
    Dynamic {
        /// A description of the level of the setting.
        layer: &'static str,
    },
}

impl Origin {
    /// The rank of this origin. Settings of a higher rank replace those of a lower rank, also under another name for
    /// the same setting.
    fn rank(&self) -> u8 {
        match self {
            Self::BuiltIn => 0,
            Self::Line { .. } | Self::File { .. } => 1,
            Self::Variable { .. } => 2,
            Self::Option { name } if *name != OVERRIDE => 3,
            Self::Option { .. } => 4,
            Self::Dynamic { .. } => 5,
        }
    }
}

const OVERRIDE: &str = "--override";

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line { file, line } => write!(f, "{file}:{line}"),
            Self::File { file } => f.write_str(file),
            Self::Variable { name } => f.write_str(name),
            Self::Option { name } => f.write_str(name),
            Self::BuiltIn => f.write_str("built-in settings"),
            Self::Dynamic { layer } => f.write_str(layer),
        }
    }
}

/// A value as written.
#[derive(Clone, PartialEq, Eq)]
pub struct Setting {
    /// The text, without surrounding whitespace.
    pub value: String,
    /// Where the value was written.
    pub origin: Origin,
    /// A likely mistake in the way it is written, explained.
    pub slip: Option<String>,
}

/// Leaves out the value, which may be a secret.
impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setting")
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

/// An error in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {message}")]
pub struct ConfigError {
    /// The source of the setting.
    pub origin: Origin,
    /// The message, which names the properties.
    pub message: String,
    /// Whether Kafka calls the broken rule a requirement when it refuses a dynamic setting.
    pub(crate) is_requirement: bool,
}

impl ConfigError {
    pub(crate) fn new(origin: Origin, message: String) -> Self {
        Self {
            origin,
            message,
            is_requirement: false,
        }
    }
}

/// All errors in the configuration, displayed one per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{error}")?;
        }

        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// The property that limits the free space which producers leave on a disk.
pub const RESERVE_MAX: &str = "log.dir.reserve.max.bytes";
/// The value of [`RESERVE_MAX`] on a developer's machine, whose disk is often nearly full: 64 MiB.
pub const SMALL_RESERVE: &str = "67108864";

/// The defaults of a single node without a settings file. Groups and transactions could not start with Kafka's.
const SINGLE_NODE_DEFAULTS: [(&str, &str); 6] = [
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    (RESERVE_MAX, SMALL_RESERVE),
];

/// Settings by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub(crate) entries: BTreeMap<String, Setting>,
    pub(crate) warnings: Vec<String>,
    /// Settings that could not be read, by name.
    pub(crate) errors: Vec<(String, ConfigError)>,
    pub(crate) file: Option<String>,
    /// The config providers. They are known once the references are resolved.
    pub(crate) providers: Providers,
    pub(crate) capacity: Capacity,
}

impl Settings {
    /// The settings of a node without a settings file: broker and controller, with id 1, listening on `localhost:9092`,
    /// with its data in `./data`, and one replica for internal topics instead of Kafka's three, as long as it is
    /// [alone](Self::drop_single_node_defaults_in_cluster).
    #[must_use]
    pub fn built_in() -> Self {
        let mut settings = Self::default();
        for (name, value) in [
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("controller.listener.names", "CONTROLLER"),
            ("listeners", "PLAINTEXT://localhost:9092"),
            ("log.dirs", "./data"),
        ] {
            settings.set(name, value, Origin::BuiltIn);
        }

        for (name, value) in SINGLE_NODE_DEFAULTS {
            settings.set(name, value, Origin::BuiltIn);
        }

        settings
    }

    /// Restores the usual defaults if this node is part of a larger cluster. To be called once all
    /// sources are applied, and `node.id` is known.
    pub fn drop_single_node_defaults_in_cluster(&mut self) {
        if !self.is_single_node() {
            let is_default = |name: &str, setting: &Setting| {
                SINGLE_NODE_DEFAULTS
                    .iter()
                    .any(|(single, _)| *single == name)
                    && setting.origin == Origin::BuiltIn
            };

            self.entries
                .retain(|name, setting| !is_default(name, setting));
        }
    }

    /// Whether this node is broker and controller, and names no other controller.
    fn is_single_node(&self) -> bool {
        let list = |name: &str| entries(self.get(name).map_or("", |setting| &setting.value));
        let has_both_roles = ["broker", "controller"]
            .iter()
            .all(|role| list("process.roles").any(|it| it == *role));
        let node_id = list("node.id")
            .chain(list("broker.id"))
            .next()
            .and_then(|id| id.parse().ok());

        let mut voters = list("controller.quorum.voters").chain(list(FOUNDERS));
        let is_only_voter =
            voters.all(|voter| parse_voter(voter).is_ok_and(|(id, ..)| Some(id) == node_id));

        // An address does not show which node it belongs to. A single one is usually that of a standalone controller
        // itself.
        let has_several_addresses = list("controller.quorum.bootstrap.servers").count() > 1;
        let joins_others =
            list("controller.quorum.auto.join.enable").any(|it| it.eq_ignore_ascii_case("true"));
        has_both_roles && is_only_voter && !has_several_addresses && !joins_others
    }

    /// Sets a property and replaces what sources of a lower rank set under any name for the same setting: with
    /// `log.dir` from the command line, `log.dirs` from the file is gone. Names from one source stay side by side, in
    /// Kafka's precedence.
    pub fn set(&mut self, name: &str, value: &str, origin: Origin) {
        let slip = slip_in_value(value, matches!(origin, Origin::Line { .. }));
        self.insert(
            name,
            Setting {
                value: value.trim().to_owned(),
                origin,
                slip,
            },
        );
    }

    pub(crate) fn insert(&mut self, name: &str, setting: Setting) {
        let name = name.trim();
        for synonym in names_of_setting(name) {
            if self
                .get(synonym)
                .is_some_and(|other| other.origin.rank() < setting.origin.rank())
            {
                self.entries.remove(*synonym);
            }
        }

        self.entries.insert(name.to_owned(), setting);
    }

    /// Removes a property.
    pub(crate) fn remove(&mut self, name: &str) {
        self.entries.remove(name);
    }

    /// Applies a `name=value` override from the command line.
    ///
    /// # Errors
    /// The text has no `=`, or no name before it.
    pub fn set_override(&mut self, text: &str) -> Result<(), ConfigErrors> {
        let origin = Origin::Option { name: OVERRIDE };

        match text.split_once('=') {
            Some((name, value)) if !name.trim().is_empty() => {
                self.set(name, value, origin);
                Ok(())
            }
            _ => {
                let message = format!("'{text}' is not of the form name=value");
                Err(ConfigErrors(vec![ConfigError::new(origin, message)]))
            }
        }
    }

    /// Sets the address to listen on: `HOST:PORT`, `:PORT` or `PORT`, with IPv6 addresses in brackets. Without a host,
    /// or with a wildcard address, the node listens on all interfaces.
    ///
    /// # Errors
    /// The text is not such an address.
    pub fn set_listen(&mut self, address: &str) -> Result<(), ConfigErrors> {
        let origin = Origin::Option { name: "--listen" };
        let (host, port) = address.rsplit_once(':').unwrap_or(("", address));
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host);
        if port.parse::<u16>().is_err() || (bare.contains(':') && bare == host) {
            let message = format!(
                "'{address}' is not HOST:PORT (with IPv6 addresses in brackets and a port from 0 to 65535)"
            );
            return Err(ConfigErrors(vec![ConfigError::new(origin, message)]));
        }

        let host = if matches!(bare, "0.0.0.0" | "::" | "*") {
            ""
        } else {
            host
        };
        self.set("listeners", &format!("PLAINTEXT://{host}:{port}"), origin);

        Ok(())
    }

    /// The setting with this name, if there is one.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Setting> {
        self.entries.get(name)
    }

    /// All settings, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.entries
            .iter()
            .map(|(name, setting)| (name.as_str(), setting))
    }

    /// Whether there is a settings file. It has more required properties than the defaults.
    #[must_use]
    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// The settings file, or the defaults without one.
    #[must_use]
    pub fn source(&self) -> Origin {
        self.file
            .clone()
            .map_or(Origin::BuiltIn, |file| Origin::File { file })
    }

    /// Reports what could not be read or resolved, for settings that are not those of a node.
    ///
    /// # Errors
    /// One for each such setting.
    pub fn check(&self) -> Result<(), ConfigErrors> {
        let errors: Vec<_> = self.errors.iter().map(|(_, error)| error.clone()).collect();
        if errors.is_empty() {
            Ok(())
        } else {
            Err(ConfigErrors(errors))
        }
    }

    /// Warnings about the form of the settings file.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_source_wins_under_any_name() {
        let file = Origin::File {
            file: "f".to_owned(),
        };
        let variable = Origin::Variable {
            name: "V".to_owned(),
        };
        let mut settings = Settings::built_in();
        settings.remove(RESERVE_MAX);

        let names = |settings: &Settings, start: &str| {
            settings
                .iter()
                .map(|(name, _)| name)
                .filter(|name| name.starts_with(start))
                .collect::<Vec<_>>()
                .join(",")
        };

        settings.set("log.dir", "/a", file.clone());
        assert_eq!(names(&settings, "log.dir"), "log.dir");

        settings.set("log.dirs", "/b", file.clone());
        assert_eq!(
            names(&settings, "log.dir"),
            "log.dir,log.dirs",
            "one source may use both"
        );

        settings.set("log.dir", "/c", variable);
        assert_eq!(names(&settings, "log.dir"), "log.dir");

        settings.set("log.dirs", "/d", Origin::Option { name: "--data" });
        settings.set_override("log.dir=/e").unwrap();
        assert_eq!(names(&settings, "log.dir"), "log.dir");

        settings.set("log.retention.ms", "5", file.clone());
        settings.set("log.flush.interval.ms", "5", file);
        settings.set_override("log.retention.hours=1").unwrap();
        settings
            .set_override("log.flush.scheduler.interval.ms=1")
            .unwrap();

        assert_eq!(names(&settings, "log.retention"), "log.retention.hours");
        assert_eq!(
            names(&settings, "log.flush"),
            "log.flush.interval.ms,log.flush.scheduler.interval.ms"
        );
    }

    #[test]
    fn listen_addresses_are_parsed() {
        let listen = |address: &str| {
            let mut settings = Settings::built_in();
            settings
                .set_listen(address)
                .map(|()| settings.get("listeners").unwrap().value.clone())
        };

        for (address, listeners) in [
            ("127.0.0.1:9000", "PLAINTEXT://127.0.0.1:9000"),
            ("0.0.0.0:9092", "PLAINTEXT://:9092"),
            ("[::]:9092", "PLAINTEXT://:9092"),
            ("[::1]:9092", "PLAINTEXT://[::1]:9092"),
            (":9092", "PLAINTEXT://:9092"),
            ("9092", "PLAINTEXT://:9092"),
        ] {
            assert_eq!(listen(address).as_deref(), Ok(listeners));
        }

        for address in ["", "host", "host:", "host:x", "host:70000", "::1:9092"] {
            assert!(listen(address).is_err(), "{address}");
        }
    }
}

//! The abstraction of the process's loggers, whose levels can be read and changed (KIP-412).

use std::collections::BTreeMap;
use std::fmt::Debug;

use parking_lot::Mutex;

/// The logger whose level applies to all others, unless they or a logger in between have their own.
pub const ROOT: &str = "root";

/// The minimum severity of the events that a logger records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Nothing.
    Off,
    /// Errors that end the process.
    Fatal,
    /// Errors.
    Error,
    /// Warnings.
    Warn,
    /// Changes of state.
    Info,
    /// Details that help to find errors.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    /// The levels that can be set, ordered by name.
    pub const SETTABLE: [Self; 6] = [
        Self::Debug,
        Self::Error,
        Self::Fatal,
        Self::Info,
        Self::Trace,
        Self::Warn,
    ];

    /// Returns Kafka's name, in upper case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "OFF",
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
        }
    }

    /// Returns the settable level with this name. Case-sensitive, as in Kafka.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::SETTABLE
            .into_iter()
            .find(|level| level.name() == name)
    }
}

/// The loggers of a process. Changes last until the process ends.
pub trait Loggers: Send + Sync + Debug {
    /// Returns the effective level of each logger by name, including [`ROOT`].
    fn levels(&self) -> BTreeMap<String, LogLevel>;

    /// Whether there is a logger with this name, which may be a former one that [`Self::levels`] does not list.
    fn exists(&self, logger: &str) -> bool {
        self.levels().contains_key(logger)
    }

    /// Sets the level of a logger. Ignores unknown loggers.
    fn set(&self, logger: &str, level: LogLevel);

    /// Removes the level of a logger, which then inherits that of its closest ancestor. Ignores [`ROOT`].
    fn unset(&self, logger: &str);
}

/// Loggers that only store their levels, for processes that log nothing.
#[derive(Debug)]
pub struct RememberedLevels {
    names: Vec<String>,
    root: Mutex<LogLevel>,
    own: Mutex<BTreeMap<String, LogLevel>>,
}

impl RememberedLevels {
    /// Creates a root logger with level `root`, and loggers with these names below it.
    #[must_use]
    pub fn new(root: LogLevel, names: &[&str]) -> Self {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Self {
            names,
            root: Mutex::new(root),
            own: Mutex::default(),
        }
    }
}

impl Loggers for RememberedLevels {
    fn levels(&self) -> BTreeMap<String, LogLevel> {
        let root_guard = self.root.lock();
        let own = self.own.lock();
        let root = *root_guard;
        drop(root_guard);

        let below = self
            .names
            .iter()
            .map(|name| (name.clone(), own.get(name).copied().unwrap_or(root)));
        below.chain([(ROOT.to_owned(), root)]).collect()
    }

    fn set(&self, logger: &str, level: LogLevel) {
        if logger == ROOT {
            *self.root.lock() = level;
        } else if self.names.iter().any(|name| name == logger) {
            self.own.lock().insert(logger.to_owned(), level);
        }
    }

    fn unset(&self, logger: &str) {
        self.own.lock().remove(logger);
    }
}

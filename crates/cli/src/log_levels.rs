//! The log levels of loggers: those set by `DOHLE_LOG`, and later changes.
//!
//! Loggers are named after modules. The level of a logger applies to all names that start with its own; the longest
//! match wins. `dohle` therefore applies to all crates of the project.

use std::collections::{BTreeMap, BTreeSet};

use dohle_broker::{LogLevel, ROOT};

/// The log levels of all loggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogLevels {
    root: LogLevel,
    own: BTreeMap<String, LogLevel>,
    /// Directives about spans and fields, which are not loggers. They are kept unchanged.
    verbatim: Vec<String>,
}

impl LogLevels {
    /// Parses valid directives in the format of `RUST_LOG`. If they contain no default level, only the named loggers
    /// log.
    pub(crate) fn of_directives(directives: &str) -> Self {
        let mut levels = Self {
            root: LogLevel::Off,
            own: BTreeMap::new(),
            verbatim: Vec::new(),
        };

        for directive in directives
            .split(',')
            .map(str::trim)
            .filter(|directive| !directive.is_empty())
        {
            let is_about_spans = directive.contains(['[', '{']);

            match directive.split_once('=') {
                _ if is_about_spans => levels.verbatim.push(directive.to_owned()),
                Some((name, level)) => match level_of_text(level) {
                    Some(level) => levels.set_own(name.trim(), level),
                    None => levels.verbatim.push(directive.to_owned()),
                },
                None => match level_of_text(directive) {
                    Some(level) => levels.root = level,
                    None => levels.set_own(directive, LogLevel::Trace),
                },
            }
        }

        levels
    }

    /// Returns the levels as directives.
    pub(crate) fn directives(&self) -> String {
        let own = self
            .own
            .iter()
            .map(|(name, level)| format!("{name}={}", text_of_level(*level)));
        let root = text_of_level(self.root).to_owned();

        self.verbatim
            .iter()
            .cloned()
            .chain([root])
            .chain(own)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Returns the effective level of a logger.
    pub(crate) fn level_of(&self, name: &str) -> LogLevel {
        let above = self
            .own
            .iter()
            .filter(|(own, _)| name.starts_with(own.as_str()));

        above
            .max_by_key(|(own, _)| own.len())
            .map_or(self.root, |(_, level)| *level)
    }

    /// Returns the effective levels of the root logger, of loggers with a level of their own, and of `names` and all
    /// their parents.
    pub(crate) fn of_all<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
    ) -> BTreeMap<String, LogLevel> {
        let mut all: BTreeSet<&str> = self.own.keys().map(String::as_str).collect();
        for name in names {
            all.extend(name.match_indices("::").map(|(end, _)| &name[..end]));
            all.insert(name);
        }

        let below = all
            .into_iter()
            .map(|name| (name.to_owned(), self.level_of(name)));
        below.chain([(ROOT.to_owned(), self.root)]).collect()
    }

    /// Sets the level of a logger.
    pub(crate) fn set(&mut self, name: &str, level: LogLevel) {
        if name == ROOT {
            self.root = level;
        } else {
            self.set_own(name, level);
        }
    }

    fn set_own(&mut self, name: &str, level: LogLevel) {
        self.own.insert(name.to_owned(), level);
    }

    /// Removes the level of a logger. The root logger keeps its level.
    pub(crate) fn unset(&mut self, name: &str) {
        self.own.remove(name);
    }
}

fn level_of_text(text: &str) -> Option<LogLevel> {
    Some(match text.trim().to_ascii_lowercase().as_str() {
        "off" | "0" => LogLevel::Off,
        "error" | "1" => LogLevel::Error,
        "warn" | "2" => LogLevel::Warn,
        "info" | "3" => LogLevel::Info,
        "debug" | "4" => LogLevel::Debug,
        "trace" | "5" => LogLevel::Trace,
        _ => return None,
    })
}

/// The name of a level in a directive. `Fatal` corresponds to `off`, because no event is more severe than an error.
fn text_of_level(level: LogLevel) -> &'static str {
    match level {
        LogLevel::Off | LogLevel::Fatal => "off",
        LogLevel::Error => "error",
        LogLevel::Warn => "warn",
        LogLevel::Info => "info",
        LogLevel::Debug => "debug",
        LogLevel::Trace => "trace",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_matching_name_determines_the_level() {
        let mut levels = LogLevels::of_directives("info,openraft=warn");
        assert_eq!(levels.level_of("openraft::engine"), LogLevel::Warn);
        assert_eq!(levels.level_of("dohle_broker::node"), LogLevel::Info);

        levels.set("dohle", LogLevel::Debug);
        levels.set("dohle_broker::handlers", LogLevel::Fatal);
        levels.set(ROOT, LogLevel::Error);

        let names = ["dohle_broker::handlers::produce", "dohle_log", "hyper"];
        let all = levels.of_all(names.into_iter());
        let shown: Vec<_> = all
            .iter()
            .map(|(name, level)| format!("{name}={}", level.name()))
            .collect();

        let expected = [
            "dohle=DEBUG",
            "dohle_broker=DEBUG",
            "dohle_broker::handlers=FATAL",
            "dohle_broker::handlers::produce=FATAL",
            "dohle_log=DEBUG",
            "hyper=ERROR",
            "openraft=WARN",
            "root=ERROR",
        ];

        assert_eq!(shown, expected);
        assert_eq!(
            levels.directives(),
            "error,dohle=debug,dohle_broker::handlers=off,openraft=warn"
        );

        levels.unset("dohle");
        levels.unset("openraft");
        assert_eq!(
            (levels.level_of("dohle_log"), levels.level_of("openraft")),
            (LogLevel::Error, LogLevel::Error)
        );
    }

    #[test]
    fn directives_are_parsed_and_formatted() {
        for (text, directives) in [
            ("", "off"),
            ("dohle", "off,dohle=trace"),
            ("WARN, dohle_log=5", "warn,dohle_log=trace"),
            ("a[span{x=1}]=debug,info", "a[span{x=1}]=debug,info"),
            ("info,debug", "debug"),
        ] {
            assert_eq!(
                LogLevels::of_directives(text).directives(),
                directives,
                "{text}"
            );
            assert_eq!(
                LogLevels::of_directives(directives).directives(),
                directives
            );
            assert!(
                tracing_subscriber::EnvFilter::try_new(directives).is_ok(),
                "{directives}"
            );
        }
    }
}

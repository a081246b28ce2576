//! The programs that nodes run, and their command lines.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The program of a node. Its paths are absolute, because each node runs in its own folder.
#[derive(Debug, Clone)]
pub enum Program {
    /// A binary of Dohle.
    Dohle(PathBuf),
    /// Apache Kafka.
    Kafka {
        /// The folder with its jars.
        jars: PathBuf,
        /// The options of `java`.
        jvm_options: Vec<String>,
    },
}

impl Program {
    /// The same program, whose log shows the time of each line, as Dohle's always does.
    #[must_use]
    pub fn with_times_in_log(mut self) -> Self {
        if let Self::Kafka { jvm_options, .. } = &mut self {
            let options = ["showDateTime=true", "dateTimeFormat=HH:mm:ss.SSS"];
            jvm_options.extend(options.map(|option| format!("-Dorg.slf4j.simpleLogger.{option}")));
        }
        self
    }

    /// The words that start the storage tool.
    #[must_use]
    pub fn storage_tool(&self) -> Vec<OsString> {
        self.words("storage", "kafka.tools.StorageTool")
    }

    /// The words that start a node, with a file of settings or without one.
    #[must_use]
    pub fn server(&self, settings: Option<&Path>) -> Vec<OsString> {
        let mut words = self.words("server", "kafka.Kafka");
        words.extend(settings.map(Into::into));
        words
    }

    fn words(&self, command: &str, class: &str) -> Vec<OsString> {
        match self {
            Self::Dohle(binary) => vec![binary.into(), command.into()],
            Self::Kafka { jars, jvm_options } => {
                let mut words = vec!["java".into(), "-cp".into(), jars.join("*").into()];
                words.extend(jvm_options.iter().map(Into::into).chain([class.into()]));
                words
            }
        }
    }
}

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
    /// The words that start the storage tool.
    pub(crate) fn storage_tool(&self) -> Vec<OsString> {
        self.words("storage", "kafka.tools.StorageTool")
    }

    /// The words that start a node, with a file of settings or without one.
    pub(crate) fn server(&self, settings: Option<&Path>) -> Vec<OsString> {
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

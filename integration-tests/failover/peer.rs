//! The two implementations that are measured.

use anyhow::Result;
use dohle_integration_tests::kafka_tools::kafka_jars;
use dohle_integration_tests::nodes::{Program, dohle};
use serde::{Deserialize, Serialize};

/// The memory and the collector that Kafka's own start script chooses.
const JVM_OPTIONS: [&str; 4] = [
    "-Xmx1g",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=info",
];

/// An implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Peer {
    /// The binary under test.
    Dohle,
    /// Apache Kafka 4.4.0.
    Kafka,
}

impl Peer {
    /// The name in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Dohle => "dohle",
            Self::Kafka => "kafka",
        }
    }

    /// The number of controllers. Six Java processes would slow each other down.
    pub(crate) fn controllers(self) -> usize {
        match self {
            Self::Dohle => 3,
            Self::Kafka => 1,
        }
    }

    /// Finds the binary, or fetches Kafka's jars.
    ///
    /// # Errors
    /// The binary does not exist, or Kafka's jars cannot be fetched.
    pub(crate) fn prepare(self) -> Result<Program> {
        match self {
            Self::Dohle => dohle(),
            Self::Kafka => Ok(Program::Kafka {
                jars: kafka_jars()?,
                jvm_options: JVM_OPTIONS.map(Into::into).into(),
            }),
        }
    }
}

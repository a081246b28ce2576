//! The programs that are clients of every broker: Kafka's own Java tools, librdkafka, and the tools in Dohle's binary.

pub(crate) mod applications;
pub(crate) mod java;
pub(crate) mod librdkafka;
pub(crate) mod output;
mod process;
pub(crate) mod traffic;

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use self::java::JavaTools;
use self::librdkafka::Librdkafka;

/// A client that is not always available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Client {
    /// Kafka's own tools.
    Java,
    /// librdkafka.
    Librdkafka,
    /// Both.
    JavaAndLibrdkafka,
}

/// The clients of a run.
#[derive(Debug)]
pub(crate) struct Clients {
    /// Kafka's tools, if Java and the jars are there.
    pub(crate) java: Option<JavaTools>,
    /// The program that drives librdkafka, if it was built.
    pub(crate) librdkafka: Option<Librdkafka>,
    /// Dohle's binary.
    pub(crate) dohle: PathBuf,
}

impl Clients {
    /// Kafka's tools.
    ///
    /// # Errors
    /// If they are not available.
    pub(crate) fn java(&self) -> Result<&JavaTools> {
        self.java
            .as_ref()
            .context("Java or the jars of Apache Kafka are not available")
    }

    /// The program that drives librdkafka.
    ///
    /// # Errors
    /// If it is not available.
    pub(crate) fn librdkafka(&self) -> Result<&Librdkafka> {
        self.librdkafka
            .as_ref()
            .context("dohle-bench-librdkafka has not been built (cargo feature librdkafka)")
    }

    /// Checks that a client is available.
    ///
    /// # Errors
    /// If it is not.
    pub(crate) fn require(&self, client: Client) -> Result<()> {
        match client {
            Client::Java => self.java().map(drop),
            Client::Librdkafka => self.librdkafka().map(drop),
            Client::JavaAndLibrdkafka => self.java().and(self.librdkafka()).map(drop),
        }
    }
}

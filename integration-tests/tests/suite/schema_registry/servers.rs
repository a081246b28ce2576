//! The processes that serve a registry.

use std::process::Command;

use anyhow::{Context, Result};
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary};
use dohle_integration_tests::nodes::temporary_folder;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::PATIENCE;
use serde::Deserialize;
use tempfile::TempDir;

use super::api::Api;

/// A broker whose internal topics are quick to create.
pub(super) fn broker() -> Result<Broker> {
    Broker::start(BrokerOptions::with(&[
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ]))
}

/// A process of `dohle registry`.
pub(super) struct Instance {
    pub(super) process: Running,
    pub(super) api: Api,
}

impl Instance {
    pub(super) fn start(bootstrap: &str) -> Result<Self> {
        Self::with_options(bootstrap, &[])
    }

    pub(super) fn with_options(bootstrap: &str, options: &[&str]) -> Result<Self> {
        let mut command = Command::new(binary()?);
        command
            .args([
                "registry",
                "--bootstrap-server",
                bootstrap,
                "--listen",
                "127.0.0.1:0",
            ])
            .args(options);

        let process = Running::start("dohle registry", command)?;
        let line = process.wait_for("the address", PATIENCE, |lines| lines.first().cloned())?;
        Ok(Self {
            process,
            api: Api {
                url: url_in(&line)?,
            },
        })
    }
}

/// The address in a line with which a registry announces itself.
pub(super) fn url_in(line: &str) -> Result<String> {
    let url = line
        .split_whitespace()
        .find(|word| word.starts_with("http"));
    Ok(url
        .with_context(|| format!("no address in {line:?}"))?
        .trim_end_matches('/')
        .to_owned())
}

/// A process of `dohle dev`.
pub(super) struct Dev {
    _process: Running,
    /// The folder with the data of the node, and the files of a test.
    pub(super) folder: TempDir,
    pub(super) bootstrap: String,
    pub(super) api: Api,
}

#[derive(Deserialize)]
struct Addresses {
    bootstrap_servers: String,
    schema_registry_url: String,
}

impl Dev {
    pub(super) fn start() -> Result<Self> {
        let folder = temporary_folder()?;
        let mut command = Command::new(binary()?);
        command
            .args(["dev", "--port", "0", "--json"])
            .env("TMPDIR", folder.path());

        let process = Running::start("dohle dev", command)?;
        let line = process.wait_for("the addresses", PATIENCE, |lines| lines.first().cloned())?;
        let addresses: Addresses = serde_json::from_str(&line)?;
        let api = Api {
            url: addresses.schema_registry_url,
        };

        Ok(Self {
            _process: process,
            folder,
            bootstrap: addresses.bootstrap_servers,
            api,
        })
    }
}

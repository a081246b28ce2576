//! Azurite, Microsoft's emulator of Azure Blob Storage.

use std::io::read_to_string;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::{BUCKET, Store, ask};
use crate::ports::free_port;
use crate::process::Running;
use crate::waiting::PATIENCE;

const ACCOUNT: &str = "dohle";
/// A key that is made up.
const ACCOUNT_KEY: &str = "dGhlIGtleSBvZiBhIHN0b3JlIG9uIHRoaXMgbWFjaGluZQ==";
/// A shared access signature from that key, with which the test creates and lists the container.
const SIGNATURE: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rwlc&se=2999-01-01T00:00:00Z&sig=xYZ5%2B2s%2BmqC6RNxLNxk%2BvoP60cf3jrUzqsoLUwDKzPw%3D";

pub(super) struct Azurite {
    process: Option<Running>,
    program: PathBuf,
    folder: TempDir,
    host: &'static str,
    port: u16,
}

impl Azurite {
    pub(super) fn create(program: PathBuf, folder: TempDir, host: &'static str) -> Result<Self> {
        let mut store = Self {
            process: None,
            program,
            folder,
            host,
            port: free_port(),
        };

        store.start()?;
        store.ask_container("PUT", "")?;
        Ok(store)
    }

    fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    fn ask_container(&self, method: &str, query: &str) -> Result<String> {
        let request = format!("{method} /{ACCOUNT}/{BUCKET}?restype=container&{query}{SIGNATURE}");
        Ok(read_to_string(
            ask(&self.address(), &request)?.context("Azurite has no container")?,
        )?)
    }
}

impl Store for Azurite {
    fn settings(&self) -> String {
        format!(
            "rsm.config.storage.azure.container.name={BUCKET}\n\
             rsm.config.storage.azure.account.name={ACCOUNT}\n\
             rsm.config.storage.azure.account.key={ACCOUNT_KEY}\n\
             rsm.config.storage.azure.endpoint.url=http://{}/{ACCOUNT}",
            self.address()
        )
    }

    /// Azurite saves its objects only every few seconds and at its end, so SIGKILL would lose confirmed ones.
    fn kill(&mut self) -> Result<()> {
        let mut process = self.process.take().context("Azurite is not running")?;
        process.terminate();
        process.wait(PATIENCE).map(drop)
    }

    fn start(&mut self) -> Result<()> {
        let mut command = Command::new(&self.program);
        command
            .current_dir(&self.folder)
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{ACCOUNT_KEY}"));
        command.args([
            "--blobHost",
            self.host,
            "--blobPort",
            &self.port.to_string(),
        ]);

        // It does not verify the checksums of uploads, and otherwise refuses them.
        command.args([
            "--loose",
            "--silent",
            "--disableTelemetry",
            "--skipApiVersionCheck",
        ]);

        let address = self.address();
        self.process
            .insert(Running::start("Azurite", command)?)
            .wait_until_listening(&address)
    }

    fn objects(&self) -> Result<Vec<String>> {
        let listing = self.ask_container("GET", "comp=list&")?;
        let names = listing
            .split("<Name>")
            .skip(1)
            .filter_map(|rest| rest.split_once("</Name>"));
        Ok(names.map(|(name, _)| name.to_owned()).collect())
    }
}

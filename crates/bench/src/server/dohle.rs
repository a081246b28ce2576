//! Dohle, started as by a user.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::cluster::Node;
use super::{COMMON_SETTINGS, Launcher, Role, Running};
use crate::rows::spec::Text;

/// Starts Dohle.
#[derive(Debug)]
pub(crate) struct Dohle {
    binary: PathBuf,
}

impl Dohle {
    /// Creates a launcher for the given binary.
    ///
    /// # Errors
    /// If the file does not exist.
    pub(crate) fn new(binary: PathBuf) -> Result<Self> {
        ensure!(
            binary.is_file(),
            "there is no binary {}: build it with `make build`, or specify another one with --dohle",
            binary.display()
        );
        Ok(Self { binary })
    }
}

impl Launcher for Dohle {
    fn name(&self) -> &'static str {
        "dohle"
    }

    fn role(&self) -> Role {
        Role::Ours
    }

    fn description(&self) -> String {
        let settings = COMMON_SETTINGS.map(|(name, value)| format!(" --override {name}={value}")).concat();
        format!("dohle server --listen HOST:PORT --data FOLDER{settings}")
    }

    fn start(&self, folder: &Path, address: SocketAddr) -> Result<Running> {
        self.start_with_own_settings(folder, address, &[])
    }

    fn start_with_own_settings(&self, folder: &Path, address: SocketAddr, settings: &[Text]) -> Result<Running> {
        let mut command = Command::new(&self.binary);
        command.arg("server").arg("--listen").arg(address.to_string()).arg("--data").arg(self.data(folder));
        for (name, value) in COMMON_SETTINGS {
            command.arg("--override").arg(format!("{name}={value}"));
        }
        command.args(settings.iter().flat_map(|setting| ["--override", setting]));
        Running::start(self.name(), command, folder, address)
    }

    fn format_node(&self, node: &Node<'_>) -> Result<()> {
        let settings = node.folder.join("server.properties");
        std::fs::write(&settings, &node.properties)?;
        let mut format = Command::new(&self.binary);
        format.args(["storage", "format", "--cluster-id", node.cluster_id, "--config"]).arg(settings);
        let output = format.output()?;
        ensure!(output.status.success(), "format: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    fn start_node(&self, node: &Node<'_>) -> Result<Running> {
        let mut command = Command::new(&self.binary);
        command.arg("server").arg("--config").arg(node.folder.join("server.properties"));
        Running::start(self.name(), command, node.folder, node.address)
    }
}

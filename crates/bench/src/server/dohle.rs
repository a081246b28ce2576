//! Dohle, started as by a user.

use std::net::SocketAddr;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Result, ensure};
use dohle_nodes::{Builder, Program, Quorum, Roles};

use super::{COMMON_SETTINGS, Launcher, Role, Running, common_settings};
use crate::rows::spec::Text;

/// Starts Dohle.
#[derive(Debug)]
pub(crate) struct Dohle {
    program: Program,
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
        Ok(Self { program: Program::Dohle(absolute(binary)?) })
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
        let builder = self.single(folder, address)?.quorum(Quorum::BuiltIn).each(|node| node.listeners.truncate(1));
        Running::start(self.name(), builder.settings(&settings.join("\n")).build().command(1)?, folder, address)
    }

    fn dev_command(&self) -> Option<Command> {
        let Program::Dohle(binary) = &self.program else { return None };
        let mut command = Command::new(binary);
        command.arg("dev");
        Some(command)
    }

    fn builder(&self, folder: &Path, nodes: &[(i32, Roles)]) -> Result<Builder> {
        Ok(Builder::new(absolute(folder)?, &self.program, nodes.iter().copied()).settings(&common_settings()))
    }
}

//! The floor server: this program, running in a separate process.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::{Launcher, Role, Running};
use crate::tls::TlsListener;

/// Starts the floor server.
#[derive(Debug)]
pub(crate) struct Floor;

impl Launcher for Floor {
    fn name(&self) -> &'static str {
        "floor"
    }

    fn role(&self) -> Role {
        Role::Floor
    }

    fn description(&self) -> String {
        "the same system calls and nothing else: one blocking thread per connection, which receives, checks CRCs, makes one \
         gathered write per wake-up and replies; fetches use sendfile"
            .to_owned()
    }

    fn start(&self, folder: &Path, address: SocketAddr) -> Result<Running> {
        Running::start(self.name(), self.command(folder, address)?, folder, address)
    }

    fn start_with_tls(
        &self,
        folder: &Path,
        address: SocketAddr,
        tls: &TlsListener,
    ) -> Result<Running> {
        let mut command = self.command(folder, address)?;
        command
            .arg("--listen-tls")
            .arg(tls.target.address.to_string())
            .arg("--key-store")
            .arg(&tls.key_store);

        Running::start(self.name(), command, folder, address)
    }
}

impl Floor {
    fn command(&self, folder: &Path, address: SocketAddr) -> Result<Command> {
        let mut command = Command::new(std::env::current_exe().context("this program")?);
        command
            .arg("floor")
            .arg("--listen")
            .arg(address.to_string())
            .arg("--data")
            .arg(self.data(folder));

        Ok(command)
    }
}

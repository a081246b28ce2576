//! Any other broker, defined by the command that runs it in the foreground.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Launcher, Role, Running};

/// Starts a broker with a shell command in which `{port}` and `{data}` are replaced by the port to listen on and the
/// folder to use.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    name: String,
    command: String,
}

impl std::str::FromStr for Peer {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (name, command) = text.split_once('=').context("expected NAME=COMMAND")?;
        check_name(name)?;
        ensure!(
            command.contains("{port}"),
            "the command does not contain {{port}}"
        );

        Ok(Self {
            name: name.to_owned(),
            command: command.to_owned(),
        })
    }
}

/// Checks the name of a peer.
///
/// # Errors
/// If it is empty, or that of another server.
pub(super) fn check_name(name: &str) -> Result<()> {
    ensure!(
        !["", "floor", "dohle", "kafka"].contains(&name),
        "{name:?} cannot be used as the name of a peer"
    );
    Ok(())
}

impl Launcher for Peer {
    fn name(&self) -> &str {
        &self.name
    }

    fn role(&self) -> Role {
        Role::Peer
    }

    fn description(&self) -> String {
        self.command.clone()
    }

    fn is_configurable(&self) -> bool {
        false
    }

    fn start(&self, folder: &Path, address: SocketAddr) -> Result<Running> {
        let data = self.data(folder);
        std::fs::create_dir_all(&data)?;

        let line = self.command.replace("{port}", &address.port().to_string());
        let line = line.replace("{data}", &data.display().to_string());
        let mut command = Command::new("sh");

        // The broker replaces the shell, so that its CPU time is measured.
        command.arg("-c").arg(format!("exec {line}"));
        Running::start(&self.name, command, folder, address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_consist_of_a_name_and_a_command() {
        let peer: Peer = "other=broker --port {port} --option=1".parse().unwrap();
        assert_eq!(
            (peer.name(), peer.description().as_str()),
            ("other", "broker --port {port} --option=1")
        );
        assert!("broker --port {port}".parse::<Peer>().is_err());
        assert!("kafka=broker {port}".parse::<Peer>().is_err());
        assert!("other=broker".parse::<Peer>().is_err());
    }
}

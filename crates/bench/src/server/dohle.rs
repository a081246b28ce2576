//! Dohle, started as by a user.

use std::net::SocketAddr;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_nodes::{Builder, Program, Quorum, Roles};

use super::peer::check_name;
use super::{COMMON_SETTINGS, Launcher, Role, Running, common_settings};
use crate::rows::spec::Text;

/// Starts Dohle.
#[derive(Clone, Debug)]
pub(crate) struct Dohle {
    name: String,
    role: Role,
    program: Program,
    /// A line of properties that all its nodes have.
    setting: &'static str,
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

        Ok(Self {
            name: "dohle".to_owned(),
            role: Role::Ours,
            program: Program::Dohle(absolute(binary)?),
            setting: "",
        })
    }

    /// The same server with `log.fsync.enable=false`.
    pub(crate) fn without_syncs(self) -> Self {
        Self {
            setting: "log.fsync.enable=false",
            ..self
        }
    }

    /// The same build as a peer that does not sync.
    pub(crate) fn unsynced_peer(self) -> Self {
        Self {
            name: "unsynced".to_owned(),
            role: Role::Peer,
            ..self.without_syncs()
        }
    }

    /// Creates a launcher for another build, from `NAME=FILE`.
    ///
    /// # Errors
    /// If the name is missing or taken, or the file does not exist.
    pub(crate) fn peer(text: &str) -> Result<Self> {
        let (name, binary) = text.split_once('=').context("expected NAME=FILE")?;
        check_name(name)?;
        ensure!(Path::new(binary).is_file(), "there is no binary {binary}");

        Ok(Self {
            name: name.to_owned(),
            role: Role::Peer,
            ..Self::new(binary.into())?
        })
    }
}

impl Launcher for Dohle {
    fn name(&self) -> &str {
        &self.name
    }

    fn role(&self) -> Role {
        self.role
    }

    fn description(&self) -> String {
        let settings = COMMON_SETTINGS
            .map(|(name, value)| format!(" --override {name}={value}"))
            .concat();
        let own = self.setting.lines().flat_map(|line| [" --override ", line]);
        let own = String::from_iter(own);

        format!("dohle server --listen HOST:PORT --data FOLDER{settings}{own}")
    }

    fn start(&self, folder: &Path, address: SocketAddr) -> Result<Running> {
        self.start_with_own_settings(folder, address, &[])
    }

    fn start_with_own_settings(
        &self,
        folder: &Path,
        address: SocketAddr,
        settings: &[Text],
    ) -> Result<Running> {
        let builder = self
            .single(folder, address)?
            .quorum(Quorum::BuiltIn)
            .each(|node| node.listeners.truncate(1));

        Running::start(
            self.name(),
            builder.settings(&settings.join("\n")).build().command(1)?,
            folder,
            address,
        )
    }

    fn dev_command(&self) -> Option<Command> {
        let Program::Dohle(binary) = &self.program else {
            return None;
        };
        let mut command = Command::new(binary);
        command.arg("dev");
        Some(command)
    }

    fn builder(&self, folder: &Path, nodes: &[(i32, Roles)]) -> Result<Builder> {
        Ok(
            Builder::new(absolute(folder)?, &self.program, nodes.iter().copied())
                .settings(&common_settings())
                .settings(self.setting),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_build_is_a_peer_that_can_form_clusters() {
        let binary = tempfile::NamedTempFile::new().unwrap();
        let named = |name| Dohle::peer(&format!("{name}={}", binary.path().display()));
        let peer = named("0.2.0").unwrap();
        assert_eq!(
            (peer.name(), peer.role(), peer.is_configurable()),
            ("0.2.0", Role::Peer, true)
        );
        assert!(
            named("dohle").is_err()
                && Dohle::peer("0.2.0").is_err()
                && Dohle::peer("0.2.0=missing").is_err()
        );
    }
}

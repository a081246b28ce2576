//! Certificates for tests, from `dohle certificates`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::broker::binary;
use crate::process::run_to_end;

/// The certificates of an authority: one that all nodes share, and one for a user.
pub struct Certificates {
    folder: PathBuf,
}

impl Certificates {
    /// Makes the certificates in the folder `certificates` below `parent`. The nodes' certificate is for localhost,
    /// 127.0.0.1 and `more_hosts`.
    ///
    /// # Errors
    /// The command fails.
    pub fn make(parent: &Path, more_hosts: &[String], user: &str) -> Result<Self> {
        let Self { folder } = Self::below(parent);
        let hosts: String = more_hosts.iter().map(|host| format!(",{host}")).collect();
        let mut command = Command::new(binary()?);
        command.args([
            "certificates",
            "--node",
            &format!("localhost,127.0.0.1{hosts}"),
            "--user",
            user,
        ]);

        command.arg("--out").arg(&folder);
        run_to_end(command)?;
        Ok(Self { folder })
    }

    /// The certificates that [`make`](Self::make) has made below `parent`.
    #[must_use]
    pub fn below(parent: &Path) -> Self {
        Self {
            folder: parent.join("certificates"),
        }
    }

    /// Replaces the certificates of the nodes and the user by new ones of the same authority.
    ///
    /// # Errors
    /// The command fails.
    pub fn renew(&self) -> Result<()> {
        let mut command = Command::new(binary()?);
        command
            .args(["certificates", "--renew", "--out"])
            .arg(&self.folder);
        run_to_end(command)
    }

    /// The path of a file or folder that the command has written.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    /// The `ssl.` properties of the nodes, as lines.
    ///
    /// # Errors
    /// Their file cannot be read.
    pub fn node_settings(&self) -> Result<String> {
        self.settings("localhost/tls.properties")
    }

    /// The `ssl.` properties of a client that trusts the nodes and has no certificate, as lines.
    ///
    /// # Errors
    /// Their file cannot be read.
    pub fn trust_settings(&self) -> Result<String> {
        self.settings("trust/client.properties")
    }

    fn settings(&self, file: &str) -> Result<String> {
        let text = fs::read_to_string(self.path(file))
            .with_context(|| format!("read {}", self.path(file)))?;
        Ok(text
            .split_inclusive('\n')
            .filter(|line| line.starts_with("ssl."))
            .collect())
    }
}

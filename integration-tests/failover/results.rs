//! The results, as stored in `results.json`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::checkout::package_folder;
use serde::{Deserialize, Serialize};

use crate::outages::Sample;
use crate::peer::Peer;
use crate::rounds::Kind;

/// All rounds measured with one commit.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// The commit of the checkout, with the mark `-dirty` if there are uncommitted changes.
    pub(crate) commit: String,
    pub(crate) rounds: Vec<Round>,
}

/// A round.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) peer: Peer,
    pub(crate) kind: Kind,
    pub(crate) samples: Vec<Sample>,
    /// How long it took until all replicas were in sync again, in seconds, for each return of a broker.
    pub(crate) in_sync_after: Vec<f64>,
    /// How long there was no active controller, in milliseconds, each time that it was killed.
    #[serde(default)]
    pub(crate) without_controller_ms: Vec<f64>,
    /// The number of elections since the last round while no controller was killed, shut down or disturbed. Only for
    /// Dohle.
    #[serde(default)]
    pub(crate) needless_elections: usize,
    /// The invariants that did not hold.
    pub(crate) violations: Vec<String>,
}

impl Results {
    /// No results of the current commit.
    ///
    /// # Errors
    /// The checkout has no commit.
    pub(crate) fn new() -> Result<Self> {
        let mut git = Command::new("git");
        git.args([
            "describe",
            "--always",
            "--abbrev=40",
            "--dirty",
            "--exclude=*",
        ])
        .current_dir(package_folder());

        let said = git.output().context("run git")?;
        ensure!(
            said.status.success(),
            "git: {}",
            String::from_utf8_lossy(&said.stderr)
        );

        Ok(Self {
            commit: String::from_utf8_lossy(&said.stdout).trim().to_owned(),
            rounds: Vec::new(),
        })
    }

    /// The results in a file, to which rounds of the current commit may be added.
    ///
    /// # Errors
    /// The file does not exist or is invalid, or its results belong to another commit.
    pub(crate) fn resume(file: &Path) -> Result<Self> {
        let text = std::fs::read(file).with_context(|| format!("read {}", file.display()))?;
        let results: Self =
            serde_json::from_slice(&text).with_context(|| file.display().to_string())?;
        let current = Self::new()?.commit;
        ensure!(
            results.commit == current,
            "{} has results of {}, not of {current}",
            file.display(),
            results.commit
        );

        Ok(results)
    }

    /// Whether nothing was violated.
    pub(crate) fn are_clean(&self) -> bool {
        self.rounds.iter().all(|round| round.violations.is_empty())
    }

    /// Replaces a file as a whole.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn save(&self, file: &Path) -> Result<()> {
        let new = file.with_extension("json.new");
        std::fs::write(&new, serde_json::to_vec_pretty(self)?)
            .and_then(|()| std::fs::rename(&new, file))
            .with_context(|| format!("write {}", file.display()))
    }
}

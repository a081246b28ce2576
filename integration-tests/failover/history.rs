//! Checks with Porcupine that committed offsets and the creation of topics are linearizable: starts the program in
//! `history/`.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::cache::made_once;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::process::{Running, run_to_end};
use dohle_integration_tests::requirement::{Missing, program};

/// Longer than the last operations and the check of a history may take.
const CHECK_MAX: Duration = Duration::from_secs(90);

/// Clients that change and read the same things concurrently.
pub(crate) struct History {
    process: Running,
    rounds: usize,
}

impl History {
    /// Whether Go is installed.
    pub(crate) fn check_toolchain() -> Result<(), Missing> {
        program("go", "version", "the check of histories")
    }

    /// Builds and starts the program.
    ///
    /// # Errors
    /// It cannot be built or started.
    pub(crate) fn start(bootstrap: &str, topic: &str) -> Result<Self> {
        let folder = package_folder().join("failover/history");
        let read = |name: &str| {
            std::fs::read_to_string(folder.join(name)).with_context(|| format!("read {name}"))
        };
        let sources = [read("main.go")?, read("go.mod")?, read("go.sum")?];
        let built = made_once("history", &sources.each_ref().map(String::as_str), |out| {
            let mut go = Command::new("go");
            go.args(["build", "-mod=readonly", "-buildvcs=false", "-o"])
                .arg(out)
                .arg(".")
                .current_dir(&folder);

            run_to_end(go)
        })?;

        let mut command = Command::new(built.join("history"));
        command.args([bootstrap, topic]);
        Ok(Self {
            process: Running::start("the check of histories", command)?,
            rounds: 0,
        })
    }

    /// Starts the clients of a round.
    ///
    /// # Errors
    /// The program has ended.
    pub(crate) fn begin(&mut self) -> Result<()> {
        self.rounds += 1;
        self.process
            .write(&format!("begin history-{}\n", self.rounds))
    }

    /// Ends the clients, and returns what is wrong with their history, if anything.
    ///
    /// # Errors
    /// The check takes too long, or the program has ended.
    pub(crate) fn check(&mut self) -> Result<Option<String>> {
        self.process.write("check\n")?;

        let rounds = self.rounds;
        let answer = self
            .process
            .wait_for("the check of a history", CHECK_MAX, |lines| {
                lines.get(rounds - 1).cloned()
            })?;
        Ok(answer.strip_prefix("illegal ").map(str::to_owned))
    }
}

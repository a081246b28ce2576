//! The program `dohle-bench-librdkafka`. It is separate so that the benchmark builds without librdkafka.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::applications::Applications;
use super::process::{LIMIT, Process};

const PROGRAM: &str = "dohle-bench-librdkafka";

/// What the program has measured.
#[derive(Debug, Deserialize)]
pub(crate) struct Report {
    /// The duration of the task, or of the longest pause.
    pub(crate) seconds: f64,
    /// Number of records that were acknowledged or consumed.
    pub(crate) records: u64,
    /// A producer's p99.
    pub(crate) p99_ms: Option<f64>,
}

/// Runs the program.
#[derive(Debug)]
pub(crate) struct Librdkafka(PathBuf);

impl Librdkafka {
    /// Finds the program next to this one.
    pub(crate) fn find() -> Option<Self> {
        let program = std::env::current_exe().ok()?.with_file_name(PROGRAM);
        program.is_file().then_some(Self(program))
    }

    /// Runs a task. Blanks separate the words of `line`.
    ///
    /// # Errors
    /// If the task fails or does not end in time.
    pub(crate) fn call(&self, line: &str) -> Result<Report> {
        report(self.start(line)?)
    }

    /// Reports the longest pause that a producer sees from just before `disturb` until it has caught up.
    ///
    /// # Errors
    /// If `disturb` fails, a record is not delivered, or the producer does not recover in time.
    pub(crate) fn pause(
        &self,
        bootstrap: &str,
        topic: &str,
        disturb: impl FnOnce() -> Result<()>,
    ) -> Result<Report> {
        let mut process = self.start(&format!("pause {bootstrap} {topic}"))?;
        process
            .read_line(Instant::now() + LIMIT)
            .context("wait for the producer to settle")?;
        disturb()?;
        process.close_input();

        report(process)
    }

    /// Has `dev`, which is `dohle dev` with its options, run the task `round-trip`, and waits until it has ended.
    ///
    /// # Errors
    /// If the cluster or the task fails.
    pub(crate) fn round_trip_within(&self, mut dev: Command, topic: &str) -> Result<Report> {
        let output = dev
            .arg("--")
            .arg(&self.0)
            .args(["round-trip", topic])
            .output()
            .context("start dohle dev")?;

        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );

        serde_json::from_slice(&output.stdout)
            .with_context(|| format!("read the report of {PROGRAM}"))
    }

    /// Starts a process for applications.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn applications(&self) -> Result<Applications> {
        self.start("applications").map(Applications)
    }

    fn start(&self, line: &str) -> Result<Process> {
        Process::start(PROGRAM, Command::new(&self.0).args(line.split(' ')))
    }
}

fn report(mut process: Process) -> Result<Report> {
    let line = process.read_line(Instant::now() + LIMIT)?;
    serde_json::from_str(&line).with_context(|| format!("read the report of {PROGRAM}: {line}"))
}

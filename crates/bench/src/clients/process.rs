//! A client process whose output is read line by line. Dropping it kills the process.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::interrupt;

/// The time limit of a client. A client that hangs must not hold up the remaining cases for longer than this.
pub(super) const LIMIT: Duration = Duration::from_secs(75);
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// A client process.
#[derive(Debug)]
pub(super) struct Process {
    name: &'static str,
    child: Child,
    lines: Receiver<String>,
}

impl Process {
    /// Starts `command`. Its standard error is that of the benchmark.
    pub(super) fn start(name: &'static str, command: &mut Command) -> Result<Self> {
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = spawned.with_context(|| format!("start {name}"))?;
        let output = child.stdout.take().context("the client has no output")?;
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });

        Ok(Self { name, child, lines })
    }

    /// Writes a line to the standard input.
    pub(super) fn write_line(&mut self, line: &str) -> Result<()> {
        let input = self.child.stdin.as_mut().context("the input is closed")?;
        input
            .write_all(format!("{line}\n").as_bytes())
            .with_context(|| format!("write to {}", self.name))
    }

    /// Ends the standard input.
    pub(super) fn close_input(&mut self) {
        self.child.stdin = None;
    }

    /// Waits for the next line of the output, until `deadline` at the latest.
    pub(super) fn read_line(&mut self, deadline: Instant) -> Result<String> {
        loop {
            interrupt::check()?;
            ensure!(
                Instant::now() < deadline,
                "{} did not finish in time",
                self.name
            );

            match self.lines.recv_timeout(CHECK_EVERY) {
                Ok(line) => return Ok(line),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    bail!("{} has ended with {}", self.name, self.child.wait()?)
                }
            }
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

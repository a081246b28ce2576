//! A server process: its resource usage and termination. Dropping it kills the process.

use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::admin::Admin;
use crate::interrupt::wait_for;
use crate::machine::compiler::compiler_cpu;
use crate::machine::process::{CpuClock, resident_bytes};

const READY_LIMIT: Duration = Duration::from_secs(300);
const STOP_LIMIT: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_millis(1);
const LOG: &str = "output.log";
const SHOWN_LINES: usize = 20;

/// A server process.
#[derive(Debug)]
pub(crate) struct Running {
    name: String,
    child: Child,
    address: SocketAddr,
    log: PathBuf,
    cpu: CpuClock,
    started: Instant,
}

impl Running {
    /// Starts `command` and redirects its output to a file in `folder`.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub(crate) fn start(
        name: &str,
        mut command: Command,
        folder: &Path,
        address: SocketAddr,
    ) -> Result<Self> {
        std::fs::create_dir_all(folder)?;

        let log = folder.join(LOG);
        let output = File::options().create(true).append(true).open(&log)?;
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);

        // A separate process group: Ctrl-C must reach only the benchmark, which then stops its servers.
        command.process_group(0);

        let started = Instant::now();
        let child = command
            .spawn()
            .with_context(|| format!("start {name}: {:?}", command.get_program()))?;
        let cpu = CpuClock::of(child.id())?;

        Ok(Self {
            name: name.to_owned(),
            child,
            address,
            log,
            cpu,
            started,
        })
    }

    /// The address on which the server listens.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server's CPU clock.
    pub(crate) fn cpu(&self) -> CpuClock {
        self.cpu
    }

    /// The CPU time that the server has spent on compiling its code.
    ///
    /// # Errors
    /// If the server has ended.
    pub(crate) fn compiler_cpu(&self) -> Result<Duration> {
        compiler_cpu(self.child.id())
    }

    /// When the server was started.
    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// The server's resident memory in bytes.
    ///
    /// # Errors
    /// If the server has ended.
    pub(crate) fn resident_bytes(&self) -> Result<f64> {
        resident_bytes(self.child.id()).with_context(|| format!("memory of {}", self.name))
    }

    /// Opens a connection that handles one request at a time.
    ///
    /// # Errors
    /// If the server does not listen.
    pub(crate) fn admin(&self) -> Result<Admin> {
        Admin::connect(self.address)
    }

    /// Waits until the server responds.
    ///
    /// # Errors
    /// If the server ends or does not respond in time. The error includes the end of its output.
    pub(crate) fn await_ready(&mut self) -> Result<Admin> {
        let what = format!("response of {}", self.name);
        let outcome = wait_for(&what, READY_LIMIT, ASK_EVERY, || {
            if let Some(status) = self.child.try_wait()? {
                bail!("{} has ended with {status}", self.name);
            }

            let Ok(mut admin) = Admin::connect(self.address) else {
                return Ok(None);
            };

            Ok(admin.api_versions().is_ok().then_some(admin))
        });

        outcome.map_err(|error| self.explained(&error))
    }

    /// Sends SIGTERM, waits until the server has ended, and returns how long it took.
    ///
    /// # Errors
    /// If the server does not end in time.
    pub(crate) fn stop(mut self) -> Result<Duration> {
        let began = Instant::now();
        self.signal(Signal::TERM)?;

        wait_for(
            &format!("end of {}", self.name),
            STOP_LIMIT,
            ASK_EVERY,
            || Ok(self.child.try_wait()?),
        )
        .map_err(|error| self.explained(&error))?;

        Ok(began.elapsed())
    }

    /// Kills the server like `kill -9` and waits until it has ended.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn kill(mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Adds the end of the server's output to an error.
    pub(crate) fn explained(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow::anyhow!("{error:#}\n{}", self.last_words())
    }

    /// The end of the server's output.
    pub(crate) fn last_words(&self) -> String {
        let text = std::fs::read(&self.log).map_or_else(
            |_| String::new(),
            |text| String::from_utf8_lossy(&text).into(),
        );
        let lines: Vec<&str> = text.lines().collect();
        let shown = lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n");
        format!("last output of {}:\n{shown}", self.name)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.child.id())?)
            .context("the server has no process id")?;
        Ok(kill_process(pid, signal)?)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may already have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

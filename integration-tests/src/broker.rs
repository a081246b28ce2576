//! A broker process that the suite starts for itself, with its own folder and port.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::access::{Access, Login, SecuredListener};
use crate::memory::Memory;
use crate::ports::{free_port, is_free};
use crate::process::Running;
use crate::waiting::{PATIENCE, wait_for};

/// How a broker is started.
#[derive(Debug, Clone, Default)]
pub struct BrokerOptions {
    /// Properties to override, as `name=value`.
    pub overrides: Vec<String>,
    /// Start the broker without any options, in an empty working directory: it listens on localhost:9092.
    pub without_options: bool,
    /// Limit on open files, if it differs from this process's own limit.
    pub open_files_max: Option<u32>,
    /// Start the broker like `nohup` does: it ignores SIGHUP.
    pub without_hangup: bool,
    /// Adds a secured listener with this kind of login, through which [`Broker::access`] leads.
    pub login: Option<Login>,
}

impl BrokerOptions {
    /// Groups that settle at once instead of waiting three seconds for more members, and session timeouts as short as
    /// one second.
    #[must_use]
    pub fn with_quick_groups() -> Self {
        Self::with(&[
            "group.initial.rebalance.delay.ms=0",
            "group.min.session.timeout.ms=1000",
            "group.consumer.min.session.timeout.ms=1000",
            "group.consumer.max.session.timeout.ms=120000",
            "group.consumer.min.heartbeat.interval.ms=1000",
        ])
    }

    /// Sets these properties, given as `name=value`.
    #[must_use]
    pub fn with(overrides: &[&str]) -> Self {
        Self { overrides: overrides.iter().map(ToString::to_string).collect(), ..Self::default() }
    }
}

/// A broker. Dropping it kills the process and deletes its data.
pub struct Broker {
    options: BrokerOptions,
    port: u16,
    secured: Option<SecuredListener>,
    folder: TempDir,
    process: Option<Running>,
}

impl Broker {
    /// Starts a broker and waits until it accepts connections.
    ///
    /// # Errors
    /// The binary is missing, or the broker exits or does not listen in time. The message shows the end of its log.
    pub fn start(options: BrokerOptions) -> Result<Self> {
        let port = if options.without_options { 9092 } else { free_port() };
        let folder = TempDir::with_prefix("dohle-test-").context("create a folder for the broker")?;
        let secured = options.login.map(|login| SecuredListener::new(login, 1)).transpose()?;
        let mut broker = Self { options, port, secured, folder, process: None };
        broker.start_again()?;
        broker.secured.iter().try_for_each(|listener| listener.admit_user(&broker.bootstrap()))?;
        Ok(broker)
    }

    /// Starts the broker again with its existing data. It must not be running.
    ///
    /// # Errors
    /// Same as [`start`](Self::start).
    pub fn start_again(&mut self) -> Result<()> {
        let program = binary()?;
        let limit = self.options.open_files_max.map(|max| format!("ulimit -n {max}"));
        let hangup = self.options.without_hangup.then(|| "trap '' HUP".to_owned());
        let mut preparations = limit.into_iter().chain(hangup).collect::<Vec<_>>();
        let mut command = if preparations.is_empty() {
            Command::new(&program)
        } else {
            preparations.push("exec \"$0\" \"$@\"".to_owned());
            let mut shell = Command::new("sh");
            shell.args(["-c", &preparations.join(" && ")]).arg(&program);
            shell
        };
        command.arg("server").current_dir(self.folder.path());
        if !self.options.without_options {
            command.args(["--listen", &self.bootstrap()]).arg("--data").arg(self.data());
        }
        let open = format!("PLAINTEXT://{}", self.bootstrap());
        let secured = self.secured.as_ref().map(|listener| listener.settings(0, &open)).transpose()?;
        for name_and_value in self.options.overrides.iter().chain(secured.iter().flatten()) {
            command.args(["--override", name_and_value]);
        }
        if !is_free(self.port) {
            bail!("port {} is taken by another program", self.port);
        }
        let mut process = Running::start(format!("broker on port {}", self.port), command)?;
        wait_until_listening(&mut process, self.port)?;
        self.process = Some(process);
        Ok(())
    }

    /// The address for clients: `host:port`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The access for drivers: through the secured listener, if there is one.
    #[must_use]
    pub fn access(&self) -> Access {
        self.secured.as_ref().map_or_else(|| Access::open(&self.bootstrap()), SecuredListener::access)
    }

    /// Its log directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// A folder for the test's own files, deleted together with the broker.
    #[must_use]
    pub fn scratch(&self) -> &Path {
        self.folder.path()
    }

    /// Kills the broker with SIGKILL.
    pub fn kill(&mut self) {
        // Dropping the process kills it.
        self.process = None;
    }

    /// Limits the number of open files from the next start on.
    pub fn set_open_files_max(&mut self, max: u32) {
        self.options.open_files_max = Some(max);
    }

    /// Sends a signal to the broker.
    ///
    /// # Errors
    /// The broker is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.process.as_ref().context("the broker is not running")?.signal(signal);
        Ok(())
    }

    /// Waits until the broker exits, and returns its exit status and its log.
    ///
    /// # Errors
    /// It does not exit in time.
    pub fn wait_for_exit(&mut self) -> Result<(ExitStatus, Vec<String>)> {
        let finished = self.process.take().context("the broker is not running")?.finish(PATIENCE)?;
        Ok((finished.status, finished.errors))
    }

    /// Shuts the broker down cleanly.
    ///
    /// # Errors
    /// It does not exit in time, or exits with a code other than 0.
    pub fn stop(&mut self) -> Result<()> {
        let mut process = self.process.take().context("the broker is not running")?;
        process.terminate();
        let status = process.wait(PATIENCE)?;
        // A JVM reports a clean exit after SIGTERM as 143.
        if !status.success() && status.code() != Some(143) {
            bail!("the broker stopped with {status}\n{}", process.last_words());
        }
        Ok(())
    }

    /// Whether the process is alive.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(Running::is_running)
    }

    /// Waits until a line of the broker's log contains all of these words, and returns it.
    ///
    /// # Errors
    /// No such line appears in time, or the broker is not running.
    pub fn wait_for_log(&self, words: &[&str]) -> Result<String> {
        self.process.as_ref().context("the broker is not running")?.wait_for_error(words, PATIENCE)
    }

    /// The lines of its log so far.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        self.process.as_ref().map_or_else(Vec::new, Running::errors)
    }

    /// The broker's memory usage.
    ///
    /// # Errors
    /// The broker is not running.
    pub fn memory(&self) -> Result<Memory> {
        Memory::of(self.process.as_ref().context("the broker is not running")?.id())
    }

    /// The end of its log.
    #[must_use]
    pub fn last_words(&self) -> String {
        self.process.as_ref().map_or_else(String::new, Running::last_words)
    }
}

/// Waits until a broker that was just started listens on this port of the loopback address.
///
/// # Errors
/// The broker exits or does not listen in time. The message shows the end of its log.
pub fn wait_until_listening(broker: &mut Running, port: u16) -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let outcome = wait_for("the broker to listen", PATIENCE, || {
        if !broker.is_running() {
            return Some(Err(()));
        }
        TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok().then_some(Ok(()))
    });
    if !matches!(outcome, Ok(Ok(()))) {
        bail!("the broker is not listening on port {port}\n{}", broker.last_words());
    }
    Ok(())
}

/// The binary under test: `DOHLE_BIN`, or the one that `make quick` puts into the target folder of the running program.
///
/// # Errors
/// The binary does not exist.
pub fn binary() -> Result<PathBuf> {
    let path = match std::env::var_os("DOHLE_BIN") {
        Some(path) => PathBuf::from(path),
        None => {
            let running = std::env::current_exe().context("find the path of the running program")?;
            // Test binaries are one folder deeper than other programs.
            let built = running.ancestors().skip(2).take(2).map(|target| target.join("release").join("dohle"));
            built
                .clone()
                .find(|path| path.is_file())
                .or_else(|| built.last())
                .context("the running program is not in a target folder")?
        }
    };
    if !path.is_file() {
        bail!("no broker at {}: build it first (`make quick`), or set DOHLE_BIN", path.display());
    }
    Ok(path)
}

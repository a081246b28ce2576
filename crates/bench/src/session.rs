//! The servers of a run. They are started when first needed, restarted for cases that require fresh servers, and
//! removed at the end.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::machine::idle::wait_until_idle;
use crate::rows::context::Context;
use crate::rows::spec::Spec;
use crate::rows::warming::warm;
use crate::server::{Launcher, Running};
use crate::socket::Target;
use crate::tls::TlsListener;

/// Warm-up time in seconds for servers that need it.
pub(crate) const WARMING_SECONDS: f64 = 25.0;
/// Warm-up time before cases that need fresh servers. These cases depend less on hot code.
pub(crate) const SHORT_WARMING_SECONDS: f64 = 9.0;
/// One port for the server, one for its controller, two for a server started by a case, four for a cluster, and one for TLS.
const PORTS_PER_SERVER: u16 = 9;

/// A server of the run.
pub(crate) struct Slot {
    /// Starts the server.
    pub(crate) launcher: Box<dyn Launcher>,
    folder: PathBuf,
    work: PathBuf,
    address: SocketAddr,
    own_address: SocketAddr,
    cluster_address: SocketAddr,
    tls_address: SocketAddr,
    /// The listener for the load.
    target: Target,
    running: Option<Running>,
}

/// The conditions shared by all measurements of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions<'a> {
    /// 1 for full length.
    pub(crate) scale: f64,
    /// Maximum time to wait for an idle machine.
    pub(crate) idle_wait: std::time::Duration,
    /// The program that drives real clients, if it was built.
    pub(crate) real_client: Option<&'a Path>,
    /// Dohle's binary, whose tools are clients of every broker.
    pub(crate) tools: &'a Path,
}

impl Slot {
    /// Creates the slot for server number `number`, with a folder in `work` and its share of the ports from `base_port`
    /// on.
    ///
    /// # Errors
    /// If there are not enough ports, or the folder cannot be created.
    pub(crate) fn new(launcher: Box<dyn Launcher>, number: usize, work: &Path, base_port: u16) -> Result<Self> {
        let port = u16::try_from(number)?
            .checked_mul(PORTS_PER_SERVER)
            .and_then(|offset| base_port.checked_add(offset))
            .filter(|port| port.checked_add(PORTS_PER_SERVER).is_some())
            .context("not enough ports for all servers")?;
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let work = work.join(launcher.name());
        std::fs::create_dir_all(&work)?;
        let folder = work.join("shared");
        Ok(Self {
            launcher,
            folder,
            work,
            address: address(port),
            own_address: address(port + 2),
            cluster_address: address(port + 4),
            tls_address: address(port + 8),
            target: address(port).into(),
            running: None,
        })
    }

    /// Starts the server on an empty folder, unless it is running with TLS or without, as the case needs it.
    /// Returns whether it was started.
    ///
    /// # Errors
    /// If the server cannot be started.
    pub(crate) fn ensure_running(&mut self, spec: &Spec) -> Result<bool> {
        if self.running.is_some() && self.target.tls.is_some() == spec.tls {
            return Ok(false);
        }
        self.discard()?;
        std::fs::create_dir_all(&self.folder)?;
        let mut running = if spec.tls {
            let tls = TlsListener::new(&self.folder, self.tls_address)?;
            self.target = tls.target.clone();
            self.launcher.start_with_tls(&self.folder, self.address, &tls)?
        } else {
            self.target = self.address.into();
            self.launcher.format(&self.folder, self.address)?;
            self.launcher.start(&self.folder, self.address)?
        };
        running.await_ready()?;
        self.running = Some(running);
        Ok(true)
    }

    /// Kills the server and removes its data.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn discard(&mut self) -> Result<()> {
        if let Some(running) = self.running.take() {
            running.kill()?;
        }
        if self.folder.exists() {
            std::fs::remove_dir_all(&self.folder)?;
        }
        Ok(())
    }

    /// Warms up the server for the given number of seconds.
    ///
    /// # Errors
    /// If the server fails, or a signal has been received.
    pub(crate) fn warm(&self, conditions: Conditions<'_>, seconds: f64) -> Result<()> {
        warm(&self.context(0, conditions)?, seconds)
    }

    /// Returns the environment for measuring a case.
    ///
    /// # Errors
    /// If the server is not running.
    pub(crate) fn context<'a>(&'a self, round: usize, conditions: Conditions<'a>) -> Result<Context<'a>> {
        Ok(Context {
            launcher: self.launcher.as_ref(),
            running: self.running.as_ref().context("the server is not running")?,
            target: &self.target,
            folder: &self.folder,
            work: &self.work,
            own_address: self.own_address,
            cluster_address: self.cluster_address,
            round,
            scale: conditions.scale,
            real_client: conditions.real_client,
            tools: conditions.tools,
        })
    }

    /// Waits until the machine is idle. Returns the idle share.
    ///
    /// # Errors
    /// If `/proc/stat` cannot be read, or a signal has been received.
    pub(crate) fn await_idle(conditions: Conditions<'_>) -> Result<f64> {
        wait_until_idle(conditions.idle_wait)
    }

    /// The end of the server's output, if it is running.
    pub(crate) fn last_words(&self) -> String {
        self.running.as_ref().map_or_else(String::new, Running::last_words)
    }
}

//! The servers of a run. They are started when first needed, restarted for cases that require fresh servers, and
//! removed at the end.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::clients::Clients;
use crate::command_line::RunOptions;
use crate::machine::idle::wait_until_idle;
use crate::machine::memory::PageCache;
use crate::machine::slow_disk::SlowDisk;
use crate::rows::context::Context;
use crate::rows::spec::{Spec, Text};
use crate::rows::warming::warm;
use crate::server::cluster::Cluster;
use crate::server::{Launcher, Role, Running};
use crate::socket::Target;
use crate::tls::TlsListener;

/// Seconds of mixed load for a new server that needs warming.
const WARMING_SECONDS: f64 = 18.0;
/// The seconds of mixed load before cases that need fresh servers. These cases depend less on the code for records.
const SHORT_WARMING_SECONDS: f64 = 5.0;
/// The seconds of mixed load for a cluster, whose three JVMs compile on the same cores.
const CLUSTER_WARMING_SECONDS: f64 = 36.0;
/// The settings of the cluster without TLS.
const CLUSTER_SETTINGS: &str = "offsets.topic.replication.factor=3";
/// One port for the server, one for its controller, two for a server started by a case, one for TLS, and those of a
/// cluster.
const PORTS_PER_SERVER: u16 = 5 + Cluster::PORTS;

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
    /// The [`Spec::own_settings`] with which the server was started.
    own_settings: Vec<Text>,
    cluster: Option<Cluster>,
    /// The disks of the cluster's nodes, or `None` if they share that of the machine. They are dropped after it.
    slow_disks: Option<Vec<SlowDisk>>,
    /// Whether the server has had its mixed load, and whether the cluster has.
    is_warm: bool,
    is_cluster_warm: bool,
    /// The number of contexts that were handed out.
    contexts: Cell<usize>,
}

/// The conditions shared by all measurements of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions<'a> {
    /// 1 for full length.
    pub(crate) scale: f64,
    /// Maximum time to wait for an idle machine.
    pub(crate) idle_wait: std::time::Duration,
    /// The client programs.
    pub(crate) clients: &'a Clients,
    /// Primes memory.
    pub(crate) page_cache: &'a PageCache,
}

impl Slot {
    /// Creates the slot for server number `number`, with a folder in `work` and its share of the ports.
    ///
    /// # Errors
    /// If there are not enough ports, or the folder cannot be created.
    pub(crate) fn new(
        launcher: Box<dyn Launcher>,
        number: usize,
        work: &Path,
        options: &RunOptions,
    ) -> Result<Self> {
        let port = u16::try_from(number)?
            .checked_mul(PORTS_PER_SERVER)
            .and_then(|offset| options.base_port.checked_add(offset))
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
            cluster_address: address(port + 5),
            tls_address: address(port + 4),
            target: address(port).into(),
            running: None,
            own_settings: Vec::new(),
            cluster: None,
            slow_disks: options.slow_disks.then(Vec::new),
            is_warm: false,
            is_cluster_warm: false,
            contexts: Cell::new(0),
        })
    }

    /// Whether the server takes part in a case.
    pub(crate) fn takes_part(&self, spec: &Spec) -> bool {
        match self.launcher.role() {
            Role::Floor => spec.floor,
            Role::Peer | Role::Kafka if spec.only_dohle || !spec.own_settings.is_empty() => false,
            Role::Peer if !self.launcher.is_configurable() => {
                !spec.cluster && !spec.tls && !spec.own_nodes
            }
            Role::Ours | Role::Kafka | Role::Peer => true,
        }
    }

    /// Starts what the case needs on an empty folder, unless it is running: a cluster or a server, with or without TLS.
    ///
    /// # Errors
    /// If a server cannot be started.
    pub(crate) fn ensure_running(&mut self, spec: &Spec) -> Result<()> {
        // The floor server stands in for the leader alone.
        if spec.cluster && self.launcher.role() != Role::Floor {
            if self
                .cluster
                .as_ref()
                .is_none_or(|cluster| cluster.tls().is_ok() != spec.tls)
            {
                self.discard_cluster()?;
                self.mount_slow_disks()?;

                self.cluster = Some(Cluster::start(
                    self.launcher.as_ref(),
                    &self.cluster_folder(),
                    self.cluster_address,
                    spec.tls,
                    if spec.tls { "" } else { CLUSTER_SETTINGS },
                )?);
            }

            return Ok(());
        }

        if self.running.is_some()
            && self.target.tls.is_some() == spec.tls
            && self.own_settings == spec.own_settings
        {
            return Ok(());
        }

        self.discard()?;
        std::fs::create_dir_all(&self.folder)?;

        let mut running = if spec.tls {
            let tls = TlsListener::new(&self.folder, self.tls_address)?;
            self.target = tls.target.clone();
            self.launcher
                .start_with_tls(&self.folder, self.address, &tls)?
        } else {
            self.target = self.address.into();
            self.launcher.format(&self.folder, self.address)?;
            self.launcher
                .start_with_own_settings(&self.folder, self.address, &spec.own_settings)?
        };

        running.await_ready()?;
        self.running = Some(running);
        self.own_settings.clone_from(&spec.own_settings);
        Ok(())
    }

    /// Kills all servers and removes their data.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn discard(&mut self) -> Result<()> {
        self.is_warm = false;
        if let Some(running) = self.running.take() {
            running.kill()?;
        }

        remove(&self.folder)?;
        self.discard_cluster()
    }

    /// Kills the cluster and removes its data.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn discard_cluster(&mut self) -> Result<()> {
        self.is_cluster_warm = false;
        self.cluster = None;
        self.slow_disks.iter_mut().for_each(Vec::clear);
        remove(&self.cluster_folder())
    }

    fn mount_slow_disks(&mut self) -> Result<()> {
        let folder = self.cluster_folder();
        if let Some(disks) = &mut self.slow_disks {
            for id in 1..=Cluster::SIZE {
                disks.push(SlowDisk::mount(&folder.join(format!("node-{id}")))?);
            }
        }

        Ok(())
    }

    fn cluster_folder(&self) -> PathBuf {
        self.work.join("cluster")
    }

    /// Applies a mixed load to the server or cluster of a case, unless it has had that.
    ///
    /// # Errors
    /// If the server fails, or a signal has been received.
    pub(crate) fn warm(&mut self, spec: &Spec, conditions: Conditions<'_>) -> Result<()> {
        let is_warm = if self.cluster.is_some() {
            &mut self.is_cluster_warm
        } else {
            &mut self.is_warm
        };

        if std::mem::replace(is_warm, true) {
            return Ok(());
        }

        warm(&self.context(conditions)?, mixed_load_seconds(spec))
    }

    /// Returns the environment for measuring a case.
    ///
    /// # Errors
    /// If the server is not running.
    pub(crate) fn context<'a>(&'a self, conditions: Conditions<'a>) -> Result<Context<'a>> {
        let running = self
            .cluster
            .as_ref()
            .map(Cluster::controller)
            .or(self.running.as_ref());

        Ok(Context {
            launcher: self.launcher.as_ref(),
            running: running.context("the server is not running")?,
            target: &self.target,
            folder: &self.folder,
            work: &self.work,
            own_address: self.own_address,
            cluster_address: self.cluster_address,
            cluster: self.cluster.as_ref(),
            round: self.contexts.replace(self.contexts.get() + 1),
            scale: conditions.scale,
            clients: conditions.clients,
            page_cache: conditions.page_cache,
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
        let of_cluster = self.cluster.as_ref().map(Cluster::last_words);
        of_cluster
            .or_else(|| self.running.as_ref().map(Running::last_words))
            .unwrap_or_default()
    }
}

/// The seconds of mixed load for a server that was started for this case.
pub(crate) fn mixed_load_seconds(spec: &Spec) -> f64 {
    if spec.cluster {
        CLUSTER_WARMING_SECONDS
    } else if spec.fresh {
        SHORT_WARMING_SECONDS
    } else {
        WARMING_SECONDS
    }
}

fn remove(folder: &Path) -> Result<()> {
    if folder.exists() {
        std::fs::remove_dir_all(folder).with_context(|| format!("remove {}", folder.display()))?;
    }

    Ok(())
}

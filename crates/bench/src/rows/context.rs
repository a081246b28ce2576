//! The environment of a measurement: the server, and how long to measure.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::clients::Clients;
use crate::load::drive::{Closed, Ending, Outcome, Plan, Scheduled};
use crate::load::exchange::Exchange;
use crate::load::meter::Window;
use crate::machine::memory::PageCache;
use crate::server::cluster::Cluster;
use crate::server::{Launcher, Running};
use crate::socket::Target;

/// Data beyond this size would use memory that has not been primed.
const BYTES_MAX: u64 = 550_000_000;
const PRIMING_BYTES: u64 = 600_000_000;
const WARM: Duration = Duration::from_millis(100);
/// Keeps up the load after the window, so that the last scheduled requests are handled under the same conditions as the
/// first.
const COOL: Duration = Duration::from_millis(150);

/// The environment for measuring one server in one round.
pub(crate) struct Context<'a> {
    /// Starts further servers of this kind, for cases that need their own.
    pub(crate) launcher: &'a dyn Launcher,
    /// The server that the cases share. In a cluster, this is node 1.
    pub(crate) running: &'a Running,
    /// The server's listener for the load: the one with TLS if the case asks for it.
    pub(crate) target: &'a Target,
    /// The data folder of the shared server.
    pub(crate) folder: &'a Path,
    /// The folder for servers started by a case.
    pub(crate) work: &'a Path,
    /// The address for servers started by a case.
    pub(crate) own_address: SocketAddr,
    /// The first address of the shared cluster, or of one that a case starts instead.
    pub(crate) cluster_address: SocketAddr,
    /// The cluster that the cases share, if the case asks for one.
    pub(crate) cluster: Option<&'a Cluster>,
    /// A number for names of topics and groups. No other round or warming pass on this server has it.
    pub(crate) round: usize,
    /// 1 for full length. A smaller scale makes everything shorter and smaller.
    pub(crate) scale: f64,
    /// The client programs.
    pub(crate) clients: &'a Clients,
    /// Primes memory.
    pub(crate) page_cache: &'a PageCache,
}

impl Context<'_> {
    /// Scales a duration in seconds.
    pub(crate) fn seconds(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds * self.scale)
    }

    /// Scales a number of items or bytes, but returns at least `least`.
    pub(crate) fn count(&self, count: u64, least: u64) -> u64 {
        ((count as f64 * self.scale) as u64).max(least)
    }

    /// Creates a window with a scaled length in seconds.
    pub(crate) fn window(&self, seconds: f64) -> Window {
        Window {
            warm: WARM,
            length: self.seconds(seconds),
            cool: Duration::ZERO,
            bytes_max: self.count(BYTES_MAX, 1),
        }
    }

    /// Creates a window for load on a schedule.
    pub(crate) fn scheduled_window(&self, seconds: f64) -> Window {
        Window {
            cool: COOL,
            bytes_max: u64::MAX,
            ..self.window(seconds)
        }
    }

    /// Primes memory for about as much new data as is written within a window.
    ///
    /// # Errors
    /// If the disk fails.
    pub(crate) fn prime(&self) -> Result<()> {
        self.page_cache.prime(self.count(PRIMING_BYTES, 1 << 20))
    }

    /// Primes memory for `bytes` of new data, and a quarter more for headers and for the buffers of the client.
    ///
    /// # Errors
    /// If the disk fails.
    pub(crate) fn prime_for(&self, bytes: u64) -> Result<()> {
        self.page_cache.prime(bytes * 5 / 4)
    }

    /// The shared cluster.
    ///
    /// # Errors
    /// If the case has not asked for one.
    pub(crate) fn cluster(&self) -> Result<&Cluster> {
        self.cluster.context("the case has no cluster")
    }

    /// The CPU time that the shared server, or all nodes of the cluster, have used.
    ///
    /// # Errors
    /// If a broker has ended.
    pub(crate) fn cpu_of_all(&self) -> Result<Duration> {
        let clocks = self
            .cluster
            .map_or_else(|| vec![self.running.cpu()], Cluster::cpu);
        clocks.iter().map(|clock| clock.now()).sum()
    }

    /// The resident memory of the shared server, or of all nodes of the cluster.
    ///
    /// # Errors
    /// If a broker has ended.
    pub(crate) fn resident_bytes_of_all(&self) -> Result<f64> {
        self.cluster
            .map_or_else(|| self.running.resident_bytes(), Cluster::resident_bytes)
    }

    /// Whether this is Kafka or another peer. These are measured with smaller sizes in some cases.
    pub(crate) fn is_peer(&self) -> bool {
        matches!(
            self.launcher.role(),
            crate::server::Role::Kafka | crate::server::Role::Peer
        )
    }

    /// Creates a topic, calls `measure` with its name, and deletes the topic.
    ///
    /// # Errors
    /// If the broker or `measure` fails.
    pub(crate) fn with_topic<T>(
        &self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
        measure: impl FnOnce(&str) -> Result<T>,
    ) -> Result<T> {
        let topic = format!("{name}-{}", self.round);
        self.running
            .admin()?
            .create_topic(&topic, partitions, configs)?;

        let outcome = measure(&topic)?;
        self.running.admin()?.delete_topic(&topic)?;
        Ok(outcome)
    }

    /// Runs closed loops against the shared server.
    ///
    /// # Errors
    /// If the broker fails, or a signal has been received.
    pub(crate) fn run_closed(
        &self,
        window: Window,
        in_flight: usize,
        exchanges: &mut [Box<dyn Exchange>],
    ) -> Result<Outcome> {
        let closed = exchanges
            .iter_mut()
            .map(|exchange| Closed {
                exchange: exchange.as_mut(),
                in_flight,
                ending: Ending::Drained,
            })
            .collect();

        self.plan(window, closed, None).run()
    }

    /// Creates a plan for the shared server.
    pub(crate) fn plan<'a>(
        &self,
        window: Window,
        closed: Vec<Closed<'a>>,
        scheduled: Option<Scheduled<'a>>,
    ) -> Plan<'a> {
        Plan {
            target: self.target.clone(),
            cpu: vec![self.running.cpu()],
            window,
            closed,
            scheduled,
        }
    }

    /// Returns the folder of a partition of the shared server.
    ///
    /// # Errors
    /// If the folder does not exist.
    pub(crate) fn partition_folder(&self, topic: &str, partition: i32) -> Result<PathBuf> {
        let folder = self
            .launcher
            .data(self.folder)
            .join(format!("{topic}-{partition}"));
        anyhow::ensure!(folder.is_dir(), "no folder {}", folder.display());
        Ok(folder)
    }

    /// The folder of a server that the case starts.
    pub(crate) fn own_folder(&self) -> PathBuf {
        self.work.join("own")
    }

    /// Empties [`Self::own_folder`], and prepares it for the server's first start.
    ///
    /// # Errors
    /// If the folder cannot be prepared.
    pub(crate) fn new_own_folder(&self) -> Result<PathBuf> {
        let folder = self.own_folder();
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }

        std::fs::create_dir_all(&folder)?;
        self.launcher
            .format(&folder, self.own_address)
            .context("prepare the data folder")?;

        Ok(folder)
    }
}

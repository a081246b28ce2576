//! The nodes of `dohle dev`: formats, starts, kills, freezes and shuts them down.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use dohle_config::{RESERVE_MAX, ServerConfig};
use dohle_model::readable::size;
use dohle_seams::live::LiveDisk;
use dohle_seams::{Disk, reserve_bytes};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use super::folder::Folder;
use super::layout::{self, Layout};
use super::node::NodeProcess;
use super::say;
use crate::empty_directories::{self, Voters};

/// How long the clean shutdown of a node may take.
pub(super) const SHUTDOWN_MAX: Duration = Duration::from_secs(30);

/// The cluster. All its users are tasks of the main thread.
pub(super) struct DevCluster<'a> {
    pub(super) layout: Layout,
    pub(super) folder: &'a Folder,
    is_verbose: bool,
    /// The nodes that have been started and not killed, by id.
    processes: RefCell<BTreeMap<u8, NodeProcess>>,
}

impl<'a> DevCluster<'a> {
    pub(super) fn new(layout: Layout, folder: &'a Folder, is_verbose: bool) -> Self {
        Self {
            layout,
            folder,
            is_verbose,
            processes: RefCell::default(),
        }
    }

    /// The configuration of a node, and warnings about settings without effect.
    pub(super) fn config(&self, id: u8) -> anyhow::Result<(ServerConfig, Vec<String>)> {
        let properties = self.layout.properties(id, &self.folder.of_node(id))?;

        // The nodes do not get the properties of the console, so they could not report a misspelt one.
        layout::resolve(self.layout.overrides.iter().chain(&properties))
    }

    /// Checks the configuration, formats the log directories that are new, and starts all nodes.
    pub(super) fn start_all(&self) -> anyhow::Result<()> {
        for id in self.layout.ids() {
            let log_dir = self.folder.of_node(id);
            let (config, warnings) = self.config(id)?;
            layout::check_access(&config)?;
            if id == 1 {
                for warning in &warnings {
                    say(warning);
                }
            }

            if LiveDisk.facts(&log_dir.join("meta.properties"))?.is_none() {
                check_room(&log_dir, &config)?;
                empty_directories::format_as(
                    &config,
                    &self.folder.cluster_id,
                    None,
                    Voters::Static,
                )?;
            }
        }

        self.layout.ids().try_for_each(|id| self.start(id))
    }

    /// Starts a node that is down, or continues a frozen one.
    pub(super) fn start(&self, id: u8) -> anyhow::Result<()> {
        self.check_id(id)?;

        let mut processes = self.processes.borrow_mut();
        if let Some(process) = processes.get_mut(&id)
            && process.exit_status().is_none()
        {
            ensure!(
                !process.is_shutting_down(),
                "node {id} is still shutting down"
            );
            return Ok(process.thaw()?);
        }

        let properties = self.layout.properties(id, &self.folder.of_node(id))?;
        processes.insert(
            id,
            NodeProcess::start(id, &properties, self.folder.lease()?, self.is_verbose)?,
        );

        Ok(())
    }

    /// Returns when the process of the node has ended.
    pub(super) fn kill(&self, id: u8) -> anyhow::Result<()> {
        self.check_id(id)?;
        self.processes.borrow_mut().remove(&id);
        Ok(())
    }

    pub(super) fn freeze(&self, id: u8) -> anyhow::Result<()> {
        self.check_id(id)?;
        let mut processes = self.processes.borrow_mut();
        Ok(processes
            .get_mut(&id)
            .with_context(|| format!("node {id} is down, so it cannot be frozen"))?
            .freeze()?)
    }

    /// Returns when the node has ended after a clean shutdown. One that takes too long is killed.
    pub(super) async fn shut_down(&self, id: u8) -> anyhow::Result<()> {
        self.check_id(id)?;
        let mut changes = signal(SignalKind::child()).context("cannot listen for signals")?;
        let pid = self.begin_shutdown(id)?;

        let ended = async {
            loop {
                if let Some(ended) = self.take_shut_down(id, pid)? {
                    return anyhow::Ok(ended);
                }

                changes.recv().await;
            }
        };

        let Ok(ended) = timeout(SHUTDOWN_MAX, ended).await else {
            self.kill(id)?;
            bail!(
                "node {id} had not ended after {} s, and was killed",
                SHUTDOWN_MAX.as_secs()
            );
        };

        let (status, process) = ended?;
        let log = process.end().await;
        ensure!(
            status.success(),
            "the shutdown of node {id} has failed ({status}):{log}"
        );
        Ok(())
    }

    /// Returns the id of the process.
    fn begin_shutdown(&self, id: u8) -> anyhow::Result<u32> {
        let mut processes = self.processes.borrow_mut();
        let process = processes.get_mut(&id);
        let process = process.with_context(|| format!("node {id} is down already"))?;
        ensure!(
            !process.is_shutting_down(),
            "node {id} is shutting down already"
        );

        process.shut_down()?;
        Ok(process.pid())
    }

    /// Removes a node whose shutdown has ended. `None` while its process lives.
    fn take_shut_down(
        &self,
        id: u8,
        pid: u32,
    ) -> anyhow::Result<Option<(ExitStatus, NodeProcess)>> {
        let mut processes = self.processes.borrow_mut();
        let process = processes.get_mut(&id).filter(|it| it.pid() == pid);
        let process =
            process.with_context(|| format!("node {id} was killed during its shutdown"))?;

        let status = process.exit_status();
        Ok(status.and_then(|status| Some((status, processes.remove(&id)?))))
    }

    fn check_id(&self, id: u8) -> anyhow::Result<()> {
        let count = self.folder.node_count;
        ensure!(
            (1..=count).contains(&id),
            "there is no node {id}: the cluster has --nodes {count}, with ids from 1"
        );
        Ok(())
    }

    /// The ids of the nodes that are neither down nor frozen.
    pub(super) fn running(&self) -> Vec<u8> {
        self.processes
            .borrow()
            .iter()
            .filter(|(_, process)| !process.is_frozen())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Whether the majority of the controllers is running.
    pub(super) fn has_quorum(&self) -> bool {
        let count = self.layout.controller_count();
        self.running()
            .into_iter()
            .filter(|id| usize::from(*id) <= count)
            .count()
            > count / 2
    }

    pub(super) fn pid(&self, id: u8) -> Option<u32> {
        self.processes.borrow().get(&id).map(NodeProcess::pid)
    }

    /// Removes a node whose process has ended by itself.
    pub(super) fn take_ended(&self) -> Option<(u8, ExitStatus, NodeProcess)> {
        let mut processes = self.processes.borrow_mut();
        let (id, status) = processes
            .iter_mut()
            .filter(|(_, process)| !process.is_shutting_down())
            .find_map(|(id, process)| Some((*id, process.exit_status()?)))?;
        Some((id, status, processes.remove(&id)?))
    }

    /// Begins the clean shutdown of all nodes.
    pub(super) fn terminate_all(&self) {
        for (id, process) in self.processes.borrow_mut().iter_mut() {
            if let Err(error) = process.terminate() {
                say(&format!("cannot stop node {id}: {error}"));
            }
        }
    }

    /// Kills all nodes, and returns the last lines of their logs by id.
    pub(super) async fn kill_all(&self) -> BTreeMap<u8, String> {
        let mut processes = self.processes.take();
        // All at once, so that none logs the loss of another one.
        processes.values_mut().for_each(NodeProcess::kill);

        let mut logs = BTreeMap::new();
        for (id, process) in processes {
            logs.insert(id, process.end().await);
        }

        logs
    }
}

/// Refuses to make a node that would take no record. Its clients would only time out.
fn check_room(log_dir: &Path, config: &ServerConfig) -> anyhow::Result<()> {
    let folder = log_dir.parent().unwrap_or(log_dir);
    let space = LiveDisk
        .space(folder)
        .with_context(|| format!("cannot read the free space of {}", folder.display()))?;
    let reserve = reserve_bytes(space.total_bytes, config.log_dir_reserve_bytes_max());
    ensure!(
        space.usable_bytes >= reserve,
        "the disk of {} has {} free, and a node refuses records below {} ({RESERVE_MAX}): delete some files, or choose \
         another disk with --data or TMPDIR",
        folder.display(),
        size(space.usable_bytes),
        size(reserve)
    );

    Ok(())
}

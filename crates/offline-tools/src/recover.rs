//! `dohle recover` for stopped nodes: shows what will happen, asks, and then leaves the work to `dohle-quorum`.

mod inspect;
mod options;
#[cfg(test)]
mod tests;

use std::io::{BufRead, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use dohle_config::ServerConfig;
use dohle_log::LogDirectory;
use dohle_metadata::features::REPORTS_LOGS;
use dohle_quorum::{Recovery, StoppedNode, StoredMetadata};
use dohle_seams::live::{LiveClock, LiveRandomness};
use dohle_seams::{Disk, RandomnessExt, WallClock};

pub use self::options::RecoverCommand;
use self::options::{AddressOptions, JoinOptions, NodeOptions, RebuildOptions};
use crate::{OpenStore, live_disk, ownership};

/// How long another controller may take to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(2);

const LOSSES: &str = "\
What may be lost:
  Changes of the metadata after that point are undone: new topics, settings, quotas, users and ACLs are missing.
  Users, passwords, ACLs and topics that were deleted or changed after that point are back. Check them before clients connect.
  Former limits of retention apply again. For a day, brokers set aside the records that expire, if they have the room.
  To keep all records readable until you have checked the topics, start the brokers with a long log.initial.task.delay.ms
  and with log.cleaner.enable=false.
  Brokers set partitions aside that this metadata lacks, and `dohle recover topics` restores them.
  Records that only lost disks had are gone.";

/// The operator of a command.
pub struct Terminal<'a> {
    /// The answers of the operator.
    pub input: &'a mut dyn BufRead,
    /// What the operator sees.
    pub out: &'a mut dyn Write,
}

impl Terminal<'_> {
    /// Asks the operator for a confirmation. Returns false for a dry run.
    ///
    /// # Errors
    /// If the operator does not agree.
    fn confirm(&mut self, options: &NodeOptions) -> anyhow::Result<bool> {
        if options.dry_run {
            writeln!(self.out, "Nothing was changed.")?;
            return Ok(false);
        }

        let mut answer = String::new();

        if !options.yes {
            write!(self.out, "Type yes to go on: ")?;
            self.out.flush()?;
            self.input
                .read_line(&mut answer)
                .context("cannot read the answer")?;
            writeln!(self.out)?;

            if !answer.trim().eq_ignore_ascii_case("yes") {
                bail!(
                    "nothing was changed, because the answer was not yes. Without a terminal, add --yes"
                );
            }
        }

        self.out.flush()?;
        Ok(true)
    }
}

/// A host and a port.
type Address = (String, u16);

/// What the commands reach on the machine where they run.
struct Machine<'a> {
    disk: Arc<dyn Disk>,
    open_store: OpenStore<'a>,
    /// See [`running_controller`].
    running_controller: fn(&ServerConfig) -> Option<Address>,
}

/// The `metadata.log.dir` of a node, which cannot start while this exists.
struct LockedNode {
    directory: LogDirectory,
    node: StoppedNode,
}

impl LockedNode {
    /// A replay of the journal also looks for its folders in `log_dirs`.
    fn open(disk: &Arc<dyn Disk>, path: &Path, log_dirs: &[PathBuf]) -> anyhow::Result<Self> {
        let directory = LogDirectory::open_among(Arc::clone(disk), path, log_dirs)?;
        let cluster_id = directory.meta().cluster_id.clone();
        Ok(Self {
            directory,
            node: StoppedNode {
                disk: Arc::clone(disk),
                directory: path.to_owned(),
                cluster_id,
            },
        })
    }

    fn of(disk: &Arc<dyn Disk>, config: &ServerConfig) -> anyhow::Result<Self> {
        let locked = Self::open(disk, &config.metadata_log_dir, &config.log_dirs)?;
        let owner = locked.directory.meta().node_id;
        if owner != config.node_id.0 {
            bail!(
                "{} belongs to node {owner}, but node.id is {}",
                config.metadata_log_dir.display(),
                config.node_id
            );
        }

        Ok(locked)
    }
}

/// Runs a command. `load` reads the configuration file of a node.
///
/// # Errors
/// If the command is refused or fails. The message is for the user. After an error of the disk, the command can be
/// repeated.
pub fn recover(
    command: &RecoverCommand,
    load: &dyn Fn(&Path) -> anyhow::Result<ServerConfig>,
    open_store: OpenStore<'_>,
    terminal: &mut Terminal<'_>,
) -> anyhow::Result<ExitCode> {
    run(
        command,
        load,
        &Machine {
            disk: live_disk(),
            open_store,
            running_controller,
        },
        terminal,
    )?;

    Ok(ExitCode::SUCCESS)
}

fn run(
    command: &RecoverCommand,
    load: &dyn Fn(&Path) -> anyhow::Result<ServerConfig>,
    machine: &Machine<'_>,
    terminal: &mut Terminal<'_>,
) -> anyhow::Result<()> {
    let open_store = machine.open_store;

    let on_node =
        |options: &NodeOptions,
         work: &mut dyn FnMut(&ServerConfig, &LockedNode) -> anyhow::Result<()>| {
            let config = load(&options.config)?;
            ownership::keep(&config.metadata_log_dir, || {
                work(&config, &LockedNode::of(&machine.disk, &config)?)
            })
        };

    match command {
        RecoverCommand::Inspect(options) => {
            let mut folders = options.folders.clone();
            for file in &options.config {
                folders.push(load(file)?.metadata_log_dir);
            }

            if options.json {
                inspect::inspect(
                    &folders,
                    machine,
                    &mut std::io::stderr(),
                    Some(terminal.out),
                )
            } else {
                inspect::inspect(&folders, machine, terminal.out, None)
            }
        }
        RecoverCommand::Rebuild(options) => on_node(&options.node, &mut |config, locked| {
            rebuild(options, config, locked, machine, terminal)
        }),
        RecoverCommand::Join(options) => on_node(&options.node, &mut |config, locked| {
            join(options, config, &locked.node, machine, terminal)
        }),
        RecoverCommand::Addresses(options) => on_node(&options.node, &mut |config, locked| {
            addresses(options, config, &locked.node, open_store, terminal)
        }),
    }
}

fn rebuild(
    options: &RebuildOptions,
    config: &ServerConfig,
    locked: &LockedNode,
    machine: &Machine<'_>,
    terminal: &mut Terminal<'_>,
) -> anyhow::Result<()> {
    if !config.roles.controller {
        bail!(
            "node {} is only a broker. Format a controller with the same cluster id, and run this command with its \
             configuration and with --from {}",
            config.node_id,
            config.metadata_log_dir.display()
        );
    }

    let recovery = match Recovery::interrupted_rebuild(&locked.node)? {
        Some(rest) => {
            writeln!(
                terminal.out,
                "An earlier rebuild was interrupted. Its last steps will be repeated."
            )?;
            rest
        }
        None => plan_rebuild(options, config, locked, machine, terminal.out)?,
    };

    if !terminal.confirm(&options.node)? {
        return Ok(());
    }

    let kept = recovery.carry_out(machine.open_store)?;
    let out = &mut *terminal.out;
    writeln!(
        out,
        "Rebuilt. The former files of this node are in {}.",
        kept.display()
    )?;

    writeln!(out, "1. Start this node.")?;
    writeln!(
        out,
        "2. Run `dohle recover join` for every other controller, after formatting any new disk, and start it."
    )?;

    if config.static_voters.is_empty() && !config.controller_quorum_auto_join_enable {
        writeln!(
            out,
            "   Give each its vote with `kafka-metadata-quorum add-controller`."
        )?;
    }

    writeln!(
        out,
        "3. Start all brokers again. Remove those that are gone for good with `kafka-cluster unregister`."
    )?;

    Ok(writeln!(
        out,
        "4. Check users and ACLs, and run `dohle recover topics` and `dohle status`."
    )?)
}

fn plan_rebuild(
    options: &RebuildOptions,
    config: &ServerConfig,
    LockedNode { directory, node }: &LockedNode,
    machine: &Machine<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<Recovery> {
    let from = options
        .from
        .as_deref()
        .filter(|from| !is_same_path(from, &node.directory));
    let stale = match from {
        None => node.metadata(machine.open_store)?,
        Some(from) => read_source(from, node, machine)?,
    };

    let source = from.unwrap_or(&node.directory).display();
    let mut stale = stale.with_context(|| {
        format!(
            "{source} has no metadata. Find the latest with `dohle recover inspect`, and name its folder with --from"
        )
    })?;

    if let Some((host, port)) = (machine.running_controller)(config)
        && !options.ignore_running
    {
        bail!(
            "the controller at {host}:{port} accepts connections. Stop all controllers first: those with metadata could go \
             on as a second quorum. If you know that it has none, add --ignore-running"
        );
    }

    writeln!(
        out,
        "The quorum of cluster {} will be rebuilt from {source}:",
        node.cluster_id
    )?;
    inspect::describe(&stale, out)?;

    if let Some(own) = from.and_then(|_| node.metadata(machine.open_store).ok().flatten()) {
        writeln!(
            out,
            "That replaces the metadata in {}:",
            node.directory.display()
        )?;
        inspect::describe(&own, out)?;

        // It may be that of an earlier rebuild from the same copy, whose epochs are in the logs.
        stale.epoch = stale.epoch.max(own.epoch);
    }

    writeln!(out, "What will happen:")?;
    writeln!(
        out,
        "  Node {} becomes the only voter. The cluster keeps its id, topics, users and ACLs.",
        config.node_id
    )?;

    writeln!(
        out,
        "  No replica counts as in sync. Each partition waits for its replicas, and elects the best log."
    )?;
    writeln!(
        out,
        "  Controllers of the former quorum are refused until `dohle recover join` has been run for them."
    )?;

    for mirror in stale
        .image
        .mirrors()
        .all()
        .filter(|mirror| mirror.state.follows_source())
    {
        writeln!(out, "  {}", paused_mirror(&mirror.name))?;
    }

    writeln!(out, "{LOSSES}")?;

    let earlier = stale
        .image
        .brokers()
        .filter(|broker| !broker.features.contains_key(REPORTS_LOGS.0));
    let earlier: Vec<i32> = earlier.map(|broker| broker.id.0).collect();
    if !earlier.is_empty() {
        writeln!(
            out,
            "  The brokers {earlier:?} ran Apache Kafka, which deletes what it truncates. Start them with this release of Dohle."
        )?;
    }

    let now_ms = LiveClock.now_ms();
    if now_ms < stale.decided_at_ms {
        writeln!(
            out,
            "  This machine's clock is behind the last change of the metadata. Correct it first if it is wrong: the time \
             keeps a second rebuild from giving out the same epochs and producer ids."
        )?;
    }

    let target = (node, config, directory.meta().directory_id);
    Ok(Recovery::rebuild(
        target,
        &stale,
        LiveRandomness.uuid(),
        now_ms,
    )?)
}

/// Reads the metadata that `--from` names for a rebuild of `own`, which is locked already.
fn read_source(
    from: &Path,
    own: &StoppedNode,
    machine: &Machine<'_>,
) -> anyhow::Result<Option<StoredMetadata>> {
    let path =
        std::path::absolute(from).with_context(|| format!("cannot find {}", from.display()))?;
    let set_aside_in = StoppedNode::directory_of_set_aside(&path);
    let read = |node: &StoppedNode| match set_aside_in {
        Some(_) => node.set_aside_metadata(&path, machine.open_store),
        None => node.metadata(machine.open_store),
    };

    let directory = set_aside_in.unwrap_or(from);
    if is_same_path(directory, &own.directory) {
        return Ok(read(own)?);
    }

    let mut found = None;
    ownership::keep(directory, || {
        let source = LockedNode::open(&machine.disk, directory, &[])?;
        if source.node.cluster_id != own.cluster_id {
            bail!(
                "{} belongs to cluster {}, and this node to {}: format it with the former id",
                from.display(),
                source.node.cluster_id,
                own.cluster_id
            );
        }

        found = read(&source.node)?;
        Ok(())
    })?;

    Ok(found)
}

fn is_same_path(one: &Path, other: &Path) -> bool {
    let resolved = |path: &Path| std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    resolved(one) == resolved(other)
}

/// What a rebuild or a restore does to a mirror that is not stopped.
pub(crate) fn paused_mirror(name: &str) -> String {
    format!(
        "The mirror {name} is paused. Resume it, or stop it with --force if it was stopped after this metadata."
    )
}

/// A controller of the configuration that accepts a connection. This node is locked, and so is not among them.
fn running_controller(config: &ServerConfig) -> Option<Address> {
    let founders = config
        .founders()
        .into_iter()
        .map(|(_, host, port)| (host, port));

    config
        .controller_addresses
        .iter()
        .cloned()
        .chain(founders)
        .find(|address| {
            let mut resolved = address.to_socket_addrs().into_iter().flatten();
            resolved.any(|address| TcpStream::connect_timeout(&address, CONNECT_MAX).is_ok())
        })
}

fn join(
    options: &JoinOptions,
    config: &ServerConfig,
    node: &StoppedNode,
    machine: &Machine<'_>,
    terminal: &mut Terminal<'_>,
) -> anyhow::Result<()> {
    let is_only_voter = matches!(config.static_voters[..], [(id, ..)] if id == config.node_id.0);
    if is_only_voter || config.controller_addresses.is_empty() {
        bail!(
            "the configuration of node {} names no other controller that it could join",
            config.node_id
        );
    }

    let recovery = Recovery::join(node, config)?;
    let out = &mut *terminal.out;

    if recovery.is_interrupted() {
        writeln!(
            out,
            "An earlier run was interrupted. Its last steps will be repeated."
        )?;
    } else {
        let metadata = node.metadata(machine.open_store);
        let is_just_rebuilt =
            matches!(&metadata, Ok(Some(metadata)) if metadata.is_unstarted_rebuild());

        // A controller that runs may lead a second rebuilt quorum, in whose favour this one is given up.
        if is_just_rebuilt
            && !options.discard_rebuild
            && (machine.running_controller)(config).is_none()
        {
            bail!(
                "the quorum has just been rebuilt on node {}, and no other controller runs, so there is none to join. Nothing \
                 was changed: start this node. If you keep a quorum that was rebuilt on another node, start that one first, or \
                 add --discard-rebuild",
                config.node_id
            );
        }

        writeln!(
            out,
            "Node {} will give up the metadata in {}:",
            config.node_id,
            node.directory.display()
        )?;

        match metadata {
            Ok(Some(metadata)) => inspect::describe(&metadata, out)?,
            Ok(None) => writeln!(out, "  It has no metadata.")?,
            Err(error) => writeln!(out, "  It cannot be read: {error}")?,
        }

        writeln!(
            out,
            "It will take the metadata of the quorum that it finds, and never found one itself."
        )?;
        writeln!(
            out,
            "Its partitions stay. It sets aside those that the quorum lacks, and records that their leaders lack."
        )?;
    }

    if terminal.confirm(&options.node)? {
        let kept = recovery.carry_out(machine.open_store)?;
        writeln!(
            terminal.out,
            "Done. The former metadata is in {}. Start the node.",
            kept.display()
        )?;
    }

    Ok(())
}

fn addresses(
    options: &AddressOptions,
    config: &ServerConfig,
    node: &StoppedNode,
    open_store: OpenStore<'_>,
    terminal: &mut Terminal<'_>,
) -> anyhow::Result<()> {
    for (at, (id, _)) in options.voters.iter().enumerate() {
        if options.voters[..at].iter().any(|(other, _)| other == id) {
            bail!("--voters names node {id} twice");
        }
    }

    let moves = node.plan_moves(config, &options.voters, open_store)?;
    for (id, (old_host, old_port), (host, port)) in &moves {
        writeln!(
            terminal.out,
            "Node {} will look for voter {id} at {host}:{port} instead of {old_host}:{old_port}.",
            config.node_id
        )?;
    }

    if moves.is_empty() {
        writeln!(
            terminal.out,
            "The metadata log has these addresses already, and node {} will use them.",
            config.node_id
        )?;
    }

    writeln!(
        terminal.out,
        "Nothing can be lost: the voters and their metadata stay as they are."
    )?;

    if terminal.confirm(&options.node)? {
        node.move_voters(&moves)?;
        writeln!(
            terminal.out,
            "Done. Do the same for the other voters, put the new addresses in all configurations, and start the nodes."
        )?;
    }

    Ok(())
}

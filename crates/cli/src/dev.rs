//! `dohle dev`: a cluster for tests and development, for as long as a command runs or until a signal arrives.
//!
//! Each node is a process of this binary, so that a test can kill and freeze it. Nothing here relies on a clean end of
//! `dohle dev`: the nodes and the owner of the temporary folder notice by themselves that it is gone.

mod addresses;
mod ancestors;
mod cluster;
mod command;
mod control;
mod folder;
mod layout;
mod node;
mod options;
mod ports;
mod readiness;
mod stopping;

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::{Context, bail};
use dohle_config::Settings;
use dohle_console::{ClusterAccess, Console, Identity};
use dohle_schema_registry::Registry;
use dohle_seams::Environment;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use self::addresses::Addresses;
use self::cluster::DevCluster;
use self::folder::Folder;
use self::layout::Layout;
use self::options::Action;
pub(crate) use self::options::DevOptions;
use self::readiness::{Probe, START_MAX};
use self::stopping::StopRequests;
use crate::tcp_network::TcpConnector;

/// The port of node 1 for people.
const USUAL_PORT: u16 = 9092;
/// The exit status of a command that SIGINT has ended.
const INTERRUPTED: u8 = 130;
/// How long the clean shutdown of a cluster whose data is kept may take.
const SHUTDOWN_MAX: Duration = Duration::from_secs(30);

pub(crate) fn run(options: &DevOptions, started: Instant) -> anyhow::Result<ExitCode> {
    match &options.action {
        Some(Action::Kill(options)) => control::send("kill", options),
        Some(Action::Freeze(options)) => control::send("freeze", options),
        Some(Action::Start(options)) => control::send("start", options),
        Some(Action::Node(options)) => node::run(options, started),
        Some(Action::TemporaryFolder) => folder::run_janitor(),
        None => Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot start")?
            .block_on(own(options)),
    }
}

/// Owns the folder, the ports and the nodes from the beginning to the end.
async fn own(options: &DevOptions) -> anyhow::Result<ExitCode> {
    let mut requests = StopRequests::listen()?;
    let overrides = layout::read_overrides(&options.overrides)?;
    let folder = match &options.data {
        Some(path) => Folder::kept(path, options.nodes)?,
        None => Folder::temporary(options.nodes.unwrap_or(1))?,
    };
    let result = async {
        let first_port = options.port.unwrap_or(if options.command.is_empty() {
            USUAL_PORT
        } else {
            0
        });
        let ports = ports::reserve(first_port, folder.node_count)?;
        let layout = Layout {
            // A free port of IPv4 may be in use with IPv6, which clients of `localhost` may try first.
            host: if first_port == 0 {
                "127.0.0.1"
            } else {
                "localhost"
            },
            ports: ports
                .iter()
                .map(|ports| (ports.broker.number, ports.controller.number))
                .collect(),
            overrides: options.overrides.clone(),
        };

        let cluster = DevCluster::new(layout, &folder, options.verbose);
        let result = serve(options, &overrides, &cluster, &mut requests).await;
        stop(&cluster, &mut requests).await;
        result
    };

    let result = result.await;
    folder.release();

    if result
        .as_ref()
        .is_ok_and(|code| *code == ExitCode::from(INTERRUPTED))
    {
        requests.end_if_interrupted();
    }

    result
}

/// Starts the cluster, and returns when it is no longer needed.
async fn serve(
    options: &DevOptions,
    overrides: &Settings,
    cluster: &DevCluster<'_>,
    requests: &mut StopRequests,
) -> anyhow::Result<ExitCode> {
    cluster.start_all()?;

    let registry = start_registry(overrides, &cluster.layout)?;
    let console = start_console(overrides, &cluster.layout, registry.as_ref())?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .context("there is no free port")?;

    let probe = Probe::new(cluster)?;
    tokio::select! {
        prepared = probe.prepare(&options.topics) => prepared?,
        ended = next_ended(cluster) => {
            let (id, status, log) = ended?;
            bail!("node {id} has failed to start ({status}):{log}");
        }
        () = sleep(START_MAX) => {
            let logs = cluster.kill_all().await.into_iter().map(|(id, log)| format!("\nThe log of node {id}:{log}"));
            bail!("the cluster is not ready after {} s.{}", START_MAX.as_secs(), logs.collect::<String>());
        }
        _ = requests.next() => bail!("stopped before the cluster was ready"),
    }

    let addresses = Addresses {
        cluster,
        console: console.as_ref().map(Console::url),
        registry: registry.as_ref().map(Registry::url),
        control: listener.local_addr()?,
    };

    match (options.json, options.command.is_empty()) {
        // The program that has asked for them may have ended.
        (true, _) => {
            writeln!(io::stdout(), "{}", addresses.json()).context("cannot print the addresses")?
        }
        (false, true) => drop(writeln!(io::stdout(), "{}", addresses.text())),
        (false, false) => say(&addresses.brief()),
    }

    let needed = async {
        match options.command.split_first() {
            Some(command) => command::run(command, addresses.variables(), requests).await,
            None => {
                requests.next().await;
                Ok(ExitCode::SUCCESS)
            }
        }
    };

    tokio::select! {
        code = needed => code,
        never = control::serve(&listener, cluster, &probe) => match never {},
        failed = report_ended_nodes(cluster) => failed,
    }
}

/// Starts the schema registry. It creates its topic only with the first schema, so a test that does not use it sees
/// nothing of it.
fn start_registry(overrides: &Settings, layout: &Layout) -> anyhow::Result<Option<Registry>> {
    const LISTENER: &str = "registry.listener";

    let property = |name: &str| match overrides.get(name) {
        // All clients of these nodes are anonymous.
        None if name == "registry.anonymous.access" => Some("write".to_owned()),
        None if name == LISTENER && layout.broker_port(1) != USUAL_PORT => {
            Some("127.0.0.1:0".to_owned())
        }
        setting => setting.map(|setting| setting.value.clone()),
    };

    let settings = match property(LISTENER) {
        Some(address) if address.is_empty() => return Ok(None),
        Some(_) => dohle_schema_registry::Settings::read(&property)?,
        None => dohle_schema_registry::Settings::read(&property)?.on_any_port(),
    };
    Ok(Some(Registry::start(settings, layout.client())?))
}

fn start_console(
    overrides: &Settings,
    layout: &Layout,
    registry: Option<&Registry>,
) -> anyhow::Result<Option<Console>> {
    const LISTENER: &str = "console.listener";

    let property = |name: &str| match overrides.get(name) {
        None if name == LISTENER && layout.broker_port(1) != USUAL_PORT => {
            Some("127.0.0.1:0".to_owned())
        }
        setting => setting.map(|setting| setting.value.clone()),
    };

    if property(LISTENER).is_some_and(|address| address.is_empty()) {
        return Ok(None);
    }

    let environment = Environment::live(Handle::current(), Handle::current());
    let settings = dohle_console::Settings::read(&property, Arc::new(TcpConnector), environment)?;
    let settings = crate::console::with_registry(settings, registry);
    Ok(Some(Console::start(
        settings,
        ClusterAccess::new(layout.client(), Identity::Anonymous, None),
    )?))
}

/// Waits for a node that ends by itself, and returns its id, its exit status and the end of its log.
async fn next_ended(cluster: &DevCluster<'_>) -> anyhow::Result<(u8, ExitStatus, String)> {
    let mut changes = signal(SignalKind::child()).context("cannot listen for signals")?;
    loop {
        if let Some((id, status, process)) = cluster.take_ended() {
            return Ok((id, status, process.end().await));
        }

        changes.recv().await;
    }
}

/// Reports the nodes that end. Returns only after an error. The other nodes go on, because a test may have sent a
/// signal to the node on purpose.
async fn report_ended_nodes(cluster: &DevCluster<'_>) -> anyhow::Result<ExitCode> {
    loop {
        let (id, status, log) = next_ended(cluster).await?;
        let has_failed = status.code().is_some_and(|code| code != 0);
        say(&format!(
            "node {id} has ended ({status}){}",
            if has_failed { &log } else { "" }
        ));
    }
}

/// Ends all nodes: at once if their data is not kept, and otherwise with a clean shutdown.
async fn stop(cluster: &DevCluster<'_>, requests: &mut StopRequests) {
    if !cluster.folder.is_temporary() {
        cluster.terminate_all();

        let all_ended =
            async { while !cluster.running().is_empty() && next_ended(cluster).await.is_ok() {} };
        tokio::select! {
            () = all_ended => {}
            () = requests.second_signal() => say("killing the nodes; the next start will recover their logs"),
            () = sleep(SHUTDOWN_MAX) => say("killing the nodes, which have not stopped in time"),
        }
    }

    cluster.kill_all().await;
}

/// A hidden action of this binary. It gets a process group of its own, so that Ctrl-C does not reach it.
fn own_process(action: &str) -> anyhow::Result<Command> {
    // Linux forgets the path once a build or an installation has replaced the file.
    static BINARY: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::current_exe().ok());
    let mut command = Command::new(BINARY.as_ref().context("cannot find the binary")?);
    command.arg0("dohle").args(["dev", action]).process_group(0);
    Ok(command)
}

/// Prints a note to stderr, where the command's own lines may surround it.
fn say(text: &str) {
    // There is nowhere left to report an error to.
    let _ = writeln!(io::stderr(), "dohle dev: {text}");
}

//! `dohle dev`: a cluster for tests and development, for as long as a command runs or until a signal arrives.
//!
//! Each node is a process of this binary, so that a test can kill and freeze it. Nothing here relies on a clean end of
//! `dohle dev`: the nodes and the owner of the temporary folder notice by themselves that it is gone.

mod actions;
mod addresses;
mod ancestors;
mod cluster;
mod command;
mod control;
mod folder;
mod layout;
mod listeners;
mod node;
mod options;
mod ports;
mod readiness;
mod security;
mod stopping;

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::{Arc, LazyLock};

use anyhow::{Context, bail};
use dohle_config::Settings;
use dohle_console::{ClusterAccess, Console, Identity};
use dohle_failure_proxy::Proxy;
use dohle_network::Acceptor;
use dohle_network::tcp::{TcpAcceptor, TcpOptions};
use dohle_schema_registry::Registry;
use dohle_seams::Environment;
use dohle_tls::TlsAcceptor;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use self::actions::Actions;
use self::addresses::Addresses;
use self::cluster::{DevCluster, SHUTDOWN_MAX};
use self::folder::Folder;
use self::layout::Layout;
use self::listeners::USUAL_PORT;
use self::options::Action;
pub(crate) use self::options::DevOptions;
use self::readiness::{Probe, START_MAX};
use self::security::Security;
use self::stopping::StopRequests;
use crate::tcp_network::TcpConnector;

/// The exit status of a command that SIGINT has ended.
const INTERRUPTED: u8 = 130;

pub(crate) fn run(options: &DevOptions, started: Instant) -> anyhow::Result<ExitCode> {
    match &options.action {
        Some(Action::Control(action)) => control::send(action),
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
    security::check_overrides(&overrides, options)?;

    let folder = match &options.data {
        Some(path) => Folder::kept(path, options.nodes)?,
        None => Folder::temporary(options.nodes.unwrap_or(1))?,
    };
    let result = async {
        let (nodes, _ports) = listeners::choose(options, folder.node_count)?;
        let layout = Layout {
            security: Security::prepare(options, &nodes, &folder.path)?,
            nodes,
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

    if options.users.is_empty() && options.listen.is_some_and(|ip| !ip.is_loopback()) {
        say("whoever reaches this machine can use the brokers; --user makes clients log in");
    }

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

    let proxy = options.failures.then(|| start_proxy(cluster)).transpose()?;
    let actions = Actions::new(cluster, &probe, proxy, &options.topics);

    let addresses = Addresses {
        cluster,
        console: console.as_ref().map(Console::url),
        registry: registry.as_ref().map(Registry::url),
        control: listener.local_addr()?,
    };
    addresses.write_files()?;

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
        never = control::serve(&listener, &actions) => match never {},
        failed = report_ended_nodes(cluster) => failed,
    }
}

/// Starts the proxy for rules, on the addresses that the application knows.
fn start_proxy(cluster: &DevCluster<'_>) -> anyhow::Result<Arc<Proxy>> {
    let (config, _) = cluster.config(1)?;
    let proxy = Proxy::new(config.socket_request_max_bytes.try_into()?);

    for (from, to) in cluster
        .layout
        .nodes
        .iter()
        .filter_map(|node| node.proxy_route())
    {
        let acceptor = TcpAcceptor::bind(from, &TcpOptions::default());
        let acceptor = acceptor.with_context(|| format!("cannot listen on {from}"))?;

        let mut acceptor: Box<dyn Acceptor> = Box::new(acceptor);
        if let Some(tls) = cluster.layout.security.server_tls()? {
            acceptor = Box::new(TlsAcceptor::new(acceptor, tls));
        }

        tokio::spawn(Arc::clone(&proxy).serve(acceptor, to));
    }

    Ok(proxy)
}

/// Starts the schema registry. It creates its topic only with the first schema, so a test that does not use it sees
/// nothing of it.
fn start_registry(overrides: &Settings, layout: &Layout) -> anyhow::Result<Option<Registry>> {
    const LISTENER: &str = "registry.listener";

    let property = |name: &str| match overrides.get(name) {
        // It has no logins, even if the brokers have.
        None if name == "registry.anonymous.access" => Some("write".to_owned()),
        // It stands in for Confluent's registry, and warns of each such file.
        None if name == "registry.protobuf.allow.ambiguous.indexes" => Some("true".to_owned()),
        None if name == LISTENER && layout.node(1).bound.port != USUAL_PORT => {
            Some("127.0.0.1:0".to_owned())
        }
        setting => setting.map(|setting| setting.value.clone()),
    };

    let settings = match property(LISTENER) {
        Some(address) if address.is_empty() => return Ok(None),
        Some(_) => dohle_schema_registry::Settings::read(&property)?,
        None => dohle_schema_registry::Settings::read(&property)?.on_any_port(),
    };

    // A serializer may outlive any number of resets, and goes on writing the id that it has cached.
    let settings = settings.keeping_all_ids().warning_with(say);
    Ok(Some(Registry::start(settings, layout.internal_client())?))
}

fn start_console(
    overrides: &Settings,
    layout: &Layout,
    registry: Option<&Registry>,
) -> anyhow::Result<Option<Console>> {
    const LISTENER: &str = "console.listener";

    let property = |name: &str| match overrides.get(name) {
        None if name == LISTENER && layout.node(1).bound.port != USUAL_PORT => {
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
        ClusterAccess::new(layout.internal_client(), Identity::Anonymous, None),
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

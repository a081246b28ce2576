//! `dohle server`: loads the configuration, prepares log directories and runtimes, and runs the node until it is
//! stopped.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use dohle_broker::{Loggers, Node, NodeOptions};
use dohle_config::{AdvertisedAddress, ServerConfig};
use dohle_http::server::Service;
use dohle_offline_tools::log_directories;
use dohle_quorum::MetadataLogStore;
use dohle_quorum_rocksdb::RocksDbStore;
use dohle_seams::live::{LiveDisk, LiveRandomness};
use dohle_seams::workers::DataRuntime;
use dohle_seams::{Environment, Offload};
use sd_notify::NotifyState;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::command_line::ServerOptions;
use crate::console::in_node::PendingConsole;
use crate::inspection::Inspection;
use crate::monitoring::{Monitoring, MonitoringPort};
use crate::registry::in_node::PendingRegistry;
use crate::signals::Signals;
use crate::tcp_network::TcpNetwork;
use crate::{
    advertised_names, allocator, configuration, empty_directories, log_queue, logging,
    private_files, tcp_network, version,
};

/// How long the process waits for blocked threads after the node has shut down.
const THREADS_END: Duration = Duration::from_secs(1);

/// How long a shutdown may take after a safe stop has been admitted: five minutes to hand over, and one to close the
/// logs.
const SHUTDOWN_MAX: Duration = Duration::from_secs(6 * 60);

/// The delay between attempts to open the metadata store on a full disk.
const FULL_DISK_DELAY: Duration = Duration::from_secs(1);

/// `OPEN_MAX` of macOS.
const OPEN_FILES_OF_MACOS: u64 = 10_240;

/// Everything needed to start the node.
pub(crate) struct StartParameters {
    pub(crate) config: ServerConfig,
    pub(crate) cluster_id: String,
    pub(crate) environment: Environment,
    pub(crate) loggers: Arc<dyn Loggers>,
    pub(crate) inspection: Arc<Inspection>,
    /// The maximum number of open files, if there is a limit.
    pub(crate) open_files_max: Option<u64>,
}

/// The HTTP ports of a node whose settings are accepted.
struct PendingPorts {
    monitoring: Option<MonitoringPort>,
    console: Option<PendingConsole>,
    registry: Option<PendingRegistry>,
}

pub(crate) fn run(options: &ServerOptions, started: Instant) -> anyhow::Result<ExitCode> {
    private_files::deny_others();

    // Pages of 2 MiB would waste most of the memory of a mostly idle node, whose bulk data is in the page cache. This
    // comes before the first thread, which logging starts.
    let small_pages = dohle_seams::os::use_small_pages();
    let loggers = logging::start()?;

    if let Err(error) = small_pages {
        tracing::debug!(%error, "cannot disable huge pages");
    }

    let (mut config, warnings) = configuration::load(&LiveDisk, options)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }

    dohle_broker::check_token_rules(&config)?;

    let open_files_max = raise_open_files_limit();
    adopt_memory_budget(&config);

    let waiting_max = config
        .memory_budget()
        .map_or(usize::MAX, |budget| budget.waiting_threads);

    // The workers come last, because they may use up the system's limit of threads.
    let control = control_runtime().context("cannot start the control runtime")?;
    let workers = crate::worker_count::of(&config)?;
    tracing::info!(
        cpu.cores = config.cores(),
        workers,
        num.replica.fetchers = config.replica_fetchers(),
        "numbers of threads"
    );

    // Another process may have taken the threads since they were tried.
    let start_data = || DataRuntime::start_with_at_most("dohle-data", workers, waiting_max);
    let data = log_queue::exit_on_panic(start_data).context("cannot start the data runtime")?;

    // Before anything takes time: the first process of a container does not receive signals that it has no handler for.
    let signals = control.block_on(async { Signals::listen(&LiveDisk) })?;
    let environment = Environment::live(data.handle().clone(), control.handle().clone());
    let environment = Environment {
        workers: Arc::clone(data.workers()),
        build: version::description(),
        ..environment
    };
    advertised_names::apply(&mut config, &LiveDisk);

    let has_file = options.config.is_some();
    let inspection = Inspection::new(&config, &environment);
    let monitoring = MonitoringPort::new(&config);
    let console = PendingConsole::new(&config, has_file, &environment);
    let registry = PendingRegistry::new(&config);
    let ports = PendingPorts {
        monitoring: inspection
            .unless_closed(Service::Monitoring, monitoring)
            .flatten(),
        console: inspection
            .unless_closed(Service::Console, console)
            .flatten(),
        registry: inspection
            .unless_closed(Service::Registry, registry)
            .flatten(),
    };

    if let Some(cluster_id) = log_directories::cluster_id(&LiveDisk, &config) {
        let network = Arc::new(TcpNetwork::new(&config, open_files_max, &environment));
        let check = dohle_broker::check_releases(&environment, &config, network, &cluster_id);
        control.block_on(check)?;
    }

    empty_directories::format(&LiveDisk, &config, options.config.as_ref())?;

    let cluster_id =
        log_directories::settle(Arc::new(LiveDisk), &LiveRandomness, &config, !has_file)?;
    empty_directories::check_cluster(&config, &cluster_id)?;

    let start = StartParameters {
        config,
        cluster_id,
        environment,
        loggers,
        inspection,
        open_files_max,
    };

    let code = control.block_on(serve(start, ports, signals, started));

    // If this takes too long, a second signal ends the process.
    data.shutdown(THREADS_END);
    control.shutdown_timeout(THREADS_END);
    code
}

/// Fits the allocator into the limit of the memory, and logs the other limits that follow from it.
fn adopt_memory_budget(config: &ServerConfig) {
    let Some(budget) = config.memory_budget() else {
        return;
    };

    allocator::fit_into(budget.limit_bytes);

    tracing::info!(
        memory.limit.bytes = budget.limit_bytes,
        requests_bytes = budget.requests_bytes,
        responses_bytes = budget.responses_bytes,
        decompressed_batch_bytes = budget.decompressed_bytes,
        partitions_bytes = budget.partitions_bytes,
        coordinators_bytes = budget.coordinators_bytes,
        producers_bytes = budget.producers_bytes,
        socket.request.max.bytes = config.socket_request_max_bytes,
        max.connections = config.max_connections,
        replica.fetch.response.max.bytes = config.replica_fetch_response_max_bytes,
        log.cleaner.dedupe.buffer.size = config.log_cleaner_dedupe_buffer_size,
        "memory is limited"
    );
}

fn control_runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("dohle-control")
        .enable_all()
        .build()
}

/// Raises the limit of open files to the maximum, because every segment and every connection uses a file. Returns the
/// new limit, or `None` if there is none.
fn raise_open_files_limit() -> Option<u64> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    let raise_to = |current| {
        setrlimit(
            Resource::Nofile,
            Rlimit {
                current,
                maximum: limit.maximum,
            },
        )
    };

    // macOS reports no maximum, but refuses more than it has.
    let modest = limit
        .current
        .map(|current| current.max(OPEN_FILES_OF_MACOS));
    if limit.current != limit.maximum
        && let Err(error) = raise_to(limit.maximum).or_else(|_| raise_to(modest))
    {
        tracing::warn!(%error, open_files_max = limit.current, "cannot raise the limit of open files");
    }

    let open_files_max = getrlimit(Resource::Nofile).current;
    let connections_max = open_files_max.map(tcp_network::connections_max);
    tracing::info!(
        open_files_max,
        connections_max,
        was = limit.current,
        "limit of open files"
    );

    open_files_max
}

async fn serve(
    start: StartParameters,
    ports: PendingPorts,
    mut signals: Signals,
    started: Instant,
) -> anyhow::Result<ExitCode> {
    let config = start.config.clone();
    let cluster_id = start.cluster_id.clone();
    let inspection = Arc::clone(&start.inspection);
    let monitoring = Monitoring::start(ports.monitoring, &start.environment);

    let node = tokio::select! {
        node = start_node(start) => node?,
        signal = signals.next() => {
            tracing::info!(signal, "stopped before the node was ready");
            return Ok(ExitCode::SUCCESS);
        }
    };

    monitoring.observe(node.monitor());

    // Only now, so that they cannot take the port of one of the node's listeners.
    let registry = ports.registry.and_then(|registry| {
        inspection.unless_closed(Service::Registry, registry.start(node.listeners()))
    });
    let console = ports.console.and_then(|console| {
        let started = console.start(node.listeners(), registry.as_ref());
        inspection.unless_closed(Service::Console, started)
    });

    announce(&config, &cluster_id, &node, started);
    tell_service_manager(NotifyState::Ready);

    let signal = tokio::select! {
        signal = signals.next() => signal,
        // No clean shutdown: the next start determines what a failed disk or quorum still contains.
        failure = node.failed() => {
            // Closing the files could take for ever if a disk hangs.
            std::mem::forget(node);
            anyhow::bail!("the node has failed: {failure}")
        }
    };

    tracing::info!(signal, "stopping");
    tell_service_manager(NotifyState::Stopping);

    if let Some(wait) = dohle_broker::safe_shutdown_timeout(&config) {
        // Otherwise systemd would kill a node that waits for longer than the unit's `TimeoutStopSec`.
        let extension = format!("EXTEND_TIMEOUT_USEC={}", (wait + SHUTDOWN_MAX).as_micros());
        tell_service_manager(NotifyState::Custom(&extension));
    }

    let shutdown = async {
        // First, so that the node does not wait for their fetches.
        if let Some(console) = console {
            console.shutdown().await;
        }

        if let Some(registry) = registry {
            registry.shutdown().await;
        }

        node.shutdown().await
    };

    let failed_directories = tokio::select! {
        failed_directories = shutdown => failed_directories,
        signal = signals.next_deliberate() => {
            tracing::warn!(signal, "stopped immediately by a second signal; the next start will recover the logs");
            log_queue::exit_with_failure();
        }
    };

    let paths: Vec<_> = failed_directories
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    anyhow::ensure!(
        paths.is_empty(),
        "the shutdown could not sync the logs in {}, which may lack their latest records. Check the disk before you \
         start the node again, or copy its data",
        paths.join(", ")
    );

    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

/// Reports the state to systemd, if it has started the process and wants to know.
fn tell_service_manager(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot report the state to systemd");
    }
}

/// Logs a line with the properties of the running node.
fn announce(config: &ServerConfig, cluster_id: &str, node: &Node, started: Instant) {
    let join = |texts: Vec<String>| texts.join(",");
    let listeners = join(
        node.listeners()
            .iter()
            .map(|(name, address)| format!("{name}://{address}"))
            .collect(),
    );

    let advertised = config.listeners.iter().map(|listener| {
        let bound = node
            .listeners()
            .iter()
            .find(|(name, _)| *name == listener.name);
        let address = match (&listener.advertised, bound) {
            (AdvertisedAddress::Address { host, port: 0 }, Some((_, bound))) => {
                AdvertisedAddress::Address {
                    host: host.clone(),
                    port: bound.port(),
                }
            }
            (address, _) => address.clone(),
        };

        format!("{}://{address}", listener.name)
    });

    let advertised = join(advertised.collect());

    let log_dirs = join(
        config
            .log_dirs
            .iter()
            .map(|path| path.display().to_string())
            .collect(),
    );

    tracing::info!(
        version = version::VERSION,
        commit = version::commit(),
        cluster_id,
        node_id = config.node_id.0,
        listeners,
        advertised,
        log_dirs,
        took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        "ready"
    );

    // Set in the container image. Whatever starts containers in the place of Kafka's waits for one of these lines.
    if std::env::var_os("DOHLE_LOG_AS_KAFKA").is_some_and(|value| !value.is_empty()) {
        tracing::info!(target: logging::AWAITED, "Transitioning from RECOVERY to RUNNING");
        tracing::info!(target: logging::AWAITED, "Kafka Server started");
        tracing::info!(target: logging::AWAITED, "[KafkaServer id={}] started", config.node_id);
    }
}

/// Opens the metadata store. While the disk is full, the node waits: ending and starting again would not help.
fn open_store(folder: &Path, offload: &dyn Offload) -> io::Result<Arc<dyn MetadataLogStore>> {
    let mut is_reported = false;
    loop {
        match RocksDbStore::open(folder) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                if !std::mem::replace(&mut is_reported, true) {
                    tracing::error!(%error, "the disk with the metadata is full; the node starts as soon as there is room");
                }

                offload.pause(FULL_DISK_DELAY);
            }
            opened => return Ok(Arc::new(opened?)),
        }
    }
}

async fn start_node(start: StartParameters) -> anyhow::Result<Node> {
    let StartParameters {
        config,
        cluster_id,
        environment,
        loggers,
        inspection,
        open_files_max,
    } = start;

    let offload = Arc::clone(&environment.offload);
    let network = Arc::new(TcpNetwork::new(&config, open_files_max, &environment));
    let bucket = if config.roles.broker {
        dohle_bucket::BucketSettings::of(&config)?
    } else {
        None
    };
    let bucket = bucket
        .map(|settings| settings.open(&environment, Arc::clone(&network) as _))
        .transpose()?;
    let options = NodeOptions {
        environment,
        config: Arc::new(config),
        cluster_id,
        network,
        bucket,
        loggers,
        inspection,
        open_store: Box::new(move |folder| open_store(folder, &*offload)),
    };

    Ok(Node::start(options).await?)
}

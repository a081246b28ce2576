//! Reads the values of the metrics from the state of a node. Little is recorded in between: only what has no lasting
//! trace, such as the number of requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_controller::Controller;
use dohle_metadata::TopicImage;
use dohle_network::{NetworkCounters, RequestKind, RequestStatistics, ServerMonitor};
use dohle_quorum::{ControllerHandle, ReplicaStatus};
use dohle_seams::{Environment, OffloadExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::recent::Recent;
use super::*;
use crate::accounting::errors::RequestErrors;
use crate::accounting::metering::{ClientQuotaManager, mutation_usage};
use crate::outbound::replica_connections::ReplicaTraffic;
use crate::state::BrokerState;

/// The parts of a node that metrics are read from.
#[derive(Clone, Debug)]
pub(crate) struct Sources {
    pub(crate) environment: Environment,
    pub(crate) controller: ControllerHandle,
    /// The messages exchanged with other controllers. `None` on a node that is only a broker.
    pub(crate) replica_traffic: Option<Arc<ReplicaTraffic>>,
    /// The state of the broker. `None` on a node that is only a controller.
    pub(crate) broker: Option<Weak<BrokerState>>,
    pub(crate) servers: Vec<ServerMonitor>,
    pub(crate) errors: Arc<RequestErrors>,
    pub(crate) quota_manager: Arc<ClientQuotaManager>,
    /// Whether the controller becomes a voter by itself.
    pub(crate) joins_voters: bool,
}

/// The counters of which metrics show recent changes.
#[derive(Clone, Debug)]
struct Counters {
    requests: BTreeMap<RequestKind, RequestStatistics>,
    /// How long the threads that serve clients have been busy, on average.
    busy: Duration,
    replica: Option<ReplicaStatus>,
}

/// Observes a node without keeping it alive.
#[derive(Clone, Debug)]
pub struct NodeMonitor {
    sources: Sources,
    recent: Arc<Mutex<Recent<Counters>>>,
    has_caught_up: Arc<AtomicBool>,
}

impl NodeMonitor {
    /// Creates the monitor. Requests are only measured if the node has a listener for metrics.
    pub(crate) fn new(sources: Sources, has_listener: bool) -> Self {
        if has_listener {
            sources
                .servers
                .iter()
                .for_each(ServerMonitor::measure_requests);
        }

        let recent = Arc::new(Mutex::new(Recent::new(Instant::now(), sources.counters())));
        Self {
            sources,
            recent,
            has_caught_up: Arc::default(),
        }
    }

    /// Checks whether the node does its work: a broker serves clients, a controller is in contact with the active one.
    ///
    /// # Errors
    /// Returns what is missing.
    pub fn check_ready(&self) -> Result<(), HealthError> {
        if let Some(broker) = &self.sources.broker {
            let broker = broker.upgrade().ok_or(HealthError::BrokerStopped)?;
            if !broker.image.load().is_active(broker.node_id) {
                return Err(HealthError::BrokerFenced);
            }
        } else if self.sources.controller.active_controller().is_none()
            || !self.sources.controller.has_live_leader()
        {
            return Err(HealthError::NoActiveController);
        }

        Ok(())
    }

    /// Checks whether the node has caught up since its start: its controller with the metadata, and its replicas with
    /// their leaders. Once it has, the check always passes, because one slow partition must not take a working node
    /// out of service. Replicas on a full disk count only where the next restart would stop their producers.
    ///
    /// # Errors
    /// Returns what is missing.
    pub fn check_caught_up(&self) -> Result<(), HealthError> {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return Ok(());
        }

        self.check_ready()?;
        let controller = &self.sources.controller;
        if controller.replica_status().is_some()
            && !controller.is_active()
            && !controller.has_caught_up()
        {
            return Err(HealthError::ControllerBehind);
        }

        // With a new disk, it holds a vote that cannot be cast until it has taken the place of its former self.
        if self.sources.joins_voters
            && controller
                .replica_status()
                .is_some_and(|status| status.state == "observer")
        {
            return Err(HealthError::NotVoter);
        }

        if let Some(broker) = self.sources.broker.as_ref().and_then(Weak::upgrade) {
            let image = broker.image.load();
            if caught_up::lagging_replicas(&image, broker.node_id, |_, _| None).is_some() {
                let default_min = broker.effective.load().topic_defaults.min_insync_replicas;
                let min_while_full = |topic: &TopicImage, index| {
                    broker
                        .replicas
                        .topic_by_id(topic.id)?
                        .partition(index)
                        .filter(|it| it.waits_for_space())?;

                    let own = image.topic_override(&topic.name, "min.insync.replicas");
                    usize::try_from(
                        own.and_then(|text| text.trim().parse().ok())
                            .unwrap_or(default_min),
                    )
                    .ok()
                };

                // This is not remembered, so that a rolling restart waits for these replicas once they have room.
                return caught_up::lagging_replicas(&image, broker.node_id, min_while_full)
                    .map_or(Ok(()), Err);
            }
        }

        self.has_caught_up.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Reads the current values.
    pub async fn scrape(&self) -> Vec<Family> {
        let mut values = Values::default();
        let broker = self.sources.broker.as_ref().and_then(Weak::upgrade);
        if let Some(state) = &broker {
            groups::groups(&mut values, state).await;
        }

        let mut used = mutation_usage(&self.sources.controller).await;

        if let Some(waiting) = waiting_stops(&self.sources.controller).await {
            values.set(&WAITING_STOPS, waiting);
        }

        let monitor = self.clone();
        // Reads the state of thousands of partitions.
        let read = move || {
            monitor.read(&mut values, broker.as_deref());
            used.extend(monitor.sources.quota_manager.usage());

            used.extend(
                monitor
                    .sources
                    .servers
                    .iter()
                    .flat_map(ServerMonitor::address_usage),
            );

            quotas::quotas(&mut values, &used);
            values.0
        };

        self.sources.environment.offload.run(read).await
    }

    fn read(&self, values: &mut Values, broker: Option<&BrokerState>) {
        let Sources {
            controller,
            replica_traffic,
            servers,
            errors,
            ..
        } = &self.sources;

        if let Some(traffic) = replica_traffic {
            controller::controller(values, controller);
            controller::channel(values, traffic);
        }

        if let Some(state) = broker {
            const RUNNING: i32 = 3;

            let image = state.image.load();
            values.set(&BROKER_STATE, RUNNING);
            values.set(&BROKER_METADATA_OFFSET, image.metadata_offset());
            partitions::partitions(values, &image, &state.replicas, controller.has_controller());
            partitions::traffic(values, &state.replicas);
            partitions::directories(values, &state.replicas);
            partitions::compaction(values, &state.replicas);
            remote_storage::remote_storage(values, state);
            mirrors::mirrors(values, &state.mirrors.describe(&image, None, true));
            memory::budgets(values, &image, state);
            share_groups::add_deliveries(values, state);
            telemetry::add_telemetry(values, state);
            values.by_label(&EXPORTER, [(env!("CARGO_PKG_VERSION"), 1)]);
        }

        connections(values, servers);

        let now = Instant::now();
        let counters = self.sources.counters();
        let mut recent = self.recent.lock();
        let (elapsed, before) = recent.before(now);

        if let Some(replica) = &counters.replica {
            controller::replica(values, replica, elapsed, before.replica.as_ref());
        }

        requests::requests(values, &counters.requests, &before.requests, errors.load());

        let busy = counters.busy.saturating_sub(before.busy).number();
        let idle = if elapsed.is_zero() {
            1.0
        } else {
            (1.0 - busy / elapsed.number()).clamp(0.0, 1.0)
        };
        values.set(&NETWORK_IDLE, idle);
        values.set(&HANDLERS_IDLE, idle);
        recent.keep(now, counters);
    }
}

impl Sources {
    fn counters(&self) -> Counters {
        let mut requests = BTreeMap::<_, RequestStatistics>::new();
        for (kind, statistics) in self.servers.iter().flat_map(ServerMonitor::requests) {
            requests.entry(kind).or_default().add(&statistics);
        }

        let busy = self
            .environment
            .workers
            .average_busy(&self.environment.data_runtime);

        Counters {
            requests,
            busy,
            replica: self.controller.replica_status(),
        }
    }
}

/// The number of waiting stops. `None` unless this node is the active controller. A scrape does not wait for one that
/// is stalled.
async fn waiting_stops(controller: &ControllerHandle) -> Option<usize> {
    const WAIT_MAX: Duration = Duration::from_millis(500);

    if !controller.is_active() {
        return None;
    }

    tokio::time::timeout(WAIT_MAX, controller.inspect(Controller::waiting_stops))
        .await
        .ok()?
}

fn connections(values: &mut Values, servers: &[ServerMonitor]) {
    let mut by_listener = BTreeMap::<String, usize>::new();
    let mut by_software = BTreeMap::<Vec<String>, usize>::new();
    for ((listener, software), count) in servers.iter().flat_map(ServerMonitor::connections) {
        *by_listener.entry(listener.to_string()).or_default() += count;

        if let Some(software) = software {
            *by_software
                .entry(vec![software.name, software.version, listener.to_string()])
                .or_default() += count;
        }
    }

    values.by_label(&CONNECTIONS, by_listener);
    values.all(&CONNECTIONS_BY_SOFTWARE, by_software);

    let counters: Vec<_> = servers.iter().map(ServerMonitor::counters).collect();
    let sum = |count: fn(&NetworkCounters) -> u64| counters.iter().map(count).sum::<u64>();
    values.set(&CONNECTIONS_ACCEPTED, sum(|counters| counters.accepted));
    values.set(&CONNECTIONS_REFUSED, sum(|counters| counters.refused));
    values.set(&CONNECTIONS_EXPIRED, sum(|counters| counters.expired));
}

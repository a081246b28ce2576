//! Derives the network's connection limits from the configuration.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::ServerConfig;
use dohle_network::{ConnectionLimits, ConnectionMemory, ListenerLimits, LiveLimits};
use tokio::sync::Mutex;

use crate::process::listen::Listen;

/// A setting that turns out to be invalid when it is applied.
#[derive(Debug, thiserror::Error)]
#[error("{name}={value}: {reason}")]
pub struct SettingError {
    /// The property.
    pub name: String,
    /// The value of the property.
    pub value: String,
    /// Why the value is invalid.
    pub reason: String,
}

/// Returns a node's limits, with host names resolved.
pub(crate) async fn connection_limits(
    config: &ServerConfig,
    network: &dyn Listen,
) -> Result<ConnectionLimits, SettingError> {
    let limit = |value: i32| usize::try_from(value).unwrap_or(0);
    let has_listener_of_its_own = config
        .listeners
        .iter()
        .any(|listener| listener.name != config.inter_broker_listener_name);
    let room = network.connections_max().unwrap_or(usize::MAX);

    let mut listeners = BTreeMap::new();
    for listener in &config.listeners {
        let name = &listener.name;
        let own = ListenerLimits {
            connections_max: of_listener(
                config,
                name,
                "max.connections",
                "not a number of connections",
            )?,
            connection_creation_rate_max: of_listener(
                config,
                name,
                "max.connection.creation.rate",
                "not a number of connections in a second",
            )?,
        };

        listeners.insert(name.clone(), own);
    }

    let budget = config.memory_budget();
    let defaults = ConnectionLimits::default();
    Ok(ConnectionLimits {
        memory: budget.map(|budget| ConnectionMemory {
            requests_bytes: budget.requests_bytes,
            paused_requests_bytes: budget.paused_requests_bytes,
            urgent_requests_bytes: budget.urgent_requests_bytes,
            pending_requests_bytes: budget.pending_requests_bytes,
            sockets_bytes: budget.sockets_bytes,
        }),
        // Requests begin to wait at twice this limit, which is the budget.
        unsent_response_bytes_max: defaults
            .unsent_response_bytes_max
            .min(budget.map_or(usize::MAX, |it| it.responses_bytes / 2)),
        connections_max: limit(config.max_connections).min(room),
        inter_broker_listener: has_listener_of_its_own
            .then(|| config.inter_broker_listener_name.clone()),
        connection_creation_rate_max: u32::try_from(config.max_connection_creation_rate)
            .ok()
            .filter(|rate| *rate < i32::MAX as u32),
        listeners,
        connections_per_ip_max: limit(config.max_connections_per_ip),
        connections_per_ip_overrides: per_ip_overrides(
            &config.max_connections_per_ip_overrides,
            network,
        )
        .await?,
        idle_max: u64::try_from(config.connections_max_idle_ms)
            .ok()
            .map(Duration::from_millis),
        request_size_max_bytes: limit(config.socket_request_max_bytes),
        queued_request_bytes_max: usize::try_from(config.queued_max_request_bytes)
            .ok()
            .filter(|bytes| *bytes > 0),
        ..defaults
    })
}

/// The limits for the listeners of controllers. Limits on the size of requests are for clients, and must not stop the
/// controllers from exchanging entries of the metadata log: one entry holds everything that was decided at a time. Nor
/// may a heartbeat wait for memory.
pub(crate) fn between_controllers(limits: ConnectionLimits) -> ConnectionLimits {
    // The first bytes of TLS (0x16...) and of HTTP are larger numbers, and are refused at once.
    let request_size_max_bytes = limits.request_size_max_bytes.max(0x1600_0000 - 1);
    ConnectionLimits {
        request_size_max_bytes,
        queued_request_bytes_max: None,
        memory: None,
        // A snapshot for a broker is one response.
        unsent_response_bytes_max: ConnectionLimits::default().unsent_response_bytes_max,
        ..limits
    }
}

/// Reads the limits of single addresses, which have the form `host1:100,127.0.0.1:200`.
async fn per_ip_overrides(
    text: &str,
    network: &dyn Listen,
) -> Result<BTreeMap<std::net::IpAddr, usize>, SettingError> {
    let mut overrides = BTreeMap::new();
    for entry in text
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
    {
        let error = |reason: String| SettingError {
            name: "max.connections.per.ip.overrides".to_owned(),
            value: text.to_owned(),
            reason,
        };
        let (host, count) = entry
            .rsplit_once(':')
            .ok_or_else(|| error(format!("'{entry}' is not HOST:CONNECTIONS")))?;
        let count = count
            .trim()
            .parse()
            .map_err(|_| error(format!("'{count}' is not a number of connections")))?;

        let host = host.trim().trim_start_matches('[').trim_end_matches(']');
        let addresses = match host.parse() {
            Ok(address) => vec![address],
            Err(_) => {
                let found = network
                    .resolve(host, 0)
                    .await
                    .map_err(|cause| error(format!("'{host}': {cause}")))?;
                found.iter().map(|address| address.ip()).collect()
            }
        };

        overrides.extend(addresses.into_iter().map(|address| (address, count)));
    }

    Ok(overrides)
}

/// Reads the setting `listener.name.NAME.PROPERTY`.
fn of_listener<T: FromStr>(
    config: &ServerConfig,
    listener: &str,
    property: &str,
    otherwise: &str,
) -> Result<Option<T>, SettingError> {
    let name = format!("listener.name.{}.{property}", listener.to_ascii_lowercase());
    match config.set_values().get(&name) {
        None => Ok(None),
        Some(value) => value.trim().parse().map(Some).map_err(|_| SettingError {
            name: name.clone(),
            value: value.clone(),
            reason: otherwise.to_owned(),
        }),
    }
}

/// Updates the limits of the running server when the settings change.
#[derive(Debug)]
pub(crate) struct FollowedLimits {
    network: Arc<dyn Listen>,
    effective: Arc<ArcSwap<ServerConfig>>,
    /// The limits of the server. `None` until the server has started.
    server: Mutex<Option<LiveLimits>>,
}

impl FollowedLimits {
    pub(crate) fn new(network: Arc<dyn Listen>, effective: Arc<ArcSwap<ServerConfig>>) -> Self {
        Self {
            network,
            effective,
            server: Mutex::new(None),
        }
    }

    /// Attaches the started server and applies the current settings.
    pub(crate) async fn begin(&self, server: LiveLimits) {
        *self.server.lock().await = Some(server);
        self.follow().await;
    }

    /// Applies the current settings. If a limit is invalid, all limits stay as they are.
    pub(crate) async fn follow(&self) {
        // Held until the end, so that older settings never overwrite newer ones.
        let server = self.server.lock().await;
        let Some(server) = &*server else { return };

        match connection_limits(&self.effective.load_full(), &*self.network).await {
            Ok(limits) => server.set(limits),
            Err(error) => tracing::error!(%error, "changed connection limits are not in effect"),
        }
    }
}

//! Connects client telemetry (KIP-714) with the metadata and the connections of a broker.

use std::sync::{Arc, Weak};

use dohle_config::{JOURNAL_SUBSCRIPTION, ServerConfig};
use dohle_metadata::{ConfigResource, Delta, Image};
use dohle_network::Connection;
use dohle_oauth::OAuthContext;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::{Offload, OffloadExt as _};
use dohle_telemetry::{Client, ClientTelemetry, SettingsError, Statistics};
use tokio::sync::Semaphore;

use crate::accounting::metering::Meter;

/// Kafka's name and version of a library that has not introduced itself.
const UNKNOWN_SOFTWARE: &str = "unknown";
/// The number of requests that are handled at a time. Each may need the memory of a codec's largest window.
const CONCURRENCY_MAX: usize = 2;

/// The client telemetry of a broker, which does nothing without a collector. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Telemetry(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    service: ClientTelemetry,
    offload: Arc<dyn Offload>,
    permits: Semaphore,
}

/// Kept by a connection, so that its client instance is forgotten when it ends.
struct InstanceGuard {
    connection: u64,
    shared: Weak<Shared>,
}

impl Drop for InstanceGuard {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.service.disconnect(self.connection);
        }
    }
}

impl Telemetry {
    pub(crate) fn start(
        config: &ServerConfig,
        cluster_id: &str,
        context: &OAuthContext,
    ) -> Result<Self, SettingsError> {
        let shared = ClientTelemetry::start(
            config,
            cluster_id,
            Arc::clone(&context.network),
            &context.environment,
        )?
        .map(|service| Shared {
            service,
            offload: Arc::clone(&context.environment.offload),
            permits: Semaphore::new(CONCURRENCY_MAX),
        });

        Ok(Self(shared.map(Arc::new)))
    }

    /// Whether ApiVersions may list an API. Clients do not collect metrics for a broker that lists none for telemetry.
    pub(crate) fn advertises(&self, key: ApiKey) -> bool {
        self.0.is_some()
            || !matches!(
                key,
                ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry
            )
    }

    pub(crate) fn load_subscriptions(&self, image: &Image) {
        let mut names = (image.configured()).filter_map(|resource| {
            if let ConfigResource::ClientMetrics(name) = resource {
                Some(name)
            } else {
                None
            }
        });

        match &self.0 {
            Some(shared) => shared
                .service
                .set_subscriptions(names.map(|it| (it.as_str(), image.client_metrics(it)))),
            // The subscription of the journal is meant to have no effect.
            None if names.any(|name| name != JOURNAL_SUBSCRIPTION) => {
                tracing::warn!(
                    "subscriptions to client metrics have no effect without telemetry.otlp.endpoint"
                );
            }
            None => {}
        }
    }

    pub(crate) fn follow(&self, delta: &Delta) {
        if delta.touched.client_metrics().next().is_some() {
            self.load_subscriptions(&delta.to);
        }
    }

    pub(crate) async fn flush(&self) {
        if let Some(shared) = &self.0 {
            shared.service.flush().await;
        }
    }

    pub(crate) fn statistics(&self) -> Option<Statistics> {
        self.0.as_ref().map(|shared| shared.service.statistics())
    }

    /// Runs `work` for the client of a request on the pool for blocking work, because both the patterns of
    /// subscriptions and decompression can take long. The result is UNSUPPORTED_VERSION without a collector.
    pub(crate) async fn serve<T: Send + 'static>(
        &self,
        connection: &Connection,
        header: &RequestHeader,
        meter: Meter,
        work: impl FnOnce(&ClientTelemetry, &Client) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let shared = self.0.as_ref().ok_or(ErrorCode::UnsupportedVersion)?;
        if shared.service.connect(connection.id()) {
            connection.keep(InstanceGuard {
                connection: connection.id(),
                shared: Arc::downgrade(shared),
            });
        }

        let _permit = shared.permits.acquire().await.expect("never closed");
        let working = Arc::clone(shared);
        let client = client_of(connection, header);
        shared
            .offload
            .run(move || meter.time_work(|| work(&working.service, &client)))
            .await
    }
}

fn client_of(connection: &Connection, header: &RequestHeader) -> Client {
    let software = connection.client_software();
    let (name, version) = software
        .as_ref()
        .map_or((UNKNOWN_SOFTWARE, UNKNOWN_SOFTWARE), |it| {
            (it.name.as_str(), it.version.as_str())
        });

    Client {
        connection: connection.id(),
        id: header.client_id.clone().unwrap_or_default(),
        software_name: name.to_owned(),
        software_version: version.to_owned(),
        address: connection.peer_address(),
        principal: connection.session().principal().to_string(),
    }
}

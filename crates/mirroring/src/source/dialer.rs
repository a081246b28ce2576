//! Opens a connection to one address of the source: encrypts, logs in, and checks the cluster id.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dohle_config::MirrorConfig;
use dohle_model::BrokerId;
use dohle_network::{
    ByteStream, CallError, Client, ClientOptions, ConnectError, Connector, Credentials,
    ExpectedNode, ResponseLimits,
};
use dohle_protocol::messages::{MetadataRequest, MetadataResponse};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::connection::{ConnectionOptions, SourceConnection};
use super::error::{SourceError, single_line};
use super::login_gate::{GatedLogin, LoginGate};
use super::security::Protection;
use super::{SourceOptions, broker_addresses, is_word, metadata_request};

/// How long an address may take to accept a connection.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// By how much a response may exceed the size of a fetch. The first batch is always whole, and this is the largest
/// request that Kafka takes by default.
const EXCESS_BYTES_MAX: usize = 100 * 1024 * 1024;
/// The first version of Metadata with leader epochs. It can also be told not to create topics.
const METADATA_VERSION_MIN: i16 = 7;

/// A host and a port.
pub(super) type Address = (String, u16);

/// The secrets as they were last read. New ones get a new gate, and so are tried at once.
#[derive(Clone, Debug)]
struct Identity {
    protection: Arc<dyn Protection>,
    gate: Arc<LoginGate>,
}

#[derive(Debug)]
pub(super) struct Dialer {
    options: SourceOptions,
    connector: Connector,
    limits: ResponseLimits,
    cluster_id: OnceLock<String>,
    identity: Mutex<Option<Identity>>,
}

impl Dialer {
    pub(super) fn new(options: SourceOptions) -> Self {
        let each_bytes =
            usize::try_from(options.config.fetch_max_bytes).unwrap_or(0) + EXCESS_BYTES_MAX;
        let total_bytes = options
            .memory_budget
            .map_or(usize::MAX, |budget| budget.mirror_responses_bytes);

        Self {
            connector: Connector::new(Arc::clone(&options.network)),
            limits: ResponseLimits::new(each_bytes, total_bytes),
            cluster_id: options
                .cluster_id
                .clone()
                .map(OnceLock::from)
                .unwrap_or_default(),
            identity: Mutex::default(),
            options,
        }
    }

    pub(super) fn config(&self) -> &MirrorConfig {
        &self.options.config
    }

    /// Opens a connection. `broker` is the one that the address should lead to, unless any will do.
    pub(super) async fn open(
        &self,
        address: Address,
        broker: Option<BrokerId>,
    ) -> Result<SourceConnection, SourceError> {
        let patience = self.config().request_timeout;
        let address = &address;
        let stalled = |_| {
            SourceError::Settings("the secrets of the mirror could not be read in time".to_owned())
        };
        let identity = &timeout(patience, self.identity())
            .await
            .map_err(stalled)??;

        let failure =
            |error: CallError| SourceError::of_call(&error, &shown(address), &*identity.protection);
        identity
            .gate
            .check()
            .map_err(|error| failure(error.into()))?;

        let handshakes = |stream| async move {
            let deadline = Instant::now() + patience;
            let opened = timeout_at(
                deadline,
                self.shake_hands(stream, address, broker, identity, deadline),
            )
            .await;
            opened.unwrap_or_else(|_| Err(failure(CallError::TimedOut)))
        };

        let deadline = Instant::now() + patience.min(CONNECT_TIME_MAX);
        self.connector
            .connect((&address.0, address.1), deadline, handshakes)
            .await
            .map_err(|error| match error {
                ConnectError::Handshake(error) => error,
                error => SourceError::Unreachable(format!(
                    "cannot connect to {}: {error}",
                    shown(address)
                )),
            })
    }

    async fn identity(&self) -> Result<Identity, SourceError> {
        let mut last = self.identity.lock().await;
        let former = last
            .as_ref()
            .map(|identity| Arc::clone(&identity.protection));
        let loaded = self
            .options
            .security
            .load(&self.config().security, former)
            .await;
        let protection = loaded.map_err(|reason| SourceError::Settings(single_line(&reason)))?;
        last.take_if(|identity| !Arc::ptr_eq(&identity.protection, &protection));

        Ok(last
            .get_or_insert_with(|| Identity {
                protection,
                gate: Arc::default(),
            })
            .clone())
    }

    async fn shake_hands(
        &self,
        stream: Box<dyn ByteStream>,
        address: &Address,
        broker: Option<BrokerId>,
        identity: &Identity,
        deadline: Instant,
    ) -> Result<SourceConnection, SourceError> {
        let SourceOptions {
            name,
            config,
            environment,
            memory_budget,
            ..
        } = &self.options;

        let Identity { protection, gate } = identity.clone();
        let stream = protection.encrypt((&address.0, address.1), stream).await;
        let stream = stream
            .map_err(|reason| SourceError::Unreachable(single_line(&protection.redact(&reason))))?;
        let login = protection
            .credentials(&address.0)
            .map(|account| Arc::new(GatedLogin::new(account, gate)));

        let expected = broker.zip(self.cluster_id.get().cloned());
        let options = ClientOptions {
            client_id: config
                .client_id
                .clone()
                .unwrap_or_else(|| format!("dohle-mirror-{name}")),
            is_node: false,
            credentials: login.clone().map(|login| login as Arc<dyn Credentials>),
            expected_node: expected.map(|(broker, cluster_id)| ExpectedNode {
                cluster_id,
                node_id: broker.0,
            }),
        };

        let limits = Some(self.limits.clone());
        let client =
            Client::open_with_limits(stream, options, limits, &environment.data_runtime, deadline)
                .await;

        if let Some(login) = login {
            login.finish(client.as_ref().err());
        }

        let address = shown(address);
        let client = client
            .map_err(|error| with_advice(SourceError::of_call(&error, &address, &*protection)))?;
        let elements_max =
            memory_budget.map_or(usize::MAX, |budget| budget.mirror_response_elements);
        let options = ConnectionOptions {
            address: address.clone(),
            protection,
            silence_max: config.request_timeout,
            elements_max,
        };
        let connection = SourceConnection::new(client, options);
        self.check_cluster(&connection, address)
            .await
            .map_err(with_advice)?;

        Ok(connection)
    }

    async fn check_cluster(
        &self,
        connection: &SourceConnection,
        address: String,
    ) -> Result<(), SourceError> {
        let version = connection.version_of::<MetadataRequest>();
        if !version.is_ok_and(|version| version >= METADATA_VERSION_MIN) {
            // Callers take `Unsupported` to mean that the source lacks their API, and go on without it.
            return Err(SourceError::Malformed(format!(
                "{address} is not a broker of Kafka 2.3 or later"
            )));
        }

        let metadata = connection.request(&metadata_request(Some(&[]))).await?;
        self.check_metadata(&metadata, &address).map(drop)
    }

    /// Returns the brokers, if the metadata from `address` is that of the source.
    pub(super) fn check_metadata(
        &self,
        metadata: &MetadataResponse,
        address: &str,
    ) -> Result<BTreeMap<BrokerId, Address>, SourceError> {
        let Some(found) = metadata.cluster_id.clone().filter(|id| is_word(id)) else {
            return Err(SourceError::Malformed(format!(
                "{address} has no valid cluster id"
            )));
        };

        match self.cluster_id.get_or_init(|| found.clone()) {
            expected if *expected == found => broker_addresses(metadata),
            expected => Err(SourceError::OtherCluster {
                address: address.to_owned(),
                found,
                expected: expected.clone(),
            }),
        }
    }
}

/// Adds advice to an error of the handshakes. A listener that expects TLS, a certificate or a login just closes the
/// connection.
fn with_advice(error: SourceError) -> SourceError {
    match error {
        SourceError::Unreachable(reason) | SourceError::Unsupported(reason) => {
            SourceError::Unreachable(format!(
                "{reason}; if this lasts, check security.protocol and the ssl settings"
            ))
        }
        other => other,
    }
}

pub(super) fn shown((host, port): &Address) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

//! Starts and stops the registry's thread.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use dohle_client::{Cluster, Properties, PropertyError};
use dohle_http::server::{self, PortError, ServerOptions, ServerThread};
use dohle_tls::ClientTls;

use crate::access::Access;
use crate::service::Service;
use crate::settings::{Anonymous, Settings, invalid};
use crate::topic::Topic;

/// The `client.id` of all connections, unless the operator's properties have one.
pub(crate) const CLIENT_ID: &str = "dohle-registry";
/// The times of the client in milliseconds, unless the operator's properties have others. A caller waits for each.
const TIMES: [(&str, &str); 3] = [
    ("default.api.timeout.ms", "5000"),
    ("socket.connection.setup.timeout.ms", "2000"),
    ("retry.backoff.ms", "10"),
];
/// The properties with which a client shows a certificate.
const CERTIFICATES: [&str; 2] = ["ssl.keystore.location", "ssl.keystore.key"];

/// Why the registry has not started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The client's properties cannot be used.
    #[error("{}", .0.message())]
    Client(PropertyError),
    /// The settings do not fit the client's properties, or the address cannot be used.
    #[error(transparent)]
    Port(#[from] PortError),
    /// The system refuses a thread or a file descriptor.
    #[error("cannot start the schema registry: {0}")]
    System(#[from] io::Error),
}

/// A running registry. It stops when this is dropped.
#[derive(Debug)]
pub struct Registry {
    url: String,
    client_tls: Result<Option<ClientTls>, String>,
    has_logins: bool,
    topic: String,
    thread: ServerThread,
}

impl Registry {
    /// Listens, and starts the thread that serves callers. Blocks while it reads the client's stores, but does not wait
    /// for the cluster. `properties` are those of a client with the registry's own account. If they ask for SASL,
    /// callers log in with their Kafka accounts.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(settings: Settings, mut properties: Properties) -> Result<Self, StartError> {
        TIMES
            .iter()
            .for_each(|(name, value)| properties.set_default(name, value));

        let Client {
            cluster,
            has_logins,
            anonymous,
        } = Client::new(&settings, &properties, |text| tracing::warn!("{text}"))?;

        let listener = settings.port.bind()?;
        let mut address = listener.local_addr()?;
        let is_open = matches!(anonymous, Anonymous::Write | Anonymous::WriteWithoutAcls);
        if is_open && settings.port.is_exposed() {
            tracing::warn!(%address, "anyone who reaches the schema registry can change it without a login");
        }

        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }

        let url = format!("{}://{address}", settings.port.scheme());
        let options = ServerOptions {
            name: "schema registry",
            tls: settings.port.tls(),
            connections_max: 1024,
            head_time_max: Duration::from_secs(30),
            single_request_time_max: None,
        };

        let topic = settings.topic.clone();
        let thread =
            ServerThread::start("dohle-registry", listener, async move |listener, stop| {
                let topic = Topic::new(
                    cluster.clone(),
                    settings.topic,
                    settings.replication_factor,
                    settings.former_states_max,
                );
                let service = Service::new(
                    settings.port,
                    settings.allows_ambiguous_indexes,
                    settings.warn,
                    topic,
                    Access::new(properties, cluster, has_logins, anonymous),
                );
                let respond = |addresses, request| service.respond(addresses, request);
                tokio::select! {
                    () = server::serve(listener, options, stop, respond) => {}
                    never = service.topic.follow() => match never {},
                    never = service.topic.watch_leader() => match never {},
                    never = service.record_lost_ids() => match never {},
                }
            })?;

        Ok(Self {
            url,
            client_tls: settings.client_tls,
            has_logins,
            topic,
            thread,
        })
    }

    /// Finds the mistakes that [`start`](Self::start) would find before it listens.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn check(settings: &Settings, properties: &Properties) -> Result<(), StartError> {
        Client::new(settings, properties, |_| {}).map(drop)
    }

    /// The value of `schema.registry.url` for clients on this machine.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// What a client in this process needs for that URL. `None` without HTTPS.
    ///
    /// # Errors
    /// A message for the operator, if the key store does not say which certificate is the registry's own.
    pub fn client_tls(&self) -> Result<Option<ClientTls>, String> {
        self.client_tls.clone()
    }

    /// The name of the topic with the schemas.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Whether callers log in with their Kafka accounts.
    #[must_use]
    pub fn has_logins(&self) -> bool {
        self.has_logins
    }

    /// Closes the listener, and gives requests that are under way a moment to finish.
    pub async fn shutdown(self) {
        self.thread.shutdown().await;
    }
}

/// The registry's own client, and what follows from it for callers.
struct Client {
    cluster: Cluster,
    has_logins: bool,
    anonymous: Anonymous,
}

impl Client {
    fn new(
        settings: &Settings,
        properties: &Properties,
        report: fn(&str),
    ) -> Result<Self, StartError> {
        let cluster = Cluster::new(properties, CLIENT_ID, report).map_err(StartError::Client)?;
        let protocol = properties
            .get("security.protocol")
            .unwrap_or_default()
            .trim()
            .to_ascii_uppercase();
        let has_logins = protocol.starts_with("SASL_");
        if has_logins {
            settings.port.check_logins()?;
        }

        let has_certificate = protocol == "SSL"
            && CERTIFICATES
                .iter()
                .any(|name| properties.get(name).is_some());

        Ok(Self {
            cluster,
            has_logins,
            anonymous: anonymous_access(settings.anonymous, has_logins, has_certificate)?,
        })
    }
}

/// What callers without credentials may do. They get the rights of the registry's account only if it has none, or the
/// operator says so.
fn anonymous_access(
    chosen: Option<Anonymous>,
    has_logins: bool,
    has_certificate: bool,
) -> Result<Anonymous, PortError> {
    match chosen {
        None if has_logins => Ok(Anonymous::None),
        None if !has_certificate => Ok(Anonymous::WriteWithoutAcls),
        None | Some(Anonymous::None) if !has_logins => Err(invalid(
            "anonymous.access",
            "callers cannot log in, because the registry does not connect with SASL. Set this to read, or to write, \
             which gives every caller the registry's own rights",
        )),
        _ => Ok(chosen.unwrap_or(Anonymous::None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_get_the_registrys_account_only_by_choice() {
        assert_eq!(
            anonymous_access(None, false, false).unwrap(),
            Anonymous::WriteWithoutAcls
        );
        assert_eq!(
            anonymous_access(None, true, false).unwrap(),
            Anonymous::None
        );
        assert_eq!(
            anonymous_access(Some(Anonymous::Read), false, true).unwrap(),
            Anonymous::Read
        );
        assert!(anonymous_access(None, false, true).is_err());
        assert!(anonymous_access(Some(Anonymous::None), false, false).is_err());
    }
}

//! The `console.*` properties, which a node and `dohle console` have in common.

use std::sync::Arc;

use dohle_config::MemoryBudget;
use dohle_http::server::{Port, PortError, Service};
use dohle_network::Connect;
use dohle_seams::{Environment, Offload};
use dohle_tls::ClientTls;

use crate::records::ReadingBudget;
use crate::registry::{Registry, SettingsError as RegistrySettingsError};

/// Why the settings cannot be used. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A property has a value that cannot be used, or other machines could reach the console without encryption.
    #[error(transparent)]
    Port(#[from] PortError),
    /// The properties of the schema registry cannot be used.
    #[error("the console's schema registry: {0}")]
    Registry(RegistrySettingsError),
}

/// How the console serves browsers.
#[derive(Debug)]
pub struct Settings {
    pub(crate) port: Port,
    /// Whether the last address in `X-Forwarded-For` can be believed.
    pub(crate) proxy_reports_address: bool,
    pub(crate) is_read_only: bool,
    pub(crate) registry: Option<Arc<Registry>>,
    /// The topic in which a registry keeps its schemas.
    pub(crate) registry_topic: String,
    pub(crate) reading: Arc<ReadingBudget>,
    /// The network for the client of a registry that starts later.
    network: Arc<dyn Connect>,
    offload: Arc<dyn Offload>,
}

impl Settings {
    /// Reads the properties and the key store, and resolves the host of the listener. Blocks. `property` looks up a
    /// value by its whole name. The client of the schema registry uses `network` and `environment`.
    ///
    /// # Errors
    /// If a value cannot be used, or other machines could reach the console without encryption.
    pub fn read(
        property: &dyn Fn(&str) -> Option<String>,
        network: Arc<dyn Connect>,
        environment: Environment,
    ) -> Result<Self, SettingsError> {
        let own =
            |name: &str| property(&format!("console.{name}")).map(|value| value.trim().to_owned());
        let text = |name: &str| own(name).filter(|value| !value.is_empty());
        let port = Port::read(Service::Console, &text)?.or_any_port();
        // Other machines always need a login or the token, and then have a cookie.
        port.check_logins()?;

        let is_read_only = Service::Console.flag("read.only", &text)?;
        let proxy_reports_address = Service::Console.flag("proxy.reports.address", &text)?;
        if proxy_reports_address && port.proxy().is_none() {
            let reason = "it needs console.proxy.url";
            return Err(Service::Console
                .invalid("proxy.reports.address", reason)
                .into());
        }

        let registry = Registry::new(&own, &network, &environment.offload)
            .map_err(SettingsError::Registry)?
            .map(Arc::new);
        if !port.allows_plaintext() && registry.as_ref().is_some_and(|it| it.exposes_login()) {
            return Err(SettingsError::Registry(RegistrySettingsError::Unprotected));
        }

        Ok(Self {
            port,
            proxy_reports_address,
            is_read_only,
            registry,
            registry_topic: "_schemas".to_owned(),
            reading: Arc::default(),
            network,
            offload: environment.offload,
        })
    }

    /// Fits the reading of records into the budget of the node that the console is part of, if it has one.
    #[must_use]
    pub fn within(mut self, budget: Option<MemoryBudget>) -> Self {
        if let Some(budget) = budget {
            self.reading = Arc::new(ReadingBudget::within(budget));
        }
        self
    }

    /// Uses the schema registry of the same process, unless the properties name one. `tls` is for a URL with HTTPS.
    /// With `has_logins`, the registry gets the credentials of each viewer.
    #[must_use]
    pub fn with_own_registry(
        mut self,
        url: &str,
        topic: &str,
        tls: Option<ClientTls>,
        has_logins: bool,
    ) -> Self {
        topic.clone_into(&mut self.registry_topic);

        if self.registry.is_some() {
            return self;
        }

        match Registry::own(url, tls, &self.network, &self.offload) {
            Ok(own) => {
                self.registry = Some(Arc::new(if has_logins {
                    own.with_viewer_logins()
                } else {
                    own
                }))
            }
            Err(error) => tracing::warn!(%error, "the console cannot use the schema registry"),
        }

        self
    }

    /// Whether browsers use TLS, with the console or with its proxy.
    pub(crate) fn is_encrypted(&self) -> bool {
        match self.port.proxy() {
            Some(proxy) => proxy.origin.starts_with("https:"),
            None => self.port.tls().is_some(),
        }
    }

    /// The path prefix: empty, or a path without a slash at its end.
    pub(crate) fn path_prefix(&self) -> &str {
        self.port.proxy().map_or("", |proxy| &proxy.path_prefix)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io;
    use std::net::SocketAddr;

    use dohle_network::ByteStream;
    use futures_util::future::BoxFuture;
    use tokio::runtime::Handle;

    use super::*;

    #[derive(Debug)]
    struct NoNetwork;

    impl Connect for NoNetwork {
        fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
            Box::pin(async { Err(io::ErrorKind::NetworkDown.into()) })
        }
    }

    /// Reads lines of the form `NAME=VALUE`, whose names lack `console.`. The last line with a name counts.
    pub(crate) fn read(lines: &str) -> Result<Settings, SettingsError> {
        let property = |name: &str| {
            let start = format!("{}=", name.strip_prefix("console.")?);
            lines
                .lines()
                .rev()
                .find_map(|line| line.strip_prefix(&start))
                .map(str::to_owned)
        };

        Settings::read(
            &property,
            Arc::new(NoNetwork),
            Environment::live(Handle::current(), Handle::current()),
        )
    }

    #[tokio::test]
    async fn default_is_loopback() {
        let settings = read("").unwrap();
        assert!(!settings.port.is_exposed() && !settings.is_read_only);
    }

    #[tokio::test]
    async fn other_addresses_need_protection_even_without_logins() {
        assert!(matches!(
            read("listener=:1"),
            Err(SettingsError::Port(PortError::Unprotected(..)))
        ));
        assert!(read("listener=:1\nallow.plaintext=true").is_ok());
    }

    #[tokio::test]
    async fn password_of_a_registry_on_another_machine_needs_https_or_the_waiver() {
        const LOGIN: &str = "schema.registry.basic.auth.user.info=a:b";

        for (url, more, is_accepted) in [
            ("http://registry.example", "", true),
            ("http://LOCALHOST:8081", LOGIN, true),
            ("http://registry.example", LOGIN, false),
            ("http://localhost,http://a:b@registry.example", "", false),
            ("http://a:b@registry.example", "allow.plaintext=true", true),
        ] {
            let settings = read(&format!("schema.registry.url={url}\n{more}"));
            assert_eq!(settings.is_ok(), is_accepted, "{url} {more}");
        }
    }

    #[tokio::test]
    async fn mistakes_name_their_property() {
        for name in ["listener", "read.only", "proxy.reports.address"] {
            let message = read(&format!("{name}=yes")).unwrap_err().to_string();
            assert!(
                message.starts_with(&format!("console.{name}: ")),
                "{message}"
            );
        }
    }
}

//! The `console.*` properties, which a node and `dohle console` have in common.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use dohle_config::MemoryBudget;
use dohle_http::server::{KEY_STORE, ListenerAddress, ip_address, server_tls};
use dohle_network::Connect;
use dohle_seams::{Environment, Offload};
use dohle_tls::{ClientTls, ServerTls};
use hyper::Uri;
use hyper::http::uri::Authority;

use crate::records::ReadingBudget;
use crate::registry::{Registry, SettingsError as RegistrySettingsError};

/// The address of a console without `console.listener`.
pub const DEFAULT_LISTENER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9480);

/// Why the settings cannot be used. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A property has a value that cannot be used.
    #[error("console.{name}: {reason}")]
    Value {
        /// The name of the property, without `console.`.
        name: &'static str,
        /// The problem.
        reason: String,
    },
    /// Other machines could reach the console without encryption.
    #[error(
        "the console does not listen on {0} without TLS, because other machines could read its pages and logins. Set \
         console.ssl.keystore.location, or name the proxy in front of it in console.proxy.url, or listen on 127.0.0.1"
    )]
    Unprotected(SocketAddr),
    /// The properties of the schema registry cannot be used.
    #[error("the console's schema registry: {0}")]
    Registry(RegistrySettingsError),
}

fn invalid(name: &'static str, reason: impl ToString) -> SettingsError {
    SettingsError::Value {
        name,
        reason: reason.to_string(),
    }
}

/// The address at which browsers reach a proxy in front of the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proxy {
    /// The scheme, the host and the port, as browsers send them in `Origin`.
    pub(crate) origin: String,
    /// The host, in lower case and without the port.
    pub(crate) host: String,
    /// The path prefix: empty, or a path without a slash at its end.
    pub(crate) path_prefix: String,
}

/// How the console serves browsers.
#[derive(Debug)]
pub struct Settings {
    pub(crate) address: SocketAddr,
    /// Whether a free port may replace a busy one, because the operator has not asked for this one.
    pub(crate) is_default_address: bool,
    /// The names that browsers may use besides those of loopback, in lower case. The first one is the one to announce.
    pub(crate) hosts: Vec<String>,
    pub(crate) tls: Option<ServerTls>,
    pub(crate) proxy: Option<Proxy>,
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
        let listener =
            text("listener").map(|value| ListenerAddress::parse(&value, DEFAULT_LISTENER));
        let listener = listener
            .transpose()
            .map_err(|reason| invalid("listener", reason))?;

        let address = listener
            .as_ref()
            .map_or(DEFAULT_LISTENER, |listener| listener.address);
        let proxy = text("proxy.url").map(|value| proxy(&value)).transpose()?;
        let tls = server_tls(&text).map_err(|reason| invalid(KEY_STORE, reason))?;
        if !address.ip().is_loopback() && tls.is_none() && proxy.is_none() {
            return Err(SettingsError::Unprotected(address));
        }

        let mut hosts = hosts(&text("hosts").unwrap_or_default())?;
        hosts.extend(listener.as_ref().and_then(|listener| listener.name.clone()));

        let flag = |name| {
            text(name).map_or(Ok(false), |value| {
                value
                    .to_ascii_lowercase()
                    .parse()
                    .map_err(|_| invalid(name, "the value must be true or false"))
            })
        };

        let is_read_only = flag("read.only")?;
        let proxy_reports_address = flag("proxy.reports.address")?;
        if proxy_reports_address && proxy.is_none() {
            return Err(invalid(
                "proxy.reports.address",
                "it needs console.proxy.url",
            ));
        }

        let registry = Registry::new(&own, &network, &environment.offload)
            .map_err(SettingsError::Registry)?
            .map(Arc::new);
        Ok(Self {
            address,
            is_default_address: listener.is_none(),
            hosts,
            tls,
            proxy,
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

    /// Whether other machines can reach the console.
    pub(crate) fn is_exposed(&self) -> bool {
        !self.address.ip().is_loopback() || self.proxy.is_some()
    }

    /// Whether browsers use TLS, with the console or with its proxy.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.proxy.as_ref().map_or(self.tls.is_some(), |proxy| {
            proxy.origin.starts_with("https:")
        })
    }

    /// The scheme of the console's own listener.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// The path prefix: empty, or a path without a slash at its end.
    pub(crate) fn path_prefix(&self) -> &str {
        self.proxy.as_ref().map_or("", |proxy| &proxy.path_prefix)
    }
}

/// Whether the host of a URL, in lower case, means the browser's own machine whatever a name server says.
pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip_address(host).is_some_and(|address| address.is_loopback())
}

fn proxy(value: &str) -> Result<Proxy, SettingsError> {
    let malformed = || {
        invalid(
            "proxy.url",
            "the value must be an address like https://ops.example.com/kafka",
        )
    };

    let url: Uri = value.parse().map_err(|_| malformed())?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (url.scheme_str(), url.authority())
    else {
        return Err(malformed());
    };

    let path_prefix = url.path().trim_end_matches('/');

    // The prefix becomes part of links and of the cookie.
    let is_plain = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
    };

    if value.contains(['@', '?', '#']) || !path_prefix.split('/').skip(1).all(is_plain) {
        return Err(malformed());
    }

    let host = authority.host().to_ascii_lowercase();
    if scheme == "http" && !is_loopback(&host) {
        return Err(invalid(
            "proxy.url",
            "the address must begin with https://, unless its host is localhost",
        ));
    }

    let default_port = if scheme == "http" { 80 } else { 443 };
    let port = match authority.port_u16() {
        None if authority.as_str().len() > host.len() => return Err(malformed()),
        Some(port) if port != default_port => format!(":{port}"),
        _ => String::new(),
    };

    Ok(Proxy {
        origin: format!("{scheme}://{host}{port}"),
        host,
        path_prefix: path_prefix.to_owned(),
    })
}

fn hosts(list: &str) -> Result<Vec<String>, SettingsError> {
    let host = |entry: &str| match entry.parse::<Authority>() {
        Ok(authority) if authority.host() == entry && !entry.contains('*') => {
            Ok(entry.to_ascii_lowercase())
        }
        _ => Err(invalid(
            "hosts",
            format!("'{entry}' must be one host, without a scheme, a port or a wildcard"),
        )),
    };

    list.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(host)
        .collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io;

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
        assert!(
            settings.address.ip().is_loopback() && !settings.is_exposed() && !settings.is_read_only
        );
    }

    #[tokio::test]
    async fn other_addresses_need_tls_or_a_proxy() {
        for address in ["0.0.0.0:1", ":1", "[::]:1", "192.0.2.1:1"] {
            assert!(
                matches!(
                    read(&format!("listener={address}")),
                    Err(SettingsError::Unprotected(_))
                ),
                "{address}"
            );
            assert!(
                read(&format!("listener={address}\nproxy.url=https://a.example"))
                    .unwrap()
                    .is_exposed()
            );
        }

        for address in ["localhost:1", "127.0.0.2:1", "[::1]:1"] {
            assert!(
                !read(&format!("listener={address}")).unwrap().is_exposed(),
                "{address}"
            );
        }
    }

    #[test]
    fn proxy_has_the_origin_that_browsers_send() {
        let read = |url| {
            proxy(url)
                .map(|proxy| (proxy.origin, proxy.path_prefix))
                .unwrap()
        };
        assert_eq!(
            read("https://Ops.Example:443/a/kafka/"),
            ("https://ops.example".into(), "/a/kafka".into())
        );
        assert_eq!(
            read("http://localhost:8080"),
            ("http://localhost:8080".into(), String::new())
        );
    }

    #[tokio::test]
    async fn mistakes_name_their_property() {
        for line in [
            "listener=9480",
            "listener=http://localhost:9480",
            "listener=::1:9480",
            "proxy.url=ops.example",
            "proxy.url=http://ops.example",
            "proxy.url=https://user:secret@ops.example",
            "proxy.url=https://ops.example:port",
            "proxy.url=https://ops.example//a",
            "proxy.url=https://ops.example/a;b",
            "hosts=a.example:9480",
            "hosts=*",
            "read.only=yes",
            "ssl.keystore.location=/nonexistent",
        ] {
            let message = read(line).unwrap_err().to_string();
            assert!(
                message.starts_with(&format!("console.{}: ", line.split('=').next().unwrap())),
                "{message}"
            );
            assert!(!message.contains("secret"), "{message}");
        }

        assert!(read("ssl.keystore.password=a").is_err());
    }
}

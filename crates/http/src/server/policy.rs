//! The one policy of all HTTP ports: who may reach them, under which names, and with which encryption.
//!
//! | | Console | Schema registry | Metrics |
//! | --- | --- | --- | --- |
//! | Beyond loopback, it needs TLS, a proxy or the waiver | always | if its callers log in | never |
//! | `Host` is checked | always | on loopback, or with named hosts or a proxy | the same |
//!
//! A port on loopback checks `Host` because a web page can point its own name at that address, and then read what is
//! served there. Elsewhere, programs reach a port under names that it cannot know, such as those of containers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use dohle_tls::ServerTls;
use hyper::Uri;
use hyper::header::{HOST, HeaderMap};
use hyper::http::uri::Authority;

use super::listener::{KEY_STORE, ListenerAddress, ip_address, server_tls};

/// For how long a login counts, before the brokers are asked about it again.
pub const LOGIN_LIFETIME: Duration = Duration::from_secs(60);

/// The property that lets secrets cross the network unencrypted, without the prefix of its service.
const ALLOW_PLAINTEXT: &str = "allow.plaintext";

/// What a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// The web console.
    Console,
    /// The schema registry.
    Registry,
    /// The metrics and the health checks.
    Monitoring,
}

impl Service {
    /// The first word of its properties.
    #[must_use]
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Console => "console",
            Self::Registry => "registry",
            Self::Monitoring => "monitoring",
        }
    }

    /// Its name in a sentence, without the article.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Console => "console",
            Self::Registry => "schema registry",
            Self::Monitoring => "metrics port",
        }
    }

    /// Its address without `PREFIX.listener`. The registry's port is Confluent's.
    #[must_use]
    pub fn default_address(self) -> SocketAddr {
        let port = match self {
            Self::Console => 9480,
            Self::Registry => 8081,
            Self::Monitoring => 9404,
        };

        SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)
    }

    /// The error for a property that cannot be used. `name` lacks the prefix.
    pub fn invalid(self, name: &'static str, reason: impl ToString) -> PortError {
        PortError::Value {
            service: self,
            name,
            reason: reason.to_string(),
        }
    }

    /// Reads a property that is `true` or `false`, by default the latter. `text` looks it up without the prefix.
    ///
    /// # Errors
    /// For any other value.
    pub fn flag(
        self,
        name: &'static str,
        text: &dyn Fn(&str) -> Option<String>,
    ) -> Result<bool, PortError> {
        let value = text(name).map(|value| value.to_ascii_lowercase().parse());
        value
            .unwrap_or(Ok(false))
            .map_err(|_| self.invalid(name, "the value must be true or false"))
    }
}

/// Why a port stays closed. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// A property has a value that cannot be used.
    #[error("{}.{name}: {reason}", service.prefix())]
    Value {
        /// The owner of the property.
        service: Service,
        /// The name of the property, without its prefix.
        name: &'static str,
        /// The problem.
        reason: String,
    },
    /// Secrets would reach other machines without encryption.
    #[error(
        "the {name} does not listen on {1} without TLS, because its logins would cross the network in the clear. Set \
         {prefix}.{KEY_STORE}, or name a proxy with HTTPS in {prefix}.proxy.url, or listen on 127.0.0.1, or accept \
         the risk with {prefix}.{ALLOW_PLAINTEXT}=true",
        name = .0.name(),
        prefix = .0.prefix()
    )]
    Unprotected(Service, SocketAddr),
    /// The address is busy, or not one of this machine.
    #[error("the {name} cannot listen on {1}: {2}", name = .0.name())]
    Listen(Service, SocketAddr, io::Error),
}

/// A request names a host that is not one of the port's.
#[derive(Debug, thiserror::Error)]
#[error(
    "The {} does not know this host name. Its operator can add it to {}.hosts.",
    .0.name(),
    .0.prefix()
)]
pub struct UnknownHost(Service);

/// The address at which callers reach a proxy in front of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// The scheme, the host and the port, as browsers send them in `Origin`.
    pub origin: String,
    /// The host, in lower case and without the port.
    pub host: String,
    /// The path prefix: empty, or a path without a slash at its end.
    pub path_prefix: String,
}

/// Where a service listens, and whom it answers.
#[derive(Clone, Debug)]
pub struct Port {
    service: Service,
    listener: ListenerAddress,
    /// Whether the operator has not asked for this address.
    is_default: bool,
    takes_any_port: bool,
    /// The names in `PREFIX.hosts`, in lower case.
    hosts: Vec<String>,
    proxy: Option<Proxy>,
    tls: Option<ServerTls>,
    allows_plaintext: bool,
}

impl Port {
    /// Reads the properties and the key store, and resolves the host of the listener. Blocks. `text` looks up a value
    /// that is not empty, by its name without the prefix.
    ///
    /// # Errors
    /// If a value cannot be used.
    pub fn read(
        service: Service,
        text: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, PortError> {
        let address = service.default_address();
        let written = text("listener");
        let listener = match &written {
            Some(value) => ListenerAddress::parse(value, address),
            None => Ok(ListenerAddress {
                name: None,
                address,
            }),
        };

        let hosts = hosts(&text("hosts").unwrap_or_default());
        let proxy = text("proxy.url").map(|value| proxy(&value)).transpose();

        Ok(Self {
            service,
            listener: listener.map_err(|reason| service.invalid("listener", reason))?,
            is_default: written.is_none(),
            takes_any_port: false,
            hosts: hosts.map_err(|reason| service.invalid("hosts", reason))?,
            proxy: proxy.map_err(|reason| service.invalid("proxy.url", reason))?,
            tls: server_tls(text).map_err(|reason| service.invalid(KEY_STORE, reason))?,
            allows_plaintext: service.flag(ALLOW_PLAINTEXT, text)?,
        })
    }

    /// Lets a free port replace a busy one, unless the operator has asked for that one.
    #[must_use]
    pub fn or_any_port(self) -> Self {
        Self {
            takes_any_port: self.is_default,
            ..self
        }
    }

    /// Decides whether passwords, tokens and cookies may pass through this port.
    ///
    /// # Errors
    /// If they would reach other machines unencrypted, and the operator has not accepted that.
    pub fn check_logins(&self) -> Result<(), PortError> {
        if self.is_loopback() || self.tls.is_some() || self.proxy.is_some() || self.allows_plaintext
        {
            Ok(())
        } else {
            Err(PortError::Unprotected(self.service, self.listener.address))
        }
    }

    /// Decides whether a request is meant for this port. `local` is the address that its caller has connected to.
    ///
    /// # Errors
    /// If it names a foreign host.
    pub fn check_host(&self, local: IpAddr, headers: &HeaderMap) -> Result<(), UnknownHost> {
        let is_checked = self.service == Service::Console
            || self.is_loopback()
            || self.proxy.is_some()
            || !self.hosts.is_empty();

        if is_checked {
            self.require_own_host(local, headers)
        } else {
            Ok(())
        }
    }

    /// Like [`Self::check_host`], wherever the port listens. This is for what only the own machine gets.
    ///
    /// # Errors
    /// If the request names a foreign host.
    pub fn require_own_host(&self, local: IpAddr, headers: &HeaderMap) -> Result<(), UnknownHost> {
        // A browser always names a host, whereas the checks of load balancers often do not.
        let mut named = headers.get_all(HOST).iter();
        if named.all(|value| self.knows(local, value.as_bytes())) {
            Ok(())
        } else {
            Err(UnknownHost(self.service))
        }
    }

    /// Whether a host is one of the port's. Its number does not matter: a tunnel changes it, and a name server cannot.
    fn knows(&self, local: IpAddr, authority: &[u8]) -> bool {
        let authority = Authority::try_from(authority).ok();
        let Some(authority) = authority.filter(|it| !it.as_str().contains('@')) else {
            return false;
        };

        let host = authority.host().to_ascii_lowercase();
        let of_proxy = self.proxy.as_ref().map(|proxy| proxy.host.as_str());
        // Containers reach loopback under names such as host.docker.internal, and no web site can own that domain.
        let is_of_container = self.service != Service::Console && host.ends_with(".internal");

        is_loopback(&host)
            || ip_address(&host) == Some(local)
            || self.names().chain(of_proxy).any(|known| known == host)
            || is_of_container
    }

    /// Begins to listen.
    ///
    /// # Errors
    /// If the address is busy, or not one of this machine.
    pub fn bind(&self) -> Result<TcpListener, PortError> {
        let address = self.listener.address;
        let bound = match TcpListener::bind(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && self.takes_any_port => {
                let name = self.service.name();
                tracing::info!(%address, "the {name}'s default port is busy, so it takes a free one");
                TcpListener::bind((address.ip(), 0))
            }
            bound => bound,
        };

        bound.map_err(|error| PortError::Listen(self.service, address, error))
    }

    /// The address that the operator has asked for, or the default.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listener.address
    }

    /// The names that the operator has given the port itself. The first one is the one to announce.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.hosts.iter().chain(&self.listener.name);
        names.map(String::as_str)
    }

    /// The proxy in front of the port, if the operator has named one.
    #[must_use]
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    /// The encryption. `None` for plain HTTP.
    #[must_use]
    pub fn tls(&self) -> Option<ServerTls> {
        self.tls.clone()
    }

    /// The scheme of the port itself.
    #[must_use]
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Whether other machines can reach the port.
    #[must_use]
    pub fn is_exposed(&self) -> bool {
        !self.is_loopback() || self.proxy.is_some()
    }

    /// Whether the operator accepts that secrets cross the network unencrypted.
    #[must_use]
    pub fn allows_plaintext(&self) -> bool {
        self.allows_plaintext
    }

    fn is_loopback(&self) -> bool {
        self.listener.address.ip().to_canonical().is_loopback()
    }
}

/// Whether the host of a URL, in lower case, means the caller's own machine whatever a name server says.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip_address(host).is_some_and(|address| address.is_loopback())
}

fn proxy(value: &str) -> Result<Proxy, &'static str> {
    const MALFORMED: &str = "the value must be an address like https://ops.example.com/kafka";

    let url: Uri = value.parse().map_err(|_| MALFORMED)?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (url.scheme_str(), url.authority())
    else {
        return Err(MALFORMED);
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
        return Err(MALFORMED);
    }

    let host = authority.host().to_ascii_lowercase();
    if scheme == "http" && !is_loopback(&host) {
        return Err("the address must begin with https://, unless its host is localhost");
    }

    let default_port = if scheme == "http" { 80 } else { 443 };
    let port = match authority.port_u16() {
        None if authority.as_str().len() > host.len() => return Err(MALFORMED),
        Some(port) if port != default_port => format!(":{port}"),
        _ => String::new(),
    };

    Ok(Proxy {
        origin: format!("{scheme}://{host}{port}"),
        host,
        path_prefix: path_prefix.to_owned(),
    })
}

fn hosts(list: &str) -> Result<Vec<String>, String> {
    let host = |entry: &str| match entry.parse::<Authority>() {
        Ok(authority) if authority.host() == entry && !entry.contains('*') => {
            Ok(entry.to_ascii_lowercase())
        }
        _ => Err(format!(
            "'{entry}' must be one host, without a scheme, a port or a wildcard"
        )),
    };

    list.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(host)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads lines of the form `NAME=VALUE`, whose names lack the prefix.
    fn read(service: Service, lines: &str) -> Result<Port, PortError> {
        Port::read(service, &|name| {
            let start = format!("{name}=");
            let value = lines.lines().find_map(|line| line.strip_prefix(&start));
            value.map(str::to_owned)
        })
    }

    #[test]
    fn logins_from_other_machines_need_tls_a_proxy_or_the_waiver() {
        let port = |lines: &str| read(Service::Registry, lines).unwrap();

        for address in ["0.0.0.0:1", ":1", "[::]:1", "192.0.2.1:1"] {
            let refusal = port(&format!("listener={address}")).check_logins();
            let refusal = refusal.unwrap_err().to_string();
            for way_out in [
                "registry.ssl.keystore.location",
                "registry.proxy.url",
                "127.0.0.1",
                "registry.allow.plaintext=true",
            ] {
                assert!(refusal.contains(way_out), "{refusal}");
            }

            for way_out in ["proxy.url=https://a.example", "allow.plaintext=TRUE"] {
                let port = port(&format!("listener={address}\n{way_out}"));
                assert!(port.check_logins().is_ok() && port.is_exposed());
            }
        }

        for lines in [
            "",
            "listener=localhost:1",
            "listener=127.0.0.2:1",
            "listener=[::1]:1",
        ] {
            assert!(port(lines).check_logins().is_ok(), "{lines}");
            assert!(!port(lines).is_exposed(), "{lines}");
        }
    }

    #[test]
    fn foreign_hosts_are_refused_where_all_own_ones_are_known() {
        use Service::{Console, Monitoring, Registry};

        for (service, lines, host, is_served) in [
            (Registry, "", "localhost:8081", true),
            (Registry, "", "[::1]", true),
            (Registry, "", "host.docker.internal:8081", true),
            (Registry, "", "rebound.example:8081", false),
            (Registry, "", "a@localhost", false),
            (Monitoring, "listener=127.0.0.1:1", "rebound.example", false),
            (Monitoring, "hosts=A.example", "a.EXAMPLE:1", true),
            (Monitoring, "listener=:1", "kafka:9404", true),
            (Registry, "listener=:1", "kafka:8081", true),
            (Registry, "listener=:1\nhosts=a.example", "kafka", false),
            (Registry, "listener=:1\nhosts=a.example", "192.0.2.1", true),
            (
                Registry,
                "listener=:1\nproxy.url=https://a.example",
                "kafka",
                false,
            ),
            (
                Registry,
                "listener=:1\nproxy.url=https://a.example",
                "a.example",
                true,
            ),
            (Console, "listener=:1", "kafka", false),
            (Console, "", "host.docker.internal", false),
        ] {
            let port = read(service, lines).unwrap();
            let local = IpAddr::from([192, 0, 2, 1]);
            let headers = HeaderMap::from_iter([(HOST, host.parse().unwrap())]);

            let served = port.check_host(local, &headers);
            assert_eq!(served.is_ok(), is_served, "{service:?} {lines} {host}");
            assert!(port.check_host(local, &HeaderMap::new()).is_ok());
        }
    }

    #[test]
    fn only_a_busy_default_port_is_replaced() {
        let occupant = TcpListener::bind("127.0.0.1:0").unwrap();
        let lines = format!("listener={}", occupant.local_addr().unwrap());
        let chosen = read(Service::Console, &lines).unwrap();
        let default = Port {
            is_default: true,
            ..chosen.clone()
        };

        assert!(matches!(
            chosen.or_any_port().bind(),
            Err(PortError::Listen(..))
        ));
        assert!(default.bind().is_err());
        assert!(default.or_any_port().bind().is_ok());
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

    #[test]
    fn mistakes_name_their_property() {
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
            "allow.plaintext=yes",
            "ssl.keystore.location=/nonexistent",
        ] {
            let message = read(Service::Console, line).unwrap_err().to_string();
            assert!(
                message.starts_with(&format!("console.{}: ", line.split('=').next().unwrap())),
                "{message}"
            );
            assert!(!message.contains("secret"), "{message}");
        }

        assert!(read(Service::Console, "ssl.keystore.password=a").is_err());
    }
}

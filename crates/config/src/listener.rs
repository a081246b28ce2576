//! Listeners: their names, addresses, security protocols and advertised addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// The security protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL over plain TCP.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// All protocols.
    pub const ALL: [Self; 4] = [
        Self::Plaintext,
        Self::Ssl,
        Self::SaslPlaintext,
        Self::SaslSsl,
    ];

    /// The code in registrations and metadata records.
    #[must_use]
    pub fn code(self) -> i16 {
        match self {
            Self::Plaintext => 0,
            Self::Ssl => 1,
            Self::SaslPlaintext => 2,
            Self::SaslSsl => 3,
        }
    }

    /// Kafka's name of the protocol.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

/// The address that clients are told to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdvertisedAddress {
    /// A fixed address.
    Address {
        /// A host name or IP address; IPv6 without brackets.
        host: String,
        /// 0 stands for the port that the system assigns to the listener.
        port: u16,
    },
    /// The local address of the client's connection. Applies if neither an advertised host nor a host to listen on is
    /// set.
    LocalAddress {
        /// 0 stands for the port that the system assigns to the listener.
        port: u16,
    },
    /// No address: the listener is open, but not in `advertised.listeners`.
    Nowhere,
}

impl fmt::Display for AdvertisedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Address { host, port } => write!(f, "{host}:{port}"),
            Self::LocalAddress { port } => write!(f, "(address of each connection):{port}"),
            Self::Nowhere => f.write_str("(not advertised)"),
        }
    }
}

/// A listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The name of the listener, in upper case.
    pub name: String,
    /// The security protocol of the listener.
    pub protocol: SecurityProtocol,
    /// The host name or IP address to listen on, IPv6 without brackets; `None` for all interfaces. A host name stands
    /// for all its addresses: `localhost` means 127.0.0.1 and ::1 if the system has both.
    pub host: Option<String>,
    /// The port; 0 lets the system choose one.
    pub port: u16,
    /// The advertised address. Has no meaning for controller listeners.
    pub advertised: AdvertisedAddress,
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.as_deref() {
            Some(host) if host.contains(':') => write!(f, "{}://[{host}]:{}", self.name, self.port),
            host => write!(
                f,
                "{}://{}:{}",
                self.name,
                host.unwrap_or_default(),
                self.port
            ),
        }
    }
}

/// Why listeners or their protocols are refused. `listeners` is the whole list, as Kafka shows it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ListenerError {
    #[error("Unable to parse {0} to a broker endpoint; expected NAME://host:port")]
    MalformedEndpoint(String),
    #[error("{0}: the port must be a number from 0 to 65535")]
    InvalidPort(String),
    #[error(
        "Error creating broker listeners from '{listeners}': No security protocol defined for listener {name}; \
         add it to listener.security.protocol.map"
    )]
    NoProtocol { listeners: String, name: String },
    #[error("Each listener must have a different name, listeners: {listeners}")]
    SameName { listeners: String },
    #[error("Each listener must have a different port, listeners: {listeners}")]
    SamePort { listeners: String },
    #[error(
        "If you have two listeners on the same port then one needs to be IPv4 and the other IPv6, \
         listeners: {listeners}, port: {port}"
    )]
    SameIpVersion { listeners: String, port: u16 },
    #[error(
        "Error parsing configuration property 'listener.security.protocol.map': '{0}' is not NAME:PROTOCOL"
    )]
    MalformedMapEntry(String),
    #[error(
        "Invalid security protocol `{0}` defined in listener.security.protocol.map; \
         expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
    )]
    UnknownProtocol(String),
}

/// An entry of the form `NAME://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) name: String,
    pub(crate) host: Option<String>,
    pub(crate) port: u16,
}

impl Endpoint {
    pub(crate) fn parse(text: &str) -> Result<Self, ListenerError> {
        let unable = || ListenerError::MalformedEndpoint(text.to_owned());
        let (name, address) = text.split_once("://").ok_or_else(unable)?;
        let (host, port) = address.rsplit_once(':').ok_or_else(unable)?;

        let host = host.strip_prefix('[').unwrap_or(host);
        let host = host.strip_suffix(']').unwrap_or(host);
        let is_host_character =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '%' | '.' | '_' | ':');
        if name.is_empty() || !host.chars().all(is_host_character) {
            return Err(unable());
        }

        let port = port
            .parse()
            .map_err(|_| ListenerError::InvalidPort(text.to_owned()))?;
        Ok(Self {
            name: name.to_ascii_uppercase(),
            host: (!host.is_empty()).then(|| host.to_owned()),
            port,
        })
    }
}

/// Parses the entries of `listeners` or `advertised.listeners`.
pub(crate) fn parse_endpoints(
    entries: &[String],
    protocols: &BTreeMap<String, SecurityProtocol>,
    requires_distinct_ports: bool,
) -> Result<Vec<Endpoint>, ListenerError> {
    let shown = format!("[{}]", entries.join(", "));
    let endpoints = entries
        .iter()
        .map(|entry| Endpoint::parse(entry))
        .collect::<Result<Vec<_>, _>>()?;
    for endpoint in &endpoints {
        if !protocols.contains_key(&endpoint.name) {
            return Err(ListenerError::NoProtocol {
                listeners: shown,
                name: endpoint.name.clone(),
            });
        }
    }

    let names: BTreeSet<_> = endpoints.iter().map(|endpoint| &endpoint.name).collect();
    if names.len() < endpoints.len() {
        return Err(ListenerError::SameName { listeners: shown });
    }

    if requires_distinct_ports {
        check_ports(&endpoints, &shown)?;
    }

    Ok(endpoints)
}

/// Checks that two listeners only share a port if one has an IPv4 and the other an IPv6 address.
fn check_ports(endpoints: &[Endpoint], shown: &str) -> Result<(), ListenerError> {
    let mut by_port: BTreeMap<u16, Vec<&Endpoint>> = BTreeMap::new();
    for endpoint in endpoints.iter().filter(|endpoint| endpoint.port != 0) {
        by_port.entry(endpoint.port).or_default().push(endpoint);
    }

    for (port, endpoints) in by_port {
        let addresses: Vec<Option<IpAddr>> = endpoints
            .iter()
            .map(|endpoint| endpoint.host.as_ref().and_then(|host| host.parse().ok()))
            .collect();
        match addresses[..] {
            [_] => {}
            [Some(a), Some(b)] if a.is_ipv4() != b.is_ipv4() => {}
            [Some(_), Some(_)] => {
                return Err(ListenerError::SameIpVersion {
                    listeners: shown.to_owned(),
                    port,
                });
            }
            _ => {
                return Err(ListenerError::SamePort {
                    listeners: shown.to_owned(),
                });
            }
        }
    }

    Ok(())
}

/// Parses `listener.security.protocol.map`.
pub(crate) fn parse_protocols(
    text: &str,
) -> Result<BTreeMap<String, SecurityProtocol>, ListenerError> {
    let mut protocols = BTreeMap::new();
    for entry in text
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
    {
        let (name, protocol) = entry
            .rsplit_once(':')
            .ok_or_else(|| ListenerError::MalformedMapEntry(entry.to_owned()))?;
        let protocol = SecurityProtocol::from_name(protocol.trim())
            .ok_or_else(|| ListenerError::UnknownProtocol(protocol.trim().to_owned()))?;
        protocols.insert(name.trim().to_ascii_uppercase(), protocol);
    }

    Ok(protocols)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_parsed() {
        let parse = |text| {
            Endpoint::parse(text).map(|endpoint| (endpoint.name, endpoint.host, endpoint.port))
        };
        assert_eq!(
            parse("plaintext://:9092"),
            Ok(("PLAINTEXT".to_owned(), None, 9092))
        );
        assert_eq!(
            parse("A://[::1]:1"),
            Ok(("A".to_owned(), Some("::1".to_owned()), 1))
        );
        assert_eq!(
            parse("A://h-1.x_y:0"),
            Ok(("A".to_owned(), Some("h-1.x_y".to_owned()), 0))
        );

        for bad in [
            "foo",
            "A://h",
            "://h:1",
            "A://h/:1",
            "A://h:99999",
            "A://h:-1",
            "A://h:",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_ipv4_and_ipv6_addresses_share_a_port() {
        let protocols = parse_protocols("A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT").unwrap();
        let check = |entries: &[&str]| {
            let entries: Vec<String> = entries.iter().map(|entry| (*entry).to_owned()).collect();
            parse_endpoints(&entries, &protocols, true).is_ok()
        };
        assert!(check(&["A://127.0.0.1:1", "B://[::1]:1"]));
        assert!(check(&["A://:0", "B://:0"]));
        assert!(!check(&["A://127.0.0.1:1", "B://127.0.0.2:1"]));
        assert!(!check(&["A://127.0.0.1:1", "B://[::1]:1", "C://:1"]));
        assert!(!check(&["A://:1", "B://:1"]));
        assert!(!check(&["A://:1", "A://:2"]));
        assert!(!check(&["D://:1"]));
    }
}

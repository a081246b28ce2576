//! Where the nodes listen, and where clients reach them.
//!
//! A plain cluster has one listener for clients and nodes. Logins, TLS, the proxy and other addresses are meant for the
//! application alone. With any of them, the nodes, the registry, the console and `dohle dev` use a second listener.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::ensure;

use super::options::DevOptions;
use super::ports::{self, Port};

/// The port of node 1 for people.
pub(super) const USUAL_PORT: u16 = 9092;
/// The name of the application's listener, if the nodes have another one.
pub(super) const CLIENT_LISTENER: &str = "CLIENT";
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A host, which is a name or an IP address without brackets, and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        match host.contains(':') {
            true => write!(f, "[{host}]:{port}"),
            false => write!(f, "{host}:{port}"),
        }
    }
}

/// One address of `--advertise`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Advertised {
    host: String,
    port: Option<u16>,
}

impl Advertised {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let is_bare_ipv6 = text.parse::<Ipv6Addr>().is_ok() || text.ends_with(']');
        let (host, port) = match text.rsplit_once(':').filter(|_| !is_bare_ipv6) {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        };

        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_of_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() => {
                return Err(format!(
                    "no client can connect to {ip}, which is an address for --listen"
                ));
            }
            Err(_) if host.is_empty() || !host.chars().all(is_of_name) => {
                return Err("expected HOST or HOST:PORT".to_owned());
            }
            _ => {}
        }

        let number = |port: &str| {
            let number = port.parse().ok().filter(|number| *number > 0);
            number.ok_or_else(|| format!("'{port}' is not a port from 1 to {}", u16::MAX))
        };

        Ok(Self {
            host: host.to_owned(),
            port: port.map(number).transpose()?,
        })
    }
}

/// The addresses of one node.
#[derive(Debug)]
pub(super) struct NodeListeners {
    /// Where the node, or its proxy, listens for the application.
    pub(super) bound: Address,
    /// Where clients on this machine reach that.
    pub(super) local: Address,
    pub(super) advertised: Address,
    /// The port on loopback at which the proxy reaches the node. `None` without the proxy.
    pub(super) behind_proxy: Option<u16>,
    /// The port of the second listener on loopback. `None` in a plain cluster.
    pub(super) internal: Option<u16>,
    pub(super) controller: u16,
}

impl NodeListeners {
    /// Where the parts of the cluster reach the node.
    pub(super) fn internal_address(&self) -> Address {
        self.internal
            .map_or_else(|| self.local.clone(), on_loopback)
    }

    /// Where the proxy listens, and where it reaches the node. `None` without the proxy.
    pub(super) fn proxy_route(&self) -> Option<(SocketAddr, SocketAddr)> {
        let from = SocketAddr::new(self.bound.host.parse().ok()?, self.bound.port);
        let to = SocketAddr::new(LOOPBACK, self.behind_proxy?);
        Some((from, to))
    }

    /// The properties for the listeners. `protocol` is the one that the node speaks on the application's listener.
    pub(super) fn properties(&self, is_controller: bool, protocol: &str) -> Vec<String> {
        let controller = match is_controller {
            true => format!(",CONTROLLER://{}", on_loopback(self.controller)),
            false => String::new(),
        };

        let Some(internal) = self.internal.map(on_loopback) else {
            return vec![format!("listeners=PLAINTEXT://{}{controller}", self.bound)];
        };

        let client = self
            .behind_proxy
            .map_or_else(|| self.bound.clone(), on_loopback);
        let advertised = &self.advertised;
        vec![
            format!("listeners={CLIENT_LISTENER}://{client},PLAINTEXT://{internal}{controller}"),
            format!("advertised.listeners={CLIENT_LISTENER}://{advertised},PLAINTEXT://{internal}"),
            format!(
                "listener.security.protocol.map={CLIENT_LISTENER}:{protocol},PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
            ),
        ]
    }
}

fn on_loopback(port: u16) -> Address {
    Address {
        host: LOOPBACK.to_string(),
        port,
    }
}

/// Chooses the addresses of all nodes, from node 1. They stay free for as long as the returned ports live.
pub(super) fn choose(
    options: &DevOptions,
    node_count: u8,
) -> anyhow::Result<(Vec<NodeListeners>, Vec<Port>)> {
    check_advertised(&options.advertise, node_count)?;

    let usual_port = if options.command.is_empty() {
        USUAL_PORT
    } else {
        0
    };
    let first_port = options.port.unwrap_or(usual_port);
    let mut reserved =
        ports::reserve_row(options.listen.unwrap_or(LOOPBACK), first_port, node_count)?;
    let client_ports: Vec<u16> = reserved.iter().map(|port| port.number).collect();

    let mut free_port = || {
        let port = ports::reserve_any()?;
        let number = port.number;
        reserved.push(port);
        anyhow::Ok(number)
    };

    let (bound_host, local_host) = hosts(options, first_port);
    let is_plain = options.users.is_empty()
        && options.advertise.is_empty()
        && options.listen.is_none()
        && !options.tls
        && !options.failures;

    let mut nodes = Vec::new();
    for (index, port) in client_ports.into_iter().enumerate() {
        let local = Address {
            host: local_host.clone(),
            port,
        };

        let advertised = match options.advertise.get(index).or(options.advertise.first()) {
            Some(chosen) => Address {
                host: chosen.host.clone(),
                port: chosen.port.unwrap_or(port),
            },
            None => local.clone(),
        };

        nodes.push(NodeListeners {
            bound: Address {
                host: bound_host.clone(),
                port,
            },
            local,
            advertised,
            behind_proxy: options.failures.then(&mut free_port).transpose()?,
            internal: (!is_plain).then(&mut free_port).transpose()?,
            controller: free_port()?,
        });
    }

    reserved.iter_mut().for_each(Port::share);
    Ok((nodes, reserved))
}

/// The host that the application's listener is bound to, and the one at which this machine reaches it.
fn hosts(options: &DevOptions, first_port: u16) -> (String, String) {
    let same = |host: String| (host.clone(), host);
    match options.listen {
        Some(IpAddr::V4(ip)) if ip.is_unspecified() => (ip.to_string(), LOOPBACK.to_string()),
        Some(IpAddr::V6(ip)) if ip.is_unspecified() => {
            (ip.to_string(), Ipv6Addr::LOCALHOST.to_string())
        }
        Some(ip) => same(ip.to_string()),
        // Clients of `localhost` may try IPv6 first, where a free port of IPv4 may be in use, and no proxy listens.
        None if first_port == 0 || options.failures => same(LOOPBACK.to_string()),
        None => same("localhost".to_owned()),
    }
}

fn check_advertised(addresses: &[Advertised], node_count: u8) -> anyhow::Result<()> {
    let is_for_all = matches!(addresses, [] | [Advertised { port: None, .. }]);
    ensure!(
        is_for_all || addresses.len() == usize::from(node_count),
        "--advertise needs one HOST, or one address for each node, but the number of addresses is {} and that of nodes \
         is {node_count}",
        addresses.len()
    );

    for (index, address) in addresses.iter().enumerate() {
        ensure!(
            address.port.is_none() || !addresses[..index].contains(address),
            "--advertise gives two nodes the same address"
        );
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_is_a_host_with_or_without_a_port() {
        for (text, host, port) in [
            ("host.docker.internal", "host.docker.internal", None),
            (" proxy:8666", "proxy", Some(8666)),
            ("fd00::1", "fd00::1", None),
            ("[fd00::1]", "fd00::1", None),
            ("[fd00::1]:9092", "fd00::1", Some(9092)),
        ] {
            let address = Advertised::parse(text).unwrap();
            assert_eq!((address.host.as_str(), address.port), (host, port));
        }

        for text in [
            "",
            ":1",
            "a:",
            "a:0",
            "a:65536",
            "0.0.0.0:1",
            "PLAINTEXT://a:1",
            "a b",
        ] {
            assert!(Advertised::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn each_node_needs_an_address_of_its_own() {
        for (text, is_accepted) in [
            ("a", true),
            ("a:1,a:2", true),
            ("a,a", true),
            ("a:1", false),
            ("a:1,a:1", false),
            ("a,b,c", false),
        ] {
            let addresses: Vec<_> = text
                .split(',')
                .map(|it| Advertised::parse(it).unwrap())
                .collect();
            assert_eq!(
                check_advertised(&addresses, 2).is_ok(),
                is_accepted,
                "{text}"
            );
        }
    }
}

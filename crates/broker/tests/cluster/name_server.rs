//! The names by which nodes reach each other, and what can go wrong with them. Clients go by addresses.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{
    Connection, ConnectionLimits, ListenerOptions, Outcome, Response, Server, Service,
};
use dohle_protocol::header::{RequestHeader, ResponderRole, encode_response_header_of};
use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::{ApiVersionsResponse, ConsensusResponse, FetchResponse};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use tokio::runtime::Handle;

use crate::world::{Cluster, address_of, controller_address};

/// How long the system's resolver waits for a name server.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

/// An address that belongs to no node of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Elsewhere {
    /// Nothing answers there.
    Silent = 1,
    /// Connections are refused.
    Closed,
    /// Connections are accepted, but never read.
    Hanging,
    /// A [`Stranger`] listens there.
    Stranger,
}

impl Elsewhere {
    pub(crate) const ALL: [Self; 4] = [Self::Silent, Self::Closed, Self::Hanging, Self::Stranger];

    pub(crate) fn address(self) -> IpAddr {
        Ipv4Addr::new(10, 0, 2, self as u8).into()
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameFault {
    /// The names of a node lead elsewhere.
    Stale(u8, Elsewhere),
    /// The names of two nodes lead to each other's addresses.
    Swapped(u8, u8),
    /// The names of a node lead elsewhere first, then to another node, and then to the right one.
    Several(u8, Elsewhere),
    /// Every lookup fails at once.
    Unknown,
    /// Every lookup fails after [`RESOLVER_TIMEOUT`].
    Unanswered,
}

impl NameFault {
    /// Also breaks the connections to the affected nodes, because only new ones need a name.
    pub(crate) fn begin(self, cluster: &Cluster) {
        cluster.names.add(self);
        cluster.reset_connections(|node| self.affects(node));
    }

    fn affects(self, node: u8) -> bool {
        match self {
            Self::Stale(own, _) | Self::Several(own, _) => node == own,
            Self::Swapped(one, other) => node == one || node == other,
            Self::Unknown | Self::Unanswered => true,
        }
    }
}

impl fmt::Display for NameFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale(node, elsewhere) => write!(f, "stale {node} {}", elsewhere.name()),
            Self::Swapped(one, other) => write!(f, "swapped {one} {other}"),
            Self::Several(node, elsewhere) => write!(f, "several {node} {}", elsewhere.name()),
            Self::Unknown => f.write_str("unknown"),
            Self::Unanswered => f.write_str("unanswered"),
        }
    }
}

impl FromStr for NameFault {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let node = |word: &str| word.parse::<u8>().map_err(drop);
        let elsewhere = |word: &str| {
            Elsewhere::ALL
                .into_iter()
                .find(|it| it.name() == word)
                .ok_or(())
        };

        Ok(match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["stale", own, other] => Self::Stale(node(own)?, elsewhere(other)?),
            ["swapped", one, other] => Self::Swapped(node(one)?, node(other)?),
            ["several", own, other] => Self::Several(node(own)?, elsewhere(other)?),
            ["unknown"] => Self::Unknown,
            ["unanswered"] => Self::Unanswered,
            _ => return Err(()),
        })
    }
}

/// Knows the names `broker-N` and `controller-N`. Of the faults that affect a name, the latest one decides.
#[derive(Debug, Default)]
pub(crate) struct NameServer(Mutex<Vec<NameFault>>);

impl NameServer {
    pub(crate) fn add(&self, fault: NameFault) {
        self.0.lock().unwrap().push(fault);
    }

    pub(crate) fn remove(&self, fault: NameFault) {
        self.0.lock().unwrap().retain(|other| *other != fault);
    }

    pub(crate) async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let unknown = || io::Error::other("Name or service not known");
        let (address, node): (fn(u8) -> IpAddr, u8) = match host.split_once('-') {
            Some(("broker", node)) => (address_of, node.parse().unwrap()),
            Some(("controller", node)) => (controller_address, node.parse().unwrap()),
            _ => {
                return Ok(vec![SocketAddr::new(
                    host.parse().map_err(|_| unknown())?,
                    port,
                )]);
            }
        };

        let fault = self
            .0
            .lock()
            .unwrap()
            .iter()
            .copied()
            .rfind(|fault| fault.affects(node));

        let addresses = match fault {
            None => vec![address(node)],
            Some(NameFault::Stale(_, elsewhere)) => vec![elsewhere.address()],
            Some(NameFault::Swapped(one, other)) => {
                vec![address(if node == one { other } else { one })]
            }
            Some(NameFault::Several(_, elsewhere)) => {
                vec![elsewhere.address(), address(node % 3 + 1), address(node)]
            }
            Some(NameFault::Unknown) => return Err(unknown()),
            Some(NameFault::Unanswered) => {
                tokio::time::sleep(RESOLVER_TIMEOUT).await;
                return Err(io::Error::other("Temporary failure in name resolution"));
            }
        };

        Ok(addresses
            .into_iter()
            .map(|address| SocketAddr::new(address, port))
            .collect())
    }
}

/// Listens at the addresses [`Elsewhere`] for ever.
pub(crate) async fn listen_elsewhere(network: Arc<SimulatedNetwork>) {
    let listen = |elsewhere: Elsewhere| {
        [9092, 9093, 9094].map(|port| {
            let address = SocketAddr::new(elsewhere.address(), port);
            let name = address.to_string();
            ListenerOptions {
                acceptor: Box::new(network.listen(&name, address).unwrap()),
                name,
            }
        })
    };

    let _hanging = listen(Elsewhere::Hanging);
    let listeners = Vec::from(listen(Elsewhere::Stranger));
    let _stranger = Server::start(
        listeners,
        Arc::new(Stranger),
        ConnectionLimits::default(),
        &Handle::current(),
    );

    std::future::pending::<()>().await;
}

/// A node that does not check whom a connection is for, like a broker of Kafka 4.3 or a controller of an earlier
/// release. It refuses each request, and keeps the connection open.
struct Stranger;

impl Service for Stranger {
    type Turn = ();

    async fn call(&self, _: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let header = RequestHeader::decode(&mut Reader::new(&frame)).unwrap();
        let key = ApiKey::from_code(header.api_key).unwrap();
        let version = header.api_version;
        let role = match key {
            ApiKey::ApiVersions | ApiKey::Consensus | ApiKey::Fetch => ResponderRole::Active {
                metadata_offset: None,
            },
            _ => ResponderRole::Inactive(None),
        };

        let mut writer = Response::writer();
        encode_response_header_of(&mut writer, key, version, header.correlation_id, &role);

        match key {
            ApiKey::ApiVersions => {
                let keys = (0..100).filter(|key| *key != ApiKey::FetchSnapshot.code());
                let api_keys = keys
                    .map(|api_key| ApiVersion {
                        api_key,
                        min_version: 0,
                        max_version: i16::MAX,
                    })
                    .collect();

                ApiVersionsResponse {
                    api_keys,
                    ..Default::default()
                }
                .encode(&mut writer, version);
            }
            ApiKey::Consensus => {
                let error_code = ErrorCode::InvalidVoterKey.code();
                ConsensusResponse {
                    error_code,
                    ..Default::default()
                }
                .encode(&mut writer, version);
            }
            ApiKey::Fetch => {
                let error_code = ErrorCode::UnknownTopicId.code();
                FetchResponse {
                    error_code,
                    ..Default::default()
                }
                .encode(&mut writer, version);
            }
            _ => {}
        }

        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _: i16) -> bool {
        false
    }
}

//! The production network: name resolution and TCP listeners.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use dohle_broker::{Listen, UnusableStores};
use dohle_config::{ConfigSource, Listener, ServerConfig};
use dohle_mirroring::SourceSecurity;
use dohle_network::tcp::{Tcp, TcpAcceptor, TcpOptions};
use dohle_network::{Acceptor, ByteStream, Connect, look_up};
use dohle_seams::{Environment, OffloadExt};
use dohle_tls::TlsAcceptor;
use futures_util::future::BoxFuture;

use crate::machine;
use crate::mirror_security::SecretLoader;
use crate::tls_stores::TlsStores;

/// Opens listeners with the socket options of a node.
#[derive(Debug)]
pub(crate) struct TcpNetwork {
    options: TcpOptions,
    connections_max: Option<usize>,
    environment: Environment,
    stores: Arc<TlsStores>,
    mirror_secrets: Arc<dyn SourceSecurity>,
}

impl TcpNetwork {
    /// `open_files_max` is the maximum number of open files of this process.
    pub(crate) fn new(
        config: &ServerConfig,
        open_files_max: Option<u64>,
        environment: &Environment,
    ) -> Self {
        // Kafka's default buffer sizes would prevent the kernel from adapting the buffers to each connection, and its
        // default backlog of 50 overflows when many clients reconnect at once. Therefore only explicitly configured
        // sizes are used.
        let chosen = |name: &str, value: i32| match config.origin(name) {
            ConfigSource::Default => None,
            _ => u32::try_from(value).ok().filter(|size| *size > 0),
        };
        let options = TcpOptions {
            backlog: chosen(
                "socket.listen.backlog.size",
                config.socket_listen_backlog_size,
            ),
            receive_buffer_bytes: chosen(
                "socket.receive.buffer.bytes",
                config.socket_receive_buffer_bytes,
            ),
            send_buffer_bytes: chosen("socket.send.buffer.bytes", config.socket_send_buffer_bytes),
        };

        let connections_max = open_files_max
            .map(|files| usize::try_from(connections_max(files)).unwrap_or(usize::MAX));
        Self {
            options,
            connections_max,
            environment: environment.clone(),
            stores: TlsStores::new(config, environment),
            mirror_secrets: Arc::new(SecretLoader::new(config, environment)),
        }
    }

    /// Binds all addresses to the same port. Skips addresses that this system does not have, unless there is no other.
    fn bind(&self, addresses: Vec<IpAddr>, port: u16) -> io::Result<Vec<Box<dyn Acceptor>>> {
        let _on_the_runtime_of_the_connections = self.environment.data_runtime.enter();
        let mut acceptors: Vec<Box<dyn Acceptor>> = Vec::new();
        let mut missing = None;
        for address in addresses {
            // Port 0 means any free port, but the same one for all addresses.
            let port = acceptors
                .first()
                .map_or(port, |acceptor| acceptor.local_address().port());
            match TcpAcceptor::reserve(SocketAddr::new(address, port), &self.options) {
                Ok(acceptor) => acceptors.push(Box::new(acceptor)),
                Err(error) if is_missing(&error) => missing = Some(error),
                Err(error) => return Err(error),
            }
        }

        match missing {
            Some(error) if acceptors.is_empty() => Err(error),
            _ => Ok(acceptors),
        }
    }
}

/// Whether the system does not have the address, or does not support its address family.
fn is_missing(error: &io::Error) -> bool {
    let no_family = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    error.kind() == io::ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(no_family)
}

/// Opens connections without the settings of a node.
#[derive(Debug)]
pub(crate) struct TcpConnector;

impl Connect for TcpConnector {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            match host.eq_ignore_ascii_case("localhost") {
                true => Ok(vec![
                    (Ipv4Addr::LOCALHOST, port).into(),
                    (Ipv6Addr::LOCALHOST, port).into(),
                ]),
                false => look_up(host, port).await,
            }
        })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move { Tcp::default().connect(address).await })
    }
}

impl Connect for TcpNetwork {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        TcpConnector.resolve(host, port)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        TcpConnector.connect(address)
    }

    fn encrypt<'a>(
        &'a self,
        listener: &'a str,
        host: &'a str,
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let client = self
                .stores
                .client(listener)
                .await
                .map_err(io::Error::other)?;
            client.connect(host, stream).map_err(io::Error::other)
        })
    }
}

impl Listen for TcpNetwork {
    fn listen<'a>(
        &'a self,
        listener: &'a Listener,
    ) -> BoxFuture<'a, io::Result<Vec<Box<dyn Acceptor>>>> {
        Box::pin(async move {
            let tls = match listener.protocol.has_tls() {
                true => Some(
                    self.stores
                        .server(&listener.name)
                        .await
                        .map_err(io::Error::other)?,
                ),
                false => None,
            };

            let acceptors = match &listener.host {
                Some(host) => self.bind(
                    self.resolve(host, 0)
                        .await?
                        .iter()
                        .map(SocketAddr::ip)
                        .collect(),
                    listener.port,
                ),
                // The unspecified IPv6 address also accepts IPv4 connections.
                None => match self.bind(vec![Ipv6Addr::UNSPECIFIED.into()], listener.port) {
                    Err(error) if is_missing(&error) => {
                        self.bind(vec![Ipv4Addr::UNSPECIFIED.into()], listener.port)
                    }
                    other => other,
                },
            }?;

            let encrypt = |acceptor| match &tls {
                Some(tls) => Box::new(TlsAcceptor::new(acceptor, tls.clone())) as Box<dyn Acceptor>,
                None => acceptor,
            };
            Ok(acceptors.into_iter().map(encrypt).collect())
        })
    }

    fn host_name(&self) -> BoxFuture<'_, Option<String>> {
        let disk = Arc::clone(&self.environment.disk);
        Box::pin(self.environment.offload.run(move || machine::name(&*disk)))
    }

    fn check_stores(&self, config: ServerConfig) -> BoxFuture<'_, Result<(), UnusableStores>> {
        Box::pin(async move {
            self.stores
                .check(config)
                .await
                .map_err(|error| UnusableStores {
                    reason: format!("{error:#}"),
                })
        })
    }

    fn use_stores(&self, config: Arc<ServerConfig>) -> BoxFuture<'_, ()> {
        Box::pin(self.stores.follow(config))
    }

    fn source_security(&self) -> Arc<dyn SourceSecurity> {
        Arc::clone(&self.mirror_secrets)
    }

    fn connections_max(&self) -> Option<usize> {
        self.connections_max
    }
}

/// Returns the maximum number of connections for a maximum number of open files. The rest is reserved for logs and
/// metadata: otherwise clients could use up all files with connections, and appends would fail.
pub(crate) fn connections_max(open_files_max: u64) -> u64 {
    /// What a node needs however few files it may open.
    const RESERVED_MIN: u64 = 128;
    (open_files_max / 4 * 3)
        .min(open_files_max.saturating_sub(RESERVED_MIN))
        .max(open_files_max / 4)
}

#[cfg(test)]
mod tests {
    use dohle_config::AdvertisedAddress;
    use tokio::runtime::Handle;

    use super::*;

    fn listener(host: Option<&str>) -> Listener {
        Listener {
            name: "PLAINTEXT".to_owned(),
            protocol: dohle_config::SecurityProtocol::Plaintext,
            host: host.map(str::to_owned),
            port: 0,
            advertised: AdvertisedAddress::LocalAddress { port: 0 },
        }
    }

    #[test]
    fn connections_leave_files_for_logs() {
        assert_eq!(
            [100, 256, 800, 1 << 20].map(connections_max),
            [25, 128, 600, 3 << 18]
        );
    }

    #[tokio::test]
    async fn all_addresses_of_a_host_use_the_same_port() {
        let config = ServerConfig::zero_config(None).unwrap();
        let network = TcpNetwork::new(
            &config,
            None,
            &Environment::live(Handle::current(), Handle::current()),
        );

        for host in [Some("localhost"), Some("127.0.0.1"), None] {
            let acceptors = network.listen(&listener(host)).await.unwrap();
            let ports: Vec<_> = acceptors
                .iter()
                .map(|acceptor| acceptor.local_address().port())
                .collect();
            assert!(
                !ports.is_empty() && ports.iter().all(|port| *port == ports[0] && *port != 0),
                "{ports:?}"
            );
        }

        network
            .listen(&listener(Some("192.0.2.1")))
            .await
            .expect_err("not an address of this machine");
    }
}

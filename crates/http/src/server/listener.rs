//! The address and the key store of a server, as properties give them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use dohle_tls::{ClientTls, ServerTls, Store, TlsOptions};

/// The property with the path of the key store, without the prefix of its server.
pub const KEY_STORE: &str = "ssl.keystore.location";

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListenerAddress {
    /// The host in lower case, if it was given as a name.
    pub(super) name: Option<String>,
    /// The address that the host and the port stand for.
    pub(super) address: SocketAddr,
}

impl ListenerAddress {
    /// Reads `HOST:PORT`. An empty host means all interfaces. Blocks while it resolves a name.
    ///
    /// # Errors
    /// A message for the operator, which may show `example`.
    pub(super) fn parse(value: &str, example: SocketAddr) -> Result<Self, String> {
        let parts = value.rsplit_once(':');
        let parts =
            parts.and_then(|(host, port)| Some((host.to_ascii_lowercase(), port.parse().ok()?)));
        let is_host =
            |host: &str| !host.contains('/') && (!host.contains(':') || host.starts_with('['));
        let Some((host, port)) = parts.filter(|(host, _)| is_host(host)) else {
            return Err(format!("'{value}' is not HOST:PORT, such as {example}"));
        };

        let unnamed = |ip| {
            Ok(Self {
                name: None,
                address: SocketAddr::new(ip, port),
            })
        };

        let address = match (host.as_str(), ip_address(&host)) {
            (_, Some(ip)) => return unnamed(ip),
            ("", _) => return unnamed(Ipv4Addr::UNSPECIFIED.into()),
            ("localhost", _) => SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port),
            (name, _) => (name, port)
                .to_socket_addrs()
                .map_err(|error| format!("cannot resolve {name}: {error}"))?
                .next()
                .ok_or_else(|| format!("{name} has no address"))?,
        };

        Ok(Self {
            name: Some(host),
            address,
        })
    }
}

/// The IP address that the host of a URL consists of. One of IPv6 is in brackets.
pub(super) fn ip_address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok()
}

/// Reads the key store, and again when it is renewed. `text` looks up [`KEY_STORE`] and its passwords. `None` if there
/// is none. Blocks.
///
/// # Errors
/// What is wrong with [`KEY_STORE`], as a message for the operator.
pub fn server_tls(text: &dyn Fn(&str) -> Option<String>) -> Result<Option<ServerTls>, String> {
    let password = text("ssl.keystore.password");
    let key_password = text("ssl.key.password");

    match text(KEY_STORE) {
        Some(path) => {
            let keys = Some(Store::File {
                path: path.into(),
                password,
            });
            let options = TlsOptions {
                keys,
                key_password,
                ..TlsOptions::default()
            };

            ServerTls::renewing(options)
                .map(Some)
                .map_err(|error| error.to_string())
        }
        None if password.or(key_password).is_some() => {
            Err("it is missing, but a password is set".to_owned())
        }
        None => Ok(None),
    }
}

/// TLS for a client in the same process as the server with these properties. It trusts the certificates that the key
/// store has, and ignores their host names, which rarely include a local address. `None` without a store. Blocks.
///
/// # Errors
/// As for [`server_tls`].
pub fn own_client_tls(text: &dyn Fn(&str) -> Option<String>) -> Result<Option<ClientTls>, String> {
    let Some(mut path) = text(KEY_STORE).map(PathBuf::from) else {
        return Ok(None);
    };

    if path.is_dir() {
        let [_, certificates] = Store::FILES_IN_FOLDER;
        path.push(certificates);
    }

    let trust = Some(Store::File {
        path,
        password: text("ssl.keystore.password"),
    });
    let options = TlsOptions {
        trust,
        checks_host_name: false,
        ..TlsOptions::default()
    };

    ClientTls::renewing(options)
        .map(Some)
        .map_err(|error| error.to_string())
}

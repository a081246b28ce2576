//! The two ends of a TLS connection. Each keeps a configuration that can be replaced while connections are open.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_network::ByteStream;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ResolvesServerCert;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use crate::PrincipalRules;
use crate::certified_keys::CertifiedKeys;
use crate::cipher_suites;
use crate::error::TlsError;
use crate::options::{ClientAuth, NameChanges, TlsOptions};
use crate::path::Purpose;
use crate::stream::TlsStream;
use crate::trust::TrustStore;
use crate::verifiers::{ClientVerifier, ServerVerifier};

/// Accepts TLS connections. Clones share their keys and certificates.
#[derive(Clone)]
pub struct ServerTls {
    served: Arc<ArcSwap<ServerSettings>>,
    rules: Option<Arc<PrincipalRules>>,
}

/// The settings of new connections.
struct ServerSettings {
    config: Arc<ServerConfig>,
    keys: Arc<CertifiedKeys>,
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").finish_non_exhaustive()
    }
}

impl ServerTls {
    /// Reads the stores.
    ///
    /// # Errors
    /// If a store cannot be read, or a setting is not supported.
    pub fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        Ok(Self {
            served: Arc::new(ArcSwap::new(Arc::new(ServerSettings::new(options)?))),
            rules: None,
        })
    }

    /// Names clients by the rules, instead of by the whole name in their certificate.
    #[must_use]
    pub fn with_rules(self, rules: PrincipalRules) -> Self {
        Self {
            rules: Some(Arc::new(rules)),
            ..self
        }
    }

    /// Returns at once; the handshake runs when the stream is polled.
    ///
    /// # Panics
    /// Never: the configuration has served a connection before it was taken.
    #[must_use]
    pub fn accept(&self, stream: Box<dyn ByteStream>) -> Box<dyn ByteStream> {
        let connection = ServerConnection::new(Arc::clone(&self.served.load().config))
            .expect("the configuration was tried");
        Box::new(TlsStream::new(stream, connection.into()).with_rules(self.rules.clone()))
    }

    /// Takes new keys and certificates for new connections; open ones go on. An error changes nothing.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn reload(&self, options: &TlsOptions) -> Result<(), TlsError> {
        self.reload_within(
            options,
            NameChanges {
                distinguished: true,
                alternative: true,
            },
        )
    }

    /// Like [`Self::reload`], but refuses certificates whose names have changed in a way that is not allowed.
    ///
    /// # Errors
    /// As for [`Self::new`], and [`TlsError::NameChange`].
    pub fn reload_within(
        &self,
        options: &TlsOptions,
        allowed: NameChanges,
    ) -> Result<(), TlsError> {
        self.served
            .store(Arc::new(self.successor(options, allowed)?));
        Ok(())
    }

    /// Finds out whether [`Self::reload_within`] would succeed, and changes nothing.
    ///
    /// # Errors
    /// As for [`Self::reload_within`].
    pub fn check_within(&self, options: &TlsOptions, allowed: NameChanges) -> Result<(), TlsError> {
        self.successor(options, allowed).map(drop)
    }

    fn successor(
        &self,
        options: &TlsOptions,
        allowed: NameChanges,
    ) -> Result<ServerSettings, TlsError> {
        let newer = ServerSettings::new(options)?;
        self.served.load().keys.permit(&newer.keys, allowed)?;
        Ok(newer)
    }
}

impl ServerSettings {
    fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        let provider = Arc::new(cipher_suites::provider(&options.cipher_suites)?);
        let versions = cipher_suites::versions(&options.protocols)?;
        let keys = Arc::new(CertifiedKeys::load(options, &provider)?.ok_or(TlsError::NoKeys)?);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)?;
        let builder = match options.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            ClientAuth::Required if options.trust.is_none() => return Err(TlsError::NoTrust),
            client_auth => {
                let trust = TrustStore::load(options.trust.as_ref(), &provider)?;
                builder.with_client_cert_verifier(Arc::new(ClientVerifier { trust, client_auth }))
            }
        };

        let mut config =
            builder.with_cert_resolver(Arc::clone(&keys) as Arc<dyn ResolvesServerCert>);

        // As with Java, the server chooses the cipher suite.
        config.ignore_client_order = true;

        let config = Arc::new(config);
        ServerConnection::new(Arc::clone(&config))?;
        Ok(Self { config, keys })
    }
}

/// Opens TLS connections. Clones share their keys and certificates.
#[derive(Clone)]
pub struct ClientTls(Arc<ArcSwap<ClientConfig>>);

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

impl ClientTls {
    /// Reads the stores.
    ///
    /// # Errors
    /// If a store cannot be read, or a setting is not supported.
    pub fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(ArcSwap::new(client_config(options)?))))
    }

    /// Returns at once; the handshake runs when the stream is polled. `host` is the name or the address that the stream
    /// was connected to, IPv6 addresses with or without brackets.
    ///
    /// # Errors
    /// If `host` cannot be the name of a host.
    pub fn connect(
        &self,
        host: &str,
        stream: Box<dyn ByteStream>,
    ) -> Result<Box<dyn ByteStream>, TlsError> {
        let connection = ClientConnection::new(self.0.load_full(), server_name(host)?)?;
        Ok(Box::new(TlsStream::new(stream, connection.into())))
    }

    /// Takes new keys and certificates for new connections; open ones go on. An error changes nothing.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn reload(&self, options: &TlsOptions) -> Result<(), TlsError> {
        self.0.store(client_config(options)?);
        Ok(())
    }
}

/// Finds out whether a client and a server accept each other, apart from the server's host name. Reads the stores, and
/// uses no network.
///
/// # Errors
/// If a store cannot be read, or [`TlsError::Handshake`].
pub fn try_handshake(client: &TlsOptions, server: &TlsOptions) -> Result<(), TlsError> {
    let client = client_config(&TlsOptions {
        checks_host_name: false,
        ..client.clone()
    })?;
    let mut sender = Connection::from(ClientConnection::new(client, Ipv4Addr::LOCALHOST.into())?);

    let mut receiver =
        Connection::from(ServerConnection::new(ServerSettings::new(server)?.config)?);
    let failed = |error: std::io::Error| {
        TlsError::Handshake(rustls::Error::Other(rustls::OtherError(Arc::new(error))))
    };
    while sender.wants_write() {
        let mut flight = Vec::new();
        while sender.wants_write() {
            sender.write_tls(&mut flight).map_err(failed)?;
        }

        let mut rest = &flight[..];
        while !rest.is_empty() {
            receiver.read_tls(&mut rest).map_err(failed)?;
            receiver
                .process_new_packets()
                .map_err(TlsError::Handshake)?;
        }

        std::mem::swap(&mut sender, &mut receiver);
    }

    Ok(())
}

/// Finds out whether a client would accept the certificate of a server under each of its names, at a time since 1970.
/// Reads the server's key store and the client's trust store, and uses no network.
///
/// # Errors
/// If a store cannot be read, or [`TlsError::Handshake`].
pub fn check_server_certificate(
    client: &TlsOptions,
    server: &TlsOptions,
    hosts: &[String],
    time: Duration,
) -> Result<(), TlsError> {
    let provider = cipher_suites::provider(&[])?;
    let now = UnixTime::since_unix_epoch(time);
    let servers = servers(client, &provider)?;
    let chain = chain(server, &provider, Purpose::Server, now)?;
    for host in hosts {
        let verified =
            servers.verify_server_cert(&chain[0], &chain[1..], &server_name(host)?, &[], now);
        verified.map_err(TlsError::Handshake)?;
    }

    Ok(())
}

/// Finds out whether a server would accept the certificate of a client, at a time since 1970. Reads the client's key
/// store and the server's trust store, and uses no network.
///
/// # Errors
/// If a store cannot be read, or [`TlsError::Handshake`].
pub fn check_client_certificate(
    client: &TlsOptions,
    server: &TlsOptions,
    time: Duration,
) -> Result<(), TlsError> {
    let provider = cipher_suites::provider(&[])?;
    let now = UnixTime::since_unix_epoch(time);
    let trust = TrustStore::load(server.trust.as_ref(), &provider)?;
    let chain = chain(client, &provider, Purpose::Client, now)?;

    trust
        .check(&chain[0], &chain[1..], now, Purpose::Client, None)
        .map_err(TlsError::Handshake)
}

/// The certificates that one end would send, at least one.
fn chain(
    options: &TlsOptions,
    provider: &CryptoProvider,
    purpose: Purpose,
    now: UnixTime,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let keys = CertifiedKeys::load(options, provider)?.ok_or(TlsError::NoKeys)?;
    let schemes = provider
        .signature_verification_algorithms
        .supported_schemes();

    Ok(keys
        .choose(&schemes, purpose, now, |_| true)
        .ok_or(TlsError::NoKeys)?
        .cert
        .clone())
}

fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    ServerName::try_from(bare.to_owned()).map_err(|_| TlsError::Host(host.to_owned()))
}

fn servers(options: &TlsOptions, provider: &CryptoProvider) -> Result<ServerVerifier, TlsError> {
    let trust = match &options.trust {
        Some(store) => TrustStore::load(Some(store), provider)?,
        None => TrustStore::of_system(provider)?,
    };

    Ok(ServerVerifier {
        trust,
        checks_host_name: options.checks_host_name,
    })
}

fn client_config(options: &TlsOptions) -> Result<Arc<ClientConfig>, TlsError> {
    let provider: Arc<CryptoProvider> = Arc::new(cipher_suites::provider(&options.cipher_suites)?);
    let versions = cipher_suites::versions(&options.protocols)?;
    let servers = servers(options, &provider)?;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers));
    let config = match CertifiedKeys::load(options, &provider)? {
        Some(keys) => builder.with_client_cert_resolver(Arc::new(keys)),
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config))
}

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
use crate::renewal::{End, Renewal, StoreVersion, TlsSettings};
use crate::stream::TlsStream;
use crate::trust::TrustStore;
use crate::validity::{self, StoreValidity};
use crate::verifiers::{ClientVerifier, ServerVerifier};

/// Accepts TLS connections. Clones share their keys and certificates.
#[derive(Clone)]
pub struct ServerTls {
    served: Arc<ArcSwap<ServerSettings>>,
    rules: Option<Arc<PrincipalRules>>,
    renewal: Option<Arc<Renewal>>,
}

/// The settings of new connections.
struct ServerSettings {
    config: Arc<ServerConfig>,
    keys: Arc<CertifiedKeys>,
    validities: Vec<StoreValidity>,
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").finish_non_exhaustive()
    }
}

impl ServerTls {
    /// Reads the stores, and again within seconds whenever they or the settings change.
    ///
    /// # Errors
    /// As for [`Self::new`], and if the settings cannot be read.
    pub fn renewing(settings: impl TlsSettings) -> Result<Self, TlsError> {
        let version = StoreVersion::of(&settings)?;
        let tls = Self::new(version.options())?;

        let renewal = Some(Renewal::start(End::Server(tls.clone()), settings, version));
        Ok(Self { renewal, ..tls })
    }

    /// Reads the stores once.
    ///
    /// # Errors
    /// If a store cannot be read, or a setting is not supported.
    pub fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        Ok(Self {
            served: Arc::new(ArcSwap::new(Arc::new(ServerSettings::new(options)?))),
            rules: None,
            renewal: None,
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
        self.reload_within(options, NameChanges::ANY)
    }

    /// Takes changed stores at once, if it is [renewing](Self::renewing). Logs those that cannot be used. Blocks.
    pub fn renew(&self) {
        self.renewal.iter().for_each(|renewal| renewal.renew());
    }

    /// The stores in use, if it is [renewing](Self::renewing). Blocks while they are read.
    #[must_use]
    pub fn version(&self) -> Option<StoreVersion> {
        self.renewal.as_ref().map(|renewal| renewal.in_use())
    }

    pub(crate) fn validities(&self) -> Vec<StoreValidity> {
        self.served.load().validities.clone()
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
        let trust = match options.client_auth {
            ClientAuth::None => None,
            ClientAuth::Required if options.trust.is_none() => return Err(TlsError::NoTrust),
            _ => Some(TrustStore::load(options.trust.as_ref(), &provider)?),
        };

        let trusted = trust.iter().flat_map(TrustStore::contents);
        let validities = validity::of_stores(options, &keys.chains(), &Vec::from_iter(trusted));

        let client_auth = options.client_auth;
        let builder = match trust {
            None => builder.with_no_client_auth(),
            Some(trust) => {
                builder.with_client_cert_verifier(Arc::new(ClientVerifier { trust, client_auth }))
            }
        };

        let mut config =
            builder.with_cert_resolver(Arc::clone(&keys) as Arc<dyn ResolvesServerCert>);

        // As with Java, the server chooses the cipher suite.
        config.ignore_client_order = true;

        let config = Arc::new(config);
        ServerConnection::new(Arc::clone(&config))?;
        Ok(Self {
            config,
            keys,
            validities,
        })
    }
}

/// Opens TLS connections. Clones share their keys and certificates.
#[derive(Clone)]
pub struct ClientTls {
    used: Arc<ArcSwap<ClientSettings>>,
    renewal: Option<Arc<Renewal>>,
}

/// The settings of new connections.
struct ClientSettings {
    config: Arc<ClientConfig>,
    keys: Option<Arc<CertifiedKeys>>,
    validities: Vec<StoreValidity>,
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

impl ClientTls {
    /// Reads the stores, and again within seconds whenever they or the settings change.
    ///
    /// # Errors
    /// As for [`Self::new`], and if the settings cannot be read.
    pub fn renewing(settings: impl TlsSettings) -> Result<Self, TlsError> {
        let version = StoreVersion::of(&settings)?;
        let tls = Self::new(version.options())?;

        let renewal = Some(Renewal::start(End::Client(tls.clone()), settings, version));
        Ok(Self { renewal, ..tls })
    }

    /// Reads the stores once.
    ///
    /// # Errors
    /// If a store cannot be read, or a setting is not supported.
    pub fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        Ok(Self {
            used: Arc::new(ArcSwap::from_pointee(ClientSettings::new(options)?)),
            renewal: None,
        })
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
        let config = Arc::clone(&self.used.load().config);
        let connection = ClientConnection::new(config, server_name(host)?)?;
        Ok(Box::new(TlsStream::new(stream, connection.into())))
    }

    /// Takes new keys and certificates for new connections; open ones go on. An error changes nothing.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn reload(&self, options: &TlsOptions) -> Result<(), TlsError> {
        self.reload_within(options, NameChanges::ANY)
    }

    pub(crate) fn reload_within(
        &self,
        options: &TlsOptions,
        allowed: NameChanges,
    ) -> Result<(), TlsError> {
        let newer = ClientSettings::new(options)?;
        if let (Some(keys), Some(newer_keys)) = (&self.used.load().keys, &newer.keys) {
            keys.permit(newer_keys, allowed)?;
        }

        self.used.store(Arc::new(newer));
        Ok(())
    }

    /// Takes changed stores at once, if it is [renewing](Self::renewing). Logs those that cannot be used. Blocks.
    pub fn renew(&self) {
        self.renewal.iter().for_each(|renewal| renewal.renew());
    }

    /// The stores in use, if it is [renewing](Self::renewing). Blocks while they are read.
    #[must_use]
    pub fn version(&self) -> Option<StoreVersion> {
        self.renewal.as_ref().map(|renewal| renewal.in_use())
    }

    pub(crate) fn validities(&self) -> Vec<StoreValidity> {
        self.used.load().validities.clone()
    }
}

/// Finds out whether a client and a server accept each other, apart from the server's host name. Reads the stores, and
/// uses no network.
///
/// # Errors
/// If a store cannot be read, or [`TlsError::Handshake`].
pub fn try_handshake(client: &TlsOptions, server: &TlsOptions) -> Result<(), TlsError> {
    let client = ClientSettings::new(&TlsOptions {
        checks_host_name: false,
        ..client.clone()
    })?
    .config;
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

impl ClientSettings {
    fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        let provider = Arc::new(cipher_suites::provider(&options.cipher_suites)?);
        let versions = cipher_suites::versions(&options.protocols)?;
        let servers = Arc::new(servers(options, &provider)?);
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&servers) as _);
        let keys = CertifiedKeys::load(options, &provider)?.map(Arc::new);

        let chains = keys
            .as_deref()
            .map(CertifiedKeys::chains)
            .unwrap_or_default();
        // The system looks after its own roots.
        let trusted = options.trust.iter().flat_map(|_| servers.trust.contents());
        let validities = validity::of_stores(options, &chains, &Vec::from_iter(trusted));

        let config = match keys.clone() {
            Some(keys) => builder.with_client_cert_resolver(keys),
            None => builder.with_no_client_auth(),
        };

        drop(chains);

        Ok(Self {
            config: Arc::new(config),
            keys,
            validities,
        })
    }
}

//! The key of a measured server, and the settings of TLS for the floor server and the load generator.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};

use crate::socket::Target;

/// A second listener of a server, with TLS.
#[derive(Debug)]
pub(crate) struct TlsListener {
    /// A PEM file with the private key and its certificate.
    pub(crate) key_store: PathBuf,
    /// A PEM file with the certificate alone.
    pub(crate) trust_store: PathBuf,
    /// The way to connect. It offers one cipher suite and one curve, and resumes no session, so that all servers do
    /// the same work.
    pub(crate) target: Target,
}

impl TlsListener {
    /// Makes a key on the curve P-256 for `address`, and writes it to `folder`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn new(folder: &Path, address: SocketAddr) -> Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = CertificateParams::new([address.ip().to_string()])?.self_signed(&key)?;
        let key_store = folder.join("server.pem");
        std::fs::write(&key_store, key.serialize_pem() + &certificate.pem())?;

        let trust_store = folder.join("trusted.pem");
        std::fs::write(&trust_store, certificate.pem())?;

        let mut trusted = RootCertStore::empty();
        trusted.add(certificate.der().clone())?;

        let mut provider = CryptoProvider {
            kx_groups: vec![ring::kx_group::X25519],
            ..cryptography()
        };
        provider
            .cipher_suites
            .retain(|suite| suite.suite() == CipherSuite::TLS13_AES_256_GCM_SHA384);

        let mut client = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(trusted)
            .with_no_client_auth();
        client.resumption = Resumption::disabled();

        Ok(Self {
            key_store,
            trust_store,
            target: Target {
                address,
                tls: Some(Arc::new(client)),
            },
        })
    }
}

/// The settings of a server with this key store.
///
/// # Errors
/// If the file lacks a key or its certificate.
pub(crate) fn server_config(key_store: &Path) -> Result<Arc<ServerConfig>> {
    let certificate = CertificateDer::from_pem_file(key_store)?;
    let key = PrivateKeyDer::from_pem_file(key_store)?;
    let builder = ServerConfig::builder_with_provider(Arc::new(cryptography()))
        .with_safe_default_protocol_versions()?;

    Ok(Arc::new(
        builder
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)?,
    ))
}

#[expect(
    deprecated,
    reason = "the floor must have the same cryptography as the broker"
)]
fn cryptography() -> CryptoProvider {
    ring::default_provider()
}

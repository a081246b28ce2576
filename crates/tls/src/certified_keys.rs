//! Private keys with the certificates to send for them.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

use crate::error::TlsError;
use crate::options::{NameChanges, TlsOptions};
use crate::stores::{self, KeyEntry};
use crate::{der, distinguished_name, host_name, trust};

/// The keys of one store. The peer gets the first whose kind it supports, as with Java.
#[derive(Debug)]
pub(crate) struct CertifiedKeys(Vec<Arc<CertifiedKey>>);

impl CertifiedKeys {
    /// Reads the key store. `None` if there is none.
    pub(crate) fn load(options: &TlsOptions, provider: &CryptoProvider) -> Result<Option<Self>, TlsError> {
        let Some(store) = &options.keys else { return Ok(None) };
        let keys = stores::keys(store, options.key_password.as_deref())?.into_iter();
        let certified = keys.map(|entry| certify(entry, provider).map(Arc::new)).collect::<Result<_, _>>();
        certified.map(|keys| Some(Self(keys))).map_err(|reason| stores::bad(store, reason))
    }

    /// The own certificate of each key.
    fn own(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        let certificates = self.0.iter().filter_map(|key| key.cert.first());
        certificates.filter_map(|certificate| trust::parse(certificate).ok())
    }

    /// Whether newer keys have the names of these, apart from changes that are allowed.
    pub(crate) fn permit(&self, newer: &Self, allowed: NameChanges) -> Result<(), TlsError> {
        if allowed.distinguished && allowed.alternative {
            return Ok(());
        }
        if self.0.len() != newer.0.len() {
            return Err(TlsError::NameChange(format!("{} keys instead of {}", newer.0.len(), self.0.len())));
        }
        for (old, new) in self.own().zip(newer.own()) {
            let [old_name, new_name] = [&old, &new].map(|certificate| distinguished_name::text(certificate.subject()));
            if !allowed.distinguished && !old_name.eq_ignore_ascii_case(&new_name) {
                return Err(TlsError::NameChange(format!("{new_name} instead of {old_name}")));
            }
            let names = host_name::alternatives(&new);
            let missing = host_name::alternatives(&old).iter().find(|name| !names.contains(name));
            if let Some(missing) = missing.filter(|_| !allowed.alternative) {
                return Err(TlsError::NameChange(format!("{missing} is missing")));
            }
        }
        Ok(())
    }

    fn choose(&self, schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.iter().find(|key| key.key.choose_scheme(schemes).is_some()).cloned()
    }
}

impl ResolvesServerCert for CertifiedKeys {
    fn resolve(&self, client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(client_hello.signature_schemes())
    }
}

impl ResolvesClientCert for CertifiedKeys {
    fn resolve(&self, _root_hint_subjects: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(schemes)
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

/// Finds the certificate of the key among those in the store, and those of its issuers. Their order in the store does not matter.
fn certify(entry: KeyEntry, provider: &CryptoProvider) -> Result<CertifiedKey, String> {
    let mut parsed = Vec::new();
    for certificate in &entry.certificates {
        let content = trust::parse(certificate).map_err(|_| "a certificate is malformed")?;
        parsed.push((certificate, content));
    }
    // The library does not say why it refuses a key.
    let key = load(&entry.key, parsed.iter().map(|(_, content)| content), provider).map_err(|_| {
        let found = parsed.first().and_then(|(_, content)| kind_of_key(content));
        let found = found.map(|kind| format!(" The certificate has {kind}.")).unwrap_or_default();
        format!(
            "the private key is damaged, or of a kind that is not supported.{found} Supported are RSA with 2048 to 4096 bits, EC on \
             the curves P-256 and P-384, and Ed25519"
        )
    })?;
    let own_key = key.public_key().ok_or("the private key is of an unknown kind")?;
    let own = parsed.iter().find(|(_, content)| content.public_key().raw == own_key.as_ref());
    let mut last = own.ok_or("no certificate belongs to the private key")?;
    let mut chain: Vec<CertificateDer<'static>> = vec![last.0.clone()];
    while let Some(issuer) = parsed.iter().find(|(certificate, content)| {
        content.subject().as_raw() == last.1.issuer().as_raw() && !chain.contains(certificate)
    }) {
        chain.push(issuer.0.clone());
        last = issuer;
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Describes the public key in a certificate.
fn kind_of_key(certificate: &X509Certificate<'_>) -> Option<String> {
    Some(match certificate.public_key().parsed().ok()? {
        PublicKey::RSA(key) => format!("an RSA key with {} bits", key.key_size()),
        // The two coordinates of P-521 are rounded up to whole bytes.
        PublicKey::EC(point) => format!("an EC key with {} bits", point.key_size().min(521)),
        PublicKey::DSA(_) => "a DSA key, the default of keytool before Java 14".to_owned(),
        _ => return None,
    })
}

/// Loads a private key. Java leaves out the public half of keys for elliptic curves, which the library requires. So it is taken from the
/// certificate.
fn load<'a>(
    key: &PrivateKeyDer<'static>,
    mut certificates: impl Iterator<Item = &'a X509Certificate<'a>>,
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, rustls::Error> {
    let load = |key| provider.key_provider.load_private_key(key);
    load(key.clone_key()).or_else(|error| {
        let PrivateKeyDer::Pkcs8(key) = key else { return Err(error) };
        // A foreign public half is refused.
        let found = certificates.find_map(|certificate| {
            let public = &certificate.public_key().subject_public_key.data;
            load(PrivatePkcs8KeyDer::from(with_public_half(key.secret_pkcs8_der(), public)?).into()).ok()
        });
        found.ok_or(error)
    })
}

/// Adds the public half, an uncompressed point, to a private key for an elliptic curve.
fn with_public_half(key: &[u8], public: &[u8]) -> Option<Vec<u8>> {
    /// The tag of the public half.
    const PUBLIC: u8 = 0xA1;
    let (content, _) = der::split(key, der::SEQUENCE)?;
    let (version, content) = der::split(content, der::INTEGER)?;
    let (algorithm, content) = der::split(content, der::SEQUENCE)?;
    let (private, _) = der::split(content, der::OCTET_STRING)?;
    let (private, _) = der::split(private, der::SEQUENCE)?;
    let (private_version, private) = der::split(private, der::INTEGER)?;
    let (number, _) = der::split(private, der::OCTET_STRING)?;
    let public = der::element(der::BIT_STRING, &[&[0], public]);
    let private = der::element(
        der::SEQUENCE,
        &[
            &der::element(der::INTEGER, &[private_version]),
            &der::element(der::OCTET_STRING, &[number]),
            &der::element(PUBLIC, &[&public]),
        ],
    );
    Some(der::element(
        der::SEQUENCE,
        &[
            &der::element(der::INTEGER, &[version]),
            &der::element(der::SEQUENCE, &[algorithm]),
            &der::element(der::OCTET_STRING, &[&private]),
        ],
    ))
}

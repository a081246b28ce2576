//! Private keys with the certificates to send for them.

use std::sync::Arc;

use der::asn1::OctetStringRef;
use der::{Decode, Encode};
use pkcs8::PrivateKeyInfoRef;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use sec1::EcPrivateKey;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Name;

use crate::distinguished_name::CanonicalName;
use crate::error::{NameChangeError, TlsError};
use crate::options::{NameChanges, TlsOptions};
use crate::path::{Purpose, check_end_entity_usage, is_valid_at};
use crate::signatures::{self, SignatureError};
use crate::store_error::StoreError;
use crate::stores::{self, KeyEntry};
use crate::{distinguished_name, host_name, trust};

/// The keys of one store. Each peer gets the one that it is most likely to accept, as with Java's key manager `PKIX`.
#[derive(Debug)]
pub(crate) struct CertifiedKeys(Vec<Arc<CertifiedKey>>);

impl CertifiedKeys {
    /// Reads the key store. `None` if there is none.
    pub(crate) fn load(
        options: &TlsOptions,
        provider: &CryptoProvider,
    ) -> Result<Option<Self>, TlsError> {
        let Some(store) = &options.keys else {
            return Ok(None);
        };

        let keys = stores::keys(store, options.key_password.as_deref())?.into_iter();
        let certified = keys
            .map(|entry| certify(entry, provider).map(Arc::new))
            .collect::<Result<_, _>>();

        certified
            .map(|keys| Some(Self(keys)))
            .map_err(|reason| stores::bad(store, reason))
    }

    /// The own certificate of each key.
    pub(crate) fn own(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        let certificates = self.0.iter().filter_map(|key| key.cert.first());
        certificates.filter_map(|certificate| trust::parse(certificate).ok())
    }

    /// The certificates of each key, beginning with its own.
    pub(crate) fn chains(&self) -> Vec<Vec<X509Certificate<'_>>> {
        self.0.iter().map(|key| chain_of(key)).collect()
    }

    /// Whether newer keys have the names of these, apart from changes that are allowed.
    pub(crate) fn permit(&self, newer: &Self, allowed: NameChanges) -> Result<(), TlsError> {
        if allowed.distinguished && allowed.alternative {
            return Ok(());
        }

        if self.0.len() != newer.0.len() {
            return Err(TlsError::NameChange(NameChangeError::KeyCount {
                old: self.0.len(),
                new: newer.0.len(),
            }));
        }

        for (old, new) in self.own().zip(newer.own()) {
            let [old_name, new_name] =
                [&old, &new].map(|certificate| distinguished_name::text(certificate.subject()));
            if !allowed.distinguished && !old_name.eq_ignore_ascii_case(&new_name) {
                return Err(TlsError::NameChange(NameChangeError::Subject {
                    old: old_name,
                    new: new_name,
                }));
            }

            let names = host_name::alternatives(&new);
            let missing = host_name::alternatives(&old)
                .iter()
                .find(|name| !names.contains(name));
            if !allowed.alternative
                && let Some(missing) = missing
            {
                return Err(TlsError::NameChange(
                    NameChangeError::MissingAlternativeName(missing.to_string()),
                ));
            }
        }

        Ok(())
    }

    /// Chooses among the keys of a kind that the peer supports. What counts most is that the certificate permits the
    /// purpose, then that it is valid, then that the peer has asked for such a chain, and last the order of the
    /// store.
    pub(crate) fn choose(
        &self,
        schemes: &[SignatureScheme],
        purpose: Purpose,
        now: UnixTime,
        is_asked_for: impl Fn(&[X509Certificate<'_>]) -> bool,
    ) -> Option<Arc<CertifiedKey>> {
        let mut supported = self
            .0
            .iter()
            .filter(|key| key.key.choose_scheme(schemes).is_some());

        if self.0.len() == 1 {
            return supported.next().cloned();
        }

        let flaws = |key: &&Arc<CertifiedKey>| {
            let chain = chain_of(key);
            let permits_purpose = chain
                .first()
                .is_some_and(|own| check_end_entity_usage(own, purpose).is_ok());
            let is_valid = chain.first().is_some_and(|own| is_valid_at(own, now));
            (!permits_purpose, !is_valid, !is_asked_for(&chain))
        };

        supported.min_by_key(flaws).cloned()
    }
}

impl ResolvesServerCert for CertifiedKeys {
    fn resolve(&self, client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(
            client_hello.signature_schemes(),
            Purpose::Server,
            UnixTime::now(),
            |chain| {
                let host = client_hello
                    .server_name()
                    .and_then(|host| ServerName::try_from(host).ok());
                chain
                    .first()
                    .zip(host)
                    .is_some_and(|(own, host)| host_name::check(own, &host).is_ok())
            },
        )
    }
}

impl ResolvesClientCert for CertifiedKeys {
    fn resolve(
        &self,
        root_hint_subjects: &[&[u8]],
        schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        self.choose(schemes, Purpose::Client, UnixTime::now(), |chain| {
            let names = chain
                .iter()
                .flat_map(|certificate| [certificate.subject(), certificate.issuer()]);
            let names: Vec<_> = names.map(CanonicalName::of).collect();
            let mut trusted = root_hint_subjects
                .iter()
                .filter_map(|subject| X509Name::from_der(subject).ok());
            trusted.any(|(_, subject)| names.contains(&CanonicalName::of(&subject)))
        })
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

fn chain_of(key: &CertifiedKey) -> Vec<X509Certificate<'_>> {
    let certificates = key.cert.iter();
    certificates
        .filter_map(|certificate| trust::parse(certificate).ok())
        .collect()
}

/// Finds the certificate of the key among those in the store, and those of its issuers. Their order in the store does
/// not matter.
fn certify(entry: KeyEntry, provider: &CryptoProvider) -> Result<CertifiedKey, StoreError> {
    let mut parsed = Vec::new();
    for certificate in &entry.certificates {
        let content = trust::parse(certificate).map_err(|_| StoreError::MalformedCertificate)?;
        parsed.push((certificate, content));
    }

    // The library does not say why it refuses a key.
    let key = load(
        &entry.key,
        parsed.iter().map(|(_, content)| content),
        provider,
    )
    .map_err(|_| {
        StoreError::UnsupportedKey(
            parsed
                .first()
                .map(|(_, content)| signatures::describe_key(content.public_key())),
        )
    })?;

    let own_key = key.public_key().ok_or(StoreError::UnknownKey)?;
    let own = parsed
        .iter()
        .find(|(_, content)| content.public_key().raw == own_key.as_ref());

    let mut last = own.ok_or(StoreError::KeyWithoutCertificate)?;
    let mut chain: Vec<CertificateDer<'static>> = vec![last.0.clone()];
    let now = UnixTime::now();
    loop {
        let name = CanonicalName::of(last.1.issuer());
        let is_root = name == CanonicalName::of(last.1.subject());
        let named = parsed.iter().filter(|(it, content)| {
            !chain.contains(it) && CanonicalName::of(content.subject()) == name
        });

        // A renewed CA has the name of its predecessor. Only the signature distinguishes them, or the dates if the key
        // has stayed.
        let issuers = named.filter_map(|issuer| {
            let verified = signatures::verify(
                &last.1,
                &issuer.1,
                &provider.signature_verification_algorithms,
            );
            let flaws = (verified.is_err(), !is_valid_at(&issuer.1, now));

            // A root needs no issuer, but another CA may vouch for it, too.
            let is_useless =
                verified == Err(SignatureError::Invalid) || is_root && flaws != (false, false);
            (!is_useless).then_some((flaws, issuer))
        });

        let Some((_, issuer)) = issuers.min_by_key(|(flaws, _)| *flaws) else {
            break;
        };

        chain.push(issuer.0.clone());
        last = issuer;
    }

    Ok(CertifiedKey::new(chain, key))
}

/// Loads a private key. Java leaves out the public half of keys for elliptic curves, which the library requires. So it
/// is taken from the certificate.
fn load<'a>(
    key: &PrivateKeyDer<'static>,
    mut certificates: impl Iterator<Item = &'a X509Certificate<'a>>,
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, rustls::Error> {
    let load = |key| provider.key_provider.load_private_key(key);
    load(key.clone_key()).or_else(|error| {
        let PrivateKeyDer::Pkcs8(key) = key else {
            return Err(error);
        };

        // A foreign public half is refused.
        let found = certificates.find_map(|certificate| {
            let public = &certificate.public_key().subject_public_key.data;
            load(PrivatePkcs8KeyDer::from(with_public_half(key.secret_pkcs8_der(), public)?).into())
                .ok()
        });
        found.ok_or(error)
    })
}

/// Adds the public half, an uncompressed point, to a private key for an elliptic curve.
fn with_public_half(key: &[u8], public: &[u8]) -> Option<Vec<u8>> {
    let key = PrivateKeyInfoRef::from_der(key).ok()?;
    let private_key = EcPrivateKey::from_der(key.private_key.as_bytes())
        .ok()?
        .private_key;
    let complete = EcPrivateKey {
        private_key,
        parameters: None,
        public_key: Some(public),
    }
    .to_der()
    .ok()?;

    PrivateKeyInfoRef::new(key.algorithm, OctetStringRef::new(&complete).ok()?)
        .to_der()
        .ok()
}

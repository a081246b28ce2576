//! Which certificates of peers are accepted.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerMisbehaved,
};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use crate::error::TlsError;
use crate::options::Store;
use crate::path::{PathError, PathValidator, Purpose, TrustAnchor, Violation, check_encoding};
use crate::store_error::StoreError;
use crate::{signatures, stores};

/// The certificates of a trust store.
#[derive(Debug)]
pub(crate) struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    /// The certificates that may sign others.
    anchors: Vec<TrustAnchor>,
    /// The subjects of all certificates. Some clients choose their certificate by them.
    pub(crate) subjects: Vec<DistinguishedName>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl TrustStore {
    /// Reads the trust store. Without one, nothing is trusted.
    pub(crate) fn load(store: Option<&Store>, provider: &CryptoProvider) -> Result<Self, TlsError> {
        let Some(store) = store else {
            return Ok(Self::new(Vec::new(), provider));
        };

        let certificates = stores::trusted(store)?;
        if certificates
            .iter()
            .any(|certificate| parse(certificate).is_err())
        {
            return Err(stores::bad(store, StoreError::MalformedCertificate));
        }

        Ok(Self::new(certificates, provider))
    }

    /// Trusts what the system trusts, which may be nothing.
    pub(crate) fn of_system(provider: &CryptoProvider) -> Result<Self, TlsError> {
        Ok(Self::new(stores::system_roots()?, provider))
    }

    fn new(certificates: Vec<CertificateDer<'static>>, provider: &CryptoProvider) -> Self {
        let contents = certificates
            .iter()
            .filter_map(|certificate| parse(certificate).ok());
        Self {
            subjects: contents
                .map(|content| DistinguishedName::from(content.subject().as_raw().to_vec()))
                .collect(),
            anchors: certificates.iter().filter_map(TrustAnchor::new).collect(),
            certificates,
            algorithms: provider.signature_verification_algorithms,
        }
    }

    /// The trusted certificates.
    pub(crate) fn contents(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        let certificates = self.certificates.iter();
        certificates.filter_map(|certificate| parse(certificate).ok())
    }

    /// Decides about the certificate of a peer. `host` is the name with which the caller goes on to compare it, if any.
    pub(crate) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: Purpose,
        host: Option<&ServerName<'_>>,
    ) -> Result<(), Error> {
        let content = parse(certificate)?;
        if signatures::has_unsupported_size(content.public_key()) {
            let violation =
                Violation::UnsupportedKey(signatures::describe_key(content.public_key()));
            return Err(refused(PathError::violated_by(&content)(violation), now));
        }

        // A certificate in the store needs this, too, because its subject becomes the principal.
        check_encoding(&content)
            .map_err(|violation| refused(PathError::violated_by(&content)(violation), now))?;

        if self
            .certificates
            .iter()
            .any(|trusted| trusted == certificate)
        {
            return Ok(());
        }

        let expects_dns_name = matches!(host, Some(ServerName::DnsName(_)));
        let validator = PathValidator {
            anchors: &self.anchors,
            algorithms: &self.algorithms,
            purpose,
            expects_dns_name,
            now,
        };

        validator
            .validate(content, intermediates)
            .map_err(|error| refused(error, now))
    }

    /// Checks the proof that the peer owns the certificate's key. Works for certificates of any version.
    pub(crate) fn check_proof(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        proof: &DigitallySignedStruct,
        is_tls13: bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(certificate)?;
        let public_key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);

        if is_tls13 {
            return verify_tls13_signature_with_raw_key(
                message,
                &public_key,
                proof,
                &self.algorithms,
            );
        }

        let algorithms = self
            .algorithms
            .mapping
            .iter()
            .find(|(scheme, _)| *scheme == proof.scheme);
        let (_, algorithms) =
            algorithms.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;

        let entity =
            RawPublicKeyEntity::try_from(&public_key).map_err(|_| CertificateError::BadEncoding)?;
        let is_proven = algorithms.iter().any(|algorithm| {
            entity
                .verify_signature(*algorithm, message, proof.signature())
                .is_ok()
        });

        if is_proven {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }
}

pub(crate) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    X509Certificate::from_der(certificate)
        .map(|(_, content)| content)
        .map_err(|_| CertificateError::BadEncoding.into())
}

/// Uses the library's own errors where it has one, because they choose the alert for the peer.
fn refused(error: PathError, now: UnixTime) -> Error {
    Error::from(match error {
        PathError::UnknownIssuer => CertificateError::UnknownIssuer,
        PathError::Expired(not_after) => CertificateError::ExpiredContext {
            time: now,
            not_after,
        },
        PathError::NotValidYet(not_before) => CertificateError::NotValidYetContext {
            time: now,
            not_before,
        },
        error => CertificateError::Other(OtherError(Arc::new(error))),
    })
}

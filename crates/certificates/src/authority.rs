//! The authority that signs all certificates.

use std::path::Path;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

use crate::certificate::{Certificate, day};
use crate::error::CertificatesError;
use crate::files::{Batch, Readers, create_folder, read};
use crate::members::{Kind, Member};

const AUTHORITY_DAYS: u32 = 3650;
/// Certificates are valid from this time before they are made, because the clocks of nodes and clients differ.
const HEAD_START_S: i64 = 3600;
const DAY_S: i64 = 86_400;

/// The authority of a cluster.
pub(crate) struct Authority {
    /// The certificates that nodes and clients trust, as in the file. The first one is the authority's own.
    pub(crate) pem: Vec<u8>,
    pub(crate) certificates: Vec<Certificate>,
    issuer: Issuer<'static, KeyPair>,
}

/// A key with its certificate.
pub(crate) struct Credentials {
    pub(crate) key: KeyPair,
    pub(crate) pem: Vec<u8>,
    pub(crate) certificate: Certificate,
}

impl Authority {
    /// Reads the authority from its folder, or makes one there. Also returns whether it is new.
    pub(crate) fn open(folder: &Path, now_s: i64) -> Result<(Self, bool), CertificatesError> {
        let (key_path, path) = (folder.join("ca.key"), folder.join("ca.pem"));
        let (key, pem) = (read(&key_path)?, read(&path)?);
        let stored = match (key, pem) {
            (Some(key), Some(pem)) => (parse_key(&key_path, &key)?, pem),
            (None, Some(_)) => {
                let reason = "the CA's key is missing. Restore it from a backup, or make a new CA in another folder";
                return Err(CertificatesError::unusable(&key_path, reason));
            }
            (key, None) => {
                // An interrupted run may have written the key alone.
                let key = key.map_or_else(|| Ok(new_key()?), |key| parse_key(&key_path, &key))?;
                let pem = authority_params(now_s).self_signed(&key)?.pem().into_bytes();
                create_folder(folder)?;
                let mut batch = Batch::default();
                batch.add(&key_path, key.serialize_pem().as_bytes(), Readers::Owner)?;
                batch.add(&path, &pem, Readers::Everyone)?;
                batch.finish()?;
                return Ok((Self::new(&path, key, pem, now_s)?, true));
            }
        };
        Ok((Self::new(&path, stored.0, stored.1, now_s)?, false))
    }

    fn new(path: &Path, key: KeyPair, pem: Vec<u8>, now_s: i64) -> Result<Self, CertificatesError> {
        let unusable = |reason: String| CertificatesError::unusable(path, reason);
        let certificates = Certificate::all(&pem).map_err(unusable)?;
        let own = certificates.first().ok_or_else(|| unusable("there is no certificate in it".to_owned()))?;
        if own.public_key != key.public_key_raw() {
            let reason = "the certificate does not belong to the key in ca.key. Restore the file that was replaced, or make a new CA in \
                          another folder";
            return Err(unusable(reason.to_owned()));
        }
        if !own.is_authority {
            let reason = "this certificate must not sign others. Replace it and its key by those of a CA";
            return Err(unusable(reason.to_owned()));
        }
        if own.life.1 <= now_s {
            let reason = format!("the CA has expired on {}. Make a new one in another folder", day(own.life.1));
            return Err(unusable(reason));
        }
        let issuer = Issuer::from_ca_cert_der(&own.der.as_slice().into(), key)?;
        Ok(Self { pem, certificates, issuer })
    }

    /// The authority's own certificate.
    pub(crate) fn own(&self) -> &Certificate {
        &self.certificates[0]
    }

    /// When a certificate that is made now would expire: never later than the authority.
    pub(crate) fn end_s(&self, now_s: i64, days: u32) -> i64 {
        (now_s + i64::from(days) * DAY_S).min(self.own().life.1)
    }

    /// Whether certificates that are made now would expire early, because the authority does.
    pub(crate) fn shortens(&self, now_s: i64, days: u32) -> bool {
        self.own().life.1 < now_s + i64::from(days) * DAY_S
    }

    /// Makes a key and signs its certificate.
    pub(crate) fn issue(&self, member: &Member, now_s: i64, days: u32) -> Result<Credentials, CertificatesError> {
        let mut params = CertificateParams::new(member.hosts.clone())?;
        params.distinguished_name = named(&member.name);
        set_life(&mut params, now_s, self.end_s(now_s, days));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if member.kind == Kind::Node {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = new_key()?;
        let pem = params.signed_by(&key, &self.issuer)?.pem().into_bytes();
        let certificate = Certificate::first(&pem).map_err(|_| rcgen::Error::CouldNotParseCertificate)?;
        Ok(Credentials { key, pem, certificate })
    }
}

fn parse_key(path: &Path, pem: &[u8]) -> Result<KeyPair, CertificatesError> {
    KeyPair::from_pem(&String::from_utf8_lossy(pem)).map_err(|error| {
        let advice = "It must be a PKCS8 key without a password, as written by `openssl pkcs8 -topk8 -nocrypt`";
        CertificatesError::unusable(path, format!("cannot read the CA's key: {error}. {advice}"))
    })
}

fn authority_params(now_s: i64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = named("Dohle CA");
    set_life(&mut params, now_s, now_s + i64::from(AUTHORITY_DAYS) * DAY_S);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn named(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

fn set_life(params: &mut CertificateParams, now_s: i64, end_s: i64) {
    let time = |time_s: i64| date_time_ymd(1970, 1, 1) + Duration::from_secs(time_s.try_into().unwrap_or_default());
    params.not_before = time(now_s - HEAD_START_S);
    params.not_after = time(end_s);
}

/// The library's own choice is P-384, with which a handshake takes several times as long.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

//! The authority that signs all certificates.

use std::path::Path;
use std::time::Duration;

use der::asn1::{AnyRef, BitStringRef};
use der::{Any, Decode, Encode};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, SigningKey, date_time_ymd,
};

use crate::certificate::{Certificate, ParseError, day, readable};
use crate::error::CertificatesError;
use crate::files::{Batch, FileAccess, create_folder, read};
use crate::members::{Kind, Member};

const AUTHORITY_DAYS: u32 = 3650;
/// How long before it is made a certificate becomes valid, because the clocks of nodes and clients differ.
const HEAD_START_S: i64 = 3600;
const DAY_S: i64 = 86_400;

/// The authority of a cluster.
pub(crate) struct Authority {
    /// The certificates that nodes and clients trust, as in the file. The first one is the authority's own.
    pub(crate) pem: Vec<u8>,
    pub(crate) certificates: Vec<Certificate>,
    /// The authority's own certificate and those of its issuers. The last one is the root.
    chain: Vec<Certificate>,
    issuer: Issuer<'static, KeyPair>,
}

/// A key with its certificate.
pub(crate) struct Credentials {
    pub(crate) key: KeyPair,
    pub(crate) certificate: Certificate,
}

/// Why the certificates of a CA cannot be used, and what to do. The texts in the fields are subjects.
#[derive(Debug, thiserror::Error)]
enum AuthorityError {
    #[error(transparent)]
    Parse(#[from] ParseError),
    #[error(
        "the certificate does not belong to the key in ca.key. Restore the file that was replaced, or make a new CA in another folder"
    )]
    OtherKey,
    #[error(
        "the certificate of \"{issuer}\", the issuer of \"{subject}\", is missing. Clients that use OpenSSL need all issuers up to the root: \
         append them to the file"
    )]
    MissingIssuer { issuer: String, subject: String },
    #[error(
        "the certificate of \"{0}\" must not sign others. Replace it and its key by those of a CA"
    )]
    NoAuthority(String),
    #[error("the CA has expired on {}, with \"{name}\". Make a new one in another folder", day(*.end_s))]
    Expired { name: String, end_s: i64 },
    #[error("\"{name}\" is not valid before {}. Check the clock of this machine", day(*.start_s))]
    NotValidYet { name: String, start_s: i64 },
    #[error(
        "the path length of \"{0}\" does not permit so many CAs below it. Use a CA that is closer to it"
    )]
    PathLength(String),
    #[error(
        "the extended key usage of \"{0}\" lacks serverAuth or clientAuth. Nodes need both: use another CA"
    )]
    NotForTls(String),
}

impl Authority {
    /// Reads the authority from its folder, or makes one there. Also returns whether it is new.
    pub(crate) fn open(folder: &Path, now_s: i64) -> Result<(Self, bool), CertificatesError> {
        let key_path = folder.join("ca.key");
        let path = folder.join("ca.pem");
        let key = read(&key_path)?;
        let pem = read(&path)?;
        let stored = match (key, pem) {
            (Some(key), Some(pem)) => (parse_key(&key_path, &key)?, pem),
            (None, Some(_)) => {
                let reason = "the CA's key is missing. Restore it from a backup, or make a new CA in another folder";
                return Err(CertificatesError::unusable(&key_path, reason));
            }
            (key, None) => {
                // An interrupted run may have written the key alone.
                let key = key.map_or_else(|| Ok(new_key()?), |key| parse_key(&key_path, &key))?;
                let pem = authority_params(now_s)
                    .self_signed(&key)?
                    .pem()
                    .into_bytes();
                create_folder(folder)?;

                let mut batch = Batch::default();
                batch.add(&key_path, key.serialize_pem().as_bytes(), FileAccess::Owner)?;
                batch.add(&path, &pem, FileAccess::Everyone)?;
                batch.finish()?;
                return Ok((Self::new(&path, key, pem, now_s)?, true));
            }
        };

        Ok((Self::new(&path, stored.0, stored.1, now_s)?, false))
    }

    fn new(path: &Path, key: KeyPair, pem: Vec<u8>, now_s: i64) -> Result<Self, CertificatesError> {
        let (certificates, chain) = read_chain(&pem, &key, now_s)
            .map_err(|error| CertificatesError::unusable(path, error.to_string()))?;

        // The name is set when a certificate is signed.
        let mut params = CertificateParams::default();

        if let Some(id) = &chain[0].key_id {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.clone());
        }

        Ok(Self {
            pem,
            certificates,
            chain,
            issuer: Issuer::new(params, key),
        })
    }

    /// The authority's own certificate.
    pub(crate) fn own(&self) -> &Certificate {
        &self.chain[0]
    }

    /// The certificate at the end of the authority's chain, which may be its own.
    pub(crate) fn root(&self) -> &Certificate {
        &self.chain[self.chain.len() - 1]
    }

    /// What the owner of a certificate sends to its peers: that certificate, and those of all issuers below the root.
    pub(crate) fn chain_of<'a>(
        &'a self,
        certificate: &'a Certificate,
    ) -> impl Iterator<Item = &'a Certificate> {
        [certificate]
            .into_iter()
            .chain(&self.chain[..self.chain.len() - 1])
    }

    /// When the first certificate of the authority's chain expires, in seconds since 1970.
    pub(crate) fn expiry_s(&self) -> i64 {
        self.chain
            .iter()
            .map(|certificate| certificate.life.1)
            .min()
            .unwrap_or_default()
    }

    /// When a certificate that is made now would expire: never later than the authority.
    pub(crate) fn end_s(&self, now_s: i64, days: u32) -> i64 {
        (now_s + i64::from(days) * DAY_S).min(self.expiry_s())
    }

    /// Whether certificates that are made now would expire early, because the authority does.
    pub(crate) fn shortens(&self, now_s: i64, days: u32) -> bool {
        self.expiry_s() < now_s + i64::from(days) * DAY_S
    }

    /// Makes a key and signs its certificate.
    pub(crate) fn issue(
        &self,
        member: &Member,
        now_s: i64,
        days: u32,
    ) -> Result<Credentials, CertificatesError> {
        let mut params = CertificateParams::new(member.hosts.clone())?;
        params.distinguished_name = named(&member.name);
        set_life(&mut params, now_s, self.end_s(now_s, days));
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

        if member.kind == Kind::Node {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }

        let key = new_key()?;
        let draft = params.signed_by(&key, &self.issuer)?;
        let certificate = self
            .with_own_name(draft.der())
            .and_then(|der| Certificate::parse(der).ok());

        Ok(Credentials {
            key,
            certificate: certificate.ok_or(rcgen::Error::CouldNotParseCertificate)?,
        })
    }

    /// Makes the authority's name, byte for byte, the issuer of a certificate, and signs it again. The library cannot
    /// represent names that repeat an attribute, such as `DC=corp,DC=example`.
    fn with_own_name(&self, certificate: &[u8]) -> Option<Vec<u8>> {
        /// The position of the issuer. The fields before it are the version, the serial number and the algorithm.
        const ISSUER: usize = 3;

        let [content, algorithm, _] = *Vec::<AnyRef<'_>>::from_der(certificate).ok()? else {
            return None;
        };

        let mut fields: Vec<AnyRef<'_>> = content.decode_as().ok()?;
        *fields.get_mut(ISSUER)? = AnyRef::from_der(&self.own().subject).ok()?;

        let content = Any::encode_from(&fields).ok()?;
        let signature = self.issuer.key().sign(&content.to_der().ok()?).ok()?;
        let signature = Any::encode_from(&BitStringRef::from_bytes(&signature).ok()?).ok()?;
        vec![content, algorithm.into(), signature].to_der().ok()
    }
}

/// Returns all certificates in the file of a CA, and its checked chain, which begins with its own certificate.
fn read_chain(
    pem: &[u8],
    key: &KeyPair,
    now_s: i64,
) -> Result<(Vec<Certificate>, Vec<Certificate>), AuthorityError> {
    let certificates = Certificate::all(pem)?;
    let own = certificates.first().ok_or(ParseError::NoCertificate)?;
    if own.public_key != key.public_key_raw() {
        return Err(AuthorityError::OtherKey);
    }

    check_authority(own, 0, now_s)?;

    let chain = chain(own, &certificates)?;
    for (below, certificate) in chain.iter().enumerate().skip(1) {
        check_authority(certificate, below, now_s)?;
    }

    Ok((certificates, chain))
}

/// Follows the issuers of a CA to a root. Of a renewed one, it takes the certificate that lasts longest.
fn chain(
    own: &Certificate,
    certificates: &[Certificate],
) -> Result<Vec<Certificate>, AuthorityError> {
    let mut chain = vec![own.clone()];
    while let Some(last) = chain.last().filter(|last| !last.refers_to(last)) {
        let issuers = certificates
            .iter()
            .filter(|it| last.refers_to(it) && chain.iter().all(|used| used.der != it.der));
        let issuer = issuers.max_by_key(|issuer| issuer.life.1).ok_or_else(|| {
            AuthorityError::MissingIssuer {
                issuer: readable(&last.issuer),
                subject: readable(&last.subject),
            }
        })?;

        chain.push(issuer.clone());
    }

    Ok(chain)
}

/// Checks a CA that has a number of others below it. OpenSSL applies these rules to a root, too, whereas a node trusts
/// a root as it is.
fn check_authority(
    certificate: &Certificate,
    below: usize,
    now_s: i64,
) -> Result<(), AuthorityError> {
    let name = readable(&certificate.subject);
    let (start_s, end_s) = certificate.life;
    Err(if !certificate.is_authority {
        AuthorityError::NoAuthority(name)
    } else if end_s <= now_s {
        AuthorityError::Expired { name, end_s }
    } else if now_s < start_s {
        AuthorityError::NotValidYet { name, start_s }
    } else if certificate
        .path_length
        .is_some_and(|length| below > length as usize)
    {
        AuthorityError::PathLength(name)
    } else if !certificate.is_for_tls {
        AuthorityError::NotForTls(name)
    } else {
        return Ok(());
    })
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
    set_life(
        &mut params,
        now_s,
        now_s + i64::from(AUTHORITY_DAYS) * DAY_S,
    );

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
    let time = |time_s: i64| {
        date_time_ymd(1970, 1, 1) + Duration::from_secs(time_s.try_into().unwrap_or_default())
    };
    params.not_before = time(now_s - HEAD_START_S);
    params.not_after = time(end_s);
}

/// Makes a key for P-256. The library's own choice is P-384, with which a handshake takes several times as long.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

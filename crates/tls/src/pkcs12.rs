//! Stores in the PKCS12 format, which Java's tools write since Java 9.

use der::asn1::{BmpString, ObjectIdentifier, OctetString};
use der::{Any, Decode, Encode, ErrorKind};
use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive};
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use pkcs12::pfx::{Pfx, Version};
use pkcs12::safe_bag::SafeBag;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::ber::{self, Data};
use crate::store_error::{PemError, Pkcs12Error, StoreError};
use crate::stores::KeyEntry;

fn open(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Pkcs12Archive, StoreError> {
    read(bytes, password.unwrap_or_default(), key_password).map_err(|error| match error {
        Error::MacError(_) if password.is_none() => Pkcs12Error::NoPassword.into(),
        Error::MacError(_) => StoreError::WrongPassword,
        Error::Pkcs5Error(_) | Error::UnpadError | Error::InvalidPrivateKey => {
            Pkcs12Error::Decryption(error.into()).into()
        }
        Error::UnsupportedEncryptionScheme | Error::UnsupportedMacAlgorithm => {
            Pkcs12Error::UnsupportedAlgorithm.into()
        }
        error => Pkcs12Error::Malformed(error.into()).into(),
    })
}

/// The library reads only DER, and takes one password for everything. A store for which that is not enough is read in
/// two steps: the library verifies the MAC over the content as it is, and then reads each part of the rewritten content
/// with the password that fits.
fn read(bytes: &[u8], password: &str, key_password: Option<&str>) -> Result<Pkcs12Archive, Error> {
    let store = ber::to_der(bytes, Data::Kept).ok_or(Error::InvalidData)?;
    match Pkcs12Archive::from_pkcs12(&store, password) {
        // Only these two things can cause such an error before the MAC has been verified. For one key in 256, a wrong
        // password gives a valid padding, and so an invalid key.
        Err(
            Error::DerError(_)
            | Error::Pkcs5Error(_)
            | Error::UnpadError
            | Error::InvalidPrivateKey,
        ) if Pfx::from_der(&store).is_ok() && BmpString::from_utf8(password).is_ok() => {}
        result => return result,
    }

    let store = Pfx::from_der(&ber::to_der(&store, Data::Rewritten).ok_or(Error::InvalidData)?)?;
    let mut archive = Pkcs12Archive::default();
    for part in Vec::<ContentInfo>::from_der(store.auth_safe.content.value())? {
        let is_encrypted = part.content_type != ber::DATA;
        let part = store_of(part)?;
        let part = Pkcs12Archive::from_pkcs12(&part, password)
            .or_else(|error| Pkcs12Archive::from_pkcs12(&part, key_password.ok_or(error)?))
            .map_err(|error| match error {
                // A wrong password that happens to give a valid padding gives malformed content. An unknown OID is a
                // cipher's.
                Error::DerError(cause)
                    if is_encrypted && !matches!(cause.kind(), ErrorKind::OidUnknown { .. }) =>
                {
                    Error::Pkcs5Error(cause.to_string())
                }
                error => error,
            })?;

        archive.keys.extend(part.keys);
        archive.certs.extend(part.certs);
    }

    Ok(archive)
}

/// A store with one part, and without a MAC.
fn store_of(part: ContentInfo) -> der::Result<Vec<u8>> {
    Pfx {
        version: Version::V3,
        auth_safe: data(&vec![part])?,
        mac_data: None,
    }
    .to_der()
}

fn data(content: &impl Encode) -> der::Result<ContentInfo> {
    Ok(ContentInfo {
        content_type: ber::DATA,
        content: Any::encode_from(&OctetString::new(content.to_der()?)?)?,
    })
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    CertificateDer::from(bag.cert.as_der().to_vec())
}

/// The private keys, each with all certificates. Those that the store assigns to the key come first.
pub(crate) fn keys(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Vec<KeyEntry>, StoreError> {
    let archive = open(bytes, password.or(key_password), key_password)?;
    let entry = |key: &p12_keystore::PrivateKeyBag| {
        let id = key.local_key_id.as_ref().map(AsRef::as_ref);
        let (own, others): (Vec<_>, Vec<_>) = archive
            .certs
            .iter()
            .partition(|bag| id.is_some() && bag.local_key_id.as_deref() == id);

        KeyEntry {
            key: PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into(),
            certificates: own.into_iter().chain(others).map(certificate).collect(),
        }
    };

    Ok(archive.keys.iter().map(entry).collect())
}

/// The certificates that Java's tools have marked as trusted, and the own certificate of each key. OpenSSL marks none.
/// So if neither exists, all certificates are trusted.
pub(crate) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let archive = open(bytes, password, None)?;
    let is_own = |bag: &CertificateBag| {
        let mut ids = archive
            .keys
            .iter()
            .filter_map(|key| key.local_key_id.as_ref());

        bag.local_key_id
            .as_deref()
            .is_some_and(|id| ids.any(|key| key.as_ref() == id))
    };

    let marked: Vec<_> = archive
        .certs
        .iter()
        .filter(|bag| bag.trusted || is_own(bag))
        .map(certificate)
        .collect();

    if marked.is_empty() && archive.keys.is_empty() {
        return Ok(archive.certs.iter().map(certificate).collect());
    }

    Ok(marked)
}

/// Whether one of the schemes of PKCS12 has encrypted a private key. People choose `PBE-SHA1-3DES` for their PEM files,
/// because Java has long been unable to read the default of OpenSSL.
pub(crate) fn has_encrypted(key: &[u8]) -> bool {
    const SCHEMES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1");
    EncryptedPrivateKeyInfo::from_der(key)
        .is_ok_and(|key| key.encryption_algorithm.oid.parent() == Some(SCHEMES))
}

/// Decrypts such a key. The library does so only within a store, so this builds one around it.
pub(crate) fn decrypt_key(key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    let bag = SafeBag {
        bag_id: pkcs12::PKCS_12_PKCS8_KEY_BAG_OID,
        bag_value: key.to_vec(),
        bag_attributes: None,
    };
    let store = data(&vec![bag])
        .and_then(store_of)
        .map_err(|error| PemError::Decryption(error.into()))?;
    let archive = Pkcs12Archive::from_pkcs12(&store, password)
        .map_err(|error| PemError::Decryption(error.into()))?;
    let key = archive
        .keys
        .first()
        .ok_or_else(|| PemError::Decryption("it is not a private key".into()))?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into())
}

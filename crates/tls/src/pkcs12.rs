//! Stores in the PKCS12 format, which Java's tools write since Java 9.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::der::{self, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE};
use crate::stores::KeyEntry;

/// The beginning of the ids in the standards PKCS: 1.2.840.113549.1.
const PKCS: [u8; 7] = [0x2A, 0x86, 0x48, 0x86, 0xF7, 0x0D, 1];

fn open(bytes: &[u8], password: Option<&str>) -> Result<Pkcs12Archive, String> {
    Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()).map_err(|error| match error {
        Error::MacError(_) if password.is_none() => "a PKCS12 store needs a password".to_owned(),
        Error::MacError(_) => "the password is wrong, or the file is damaged".to_owned(),
        error => format!("cannot read the PKCS12 store: {error}"),
    })
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    CertificateDer::from(bag.cert.as_der().to_vec())
}

/// The private keys, each with all certificates. Those that the store assigns to the key come first.
pub(crate) fn keys(bytes: &[u8], password: Option<&str>) -> Result<Vec<KeyEntry>, String> {
    let archive = open(bytes, password)?;
    let entry = |key: &p12_keystore::PrivateKeyBag| {
        let id = key.local_key_id.as_ref().map(AsRef::as_ref);
        let (own, others): (Vec<_>, Vec<_>) =
            archive.certs.iter().partition(|bag| id.is_some() && bag.local_key_id.as_deref() == id);
        KeyEntry {
            key: PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into(),
            certificates: own.into_iter().chain(others).map(certificate).collect(),
        }
    };
    Ok(archive.keys.iter().map(entry).collect())
}

/// The certificates that Java's tools have marked as trusted, and the own certificate of each key. OpenSSL marks none. So if neither
/// exists, all certificates are trusted.
pub(crate) fn trusted(bytes: &[u8], password: Option<&str>) -> Result<Vec<CertificateDer<'static>>, String> {
    let archive = open(bytes, password)?;
    let is_own = |bag: &CertificateBag| {
        let mut ids = archive.keys.iter().filter_map(|key| key.local_key_id.as_ref());
        bag.local_key_id.as_deref().is_some_and(|id| ids.any(|key| key.as_ref() == id))
    };
    let marked: Vec<_> = archive.certs.iter().filter(|bag| bag.trusted || is_own(bag)).map(certificate).collect();
    if marked.is_empty() && archive.keys.is_empty() {
        return Ok(archive.certs.iter().map(certificate).collect());
    }
    Ok(marked)
}

/// Whether one of the schemes of PKCS12 has encrypted a private key. People choose `PBE-SHA1-3DES` for their PEM files, because Java
/// has long been unable to read the default of OpenSSL.
pub(crate) fn has_encrypted(key: &[u8]) -> bool {
    const SCHEMES: [u8; 2] = [12, 1];
    let scheme = || der::split(der::split(der::split(key, SEQUENCE)?.0, SEQUENCE)?.0, OBJECT_ID);
    scheme().and_then(|(id, _)| id.strip_prefix(&PKCS)).is_some_and(|id| id.starts_with(&SCHEMES))
}

/// Decrypts such a key. The library does so only within a store, so this builds one around it.
pub(crate) fn decrypt_key(key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    const VERSION: u8 = 3;
    const DATA: [u8; 2] = [7, 1];
    const ENCRYPTED_KEY: [u8; 4] = [12, 10, 1, 2];
    const FIRST_FIELD: u8 = 0xA0;
    let typed = |id: &[u8], value: &[u8]| {
        der::element(SEQUENCE, &[&der::element(OBJECT_ID, &[&PKCS, id]), &der::element(FIRST_FIELD, &[value])])
    };
    let list_of = |entry: &[u8]| typed(&DATA, &der::element(OCTET_STRING, &[&der::element(SEQUENCE, &[entry])]));
    let content = list_of(&list_of(&typed(&ENCRYPTED_KEY, key)));
    let store = der::element(SEQUENCE, &[&der::element(INTEGER, &[&[VERSION]]), &content]);
    let archive = Pkcs12Archive::from_pkcs12(&store, password).map_err(|error| error.to_string())?;
    let key = archive.keys.first().ok_or("it is not a private key")?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into())
}

//! Reads keys and trusted certificates from any supported store.

use std::io::{ErrorKind, Read};
use std::path::Path;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::error::TlsError;
use crate::options::Store;
use crate::store_error::StoreError;
use crate::{jks, pem, pkcs12};

/// A private key, and certificates among which its own is.
#[derive(Debug)]
pub(crate) struct KeyEntry {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

/// The format of a file, whatever its name or the configuration calls it.
enum Format {
    Jks,
    Pkcs12,
    Pem(String),
}

impl Format {
    fn of(bytes: &[u8]) -> Result<Self, StoreError> {
        /// Java's format for secret keys.
        const JCEKS_MAGIC: [u8; 4] = [0xCE; 4];

        /// The tag of a sequence, with which everything in DER begins.
        const SEQUENCE: u8 = 0x30;

        if bytes.starts_with(&jks::MAGIC) {
            Ok(Self::Jks)
        } else if bytes.starts_with(&JCEKS_MAGIC) {
            Err(StoreError::Jceks)
        } else if pem::is_pem(bytes) {
            Ok(Self::Pem(String::from_utf8_lossy(bytes).into_owned()))
        } else if bytes.first() == Some(&SEQUENCE) {
            Ok(Self::Pkcs12)
        } else {
            Err(StoreError::UnknownFormat)
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "stores belong to the machine, not to the data of a node, and simulated nodes have none"
)]
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    /// The maximum size of a store. A dynamic setting can name any file, also one without an end. A system's
    /// certificates take 200 KB.
    const BYTES_MAX: u64 = 16 << 20;

    let mut bytes = Vec::new();
    let error = match std::fs::File::open(path)
        .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
    {
        Ok(count) if (count as u64) < BYTES_MAX => return Ok(bytes),
        Ok(_) => ErrorKind::FileTooLarge.into(),
        Err(error) => error,
    };

    Err(TlsError::Unreadable {
        path: path.to_owned(),
        error,
    })
}

/// An error that names the store.
pub(crate) fn bad(store: &Store, reason: StoreError) -> TlsError {
    let store = match store {
        Store::File { path, .. } => path.display().to_string(),
        Store::Pem { .. } => "PEM text in the configuration".to_owned(),
    };
    TlsError::BadStore { store, reason }
}

/// Refuses an empty store.
fn non_empty<T>(
    store: &Store,
    content: Result<Vec<T>, StoreError>,
    missing: StoreError,
) -> Result<Vec<T>, TlsError> {
    match content {
        Ok(content) if content.is_empty() => Err(bad(store, missing)),
        other => other.map_err(|reason| bad(store, reason)),
    }
}

/// The private keys of a store, at least one.
pub(crate) fn keys(store: &Store, key_password: Option<&str>) -> Result<Vec<KeyEntry>, TlsError> {
    let keys = match store {
        Store::File { path, password } if path.is_dir() => {
            let text = |name| {
                read(&path.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            };
            let [key, certificates] = Store::FILES_IN_FOLDER.map(text);

            pem::keys(&key?, &certificates?, key_password.or(password.as_deref()))
                .map_err(StoreError::Pem)
        }
        Store::File { path, password } => {
            let bytes = read(path)?;
            let password = password.as_deref();
            Format::of(&bytes).and_then(|format| match format {
                Format::Jks => jks::keys(&bytes, password, key_password),
                Format::Pkcs12 => pkcs12::keys(&bytes, password, key_password),
                Format::Pem(text) => {
                    pem::keys(&text, &text, key_password.or(password)).map_err(StoreError::Pem)
                }
            })
        }
        Store::Pem { certificates, key } => pem::keys(
            key.as_deref().unwrap_or_default(),
            certificates,
            key_password,
        )
        .map_err(StoreError::Pem),
    };

    non_empty(store, keys, StoreError::NoPrivateKey)
}

/// The trusted certificates of a store, at least one.
pub(crate) fn trusted(store: &Store) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates = match store {
        Store::File { path, password } => {
            let bytes = read(path)?;
            let password = password.as_deref();
            Format::of(&bytes).and_then(|format| match format {
                Format::Jks => jks::trusted(&bytes, password),
                Format::Pkcs12 => pkcs12::trusted(&bytes, password),
                Format::Pem(text) => pem::certificates(&text).map_err(StoreError::Pem),
            })
        }
        Store::Pem { certificates, .. } => pem::certificates(certificates).map_err(StoreError::Pem),
    };

    non_empty(store, certificates, StoreError::NoTrustedCertificate)
}

/// The certificates that the system trusts, which take the place of the `cacerts` of a JVM. A system may have none, but
/// it is an error if none can be read from where `SSL_CERT_FILE` or `SSL_CERT_DIR` says.
pub(crate) fn system_roots() -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let roots = rustls_native_certs::load_native_certs();
    match roots.errors.into_iter().next() {
        Some(error) if roots.certs.is_empty() => Err(TlsError::BadStore {
            store: "the certificates of the system".to_owned(),
            reason: StoreError::System(error.into()),
        }),
        _ => Ok(roots.certs),
    }
}

//! PKCS12 stores, as Java's tools write them. The defaults of the library are Java's: AES-256, and HMAC with SHA-256.

use p12_keystore::error::Error;
use p12_keystore::{
    Certificate, KeyStore, KeyStoreEntry, Pkcs12Archive, PrivateKey, PrivateKeyChain,
};

/// The number of iterations, which is as many as OpenSSL uses. More would only protect passwords that can be guessed,
/// and the passwords of the stores are random.
const ITERATIONS: u32 = 2048;

fn write(store: &KeyStore, password: &str) -> Result<Vec<u8>, Error> {
    store
        .writer(password)
        .encryption_iterations(ITERATIONS)
        .mac_iterations(ITERATIONS)
        .write()
}

/// A store with a key, its certificate and those of the issuers, all in DER form.
pub(crate) fn of_key<'a>(
    alias: &str,
    key: &[u8],
    certificates: impl Iterator<Item = &'a [u8]>,
    password: &str,
) -> Result<Vec<u8>, Error> {
    let certificates = certificates
        .map(Certificate::from_der)
        .collect::<Result<Vec<_>, _>>()?;
    let chain = PrivateKeyChain::new(alias, PrivateKey::from_der(key)?, certificates);
    let mut store = KeyStore::new();
    store.add_entry(alias, KeyStoreEntry::PrivateKeyChain(chain));

    write(&store, password)
}

/// A store with trusted certificates in DER form.
pub(crate) fn of_trusted<'a>(
    certificates: impl Iterator<Item = &'a [u8]>,
    password: &str,
) -> Result<Vec<u8>, Error> {
    let mut store = KeyStore::new();
    for (number, certificate) in certificates.enumerate() {
        let alias = if number == 0 {
            "ca".to_owned()
        } else {
            format!("ca-{number:02}")
        };
        store.add_entry(
            &alias,
            KeyStoreEntry::Certificate(Certificate::from_der(certificate)?),
        );
    }

    write(&store, password)
}

/// Whether a store can be opened with a password, and contains exactly this.
pub(crate) fn holds<'a>(
    store: &[u8],
    password: &str,
    key: Option<&[u8]>,
    certificates: impl Iterator<Item = &'a [u8]>,
) -> bool {
    Pkcs12Archive::from_pkcs12(store, password).is_ok_and(|archive| {
        archive.keys.iter().map(|bag| bag.key.as_der()).eq(key)
            && archive
                .certs
                .iter()
                .map(|bag| bag.cert.as_der())
                .eq(certificates)
    })
}

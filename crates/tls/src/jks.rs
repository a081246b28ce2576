//! Key stores in Java's old format, JKS.
//!
//! A store has a list of entries, and a digest over the password and everything before it. An entry is a trusted
//! certificate, or a private key with the certificates of its chain. All numbers are big-endian.

use der::Decode;
use der::asn1::ObjectIdentifier;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha1::{Digest, Sha1};

use crate::store_error::{JksError, StoreError};
use crate::stores::KeyEntry;

/// The first bytes of a store.
pub(crate) const MAGIC: [u8; 4] = [0xFE, 0xED, 0xFE, 0xED];
/// Part of the input of the digest over a store.
const DIGEST_INPUT: &[u8] = b"Mighty Aphrodite";
/// The id of the encryption of private keys: they are combined with a stream of digests that begins
/// with the password and a salt.
const KEY_PROTECTION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");
const DIGEST_BYTES: usize = 20;

/// An entry, as slices of the file. So a store never needs more memory than its file.
enum Entry<'a> {
    Key {
        protected: &'a [u8],
        chain: Vec<&'a [u8]>,
    },
    Certificate(&'a [u8]),
}

/// Reads the file from the front.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn bytes(&mut self, count: usize) -> Result<&'a [u8], JksError> {
        let (bytes, rest) = self.0.split_at_checked(count).ok_or(JksError::Truncated)?;
        self.0 = rest;
        Ok(bytes)
    }

    fn number(&mut self) -> Result<u32, JksError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(JksError::Truncated)?;
        self.0 = rest;
        Ok(u32::from_be_bytes(*bytes))
    }

    /// Bytes after their number.
    fn block(&mut self) -> Result<&'a [u8], JksError> {
        let size = usize::try_from(self.number()?).map_err(|_| JksError::Truncated)?;
        self.bytes(size)
    }

    fn text(&mut self) -> Result<&'a [u8], JksError> {
        let (size, rest) = self.0.split_first_chunk().ok_or(JksError::Truncated)?;
        self.0 = rest;
        self.bytes(usize::from(u16::from_be_bytes(*size)))
    }

    fn certificate(&mut self, version: u32) -> Result<&'a [u8], JksError> {
        if version > 1 {
            let kind = self.text()?;
            if !matches!(kind, b"X.509" | b"X509") {
                return Err(JksError::UnknownCertificateType(
                    String::from_utf8_lossy(kind).into_owned(),
                ));
            }
        }

        self.block()
    }
}

/// Reads all entries. Checks the digest if there is a password, like Java.
fn entries<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, StoreError> {
    let (content, digest) = bytes
        .split_last_chunk::<DIGEST_BYTES>()
        .ok_or(JksError::Truncated)?;

    if let Some(password) = password {
        let expected = Sha1::new()
            .chain_update(encoded(password))
            .chain_update(DIGEST_INPUT)
            .chain_update(content)
            .finalize();

        if expected[..] != digest[..] {
            return Err(StoreError::WrongPassword);
        }
    }

    let mut input = Input(content);
    input.bytes(MAGIC.len())?;

    let version = input.number()?;
    if !matches!(version, 1 | 2) {
        return Err(JksError::UnknownVersion(version).into());
    }

    let count = input.number()?;
    let mut entries = Vec::new();
    for _ in 0..count {
        let tag = input.number()?;
        let _alias = input.text()?;
        let _created = input.bytes(8)?;

        entries.push(match tag {
            1 => {
                let protected = input.block()?;
                let certificates = input.number()?;
                let chain = (0..certificates)
                    .map(|_| input.certificate(version))
                    .collect::<Result<_, JksError>>()?;
                Entry::Key { protected, chain }
            }
            2 => Entry::Certificate(input.certificate(version)?),
            _ => return Err(JksError::UnknownEntry(tag).into()),
        });
    }

    Ok(entries)
}

/// The private keys with their certificates. A key without a password of its own has that of the store.
pub(crate) fn keys(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Vec<KeyEntry>, StoreError> {
    let entries = entries(bytes, password)?;
    let password = key_password.or(password).ok_or(JksError::NoPassword)?;
    let mut keys = Vec::new();
    for entry in entries {
        if let Entry::Key { protected, chain } = entry {
            let certificates = chain
                .into_iter()
                .map(|bytes| CertificateDer::from(bytes.to_vec()))
                .collect();
            keys.push(KeyEntry {
                key: decrypt(protected, password)?,
                certificates,
            });
        }
    }

    Ok(keys)
}

/// The trusted certificates: those without a key, and the own certificate of each key.
pub(crate) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let certificates = entries(bytes, password)?
        .into_iter()
        .filter_map(|entry| match entry {
            Entry::Certificate(bytes) => Some(bytes),
            Entry::Key { chain, .. } => chain.first().copied(),
        });

    Ok(certificates
        .map(|bytes| CertificateDer::from(bytes.to_vec()))
        .collect())
}

/// UTF-16, as Java keeps passwords.
fn encoded(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn decrypt(protected: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, JksError> {
    let protected =
        EncryptedPrivateKeyInfo::from_der(protected).map_err(|_| JksError::MalformedKey)?;
    if protected.encryption_algorithm.oid != KEY_PROTECTION {
        return Err(JksError::UnknownKeyProtection);
    }

    let encrypted = protected.encrypted_data.as_bytes();
    let (salt, encrypted) = encrypted
        .split_first_chunk::<DIGEST_BYTES>()
        .ok_or(JksError::MalformedKey)?;
    let (encrypted, digest) = encrypted
        .split_last_chunk::<DIGEST_BYTES>()
        .ok_or(JksError::MalformedKey)?;

    let password = encoded(password);
    let mut last: [u8; DIGEST_BYTES] = *salt;
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(DIGEST_BYTES) {
        last = Sha1::new()
            .chain_update(&password)
            .chain_update(last)
            .finalize()
            .into();
        key.extend(block.iter().zip(last).map(|(byte, mask)| byte ^ mask));
    }

    if Sha1::new()
        .chain_update(&password)
        .chain_update(&key)
        .finalize()[..]
        != digest[..]
    {
        return Err(JksError::WrongKeyPassword);
    }

    Ok(PrivatePkcs8KeyDer::from(key).into())
}

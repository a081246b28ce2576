//! PKCS12 stores in the forms that programs other than keytool write.

use der::asn1::OctetString;
use der::{Decode, Encode};
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pfx::Pfx;
use rcgen::KeyPair;
use ring::hmac;
use rsa::sha2::Sha256;
use x509_parser::asn1_rs::{Any, FromDer, Tag, ToDer};

use super::certificates::params;
use crate::ber::DATA;

/// A key and its certificate.
struct Content(KeyPair, rcgen::Certificate);

impl Content {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let certificate = params("broker", &[]).self_signed(&key).unwrap();
        Self(key, certificate)
    }

    fn store(&self, password: &str) -> Pfx {
        let key = PrivateKey::from_der(self.0.serialized_der()).unwrap();
        let chain = PrivateKeyChain::new("id", key, [Certificate::from_der(self.1.der()).unwrap()]);
        let mut store = KeyStore::new();
        store.add_entry("broker", KeyStoreEntry::PrivateKeyChain(chain));

        Pfx::from_der(
            &store
                .writer(password)
                .encryption_iterations(2)
                .mac_iterations(2)
                .write()
                .unwrap(),
        )
        .unwrap()
    }

    /// The store has the password `of-store`, and its key `of-key`. Each call uses another salt.
    fn store_with_two_passwords(&self) -> Vec<u8> {
        let store = self.store("of-store");
        let certificates = parts(&store)
            .into_iter()
            .filter(|part| part.content_type != DATA);
        let keys = parts(&self.store("of-key"))
            .into_iter()
            .filter(|part| part.content_type == DATA);

        refilled(
            store,
            &certificates
                .chain(keys)
                .collect::<Vec<_>>()
                .to_der()
                .unwrap(),
            "of-store",
        )
    }

    fn is_in(
        &self,
        store: &[u8],
        password: &str,
        key_password: Option<&str>,
    ) -> Result<bool, String> {
        let entry = crate::pkcs12::keys(store, Some(password), key_password)
            .map_err(|error| error.to_string())?
            .remove(0);
        Ok(entry.key.secret_der() == self.0.serialized_der()
            && entry.certificates == [self.1.der().clone()])
    }
}

/// Replaces the content of a store, and its MAC.
fn refilled(mut store: Pfx, content: &[u8], password: &str) -> Vec<u8> {
    let mac = store.mac_data.as_mut().unwrap();
    let key = derive_key_utf8::<Sha256>(
        password,
        mac.mac_salt.as_bytes(),
        Pkcs12KeyType::Mac,
        mac.iterations,
        32,
    );

    let digest = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.unwrap()), content);
    mac.mac.digest = OctetString::new(digest.as_ref()).unwrap();
    store.auth_safe.content = der::Any::new(der::Tag::OctetString, content).unwrap();
    store.to_der().unwrap()
}

/// Writes elements as a streaming program does: with indefinite lengths, and long strings in pieces.
fn streamed(mut elements: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while !elements.is_empty() {
        let (tag, element);
        tag = elements[0];
        (elements, element) = Any::from_der(elements).unwrap();

        let content = if element.header.is_constructed() {
            streamed(element.data)
        } else if element.data.len() > 100 {
            let pieces = element
                .data
                .chunks(100)
                .map(|piece| Any::from_tag_and_data(Tag::OctetString, piece));

            pieces
                .flat_map(|piece| piece.to_der_vec().unwrap())
                .collect()
        } else {
            bytes.extend(element.to_der_vec().unwrap());
            continue;
        };

        bytes.extend([&[tag | 0x20, 0x80], &content[..], &[0, 0]].concat());
    }

    bytes
}

fn parts(store: &Pfx) -> Vec<ContentInfo> {
    Decode::from_der(store.auth_safe.content.value()).unwrap()
}

#[test]
fn a_store_in_ber_is_read_and_its_mac_still_counts() {
    let content = Content::new();
    let store = content.store("secret");
    assert_eq!(
        content.is_in(&streamed(&store.to_der().unwrap()), "secret", None),
        Ok(true)
    );

    let mut parts = parts(&store);
    for part in parts.iter_mut().filter(|part| part.content_type == DATA) {
        part.content =
            der::Any::new(der::Tag::OctetString, streamed(part.content.value())).unwrap();
    }

    let inner = streamed(&parts.to_der().unwrap());
    let bytes = streamed(&refilled(content.store("secret"), &inner, "secret"));
    assert_eq!(content.is_in(&bytes, "secret", None), Ok(true));
    assert_eq!(
        crate::pkcs12::trusted(&bytes, Some("secret")).unwrap(),
        [content.1.der().clone()]
    );

    // The password would decrypt all parts of this one.
    let error = content
        .is_in(&streamed(&refilled(store, &inner, "other")), "secret", None)
        .unwrap_err();
    assert!(
        error.contains("the password is wrong, or the file is damaged"),
        "{error}"
    );

    for size in (0..bytes.len()).step_by(7) {
        assert!(content.is_in(&bytes[..size], "secret", None).is_err());
    }

    assert!(
        content
            .is_in(&[0x30, 0x80].repeat(100_000), "secret", None)
            .is_err()
    );
}

#[test]
fn a_key_may_have_a_password_of_its_own() {
    let content = Content::new();
    let bytes = content.store_with_two_passwords();
    assert_eq!(content.is_in(&bytes, "of-store", Some("of-key")), Ok(true));
    assert!(content.is_in(&bytes, "of-store", None).is_err());
    assert!(content.is_in(&bytes, "wrong", Some("of-key")).is_err());
}

#[test]
fn a_key_is_read_if_the_password_of_the_store_happens_to_give_it_a_valid_padding() {
    let content = Content::new();
    let is_such = |bytes: &Vec<u8>| {
        let read = p12_keystore::Pkcs12Archive::from_pkcs12(bytes, "of-store");
        matches!(read, Err(p12_keystore::error::Error::InvalidPrivateKey))
    };
    let bytes = (0..10_000)
        .map(|_| content.store_with_two_passwords())
        .find(is_such)
        .unwrap();
    assert_eq!(content.is_in(&bytes, "of-store", Some("of-key")), Ok(true));

    let error = content.is_in(&bytes, "of-store", None).unwrap_err();
    assert!(
        error.contains("the password of the store or of its key may be wrong"),
        "{error}"
    );
}

#[test]
fn a_wrong_password_is_named_if_it_happens_to_give_the_certificates_a_valid_padding() {
    let content = Content::new();
    let without_mac = || {
        Pfx {
            mac_data: None,
            ..content.store("secret")
        }
        .to_der()
        .unwrap()
    };

    let is_such = |bytes: &Vec<u8>| {
        let read = p12_keystore::Pkcs12Archive::from_pkcs12(bytes, "wrong");
        matches!(read, Err(p12_keystore::error::Error::DerError(_)))
    };
    let bytes = (0..10_000).map(|_| without_mac()).find(is_such).unwrap();
    assert_eq!(content.is_in(&bytes, "secret", None), Ok(true));

    let error = content.is_in(&bytes, "wrong", None).unwrap_err();
    assert!(
        error.contains("the password of the store or of its key may be wrong"),
        "{error}"
    );
}

#[test]
fn the_password_is_not_blamed_for_an_unknown_cipher() {
    const AES_256_CBC: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x01, 0x2a];

    let content = Content::new();
    let mut parts = parts(&content.store("secret"));
    parts.retain(|part| part.content_type != DATA);

    let mut inner = parts.to_der().unwrap();
    let at = inner
        .windows(AES_256_CBC.len())
        .position(|bytes| bytes == AES_256_CBC)
        .unwrap();
    inner[at + AES_256_CBC.len() - 1] = 0x7f;

    let error = content
        .is_in(
            &refilled(content.store("secret"), &inner, "secret"),
            "secret",
            None,
        )
        .unwrap_err();

    assert!(
        error.contains("unsupported OID") && !error.contains("password"),
        "{error}"
    );
}

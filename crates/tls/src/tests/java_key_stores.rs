//! The JKS format, written by the test itself.

use std::io::Write;

use dohle_seams::simulated::SeededRandomness;
use rcgen::KeyPair;
use sha1::{Digest, Sha1};
use x509_parser::asn1_rs::{Any, Tag, ToDer};

use super::Meeting;
use super::certificates::{Authority, params};
use crate::{Store, TlsOptions, jks};

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    Any::from_tag_and_data(Tag(u32::from(tag & 0x1F)), content)
        .to_der_vec()
        .unwrap()
}

fn protect(key: &[u8], password: &str) -> Vec<u8> {
    let password = utf16(password);
    let mut last = vec![9; 20];
    let mut encrypted = last.clone();
    for block in key.chunks(20) {
        last = Sha1::new()
            .chain_update(&password)
            .chain_update(&last)
            .finalize()
            .to_vec();
        encrypted.extend(block.iter().zip(&last).map(|(byte, mask)| byte ^ mask));
    }

    encrypted.extend(
        Sha1::new()
            .chain_update(&password)
            .chain_update(key)
            .finalize(),
    );

    let algorithm = [6, 10, 43, 6, 1, 4, 1, 42, 2, 17, 1, 1, 5, 0];
    der(0x30, &[der(0x30, &algorithm), der(4, &encrypted)].concat())
}

fn block(bytes: &[u8]) -> Vec<u8> {
    [
        &u32::try_from(bytes.len()).unwrap().to_be_bytes()[..],
        bytes,
    ]
    .concat()
}

fn certificate(bytes: &[u8]) -> Vec<u8> {
    [&[0, 5], &b"X.509"[..], &block(bytes)].concat()
}

/// The start of an entry: kind, alias, time.
fn entry(kind: u8) -> Vec<u8> {
    [&[0, 0, 0, kind, 0, 1, b'a'], &[0; 8][..]].concat()
}

fn store(entries: &[Vec<u8>], password: &str) -> Vec<u8> {
    let count = u32::try_from(entries.len()).unwrap().to_be_bytes();
    let content = [&jks::MAGIC[..], &[0, 0, 0, 2], &count, &entries.concat()].concat();
    let digest = Sha1::new()
        .chain_update(utf16(password))
        .chain_update(b"Mighty Aphrodite")
        .chain_update(&content)
        .finalize();
    [content, digest.to_vec()].concat()
}

/// A store with a key, whose password is `of-key`, and the certificate of its authority.
fn example(root: &Authority) -> Vec<u8> {
    let Some(Store::Pem {
        certificates,
        key: Some(key),
    }) = root.keys(&params("broker", &["broker.example.com"]))
    else {
        unreachable!("the store is text")
    };

    let key = KeyPair::from_pem(&key).unwrap().serialize_der();
    let own = crate::pem::certificates(&certificates).unwrap();
    let authority = crate::pem::certificates(&root.pem()).unwrap();

    let key = [
        entry(1),
        block(&protect(&key, "of-key")),
        vec![0, 0, 0, 1],
        certificate(&own[0]),
    ]
    .concat();

    store(
        &[key, [entry(2), certificate(&authority[0])].concat()],
        "of-store",
    )
}

#[tokio::test(start_paused = true)]
async fn keys_and_certificates_are_found() {
    let root = Authority::new("root");
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&example(&root)).unwrap();

    let store = |password: Option<&str>| {
        Some(Store::File {
            path: file.path().to_owned(),
            password: password.map(str::to_owned),
        })
    };

    let server = TlsOptions {
        keys: store(Some("of-store")),
        key_password: Some("of-key".to_owned()),
        ..TlsOptions::default()
    };

    for password in [None, Some("of-store")] {
        let client = TlsOptions {
            trust: store(password),
            ..TlsOptions::default()
        };
        let meeting = Meeting::of(&client, &server).await;
        assert!(meeting.client.is_ok(), "{:?}", meeting.client.err());
    }

    let error = |options: TlsOptions| crate::ServerTls::new(&options).unwrap_err().to_string();
    let wrong = error(TlsOptions {
        keys: store(Some("wrong")),
        ..server.clone()
    });
    assert!(
        wrong.contains("the password is wrong") && wrong.contains(file.path().to_str().unwrap()),
        "{wrong}"
    );
    assert!(
        error(TlsOptions {
            key_password: None,
            ..server.clone()
        })
        .contains("password of a private key is wrong")
    );
    assert!(
        error(TlsOptions {
            keys: store(None),
            key_password: None,
            ..server
        })
        .contains("needs a password")
    );
}

#[test]
fn damaged_stores_are_errors_at_worst() {
    let good = example(&Authority::new("root"));
    assert_eq!(jks::keys(&good, None, Some("of-key")).unwrap().len(), 1);
    assert_eq!(jks::trusted(&good, None).unwrap().len(), 2);

    let randomness = SeededRandomness::new(1);
    let below = |limit: usize| usize::try_from(randomness.next() >> 8).unwrap() % limit;
    let mut refused = 0;
    for _ in 0..20_000 {
        let mut bytes = good.clone();
        for _ in 0..=below(3) {
            let at = below(bytes.len());

            match below(4) {
                0 => bytes[at] = below(256).to_be_bytes()[7],
                1 => bytes.truncate(at.max(1)),
                // Sizes and counts.
                2 => bytes.splice(at.., [0xFF; 4]).for_each(drop),
                _ => bytes[at] ^= 1 << below(8),
            }
        }

        // Without the password, nothing hides the damage from the reader.
        let keys = jks::keys(&bytes, None, Some("of-key"));
        let trusted = jks::trusted(&bytes, None);
        refused += usize::from(keys.is_err());

        let held: usize = trusted
            .iter()
            .flatten()
            .map(|certificate| certificate.len())
            .sum();
        assert!(
            held <= bytes.len(),
            "a store takes no more memory than its file"
        );
    }

    assert!(refused > 10_000, "{refused}");
}

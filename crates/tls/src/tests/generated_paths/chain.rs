//! Chains of certificates whose every part can be changed. They are encoded here, because libraries write only what is
//! well-formed.

use std::path::PathBuf;
use std::process::Command;

use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair as _};

// The encoded ids of extensions and attributes.
pub(super) const KEY_USAGE: &str = "551d0f";
pub(super) const BASIC_CONSTRAINTS: &str = "551d13";
pub(super) const COMMON_NAME: &str = "550403";
pub(super) const ORGANIZATION: &str = "55040a";
const SUBJECT_KEY_ID: &str = "551d0e";
const AUTHORITY_KEY_ID: &str = "551d23";

pub(super) const UTF8_STRING: u8 = 12;
const ED25519: &str = "300506032b6570";

pub(super) fn bytes(digits: &str) -> Vec<u8> {
    hex::decode(digits).unwrap()
}

/// A value in DER.
pub(super) fn tagged(tag: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}

pub(super) fn sequence(parts: &[Vec<u8>]) -> Vec<u8> {
    tagged(0x30, parts.concat())
}

pub(super) fn id(digits: &str) -> Vec<u8> {
    tagged(6, bytes(digits))
}

/// One part of a distinguished name, with a string of the type `tag`.
pub(super) fn attribute(kind: &str, tag: u8, text: impl AsRef<[u8]>) -> Vec<u8> {
    tagged(0x31, sequence(&[id(kind), tagged(tag, text)]))
}

pub(super) fn extension(kind: &str, is_critical: bool, value: &[u8]) -> Vec<u8> {
    sequence(&[
        id(kind),
        bytes(if is_critical { "0101ff" } else { "" }),
        tagged(4, value),
    ])
}

#[derive(Clone)]
pub(super) enum Key {
    /// The Ed25519 key with this number. It signs without another process, and always alike.
    Numbered(u8),
    /// A key with which OpenSSL signs, by these options. `algorithm` is their encoded identifier.
    File {
        path: PathBuf,
        public: Vec<u8>,
        options: &'static str,
        algorithm: &'static str,
    },
}

impl Key {
    fn public(&self) -> Vec<u8> {
        match self {
            Self::Numbered(number) => sequence(&[
                bytes(ED25519),
                bit_string(pair(*number).public_key().as_ref()),
            ]),
            Self::File { public, .. } => public.clone(),
        }
    }

    fn id(&self) -> Vec<u8> {
        digest(&SHA256, &self.public()).as_ref()[..20].to_vec()
    }

    fn algorithm(&self) -> Vec<u8> {
        bytes(if let Self::File { algorithm, .. } = self {
            algorithm
        } else {
            ED25519
        })
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        match self {
            Self::Numbered(number) => pair(*number).sign(message).as_ref().to_vec(),
            Self::File { path, options, .. } => {
                let input = path.with_extension("message");
                std::fs::write(&input, message).unwrap();

                let mut command = Command::new("openssl");
                command
                    .args(["pkeyutl", "-sign", "-rawin", "-inkey"])
                    .arg(path)
                    .arg("-in")
                    .arg(input);

                super::output(command.args(options.split_whitespace()))
            }
        }
    }
}

fn pair(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

fn bit_string(content: &[u8]) -> Vec<u8> {
    tagged(3, [&[0], content].concat())
}

#[derive(Clone)]
pub(super) struct Certificate {
    /// As people count, from 1.
    pub(super) version: u8,
    pub(super) serial_number: Vec<u8>,
    /// The encoded parts of the name.
    pub(super) issuer: Vec<Vec<u8>>,
    pub(super) subject: Vec<Vec<u8>>,
    /// The digits of a UTCTime or a GeneralizedTime.
    pub(super) not_before: &'static str,
    pub(super) not_after: &'static str,
    pub(super) key: Key,
    pub(super) signer: Key,
    /// The keys that the two key identifiers name, if the certificate has them.
    pub(super) identified_keys: Option<(Key, Key)>,
    /// Each with its id, and encoded.
    pub(super) extensions: Vec<(&'static str, Vec<u8>)>,
    /// Changes the encoded fields before they are signed.
    pub(super) change_fields: fn(&mut Vec<Vec<u8>>),
    /// Changes the signed content, the algorithm and the signature.
    pub(super) change_signed: fn(&mut Vec<Vec<u8>>),
}

impl Certificate {
    /// A certificate without extensions, which has signed itself.
    fn new(name: &str, key: Key) -> Self {
        let subject = vec![
            attribute(ORGANIZATION, UTF8_STRING, "Dohle"),
            attribute(COMMON_NAME, UTF8_STRING, name),
        ];

        Self {
            version: 3,
            serial_number: [&[1], &key.id()[..8]].concat(),
            issuer: subject.clone(),
            subject,
            not_before: "200101000000Z",
            not_after: "400101000000Z",
            identified_keys: Some((key.clone(), key.clone())),
            signer: key.clone(),
            key,
            extensions: Vec::new(),
            change_fields: |_| {},
            change_signed: |_| {},
        }
    }

    pub(super) fn authority(name: &str, key: Key) -> Self {
        let mut certificate = Self::new(name, key);
        certificate.set(BASIC_CONSTRAINTS, true, &bytes("30030101ff"));
        certificate.set(KEY_USAGE, true, &bytes("03020106"));
        certificate
    }

    pub(super) fn remove(&mut self, kind: &str) {
        self.extensions.retain(|(other, _)| *other != kind);
    }

    pub(super) fn set(&mut self, kind: &'static str, is_critical: bool, value: &[u8]) {
        self.remove(kind);
        self.extensions
            .push((kind, extension(kind, is_critical, value)));
    }

    pub(super) fn issued_by(mut self, issuer: &Self) -> Self {
        self.issuer = issuer.subject.clone();
        self.signer = issuer.key.clone();
        self.identified_keys = self
            .identified_keys
            .map(|_| (self.key.clone(), issuer.key.clone()));
        self
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let time = |digits: &str| tagged(if digits.len() > 13 { 24 } else { 23 }, digits);
        let mut extensions: Vec<_> = self
            .extensions
            .iter()
            .map(|(_, encoded)| encoded.clone())
            .collect();

        if let Some((own, issuer)) = &self.identified_keys {
            extensions.insert(0, extension(SUBJECT_KEY_ID, false, &tagged(4, own.id())));

            extensions.insert(
                0,
                extension(
                    AUTHORITY_KEY_ID,
                    false,
                    &sequence(&[tagged(0x80, issuer.id())]),
                ),
            );
        }

        let mut fields = vec![
            if self.version == 1 {
                Vec::new()
            } else {
                tagged(0xA0, tagged(2, [self.version - 1]))
            },
            tagged(2, &self.serial_number),
            self.signer.algorithm(),
            sequence(&self.issuer),
            sequence(&[time(self.not_before), time(self.not_after)]),
            sequence(&self.subject),
            self.key.public(),
            if extensions.is_empty() {
                Vec::new()
            } else {
                tagged(0xA3, sequence(&extensions))
            },
        ];

        (self.change_fields)(&mut fields);

        let content = sequence(&fields);
        let mut parts = vec![
            content.clone(),
            self.signer.algorithm(),
            bit_string(&self.signer.sign(&content)),
        ];
        (self.change_signed)(&mut parts);

        sequence(&parts)
    }
}

/// What a peer sends, and what the other end trusts. It begins as a valid chain.
pub(super) struct Chain {
    /// From the root to the peer's certificate.
    pub(super) path: Vec<Certificate>,
    /// The positions of the certificates in the trust store.
    pub(super) trusted: Vec<usize>,
    /// The positions of the certificates that the peer sends, in their order.
    pub(super) sent: Vec<usize>,
    /// Further certificates, which come first in the trust store.
    pub(super) others_trusted: Vec<Certificate>,
    /// Further certificates, which the peer sends directly after its own.
    pub(super) others_sent_first: Vec<Certificate>,
    pub(super) others_sent_last: Vec<Certificate>,
    key_count: u8,
}

impl Chain {
    pub(super) fn new(intermediate_count: u8) -> Self {
        let mut path = vec![Certificate::authority("Root CA", Key::Numbered(0))];
        for number in 1..=intermediate_count {
            let authority = Certificate::authority(&format!("CA {number}"), Key::Numbered(number));
            path.push(authority.issued_by(path.last().unwrap()));
        }

        path.push(
            Certificate::new("Alice Doe", Key::Numbered(intermediate_count + 1))
                .issued_by(path.last().unwrap()),
        );

        Self {
            trusted: vec![0],
            sent: (1..path.len()).rev().collect(),
            path,
            others_trusted: Vec::new(),
            others_sent_first: Vec::new(),
            others_sent_last: Vec::new(),
            key_count: intermediate_count + 2,
        }
    }

    pub(super) fn new_key(&mut self) -> Key {
        self.key_count += 1;
        Key::Numbered(self.key_count)
    }

    /// Changes the subject or the key of a certificate, and of all references to it.
    pub(super) fn reissue(&mut self, at: usize, change: impl FnOnce(&mut Certificate)) {
        change(&mut self.path[at]);
        for at in at..self.path.len().min(at + 2) {
            self.path[at] = self.path[at]
                .clone()
                .issued_by(&self.path[at.saturating_sub(1)]);
        }
    }

    /// The trusted certificates, and the sent ones.
    pub(super) fn encode(&self) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
        let encode = |all: &[Certificate]| all.iter().map(Certificate::encode).collect::<Vec<_>>();
        let path = encode(&self.path);
        let at = |positions: &[usize]| {
            positions
                .iter()
                .map(|at| path[*at].clone())
                .collect::<Vec<_>>()
        };

        let first = encode(&self.others_sent_first);
        let last = encode(&self.others_sent_last);
        let sent = [at(&self.sent[..1]), first, at(&self.sent[1..]), last].concat();
        (
            [encode(&self.others_trusted), at(&self.trusted)].concat(),
            sent,
        )
    }
}

//! The public keys of an issuer (JWKS, RFC 7517), and the signatures that they verify.

use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use crate::error::FetchError;
use crate::jwt::{self, Jwt};

/// The supported algorithms. Shared secrets are left out: in a published set, they would let everyone sign.
pub(crate) const ALGORITHMS: [&str; 9] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA",
];

/// Why a key of a set cannot be used. The text continues a sentence that begins with the key.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum KeyError {
    #[error("is not for verifying signatures")]
    OtherUse,
    #[error("has a number that is missing or malformed")]
    MalformedNumber,
    #[error("is an RSA key with less than 2048 or more than 8192 bits")]
    RsaSize,
    #[error("is neither an RSA key nor on one of the curves P-256, P-384 and Ed25519")]
    UnsupportedType,
}

#[derive(Debug)]
enum KeyMaterial {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A point on a curve, which only one algorithm uses.
    Point(&'static str, UnparsedPublicKey<Vec<u8>>),
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Option<String>,
    material: KeyMaterial,
}

/// The keys for signatures in a set.
#[derive(Debug)]
pub(crate) struct KeySet {
    keys: Vec<Key>,
    /// The other keys, each with its id and the reason why it cannot be used.
    skipped: Vec<(Option<String>, KeyError)>,
}

impl KeySet {
    /// Skips keys of other kinds and for other uses. A set may be empty: the issuer has then withdrawn all keys.
    pub(crate) fn parse(text: &str) -> Result<Self, FetchError> {
        let set: Value = serde_json::from_str(text).map_err(FetchError::KeysNotJson)?;
        let mut keys = Vec::new();
        let mut skipped = Vec::new();
        for key in set["keys"].as_array().ok_or(FetchError::NoKeys)? {
            let text = |name: &str| key[name].as_str().map(str::to_owned);

            match KeyMaterial::parse(key) {
                Ok(material) => keys.push(Key {
                    id: text("kid"),
                    algorithm: text("alg"),
                    material,
                }),
                Err(reason) => skipped.push((text("kid"), reason)),
            }
        }

        Ok(Self { keys, skipped })
    }

    /// Whether one of the keys has signed the token. Keys and addresses in the token itself are ignored.
    pub(crate) fn has_signed(&self, token: &Jwt<'_>) -> bool {
        let algorithm = token.algorithm();
        let candidates = || {
            self.keys
                .iter()
                .filter(|key| names(token, &key.id) && key.material.suits(algorithm))
        };

        // As in Kafka, the algorithm that a key states only chooses between several. Providers write all sorts of
        // things there.
        let is_only_one = candidates().count() == 1;
        candidates()
            .filter(|key| is_only_one || key.algorithm.as_ref().is_none_or(|own| own == algorithm))
            .any(|key| key.material.has_signed(token))
    }

    /// Why a key that the token may refer to was skipped.
    pub(crate) fn reason_to_skip(&self, token: &Jwt<'_>) -> Option<KeyError> {
        self.skipped
            .iter()
            .find(|(id, _)| names(token, id))
            .map(|(_, reason)| *reason)
    }
}

/// Whether a token may refer to the key with this id.
fn names(token: &Jwt<'_>, id: &Option<String>) -> bool {
    token.header["kid"]
        .as_str()
        .is_none_or(|named| Some(named) == id.as_deref())
}

impl KeyMaterial {
    fn parse(key: &Value) -> Result<Self, KeyError> {
        let text = |name: &str| key[name].as_str();
        let verifies = key["key_ops"]
            .as_array()
            .is_none_or(|operations| operations.contains(&"verify".into()));
        if !verifies || text("use").is_some_and(|purpose| purpose != "sig") {
            return Err(KeyError::OtherUse);
        }

        // Kafka also reads ordinary base64, with line breaks.
        let bytes = |name| {
            let text = text(name).map(|text| {
                text.replace('+', "-")
                    .replace('/', "_")
                    .replace(char::is_whitespace, "")
            });

            text.and_then(|text| jwt::decode(&text))
                .ok_or(KeyError::MalformedNumber)
        };

        // Services in Java may add a zero for the sign.
        let number = |name| {
            bytes(name).map(|it| {
                it.into_iter()
                    .skip_while(|byte| *byte == 0)
                    .collect::<Vec<u8>>()
            })
        };

        let padded = |name, size: usize| {
            number(name).and_then(|it| {
                Ok([
                    vec![
                        0;
                        size.checked_sub(it.len())
                            .ok_or(KeyError::MalformedNumber)?
                    ],
                    it,
                ]
                .concat())
            })
        };

        let point =
            |size| Ok::<_, KeyError>([vec![4], padded("x", size)?, padded("y", size)?].concat());
        let on = |name, curve, point| Self::Point(name, UnparsedPublicKey::new(curve, point));
        Ok(match (text("kty"), text("crv")) {
            (Some("RSA"), _) => match number("n")? {
                n if (2048..=8192).contains(&(n.len() * 8)) => {
                    Self::Rsa(RsaPublicKeyComponents { n, e: number("e")? })
                }
                _ => return Err(KeyError::RsaSize),
            },
            (Some("EC"), Some("P-256")) => {
                on("ES256", &signature::ECDSA_P256_SHA256_FIXED, point(32)?)
            }
            (Some("EC"), Some("P-384")) => {
                on("ES384", &signature::ECDSA_P384_SHA384_FIXED, point(48)?)
            }
            (Some("OKP"), Some("Ed25519")) => on("EdDSA", &signature::ED25519, bytes("x")?),
            _ => return Err(KeyError::UnsupportedType),
        })
    }

    fn suits(&self, algorithm: &str) -> bool {
        match self {
            Self::Rsa(_) => rsa(algorithm).is_some(),
            Self::Point(own, _) => *own == algorithm,
        }
    }

    fn has_signed(&self, token: &Jwt<'_>) -> bool {
        let algorithm = token.algorithm();
        let signed = token.signed.as_bytes();
        let signature = &token.signature;

        match self {
            Self::Rsa(key) => {
                rsa(algorithm).is_some_and(|it| key.verify(it, signed, signature).is_ok())
            }
            Self::Point(own, key) => *own == algorithm && key.verify(signed, signature).is_ok(),
        }
    }
}

fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

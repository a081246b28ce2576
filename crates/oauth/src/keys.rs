//! The public keys of an issuer (JWKS, RFC 7517), and the signatures that they verify.

use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use crate::jwt::{self, Jwt};

/// Shared secrets are left out: in a published set, they would let everyone sign.
pub(crate) const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

#[derive(Debug)]
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A point on a curve, which only one algorithm uses.
    Point(&'static str, UnparsedPublicKey<Vec<u8>>),
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Option<String>,
    material: Material,
}

/// The keys for signatures in a set.
#[derive(Debug)]
pub(crate) struct KeySet(Vec<Key>);

impl KeySet {
    /// Skips keys of other kinds and for other uses. A set may be empty: the issuer has then withdrawn all keys.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let set: Value = serde_json::from_str(text).map_err(|error| format!("the keys are not JSON: {error}"))?;
        let keys = set["keys"].as_array().ok_or("the JSON has no list \"keys\"")?;
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    /// Whether one of the keys has signed the token. Keys and addresses in the token itself count for nothing.
    pub(crate) fn has_signed(&self, token: &Jwt<'_>) -> bool {
        let id = token.header["kid"].as_str();
        self.0.iter().any(|key| (id.is_none() || id == key.id.as_deref()) && key.has_signed(token))
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key[name].as_str();
        let bytes = |name| jwt::decode(text(name)?);
        // Services in Java may add a zero for the sign.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let padded =
            |name, size: usize| number(name).and_then(|it| Some([vec![0; size.checked_sub(it.len())?], it].concat()));
        let point = |size| Some([vec![4], padded("x", size)?, padded("y", size)?].concat());
        let on = |name, curve, point| Material::Point(name, UnparsedPublicKey::new(curve, point));
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => Material::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            ("EC", Some("P-256")) => on("ES256", &signature::ECDSA_P256_SHA256_FIXED, point(32)?),
            ("EC", Some("P-384")) => on("ES384", &signature::ECDSA_P384_SHA384_FIXED, point(48)?),
            ("OKP", Some("Ed25519")) => on("EdDSA", &signature::ED25519, bytes("x")?),
            _ => return None,
        };
        let (id, algorithm) = (text("kid").map(str::to_owned), text("alg").map(str::to_owned));
        text("use").is_none_or(|purpose| purpose == "sig").then_some(Self { id, algorithm, material })
    }

    fn has_signed(&self, token: &Jwt<'_>) -> bool {
        let (algorithm, signed, signature) = (token.algorithm(), token.signed.as_bytes(), &token.signature);
        self.algorithm.as_ref().is_none_or(|own| own == algorithm)
            && match &self.material {
                Material::Rsa(key) => rsa(algorithm).is_some_and(|it| key.verify(it, signed, signature).is_ok()),
                Material::Point(own, key) => *own == algorithm && key.verify(signed, signature).is_ok(),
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

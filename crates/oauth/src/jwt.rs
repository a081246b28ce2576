//! The compact form of JSON Web Tokens (RFC 7515, RFC 7519).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

/// The maximum size of a token, which is parsed before its sender is known. Even tokens with hundreds of roles are
/// smaller.
const BYTES_MAX: usize = 64 * 1024;

/// A token whose signature has not been checked.
pub(crate) struct Jwt<'a> {
    pub(crate) header: Value,
    pub(crate) claims: Value,
    /// The text that the signature covers.
    pub(crate) signed: &'a str,
    pub(crate) signature: Vec<u8>,
}

/// Decodes a part of a token. Some services add padding, although the standard forbids it.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

impl<'a> Jwt<'a> {
    /// Returns `None` if the token is malformed or larger than 64 KiB.
    pub(crate) fn parse(token: &'a str) -> Option<Self> {
        if token.len() > BYTES_MAX {
            return None;
        }

        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let object = |text| {
            serde_json::from_slice(&decode(text)?)
                .ok()
                .filter(Value::is_object)
        };

        Some(Self {
            header: object(header)?,
            claims: object(claims)?,
            signed,
            signature: decode(signature)?,
        })
    }

    pub(crate) fn algorithm(&self) -> &str {
        self.header["alg"].as_str().unwrap_or_default()
    }

    /// A claim that is a time, in milliseconds since 1970.
    pub(crate) fn time_ms(&self, name: &str) -> Option<i64> {
        self.claims[name]
            .as_f64()
            .map(|seconds| (seconds * 1000.0) as i64)
    }

    /// A claim that is a text or a list of texts.
    pub(crate) fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        let claim = &self.claims[name];
        claim
            .as_array()
            .map_or(std::slice::from_ref(claim), Vec::as_slice)
            .iter()
            .filter_map(Value::as_str)
    }
}

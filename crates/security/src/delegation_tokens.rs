//! Delegation tokens (KIP-48). The metadata has the id, the principals and the times of each token. Its password is
//! derived from the id and a secret that all nodes have in their settings, so neither the log nor a snapshot contains
//! it.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use dohle_protocol::records::metadata::DelegationTokenRecord;

use crate::Principal;
use crate::scram::{ScramHash, ScramKeys};

/// What a response has instead of a time if the request has failed.
pub const ERROR_TIMESTAMP: i64 = -1;

/// The value of `delegation.token.secret.key`.
#[derive(Clone)]
pub struct SecretKey(String);

/// The secret appears in no log.
impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretKey").finish_non_exhaustive()
    }
}

impl SecretKey {
    /// Creates the key from the text of the property.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// The 64 bytes with which requests name a token. In base64, they are its password.
    #[must_use]
    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        ScramHash::Sha512.hmac(self.0.as_bytes(), token_id.as_bytes())
    }

    /// The keys against which a login with a token is checked. This takes some milliseconds.
    #[must_use]
    pub fn scram_keys(&self, token_id: &str, hash: ScramHash) -> ScramKeys {
        let ScramKeys {
            salt, iterations, ..
        } = self.decoy(token_id, hash);
        hash.keys(
            &hash.salted_password(&password(&self.hmac(token_id)), &salt, iterations),
            &salt,
            iterations,
        )
    }

    /// Keys with the salt and the iterations of [`scram_keys`](Self::scram_keys) that no password matches.
    #[must_use]
    pub fn decoy(&self, token_id: &str, hash: ScramHash) -> ScramKeys {
        // A salt is public, so it must not be derived with the key that derives the password. No id contains a blank.
        ScramKeys::decoy(hash, &self.hmac("salts of tokens"), token_id, &[])
    }
}

/// The password with which a client logs in.
#[must_use]
pub fn password(hmac: &[u8]) -> String {
    BASE64.encode(hmac)
}

/// The inverse of [`password`]. Returns `None` if the text is not in base64.
#[must_use]
pub fn hmac_of(password: &str) -> Option<Vec<u8>> {
    // As in Java, the padding is optional.
    base64::engine::general_purpose::STANDARD_NO_PAD
        .decode(password.trim_end_matches('='))
        .ok()
}

/// Reads a principal as records store it, `User:alice`. Returns `None` if the text has no colon.
#[must_use]
pub fn parse_principal(text: &str) -> Option<Principal> {
    text.split_once(':')
        .map(|(kind, name)| Principal::new(kind, name))
}

/// The last millisecond since 1970 in which a token is valid, unless it is renewed.
#[must_use]
pub fn valid_until_ms(token: &DelegationTokenRecord) -> i64 {
    token.expiration_timestamp.min(token.max_timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tokens from Apache Kafka keep their passwords. The values are those of RFC 4231, section 4.3.
    #[test]
    fn password_is_the_hmac_sha_512_of_the_id() {
        let hmac = SecretKey::new("Jefe").hmac("what do ya want for nothing?");
        assert_eq!(
            (hmac.len(), &hmac[..8]),
            (64, &[0x16, 0x4b, 0x7a, 0x7b, 0xfc, 0xf8, 0x19, 0xe2][..])
        );

        let password = password(&hmac);
        assert_eq!(hmac_of(&password), Some(hmac.clone()));
        assert_eq!(hmac_of(password.trim_end_matches('=')), Some(hmac));
        assert_eq!(hmac_of("not base64"), None);
    }
}

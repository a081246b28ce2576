//! Comparison of secrets.

use ring::hmac;

/// Whether two secrets are equal. The time that this takes reveals nothing about where they differ.
pub(crate) fn are_equal(a: &[u8], b: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"comparison");
    hmac::verify(&key, b, hmac::sign(&key, a).as_ref()).is_ok()
}

//! Random parts of logins, and the credentials that a broker stores.

use dohle_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use dohle_seams::Randomness;
use dohle_seams::live::LiveRandomness;
use dohle_security::scram::{ITERATIONS_MAX, ScramHash};

const NONCE_BYTES: usize = 18;
const SALT_BYTES: usize = 32;

fn random<const SIZE: usize>() -> [u8; SIZE] {
    let mut bytes = [0; SIZE];
    LiveRandomness.fill(&mut bytes);
    bytes
}

/// Text that no other login contains.
pub(crate) fn nonce() -> String {
    hex::encode(random::<NONCE_BYTES>())
}

/// The change that gives a user this password for a mechanism. The password itself does not leave the client.
///
/// `iterations` is the number of times that the password is hashed, from 4096 to 16384. Brokers refuse other numbers.
#[must_use]
pub fn new_credential(
    user: &str,
    hash: ScramHash,
    iterations: u32,
    password: &str,
) -> ScramCredentialUpsertion {
    let salt = random::<SALT_BYTES>();
    ScramCredentialUpsertion {
        name: user.to_owned(),
        mechanism: hash.code(),
        iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
        salted_password: hash
            .salted_password(password, &salt, iterations.min(ITERATIONS_MAX))
            .into(),
        salt: salt.to_vec().into(),
    }
}

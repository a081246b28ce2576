//! Credentials for users that do not exist. A server shows salt and iterations before the client has proven anything,
//! so these must look like those of its real users, and be the same on every node and at every attempt.

use crate::scram::{ITERATIONS_MIN, ScramHash, ScramKeys};

const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

impl ScramKeys {
    /// Keys that no password matches. `models` are salts and iterations of real users, of which the keys imitate one;
    /// without any, they imitate those from Kafka's tools. All nodes share `secret`, and strangers do not know it.
    #[must_use]
    pub fn decoy(hash: ScramHash, secret: &[u8], user: &str, models: &[(&[u8], u32)]) -> Self {
        let seed = hash.hmac(secret, user.as_bytes());
        let random = (0_u32..).flat_map(|block| hash.hmac(&seed, &block.to_be_bytes()));
        let model = models.get(usize::from(seed[0]) % models.len().max(1));
        let salt = match model {
            Some((salt, _)) if !salt.iter().all(|byte| DIGITS.contains(byte)) => {
                random.take(salt.len()).collect()
            }
            _ => salt_of_java(random),
        };

        let iterations = model.map_or(ITERATIONS_MIN, |(_, iterations)| *iterations);
        Self {
            salt,
            iterations,
            stored_key: Vec::new(),
            server_key: Vec::new(),
        }
    }
}

/// A number of 130 bits in base 36, which is the salt that Kafka's tools make.
fn salt_of_java(random: impl Iterator<Item = u8>) -> Vec<u8> {
    let mut number: Vec<usize> = random.take(17).map(usize::from).collect();
    number[0] &= 0b11;

    let mut digits = Vec::new();
    while number.iter().any(|byte| *byte > 0) {
        let mut rest = 0;
        for byte in &mut number {
            let part = rest * 256 + *byte;
            *byte = part / DIGITS.len();
            rest = part % DIGITS.len();
        }

        digits.push(DIGITS[rest]);
    }

    digits.reverse();
    digits
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn decoys_have_the_forms_of_real_credentials() {
        let models: [(&[u8], u32); 2] =
            [(&[0xff; 64], 8192), (b"1k2j3h4g5f6d7s8a9q0w1e2r3t", 4096)];
        let form = |number: u32| {
            let keys = ScramKeys::decoy(ScramHash::Sha256, b"secret", &number.to_string(), &models);
            (
                keys.salt.iter().all(|byte| DIGITS.contains(byte)),
                keys.salt.len(),
                keys.iterations,
            )
        };

        let mut forms: BTreeSet<_> = (0..50).map(form).collect();
        // One of Java's salts in 60 is shorter.
        forms.remove(&(true, 24, 4096));
        assert_eq!(
            forms,
            BTreeSet::from([(false, 64, 8192), (true, 25, 4096), (true, 26, 4096)])
        );
    }
}

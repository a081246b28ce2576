//! Recognizes stored SCRAM credentials whose password is empty. Clients hash a password before they send it, so a
//! script whose secret was not set can store one, and earlier releases and Apache Kafka may have it in their metadata.

use std::collections::BTreeMap;

use dohle_security::scram::{ScramHash, ScramKeys};
use parking_lot::Mutex;

/// The number of results that are kept, which takes about 15 MB.
const RESULTS_MAX: usize = 100_000;

/// The results by stored key. A check takes milliseconds, far more than the rest of a login, so each credential gets
/// only one.
#[derive(Default)]
pub(super) struct EmptyPasswords(Mutex<BTreeMap<Vec<u8>, bool>>);

/// The keys appear in no log.
impl std::fmt::Debug for EmptyPasswords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmptyPasswords").finish_non_exhaustive()
    }
}

impl EmptyPasswords {
    /// Whether the password of a user's keys is empty. The first time, a warning names such a user.
    pub(super) fn includes(&self, user: &str, hash: ScramHash, keys: &ScramKeys) -> bool {
        if let Some(is_empty) = self.0.lock().get(&keys.stored_key) {
            return *is_empty;
        }

        let is_empty = hash.has_empty_password(keys);
        if is_empty {
            tracing::warn!(
                mechanism = hash.mechanism(),
                user,
                "a user cannot log in, because its password is empty"
            );
        }

        let mut results = self.0.lock();
        if results.len() >= RESULTS_MAX {
            results.pop_first();
        }

        results.insert(keys.stored_key.clone(), is_empty);
        is_empty
    }
}

//! Remembers the keys that a KDC has rejected, because realms lock an account after a few wrong ones.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_seams::Backoff;

use crate::PROTOCOL_ERRORS;
use crate::library::GssError;

/// The KDC has refused the proof of the key, its answer does not fit the key, or the library has given up on all ways
/// to prove it.
const WRONG_KEY: [i32; 3] = [
    PROTOCOL_ERRORS + 24,
    PROTOCOL_ERRORS + 31,
    PROTOCOL_ERRORS + 210,
];
/// Active Directory usually forgets wrong keys after half an hour at most. Other realms never do, so the delay doubles.
const BACKOFF: Backoff = Backoff::new(Duration::from_hours(1), Duration::MAX);

/// The last rejection of each set of keys, by its fingerprint. Times are those of the wall clock in milliseconds.
#[derive(Debug)]
pub(crate) struct Rejections(BTreeMap<u64, Rejection>);

#[derive(Debug)]
struct Rejection {
    error: GssError,
    at: i64,
    backoff: Backoff,
}

impl Rejections {
    pub(crate) const NONE: Self = Self(BTreeMap::new());

    /// Runs `login`, unless its keys have been rejected a short time ago.
    pub(crate) fn guard<T>(
        &mut self,
        fingerprint: u64,
        now: i64,
        login: impl FnOnce() -> Result<T, GssError>,
    ) -> Result<T, GssError> {
        let mut backoff = BACKOFF;

        if let Some(last) = self.0.get(&fingerprint) {
            let elapsed = Duration::from_millis(u64::try_from(now - last.at).unwrap_or(0));
            if elapsed < last.backoff.current_delay() {
                return Err(last.error.clone());
            }
            backoff = last.backoff;
        }

        match login() {
            Err(GssError { code, message }) if WRONG_KEY.contains(&code) => {
                let minutes = backoff.next_delay().as_secs() / 60;
                let message = format!(
                    "{message}. To lock no account, this key is not tried again for {minutes} minutes; a new key in the \
                     keytab is tried at once"
                );
                let error = GssError { code, message };
                self.0.insert(
                    fingerprint,
                    Rejection {
                        error: error.clone(),
                        at: now,
                        backoff,
                    },
                );

                Err(error)
            }
            result => {
                if result.is_ok() {
                    self.0.remove(&fingerprint);
                }
                result
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const UNREACHABLE: i32 = PROTOCOL_ERRORS + 156;

    /// Whether a KDC that answers with this code, or with a ticket for 0, is asked.
    fn asks(rejections: &mut Rejections, fingerprint: u64, now: i64, code: i32) -> bool {
        let mut is_asked = false;
        let result = rejections.guard(fingerprint, now, || {
            is_asked = true;

            if code == 0 {
                Ok(())
            } else {
                Err(GssError {
                    code,
                    message: String::new(),
                })
            }
        });

        assert_eq!(result.is_ok(), is_asked && code == 0);

        is_asked
    }

    #[test]
    fn pause_after_a_rejection_doubles_until_the_key_works() {
        let mut rejections = Rejections::NONE;
        let wrong = WRONG_KEY[0];
        let hours: Vec<_> = (0..24)
            .filter(|hour| asks(&mut rejections, 1, hour * HOUR, wrong))
            .collect();
        assert_eq!(hours, [0, 1, 3, 7, 15]);
        assert!(
            asks(&mut rejections, 1, 31 * HOUR, 0) && asks(&mut rejections, 1, 31 * HOUR, wrong)
        );
        assert!(
            !asks(&mut rejections, 1, 32 * HOUR - 1, 0) && asks(&mut rejections, 1, 32 * HOUR, 0)
        );
    }

    #[test]
    fn other_keys_and_other_errors_cause_no_pause() {
        let mut rejections = Rejections::NONE;
        assert!(
            asks(&mut rejections, 1, 0, UNREACHABLE) && asks(&mut rejections, 1, 0, WRONG_KEY[1])
        );
        assert!(asks(&mut rejections, 2, 0, 0) && !asks(&mut rejections, 1, 0, 0));
    }
}

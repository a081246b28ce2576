//! Decides which failed downloads of a partition are a finding. Nothing here has an effect.

use std::time::Duration;

use dohle_model::Offset;
use tokio::time::Instant;

use crate::error::TieringError;
use crate::manifest::RemoteSegment;

/// The time for which the downloads of one object have to fail.
const LASTING: Duration = Duration::from_secs(5);
/// How long a failure counts that no reader has met again. It exceeds the time limit of a request.
const REMEMBERED: Duration = Duration::from_secs(45);

/// The download that an operator should know about, if there is one.
#[derive(Debug, Default)]
pub(crate) struct DownloadFailure(Option<Failure>);

#[derive(Debug)]
struct Failure {
    /// The offset after the records that need the object.
    end: Offset,
    error: TieringError,
    first_at: Instant,
    last_at: Instant,
}

impl Failure {
    /// A missing or damaged object stays so until it is put back. The bucket's refusal may have ended unnoticed.
    fn is_current(&self, now: Instant) -> bool {
        self.error.is_damage() || now - self.last_at < REMEMBERED
    }
}

impl DownloadFailure {
    /// Notes the result of a download for the records below `end`.
    pub(crate) fn note(&mut self, end: Offset, result: Result<(), &TieringError>, now: Instant) {
        self.0.take_if(|known| !known.is_current(now));

        let Err(error) = result else {
            self.0.take_if(|known| known.end == end);
            return;
        };

        let is_refusal = matches!(error, TieringError::Bucket(_));
        match &mut self.0 {
            Some(known) if known.end == end && is_refusal => {
                known.last_at = now;
                if !known.error.is_damage() {
                    known.error = error.clone();
                }
            }
            // One object is enough to tell, and several that take turns would never seem to fail for long.
            Some(_) if is_refusal => {}
            _ if is_refusal || error.is_damage() => {
                self.0 = Some(Failure {
                    end,
                    error: error.clone(),
                    first_at: now,
                    last_at: now,
                });
            }
            _ => {}
        }
    }

    /// Forgets a failure whose object no reader will ask for again, because a manifest has replaced its segment.
    pub(crate) fn forget_unlisted(&mut self, segments: &[RemoteSegment]) {
        let is_listed = |key: &str| segments.iter().any(|it| key.contains(&it.id.to_string()));
        self.0.take_if(|known| {
            matches!(&known.error, TieringError::Missing(key) | TieringError::Damaged(key) if !is_listed(key))
        });
    }

    /// The error that is a finding, with the offset after the records that it concerns.
    pub(crate) fn lasting(&self, now: Instant) -> Option<(Offset, TieringError)> {
        let known = self.0.as_ref().filter(|known| known.is_current(now))?;
        let has_lasted = known.error.is_damage() || known.last_at - known.first_at >= LASTING;
        has_lasted.then(|| (known.end, known.error.clone()))
    }
}

#[cfg(test)]
mod tests {
    use dohle_bucket::BucketError;

    use super::*;

    #[test]
    fn refusal_counts_while_it_lasts_and_damage_until_the_object_is_read() {
        let refusal = TieringError::from(BucketError::Unavailable("403".to_owned()));
        let missing = TieringError::Missing("key".to_owned());
        let start = Instant::now();
        let mut failure = DownloadFailure::default();

        failure.note(Offset(5), Err(&refusal), start);
        failure.note(Offset(9), Err(&refusal), start + LASTING);
        assert_eq!(failure.lasting(start + LASTING), None);

        let now = start + LASTING;
        failure.note(Offset(5), Err(&refusal), now);
        assert_eq!(failure.lasting(now), Some((Offset(5), refusal.clone())));
        assert_eq!(failure.lasting(now + REMEMBERED), None);

        failure.note(Offset(9), Err(&missing), now);
        failure.note(Offset(9), Err(&refusal), now);
        failure.note(Offset(5), Ok(()), now);
        let later = now + 9 * REMEMBERED;
        assert_eq!(failure.lasting(later), Some((Offset(9), missing)));

        failure.note(Offset(9), Ok(()), later);
        assert_eq!(failure.lasting(later), None);
    }
}

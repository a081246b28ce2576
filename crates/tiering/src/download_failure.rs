//! Decides which failed downloads of a partition are a finding. Nothing here has an effect.

use std::time::Duration;

use dohle_model::{LeaderEpoch, Offset};
use tokio::time::Instant;

use crate::error::TieringError;

/// The time for which the downloads of one object have to fail.
const LASTING: Duration = Duration::from_secs(5);
/// How long a failure counts that no reader has met again. It exceeds the time limit of a request.
const REMEMBERED: Duration = Duration::from_secs(45);

/// The download that an operator should know about, if there is one.
#[derive(Debug, Default)]
pub(crate) struct DownloadFailure {
    failure: Option<Failure>,
    epoch: Option<LeaderEpoch>,
}

#[derive(Debug)]
struct Failure {
    /// The offset after the records that need the object.
    end: Offset,
    error: TieringError,
    /// Whether a leader has found the object missing or damaged, which it stays until a reader gets it. A refusal may
    /// have ended unnoticed, and a follower may never need the object again.
    is_permanent: bool,
    first_at: Instant,
    last_at: Instant,
}

impl Failure {
    fn is_current(&self, now: Instant) -> bool {
        self.is_permanent || now - self.last_at < REMEMBERED
    }
}

impl DownloadFailure {
    /// Notes the result of a download for the records below `end`.
    pub(crate) fn note(&mut self, end: Offset, result: Result<(), &TieringError>, now: Instant) {
        self.failure.take_if(|known| !known.is_current(now));

        let Err(error) = result else {
            self.failure.take_if(|known| known.end == end);
            return;
        };

        if !error.is_damage() && !matches!(error, TieringError::Bucket(_)) {
            return;
        }

        let is_permanent = error.is_damage() && self.epoch.is_some();
        match &mut self.failure {
            Some(known) if known.end == end && !is_permanent => {
                known.last_at = now;
                if !known.is_permanent {
                    known.error = error.clone();
                }
            }
            // One object is enough to tell, and several that take turns would never seem to fail for long.
            Some(_) if !is_permanent => {}
            _ => {
                self.failure = Some(Failure {
                    end,
                    error: error.clone(),
                    is_permanent,
                    first_at: now,
                    last_at: now,
                });
            }
        }
    }

    /// Forgets the failure of another leader epoch. The readers have moved on, so none may come to end it. `epoch` is
    /// `None` for a follower.
    pub(crate) fn in_epoch(&mut self, epoch: Option<LeaderEpoch>) -> &mut Self {
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.failure = None;
        }

        self
    }

    /// The error that is a finding, with the offset after the records that it concerns.
    pub(crate) fn lasting(&self, now: Instant) -> Option<(Offset, TieringError)> {
        let known = self
            .failure
            .as_ref()
            .filter(|known| known.is_current(now))?;
        let has_lasted = known.is_permanent || known.last_at - known.first_at >= LASTING;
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
        failure.in_epoch(Some(LeaderEpoch(1)));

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
        assert_eq!(failure.lasting(later), Some((Offset(9), missing.clone())));

        failure.note(Offset(9), Ok(()), later);
        assert_eq!(failure.lasting(later), None);

        failure.note(Offset(9), Err(&missing), now);
        assert_eq!(failure.in_epoch(None).lasting(now), None);

        // A follower reports damage only while it keeps meeting it.
        failure.note(Offset(9), Err(&missing), now);
        assert_eq!(failure.lasting(now), None);
        failure.note(Offset(9), Err(&missing), now + LASTING);
        assert!(failure.lasting(now + LASTING).is_some());
    }
}

//! Notices when moves no longer come closer to their end, so that nothing waits for them for ever.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_client::PartitionName;
use dohle_client::admin::balance::RunningMove;
use tokio::time::Instant;

use super::listed;

/// How many partitions a message names.
const NAMED_MAX: usize = 5;

/// The progress of some moves.
pub(super) struct StallWatch {
    limit: Duration,
    partitions: BTreeSet<PartitionName>,
    /// The fewest bytes that these partitions have had left to copy. Their producers may outrun the copies.
    least_bytes: u64,
    since: Instant,
    observed_at: Instant,
}

impl StallWatch {
    pub(super) fn new(limit: Duration) -> Self {
        let now = Instant::now();
        Self {
            limit,
            partitions: BTreeSet::new(),
            least_bytes: 0,
            since: now,
            observed_at: now,
        }
    }

    /// Does not count the time since the last call. A broker that keeps restarting must not renew the limit.
    pub(super) fn pause(&mut self, now: Instant) {
        self.since += now.duration_since(std::mem::replace(&mut self.observed_at, now));
    }

    /// Notes the moves under way. Returns a sentence that names them if none has begun or ended for the limit, and they
    /// have no less left to copy than before.
    pub(super) fn observe<'a>(
        &mut self,
        moves: impl Iterator<Item = (&'a PartitionName, &'a RunningMove)>,
        now: Instant,
    ) -> Option<String> {
        self.observed_at = now;

        let (partitions, left): (BTreeSet<_>, Vec<u64>) = moves
            .map(|(name, it)| (name.clone(), it.total_bytes - it.copied_bytes))
            .unzip();
        let left_bytes = left.iter().sum();
        if partitions.is_empty() || partitions != self.partitions || left_bytes < self.least_bytes {
            self.partitions = partitions;
            self.least_bytes = left_bytes;
            self.since = now;
            return None;
        }

        (now.duration_since(self.since) >= self.limit).then(|| {
            format!(
                "These moves have not come closer to their end for {} s: {}.",
                self.limit.as_secs(),
                self.names()
            )
        })
    }

    /// The partitions of the last observation, such as "a-0, a-1".
    pub(super) fn names(&self) -> String {
        let names = self
            .partitions
            .iter()
            .take(NAMED_MAX)
            .map(|(topic, index)| format!("{topic}-{index}"));

        listed(
            names.chain((self.partitions.len() > NAMED_MAX).then(|| "...".to_owned())),
            ", ",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_are_stalled_only_if_what_they_have_left_does_not_fall() {
        let mut watch = StallWatch::new(Duration::from_secs(10));
        let start = Instant::now();
        let name = ("t".to_owned(), 0);
        for (seconds, total_bytes, copied_bytes, is_stalled) in [
            (0, 100, 0, false),
            (20, 100, 10, false),
            (29, 200, 50, false),
            (30, 300, 200, true),
            (31, 300, 250, false),
        ] {
            let running = RunningMove {
                total_bytes,
                copied_bytes,
                ..RunningMove::default()
            };
            let found = watch.observe(
                [(&name, &running)].into_iter(),
                start + Duration::from_secs(seconds),
            );
            assert_eq!(
                found.is_some_and(|text| text.ends_with("10 s: t-0.")),
                is_stalled,
                "after {seconds} s"
            );
        }
    }

    #[test]
    fn pauses_delay_the_limit_but_do_not_renew_it() {
        let mut watch = StallWatch::new(Duration::from_secs(10));
        let start = Instant::now();
        let name = ("t".to_owned(), 0);
        let running = RunningMove {
            total_bytes: 100,
            ..RunningMove::default()
        };
        let stalls = [0, 106, 212].map(|seconds| {
            watch.pause(start + Duration::from_secs(u64::saturating_sub(seconds, 6)));
            watch
                .observe(
                    [(&name, &running)].into_iter(),
                    start + Duration::from_secs(seconds),
                )
                .is_some()
        });

        assert_eq!(stalls, [false, false, true]);
    }
}

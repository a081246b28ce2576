//! Decides whether a copy of a compacted log is consistent. Performs no I/O.
//!
//! A follower reads its leader's log over some time. If it gets a value, and the leader removes both the value and its
//! tombstone before the follower gets that far, the key is back. The same holds for the records of a transaction and
//! their marker. The follower only sees a gap, and cannot tell what was there. So it accepts gaps only while it copies
//! the log from its start, from one leader, and in one of three cases:
//!
//! - The leader retains tombstones and markers for followers that are catching up, as Dohle does.
//! - A second reading shows that the leader still has every record that was copied before the gap.
//! - Such a reading has shown that the leader has compacted its log, and the next copy takes less than half of
//!   `delete.retention.ms`. Before that compaction, Apache Kafka may hold a value together with a copied tombstone
//!   whose time is up, and remove both at once.

use std::time::Duration;

use dohle_log::{batch_headers, has_gap};
use dohle_model::Offset;
use tokio::time::Instant;

use crate::partition::leading::leader_state::DELETES_RETAINED_FOR;

/// For how long a leader keeps the tombstones and markers that a follower has yet to copy.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DeleteRetention {
    /// As long as the follower is catching up.
    WhileFetching,
    /// `delete.retention.ms`
    Fixed(Duration),
}

/// The times and conditions of a response with records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchRound {
    pub(crate) retention: DeleteRetention,
    /// When the request was sent.
    pub(crate) sent_at: Instant,
    pub(crate) now: Instant,
    /// Whether the follower lacked committed or compacted records, so that it cannot be in the ISR.
    pub(crate) is_catching_up: bool,
}

/// The time during which a follower may accept gaps. The default has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GapLease {
    since: Option<Instant>,
}

impl GapLease {
    /// The lease of a log that was empty before `round`.
    pub(crate) fn begin(round: FetchRound) -> Self {
        Self {
            since: round.is_catching_up.then_some(round.sent_at),
        }
    }

    /// The lease after another response. Half of the leader's time is left as a margin.
    pub(crate) fn after(self, round: FetchRound) -> Self {
        let within = |time: Duration| {
            self.since
                .filter(|since| round.now.duration_since(*since) < time / 2)
        };

        match round.retention {
            DeleteRetention::WhileFetching => {
                let renew = |since| {
                    if round.is_catching_up {
                        round.sent_at
                    } else {
                        since
                    }
                };

                Self {
                    since: within(DELETES_RETAINED_FOR).map(renew),
                }
            }
            DeleteRetention::Fixed(time) => Self {
                since: within(time),
            },
        }
    }

    pub(crate) fn is_valid(self) -> bool {
        self.since.is_some()
    }
}

/// What the leader has returned from the start of its log up to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Prefix {
    end: Offset,
    /// The number of batches and records. Compaction only removes some, so an equal number means equal content.
    count: i64,
}

impl Prefix {
    /// Adds the batches that begin before `limit`.
    fn extend(&mut self, records: &[u8], limit: Offset) {
        for header in batch_headers(records) {
            if header.base_offset < limit.0 {
                self.count += 1 + i64::from(header.record_count);
            }
            self.end = Offset(header.last_offset() + 1);
        }
    }
}

/// The state of a resync after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Incomplete,
    /// The copy can replace the old log. That must happen before the next fetch, with which the replica may join the
    /// ISR.
    Complete,
    /// The leader has compacted what was copied, and the copy has to begin again.
    Outdated,
}

/// How far a resync has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResyncProgress {
    start: Offset,
    copied: Prefix,
    lease: GapLease,
    /// What was copied before the last gap that the lease did not cover.
    unverified: Option<Prefix>,
    /// How far `unverified` has been read for the second time. `None` until all committed records are copied.
    reread: Option<Prefix>,
    /// Whether a second reading has shown a compaction.
    has_leader_compacted: bool,
}

impl ResyncProgress {
    /// A resync of a log that begins at `start`.
    pub(super) fn new(start: Offset) -> Self {
        let copied = Prefix {
            end: start,
            count: 0,
        };

        Self {
            start,
            copied,
            lease: GapLease::default(),
            unverified: None,
            reread: None,
            has_leader_compacted: false,
        }
    }

    /// Another copy from the same leader.
    pub(super) fn restart_at(self, start: Offset) -> Self {
        Self {
            has_leader_compacted: self.has_leader_compacted,
            ..Self::new(start)
        }
    }

    pub(crate) fn fetch_offset(&self) -> Offset {
        self.reread.unwrap_or(self.copied).end
    }

    pub(super) fn lease(&self) -> GapLease {
        self.lease
    }

    /// Whether the next records go into the copy. Otherwise they are only counted.
    pub(super) fn is_copying(&self) -> bool {
        self.reread.is_none()
    }

    /// Applies the records from [`Self::fetch_offset`] on. The copy has to reach `required_end`.
    pub(super) fn advance(
        &mut self,
        records: &[u8],
        round: FetchRound,
        required_end: Offset,
    ) -> Outcome {
        if let (Some(reread), Some(unverified)) = (&mut self.reread, self.unverified) {
            reread.extend(records, unverified.end);
            if reread.end < unverified.end {
                return Outcome::Incomplete;
            }

            let is_outdated = reread.count != unverified.count;
            self.has_leader_compacted |= is_outdated;
            return if is_outdated {
                Outcome::Outdated
            } else {
                Outcome::Complete
            };
        }

        // One response comes from one segment, which compaction replaces as a whole.
        let is_first = self.copied.count == 0;
        self.lease = if is_first {
            GapLease::begin(round)
        } else {
            self.lease.after(round)
        };

        let is_reliable =
            self.has_leader_compacted || matches!(round.retention, DeleteRetention::WhileFetching);
        let is_covered = is_first || (is_reliable && self.lease.is_valid());
        if !is_covered && has_gap(records, self.copied.end) {
            self.unverified = Some(self.copied);
        }

        self.copied.extend(records, Offset(i64::MAX));
        if self.copied.end < required_end {
            return Outcome::Incomplete;
        }

        self.reread = self.unverified.map(|_| Prefix {
            end: self.start,
            count: 0,
        });

        if self.reread.is_some() {
            Outcome::Incomplete
        } else {
            Outcome::Complete
        }
    }
}

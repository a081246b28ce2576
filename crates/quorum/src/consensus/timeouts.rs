//! How long a replica waits for its leader, and a leader for its majority.
//!
//! The consensus library has fixed times, which fit a local network. Where messages take longer, these times grow with
//! the longest recent delay, up to `controller.quorum.fetch.timeout.ms`, for which Kafka always waits. The library
//! starts no election without a pre-vote, so a replica waits longer by neither sending nor granting one.

use std::collections::VecDeque;
use std::time::Duration;

use dohle_config::ServerConfig;
use openraft::type_config::alias::InstantOf;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::consensus::types::{Types, Vote};

/// The period of the measurements. A delay counts for one to two of these.
const PERIOD: Duration = Duration::from_secs(30);
/// The multiple of the longest delay for which a follower waits.
const ELECTION_FACTOR: u32 = 3;
/// The multiple for a leader, which waits longer: the age of its last confirmation reaches two round trips.
const LEASE_FACTOR: u32 = 4;
/// How many leaders are remembered. A message of the leader before the current one shows that it was only late.
const LEADERS_REMEMBERED: usize = 2;

#[derive(Debug, Default)]
struct State {
    /// The longest delays of the last periods, each with the time of the first delay in it.
    peaks: VecDeque<(Instant, Duration)>,
    /// When this replica last answered a leader, voted, or stood for election.
    last_contact: Option<Instant>,
    /// When this replica last answered each of the latest leaders.
    leaders: VecDeque<(Vote, Instant)>,
    /// The messages of leaders whose responses wait for this replica's disk. The leader sends no heartbeat meanwhile.
    unanswered: usize,
    /// Counts the reasons to give up a pre-vote.
    interruptions: u64,
    /// While this replica leads: the latest confirmation by a majority, and when it was first seen.
    confirmation: Option<(Confirmation, Instant)>,
}

/// A leader, and when it sent the latest message that a majority has answered.
pub(crate) type Confirmation = (Vote, Option<InstantOf<Types>>);

impl State {
    fn peak(&self, now: Instant) -> Duration {
        let recent = self
            .peaks
            .iter()
            .filter(|(since, _)| now < *since + 2 * PERIOD);
        recent.map(|(_, peak)| *peak).max().unwrap_or_default()
    }

    fn note_delay(&mut self, delay: Duration, now: Instant) {
        match self
            .peaks
            .front_mut()
            .filter(|(since, _)| now < *since + PERIOD)
        {
            Some((_, peak)) => *peak = delay.max(*peak),
            None => self.peaks.push_front((now, delay)),
        }

        self.peaks.truncate(2);
    }
}

/// The time limits of a replica, and the measurements that they follow.
#[derive(Debug)]
pub(crate) struct Timeouts {
    pub(crate) heartbeat_interval: Duration,
    /// The maximum of all limits. A longer delay is an outage, and says nothing about the next message.
    max: Duration,
    state: Mutex<State>,
}

impl Timeouts {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        Self::with_max(Duration::from_millis(
            u64::try_from(config.controller_quorum_fetch_timeout_ms).unwrap_or(0),
        ))
    }

    /// With Kafka's default of 2 s, heartbeats are 50 ms apart, and a follower on a local network takes over after 450
    /// to 600 ms.
    fn with_max(max: Duration) -> Self {
        let heartbeat_interval = (max / 40).max(Duration::from_millis(10));
        Self {
            heartbeat_interval,
            max,
            state: Mutex::default(),
        }
    }

    /// The library's range for the time between two attempts to be elected. A follower first waits for the larger one,
    /// too.
    pub(crate) fn election_range(&self) -> (Duration, Duration) {
        (3 * self.heartbeat_interval, 6 * self.heartbeat_interval)
    }

    /// How long a leader may act without hearing from a majority. Afterwards another one may have been elected.
    pub(crate) fn lease(&self, now: Instant) -> Duration {
        (LEASE_FACTOR * self.state.lock().peak(now))
            .min(self.max)
            .max(2 * self.election_range().1)
    }

    /// Whether a leader sends heartbeats. One that no majority answers would keep those that do answer from electing
    /// another. So it falls silent for long enough for an election, and then tries again.
    pub(crate) fn may_send_heartbeat(&self, latest: Confirmation, now: Instant) -> bool {
        let lease = self.lease(now);
        let silence = self.max + 4 * self.election_range().1;
        let mut state = self.state.lock();
        let since = state
            .confirmation
            .filter(|(known, _)| *known == latest)
            .map_or(now, |(_, since)| since);
        state.confirmation = Some((latest, since));

        (now - since).as_nanos() % (lease + silence).as_nanos() < lease.as_nanos()
    }

    /// Whether no leader or candidate has been in contact for so long that an election is due.
    pub(crate) fn is_leader_missing(&self, now: Instant) -> bool {
        let state = self.state.lock();
        let timeout = (ELECTION_FACTOR * state.peak(now))
            .min(self.max)
            .max(self.election_range().0);

        state.unanswered == 0
            && state
                .last_contact
                .is_none_or(|contact| now >= contact + timeout)
    }

    /// Whether a leader is in contact, and this replica keeps up with it. One whose disk is stalled would not learn of
    /// a successor.
    pub(crate) fn follows_leader(&self, now: Instant) -> bool {
        let has_answered = self
            .state
            .lock()
            .last_contact
            .is_some_and(|contact| now < contact + self.max);
        has_answered && !self.is_leader_missing(now)
    }

    /// Records how long another replica took to answer a small message.
    pub(crate) fn on_round_trip(&self, time: Duration, now: Instant) {
        if time < self.max {
            self.state.lock().note_delay(time, now);
        }
    }

    /// Records that this replica has voted, for another one or for itself. The winner needs some time to make itself
    /// heard.
    pub(crate) fn on_vote(&self, now: Instant) {
        let mut state = self.state.lock();
        state.last_contact = Some(now);
        state.interruptions += 1;
    }

    /// Gives up the pre-votes of this replica that are under way. Distant replicas would otherwise all pass theirs at
    /// the same time, and then split the votes.
    pub(crate) fn yield_to_candidate(&self) {
        self.state.lock().interruptions += 1;
    }

    /// A number that changes whenever the responses to earlier pre-votes must be ignored.
    pub(crate) fn interruptions(&self) -> u64 {
        self.state.lock().interruptions
    }

    /// Records the arrival of a heartbeat or of entries. The leader counts as present until the result is dropped.
    pub(crate) fn on_append(&self, leader: Vote, now: Instant) -> PendingAppend<'_> {
        let mut state = self.state.lock();
        let last = state
            .leaders
            .iter()
            .find(|(known, _)| *known == leader)
            .map(|(_, at)| now - *at);

        let is_delay = |gap: &Duration| (2 * self.heartbeat_interval..self.max).contains(gap);
        if let Some(gap) = last.filter(|gap| state.unanswered == 0 && is_delay(gap)) {
            state.note_delay(gap, now);
        }

        state.unanswered += 1;
        PendingAppend {
            timeouts: self,
            leader,
            is_outdated: false,
        }
    }
}

/// A message of a leader that has not been answered yet.
pub(crate) struct PendingAppend<'a> {
    timeouts: &'a Timeouts,
    leader: Vote,
    /// Whether the sender no longer leads.
    pub(crate) is_outdated: bool,
}

impl Drop for PendingAppend<'_> {
    fn drop(&mut self) {
        let mut state = self.timeouts.state.lock();
        let now = Instant::now();
        state.unanswered -= 1;
        state.leaders.retain(|(known, _)| *known != self.leader);

        if !self.is_outdated {
            state.leaders.push_front((self.leader, now));
            state.leaders.truncate(LEADERS_REMEMBERED);
            state.last_contact = Some(now);
            state.interruptions += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::DirectoryId;
    use tokio::time::advance;

    use super::*;
    use crate::consensus::replica::ReplicaKey;

    const MS: Duration = Duration::from_millis(1);

    fn leader(term: u64) -> Vote {
        Vote::new_committed(
            term,
            ReplicaKey {
                id: 1,
                directory: DirectoryId::UNASSIGNED,
            },
        )
    }

    /// A follower that has received two heartbeats, `gap` apart.
    async fn follower(gap: Duration) -> Timeouts {
        let timeouts = Timeouts::with_max(2000 * MS);
        drop(timeouts.on_append(leader(1), Instant::now()));
        advance(gap).await;
        drop(timeouts.on_append(leader(1), Instant::now()));
        timeouts
    }

    /// For how many milliseconds from now the leader counts as present.
    fn waits_for(timeouts: &Timeouts) -> u32 {
        (0..10_000)
            .find(|time| timeouts.is_leader_missing(Instant::now() + *time * MS))
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_follows_delays_but_not_outages() {
        for (gap, timeout) in [(60, 150), (300, 900), (1500, 2000), (5000, 150)] {
            assert_eq!(
                waits_for(&follower(gap * MS).await),
                timeout,
                "after a gap of {gap} ms"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn delay_is_forgotten_within_a_minute() {
        let timeouts = follower(400 * MS).await;
        assert_eq!(timeouts.lease(Instant::now()), 1600 * MS);

        advance(2 * PERIOD).await;
        drop(timeouts.on_append(leader(1), Instant::now()));
        assert_eq!(
            (waits_for(&timeouts), timeouts.lease(Instant::now())),
            (150, 600 * MS)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn late_message_of_a_replaced_leader_counts_as_a_delay() {
        let timeouts = follower(50 * MS).await;
        advance(600 * MS).await;
        drop(timeouts.on_append(leader(2), Instant::now()));
        timeouts.on_append(leader(1), Instant::now()).is_outdated = true;
        assert_eq!(waits_for(&timeouts), 1800);
    }

    #[tokio::test(start_paused = true)]
    async fn leader_is_not_missing_while_it_waits_for_this_replica() {
        let timeouts = follower(50 * MS).await;
        let append = timeouts.on_append(leader(1), Instant::now());
        advance(1000 * MS).await;
        assert!(!timeouts.is_leader_missing(Instant::now()));
        drop(append);
        assert_eq!(waits_for(&timeouts), 150);
    }

    #[tokio::test(start_paused = true)]
    async fn replica_that_cannot_answer_does_not_vouch_for_its_leader() {
        let timeouts = follower(50 * MS).await;
        let _append = timeouts.on_append(leader(1), Instant::now());
        assert!(timeouts.follows_leader(Instant::now() + 1000 * MS));
        assert!(!timeouts.follows_leader(Instant::now() + 2000 * MS));
    }
}

//! The quorum as seen by its leader: its replicas and how far each of them is.
//!
//! Offsets are those of Kafka's metadata log. The offset of an entry is its index, regardless of
//! how many records it contains.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dohle_controller::{QuorumKind, VoterContact};
use dohle_metadata::{Image, features};
use dohle_model::{DirectoryId, Uuid};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::consensus::history_check;
use crate::consensus::moved_voters::MovedVoters;
use crate::consensus::peer_foundings::PeerFoundings;
use crate::consensus::replica::{Endpoints, Member, ReplicaKey, StaticVoters};
use crate::consensus::timeouts::Timeouts;
use crate::consensus::types::{LogId, Membership, Types, Vote, has_recorded_directories};
use crate::controller::statistics::{DecisionCounts, DecisionStatistics};
use crate::error::QuorumError;
use crate::following::subscription::Publications;

/// The metrics of the consensus library.
#[derive(Clone)]
pub(crate) struct Metrics {
    latest: WatchReceiverOf<Types, RaftMetrics<Types>>,
    pub(crate) timeouts: Arc<Timeouts>,
    static_voters: StaticVoters,
    publications: Arc<Publications>,
    /// The directory ids that replicas have reported, for those whose keys have none.
    reported_directories: Arc<Mutex<BTreeMap<i32, DirectoryId>>>,
    pub(crate) decisions: Arc<DecisionCounts>,
    pub(crate) foundings: Arc<PeerFoundings>,
    pub(crate) moved_voters: Arc<MovedVoters>,
}

/// Whether the metrics are those of a leader.
fn is_leader(metrics: &RaftMetrics<Types>) -> bool {
    metrics.vote.committed && metrics.vote.leader_id.voted_for == metrics.id
}

impl Metrics {
    pub(crate) fn new(
        latest: WatchReceiverOf<Types, RaftMetrics<Types>>,
        timeouts: Arc<Timeouts>,
        static_voters: StaticVoters,
        moved_voters: MovedVoters,
        publications: Arc<Publications>,
        knows_cluster: bool,
    ) -> Self {
        Self {
            foundings: Arc::new(PeerFoundings::new(Arc::clone(&publications), knows_cluster)),
            moved_voters: Arc::new(moved_voters),
            latest,
            timeouts,
            static_voters,
            publications,
            reported_directories: Arc::default(),
            decisions: Arc::default(),
        }
    }

    /// Notes the directory id with which a replica has answered.
    pub(crate) fn on_answer(&self, replica: ReplicaKey, directory: DirectoryId) {
        if replica.directory == DirectoryId::UNASSIGNED {
            self.reported_directories
                .lock()
                .insert(replica.id, directory);
        }
    }

    /// Whether this replica must neither vote nor stand for election: it has no entry beyond the founding voters,
    /// although its cluster exists.
    pub(crate) fn is_held_back(&self) -> bool {
        self.last_index() <= Some(0) && self.foundings.knows_cluster()
    }

    /// See [`history_check::decided_at_ms`].
    pub(crate) fn decided_at_ms(&self, last: LogId) -> i64 {
        history_check::decided_at_ms(&self.publications, last)
    }

    /// Whether the voters can change.
    pub(crate) fn quorum_kind(&self) -> QuorumKind {
        self.kind_of(self.latest.borrow_watched().membership_config.membership())
    }

    fn kind_of(&self, membership: &Membership) -> QuorumKind {
        let is_unidentified = |voter: &ReplicaKey| voter.directory == DirectoryId::UNASSIGNED;
        let was_founded_dynamic =
            self.static_voters.is_empty() && !membership.voter_ids().any(|it| is_unidentified(&it));
        if was_founded_dynamic || self.is_upgraded(membership) {
            return QuorumKind::Dynamic;
        }

        let unidentified = membership
            .voter_ids()
            .map(|voter| self.identify_in(membership, voter))
            .find(is_unidentified);

        QuorumKind::Static {
            unidentified_voter: unidentified.map(|voter| voter.id),
        }
    }

    /// Whether the quorum was static, and has become dynamic. The image lags behind the membership after a start, and
    /// the membership no longer shows it once all former voters are gone.
    fn is_upgraded(&self, membership: &Membership) -> bool {
        has_recorded_directories(membership)
            || features::has_upgraded_quorum(&self.publications.image())
    }

    /// The key of a member as Kafka's requests have it: with its directory id, if that is known.
    pub(crate) fn identify(&self, replica: ReplicaKey) -> ReplicaKey {
        self.identify_in(
            self.latest.borrow_watched().membership_config.membership(),
            replica,
        )
    }

    fn identify_in(&self, membership: &Membership, replica: ReplicaKey) -> ReplicaKey {
        let recorded = membership
            .get_node(&replica)
            .map_or(replica, |member| member.identify(replica));
        if recorded.directory != DirectoryId::UNASSIGNED {
            return recorded;
        }

        self.reported_directories
            .lock()
            .get(&replica.id)
            .map_or(replica, |reported| ReplicaKey {
                directory: *reported,
                ..replica
            })
    }

    /// The key under which the membership has, or would have, the replica that a request names.
    pub(crate) fn member_key(&self, named: ReplicaKey) -> ReplicaKey {
        let former_static = ReplicaKey {
            directory: DirectoryId::UNASSIGNED,
            ..named
        };
        if self.is_member(former_static) && self.identify(former_static) == named {
            former_static
        } else {
            named
        }
    }

    /// The directory id that the log records for a former static voter.
    pub(crate) fn recorded_directory(&self, replica: ReplicaKey) -> Option<DirectoryId> {
        self.latest
            .borrow_watched()
            .membership_config
            .membership()
            .get_node(&replica)?
            .directory
    }

    /// What the log has to record of a member, so that neither `controller.quorum.voters` nor its answers are needed to
    /// know it.
    pub(crate) fn complete_member(&self, replica: ReplicaKey) -> Member {
        Member {
            endpoints: self.endpoints_of(replica),
            directory: Some(self.identify(replica).directory),
        }
    }

    /// The current leader's `node.id` and the epoch in which it leads, -1 for an unknown leader.
    pub(crate) fn leader(&self) -> (i32, i32) {
        let metrics = self.latest.borrow_watched();
        let leader = metrics.current_leader.map_or(-1, |leader| leader.id);
        (
            leader,
            i32::try_from(metrics.current_term).unwrap_or(i32::MAX),
        )
    }

    /// Whether this replica leads, and has heard from a majority recently.
    pub(crate) fn leads(&self) -> bool {
        let metrics = self.latest.borrow_watched();
        is_leader(&metrics) && self.is_within_lease(&metrics)
    }

    /// Whether a majority has confirmed recently that this replica leads.
    pub(crate) fn has_majority(&self) -> bool {
        self.is_within_lease(&self.latest.borrow_watched())
    }

    /// Whether the others may have elected a successor of this leader. One of two voters cannot.
    pub(crate) fn may_have_been_replaced(&self) -> bool {
        !self.has_majority() && self.voter_keys().len() > 2
    }

    /// Whether this replica, which leads with `vote`, sends heartbeats now.
    pub(crate) fn may_send_heartbeat(&self, vote: Vote) -> bool {
        let acked = self
            .latest
            .borrow_watched()
            .last_quorum_acked
            .map(|acked| *acked);

        self.is_alone()
            || self
                .timeouts
                .may_send_heartbeat((vote, acked), Instant::now())
    }

    fn is_within_lease(&self, metrics: &RaftMetrics<Types>) -> bool {
        metrics.membership_config.membership().voter_ids().count() < 2
            || metrics
                .last_quorum_acked
                .is_some_and(|acked| acked.elapsed() < self.timeouts.lease(Instant::now()))
    }

    /// Waits until every entry of the log is applied.
    pub(crate) async fn everything_applied(&self) {
        let mut latest = self.latest.clone();
        loop {
            {
                let metrics = latest.borrow_watched();
                if metrics.last_applied.map(|applied| applied.index) >= metrics.last_log_index {
                    return;
                }
            }

            if latest.changed().await.is_err() {
                // The replica has stopped.
                return std::future::pending().await;
            }
        }
    }

    /// Whether this replica is the only voter.
    pub(crate) fn is_alone(&self) -> bool {
        let metrics = self.latest.borrow_watched();
        let mut voters = metrics.membership_config.membership().voter_ids();
        voters.next() == Some(metrics.id) && voters.next().is_none()
    }

    /// The listener names, hosts and ports of all voters, by `node.id`.
    pub(crate) fn voter_endpoints(&self) -> Vec<(i32, Endpoints)> {
        let metrics = self.latest.borrow_watched();
        let membership = metrics.membership_config.membership();
        membership
            .voter_ids()
            .map(|voter| (voter.id, self.endpoints_in(membership, voter)))
            .collect()
    }

    /// The voters.
    pub(crate) fn voter_keys(&self) -> Vec<ReplicaKey> {
        self.latest
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .collect()
    }

    /// The ids of the voters.
    pub(crate) fn voter_ids(&self) -> Vec<i32> {
        self.latest
            .borrow_watched()
            .membership_config
            .membership()
            .voter_ids()
            .map(|voter| voter.id)
            .collect()
    }

    /// The voters that have answered this leader within its lease, the leader itself, and such observers whose node has
    /// no vote.
    pub(crate) fn voter_contacts(&self) -> Vec<VoterContact> {
        let lease = self.timeouts.lease(Instant::now());
        let metrics = self.latest.borrow_watched();
        let contact = |voter: ReplicaKey| {
            if voter == metrics.id {
                return Some(VoterContact {
                    id: voter.id,
                    silence: Duration::ZERO,
                    offset: i64::MAX,
                });
            }

            let silence = (*metrics.heartbeat.as_ref()?.get(&voter)?)?.elapsed();
            let matched = metrics
                .replication
                .as_ref()?
                .get(&voter)?
                .map(|matched| matched.index);
            let offset = matched.map_or(-1, |index| i64::try_from(index).unwrap_or(i64::MAX));

            (silence < lease).then_some(VoterContact {
                id: voter.id,
                silence,
                offset,
            })
        };

        let membership = metrics.membership_config.membership();
        let observers = membership
            .learner_ids()
            .filter(|it| membership.voter_ids().all(|voter| voter.id != it.id));

        membership
            .voter_ids()
            .chain(observers)
            .filter_map(contact)
            .collect()
    }

    /// The number of members, with and without a vote.
    pub(crate) fn member_count(&self) -> usize {
        self.latest
            .borrow_watched()
            .membership_config
            .membership()
            .nodes()
            .count()
    }

    /// Whether the log is sent to a replica.
    pub(crate) fn is_member(&self, replica: ReplicaKey) -> bool {
        self.latest
            .borrow_watched()
            .membership_config
            .membership()
            .get_node(&replica)
            .is_some()
    }

    /// The voters that an unfinished change aims at.
    pub(crate) fn unfinished_voters(&self) -> Option<BTreeSet<ReplicaKey>> {
        let metrics = self.latest.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        if configs.len() > 1 {
            configs.last().cloned()
        } else {
            None
        }
    }

    /// Whether a completed change of the voters has left this replica without a vote.
    pub(crate) fn has_lost_vote(&self) -> bool {
        let metrics = self.latest.borrow_watched();
        let is_committed = metrics.membership_config == metrics.committed_membership_config;
        is_committed
            && metrics
                .membership_config
                .membership()
                .voter_ids()
                .all(|voter| voter != metrics.id)
    }

    /// The members without a vote.
    pub(crate) fn observer_keys(&self) -> BTreeSet<ReplicaKey> {
        self.latest
            .borrow_watched()
            .membership_config
            .membership()
            .learner_ids()
            .collect()
    }

    /// The members without a vote that have not answered this leader for `silence`, or that are `replaced`: their node
    /// has answered under another key. `known_since` says when this leader first saw each of them. An observer
    /// whose node has a vote under an older key is not gone: it is about to take the place of that voter.
    pub(crate) fn gone_observers(
        &self,
        known_since: &BTreeMap<ReplicaKey, Instant>,
        silence: Duration,
        replaced: &BTreeSet<ReplicaKey>,
    ) -> BTreeSet<ReplicaKey> {
        let metrics = self.latest.borrow_watched();
        let membership = metrics.membership_config.membership();

        let is_gone = |observer: &ReplicaKey| {
            let heartbeat = metrics
                .heartbeat
                .as_ref()
                .and_then(|heartbeats| *heartbeats.get(observer)?);
            let known_for = || {
                known_since
                    .get(observer)
                    .map_or(Duration::ZERO, Instant::elapsed)
            };

            heartbeat.map_or_else(known_for, |at| at.elapsed()) > silence
                || replaced.contains(observer)
        };

        membership.learner_ids().filter(is_gone).collect()
    }

    /// The index of the last entry.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.latest.borrow_watched().last_log_index
    }

    /// The index up to which another replica has the log, as far as this leader knows.
    pub(crate) fn progress_of(&self, replica: ReplicaKey) -> Option<u64> {
        let metrics = self.latest.borrow_watched();
        metrics
            .replication
            .as_ref()?
            .get(&replica)?
            .map(|matched| matched.index)
    }

    /// The endpoints of a replica. Empty if none is known.
    pub(crate) fn endpoints_of(&self, replica: ReplicaKey) -> Endpoints {
        self.endpoints_in(
            self.latest.borrow_watched().membership_config.membership(),
            replica,
        )
    }

    /// The endpoints of a replica without the changes of `dohle recover addresses`.
    pub(crate) fn recorded_endpoints_of(&self, replica: ReplicaKey) -> Endpoints {
        self.recorded_endpoints_in(
            self.latest.borrow_watched().membership_config.membership(),
            replica,
        )
    }

    /// Whether the committed members have all addresses that `dohle recover addresses` has given.
    pub(crate) fn has_recorded_moves(&self) -> bool {
        let metrics = self.latest.borrow_watched();
        let members = metrics.committed_membership_config.membership();
        let is_recorded =
            |voter| self.endpoints_in(members, voter) == self.recorded_endpoints_in(members, voter);

        metrics.current_leader.is_some()
            && metrics.membership_config == metrics.committed_membership_config
            && members.voter_ids().all(is_recorded)
    }

    /// An observer that `controller.quorum.voters` lists and that has the whole log, if this replica leads a static
    /// quorum that was rebuilt. Such a quorum begins with one voter.
    pub(crate) fn returned_voter(&self) -> Option<ReplicaKey> {
        let is_listed = |key: &ReplicaKey| {
            key.directory == DirectoryId::UNASSIGNED
                && self.static_voters.iter().any(|(id, _)| id == key.id)
        };
        let mut returned = self.observer_keys().into_iter().filter(is_listed);
        let returned = returned.find(|key| self.progress_of(*key) >= self.last_index())?;
        (self.is_rebuilt() && self.quorum_kind() != QuorumKind::Dynamic).then_some(returned)
    }

    /// Whether `dohle recover` has founded the quorum.
    pub(crate) fn is_rebuilt(&self) -> bool {
        self.publications
            .image()
            .founding()
            .is_some_and(|founding| founding.rebuild().is_some())
    }

    fn endpoints_in(&self, membership: &Membership, replica: ReplicaKey) -> Endpoints {
        self.moved_voters
            .apply(replica.id, self.recorded_endpoints_in(membership, replica))
    }

    fn recorded_endpoints_in(&self, membership: &Membership, replica: ReplicaKey) -> Endpoints {
        self.static_voters.endpoints_of(
            replica,
            membership.get_node(&replica),
            self.is_upgraded(membership),
        )
    }

    /// The host and port of the leader, if it is another replica.
    pub(crate) fn other_leader(&self) -> Option<(String, u16)> {
        let (leader, own) = {
            let metrics = self.latest.borrow_watched();
            (metrics.current_leader?, metrics.id)
        };
        if leader == own {
            return None;
        }

        let endpoint = self.endpoints_of(leader).0.into_iter().next()?;
        Some((endpoint.host, endpoint.port))
    }

    /// Whether this replica is the leader, or in contact with it.
    pub(crate) fn has_live_leader(&self) -> bool {
        // A former leader whose disk is stalled hears its successor, but cannot take note of it.
        let was_elected = is_leader(&self.latest.borrow_watched());
        if was_elected {
            self.leads()
        } else {
            self.timeouts.follows_leader(Instant::now())
        }
    }

    /// The host and port of the leader, if this replica is the leader or in contact with it.
    pub(crate) fn live_leader(&self) -> Option<(String, u16)> {
        if !self.has_live_leader() {
            return None;
        }

        let leader = self.latest.borrow_watched().current_leader?;
        let endpoint = self
            .endpoints_of(leader)
            .0
            .into_iter()
            .next()
            .filter(|endpoint| !endpoint.host.is_empty())?;

        Some((endpoint.host, endpoint.port))
    }

    /// Whether a leader is in contact, and this replica has applied all that the leader has reported as committed.
    pub(crate) fn has_caught_up(&self) -> bool {
        let is_live = !self.timeouts.is_leader_missing(Instant::now());
        let metrics = self.latest.borrow_watched();
        let applied = metrics.last_applied.map(|applied| applied.index);
        is_live
            && metrics.current_leader.is_some()
            && metrics
                .cluster_committed
                .is_some_and(|committed| applied >= Some(committed.index))
    }

    pub(crate) fn status(&self) -> ReplicaStatus {
        let (leader_id, epoch) = self.leader();
        let metrics = self.latest.borrow_watched();
        let is_voter = metrics
            .membership_config
            .membership()
            .voter_ids()
            .any(|voter| voter == metrics.id);
        let state = match leader_id {
            _ if is_leader(&metrics) => "leader",
            _ if !is_voter => "observer",
            0.. => "follower",
            _ => "candidate",
        };

        let log_end_offset = metrics
            .last_log_index
            .map_or(0, |index| i64::try_from(index).unwrap_or(i64::MAX - 1) + 1);
        let vote = metrics.vote.leader_id;
        let voted_for = if vote.term > 0 { vote.voted_for.id } else { -1 };

        ReplicaStatus {
            state,
            leader_id,
            epoch,
            voted_for,
            log_end_offset,
            decisions: self.decisions.load(),
        }
    }

    /// The voter that is best prepared to lead next. `None` if this replica does not lead, or no other can.
    pub(crate) fn successor(&self) -> Option<ReplicaKey> {
        let metrics = self.latest.borrow_watched();
        if !is_leader(&metrics) || !self.is_within_lease(&metrics) {
            return None;
        }

        let replication = metrics.replication.as_ref()?;
        let voters = metrics
            .membership_config
            .membership()
            .voter_ids()
            .filter(|voter| *voter != metrics.id);

        // In a quiet quorum, a voter that has stopped or returned to Apache Kafka has the whole log, too.
        let last_answer = |voter: &ReplicaKey| {
            metrics
                .heartbeat
                .as_ref()
                .and_then(|it| Some(**it.get(voter)?.as_ref()?))
        };

        voters.max_by_key(|voter| {
            (
                replication.get(voter).copied().flatten(),
                last_answer(voter),
            )
        })
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Metrics")
            .field(&*self.latest.borrow_watched())
            .finish()
    }
}

/// The state of the metadata log's replica in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Kafka's name of the replica's state: `leader`, `candidate`, `follower` or `observer`.
    pub state: &'static str,
    /// The leader's `node.id`, -1 if it is not known.
    pub leader_id: i32,
    /// The epoch, which is incremented with every election.
    pub epoch: i32,
    /// The `node.id` of the replica that this one has last voted for, -1 if there is none.
    pub voted_for: i32,
    /// The offset after the replica's last entry.
    pub log_end_offset: i64,
    /// The decisions that the replica has made as the leader.
    pub decisions: DecisionStatistics,
}

/// The state of the quorum at one point in time, as reported by its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumState {
    /// The leader's `node.id`, which is always this node's.
    pub leader_id: i32,
    /// The leader's epoch, which is incremented with every new leader.
    pub leader_epoch: i32,
    /// The offset after the last committed entry.
    pub high_watermark: i64,
    /// The replicas that vote. An entry is committed once a majority of them has it.
    pub voters: Vec<ReplicaState>,
    /// The replicas that follow without a vote.
    pub observers: Vec<ReplicaState>,
}

/// The state of one replica of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// The replica. As in Kafka, the directory id of a voter is zero in a static quorum.
    pub replica: ReplicaKey,
    /// The addresses of a voter. Empty for observers, and for a voter that was the only one.
    pub endpoints: Endpoints,
    /// The offset after the replica's last entry, as far as the leader knows. `None` if it has not reported yet.
    pub log_end_offset: Option<i64>,
    /// When the replica last asked the leader for entries.
    pub progress: Progress,
}

/// The times since the signs of life of a replica. `None` if there has been none, and for the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The time since the last request of an observer, or the last response of a voter.
    pub since_fetch: Option<Duration>,
    /// The time since the replica last had every entry. `None` for a voter that lacks some.
    pub since_caught_up: Option<Duration>,
}

impl QuorumState {
    /// Reads the state, which is at least as recent as `image`.
    pub(crate) fn read(source: &Metrics, image: &Image) -> Result<Self, QuorumError> {
        if !source.leads() {
            return Err(QuorumError::NotController {
                leader: Some(source.leader().0).filter(|leader| *leader >= 0),
            });
        }

        let metrics = source.latest.borrow_watched();
        let membership = metrics.membership_config.membership();
        let end = |index: Option<u64>| {
            index.map_or(0, |index| {
                i64::try_from(index).map_or(i64::MAX, |index| index + 1)
            })
        };

        let committed = metrics
            .local_committed
            .as_ref()
            .map(|committed| committed.index);

        // The library updates its metrics slightly after applying an entry.
        let high_watermark = end(committed).max(image.metadata_offset() + 1);
        let own_end = end(metrics.last_log_index).max(high_watermark);
        let state_of = |replica: ReplicaKey| {
            let followers = metrics.replication.as_ref();
            let matched = followers.and_then(|followers| followers.get(&replica)?.as_ref());
            let followers_heartbeats = if replica == metrics.id {
                None
            } else {
                metrics.heartbeat.as_ref()
            };
            let fetched =
                followers_heartbeats.and_then(|acked| Some((*acked.get(&replica)?)?.elapsed()));

            let is_caught_up = matched.is_some_and(|matched| end(Some(matched.index)) >= own_end);
            ReplicaState {
                replica: source.identify_in(membership, replica),
                endpoints: source.endpoints_in(membership, replica),
                log_end_offset: match matched {
                    _ if replica == metrics.id => Some(own_end),
                    Some(matched) => Some(end(Some(matched.index))),
                    None => None,
                },
                progress: Progress {
                    since_fetch: fetched,
                    since_caught_up: if is_caught_up { fetched } else { None },
                },
            }
        };

        let mut voters: Vec<ReplicaState> = membership.voter_ids().map(state_of).collect();

        if source.kind_of(membership) != QuorumKind::Dynamic {
            for voter in &mut voters {
                voter.replica.directory = DirectoryId(Uuid::ZERO);
            }
        }

        Ok(Self {
            leader_id: metrics.id.id,
            leader_epoch: i32::try_from(metrics.vote.leader_id.term).unwrap_or(i32::MAX),
            high_watermark,
            voters,
            observers: membership.learner_ids().map(state_of).collect(),
        })
    }
}

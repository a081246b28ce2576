//! Keeps a replica in step with the members of its quorum: a controller that is not a member joins as an observer, and
//! the leader removes observers that have gone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_controller::QuorumKind;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::update_raft_voter_request::{KRaftVersionFeature, Listener};
use dohle_protocol::messages::{
    AddRaftVoterRequest, ConsensusRequest, ConsensusResponse, RemoveRaftVoterRequest,
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use dohle_seams::{Environment, OffloadExt};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::consensus::moved_voters;
use crate::consensus::peer_codec::{Kind, encode_endpoints};
use crate::consensus::quorum_state::Metrics;
use crate::consensus::replica::{Endpoint, Endpoints, ReplicaKey};
use crate::consensus::types::Raft;
use crate::consensus::voter_changes::{VoterChanges, VoterRequest};
use crate::controller::handle::{ControllerLink, send};
use crate::error::QuorumError;

/// How often the members are checked.
const INTERVAL: Duration = Duration::from_millis(100);
/// How often an observer asks for the log. The leader may have assumed that it is gone.
const OBSERVE_AGAIN: Duration = Duration::from_secs(10);
/// The time without an answer after which an observer counts as gone, as in Kafka.
const SILENCE_MAX: Duration = Duration::from_secs(300);
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// The time until the next attempt to become a voter.
const JOIN_AGAIN: Duration = Duration::from_secs(1);

/// Tells the link to the active controller which replica leads, until the task is aborted. It does so again and again,
/// because the link also follows other controllers, whose news may be older.
pub(crate) async fn announce_leader(raft: Raft, metrics: Metrics, link: Arc<dyn ControllerLink>) {
    let mut changes = raft.server_metrics();
    loop {
        let has_others = metrics.member_count() > 1;
        if has_others && let Some(address) = metrics.live_leader() {
            link.set_leader(address);
        }

        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            () = sleep(INTERVAL), if has_others => {}
        }
    }
}

/// Deletes the file of `dohle recover addresses` once the log has its addresses, because voters may move back.
pub(crate) async fn forget_moves(metrics: Metrics, environment: Environment, folder: PathBuf) {
    if metrics.moved_voters.is_empty() {
        return;
    }

    while !metrics.has_recorded_moves() {
        sleep(JOIN_AGAIN).await;
    }

    metrics.moved_voters.clear();

    let disk = environment.disk;
    match environment
        .offload
        .run(move || disk.remove_file(&folder.join(moved_voters::FILE)))
        .await
    {
        Ok(()) => tracing::info!("the metadata log has the new addresses of all voters"),
        Err(error) => {
            tracing::warn!(%error, file = moved_voters::FILE, "cannot delete a file that is no longer needed")
        }
    }
}

pub(crate) struct Membership {
    pub(crate) changes: VoterChanges,
    pub(crate) metrics: Metrics,
    pub(crate) link: Arc<dyn ControllerLink>,
    pub(crate) config: Arc<ServerConfig>,
    /// The replicas whose node has answered under another key.
    pub(crate) replaced: Arc<Mutex<BTreeSet<ReplicaKey>>>,
}

impl Membership {
    /// Runs until the task is aborted.
    pub(crate) async fn run(self) {
        let own = self.changes.own_key;
        let mut ticks = None;
        let mut observers_since = BTreeMap::new();

        let mut observes_since = None::<Instant>;
        let mut known_voters = Vec::new();
        let mut changes = self.changes.raft.server_metrics();
        loop {
            let voters = self.metrics.voter_endpoints();
            if voters != known_voters {
                let others = voters.iter().filter(|(id, _)| *id != own.id);
                let addresses = others.filter_map(|(_, Endpoints(endpoints))| endpoints.first());
                self.link.set_voters(
                    addresses
                        .map(|endpoint| (endpoint.host.clone(), endpoint.port))
                        .collect(),
                );
                known_voters = voters;
            }

            let members = self.metrics.member_count();
            // Elections and heartbeats are only for quorums with other members.
            let has_others = members > 1;
            if members > 0 && ticks != Some(has_others) {
                self.changes.raft.runtime_config().tick(has_others);
                ticks = Some(has_others);
            }

            if let Some(endpoints) = self.new_endpoints() {
                self.report(endpoints).await;
            }

            if self.metrics.leads() {
                self.tidy_up(&mut observers_since).await;
            } else {
                observers_since.clear();

                // The voters of a replica that is held back are only those that it was formatted with.
                if !self.metrics.voter_keys().contains(&own) || self.metrics.is_held_back() {
                    if observes_since.is_none_or(|since| since.elapsed() > OBSERVE_AGAIN) {
                        observes_since = self.observe().await.then(Instant::now);
                    }

                    if members > 0
                        && !self.metrics.is_held_back()
                        && self.config.controller_quorum_auto_join_enable
                    {
                        self.join().await;
                    }
                }
            }

            tokio::select! {
                changed = changes.changed() => if changed.is_err() {
                    return;
                },
                () = sleep(INTERVAL), if members != 1 => {}
            }
        }
    }

    /// Hands over if this leader is no longer a voter, completes a change of the voters that an earlier leader has left
    /// half done, and removes observers that have gone. `observers_since` keeps when this leader first saw each
    /// observer.
    async fn tidy_up(&self, observers_since: &mut BTreeMap<ReplicaKey, Instant>) {
        let observers = self.metrics.observer_keys();
        observers_since.retain(|observer, _| observers.contains(observer));

        for observer in observers {
            observers_since.entry(observer).or_insert_with(Instant::now);
        }

        let Ok(_turn) = self.changes.one_at_a_time.try_lock() else {
            return;
        };

        // A removed leader resigns (KIP-853). The library would let it lead on, because it remains a member as an
        // observer.
        if let Some(successor) = self.metrics.successor()
            && self.metrics.has_lost_vote()
        {
            tracing::info!(to = %successor, "handing over the active controller, because this one is no longer a voter");
            // This fails only if the replica has stopped.
            let _ = self.changes.raft.trigger().transfer_leader(successor).await;
            return;
        }

        let deadline = Instant::now() + REQUEST_MAX;

        let change = if let Some(voters) = self.metrics.unfinished_voters() {
            ChangeMembers::ReplaceAllVoters(voters)
        } else if let Some(voter) = self.metrics.returned_voter() {
            tracing::info!(
                voter = voter.id,
                "adding a voter to the rebuilt metadata quorum"
            );
            ChangeMembers::AddVoterIds(BTreeSet::from([voter]))
        } else {
            let gone =
                self.metrics
                    .gone_observers(observers_since, SILENCE_MAX, &self.replaced.lock());
            if gone.is_empty() {
                return;
            }

            tracing::info!(
                observers = gone.len(),
                "removing controllers without a vote that no longer answer"
            );

            ChangeMembers::RemoveNodes(gone)
        };

        if let Err(failure) = self.changes.change(change, deadline).await {
            let error = failure.error_code();
            let reason = failure.to_string();
            tracing::warn!(%error, reason, "cannot tidy up the members of the metadata quorum");
        }
    }

    /// Asks the active controller to send the log to this replica. Returns whether it does.
    async fn observe(&self) -> bool {
        let own = self.changes.own_key;
        let request = ConsensusRequest {
            cluster_id: self.changes.cluster_id.to_string(),
            sender_id: own.id,
            sender_directory_id: own.directory.0,
            kind: Kind::Observe.code(),
            founding: self.metrics.foundings.field(),
            body: encode_endpoints(&self.changes.own_endpoints),
            ..ConsensusRequest::default()
        };

        let deadline = Instant::now() + REQUEST_MAX;
        match send(&*self.link, &request, deadline).await {
            Ok(ConsensusResponse {
                error_message: Some(reason),
                ..
            }) => {
                tracing::warn!(
                    reason,
                    "the active controller does not accept this one as an observer"
                );
                sleep(REQUEST_MAX).await;

                false
            }
            Ok(_) => true,
            // If no controller is active yet, the next attempt follows soon.
            Err(_) => false,
        }
    }

    /// Makes this replica a voter (`controller.quorum.auto.join.enable`), in the place of one with the same `node.id`
    /// whose log directory is gone.
    async fn join(&self) {
        let own = self.changes.own_key;
        let cluster_id = Some(self.changes.cluster_id.to_string());
        let replaced = self
            .changes
            .voters()
            .into_iter()
            .find(|voter| voter.id == own.id);
        let error_code = if let Some(old) = replaced {
            let request = RemoveRaftVoterRequest {
                cluster_id,
                voter_id: old.id,
                voter_directory_id: old.directory.0,
            };
            self.ask(request).await.map(|response| response.error_code)
        } else {
            // The active controller knows the addresses of its observers.
            let request = AddRaftVoterRequest {
                cluster_id,
                timeout_ms: i32::try_from(REQUEST_MAX.as_millis()).unwrap_or(i32::MAX),
                voter_id: own.id,
                voter_directory_id: self.changes.own_directory.0,
                ..AddRaftVoterRequest::default()
            };

            self.ask(request).await.map(|response| response.error_code)
        };

        if !matches!(error_code, Ok(code) if code == ErrorCode::None.code()) {
            tracing::debug!(?error_code, "cannot join the voters yet");
            sleep(JOIN_AGAIN).await;
        }
    }

    /// The addresses of this voter, if they differ from those by which the others reach it.
    fn new_endpoints(&self) -> Option<Endpoints> {
        let own_key = self.changes.own_key;
        let Endpoints(recorded) = self.metrics.recorded_endpoints_of(own_key);
        let Endpoints(used) = self.metrics.endpoints_of(own_key);

        let is_static = self.metrics.quorum_kind() != QuorumKind::Dynamic;
        if is_static || recorded.is_empty() || !self.metrics.voter_keys().contains(&own_key) {
            return None;
        }

        let mut own = self.changes.own_endpoints.0.clone();
        // A node that does not know its own name was recorded with the host from which it called.
        for endpoint in own.iter_mut().filter(|endpoint| endpoint.host.is_empty()) {
            let known = used
                .iter()
                .find(|it| it.listener == endpoint.listener)
                .or(used.first())?;
            endpoint.host.clone_from(&known.host);
        }

        let is_recorded =
            own.len() == recorded.len() && own.iter().all(|endpoint| recorded.contains(endpoint));
        (!is_recorded && !own.is_empty()).then_some(Endpoints(own))
    }

    /// Reports new addresses of this voter to the active controller, which cannot reach it until then.
    async fn report(&self, Endpoints(endpoints): Endpoints) {
        let listeners = endpoints.into_iter().map(
            |Endpoint {
                 listener: name,
                 host,
                 port,
             }| Listener { name, host, port },
        );

        let mut request = UpdateRaftVoterRequest {
            cluster_id: Some(self.changes.cluster_id.to_string()),
            current_leader_epoch: self.metrics.leader().1,
            voter_id: self.changes.own_key.id,
            voter_directory_id: self.changes.own_directory.0,
            listeners: listeners.collect(),
            k_raft_version_feature: KRaftVersionFeature {
                min_supported_version: 0,
                max_supported_version: 1,
            },
        };

        let mut answer = self.send_report(&request).await;
        // There may have been elections that this replica has not heard of.
        if let Ok(UpdateRaftVoterResponse { current_leader, .. }) = &answer
            && current_leader.leader_epoch > request.current_leader_epoch
        {
            request.current_leader_epoch = current_leader.leader_epoch;
            answer = self.send_report(&request).await;
        }

        if !matches!(&answer, Ok(response) if response.error_code == ErrorCode::None.code()) {
            tracing::debug!(
                ?answer,
                "cannot report the new addresses of this controller yet"
            );
            sleep(JOIN_AGAIN).await;
        }
    }

    async fn send_report(
        &self,
        request: &UpdateRaftVoterRequest,
    ) -> Result<UpdateRaftVoterResponse, QuorumError> {
        if self.metrics.leads() {
            return Ok(self.changes.respond(request).await);
        }

        self.ask(request.clone()).await
    }

    async fn ask<Q: VoterRequest>(&self, request: Q) -> Result<Q::Response, QuorumError> {
        send(&*self.link, &request, Instant::now() + REQUEST_MAX).await
    }
}

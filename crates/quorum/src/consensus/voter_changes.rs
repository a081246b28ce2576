//! Changes of the voters while the quorum runs (KIP-853): decided and carried out by the leader, one after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dohle_controller::QuorumKind;
use dohle_model::{DirectoryId, Uuid};
use dohle_protocol::messages::update_raft_voter_response::CurrentLeader;
use dohle_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use dohle_protocol::{ErrorCode, Request};
use dohle_seams::{Backoff, Randomness, RandomnessExt};
use futures_util::future::BoxFuture;
use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout_at};

use crate::consensus::quorum_state::Metrics;
use crate::consensus::replica::{Endpoint, Endpoints, Member, ReplicaKey};
use crate::consensus::types::{Raft, SeededRuntime};
use crate::consensus::voter_change_error::{VoterChangeError, list};

/// How often the leader checks whether a new voter has caught up.
const PROGRESS_CHECK: Duration = Duration::from_millis(5);
/// The time before the next attempt to complete a change.
const COMPLETE_AGAIN: Duration = Duration::from_millis(50);
/// How long a change may take if its request has no limit of its own.
const CHANGE_MAX: Duration = Duration::from_secs(30);

/// A request that changes the voters, which the active controller carries out.
pub trait VoterRequest: Request {
    /// How long the change may take.
    fn time_max(&self) -> Duration;

    /// Creates a response with an error code, which is 0 for success, and a message.
    fn response(error_code: i16, error_message: Option<String>) -> Self::Response;

    /// Adds the leader's `node.id` and epoch to a response that has fields for them.
    fn name_leader(_response: &mut Self::Response, _leader: (i32, i32)) {}

    /// Makes the change.
    fn carry_out<'a>(
        &'a self,
        changes: &'a VoterChanges,
    ) -> BoxFuture<'a, Result<(), VoterChangeError>>;
}

impl VoterRequest for AddRaftVoterRequest {
    fn time_max(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.timeout_ms).unwrap_or(0))
    }

    fn response(error_code: i16, error_message: Option<String>) -> Self::Response {
        AddRaftVoterResponse {
            error_code,
            error_message,
            ..Default::default()
        }
    }

    fn carry_out<'a>(
        &'a self,
        changes: &'a VoterChanges,
    ) -> BoxFuture<'a, Result<(), VoterChangeError>> {
        Box::pin(changes.add(self))
    }
}

impl VoterRequest for RemoveRaftVoterRequest {
    fn time_max(&self) -> Duration {
        CHANGE_MAX
    }

    fn response(error_code: i16, error_message: Option<String>) -> Self::Response {
        RemoveRaftVoterResponse {
            error_code,
            error_message,
            ..Default::default()
        }
    }

    fn carry_out<'a>(
        &'a self,
        changes: &'a VoterChanges,
    ) -> BoxFuture<'a, Result<(), VoterChangeError>> {
        Box::pin(changes.remove(self))
    }
}

impl VoterRequest for UpdateRaftVoterRequest {
    fn time_max(&self) -> Duration {
        CHANGE_MAX
    }

    /// The response has no field for the message.
    fn response(error_code: i16, error_message: Option<String>) -> Self::Response {
        if let Some(reason) = error_message {
            tracing::info!(reason, "refused to change the addresses of a voter");
        }

        UpdateRaftVoterResponse {
            error_code,
            ..Default::default()
        }
    }

    fn name_leader(response: &mut Self::Response, (leader_id, leader_epoch): (i32, i32)) {
        response.current_leader = CurrentLeader {
            leader_id,
            leader_epoch,
            ..CurrentLeader::default()
        };
    }

    fn carry_out<'a>(
        &'a self,
        changes: &'a VoterChanges,
    ) -> BoxFuture<'a, Result<(), VoterChangeError>> {
        Box::pin(changes.update(self))
    }
}

/// Changes the voters of the quorum that this replica leads.
#[derive(Clone, Debug)]
pub struct VoterChanges {
    pub(crate) raft: Raft,
    pub(crate) metrics: Metrics,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) own_key: ReplicaKey,
    /// The `directory.id` of the metadata log directory, which the key of a static voter does not contain.
    pub(crate) own_directory: DirectoryId,
    /// The addresses of this replica, for a quorum that was founded without any.
    pub(crate) own_endpoints: Endpoints,
    /// The name of the listener through which the replicas reach each other.
    pub(crate) listener: String,
    pub(crate) randomness: Arc<dyn Randomness>,
    pub(crate) one_at_a_time: Arc<Mutex<()>>,
}

impl VoterChanges {
    /// Makes a change, and creates the response to its request.
    pub(crate) async fn respond<Q: VoterRequest>(&self, request: &Q) -> Q::Response {
        let mut response = match request.carry_out(self).await {
            Ok(()) => Q::response(ErrorCode::None.code(), None),
            Err(error) => Q::response(error.error_code().code(), Some(error.to_string())),
        };
        Q::name_leader(&mut response, self.metrics.leader());
        response
    }

    /// Adds a voter once it has copied the log.
    async fn add(&self, request: &AddRaftVoterRequest) -> Result<(), VoterChangeError> {
        self.check_cluster(request.cluster_id.as_deref())?;

        let named = ReplicaKey {
            id: request.voter_id,
            directory: DirectoryId(request.voter_directory_id),
        };
        if !names_replica(named) {
            return Err(VoterChangeError::InvalidVoterToAdd);
        }

        let key = self.metrics.member_key(named);
        let endpoints = request.listeners.iter().map(|listener| Endpoint {
            listener: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
        });
        let endpoints = self.sorted(endpoints.collect());
        let is_observer = self.metrics.is_member(key);
        if endpoints.is_none() && !is_observer {
            return Err(VoterChangeError::NoEndpointToAdd(self.listener.clone()));
        }

        let deadline = Instant::now() + request.time_max();
        let _turn = self.take_turn(deadline).await?;
        self.check_reconfigurable("adding")?;

        let voters = self.voters();
        if voters.iter().any(|voter| voter.id == key.id) {
            return Err(VoterChangeError::DuplicateVoter {
                voter: named,
                voters,
            });
        }

        self.record_own_address(deadline).await?;

        // An observer has reported its addresses already.
        if !is_observer && let Some(endpoints) = endpoints {
            self.change(
                ChangeMembers::AddNodes(BTreeMap::from([(key, endpoints.into())])),
                deadline,
            )
            .await?;
        }

        // A former static voter loses its directory id if it is dropped as an observer.
        if key != named && self.metrics.recorded_directory(key).is_none() {
            let member = self.metrics.complete_member(key);
            self.change(
                ChangeMembers::SetNodes(BTreeMap::from([(key, member)])),
                deadline,
            )
            .await?;
        }

        let end = self.metrics.last_index();
        let mut retries = Backoff::constant(PROGRESS_CHECK).retry_until(deadline);
        while self.metrics.progress_of(key) < end {
            if !retries.wait().await {
                return Err(VoterChangeError::TimedOut);
            }
        }

        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([key])), deadline)
            .await?;
        tracing::info!(voter = %named, "added a voter to the metadata quorum");
        Ok(())
    }

    /// Removes a voter. It continues as an observer if it runs.
    async fn remove(&self, request: &RemoveRaftVoterRequest) -> Result<(), VoterChangeError> {
        self.check_cluster(request.cluster_id.as_deref())?;

        let key = ReplicaKey {
            id: request.voter_id,
            directory: DirectoryId(request.voter_directory_id),
        };
        if !names_replica(key) {
            return Err(VoterChangeError::InvalidVoterToRemove);
        }

        let deadline = Instant::now() + request.time_max();
        let _turn = self.take_turn(deadline).await?;
        self.check_reconfigurable("removing")?;

        let voters = self.voters();
        if !voters.contains(&key) || voters.len() == 1 {
            return Err(VoterChangeError::NotRemovable { voter: key, voters });
        }

        self.change(
            ChangeMembers::RemoveVoters(BTreeSet::from([self.metrics.member_key(key)])),
            deadline,
        )
        .await?;
        tracing::info!(voter = %key, "removed a voter from the metadata quorum");

        Ok(())
    }

    /// Records new addresses of a voter.
    async fn update(&self, request: &UpdateRaftVoterRequest) -> Result<(), VoterChangeError> {
        self.check_cluster(request.cluster_id.as_deref())?;

        let epoch = self.metrics.leader().1;
        if request.current_leader_epoch != epoch {
            return Err(VoterChangeError::OtherLeaderEpoch {
                requested: request.current_leader_epoch,
                current: epoch,
            });
        }

        let key = ReplicaKey {
            id: request.voter_id,
            directory: DirectoryId(request.voter_directory_id),
        };
        let endpoints = request.listeners.iter().map(|listener| Endpoint {
            listener: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
        });
        let Some(endpoints) = self.sorted(endpoints.collect()) else {
            return Err(VoterChangeError::NoEndpointToUpdate(self.listener.clone()));
        };

        let deadline = Instant::now() + request.time_max();
        let _turn = self.take_turn(deadline).await?;
        self.check_reconfigurable("updating")?;

        let voters = self.voters();
        if !voters.contains(&key) {
            return Err(VoterChangeError::UnknownVoter { voter: key, voters });
        }

        // A message for another replica is refused there, so that even a wrong address cannot create a second quorum.
        self.set_endpoints(self.metrics.member_key(key), endpoints, deadline)
            .await?;
        tracing::info!(voter = %key, "changed the addresses of a voter of the metadata quorum");
        Ok(())
    }

    /// Makes a static quorum dynamic, which raises `kraft.version` to 1: records the directory ids and the addresses of
    /// the voters. The ids of all of them must be known.
    pub(crate) async fn make_dynamic(&self) -> Result<(), VoterChangeError> {
        let deadline = Instant::now() + CHANGE_MAX;
        let _turn = self.take_turn(deadline).await?;
        let members = self
            .metrics
            .voter_keys()
            .into_iter()
            .map(|voter| (voter, self.metrics.complete_member(voter)));
        self.change(ChangeMembers::SetNodes(members.collect()), deadline)
            .await?;

        tracing::info!(
            voters = list(&self.voters()),
            "the metadata quorum is dynamic now: replace controller.quorum.voters by controller.quorum.bootstrap.servers on all nodes"
        );

        Ok(())
    }

    /// The voters as requests name them.
    pub(crate) fn voters(&self) -> Vec<ReplicaKey> {
        self.metrics
            .voter_keys()
            .into_iter()
            .map(|voter| self.metrics.identify(voter))
            .collect()
    }

    /// Waits until no other change runs. None begins until the guard is dropped.
    async fn take_turn(&self, deadline: Instant) -> Result<MutexGuard<'_, ()>, VoterChangeError> {
        timeout_at(deadline, self.one_at_a_time.lock())
            .await
            .map_err(|_| VoterChangeError::TimedOut)
    }

    async fn set_endpoints(
        &self,
        key: ReplicaKey,
        endpoints: Endpoints,
        deadline: Instant,
    ) -> Result<(), VoterChangeError> {
        let member = Member {
            endpoints,
            directory: self.metrics.recorded_directory(key),
        };

        self.change(
            ChangeMembers::SetNodes(BTreeMap::from([(key, member)])),
            deadline,
        )
        .await
    }

    /// Moves the listener that the other replicas use to the front. Returns `None` if it is missing.
    fn sorted(&self, mut endpoints: Vec<Endpoint>) -> Option<Endpoints> {
        endpoints.sort_by_key(|endpoint| endpoint.listener != self.listener);
        endpoints
            .first()
            .is_some_and(|first| first.listener == self.listener)
            .then_some(Endpoints(endpoints))
    }

    fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), VoterChangeError> {
        match cluster_id {
            Some(other) if *other != *self.cluster_id => Err(VoterChangeError::OtherCluster {
                requested: other.to_owned(),
                own: self.cluster_id.to_string(),
            }),
            _ => Ok(()),
        }
    }

    fn check_reconfigurable(&self, action: &'static str) -> Result<(), VoterChangeError> {
        if self.metrics.quorum_kind() != QuorumKind::Dynamic {
            return Err(VoterChangeError::StaticQuorum { action });
        }

        Ok(())
    }

    /// Lets a controller copy the log without a vote.
    pub(crate) async fn observe(
        &self,
        key: ReplicaKey,
        endpoints: Endpoints,
    ) -> Result<(), VoterChangeError> {
        let deadline = Instant::now() + CHANGE_MAX;
        let _turn = self.take_turn(deadline).await?;

        if self.metrics.is_member(key) {
            return Ok(());
        }

        self.record_own_address(deadline).await?;
        self.change(
            ChangeMembers::AddNodes(BTreeMap::from([(key, endpoints.into())])),
            deadline,
        )
        .await
    }

    /// Adds the address of this replica to a quorum that was founded without any, so that the others reach it.
    async fn record_own_address(&self, deadline: Instant) -> Result<(), VoterChangeError> {
        if !self.metrics.endpoints_of(self.own_key).0.is_empty() {
            return Ok(());
        }

        self.set_endpoints(self.own_key, self.own_endpoints.clone(), deadline)
            .await
    }

    /// Commits a change of the members. Removed voters remain as observers.
    pub(crate) async fn change(
        &self,
        change: ChangeMembers<ReplicaKey, Member>,
        deadline: Instant,
    ) -> Result<(), VoterChangeError> {
        let changed = async {
            let Err(error) = self.propose(change.clone()).await else {
                return Ok(());
            };

            // With the first of two steps, new voters count. A leader that has not heard enough from them yet is
            // refused the second step for a moment.
            while let Some(voters) = self
                .metrics
                .unfinished_voters()
                .filter(|voters| is_aimed_at(&change, voters))
            {
                if self.metrics.other_leader().is_some() {
                    return Err(VoterChangeError::Unconfirmed);
                }

                if self
                    .propose(ChangeMembers::ReplaceAllVoters(voters))
                    .await
                    .is_ok()
                {
                    return Ok(());
                }

                sleep(COMPLETE_AGAIN).await;
            }

            Err(error)
        };

        timeout_at(deadline, changed)
            .await
            .unwrap_or(Err(VoterChangeError::TimedOut))
    }

    async fn propose(
        &self,
        change: ChangeMembers<ReplicaKey, Member>,
    ) -> Result<(), VoterChangeError> {
        loop {
            let seed = self.randomness.below(u64::MAX);
            let changing =
                SeededRuntime::scope(seed, self.raft.change_membership(change.clone(), true));
            let Err(error) = changing.await else {
                return Ok(());
            };

            if matches!(
                error,
                RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))
            ) {
                return Err(VoterChangeError::Unconfirmed);
            }

            // The library's own lease is fixed, and at a distance it expires between two heartbeats.
            let is_late = error
                .forward_to_leader()
                .is_some_and(|it| it.reason == ForwardReason::LeaseExpired);
            if !is_late || !self.metrics.leads() {
                return Err(VoterChangeError::NotCommitted(error.to_string()));
            }

            sleep(PROGRESS_CHECK).await;
        }
    }
}

/// Whether a quorum with these voters is the result of a change.
fn is_aimed_at(change: &ChangeMembers<ReplicaKey, Member>, voters: &BTreeSet<ReplicaKey>) -> bool {
    match change {
        ChangeMembers::AddVoterIds(added) => added.is_subset(voters),
        ChangeMembers::RemoveVoters(removed) => removed.is_disjoint(voters),
        ChangeMembers::ReplaceAllVoters(all) => all == voters,
        _ => false,
    }
}

/// Whether a request contains the whole key of a voter. The zero id stands for a missing one.
fn names_replica(key: ReplicaKey) -> bool {
    key.id >= 0 && key.directory.0 != Uuid::default()
}

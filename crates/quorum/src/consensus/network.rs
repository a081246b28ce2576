//! The connection to the other replicas of the quorum: sends the messages of the consensus library.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use dohle_metadata::founding::FoundingState;
use dohle_model::{DirectoryId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ConsensusRequest, ConsensusResponse, FetchRequest, FetchResponse};
use dohle_seams::{Offload, OffloadExt};
use futures_util::future::BoxFuture;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::consensus::history_check::UNKNOWN_TIME;
use crate::consensus::peer_codec::{self, Kind, SnapshotPart};
use crate::consensus::quorum_state::Metrics;
use crate::consensus::replica::{Endpoint, Endpoints, Member, ReplicaKey};
use crate::consensus::timeouts::Timeouts;
use crate::consensus::types::{LogId, Snapshot, Types, Vote};
use crate::controller::handle::{ControllerCall, ControllerLink, ControllerResponse};
use crate::error::QuorumError;
use crate::store::snapshot::SnapshotFile;
use crate::store::snapshot_store::SnapshotStore;

/// The size of the parts in which a snapshot is sent.
const PART_BYTES: usize = 1024 * 1024;
/// The number of bytes for which a large message may take a second longer than a small one. Networks and disks are
/// faster.
const BYTES_PER_SECOND_MIN: usize = 4 * 1024 * 1024;
/// How many times as long as other messages a part of a snapshot may take. A slow disk must not make the sender begin
/// again for ever.
const SNAPSHOT_PATIENCE: u32 = 3;
/// The time before the next attempt to send a snapshot that was damaged, or that the receiver could not store.
const SEND_SNAPSHOT_AGAIN: Duration = Duration::from_secs(1);

/// The connection that a message takes. A message never waits for the response to one of another lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Entries of the log, whose response waits for the receiver's disk.
    Entries,
    /// Heartbeats, without which the receiver starts an election.
    Heartbeats,
    /// Elections.
    Votes,
    /// Snapshots.
    Snapshots,
}

/// Sends messages to the listeners of other controllers.
pub trait ReplicaLink: Send + Sync + Debug {
    /// Sends a message and returns the response. Neither a deadline that passes nor a future that is dropped ends the
    /// attempt to connect, or the connection.
    ///
    /// # Errors
    /// [`QuorumError::TimedOut`] or [`QuorumError::Unreachable`].
    fn exchange(
        &self,
        to: Endpoint,
        lane: Lane,
        message: ConsensusRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ConsensusResponse, QuorumError>>;

    /// Returns the highest level that another controller supports of each feature, by name. `None` if it does not
    /// answer in time.
    fn supported_features(
        &self,
        of: Endpoint,
        deadline: Instant,
    ) -> BoxFuture<'_, Option<BTreeMap<String, i16>>>;

    /// Sends a Fetch to a voter that runs Apache Kafka. `None` if it runs this broker, or does not answer in time.
    fn fetch_from_kafka(
        &self,
        _of: Endpoint,
        _request: FetchRequest,
        _deadline: Instant,
    ) -> BoxFuture<'_, Option<FetchResponse>> {
        Box::pin(async { None })
    }
}

/// The links of a node that is its whole cluster: there is nothing to reach.
#[derive(Clone, Copy, Debug, Default)]
pub struct StandaloneLink;

impl ReplicaLink for StandaloneLink {
    fn exchange(
        &self,
        _: Endpoint,
        _: Lane,
        _: ConsensusRequest,
        _: Instant,
    ) -> BoxFuture<'_, Result<ConsensusResponse, QuorumError>> {
        Box::pin(async {
            Err(QuorumError::Unreachable(
                "there are no other replicas".to_owned(),
            ))
        })
    }

    fn supported_features(
        &self,
        _: Endpoint,
        _: Instant,
    ) -> BoxFuture<'_, Option<BTreeMap<String, i16>>> {
        Box::pin(async { None })
    }
}

impl ControllerLink for StandaloneLink {
    fn send(
        &self,
        _: ControllerCall,
        _: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, QuorumError>> {
        Box::pin(async {
            Err(QuorumError::Unreachable(
                "there is no other controller".to_owned(),
            ))
        })
    }
}

/// Creates the clients for other replicas.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    pub(crate) link: Arc<dyn ReplicaLink>,
    /// The source of the current addresses. Set once the consensus library runs.
    pub(crate) members: Arc<OnceLock<Metrics>>,
    pub(crate) offload: Arc<dyn Offload>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) own_key: ReplicaKey,
    /// The replicas that did not answer the last message, so that a persistent failure is logged only once.
    pub(crate) silent: Arc<Mutex<BTreeSet<ReplicaKey>>>,
    /// The last entry that each replica has confirmed to this leader, which is identified by its vote.
    pub(crate) confirmed: Arc<tokio::sync::Mutex<BTreeMap<ReplicaKey, (Vote, LogId)>>>,
    /// The replicas whose node has answered under another key: their log directories are gone.
    pub(crate) replaced: Arc<Mutex<BTreeSet<ReplicaKey>>>,
    /// The channel that notifies the leader of a replica that has lost entries.
    pub(crate) reverted: mpsc::Sender<(ReplicaKey, oneshot::Sender<()>)>,
    pub(crate) timeouts: Arc<Timeouts>,
    /// How long another replica may take to answer. The library's own limits allow for neither a slow disk nor a
    /// distance.
    pub(crate) answer_max: Duration,
}

/// A client for one purpose and one replica.
#[derive(Debug)]
pub(crate) struct Peer {
    peers: Peers,
    key: ReplicaKey,
    /// What the log said about the replica when the client was created.
    recorded: Member,
    lane: Lane,
}

/// What the receiver of entries compares its own log with.
#[derive(Clone, Copy, Debug, Default)]
struct Expectation {
    /// The last entry that the receiver has confirmed to this leader.
    confirmed: Option<LogId>,
    /// The entry that precedes the entries of the message.
    previous: Option<LogId>,
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, key: ReplicaKey, node: &Member) -> Peer {
        Peer {
            peers: self.clone(),
            key,
            recorded: node.clone(),
            lane: Lane::Entries,
        }
    }

    async fn new_heartbeat_client(&mut self, key: ReplicaKey, node: &Member) -> Peer {
        Peer {
            lane: Lane::Heartbeats,
            ..self.new_client(key, node).await
        }
    }
}

impl Peer {
    /// The current address of the replica. The library keeps a client when that address changes.
    fn endpoint(&self) -> Option<Endpoint> {
        let current = self
            .peers
            .members
            .get()
            .map(|members| members.endpoints_of(self.key));
        let Endpoints(endpoints) = current
            .filter(|it| !it.0.is_empty())
            .unwrap_or_else(|| self.recorded.endpoints.clone());
        endpoints.into_iter().next()
    }

    /// The directory id that the replica must have although its key has none. Zero if any will do.
    fn expected_directory(&self) -> Uuid {
        let current = self
            .peers
            .members
            .get()
            .and_then(|members| members.recorded_directory(self.key));

        current
            .or(self.recorded.directory)
            .map_or(Uuid::ZERO, |directory| directory.0)
    }

    fn unreachable(&self, reason: impl std::fmt::Display) -> Unreachable<Types> {
        Unreachable::from_string(format!("replica {}: {reason}", self.key))
    }

    async fn ask_for_vote(
        &self,
        kind: Kind,
        request: &VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let stands = || match self.peers.members.get().is_some_and(Metrics::is_held_back) {
            true => Err(self.unreachable("not asked, because this replica has lost its metadata")),
            false => Ok(()),
        };
        stands()?;

        let body = peer_codec::encode_vote_request(request);
        let decode = peer_codec::decode_vote_response;
        let response = self
            .exchange(Lane::Votes, kind, body, self.peers.answer_max, decode)
            .await?;

        // Another voter may have reported the cluster in the meantime.
        stands()?;
        Ok(response)
    }

    /// Logs when the replica stops or begins to answer.
    fn note(&self, failure: Option<&String>) {
        let mut silent = self.peers.silent.lock();

        match failure {
            Some(reason) if silent.insert(self.key) => {
                tracing::warn!(replica = %self.key, reason, "another controller does not answer");
            }
            None if silent.remove(&self.key) => {
                tracing::info!(replica = %self.key, "another controller answers again")
            }
            _ => {}
        }
    }

    /// Records that the replica has the log up to `end`.
    async fn on_confirmed(&self, leader: Vote, end: LogId) {
        let mut confirmed = self.peers.confirmed.lock().await;
        let known = confirmed
            .get(&self.key)
            .filter(|(vote, known)| *vote == leader && *known >= end);
        if known.is_none() {
            confirmed.insert(self.key, (leader, end));
        }
    }

    /// Records that the replica does not have the entry at `position`. The library never sends entries again that were
    /// confirmed, unless it is told to before it hears of that.
    async fn on_conflict(&self, leader: Vote, position: LogId) -> Result<(), Unreachable<Types>> {
        // The lock is held until the library knows, because the other lanes find out, too.
        let mut confirmed = self.peers.confirmed.lock().await;
        let lost = confirmed
            .get(&self.key)
            .filter(|(vote, end)| *vote == leader && *end >= position);
        let Some((_, end)) = lost else { return Ok(()) };

        let (noted, is_noted) = oneshot::channel();
        if self.peers.reverted.send((self.key, noted)).await.is_err() || is_noted.await.is_err() {
            return Err(
                self.unreachable("it has lost entries, and this replica does not lead any more")
            );
        }

        tracing::warn!(
            replica = %self.key,
            confirmed_end = end.index + 1,
            "another controller has lost entries of the metadata log that it had confirmed, as after a restore from an older \
             copy. They are sent again"
        );

        confirmed.remove(&self.key);
        Ok(())
    }

    /// What the replica has confirmed to this leader.
    async fn confirmed_end(&self, leader: &Vote) -> Option<LogId> {
        let confirmed = self.peers.confirmed.lock().await;
        confirmed
            .get(&self.key)
            .filter(|(vote, _)| vote == leader)
            .map(|(_, end)| *end)
    }

    async fn exchange<T>(
        &self,
        lane: Lane,
        kind: Kind,
        body: Bytes,
        answer_max: Duration,
        decode: impl FnOnce(&Bytes) -> io::Result<T>,
    ) -> Result<T, RPCError<Types>> {
        self.send(lane, kind, Expectation::default(), body, answer_max, decode)
            .await
    }

    /// Sends a message, which tells the replica what it is expected to have.
    async fn send<T>(
        &self,
        lane: Lane,
        kind: Kind,
        Expectation {
            confirmed,
            previous,
        }: Expectation,
        body: Bytes,
        answer_max: Duration,
        decode: impl FnOnce(&Bytes) -> io::Result<T>,
    ) -> Result<T, RPCError<Types>> {
        let Some(endpoint) = self.endpoint() else {
            return Err(self.unreachable("its address is not known").into());
        };

        let Peers {
            link,
            cluster_id,
            own_key,
            members,
            ..
        } = &self.peers;

        let Some(members) = members.get() else {
            return Err(self.unreachable("this replica is starting").into());
        };

        let message = ConsensusRequest {
            cluster_id: cluster_id.to_string(),
            sender_id: own_key.id,
            sender_directory_id: own_key.directory.0,
            receiver_id: self.key.id,
            receiver_directory_id: self.key.directory.0,
            expected_directory_id: self.expected_directory(),
            kind: kind.code(),
            confirmed_term: number(confirmed.map(|end| end.leader_id.term)),
            confirmed_index: number(confirmed.map(|end| end.index)),
            founding: members.foundings.field(),
            previous_decided_at_ms: previous
                .map_or(UNKNOWN_TIME, |previous| members.decided_at_ms(previous)),
            body,
        };

        let transfer_max = Duration::from_secs((message.body.len() / BYTES_PER_SECOND_MIN) as u64);
        let sent = Instant::now();
        let response = link
            .exchange(endpoint, lane, message, sent + answer_max + transfer_max)
            .await;

        // The first answer after an outage has waited for the end of the outage.
        if response.is_ok()
            && matches!(lane, Lane::Heartbeats | Lane::Votes)
            && !self.peers.silent.lock().contains(&self.key)
        {
            self.peers
                .timeouts
                .on_round_trip(sent.elapsed(), Instant::now());
        }

        let is_replaced = matches!(&response, Ok(response) if response.error_code == ErrorCode::InvalidVoterKey.code());
        if is_replaced && self.peers.replaced.lock().insert(self.key) {
            // The outage before was logged with another reason, and this one does not end by itself.
            self.peers.silent.lock().remove(&self.key);
        }

        let answered = match response {
            Err(error) => Err(error.to_string()),
            Ok(response) => match members.foundings.check(own_key.id, self.key.id, response.founding.as_deref()) {
                _ if response.error_code != ErrorCode::None.code() => Err(response.error_message.unwrap_or_default()),
                Ok(()) if confirmed.is_some() && has_lost_log(&response) && members.may_have_been_replaced() => {
                    Err("it has lost its metadata, and gets none until a majority has confirmed this leader".to_owned())
                }
                checked => checked.map(|()| response),
            },
        };

        self.note(answered.as_ref().err());

        let response = answered.map_err(|reason| self.unreachable(reason))?;
        self.peers.replaced.lock().remove(&self.key);
        members.on_answer(self.key, DirectoryId(response.directory_id));
        decode(&response.body).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }
}

/// Whether a replica refuses entries because it has no metadata. It has then also forgotten any later leader, so its
/// response must not count towards a majority that would let a deposed one go on with stale metadata.
fn has_lost_log(response: &ConsensusResponse) -> bool {
    FoundingState::from_field(response.founding.as_deref()) == FoundingState::Empty
        && matches!(
            peer_codec::decode_append_response(&response.body),
            Ok(AppendEntriesResponse::Conflict)
        )
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let leader = request.vote;
        let before = request.prev_log_id;

        if self.lane == Lane::Heartbeats
            && self
                .peers
                .members
                .get()
                .is_some_and(|it| !it.may_send_heartbeat(leader))
        {
            return Err(self
                .unreachable("no heartbeat is sent, because no majority answers")
                .into());
        }

        let body = peer_codec::encode_append(&request);
        let expected = Expectation {
            confirmed: self.confirmed_end(&leader).await,
            previous: before,
        };

        let decode = peer_codec::decode_append_response;
        let response = self
            .send(
                self.lane,
                Kind::Append,
                expected,
                body,
                self.peers.answer_max,
                decode,
            )
            .await?;

        let end = match &response {
            AppendEntriesResponse::Success => {
                request.entries.last().map(|entry| entry.log_id).or(before)
            }
            AppendEntriesResponse::PartialSuccess(end) => *end,
            AppendEntriesResponse::Conflict => {
                if let Some(before) = before {
                    self.on_conflict(leader, before).await?;
                }
                None
            }
            AppendEntriesResponse::HigherVote(_) => None,
        };

        if let Some(end) = end {
            self.on_confirmed(leader, end).await;
        }

        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.peers.timeouts.on_vote(Instant::now());
        self.ask_for_vote(Kind::Vote, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let timeouts = &self.peers.timeouts;
        let interruptions = timeouts.interruptions();

        if !timeouts.is_leader_missing(Instant::now()) {
            return Err(self
                .unreachable("not asked, because the leader may only be late")
                .into());
        }

        let response = self.ask_for_vote(Kind::PreVote, &request).await?;
        let is_current = timeouts.interruptions() == interruptions;
        Ok(VoteResponse {
            vote_granted: response.vote_granted && is_current,
            ..response
        })
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let body = peer_codec::encode_transfer(&request);
        self.exchange(
            Lane::Votes,
            Kind::Transfer,
            body,
            self.peers.answer_max,
            peer_codec::decode_transfer_response,
        )
        .await
    }

    /// Reads the file first, because a newer snapshot replaces it.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        if !self.peers.snapshots.verify().await {
            // The library takes the current snapshot again for each attempt.
            sleep(SEND_SNAPSHOT_AGAIN).await;
            return Err(self
                .unreachable("the snapshot for it is damaged, and is being replaced")
                .into());
        }

        let Snapshot {
            meta,
            snapshot: SnapshotFile { disk, path },
        } = snapshot;
        let read = self
            .peers
            .offload
            .run(move || disk.read_to_end(&path))
            .await;
        let file = Bytes::from(
            read.map_err(|error| self.unreachable(format!("cannot read the snapshot: {error}")))?,
        );
        tracing::info!(replica = %self.key, size_bytes = file.len(), "sending a snapshot of the metadata");

        let size_bytes = file.len();
        let sending = async {
            let mut offset = 0;
            loop {
                let part = file.slice(offset..file.len().min(offset + PART_BYTES));
                offset += part.len();

                let is_last = offset == file.len();
                let position = (offset - part.len()) as u64;
                let body = peer_codec::encode_snapshot(&SnapshotPart {
                    vote,
                    meta: meta.clone(),
                    position,
                    part,
                    is_last,
                });

                let decode = peer_codec::decode_snapshot_response;

                // After the last part, the receiver reads the whole snapshot.
                let reading_max = if is_last {
                    size_bytes / BYTES_PER_SECOND_MIN
                } else {
                    0
                };
                let answer_max = SNAPSHOT_PATIENCE * self.peers.answer_max
                    + Duration::from_secs(reading_max as u64);
                let answer = match self
                    .exchange(Lane::Snapshots, Kind::Snapshot, body, answer_max, decode)
                    .await
                {
                    Ok(answer) => answer,
                    Err(error) => {
                        // The other replica's disk may be full. The library would send everything again at once.
                        sleep(SEND_SNAPSHOT_AGAIN).await;
                        return Err(error.into());
                    }
                };

                if is_last {
                    if answer == vote
                        && let Some(end) = meta.last_log_id
                    {
                        self.on_confirmed(vote, end).await;
                    }
                    return Ok(SnapshotResponse::new(answer));
                }
            }
        };

        tokio::select! {
            sent = sending => sent,
            closed = cancel => Err(closed.into()),
        }
    }
}

fn number(value: Option<u64>) -> i64 {
    value
        .and_then(|value| i64::try_from(value).ok())
        .unwrap_or(-1)
}

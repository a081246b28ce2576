//! Answers the messages of other replicas.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_model::DirectoryId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ConsensusRequest, ConsensusResponse};
use dohle_seams::{Disk, Environment, OffloadExt, OpenMode, RandomnessExt};
use openraft::raft::{AppendEntriesResponse, VoteRequest, VoteResponse};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::consensus::founding::QUESTION;
use crate::consensus::history_check::HistoryCheck;
use crate::consensus::lost_entries::LostEntries;
use crate::consensus::peer_codec::{self, Kind, SnapshotPart};
use crate::consensus::peer_foundings::HELD_BACK;
use crate::consensus::replica::ReplicaKey;
use crate::consensus::types::{LogId, Raft, SeededRuntime, Snapshot, Types, Vote};
use crate::consensus::voter_changes::VoterChanges;
use crate::kraft::adoption::{AcceptedEntries, WayBack};
use crate::store::log_store::position;
use crate::store::snapshot::{self, SnapshotFile};
use crate::store::snapshot_space::SnapshotSpace;
use crate::store::snapshot_store::{SnapshotStore, received_path};
use crate::store::synced_end::{Position, SyncedEnd};

/// Why a voter that prepares its release takes no more entries.
const STOPPING: &str = "the controller is shutting down";

/// Hands the messages of other replicas to this one.
#[derive(Clone, Debug)]
pub struct ReplicaService {
    pub(crate) raft: Raft,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) own_key: ReplicaKey,
    pub(crate) config: Arc<ServerConfig>,
    /// When the replica has started.
    pub(crate) started: Instant,
    pub(crate) changes: VoterChanges,
    pub(crate) environment: Environment,
    /// The folder of the snapshots.
    pub(crate) folder: PathBuf,
    /// The snapshot that another replica is sending. Locked while a part is written.
    pub(crate) received: Arc<Mutex<PartialSnapshot>>,
    pub(crate) durable_end: DurableEnd,
    pub(crate) lost_entries: Arc<LostEntries>,
    pub(crate) history: HistoryCheck,
    /// Whether the log has said that the quorum knows this voter by another directory.
    pub(crate) has_named_wrong_directory: Arc<AtomicBool>,
    /// The state of the way back to Apache Kafka. `None` unless this voter can return.
    pub(crate) way_back: Option<Arc<WayBack>>,
}

/// How far this replica is certain to have the log after a power failure: in the log itself, or in a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct DurableEnd {
    pub(crate) log: Arc<SyncedEnd>,
    pub(crate) snapshots: SnapshotStore,
}

impl DurableEnd {
    pub(crate) fn get(&self) -> Option<Position> {
        self.log
            .get()
            .max(self.snapshots.end().as_ref().map(position))
    }
}

/// What has arrived of a snapshot.
#[derive(Debug, Default)]
pub(crate) struct PartialSnapshot {
    size_bytes: u64,
    /// The room for the snapshot on the disk. `None` before the first part.
    room: Option<SnapshotSpace>,
}

impl ReplicaService {
    /// Whether only the active controller can answer a message.
    #[must_use]
    pub fn is_for_leader(message: &ConsensusRequest) -> bool {
        message.kind == Kind::Observe.code()
    }

    /// The way back, if this voter was adopted from Apache Kafka and can still return to it.
    #[must_use]
    pub fn way_back(&self) -> Option<&WayBack> {
        self.way_back.as_deref()
    }

    /// Answers a message. Messages of other clusters or foundings, and those for a replica that was on this node
    /// before its directory was formatted again, are refused. `peer` is the address of the sender.
    pub async fn answer(&self, message: ConsensusRequest, peer: IpAddr) -> ConsensusResponse {
        let is_own_cluster = message.cluster_id == *self.cluster_id;
        let response = match message.kind {
            QUESTION => self.answer_founder(&message).await,
            _ => self.answer_replica(message, peer).await,
        };

        let founding = if is_own_cluster {
            self.changes.metrics.foundings.field()
        } else {
            None
        };
        ConsensusResponse {
            founding,
            ..response
        }
    }

    async fn answer_replica(&self, message: ConsensusRequest, peer: IpAddr) -> ConsensusResponse {
        let refuse = |error: ErrorCode, reason: String| ConsensusResponse {
            error_code: error.code(),
            error_message: Some(reason),
            ..ConsensusResponse::default()
        };

        if message.cluster_id != *self.cluster_id {
            let reason = format!(
                "this controller belongs to cluster {}, not {}",
                self.cluster_id, message.cluster_id
            );
            return refuse(ErrorCode::InconsistentClusterId, reason);
        }

        let metrics = &self.changes.metrics;
        if let Err(reason) = metrics.foundings.check(
            self.own_key.id,
            message.sender_id,
            message.founding.as_deref(),
        ) {
            return refuse(ErrorCode::InconsistentClusterId, reason);
        }

        if message.kind == Kind::Observe.code() {
            let key = ReplicaKey {
                id: message.sender_id,
                directory: DirectoryId(message.sender_directory_id),
            };
            let mut endpoints = match peer_codec::decode_endpoints(&message.body) {
                Ok(endpoints) => endpoints,
                Err(error) => return refuse(ErrorCode::InvalidRequest, error.to_string()),
            };
            for endpoint in endpoints
                .0
                .iter_mut()
                .filter(|endpoint| endpoint.host.is_empty())
            {
                endpoint.host = peer.to_string();
            }

            return match self.changes.observe(key, endpoints).await {
                Ok(()) => ConsensusResponse::default(),
                Err(error) => refuse(error.error_code(), error.to_string()),
            };
        }

        let receiver = ReplicaKey {
            id: message.receiver_id,
            directory: DirectoryId(message.receiver_directory_id),
        };
        if receiver != self.own_key {
            let reason = format!("this is replica {}, not {receiver}", self.own_key);
            return refuse(ErrorCode::InvalidVoterKey, reason);
        }

        let directory = self.changes.own_directory;
        let expected = message.expected_directory_id;
        if !expected.is_zero() && expected != directory.0 {
            let reason = format!(
                "the voter has the directory id {expected}, but this controller has {directory}. The quorum has become dynamic, so \
                 a new disk must be formatted with --no-initial-controllers"
            );

            if !self.has_named_wrong_directory.swap(true, Ordering::Relaxed) {
                tracing::error!(
                    reason,
                    "this controller cannot take part in the metadata quorum"
                );
            }

            return refuse(ErrorCode::InvalidVoterKey, reason);
        }

        let Some(kind) = Kind::from_code(message.kind) else {
            return refuse(
                ErrorCode::InvalidRequest,
                format!("unknown kind of message {}", message.kind),
            );
        };

        // The library draws random election timeouts when it handles a message.
        let seed = self.environment.randomness.below(u64::MAX);
        match SeededRuntime::scope(seed, self.handle(kind, &message)).await {
            Ok(body) => ConsensusResponse {
                directory_id: directory.0,
                body,
                ..ConsensusResponse::default()
            },
            Err(error) => refuse(ErrorCode::UnknownServerError, error.to_string()),
        }
    }

    async fn handle(&self, kind: Kind, message: &ConsensusRequest) -> io::Result<Bytes> {
        let confirmed = confirmed_end(message);
        let body = &message.body;
        let is_untold = message.founding.is_none();
        let raft = &self.raft;
        let timeouts = &self.changes.metrics.timeouts;

        let held = match &self.way_back {
            Some(way_back) => Some(way_back.accepted_entries().await),
            None => None,
        };
        let accepted = held.as_deref().copied().unwrap_or(AcceptedEntries::All);
        if accepted == AcceptedEntries::None
            || accepted == AcceptedEntries::NeededForCommit && kind == Kind::Transfer
        {
            return Err(failed(&STOPPING));
        }

        match kind {
            Kind::Append => {
                let mut request = peer_codec::decode_append(body)?;
                self.history
                    .check_entries(&request, message.previous_decided_at_ms)
                    .await?;

                if accepted == AcceptedEntries::NeededForCommit
                    && !request.entries.is_empty()
                    && self.ends_in_term_of(&request.vote).await?
                {
                    // The rest of the message says how far the log is committed.
                    request.entries.clear();
                    raft.append_entries(request)
                        .await
                        .map_err(|error| failed(&error))?;
                    return Err(failed(&STOPPING));
                }

                let mut append = timeouts.on_append(request.vote, Instant::now());

                if let Some(confirmed) = confirmed {
                    self.compare_with_confirmed(&request.vote, confirmed)
                        .await?;
                }

                let response = raft
                    .append_entries(request)
                    .await
                    .map_err(|error| failed(&error))?;
                append.is_outdated = matches!(response, AppendEntriesResponse::HigherVote(_));
                self.regain_entries().await?;

                Ok(peer_codec::encode_append_response(&response))
            }
            Kind::Vote | Kind::PreVote => {
                let request = peer_codec::decode_vote_request(body)?;
                let metrics = &self.changes.metrics;

                if request.last_log_id.is_some_and(|last| last.index > 0)
                    && is_untold
                    && self.way_back.is_none()
                {
                    metrics.foundings.on_entries();
                }

                if metrics.is_held_back() {
                    return Err(failed(&HELD_BACK));
                }

                let lost = self.lost_entries.end();
                let response = if lost.is_some() && request.last_log_id < lost {
                    let vote = raft
                        .with_raft_state(|state| *state.vote_ref())
                        .await
                        .map_err(|error| failed(&error))?;
                    VoteResponse::new(vote, lost, false)
                } else if kind == Kind::Vote {
                    let response = raft.vote(request).await.map_err(|error| failed(&error))?;
                    if response.vote_granted {
                        timeouts.on_vote(Instant::now());
                    }
                    response
                } else {
                    self.pre_vote(request).await?
                };

                Ok(peer_codec::encode_vote_response(&response))
            }
            Kind::Transfer => {
                let response = raft
                    .handle_transfer_leader(peer_codec::decode_transfer(body)?)
                    .await;
                Ok(peer_codec::encode_transfer_response(
                    &response.map_err(|error| failed(&error))?,
                ))
            }
            Kind::Observe => Err(io::Error::other("only the active controller sends its log")),
            Kind::Snapshot => {
                // The task goes on if the sender gives up. The sender may begin again while the library still reads the
                // file.
                let service = self.clone();
                let part = peer_codec::decode_snapshot(body)?;
                self.history
                    .check_snapshot(&part.vote, part.meta.last_log_id)
                    .await?;

                let seed = self.environment.randomness.below(u64::MAX);
                let receiving =
                    SeededRuntime::scope(seed, async move { service.receive(part).await });
                let vote = tokio::spawn(receiving).await.map_err(io::Error::other)??;
                Ok(peer_codec::encode_snapshot_response(&vote))
            }
        }
    }

    /// Whether the leader with this vote can commit the whole log of this replica. It counts only entries of its own
    /// term.
    async fn ends_in_term_of(&self, leader: &Vote) -> io::Result<bool> {
        let last = self
            .raft
            .with_raft_state(|state| state.log_ids.last().map(position))
            .await;

        Ok(last
            .map_err(|error| failed(&error))?
            .is_some_and(|(term, _)| term == leader.leader_id.term))
    }

    /// Answers a pre-vote as the library does, but refuses it while the leader may only be late.
    async fn pre_vote(&self, request: VoteRequest<Types>) -> io::Result<VoteResponse<Types>> {
        let metrics = &self.changes.metrics;
        let candidate = request.vote.leader_id.voted_for;
        let mut response = self
            .raft
            .pre_vote(request)
            .await
            .map_err(|error| failed(&error))?;
        response.vote_granted &=
            !metrics.leads() && metrics.timeouts.is_leader_missing(Instant::now());

        if response.vote_granted && candidate < self.own_key {
            metrics.timeouts.yield_to_candidate();
        }

        Ok(response)
    }

    /// Notices that this replica lacks entries although it has confirmed them to the leader with this vote.
    async fn compare_with_confirmed(&self, leader: &Vote, confirmed: Position) -> io::Result<()> {
        if self.durable_end.get() >= Some(confirmed) {
            return Ok(());
        }

        // After a truncation, that may be too low. And a leader that has been replaced no longer knows what this
        // replica has.
        let state = self
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().map(position)));
        let (vote, end) = state.await.map_err(|error| failed(&error))?;
        if *leader < vote || end >= Some(confirmed) {
            return Ok(());
        }

        self.raft.runtime_config().elect(false);

        if self.lost_entries.lose(confirmed).await? {
            tracing::warn!(
                log_end = end.map_or(0, |(_, index)| index + 1),
                confirmed_end = confirmed.1 + 1,
                "this controller has lost entries of the metadata log that it had confirmed, as after a restore from an older \
                 copy. It copies them again, and does not lead until then"
            );
        }

        Ok(())
    }

    /// Takes part in elections again once the log has everything that was lost.
    async fn regain_entries(&self) -> io::Result<()> {
        if self.lost_entries.end().is_none() {
            return Ok(());
        }

        if self.lost_entries.regain(self.durable_end.get()).await? {
            self.raft.runtime_config().elect(true);
            tracing::info!("this controller has all entries of the metadata log again");
        }

        Ok(())
    }

    /// Writes a part of a snapshot, and installs the snapshot after the last one.
    async fn receive(&self, part: SnapshotPart) -> io::Result<Vote> {
        let SnapshotPart {
            vote,
            meta,
            position,
            part,
            is_last,
        } = part;

        let mut received = self.received.lock().await;

        if position == 0 {
            *received = PartialSnapshot::default();
        }

        if position != received.size_bytes {
            let reason = format!(
                "the part at byte {position} of a snapshot does not follow byte {}",
                received.size_bytes
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }

        let disk = Arc::clone(&self.environment.disk);
        let folder = self.folder.clone();
        let snapshot = SnapshotFile {
            disk: Arc::clone(&disk),
            path: received_path(&folder),
        };
        let path = snapshot.path.clone();
        let room = received.room.take();
        let size = part.len() as u64;

        let write = move || {
            let written = write_part(&disk, &folder, &path, room, position, &part, is_last);
            if written.is_err() {
                // The log may need the room. A start deletes what cannot be deleted now.
                let _ = disk.remove_file(&path);
            }

            written
        };

        match self.environment.offload.run(write).await {
            Ok(room) => {
                *received = PartialSnapshot {
                    size_bytes: position + size,
                    room: Some(room),
                }
            }
            Err(error) => {
                *received = PartialSnapshot::default();
                let error = blame_sender(error, &vote, meta.last_log_id.as_ref());
                tracing::error!(%error, "cannot store the snapshot of the metadata that another controller is sending");
                return Err(error);
            }
        }

        if !is_last {
            return Ok(vote);
        }

        let path = snapshot.path.clone();
        let installed = self
            .raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await;
        *received = PartialSnapshot::default();

        let disk = Arc::clone(&self.environment.disk);
        // The file is still there if the replica did not need it any more.
        self.environment
            .offload
            .run(move || remove_if_exists(&*disk, &path))
            .await?;

        installed
            .map(|response| response.vote)
            .map_err(|error| failed(&error))
    }
}

fn failed(error: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(error.to_string())
}

/// What the receiver has confirmed to the leader that sends a message, as far as it says.
fn confirmed_end(message: &ConsensusRequest) -> Option<Position> {
    Some((
        u64::try_from(message.confirmed_term).ok()?,
        u64::try_from(message.confirmed_index).ok()?,
    ))
}

/// Writes a part of a received snapshot, and verifies the file after the last one. Blocks.
fn write_part(
    disk: &Arc<dyn Disk>,
    folder: &Path,
    path: &Path,
    room: Option<SnapshotSpace>,
    position: u64,
    part: &Bytes,
    is_last: bool,
) -> io::Result<SnapshotSpace> {
    let room = room.map_or_else(|| SnapshotSpace::of(disk, folder), Ok)?;
    room.check(part.len())?;

    let file = disk.open(path, OpenMode::CreateOrOpen)?;
    file.set_size(position)?;
    file.write_vectored_at(&[IoSlice::new(part)], position)?;

    if is_last {
        file.sync()?;

        // The library would end the replica if it could not be installed.
        SnapshotFile {
            disk: Arc::clone(disk),
            path: path.to_owned(),
        }
        .check()?;
    }

    Ok(room)
}

/// Names the file of the sender if a received snapshot is damaged. One of an earlier release does not verify it.
fn blame_sender(error: io::Error, sender: &Vote, last: Option<&LogId>) -> io::Error {
    if error.kind() != io::ErrorKind::InvalidData {
        return error;
    }

    let name = snapshot::file_name(last);
    let reason = format!(
        "the file {name} of controller {} has arrived damaged",
        sender.leader_id.voted_for.id
    );
    io::Error::new(error.kind(), reason)
}

fn remove_if_exists(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

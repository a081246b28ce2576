//! Follows the metadata log of Apache Kafka's controllers, as their own brokers do. Decides what to ask and what a
//! response means; the [`MetadataFollower`](crate::MetadataFollower) does the asking.
//!
//! Invariants: only what lies below a leader's high watermark is translated. A change is handed out only when it
//! reaches that high watermark, and only if it extends the metadata that the broker has. Nothing is kept on disk.

pub(crate) mod error;
pub(crate) mod messages;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use dohle_metadata::{Delta, Image, features};
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::{self, BatchHeader};

use self::error::{KafkaResponseError, ObserverError};
use self::messages::{Address, Contents, Position, Reply};
use crate::controller::handle::{ControllerCall, ControllerResponse};
use crate::following::subscription::MetadataProvenance;
use crate::kraft::translation::{Translator, last_offset};

/// How long the leader may hold a Fetch while it has no new records, in milliseconds.
const WAIT_MS: i32 = 500;
/// How long the leader may hold a Fetch while batches wait for their commit, if a commit alone does not end the wait.
const WAIT_FOR_COMMIT_MS: i32 = 10;
/// The version of Fetch from which a commit ends the wait (KIP-1166).
const COMMIT_ENDS_WAIT_FROM: i16 = 18;
/// The maximum size of a snapshot. Kafka cannot send a larger one.
const SNAPSHOT_BYTES_MAX: i64 = i32::MAX as i64;

/// What a broker knows about the quorum of Apache Kafka that it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KafkaQuorumView {
    /// The `node.id` of the leader that has answered last.
    pub leader_id: i32,
    /// That leader's epoch.
    pub leader_epoch: i32,
    /// The level of `kraft.version`.
    pub kraft_version: i16,
}

/// What one response means.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "there is one for each response, and it is not stored"
)]
pub enum Observation {
    /// The leader has answered. There is a change if that has brought the observer up to the high watermark.
    Followed(Option<(Delta, MetadataProvenance)>),
    /// The question has to be asked again, of the `leader` if one is named.
    Redirected {
        /// The host and port of the leader.
        leader: Option<Address>,
    },
    /// The controller names a leader from before the broker's metadata. That passes at once, unless the quorum has lost
    /// its log.
    Outdated,
    /// The response is of no use, for this reason. The next one may be.
    Failed(KafkaResponseError),
}

/// A batch that may not be committed.
#[derive(Debug)]
struct HeldBatch {
    end: Position,
    bytes: Bytes,
}

/// A snapshot of which the first bytes have arrived.
#[derive(Debug)]
struct Download {
    id: Position,
    bytes: BytesMut,
}

/// What has been translated and not handed out.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a broker has only one")]
enum Unpublished {
    Nothing,
    Change(Delta),
    /// The translator's image does not derive from the broker's.
    Everything,
}

/// An observer of Kafka's metadata quorum.
#[derive(Debug)]
pub struct KafkaObserver {
    cluster_id: String,
    /// The broker's metadata.
    published: Arc<Image>,
    /// Where the broker's metadata ends, if it comes from Dohle's controllers and no leader has confirmed it yet.
    unconfirmed: Option<Position>,
    translator: Translator,
    unpublished: Unpublished,
    held: VecDeque<HeldBatch>,
    download: Option<Download>,
    leader_id: i32,
    /// The epoch that a controller has named last. It may fall: a voter that is cut off raises its own epoch without
    /// end.
    leader_epoch: i32,
    /// The last epoch in which something is known to have been committed. Only leaders from then on are sure to have
    /// it.
    epoch_min: i32,
    /// The high watermark of the leader of `leader_epoch`, or -1.
    high_watermark: i64,
    does_commit_end_wait: bool,
}

impl KafkaObserver {
    /// An observer for a broker that has `image`, whose last entry is of `epoch`. It reads Kafka's log from the latest
    /// snapshot on, because `image` may end within one of Kafka's batches or transactions.
    #[must_use]
    pub fn new(cluster_id: &str, image: Arc<Image>, epoch: i64) -> Self {
        let own = Position {
            offset: image.metadata_offset() + 1,
            epoch: i32::try_from(epoch.max(0)).unwrap_or(i32::MAX),
        };

        Self {
            cluster_id: cluster_id.to_owned(),
            published: image,
            unconfirmed: (own.offset > 0).then_some(own),
            translator: Translator::default(),
            unpublished: Unpublished::Everything,
            held: VecDeque::new(),
            download: None,
            leader_id: -1,
            leader_epoch: own.epoch,
            epoch_min: own.epoch,
            high_watermark: -1,
            does_commit_end_wait: false,
        }
    }

    /// The next request: Fetch or FetchSnapshot.
    #[must_use]
    pub fn question(&self) -> ControllerCall {
        if let Some(Download { id, bytes }) = &self.download {
            return messages::fetch_snapshot(&self.cluster_id, self.leader_epoch, *id, bytes.len());
        }
        if let Some(own) = self.unconfirmed {
            return messages::probe(&self.cluster_id, self.leader_epoch, own);
        }

        let wait_ms = if self.held.is_empty() || self.does_commit_end_wait {
            WAIT_MS
        } else {
            WAIT_FOR_COMMIT_MS
        };

        messages::fetch(
            &self.cluster_id,
            self.leader_epoch,
            self.fetched(),
            self.high_watermark,
            wait_ms,
        )
    }

    /// Takes the response to the last [`question`](Self::question).
    ///
    /// # Errors
    /// The reason why the broker must stop: this release cannot serve the metadata, or the quorum lacks some that the
    /// broker has.
    pub fn on_response(
        &mut self,
        response: &ControllerResponse,
    ) -> Result<Observation, ObserverError> {
        let reply = if self.download.is_some() {
            Reply::of_fetch_snapshot(response)
        } else {
            Reply::of_fetch(response)
        };
        let reply = match reply {
            Ok(reply) => reply,
            Err(error) => return Ok(Observation::Failed(error)),
        };
        match reply.error {
            ErrorCode::None => self.leader_id = reply.leader_id,
            ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::NotLeaderOrFollower => {
                return Ok(self.on_other_leader(reply));
            }
            // The leader is shutting down.
            ErrorCode::BrokerNotAvailable => return Ok(Observation::Redirected { leader: None }),
            // The leader has deleted the snapshot. The next Fetch names a newer one.
            ErrorCode::SnapshotNotFound | ErrorCode::PositionOutOfRange => {
                self.download = None;
                return Ok(Observation::Followed(None));
            }
            error => {
                return Ok(Observation::Failed(messages::refusal(
                    error,
                    &self.cluster_id,
                )));
            }
        }

        match reply.contents {
            Contents::Diverging => self.on_divergence()?,
            Contents::Snapshot(id) => self.on_snapshot(id)?,
            Contents::Piece {
                id,
                size_bytes,
                position,
                bytes,
            } => {
                return self.on_piece(id, size_bytes, position, &bytes);
            }
            Contents::Batches(_) if self.unconfirmed.is_some() => self.unconfirmed = None,
            Contents::Batches(bytes) => {
                self.does_commit_end_wait = response.version >= COMMIT_ENDS_WAIT_FROM;

                if let Err(error) = self.hold(bytes) {
                    return Ok(Observation::Failed(error));
                }

                self.commit(reply.high_watermark)?;
                return self.take_change().map(Observation::Followed);
            }
        }

        Ok(Observation::Followed(None))
    }

    /// The leader, and the kind of its quorum.
    #[must_use]
    pub fn view(&self) -> KafkaQuorumView {
        let kraft_version = self.translator.quorum().kraft_version;
        KafkaQuorumView {
            leader_id: self.leader_id,
            leader_epoch: self.leader_epoch,
            kraft_version,
        }
    }

    /// The hosts and ports of the voters on `listener`. Empty in a static quorum.
    pub(crate) fn voters(&self, listener: &str) -> Vec<Address> {
        let voters = self
            .translator
            .quorum()
            .voters
            .iter()
            .flat_map(|record| &record.voters);

        let endpoints = voters
            .flat_map(|voter| &voter.endpoints)
            .filter(|it| it.name.eq_ignore_ascii_case(listener));
        endpoints
            .map(|endpoint| (endpoint.host.clone(), endpoint.port))
            .collect()
    }

    /// The end of what is known to be committed.
    fn committed(&self) -> Position {
        self.unconfirmed.unwrap_or(Position {
            offset: self.translator.end_offset(),
            epoch: self.translator.epoch(),
        })
    }

    fn fetched(&self) -> Position {
        self.held
            .back()
            .map_or_else(|| self.committed(), |batch| batch.end)
    }

    fn on_other_leader(&mut self, reply: Reply) -> Observation {
        if reply.leader_epoch < self.epoch_min {
            return if reply.leader_id < 0 {
                Observation::Redirected { leader: None }
            } else {
                Observation::Outdated
            };
        }

        if reply.leader_epoch != self.leader_epoch {
            self.leader_epoch = reply.leader_epoch;
            self.high_watermark = -1;
            // Another leader may have other batches there, and its snapshot of the same name has other bytes.
            self.held.clear();
            self.download = None;
        }

        Observation::Redirected {
            leader: reply.leader,
        }
    }

    fn on_divergence(&mut self) -> Result<(), ObserverError> {
        if self.held.is_empty() {
            return Err(self.lost());
        }

        self.held.clear();
        Ok(())
    }

    fn on_snapshot(&mut self, id: Position) -> Result<(), ObserverError> {
        let own = self.committed();
        if id != own && (id.offset <= own.offset || id.epoch < own.epoch) {
            return Err(self.lost());
        }

        self.unconfirmed = None;
        self.held.clear();
        self.download = Some(Download {
            id,
            bytes: BytesMut::new(),
        });

        Ok(())
    }

    fn lost(&self) -> ObserverError {
        let Position { offset, epoch } = self.committed();
        ObserverError::MetadataLost {
            offset: offset - 1,
            epoch,
        }
    }

    fn on_piece(
        &mut self,
        id: Position,
        size_bytes: i64,
        position: i64,
        piece: &[u8],
    ) -> Result<Observation, ObserverError> {
        let is_next = |download: &Download| {
            download.id == id && usize::try_from(position) == Ok(download.bytes.len())
        };
        let Some(mut download) = self.download.take().filter(is_next) else {
            return Ok(Observation::Failed(KafkaResponseError::WrongSnapshotPart));
        };
        if piece.is_empty() || size_bytes > SNAPSHOT_BYTES_MAX {
            return Ok(Observation::Failed(KafkaResponseError::WrongSnapshotPart));
        }

        download.bytes.extend_from_slice(piece);

        if usize::try_from(size_bytes).is_ok_and(|size_bytes| download.bytes.len() < size_bytes) {
            self.download = Some(download);
            return Ok(Observation::Followed(None));
        }

        let batches: Vec<Bytes> = match whole_batches(download.bytes.freeze()) {
            Ok(batches) => batches.into_iter().map(|(_, bytes)| bytes).collect(),
            Err(error) => {
                return Ok(Observation::Failed(KafkaResponseError::DamagedSnapshot(
                    Box::new(error),
                )));
            }
        };

        self.translator =
            Translator::from_checkpoint(id.offset, id.epoch, &batches).map_err(|error| {
                ObserverError::UnreadableSnapshot {
                    offset: id.offset,
                    error,
                }
            })?;

        self.unpublished = Unpublished::Everything;
        self.epoch_min = self.leader_epoch;
        Ok(Observation::Followed(None))
    }

    fn hold(&mut self, bytes: Bytes) -> Result<(), KafkaResponseError> {
        for (header, bytes) in whole_batches(bytes)? {
            let fetched = self.fetched();
            let epoch = header.partition_leader_epoch;
            let continues = header.base_offset <= fetched.offset
                && (fetched.epoch..=self.leader_epoch).contains(&epoch);
            let Some(last) =
                last_offset(&header).filter(|last| continues && *last >= fetched.offset)
            else {
                return Err(KafkaResponseError::NotContiguous {
                    offset: fetched.offset,
                });
            };

            self.held.push_back(HeldBatch {
                end: Position {
                    offset: last + 1,
                    epoch,
                },
                bytes,
            });
        }

        Ok(())
    }

    fn commit(&mut self, high_watermark: i64) -> Result<(), ObserverError> {
        self.high_watermark = self.high_watermark.max(high_watermark);

        let committed = self
            .held
            .iter()
            .take_while(|batch| batch.end.offset <= self.high_watermark)
            .count();

        for batch in self.held.drain(..committed) {
            let translated = self
                .translator
                .translate(&batch.bytes)
                .map_err(ObserverError::UnreadableBatch)?;
            let change = translated
                .expect("a held batch ends after the one before it")
                .change;
            self.unpublished = match std::mem::replace(&mut self.unpublished, Unpublished::Nothing)
            {
                Unpublished::Nothing => Unpublished::Change(change),
                Unpublished::Change(earlier) => Unpublished::Change(earlier.then(change)),
                Unpublished::Everything => Unpublished::Everything,
            };

            self.epoch_min = self.leader_epoch;
        }

        Ok(())
    }

    /// Returns the change to hand out. A broker must not act on the past of the cluster, so there is none until the
    /// observer has caught up.
    fn take_change(&mut self) -> Result<Option<(Delta, MetadataProvenance)>, ObserverError> {
        let image = self.translator.image();
        let has_caught_up = (1..=self.translator.end_offset()).contains(&self.high_watermark)
            && image.metadata_offset() > self.published.metadata_offset()
            && image.feature_level(features::METADATA_VERSION).is_some();
        if !has_caught_up {
            return Ok(None);
        }

        if let Some((feature, level)) = self.translator.lowered().first_key_value() {
            return Err(ObserverError::UnsupportedLevel {
                feature: feature.clone(),
                level: *level,
            });
        }

        let change = match std::mem::replace(&mut self.unpublished, Unpublished::Nothing) {
            Unpublished::Nothing => return Ok(None),
            Unpublished::Change(change) => change,
            Unpublished::Everything => {
                Delta::to_snapshot(Arc::clone(&self.published), Arc::clone(image))
            }
        };

        assert!(
            Arc::ptr_eq(&change.from, &self.published),
            "a change starts at the broker's metadata"
        );

        self.published = Arc::clone(&change.to);

        // Converted voters may give the entry another time than Kafka's.
        let offset = image.metadata_offset();
        let epoch = self.translator.epoch().into();
        Ok(Some((
            change,
            MetadataProvenance {
                offset,
                epoch,
                decided_at_ms: -1,
            },
        )))
    }
}

/// Splits bytes into batches and verifies their checksums. A response may end with a part of a batch, which is left
/// out.
fn whole_batches(mut bytes: Bytes) -> Result<Vec<(BatchHeader, Bytes)>, KafkaResponseError> {
    let mut batches = Vec::new();
    while let Some(header) =
        BatchHeader::decode_complete(&bytes).map_err(KafkaResponseError::InvalidBatch)?
    {
        let batch = bytes.split_to(header.size_bytes());
        if !record_batch::crc_is_right(&batch) {
            return Err(KafkaResponseError::WrongChecksum {
                base_offset: header.base_offset,
            });
        }

        batches.push((header, batch));
    }

    Ok(batches)
}

//! The replicated state: the image that results from the committed entries. It is kept in memory. After a restart it is
//! restored from the last snapshot and the log entries that follow it.
//!
//! Applying an entry only means replaying its records: no clock, no randomness, no decisions. An entry that cannot be
//! replayed is a fatal error.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use dohle_metadata::{Delta, Replay, features};
use dohle_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord};
use dohle_seams::{Disk, Offload};
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;

use crate::consensus::batch::{ApplyResult, Batch};
use crate::consensus::codec;
use crate::consensus::types::{
    LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, Types, has_recorded_directories,
};
use crate::following::subscription::{MetadataProvenance, Publications};
use crate::long_work::{MANY, offload_if};
use crate::store::snapshot::{SnapshotContents, SnapshotFile};
use crate::store::snapshot_store::SnapshotStore;

/// What the applied entries result in, and the position of the last one.
#[derive(Debug)]
pub(crate) struct StateMachine {
    publications: Arc<Publications>,
    last_applied: Option<LogId>,
    contents: SnapshotContents,
    snapshots: SnapshotStore,
    /// The pool in which large entries are replayed.
    replays: Arc<dyn Offload>,
    /// Bytes of entries applied since the last snapshot was started.
    unsnapshotted_bytes: watch::Sender<u64>,
}

impl StateMachine {
    /// The state before the first entry. Finds the latest snapshot in `folder`, which `needs_snapshot` requires: the
    /// log no longer starts with its first entry. Blocks.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        folder: PathBuf,
        needs_snapshot: bool,
        publications: Arc<Publications>,
        unsnapshotted_bytes: watch::Sender<u64>,
    ) -> io::Result<Self> {
        let replays = offload.pool("metadata-replay", 1);
        let snapshots = SnapshotStore::open(disk, offload, folder, needs_snapshot)?;
        let contents = SnapshotContents {
            image: publications.image(),
            membership: StoredMembership::default(),
            last_decided_at_ms: 0,
        };

        Ok(Self {
            publications,
            last_applied: None,
            contents,
            snapshots,
            replays,
            unsnapshotted_bytes,
        })
    }

    /// The snapshots of this replica.
    pub(crate) fn snapshots(&self) -> SnapshotStore {
        self.snapshots.clone()
    }

    async fn apply_payload(&mut self, log_id: LogId, payload: Payload) -> io::Result<ApplyResult> {
        let is_long = matches!(&payload, Payload::Normal(batch) if batch.records.len() >= MANY);
        let mut contents = self.contents.clone();
        let replay = move || {
            contents
                .apply(log_id, payload)
                .map(|result| (contents, result))
        };
        let (contents, (applied, delta, records)) =
            offload_if(is_long, &*self.replays, replay).await?;
        self.contents = contents;
        self.last_applied = Some(log_id);

        self.publications
            .publish(delta, self.contents.point(&log_id), Some(records));
        Ok(applied)
    }
}

impl SnapshotContents {
    /// The point in the history after the last applied entry.
    fn point(&self, last: &LogId) -> MetadataProvenance {
        let epoch = i64::try_from(last.leader_id.term).unwrap_or(i64::MAX);
        MetadataProvenance {
            offset: self.image.metadata_offset(),
            epoch,
            decided_at_ms: self.last_decided_at_ms,
        }
    }

    /// Applies an entry. Returns what happened to it, the change, and the replayed records.
    pub(crate) fn apply(
        &mut self,
        log_id: LogId,
        payload: Payload,
    ) -> io::Result<(ApplyResult, Delta, Vec<MetadataRecord>)> {
        let index = i64::try_from(log_id.index).map_err(io::Error::other)?;
        let mut replay = Replay::new(Arc::clone(&self.image), index);
        let mut replayed = Vec::new();
        let applied = match payload {
            Payload::Blank => ApplyResult::Replayed,
            Payload::Membership(membership) => {
                // One entry makes the quorum dynamic and raises the level, by which brokers learn of that.
                if has_recorded_directories(&membership)
                    && !features::has_upgraded_quorum(&self.image)
                {
                    let record = FeatureLevelRecord {
                        name: features::KRAFT_VERSION.to_owned(),
                        feature_level: 1,
                    }
                    .into();
                    replay.apply(&record).map_err(io::Error::other)?;
                    replayed.push(record);
                }

                self.membership = StoredMembership::new(Some(log_id), membership);
                ApplyResult::Replayed
            }
            Payload::Normal(batch) if batch.decided_in != log_id.leader_id.term => {
                ApplyResult::Ignored
            }
            Payload::Normal(Batch {
                decided_at_ms,
                records,
                ..
            }) => {
                for record in &records {
                    replay.apply(record).map_err(|error| {
                        let reason = format!(
                            "entry {index} of the metadata log cannot be replayed: {error}"
                        );
                        io::Error::new(io::ErrorKind::InvalidData, reason)
                    })?;
                }

                self.last_decided_at_ms = decided_at_ms;
                replayed = records;
                ApplyResult::Replayed
            }
        };

        let delta = replay.finish();
        self.image = Arc::clone(&delta.to);
        Ok((applied, delta, replayed))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.contents.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let size_bytes = codec::entry_size_bytes(&entry) as u64;
            let applied = self.apply_payload(entry.log_id, entry.payload).await?;
            self.unsnapshotted_bytes
                .send_modify(|bytes| *bytes += size_bytes);

            if let Some(responder) = responder {
                responder.send(applied);
            }
        }

        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.unsnapshotted_bytes.send_replace(0);
        SnapshotBuilder {
            contents: self.contents.clone(),
            last_applied: self.last_applied,
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let last = meta
            .last_log_id
            .ok_or_else(|| io::Error::other("the snapshot is empty"))?;
        let contents = self.snapshots.install(meta.clone(), snapshot).await?;
        let delta = Delta::to_snapshot(
            Arc::clone(&self.contents.image),
            Arc::clone(&contents.image),
        );

        self.contents = contents;
        self.last_applied = Some(last);
        self.unsnapshotted_bytes.send_replace(0);
        self.publications
            .publish(delta, self.contents.point(&last), None);

        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self
            .snapshots
            .current()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// The state at one point in time, written to disk while further entries are applied.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    contents: SnapshotContents,
    last_applied: Option<LogId>,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    /// Never fails: the replica can continue without a snapshot, as long as its log has room. The library ignores the
    /// empty result that stands for none.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let last_membership = self.contents.membership.clone();
        let meta = SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership,
        };
        match self
            .snapshots
            .write(meta.clone(), self.contents.clone())
            .await
        {
            Ok(Some(snapshot)) => {
                tracing::info!(path = %snapshot.path.display(), "wrote a snapshot of the metadata");
                return Ok(Snapshot { meta, snapshot });
            }
            Ok(None) => {
                tracing::info!("a newer snapshot of the metadata has arrived while one was written")
            }
            Err(error) => {
                tracing::error!(%error, "cannot write a snapshot of the metadata; its log stays whole until the next attempt");
            }
        }

        Ok(Snapshot {
            meta: SnapshotMeta::default(),
            snapshot: self.snapshots.no_file(),
        })
    }
}

//! The controller's side of FollowMetadata, which sends committed metadata to brokers in other processes, and to
//! controllers that may have missed changes of users and ACLs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_metadata::Image;
use dohle_metadata::founding::Founding;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::follow_metadata_response::MetadataEntry;
use dohle_protocol::messages::{FollowMetadataRequest, FollowMetadataResponse};
use dohle_seams::{Environment, Offload, OffloadExt, Randomness, RandomnessExt};
use openraft::ReadPolicy;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::consensus::codec;
use crate::consensus::quorum_state::Metrics;
use crate::consensus::types::{Raft, SeededRuntime};
use crate::following::follower::{METADATA_LOST, ONLY_COMPARE};
use crate::following::subscription::{MetadataProvenance, MissingMetadata, Publications};
use crate::long_work::is_large;

/// Serves the metadata that this replica has applied.
#[derive(Clone, Debug)]
pub struct MetadataFeed {
    publications: Arc<Publications>,
    metrics: Metrics,
    /// The term in which this node is the active controller.
    active_in: watch::Receiver<Option<u64>>,
    cluster_id: Arc<str>,
    offload: Arc<dyn Offload>,
    randomness: Arc<dyn Randomness>,
    raft: Raft,
    /// The last snapshot of a large cluster. It is locked while another one is encoded.
    shared: Arc<Mutex<Option<EncodedSnapshot>>>,
}

/// All metadata up to an offset.
#[derive(Clone, Debug)]
struct EncodedSnapshot {
    offset: i64,
    records: Bytes,
}

/// How long a snapshot stays in memory for further brokers.
const SHARED_MAX: Duration = Duration::from_secs(30);
/// How long the other replicas may take to confirm that this one leads.
const CONFIRMATION_MAX: Duration = Duration::from_secs(1);

impl MetadataFeed {
    /// Starts to keep recent entries, so that a broker that is only slightly behind needs no snapshot.
    pub(crate) fn new(
        publications: Arc<Publications>,
        metrics: Metrics,
        active_in: watch::Receiver<Option<u64>>,
        cluster_id: &str,
        environment: &Environment,
        raft: Raft,
    ) -> Self {
        publications.keep_recent_entries();

        let offload = Arc::clone(&environment.offload);
        let randomness = Arc::clone(&environment.randomness);
        let cluster_id = cluster_id.into();
        let shared = Arc::default();

        Self {
            publications,
            metrics,
            active_in,
            cluster_id,
            offload,
            randomness,
            raft,
            shared,
        }
    }

    /// Returns all committed entries after the request's offset, or a snapshot if some of them are no longer kept. If
    /// the broker is up to date, waits for the next entry, at most for the request's `max_wait_ms`. A controller gets
    /// what this replica has at once, whether that is much or little.
    pub async fn follow(&self, request: FollowMetadataRequest) -> FollowMetadataResponse {
        if request.cluster_id != *self.cluster_id {
            let message = format!(
                "this controller belongs to cluster {}, not {}",
                self.cluster_id, request.cluster_id
            );
            return FollowMetadataResponse {
                error_code: ErrorCode::InconsistentClusterId.code(),
                error_message: Some(message),
                ..Default::default()
            };
        }

        if request.wants_only_nodes {
            return self.nodes();
        }

        let known = MetadataProvenance {
            offset: request.offset,
            epoch: request.entry_epoch,
            decided_at_ms: request.decided_at_ms,
        };

        if request.controller_id >= 0 {
            return self.for_controller(known).await;
        }

        if let Some(message) = self.other_history(known).await {
            tracing::error!(
                broker = request.broker_id,
                "a broker does not get metadata: {message}"
            );
            return FollowMetadataResponse {
                error_code: METADATA_LOST.code(),
                error_message: Some(message),
                ..Default::default()
            };
        }

        if request.max_wait_ms == ONLY_COMPARE && !self.publications.lacks(known) {
            let (_, end) = self.publications.image_with_point();
            return self.response(end, None, Vec::new());
        }

        let committed_end = self.publications.image().metadata_offset() + 1;
        self.publications.observers.on_request(
            request.broker_id,
            request.offset + 1,
            committed_end,
        );

        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        let mut committed = self.publications.committed_offset();
        let mut active_in = self.active_in.clone();
        let term = *active_in.borrow_and_update();

        // Without news, the response has no entries.
        tokio::select! {
            _ = timeout_at(Instant::now() + wait, committed.wait_for(|committed| *committed > request.offset)) => {}
            // The broker then learns which controller is the active one.
            _ = active_in.wait_for(|now| *now != term) => {}
        }

        if self.publications.lacks(known) {
            let (controller_id, controller_epoch) = self.metrics.leader();
            // Perhaps another controller is the active one. What this one has does not follow what the broker has.
            return FollowMetadataResponse {
                controller_id,
                controller_epoch,
                ..Default::default()
            };
        }

        self.after(request.offset).await
    }

    /// The reason why a broker cannot continue from its metadata, if there is one.
    async fn other_history(&self, known: MetadataProvenance) -> Option<String> {
        let rebuild = self
            .publications
            .image()
            .founding()
            .and_then(Founding::rebuild);

        if rebuild.is_some_and(|rebuild| (0..rebuild.offset).contains(&known.offset)) {
            return Some(
                "the metadata quorum was rebuilt, and this broker has the metadata of the former one".to_owned(),
            );
        }

        let lacks = self.publications.lacks(known)
            && self.is_up_to_date().await
            && self.publications.lacks(known);
        lacks.then(|| {
            format!(
                "the controller lacks metadata that this broker has, up to offset {}: it was probably restored from an older \
                 backup",
                known.offset
            )
        })
    }

    /// A snapshot without topics, from which a starting node learns the releases of the others.
    fn nodes(&self) -> FollowMetadataResponse {
        let (image, end) = self.publications.image_with_point();
        let snapshot = (!image.is_empty()).then(|| EncodedSnapshot {
            offset: image.metadata_offset(),
            records: codec::encode_records(image.records_before_topics()),
        });

        self.response(end, snapshot, Vec::new())
    }

    /// The response to another controller, which may well be ahead of this one.
    async fn for_controller(&self, known: MetadataProvenance) -> FollowMetadataResponse {
        // Checked afterwards, because this replica may pass the point in the meantime.
        let response = self.after(known.offset).await;
        if response.committed_offset < known.offset || !self.publications.lacks(known) {
            return response;
        }

        let message = format!(
            "the two controllers have different metadata at offset {}: one of them was probably restored from a backup",
            known.offset
        );

        FollowMetadataResponse {
            error_code: METADATA_LOST.code(),
            error_message: Some(message),
            ..Default::default()
        }
    }

    /// The response with everything that this replica has applied after `offset`.
    async fn after(&self, offset: i64) -> FollowMetadataResponse {
        let (end, image) = match self.publications.missing_after(offset) {
            (end, MissingMetadata::Entries(entries)) => return self.response(end, None, entries),
            (end, MissingMetadata::Snapshot(image)) => (end, image),
        };
        if !is_large(&image) {
            return self.response(end, Some(self.encode(image).await), Vec::new());
        }

        // Brokers that start together share one snapshot, and get the entries that have followed it.
        let mut shared = self.shared.lock().await;
        if let Some(snapshot) = &*shared
            && let (end, MissingMetadata::Entries(entries)) =
                self.publications.missing_after(snapshot.offset)
        {
            return self.response(end, Some(snapshot.clone()), entries);
        }

        let (image, end) = self.publications.image_with_point();
        let snapshot = shared.insert(self.encode(image).await).clone();
        let shared = Arc::clone(&self.shared);
        let offset = snapshot.offset;
        tokio::spawn(async move {
            sleep(SHARED_MAX).await;
            shared
                .lock()
                .await
                .take_if(|snapshot| snapshot.offset == offset);
        });

        self.response(end, Some(snapshot), Vec::new())
    }

    async fn encode(&self, image: Arc<Image>) -> EncodedSnapshot {
        let offset = image.metadata_offset();
        EncodedSnapshot {
            offset,
            records: self
                .offload
                .run(move || codec::encode_records(image.records()))
                .await,
        }
    }

    fn response(
        &self,
        end: MetadataProvenance,
        snapshot: Option<EncodedSnapshot>,
        entries: Vec<MetadataEntry>,
    ) -> FollowMetadataResponse {
        let (controller_id, controller_epoch) = self.metrics.leader();
        let mut response = FollowMetadataResponse {
            controller_id,
            controller_epoch,
            committed_offset: end.offset,
            entry_epoch: end.epoch,
            decided_at_ms: end.decided_at_ms,
            entries,
            ..Default::default()
        };

        if let Some(EncodedSnapshot { offset, records }) = snapshot {
            response.snapshot_offset = offset;
            response.snapshot = Some(records);
        }

        response
    }

    /// Whether this replica leads, and has applied everything that was committed before this call. Only then does it
    /// show that an entry does not exist: an election may be under way, or this replica may just have been elected.
    async fn is_up_to_date(&self) -> bool {
        let seed = self.randomness.below(u64::MAX);
        let confirmed =
            SeededRuntime::scope(seed, self.raft.ensure_linearizable(ReadPolicy::ReadIndex));
        matches!(timeout(CONFIRMATION_MAX, confirmed).await, Ok(Ok(_)))
    }
}

//! Copies the offsets of groups, one snapshot at a time.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_model::{BrokerId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::SyncMirrorRequest;
use dohle_protocol::messages::describe_mirrors_response::DescribedFinding;
use dohle_protocol::messages::sync_mirror_request::CopiedGroup;
use dohle_protocol::mirrors::{AHEAD_OF_SOURCE, MirrorState};
use dohle_seams::Backoff;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use super::deletions::CopiedPartitions;
use super::ends::EndKind;
use super::groups::SourceGroups;
use super::progress::{Progress, ask, unfenced_brokers};
use super::snapshot::{OffsetCopy, Snapshot};
use super::status::{Activity, group_warning};
use super::{Coordinator, POLL_INTERVAL, RETRY_INTERVAL};
use crate::DestinationError;
use crate::SourceError;
use crate::local_mirror::age_ms;

/// A request takes no further group once it has this many offsets, or the next constant's bytes of text.
const OFFSETS_PER_REQUEST: usize = 10_000;
const TEXT_BYTES_PER_REQUEST: usize = 1 << 20;
/// How long a copy waits for group coordinators that are being elected or loaded.
const COORDINATOR_PATIENCE: Duration = Duration::from_secs(3);
/// How long a snapshot waits before the status says why.
const USUAL_WAIT: Duration = Duration::from_secs(3);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// What earlier commits have done.
#[derive(Debug, Default)]
pub(super) struct CommitHistory {
    read_at: Option<Instant>,
    expired_at: Option<Instant>,
    pub(super) copied: CopiedPartitions,
}

impl Coordinator {
    pub(super) async fn copy_offsets(&self) {
        loop {
            self.until_copying().await;

            let started_at = Instant::now();
            let interval = self.source.config().offsets_sync_interval;
            let is_complete = self.copy_snapshot().await.is_some();

            let delay = if is_complete {
                interval
            } else {
                interval.min(RETRY_INTERVAL)
            };
            sleep_until(started_at + delay).await;
        }
    }

    /// Copies one snapshot. Returns `None` unless all offsets were copied. The status has the reasons.
    async fn copy_snapshot(&self) -> Option<()> {
        let Ok(groups) = self.read_groups(false).await else {
            if self.history.lock().await.read_at.is_none() {
                self.report_own_offsets().await;
            }
            return None;
        };

        let mut snapshot = self.snapshot_of(groups).await.ok()?;
        let waiting_since = Instant::now();
        let on_wait = |finding| {
            if waiting_since.elapsed() >= USUAL_WAIT {
                self.local
                    .status
                    .lock()
                    .report(Activity::AwaitingRecords, vec![finding]);
            }
        };

        let copy = self.until_reached(&mut snapshot, on_wait).await;
        self.local
            .status
            .lock()
            .report(Activity::AwaitingRecords, Vec::new());

        let mut history = self.history.lock().await;
        let read_at = Some(snapshot.groups.started_at);
        // A cut-over may have committed newer offsets.
        if history.read_at < read_at {
            self.commit(&mut history, &snapshot, copy?).await;
        }

        (self.local.status.lock().offsets_read_at >= read_at).then_some(())
    }

    pub(super) async fn snapshot_of(&self, groups: SourceGroups) -> Result<Snapshot, SourceError> {
        let follows_copies = self.history.lock().await.copied.topics().next().is_some();
        Ok(Snapshot {
            groups,
            ends: self.read_ends(EndKind::HighWatermark).await?,
            follows_copies,
        })
    }

    /// Waits until the mirror has the records of a snapshot. Returns `None` if the source has lost some of them, or if
    /// nothing is copied any more.
    pub(super) async fn until_reached(
        &self,
        snapshot: &mut Snapshot,
        mut on_wait: impl FnMut(DescribedFinding),
    ) -> Option<OffsetCopy> {
        loop {
            let image = self.local.broker.image.load_full();
            let newer = self
                .newest_ends
                .load_full()
                .filter(|ends| ends.started_at > snapshot.ends.started_at);
            if !self.local.is_copying(&image) || newer.is_some_and(|ends| !snapshot.refresh(&ends))
            {
                return None;
            }

            let topics = self.local.topics(&image, MirrorState::Mirroring);
            let decision = snapshot.decide(
                &self.local.name,
                &Progress::read(&self.local, image, &topics).await,
            );
            match decision {
                Ok(copy) => return Some(copy),
                Err(finding) => on_wait(finding),
            }

            sleep(POLL_INTERVAL).await;
        }
    }

    /// Commits offsets, and returns the reason of each group that has not taken them.
    pub(super) async fn commit(
        &self,
        history: &mut CommitHistory,
        snapshot: &Snapshot,
        mut copy: OffsetCopy,
    ) -> BTreeMap<String, ErrorCode> {
        let read_at = snapshot.groups.started_at;
        let count = copy.groups.len();
        history.read_at = history.read_at.max(Some(read_at));

        let unread = snapshot.groups.problems();
        let has_all = unread.is_empty()
            && snapshot
                .groups
                .groups
                .values()
                .all(|group| group.pending_topics.is_empty());

        history
            .copied
            .retain_groups(|id| self.source.config().includes_group(id));

        let may_delete = has_all
            && !self
                .local
                .broker
                .image
                .load()
                .mirrors()
                .may_have_moved_groups(&self.local.name);
        let deleted = if may_delete {
            history.copied.add_deletions(&mut copy)
        } else {
            CopiedPartitions::default()
        };

        let deletions = copy.groups.split_off(count);
        let mut refused = self.send_offsets(deletions, copy.metadata_offset).await;
        refused.extend(self.send_offsets(copy.groups, copy.metadata_offset).await);
        history.copied.settle(&deleted, &refused);

        let image = self.local.broker.image.load_full();
        self.changes.lock().on_copied(|id, name| {
            !refused.contains_key(id)
                && image
                    .topic(name)
                    .is_some_and(|topic| copy.whole_topics.contains(&topic.id))
        });

        let is_complete = has_all && refused.values().all(|code| is_at_work_here(*code));
        let findings = refused
            .iter()
            .map(|(id, code)| explain(id, *code))
            .collect();
        {
            let mut status = self.local.status.lock();
            status.report(
                Activity::CopyingOffsets,
                [unread, copy.left_out, findings].concat(),
            );
            status.copied_groups = count.saturating_sub(refused.len());
            status.offsets_read_at = is_complete.then_some(read_at).or(status.offsets_read_at);
        }

        if is_complete {
            let mut expiring = Vec::new();

            if history.expired_at.get_or_insert(read_at).elapsed() >= EXPIRY_INTERVAL {
                history.expired_at = Some(Instant::now());
                expiring.extend(copy.whole_topics.iter().map(|id| id.0));
            }

            let brokers = unfenced_brokers(&self.local.broker.image.load());
            // A broker that misses this keeps its records and offsets until the next time.
            join_all(
                brokers
                    .into_iter()
                    .map(|broker| self.announce(broker, read_at, expiring.clone())),
            )
            .await;
        }

        refused
    }

    /// Tells a broker of a complete copy. The time is one of that broker's clock: with an age, a delayed request would
    /// make the offsets seem newer.
    async fn announce(
        &self,
        broker: BrokerId,
        read_at: Instant,
        expiring_topics: Vec<Uuid>,
    ) -> Result<(), DestinationError> {
        let uptime_ms = ask(&self.local, broker, SyncMirrorRequest::default())
            .await?
            .uptime_ms;
        let copied_at_uptime_ms = uptime_ms.saturating_sub(age_ms(Some(read_at)));
        let request = SyncMirrorRequest {
            copied_at_uptime_ms,
            expiring_topics,
            ..Default::default()
        };
        ask(&self.local, broker, request).await.map(drop)
    }

    /// Sends offsets to the coordinators of their groups, and returns the errors by group.
    pub(super) async fn send_offsets(
        &self,
        mut groups: Vec<CopiedGroup>,
        metadata_offset: i64,
    ) -> BTreeMap<String, ErrorCode> {
        let copy_number = self.local.broker.copy_count.fetch_add(1, Ordering::Relaxed);
        let header = SyncMirrorRequest {
            metadata_offset,
            copy_number,
            ..Default::default()
        };

        let deadline = Instant::now() + COORDINATOR_PATIENCE;
        let mut retries = Backoff::constant(POLL_INTERVAL).retry_until(deadline);
        let mut refused = BTreeMap::new();
        loop {
            let mut by_coordinator = BTreeMap::<_, Vec<_>>::new();
            for group in &groups {
                refused.insert(group.group_id.clone(), ErrorCode::CoordinatorNotAvailable);

                let destination = &self.local.broker.destination;
                if let Some(coordinator) = destination.group_coordinator(&group.group_id) {
                    by_coordinator.entry(coordinator).or_default().push(group);
                }
            }

            let calls: Vec<_> = by_coordinator
                .iter()
                .map(|(id, groups)| self.send_to(*id, &header, groups))
                .collect();
            let answers = join_all(calls).await;
            refused.extend(answers.into_iter().flatten());
            refused.retain(|_, code| *code != ErrorCode::None);

            let transient = [
                ErrorCode::CoordinatorNotAvailable,
                ErrorCode::CoordinatorLoadInProgress,
                ErrorCode::NotCoordinator,
            ];
            groups.retain(|group| {
                refused
                    .get(&group.group_id)
                    .is_some_and(|code| transient.contains(code))
            });

            if groups.is_empty() || !retries.wait().await {
                return refused;
            }
        }
    }

    /// Sends offsets to one broker. Returns the code of each group about which that has answered.
    async fn send_to(
        &self,
        broker: BrokerId,
        header: &SyncMirrorRequest,
        mut groups: &[&CopiedGroup],
    ) -> BTreeMap<String, ErrorCode> {
        let mut codes = BTreeMap::new();
        while !groups.is_empty() {
            let batch;
            (batch, groups) = groups.split_at(batch_length(groups));

            let groups = batch.iter().copied().cloned().collect();
            let request = SyncMirrorRequest {
                groups,
                ..header.clone()
            };
            let Ok(response) = ask(&self.local, broker, request).await else {
                break;
            };

            codes.extend(
                batch
                    .iter()
                    .map(|group| (group.group_id.clone(), ErrorCode::None)),
            );

            for group in response.refused_groups {
                codes.insert(
                    group.group_id,
                    ErrorCode::from_code(group.reason).unwrap_or(ErrorCode::UnknownServerError),
                );
            }
        }

        codes
    }
}

/// How many of the groups go into the next request.
fn batch_length(groups: &[&CopiedGroup]) -> usize {
    let mut offsets = 0;
    let mut bytes = 0;
    let last = groups.iter().position(|group| {
        offsets += group.offsets.len();
        bytes += group.group_id.len()
            + group
                .offsets
                .iter()
                .map(|offset| offset.metadata.len())
                .sum::<usize>();

        offsets >= OFFSETS_PER_REQUEST || bytes >= TEXT_BYTES_PER_REQUEST
    });

    last.map_or(groups.len(), |last| last + 1)
}

/// Whether a group has refused a copy because of its own readers in this cluster.
pub(super) fn is_at_work_here(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NonEmptyGroup | AHEAD_OF_SOURCE)
}

pub(super) fn explain(group_id: &str, code: ErrorCode) -> DescribedFinding {
    let reason = match code {
        AHEAD_OF_SOURCE => {
            "it has read further in this cluster. If it has moved, cut over with --keep-offsets. If that was a \
             trial, cut over with --copy-offsets, or reset its offsets after a failover"
        }
        ErrorCode::NonEmptyGroup => "it has members in this cluster, or an open transaction",
        ErrorCode::GroupIdNotFound => {
            "a group of another type has its id here. Delete that, or set groups.exclude"
        }
        ErrorCode::UnsupportedVersion => {
            "this cluster stores no share groups. Enable them, or set groups.exclude"
        }
        ErrorCode::OffsetMetadataTooLarge => {
            "their metadata exceeds offset.metadata.max.bytes of this cluster"
        }
        ErrorCode::CoordinatorLoadInProgress => "its coordinator here is loading, or lacks memory",
        ErrorCode::CoordinatorNotAvailable | ErrorCode::NotCoordinator => {
            "its coordinator here is not available"
        }
        ErrorCode::OperationNotAttempted | ErrorCode::UnknownTopicOrPartition => {
            "the mirror has just changed"
        }
        _ => &format!("its coordinator here answers with {code}"),
    };

    group_warning(
        group_id,
        &format!("does not get the offsets of the source, because {reason}"),
    )
}

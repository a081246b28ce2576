//! What checks and repairs do to a partition's log, and how its readers ask for a check. The module `repair` decides
//! when, reads the segments, and asks the other replicas.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Weak};

use dohle_log::{DamageKind, RebuiltFiles, RepairPlan, RepairedSegment, SegmentCheck};
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::record_filter::without_records;
use dohle_protocol::transactions::{TransactionCheck, encode_placeholder};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::{Fault, OffloadExt, without_path};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::partition::leading::append_completion::AppendCompletion;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::leading::appending::Appender;
use crate::partition::removal::{Removal, RemovalError};
use crate::partition::{Partition, PartitionError};

/// The checks of a broker that do not wait for their turn.
#[derive(Debug, Default)]
pub(crate) struct CheckRequests {
    /// The first one is under way.
    requested: Mutex<VecDeque<CheckRequest>>,
    has_request: Notify,
}

#[derive(Debug)]
struct CheckRequest {
    partition: Weak<Partition>,
    offsets: Range<Offset>,
    /// A channel that never sends. Its receiver learns of the end of the check when the request is dropped.
    _completion: Option<oneshot::Sender<()>>,
}

impl CheckRequests {
    /// Waits for a request, and returns its partition and the offset whose segment is to be checked next.
    pub(crate) async fn first(&self) -> (Weak<Partition>, Offset) {
        loop {
            if let Some(first) = self.requested.lock().front() {
                return (first.partition.clone(), first.offsets.start);
            }

            self.has_request.notified().await;
        }
    }

    /// Ends the turn of the first request. If it includes the segment at `next`, it goes on after the others.
    pub(crate) fn end_turn(&self, next: Option<Offset>) {
        let mut requested = self.requested.lock();
        if let Some(mut request) = requested.pop_front()
            && let Some(next) = next.filter(|next| *next < request.offsets.end)
        {
            request.offsets.start = next;
            requested.push_back(request);
        }
    }

    /// The partitions with a check that has not ended.
    pub(crate) fn partitions(&self) -> Vec<Arc<Partition>> {
        let requested = self.requested.lock();
        requested
            .iter()
            .filter_map(|request| request.partition.upgrade())
            .collect()
    }
}

/// The check of one segment of a partition.
pub(crate) struct RunningCheck {
    partition: Arc<Partition>,
    check: SegmentCheck,
}

impl RunningCheck {
    /// Chooses the first segment with records from `offset` on. Returns `None` at the end of the log, and if the
    /// partition is closed. Blocks.
    pub(crate) fn begin(partition: Arc<Partition>, offset: Offset) -> io::Result<Option<Self>> {
        let check = partition
            .with_open_log(|log| log.begin_check(offset))
            .transpose()?;
        Ok(check.flatten().map(|check| Self { partition, check }))
    }

    /// The work, which runs without the log's lock.
    pub(crate) fn work(&mut self) -> &mut SegmentCheck {
        &mut self.check
    }

    /// Lets the log apply what the check has found. Returns the derived files that it has written again. Blocks.
    pub(crate) fn finish(self) -> RebuiltFiles {
        let Self { partition, check } = self;

        match partition.with_open_log(|log| log.on_checked(check)) {
            Some(Ok(rebuilt)) => rebuilt,
            Some(Err(error)) => {
                partition.fail(&error);
                RebuiltFiles::default()
            }
            None => RebuiltFiles::default(),
        }
    }
}

impl Partition {
    /// Has the segments with these offsets checked at once.
    pub fn request_check(&self, offsets: Range<Offset>) {
        let checks = &self.shared.checks;
        let mut requested = checks.requested.lock();
        let includes = |other: &CheckRequest| {
            other.partition.ptr_eq(&self.this)
                && other.offsets.start <= offsets.start
                && offsets.end <= other.offsets.end
        };

        // The first one may have passed the damage already.
        if !requested.iter().skip(1).any(includes) {
            requested.push_back(CheckRequest {
                partition: self.this.clone(),
                offsets,
                _completion: None,
            });
            checks.has_request.notify_one();
        }
    }

    /// Has the segment with this offset checked at once, because reading it has failed.
    pub fn suspect_damage(&self, offset: Offset) {
        self.request_check(offset..offset.plus(1));
    }

    /// Like [`Self::suspect_damage`], and waits until the log knows what the check has found.
    pub async fn check_segment_at(&self, offset: Offset) {
        let (completion, completed) = oneshot::channel();
        let checks = &self.shared.checks;
        checks.requested.lock().push_back(CheckRequest {
            partition: self.this.clone(),
            offsets: offset..offset.plus(1),
            _completion: Some(completion),
        });
        checks.has_request.notify_one();

        // The only outcome is the error that the sender is gone.
        let _ = completed.await;
    }

    /// Verifies offsets on a thread of the log directory, as [`LogReader::verify_offsets`] describes.
    ///
    /// # Errors
    /// If a batch is damaged or cannot be read, or if the log directory has failed.
    ///
    /// [`LogReader::verify_offsets`]: dohle_log::LogReader::verify_offsets
    pub async fn verify_offsets(
        self: &Arc<Self>,
        ranges: Vec<Range<Offset>>,
    ) -> Result<(), PartitionError> {
        let partition = Arc::clone(self);
        let verify = move || {
            let _reading = partition.directory().reading();
            let verified = partition.reader().verify_offsets(&ranges);
            verified.map_err(|error| partition.read_error(error))
        };

        let directory = self.directory();
        let verified = directory
            .unless_failed(directory.pools().reads.run(verify))
            .await;
        verified.unwrap_or_else(|| Err(self.why_not_leading()))
    }

    /// The offset below which this log's records are committed, and its leader epochs are those of the leader.
    pub(crate) fn confirmed_end(&self) -> Offset {
        // The role stays locked, because the high watermark of another one would say nothing about these epochs.
        if let Some(_leader) = self.role.leader() {
            return self.high_watermark();
        }

        match self.role.follower() {
            Some(follower) if follower.is_compared_with_leader() => self.high_watermark(),
            Some(_) | None => Offset(0),
        }
    }

    /// Forgets a lost end once this follower has all that its leader has committed. Blocks.
    pub(crate) fn forget_refetched_end(&self) {
        let mut log = self.lock_log();
        let has_lost_end = self
            .reader()
            .damage()
            .iter()
            .any(|damage| damage.kind == DamageKind::LostEnd);
        let is_compared = self
            .role
            .follower()
            .is_some_and(|it| it.is_compared_with_leader());
        if has_lost_end && is_compared && !self.lags() {
            match log.forget_lost_end() {
                Ok(()) => {
                    tracing::info!(topic_partition = %self.topic_partition(), "fetched the lost end of a log again")
                }
                Err(error) => self.fail(&error),
            }
        }
    }

    /// Lets readers skip damaged records. Blocks.
    pub(crate) fn give_up(&self, offsets: &Range<Offset>) -> io::Result<()> {
        let _operation = self.directory().operation();
        self.lock_log()
            .accept_loss(offsets)
            .inspect_err(|error| self.fail(error))?;
        tracing::warn!(
            topic_partition = %self.topic_partition(),
            first_offset = offsets.start.0,
            last_offset = offsets.end.0 - 1,
            "gave up damaged offsets, as an operator has decided or because all other replicas have a gap there"
        );

        if offsets.end >= self.reader().log_end_offset() {
            append_placeholder(self);
        }

        self.wake_watchers();
        Ok(())
    }

    /// Stops reporting lost records whose offsets other records have taken. Blocks.
    pub(crate) fn accept_reuse(&self, offsets: &Range<Offset>) -> io::Result<()> {
        self.lock_log().accept_reuse(offsets)
    }

    /// Seals and syncs a damaged segment, so that it can be replaced. Returns `None` if the log has changed meanwhile.
    /// Blocks.
    pub(crate) fn plan_repair(&self, base_offset: Offset) -> io::Result<Option<RepairPlan>> {
        let now_ms = self.environment.clock.now_ms();
        if self.reader().sealed_segment(base_offset).is_none() {
            let _operation = self.directory().operation();
            self.with_open_log(|log| log.roll(now_ms))
                .transpose()
                .inspect_err(|error| self.fail(error))?;
        }

        self.flush_log()?;
        Ok(self
            .with_open_log(|log| log.plan_repair(base_offset, now_ms))
            .flatten())
    }

    /// Puts a repaired segment in the place of the damaged one. Blocks.
    pub(crate) fn replace_damaged(&self, repaired: RepairedSegment) -> Result<(), RemovalError> {
        self.lock_log().remove(Removal::Repair(Box::new(repaired)))
    }
}

/// Logs that a segment cannot be read, and has it checked: once, however many readers ask for it.
pub(super) fn report_unreadable(partition: &Partition, file: &Path, error: &io::Error) {
    if !partition.directory().note_unreadable(file) {
        return;
    }

    let base_offset = file
        .file_stem()
        .and_then(|name| name.to_str()?.parse().ok());
    if let Some(base_offset) = base_offset {
        partition.suspect_damage(Offset(base_offset));
    }

    let topic_partition = partition.topic_partition();
    let file = file.display();
    let error = without_path(error);
    if Fault::of(error) == Fault::File {
        tracing::error!(
            %topic_partition,
            %file,
            %error,
            "cannot read a segment: its file is missing or damaged, the disk works; consumers receive CORRUPT_MESSAGE \
             for its records"
        );
    } else {
        tracing::error!(%topic_partition, %file, %error, "cannot read a segment: the disk failed");
    }
}

/// Appends an empty batch, because a reader only passes a gap when it gets the batch after it. Has no effect unless
/// the replica leads.
fn append_placeholder(partition: &Partition) {
    let mut bytes = encode_placeholder(1, partition.environment.clock.now_ms());
    if partition.topic_partition().topic.is_internal() {
        // Kafka's transaction coordinator would try to parse the marker.
        let header = BatchHeader::decode(&bytes).expect("built here");
        bytes = without_records(&BatchHeader {
            attributes: 0,
            producer_id: -1,
            producer_epoch: -1,
            ..header
        });
    }

    let batch = ValidatedBatch::own(bytes, TransactionCheck::Nothing).expect("built here");
    partition.enqueue_append(
        batch,
        RequiredAcks::Leader,
        &AppendCompletion::new(1),
        0,
        None,
    );
    Appender::for_others(partition).drain();
}

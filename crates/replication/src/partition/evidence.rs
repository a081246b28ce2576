//! Collects the evidence for the [table of completeness](crate::completeness), and for the end of a log that a replica
//! reports in an election.
//!
//! What only the opening of a log can show is collected once, and counts until the replica first leads or follows. The
//! log itself keeps what has to outlast a restart.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use dohle_log::{DamageKind, UnconfirmedBatch};
use dohle_model::{LeaderEpoch, Offset};

use super::Partition;
use crate::completeness::{Completeness, LogEvidence};

/// What the metadata says when a log is opened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpeningMetadata {
    /// Whether this broker has seen the creation of the partition, and its replica has been in sync since.
    pub(crate) is_new_partition: bool,
    /// The leader epoch of the partition.
    pub(crate) leader_epoch: LeaderEpoch,
    /// Whether the cluster has eligible leader replicas, with which the controller acts on an unclean shutdown.
    pub(crate) has_elr: bool,
    /// Whether the controller compares the logs without an operator before it elects a last leader that has crashed.
    pub(crate) compares_logs: bool,
}

/// What the opening of a log has shown. Nearly always, that is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct OpeningEvidence {
    /// The log ends at offset 0, and the checkpoints of its directory say that it has had records.
    contradicts_checkpoints: bool,
    may_be_older_disk: bool,
    /// The last batch, if nothing confirms it. The replica wins no election by it, and takes its leader's instead.
    unconfirmed_batch: Option<UnconfirmedBatch>,
    doubted_epoch: Option<DoubtedEpoch>,
}

/// A last batch that has another leader epoch than the log lists for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DoubtedEpoch {
    log_end_offset: Offset,
    listed: Option<LeaderEpoch>,
    of_batch: LeaderEpoch,
}

/// What the opening of one log has shown, until its replica leads or follows.
#[derive(Default)]
pub(super) struct Evidence(ArcSwapOption<OpeningEvidence>);

impl Evidence {
    /// Collects the evidence of a log that has just been opened. Blocks.
    pub(super) fn collect(&self, partition: &Partition, metadata: OpeningMetadata) {
        if metadata.is_new_partition && partition.reader().log_end_offset() == Offset(0) {
            partition.reader().confirm();
            return;
        }

        let evidence = OpeningEvidence {
            contradicts_checkpoints: contradicts_checkpoints(partition, metadata),
            may_be_older_disk: may_be_older_disk(partition, metadata),
            unconfirmed_batch: find_unconfirmed_batch(partition),
            doubted_epoch: find_doubted_epoch(partition),
        };
        self.store(evidence);

        if let Some(doubted) = evidence.doubted_epoch {
            // This cannot wait for the background check.
            partition.suspect_damage(doubted.log_end_offset.plus(-1));
        }
    }

    fn get(&self) -> OpeningEvidence {
        self.0.load().as_deref().copied().unwrap_or_default()
    }

    fn store(&self, evidence: OpeningEvidence) {
        if evidence == self.get() {
            return;
        }

        let has_any = evidence != OpeningEvidence::default();
        self.0.store(has_any.then(|| Arc::new(evidence)));
    }

    /// Forgets what the opening has shown, because the replica leads or follows now. Returns the last batch if that was
    /// unconfirmed. The log must be locked.
    pub(super) fn settle(&self) -> Option<UnconfirmedBatch> {
        let before = self.get();

        // Only another last batch, or a check, decides which of the two epochs is right.
        self.store(OpeningEvidence {
            doubted_epoch: before.doubted_epoch,
            ..OpeningEvidence::default()
        });

        before.unconfirmed_batch
    }
}

/// After a crash, the checkpoints do not prove a loss, because they may be those of an earlier topic. They are
/// reason enough not to let an empty log replace others.
fn contradicts_checkpoints(partition: &Partition, metadata: OpeningMetadata) -> bool {
    let log_directory = partition.directory().log_directory();
    let name = partition.topic_partition();

    let has_synced = log_directory.recovery_point(name) > Offset(0);
    // A power cut loses records below the high watermark, too. That must not need an operator.
    let has_committed = metadata.compares_logs && log_directory.high_watermark(name) > Offset(0);

    partition.reader().log_end_offset() == Offset(0) && (has_synced || has_committed)
}

/// Without eligible leader replicas, the controller elects the last in-sync replica whatever it has returned with.
/// A copy of its disk was taken either while it ran, or before the last epoch that had a leader.
fn may_be_older_disk(partition: &Partition, metadata: OpeningMetadata) -> bool {
    let was_clean = partition
        .directory()
        .log_directory()
        .was_cleanly_shut_down();

    // The present epoch has begun with the shutdown.
    let last_led = LeaderEpoch(metadata.leader_epoch.0 - 1);
    let has_missed_epoch = partition.reader().latest_epoch() < Some(last_led);

    !metadata.has_elr && (!was_clean || has_missed_epoch)
}

fn find_unconfirmed_batch(partition: &Partition) -> Option<UnconfirmedBatch> {
    let log_directory = partition.directory().log_directory();
    let is_end_confirmed = log_directory.was_cleanly_shut_down()
        || log_directory.high_watermark(partition.topic_partition())
            == partition.reader().log_end_offset();

    // A segment that cannot be read is checked when a reader needs it.
    partition
        .reader()
        .unconfirmed_last_batch(is_end_confirmed)
        .ok()?
}

fn find_doubted_epoch(partition: &Partition) -> Option<DoubtedEpoch> {
    // A segment that cannot be read is checked when a reader needs it.
    let of_batch = partition.reader().unlisted_last_epoch().ok()??;
    let log_end_offset = partition.reader().log_end_offset();

    Some(DoubtedEpoch {
        log_end_offset,
        listed: partition.reader().leader_epoch_at(log_end_offset.plus(-1)),
        of_batch,
    })
}

impl Partition {
    /// Whether the log has all committed records, as far as this broker knows.
    #[must_use]
    pub fn completeness(&self) -> Completeness {
        let reader = self.reader();
        let opening = self.evidence.get();

        let end = reader.log_end_offset();
        let has_lost_end = reader
            .damage()
            .iter()
            .any(|damage| damage.kind == DamageKind::LostEnd && damage.offsets.end > end);

        Completeness::of(LogEvidence {
            is_half_restored: reader.is_half_restored(),
            is_unexplained_empty: reader.is_unconfirmed(),
            lacks_own_records: has_lost_end || opening.contradicts_checkpoints,
            may_be_older_disk: opening.may_be_older_disk,
        })
    }

    /// The leader epoch of the last record and the log end offset, without what damage may have added to them. So no
    /// election prefers this log because of its damage.
    pub(crate) fn certain_end(&self) -> (Option<LeaderEpoch>, Offset) {
        let opening = self.evidence.get();
        let mut end = self.reader().log_end_offset();
        let mut epoch = self.reader().leader_epoch_at(end.plus(-1));

        if let Some(doubted) = opening.doubted_epoch
            && doubted.log_end_offset == end
            && doubted.listed == epoch
        {
            epoch = epoch.min(Some(doubted.of_batch));
        }

        // An epoch in which this replica has led without a record does not count, unless retention has left no other.
        epoch = epoch.or_else(|| self.reader().leader_epoch_at(end));

        if let Some(batch) = opening.unconfirmed_batch {
            if batch.earlier_epoch.is_some() {
                epoch = epoch.min(batch.earlier_epoch);
            }
            if batch.follows_gap {
                end = batch.previous_end;
            }
        }

        (epoch, end)
    }
}

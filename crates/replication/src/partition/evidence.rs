//! Collects the evidence for the [table of completeness](crate::completeness), and for the end of a log that a replica
//! reports in an election.
//!
//! What only the opening of a log can show is collected once, and counts until the replica first leads or follows. The
//! log itself keeps what has to outlast a restart.

use std::sync::Arc;

use dohle_log::{DamageKind, UnconfirmedBatch};
use dohle_model::{LeaderEpoch, Offset};

use super::Partition;
use crate::completeness::{Completeness, LogEvidence};
use crate::partition::following::FollowedLeader;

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
pub(super) struct OpeningEvidence {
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

impl Partition {
    /// Collects the evidence of a log that has just been opened. Blocks.
    pub(crate) fn collect_evidence(&self, metadata: OpeningMetadata) {
        if metadata.is_new_partition && self.reader().log_end_offset() == Offset(0) {
            self.reader().confirm();
            return;
        }

        let evidence = OpeningEvidence {
            contradicts_checkpoints: self.contradicts_checkpoints(metadata),
            may_be_older_disk: self.may_be_older_disk(metadata),
            unconfirmed_batch: self.find_unconfirmed_batch(),
            doubted_epoch: self.find_doubted_epoch(),
        };
        self.store_evidence(evidence);

        if let Some(doubted) = evidence.doubted_epoch {
            // This cannot wait for the background check.
            self.suspect_damage(doubted.log_end_offset.plus(-1));
        }
    }

    /// After a crash, the checkpoints do not prove a loss, because they may be those of an earlier topic. They are
    /// reason enough not to let an empty log replace others.
    fn contradicts_checkpoints(&self, metadata: OpeningMetadata) -> bool {
        let log_directory = self.directory().log_directory();
        let name = self.topic_partition();

        let has_synced = log_directory.recovery_point(name) > Offset(0);
        // A power cut loses records below the high watermark, too. That must not need an operator.
        let has_committed =
            metadata.compares_logs && log_directory.high_watermark(name) > Offset(0);

        self.reader().log_end_offset() == Offset(0) && (has_synced || has_committed)
    }

    /// Without eligible leader replicas, the controller elects the last in-sync replica whatever it has returned with.
    /// A copy of its disk was taken either while it ran, or before the last epoch that had a leader.
    fn may_be_older_disk(&self, metadata: OpeningMetadata) -> bool {
        let was_clean = self.directory().log_directory().was_cleanly_shut_down();

        // The present epoch has begun with the shutdown.
        let last_led = LeaderEpoch(metadata.leader_epoch.0 - 1);
        let has_missed_epoch = self.reader().latest_epoch() < Some(last_led);

        !metadata.has_elr && (!was_clean || has_missed_epoch)
    }

    fn find_unconfirmed_batch(&self) -> Option<UnconfirmedBatch> {
        let log_directory = self.directory().log_directory();
        let is_end_confirmed = log_directory.was_cleanly_shut_down()
            || log_directory.high_watermark(self.topic_partition())
                == self.reader().log_end_offset();

        // A segment that cannot be read is checked when a reader needs it.
        self.reader()
            .unconfirmed_last_batch(is_end_confirmed)
            .ok()?
    }

    fn find_doubted_epoch(&self) -> Option<DoubtedEpoch> {
        // A segment that cannot be read is checked when a reader needs it.
        let of_batch = self.reader().unlisted_last_epoch().ok()??;
        let log_end_offset = self.reader().log_end_offset();

        Some(DoubtedEpoch {
            log_end_offset,
            listed: self.reader().leader_epoch_at(log_end_offset.plus(-1)),
            of_batch,
        })
    }

    fn opening_evidence(&self) -> OpeningEvidence {
        self.opening.load().as_deref().copied().unwrap_or_default()
    }

    fn store_evidence(&self, evidence: OpeningEvidence) {
        if evidence == self.opening_evidence() {
            return;
        }

        let has_any = evidence != OpeningEvidence::default();
        self.opening.store(has_any.then(|| Arc::new(evidence)));
    }

    /// Forgets what the opening has shown, because the replica leads or follows now. Returns the last batch if that was
    /// unconfirmed. The log must be locked.
    pub(super) fn settle_evidence(&self) -> Option<UnconfirmedBatch> {
        let before = self.opening_evidence();

        // Only another last batch, or a check, decides which of the two epochs is right.
        self.store_evidence(OpeningEvidence {
            doubted_epoch: before.doubted_epoch,
            ..OpeningEvidence::default()
        });

        before.unconfirmed_batch
    }

    /// Whether the log has all committed records, as far as this broker knows.
    #[must_use]
    pub fn completeness(&self) -> Completeness {
        let reader = self.reader();
        let opening = self.opening_evidence();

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
        let opening = self.opening_evidence();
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

    /// Sets an unconfirmed last batch aside. This has to precede the first fetch: a raised offset would make that skip
    /// records, and a raised epoch would hide a divergence. Blocks.
    pub(super) fn give_up_last_batch(&self, batch: UnconfirmedBatch, followed: FollowedLeader) {
        // A restart takes a replica out of the ISR. One that is in it nevertheless must keep all its records.
        if followed.was_in_sync {
            return;
        }

        tracing::info!(
            topic_partition = %self.topic_partition(),
            offset = batch.previous_end.0,
            "nothing confirms the offset or the leader epoch of the last batch; fetching it again"
        );

        // Already reported: a failure has taken the partition or its directory offline.
        let _ = self.truncate_as_follower(followed.leader_epoch, || batch.previous_end);
    }
}

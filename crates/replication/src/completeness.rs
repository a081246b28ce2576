//! Whether the log of a replica has all committed records, and what the replica does if it may not. Nothing here has an
//! effect.
//!
//! The partition collects the [`LogEvidence`]. [`Completeness::of`] says what state the log is in, and [`conduct`] what
//! the replica does in a [`Situation`]. `docs/internals/replicas.md` prints the table, and a test keeps it current.

#[cfg(test)]
mod tests;

use std::fmt;

/// What is known about the end of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogEvidence {
    /// The log was being filled from the bucket, and that has not ended.
    pub(crate) is_half_restored: bool,
    /// The log is empty, although the partition is not new, and no leader has confirmed that.
    pub(crate) is_unexplained_empty: bool,
    /// The log ends before records that it has had, according to its files or the checkpoints of its directory.
    pub(crate) lacks_own_records: bool,
    /// The disk may be an older copy of itself, and the controller would elect the replica nevertheless.
    pub(crate) may_be_older_disk: bool,
}

/// The state of a log. A log is complete again once its replica leads, or has caught up with a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// Nothing suggests that the log lacks records which the controller counts on.
    Complete,
    /// The log looks whole, but may come from an older copy of the disk.
    MayBeStale,
    /// The log has lost records from its end.
    LostEnd,
    /// The log is empty, and nothing says whether it has had records.
    Empty,
    /// The log is empty, and has had records.
    LostAll,
    /// The log has a part of the records in the bucket.
    HalfRestored,
}

impl Completeness {
    /// The state that follows from the evidence. The first row that matches decides.
    pub(crate) fn of(evidence: LogEvidence) -> Self {
        let LogEvidence {
            is_half_restored,
            is_unexplained_empty,
            lacks_own_records,
            may_be_older_disk,
        } = evidence;

        match (
            is_half_restored,
            is_unexplained_empty,
            lacks_own_records,
            may_be_older_disk,
        ) {
            (true, _, _, _) => Self::HalfRestored,
            (false, true, true, _) => Self::LostAll,
            (false, true, false, _) => Self::Empty,
            (false, false, true, _) => Self::LostEnd,
            (false, false, false, true) => Self::MayBeStale,
            (false, false, false, false) => Self::Complete,
        }
    }
}

/// A moment at which it matters whether a log is complete. In all others, the replica goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Situation {
    /// The broker is about to be unfenced, and the controller could elect this replica instead of others.
    Starting,
    /// The replica has reported a loss, and is the last leader. Another replica is down, and the controller would
    /// compare only the logs of those that run.
    LastLeaderWithoutOthers,
    /// The same, under a controller that would not compare the logs at all.
    LastLeaderWithoutComparison,
    /// The replica has reported a loss, and is the last one in the ISR of a cluster without eligible leader replicas.
    LastInSync,
    /// The replica is elected cleanly, and the bucket may have records of its partition.
    Elected,
    /// The same after an unclean election. That includes each crash of a sole replica, whose disk looks the same as an
    /// older copy of it.
    ElectedUncleanly,
    /// `remote.log.election.wait.ms` has passed without an answer, and the bucket may have a backup.
    BackupOverdue,
    /// The same for a tiered topic or a restored cluster, whose records are expected in the bucket.
    RemoteRecordsOverdue,
    /// The replica is elected, and objects that it would need from the bucket are missing or damaged.
    RemoteRecordsDamaged,
    /// The replica is elected, and a later leader has written the manifest.
    ManifestOfLaterLeader,
    /// The replica is elected, and the records in the bucket need not continue its log. They may be those of another
    /// cluster, an old backup, or another history of the partition.
    BucketMayDiffer,
    /// The topic is tiered, and the replica does not wait to lead.
    Tiered,
}

/// What a replica does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conduct {
    /// The replica takes part with the log that it has.
    GoesOn,
    /// The replica leaves the ISR and the eligible replicas, so that no complete log is truncated to match its own.
    ReportsLoss,
    /// The log has no history of its own. If the replica is elected, it takes the history in the bucket.
    Restores,
    /// The partition stays offline.
    Waits(Wait),
}

/// What a replica in this state does in this situation.
#[must_use]
pub fn conduct(completeness: Completeness, situation: Situation) -> Conduct {
    use Completeness::{Complete, Empty, HalfRestored, LostAll, LostEnd, MayBeStale};
    use Conduct::{GoesOn, ReportsLoss, Restores, Waits};
    use Situation::{
        BackupOverdue, BucketMayDiffer, Elected, ElectedUncleanly, LastInSync,
        LastLeaderWithoutComparison, LastLeaderWithoutOthers, ManifestOfLaterLeader,
        RemoteRecordsDamaged, RemoteRecordsOverdue, Starting, Tiered,
    };

    match (situation, completeness) {
        // A half-restored log has won an election, so the other replicas have nothing better.
        (Starting, LostEnd | LostAll) => ReportsLoss,
        (Starting, Complete | MayBeStale | Empty | HalfRestored) => GoesOn,

        (LastLeaderWithoutOthers, LostEnd | LostAll) => Waits(Wait::OtherReplicas),
        (LastLeaderWithoutOthers, Complete | MayBeStale | Empty | HalfRestored) => GoesOn,

        (LastLeaderWithoutComparison, LostEnd | LostAll) => Waits(Wait::UncleanElection),
        (LastLeaderWithoutComparison, Complete | MayBeStale | Empty | HalfRestored) => GoesOn,

        (LastInSync, LostEnd | Empty | LostAll) => Waits(Wait::UncleanElection),
        (LastInSync, Complete | MayBeStale | HalfRestored) => GoesOn,

        // Beginning at the end of an empty or old log would cut off the later remote records.
        (Elected, Complete) => GoesOn,
        (Elected, MayBeStale | LostEnd | Empty | LostAll | HalfRestored) => Waits(Wait::Bucket),
        (ElectedUncleanly, _) => Waits(Wait::Bucket),

        // A half-restored log may have deleted keys. An empty one may merely have been restarted.
        (BackupOverdue, HalfRestored) => Waits(Wait::RemoteRecords),
        (BackupOverdue, Complete | MayBeStale | LostEnd | Empty | LostAll) => GoesOn,

        // An empty log would hide all remote records.
        (RemoteRecordsOverdue, Empty | LostAll | HalfRestored) => Waits(Wait::RemoteRecords),
        (RemoteRecordsOverdue, Complete | MayBeStale | LostEnd) => GoesOn,

        // The manifest of an empty log would turn the segments of a lost one into garbage.
        (RemoteRecordsDamaged, Empty | LostAll | HalfRestored) => Waits(Wait::RemoteRecords),
        (ManifestOfLaterLeader, Empty | LostAll | HalfRestored) => Waits(Wait::Bucket),
        // Waiting would not help, and a leader never replaces such a manifest.
        (RemoteRecordsDamaged | ManifestOfLaterLeader, Complete | MayBeStale | LostEnd) => GoesOn,

        (BucketMayDiffer | Tiered, Empty | LostAll | HalfRestored) => Restores,
        (BucketMayDiffer | Tiered, Complete | MayBeStale | LostEnd) => GoesOn,
    }
}

/// What an offline partition waits for. The [`fmt::Display`] form tells an operator how the wait ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The start of all other replicas, after which the best log is elected.
    OtherReplicas,
    /// An election that only an operator can ask for.
    UncleanElection,
    /// An answer of the bucket, for as long as the operator allows.
    Bucket,
    /// The records in the bucket, without a limit.
    RemoteRecords,
}

impl Wait {
    /// The event that ends the wait without an operator, if there is one.
    fn own_end(self) -> Option<&'static str> {
        match self {
            Self::OtherReplicas => Some("all its replicas run"),
            Self::UncleanElection => None,
            Self::Bucket => Some("the bucket answers"),
            Self::RemoteRecords => Some("its records have been read from the bucket"),
        }
    }

    /// What an operator can do to end the wait.
    fn remedy(self) -> &'static str {
        match self {
            Self::OtherReplicas | Self::UncleanElection => {
                "`dohle kafka-leader-election --election-type unclean` chooses the best log that is online"
            }
            Self::Bucket => "`remote.log.election.wait.ms` limits the wait",
            Self::RemoteRecords => "`dohle recover manifest` replaces a lost manifest",
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.own_end().unwrap_or("an unclean election");
        write!(
            formatter,
            "the partition is offline until {end}; {}",
            self.remedy()
        )
    }
}

//! The codes of the field `Cause` in responses to DescribeOutOfSyncReplicas.

/// Why a replica is not in the ISR. The discriminant is the code on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum OutOfSyncCause {
    /// The broker that answers knows no cause, or names one of a later release.
    Unknown = 0,
    /// The replica's broker is fenced or not registered.
    BrokerDown = 1,
    /// The replica's broker is in a controlled shutdown.
    BrokerShuttingDown = 2,
    /// The replica's log directory has failed.
    DirectoryOffline = 3,
    /// The files of the replica are missing or damaged.
    FilesLost = 4,
    /// The replica's disk has no room for records.
    DiskFull = 5,
    /// The replica waits for its disk to open, write or flush the log.
    DiskBusy = 6,
    /// The partition has no leader to fetch from.
    NoLeader = 7,
    /// The requests of the replica's broker to the leader fail.
    LeaderUnreachable = 8,
    /// The leader answers the fetches for this partition with an error, or the replica cannot append the records.
    FetchFails = 9,
    /// A replication throttle limits the replica.
    Throttled = 10,
    /// The leader has received no fetch of the replica for some time.
    NotFetching = 11,
    /// The replica fetches, and still lacks records.
    CatchingUp = 12,
    /// The replica has caught up, and the controller has not added it to the ISR yet.
    Joining = 13,
}

impl OutOfSyncCause {
    const ALL: [Self; 14] = [
        Self::Unknown,
        Self::BrokerDown,
        Self::BrokerShuttingDown,
        Self::DirectoryOffline,
        Self::FilesLost,
        Self::DiskFull,
        Self::DiskBusy,
        Self::NoLeader,
        Self::LeaderUnreachable,
        Self::FetchFails,
        Self::Throttled,
        Self::NotFetching,
        Self::CatchingUp,
        Self::Joining,
    ];

    /// The code on the wire.
    #[must_use]
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The cause with this code, or [`Self::Unknown`].
    #[must_use]
    pub fn from_code(code: i8) -> Self {
        Self::ALL
            .into_iter()
            .find(|cause| cause.code() == code)
            .unwrap_or(Self::Unknown)
    }
}

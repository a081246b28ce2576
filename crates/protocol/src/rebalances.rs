//! The reasons for which groups rebalance, as DescribeRebalances reports them.

/// What cures a [slow poll](RebalanceReason::is_slow_poll).
pub const SLOW_POLL_REMEDY: &str = "The consumer took too long between two polls. Lower max.poll.records, or raise max.poll.interval.ms.";

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $code:literal => $summary:literal,)*) => {
        /// Why a group has rebalanced, or what has happened during a rebalance.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RebalanceReason {
            $($(#[$doc])* $name = $code,)*
        }

        impl RebalanceReason {
            /// The reason with this code, or `None` if only a later release knows it.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// The phrase that logs and the labels of metrics have. Related reasons share one.
            #[must_use]
            pub fn summary(self) -> &'static str {
                match self {
                    $(Self::$name => $summary,)*
                }
            }
        }
    };
}

reasons! {
    /// A new member has joined.
    Joined = 1 => "a member joined",
    /// A member has left, or an operator has removed it.
    Left = 2 => "members left",
    /// A member has sent no heartbeat within its session timeout.
    SessionExpired = 3 => "a member's session expired",
    /// A classic member has sent no JoinGroup within the rebalance timeout.
    MissedJoin = 4 => "a member did not rejoin",
    /// A classic member has sent no SyncGroup within the rebalance timeout.
    MissedSync = 5 => "members did not request their assignments",
    /// A member has not revoked partitions within its rebalance timeout.
    MissedRevocation = 6 => "a member did not release its partitions",
    /// A member subscribes to other topics.
    SubscriptionChanged = 7 => "a member's subscription changed",
    /// A member has other metadata, as a classic cooperative consumer has after it has revoked partitions.
    MetadataChanged = 8 => "a member's metadata changed",
    /// The leader of a classic group has rejoined.
    LeaderRejoined = 9 => "the leader rejoined",
    /// A static member has been replaced by another with its instance id.
    StaticMemberReplaced = 10 => "a static member was replaced",
    /// A static member has come back with protocols that change the one of the group.
    StaticProtocolsChanged = 11 => "a static member's protocols changed",
    /// Subscribed topics have been created.
    TopicsCreated = 12 => "subscribed topics changed",
    /// Subscribed topics have more partitions.
    TopicsGrew = 13 => "subscribed topics changed",
    /// Subscribed topics have been deleted.
    TopicsDeleted = 14 => "subscribed topics changed",
    /// Subscribed topics have changed in another way, such as in the racks of their replicas, or in a way that is not
    /// known.
    TopicsChanged = 15 => "subscribed topics changed",
    /// A classic group has become a consumer group, or the reverse.
    ProtocolChanged = 16 => "the group changed its protocol",
    /// The coordinator could not write the assignment of a classic group.
    AssignmentNotStored = 17 => "the assignment could not be stored",
    /// A classic group has more members than `group.max.size`.
    SizeExceeded = 18 => "the group exceeds its maximum size",
    /// A share group has state in further partitions.
    PartitionsInitialized = 19 => "partitions were initialized",
    /// A share group tries again to create its state.
    InitializationRepeated = 20 => "the initialization of partitions was repeated",
    /// Most members of a consumer group now ask for another assignor.
    AssignorChanged = 21 => "the preferred assignor changed",
    /// A streams group has another number of standby replicas, or other tags for their assignment.
    SettingsChanged = 22 => "the settings of the group changed",
}

impl RebalanceReason {
    /// The code in a response.
    #[must_use]
    pub fn code(self) -> i8 {
        self as i8
    }

    /// Whether a consumer has taken too long between two polls. `client_reason` is what it has given for leaving: Java
    /// and librdkafka leave by themselves when `max.poll.interval.ms` has passed.
    #[must_use]
    pub fn is_slow_poll(self, client_reason: Option<&str>) -> bool {
        let is_timeout = |text: &str| {
            text.contains("poll timeout has expired") || text.contains("max.poll.interval.ms")
        };

        match self {
            Self::MissedJoin | Self::MissedSync | Self::MissedRevocation => true,
            Self::Left => client_reason.is_some_and(is_timeout),
            _ => false,
        }
    }
}

//! The codes of ACLs in requests and metadata records.

use std::fmt;

/// Declares an enum whose variants have Kafka's codes and names.
macro_rules! coded {
    ($(#[$outer:meta])* $name:ident { $($(#[$inner:meta])* $variant:ident = $code:literal, $text:literal;)* }) => {
        $(#[$outer])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$inner])* $variant,)*
        }

        impl $name {
            /// The value with this code in requests and records, or `None` if there is none.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The code in requests and records.
            #[must_use]
            pub fn code(self) -> i8 {
                match self {
                    $(Self::$variant => $code,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $text,)*
                })
            }
        }
    };
}

coded! {
    /// An operation that an ACL allows or denies.
    Operation {
        /// Every operation.
        All = 2, "ALL";
        /// Read records, or commit offsets.
        Read = 3, "READ";
        /// Write records.
        Write = 4, "WRITE";
        /// Create topics.
        Create = 5, "CREATE";
        /// Delete topics, records or groups.
        Delete = 6, "DELETE";
        /// Change anything that has no operation of its own.
        Alter = 7, "ALTER";
        /// See that something exists.
        Describe = 8, "DESCRIBE";
        /// Act as a node of the cluster.
        ClusterAction = 9, "CLUSTER_ACTION";
        /// See configurations.
        DescribeConfigs = 10, "DESCRIBE_CONFIGS";
        /// Change configurations.
        AlterConfigs = 11, "ALTER_CONFIGS";
        /// Write with an idempotent producer.
        IdempotentWrite = 12, "IDEMPOTENT_WRITE";
        /// Create delegation tokens for others.
        CreateTokens = 13, "CREATE_TOKENS";
        /// See the delegation tokens of others.
        DescribeTokens = 14, "DESCRIBE_TOKENS";
        /// Take part in two-phase commits.
        TwoPhaseCommit = 15, "TWO_PHASE_COMMIT";
    }
}

coded! {
    /// A type of resource.
    ResourceType {
        /// Topics.
        Topic = 2, "Topic";
        /// Consumer groups and others.
        Group = 3, "Group";
        /// The cluster, whose only name is [`CLUSTER_NAME`].
        Cluster = 4, "Cluster";
        /// Transactional ids.
        TransactionalId = 5, "TransactionalId";
        /// Delegation tokens.
        DelegationToken = 6, "DelegationToken";
        /// Users, as owners of delegation tokens.
        User = 7, "User";
    }
}

coded! {
    /// How the name in an ACL is compared with that of a resource.
    PatternType {
        /// The names are equal, or the ACL's is `*`.
        Literal = 3, "LITERAL";
        /// The ACL's name is a prefix.
        Prefixed = 4, "PREFIXED";
    }
}

coded! {
    /// The effect of an ACL.
    Permission {
        /// Denies, whatever other ACLs allow.
        Deny = 2, "DENY";
        /// Allows, unless another ACL denies.
        Allow = 3, "ALLOW";
    }
}

/// The name of the cluster as a resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";

impl Operation {
    /// Whether an ACL that allows this operation also allows `other`.
    pub(crate) fn implies(self, other: Self) -> bool {
        match other {
            _ if self == other || self == Self::All => true,
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}

//! Why a change of the voters is refused or fails.

use dohle_protocol::ErrorCode;

use crate::consensus::replica::ReplicaKey;

/// Why the voters were not changed. The message goes to the client.
#[derive(Debug, thiserror::Error)]
pub enum VoterChangeError {
    /// The request is for another cluster.
    #[error("The given id \"{requested}\" doesn't match the cluster id \"{own}\"")]
    OtherCluster {
        /// The cluster id in the request.
        requested: String,
        /// The id of this cluster.
        own: String,
    },
    /// AddRaftVoter lacks the voter's id or its directory id.
    #[error("Add voter request didn't include a valid voter")]
    InvalidVoterToAdd,
    /// RemoveRaftVoter lacks the voter's id or its directory id.
    #[error("Remove voter request didn't include a valid voter")]
    InvalidVoterToRemove,
    /// AddRaftVoter has no endpoint for this listener, through which the replicas reach each other.
    #[error("Add voter request didn't include the endpoint for the default listener {0}")]
    NoEndpointToAdd(String),
    /// UpdateRaftVoter has no endpoint for this listener, through which the replicas reach each other.
    #[error("the request lacks an endpoint for the listener {0}")]
    NoEndpointToUpdate(String),
    /// The quorum is static.
    #[error("Cluster doesn't support {action} voter because the kraft.version feature is 0")]
    StaticQuorum {
        /// The refused action: `adding`, `removing` or `updating`.
        action: &'static str,
    },
    /// A voter has the same `node.id` already.
    #[error("The voter id for {voter} is already part of the set of voters {}.", list(.voters))]
    DuplicateVoter {
        /// The replica in the request.
        voter: ReplicaKey,
        /// The present voters.
        voters: Vec<ReplicaKey>,
    },
    /// The replica is not a voter, or is the only one.
    #[error("Cannot remove voter {voter} from the set of voters {}", list(.voters))]
    NotRemovable {
        /// The replica in the request.
        voter: ReplicaKey,
        /// The present voters.
        voters: Vec<ReplicaKey>,
    },
    /// The replica whose endpoints are to change is not a voter.
    #[error("{voter} is not one of the voters {}", list(.voters))]
    UnknownVoter {
        /// The replica in the request.
        voter: ReplicaKey,
        /// The present voters.
        voters: Vec<ReplicaKey>,
    },
    /// The request names an earlier or a later leader epoch.
    #[error("the leader epoch is {current}, not {requested}")]
    OtherLeaderEpoch {
        /// The epoch in the request.
        requested: i32,
        /// The epoch that this replica knows.
        current: i32,
    },
    /// The consensus library has refused the change with this message, usually because this replica does not lead.
    #[error("{0}")]
    NotCommitted(String),
    /// The leadership has ended with the change in the log. Another leader may complete it.
    #[error(
        "the leader has changed before the change of the voters was confirmed, which may still take effect"
    )]
    Unconfirmed,
    /// The time is up. The change may still happen.
    #[error("the change of the voters did not complete in time")]
    TimedOut,
}

impl VoterChangeError {
    /// The error code returned to clients.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::OtherCluster { .. } => ErrorCode::InconsistentClusterId,
            Self::InvalidVoterToAdd
            | Self::InvalidVoterToRemove
            | Self::NoEndpointToAdd(_)
            | Self::NoEndpointToUpdate(_) => ErrorCode::InvalidRequest,
            Self::StaticQuorum { .. } => ErrorCode::UnsupportedVersion,
            Self::DuplicateVoter { .. } => ErrorCode::DuplicateVoter,
            Self::NotRemovable { .. } | Self::UnknownVoter { .. } => ErrorCode::VoterNotFound,
            Self::OtherLeaderEpoch { requested, current } if requested < current => {
                ErrorCode::FencedLeaderEpoch
            }
            Self::OtherLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::NotCommitted(_) => ErrorCode::NotLeaderOrFollower,
            Self::Unconfirmed | Self::TimedOut => ErrorCode::RequestTimedOut,
        }
    }
}

/// The voters in brackets, separated by commas.
pub(super) fn list(voters: &[ReplicaKey]) -> String {
    format!(
        "[{}]",
        voters
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    )
}

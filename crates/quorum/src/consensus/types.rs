//! The types of the consensus library, instantiated with ours.

use openraft::impls::leader_id_std::LeaderId;
use openraft::rt::deterministic_rng::DeterministicRng;

use crate::consensus::batch::{ApplyResult, Batch};
use crate::consensus::replica::{Member, ReplicaKey};
use crate::consensus::runtime::Runtime;
use crate::consensus::state_machine::StateMachine;

/// Tokio with deterministic randomness: the random election timeouts depend only on a seed. All calls into the library
/// must run in the scope of such a seed.
pub(crate) type SeededRuntime = DeterministicRng<Runtime>;

openraft::declare_raft_types!(
    /// Entries with decided records, one leader per term, replicas identified by node and directory.
    pub(crate) Types:
        D = Batch,
        R = ApplyResult,
        NodeId = ReplicaKey,
        Node = Member,
        LeaderId = LeaderId<u64, ReplicaKey>,
        AsyncRuntime = SeededRuntime,
);

/// A running replica.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;
pub(crate) type CommittedLeaderId =
    <LeaderId<u64, ReplicaKey> as openraft::vote::RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId<u64, ReplicaKey>>;
pub(crate) type Payload = openraft::EntryPayload<Batch, ReplicaKey, Member>;
pub(crate) type Entry = openraft::Entry<CommittedLeaderId, Payload>;
pub(crate) type Membership = openraft::Membership<ReplicaKey, Member>;
pub(crate) type StoredMembership =
    openraft::StoredMembership<CommittedLeaderId, ReplicaKey, Member>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, ReplicaKey, Member>;
pub(crate) type Snapshot =
    openraft::Snapshot<CommittedLeaderId, ReplicaKey, Member, crate::store::snapshot::SnapshotFile>;

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(term.into(), index)
}

/// Whether a membership has the directory ids with which a static quorum becomes dynamic.
pub(crate) fn has_recorded_directories(membership: &Membership) -> bool {
    membership
        .nodes()
        .any(|(_, member)| member.directory.is_some())
}

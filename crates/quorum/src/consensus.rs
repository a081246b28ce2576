//! Replicates the metadata log among the controllers: the types, messages and timeouts of the consensus library, the
//! founding of a quorum, and changes of its members.

pub(crate) mod batch;
pub(crate) mod codec;
pub(crate) mod founding;
pub(crate) mod history_check;
pub(crate) mod lost_entries;
pub(crate) mod membership;
pub(crate) mod moved_voters;
pub(crate) mod network;
pub(crate) mod new_cluster;
pub(crate) mod peer_codec;
pub(crate) mod peer_foundings;
pub(crate) mod quorum_state;
pub(crate) mod replica;
pub(crate) mod replica_service;
pub(crate) mod runtime;
pub(crate) mod state_machine;
pub(crate) mod timeouts;
pub(crate) mod types;
pub(crate) mod voter_change_error;
pub(crate) mod voter_changes;

//! Runs the decisions of `dohle_controller` on the leader of the quorum, and carries requests there from any node.

pub(crate) mod actor;
pub(crate) mod handle;
pub(crate) mod operation;
pub(crate) mod statistics;

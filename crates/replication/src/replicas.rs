//! The replicas that this broker hosts.

pub(crate) mod checkpoints;
pub(crate) mod hosted_topics;
pub(crate) mod log_ends;

//! The replicas that this broker hosts.

pub(crate) mod by_directory;
pub(crate) mod checkpoints;
pub(crate) mod hosted_topics;
pub(crate) mod log_ends;

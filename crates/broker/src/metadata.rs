//! How a node sees the cluster's metadata, and how it asks the controller for changes.

pub(crate) mod controller_change;
pub(crate) mod internal_topics;
pub(crate) mod newest;
pub(crate) mod outage;
pub(crate) mod published;
pub(crate) mod snapshot_budget;
pub(crate) mod topic_creation;

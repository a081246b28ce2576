//! The coordinators of groups, transactions and share partitions on this broker: their logs, their requests to other
//! brokers, and the lag of groups.

pub(crate) mod cluster_view;
pub(crate) mod coordinator_logs;
pub(crate) mod coordinators;
pub(crate) mod lag;
pub(crate) mod mirror_destination;
pub(crate) mod producer_ids;
pub(crate) mod share_groups;
pub(crate) mod share_state;
pub(crate) mod transaction_markers;
pub(crate) mod transaction_verification;
pub(crate) mod transactional_appends;

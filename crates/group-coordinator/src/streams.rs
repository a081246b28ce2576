//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams application, and each member moves
//! towards its target at its own pace.
//!
//! This module has what sets them apart from the other [modern groups](crate::modern): a topology in place of
//! subscriptions, tasks in three roles, processes whose members share a state directory, and statuses that tell members
//! why they wait.

mod assignor;
mod describe;
mod draft;
mod endpoints;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod manager;
mod reconciliation;
pub(crate) mod records;
pub(crate) mod tasks;
pub(crate) mod topology;
mod transient_state;

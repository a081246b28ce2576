//! Consumer groups (KIP-848): the coordinator computes a target assignment, and each member moves towards it at its own
//! pace.
//!
//! This module has what sets them apart from the other [modern groups](crate::modern): reconciliation with one owner
//! for each partition, regular expressions, the assignors, and members of the classic protocol.

pub(crate) mod assignors;
pub(crate) mod classic_members;
pub(crate) mod consumer_protocol;
pub(crate) mod describe;
mod draft;
pub(crate) mod group;
pub(crate) mod heartbeat;
mod metadata;
mod migration;
pub(crate) mod reconciliation;
pub(crate) mod records;
mod regular_expressions;
pub(crate) mod removal;

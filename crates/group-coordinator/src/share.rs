//! Share groups (KIP-932): several members read a partition, and its leader hands each record to one of them.
//!
//! This module has what sets them apart from the other [modern groups](crate::modern). A member takes its target at
//! once, because nothing has to be revoked. The progress in a partition is the share coordinator's, so a group only
//! records which partitions have state there, and only these are assigned.
//!
//! A change of that state has three steps: a decision records the intent, the service calls the
//! [persister](persister::SharePersister), and another decision records the outcome. A [lock](state_lock) keeps two
//! changes apart.

pub(crate) mod assignor;
pub(crate) mod deletion;
pub(crate) mod describe;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod initialization;
pub(crate) mod manager;
pub(crate) mod persister;
pub(crate) mod records;
pub(crate) mod state_lock;
pub(crate) mod state_partitions;

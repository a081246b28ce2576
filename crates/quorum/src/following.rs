//! Delivers committed metadata to subscribers in this process, and to brokers in other processes.

pub(crate) mod broker_progress;
pub(crate) mod error;
pub(crate) mod feed;
pub(crate) mod follower;
pub(crate) mod subscription;

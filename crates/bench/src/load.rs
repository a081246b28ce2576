//! The load generator: raw sockets, pre-encoded frames, one thread and one epoll instance.

pub(crate) mod backlog;
pub(crate) mod consumer_group;
pub(crate) mod drive;
pub(crate) mod end_to_end;
pub(crate) mod exchange;
pub(crate) mod group_storm;
pub(crate) mod lane;
pub(crate) mod link;
pub(crate) mod meter;
pub(crate) mod ownership;
pub(crate) mod poller;
pub(crate) mod share_consumer;

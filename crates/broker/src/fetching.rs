//! How fetches are served: their sessions, reading, and waiting for records.

pub(crate) mod cold_read;
pub(crate) mod reading;
pub(crate) mod sessions;
pub(crate) mod sole_replicas;
pub(crate) mod waiting_room;
pub(crate) mod watch;

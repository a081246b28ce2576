//! How fetches are served: their sessions, reading, waiting for records, and hints at new leaders.

pub(crate) mod leader_hints;
pub(crate) mod reading;
pub(crate) mod sessions;
pub(crate) mod waiting_room;
pub(crate) mod watch;

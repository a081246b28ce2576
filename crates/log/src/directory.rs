//! A log directory, the files that describe it and its partitions, and moves from one directory to another.

pub(crate) mod check_progress;
pub(crate) mod checkpoint_copies;
pub(crate) mod log_copy;
pub(crate) mod log_directory;
pub(crate) mod move_record;
pub(crate) mod partition_metadata;
pub(crate) mod strays;

//! How records leave a disk.

pub(crate) mod compaction;
pub(crate) mod truncated_records;

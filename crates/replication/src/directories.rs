//! The log directories: their checkpoints, their threads, their free space, and moves between them.

pub(crate) mod checkpoints;
pub(crate) mod current_directory;
pub(crate) mod directory_description;
pub(crate) mod directory_moves;
pub(crate) mod directory_pools;
pub(crate) mod disk_reserve;
pub(crate) mod hosted_directory;
pub(crate) mod reported_directories;
pub(crate) mod spare_space;

//! The log directories: their checkpoints, their threads, their free space, and moves between them.

pub(crate) mod current_directory;
pub(crate) mod deleting;
pub(crate) mod directory_pools;
pub(crate) mod disk_reserve;
pub(crate) mod folders;
pub(crate) mod hosted_directory;
pub(crate) mod set_aside;
pub(crate) mod spare_space;

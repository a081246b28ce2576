//! The machine: prepares it so that figures are comparable, and describes it.

pub(crate) mod compiler;
pub(crate) mod disk;
pub(crate) mod facts;
pub(crate) mod folders;
pub(crate) mod idle;
pub(crate) mod memory;
pub(crate) mod network;
pub(crate) mod process;
pub(crate) mod slow_disk;

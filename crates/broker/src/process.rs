//! What the process provides to a node: its network and its loggers. A simulation passes in its own.

pub(crate) mod inspection;
pub(crate) mod listen;
pub(crate) mod loggers;

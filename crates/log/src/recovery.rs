//! What a start does with the files of a log: which it trusts, which it verifies, and where the log ends.

pub(crate) mod batch_search;
mod fate;
pub(crate) mod loading;
pub(crate) mod old_messages;
pub(crate) mod segment_checkpoint;
mod survey;

//! Work on records beside the handlers: the validation of large batches, the memory of refused ones, and the deletion
//! of records.

pub(crate) mod deletion;
pub(crate) mod large_batches;
pub(crate) mod refusals;

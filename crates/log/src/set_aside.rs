//! Records that have left a log, and are set aside for an operator. Strays are something else: whole logs that the
//! metadata does not place on this broker.

pub(crate) mod damaged_tails;
pub(crate) mod folders;
pub(crate) mod hand_over;

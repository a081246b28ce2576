//! Groups of the classic protocol, whose members compute their assignment. The rules for each request are in the file
//! named after it.

mod causes;
pub(crate) mod describe;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod join;
pub(crate) mod leave;
pub(crate) mod member;
pub(crate) mod offsets;
pub(crate) mod session;
pub(crate) mod sync;

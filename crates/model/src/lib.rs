//! Newtypes for ids, offsets and epochs, topic names, and numbers as people read them. No I/O and no wire format.

mod ids;
pub mod readable;
mod topic_name;
mod uuid;

pub use ids::*;
pub use topic_name::{InvalidTopicName, TopicName, colliding_name};
pub use uuid::{ParseUuidError, Uuid};

//! The basic types that the other crates share.
//!
//! Ids, offsets and epochs are distinct types, such as [`BrokerId`], [`Offset`] and [`LeaderEpoch`], so that one cannot
//! be mistaken for another. [`TopicName`] has Kafka's naming rules, [`Uuid`] its text form of ids, and [`readable`]
//! formats sizes, times and tables for people.
//!
//! This crate does no I/O, knows no wire format, and depends on no other crate of the workspace.

mod ids;
pub mod readable;
mod topic_name;
mod uuid;

pub use ids::*;
pub use topic_name::{InvalidTopicName, TopicName, colliding_name};
pub use uuid::{ParseUuidError, Uuid};

//! The metadata log of Apache Kafka: a broker observes it, a controller adopts and releases it, and both translate its
//! records.

pub(crate) mod adoption;
pub(crate) mod observer;
pub(crate) mod translation;

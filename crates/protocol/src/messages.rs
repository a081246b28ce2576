//! Requests and responses of every API of Kafka 4.4, generated from `schema/messages.tsv`.

#![allow(clippy::all, reason = "the same code is generated for all schemas")]

include!(concat!(env!("OUT_DIR"), "/messages.rs"));

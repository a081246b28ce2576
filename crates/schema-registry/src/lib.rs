//! A schema registry with Confluent's API.
//!
//! The registry is an ordinary Kafka client. It keeps its schemas in a compacted topic, in Confluent's form, and any
//! number of instances can serve that topic. It runs on a thread of its own, also within a node.
//!
//! [`Registry::start`] takes the [`Settings`] and the properties of the registry's own client.
//!
//! # One request
//! The registry logs the caller in, catches up with the topic as far as the request needs, and decides on that state.
//! A read ends there. For a change, the brokers must confirm the caller's right. The registry then begins a
//! transaction, which fences all other instances, decides again, and commits the records before it answers.
//!
//! # What the crate does not do
//! It uses no part of the broker, even within a node, and has no accounts or ACLs of its own: the brokers decide both.
//! Parsing and comparing schemas is left to `dohle-schemas`.
//!
//! # Modules
//! | Module | Job |
//! | --- | --- |
//! | `settings`, `server` | what the operator has asked for; the socket and the thread |
//! | `service`, `body`, `access` | the steps of a request; its body; logins and rights |
//! | `api` | pure: (state, request) -> (answer, records) |
//! | `state`, `records`, `content`, `subject`, `parsing`, `lenient` | pure: what the topic says, and how it says it |
//! | `topic` | follows the topic, and appends to it in transactions |

mod access;
mod api;
mod body;
mod content;
mod continuity;
mod error;
mod lenient;
mod parsing;
mod records;
mod server;
mod service;
mod settings;
mod state;
mod subject;
mod topic;

pub use server::{Registry, StartError};
pub use settings::Settings;

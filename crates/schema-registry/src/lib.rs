//! A schema registry with Confluent's API.
//!
//! The registry is an ordinary Kafka client. It keeps its schemas in a compacted topic, in Confluent's form, and any
//! number of instances can serve that topic. It runs on a thread of its own, also within a node.
//!
//! | Module | Job |
//! | --- | --- |
//! | `settings`, `server` | what the operator has asked for; the socket and the thread |
//! | `service`, `body`, `access` | the steps of a request; its body; logins and rights |
//! | `api` | pure: (state, request) -> (answer, records) |
//! | `state`, `records`, `content`, `subject`, `parsing` | pure: what the topic says, and how it says it |
//! | `topic` | follows the topic, and appends to it in transactions |

mod access;
mod api;
mod body;
mod content;
mod error;
mod parsing;
mod records;
mod server;
mod service;
mod settings;
mod state;
mod subject;
mod topic;

pub use server::{Registry, StartError};
pub use settings::{DEFAULT_LISTENER, Settings, SettingsError};

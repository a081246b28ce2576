//! The web console: pages about a cluster, rendered on the server.
//!
//! The console is an ordinary Kafka client. Each viewer has connections of their own, with their own login, so ACLs
//! decide what they see and change. It runs on threads of its own, also within a node, and does nothing until a browser
//! connects.
//!
//! [`Console`] is the running server. [`Settings`] has what the operator has asked for, and [`ClusterAccess`] is the
//! way to the cluster.
//!
//! # The way of a request
//! `http` checks the host and the origin of a request, and finds its viewer among the `sessions`. The route leads to a
//! function in `pages`, which parses the parameters, asks the cluster with the viewer's client, and renders the answer
//! from the components in `ui`.
//!
//! | Module | Job |
//! | --- | --- |
//! | `settings`, `server` | what the operator has asked for; the socket and the thread |
//! | `http` | connections, the checks of every request, routes and responses |
//! | `sessions` | who the viewer is, and what is kept for them |
//! | `pages` | one module for each section: parse, call the client, render |
//! | `ui` | the components of pages |
//! | `history`, `records`, `registry` | samples for charts; reading and searching records; the schema registry |
//!
//! # What it may not do
//! The console does not depend on the crate `broker`. Even within a node, it reaches a broker only through requests.

mod context;
mod history;
mod http;
mod pages;
mod records;
mod registry;
mod server;
mod sessions;
mod settings;
mod ui;

pub use registry::SettingsError as RegistrySettingsError;
pub use server::{Console, StartError};
pub use sessions::{ClusterAccess, Identity};
pub use settings::{Settings, SettingsError};

//! Principals, the sessions of connections, the clients on whose behalf requests are made, and the rules that decide what they may
//! do. Pure: nothing here reads a file or a socket.

mod access_filter;
mod access_kinds;
mod access_rules;
mod authorizer;
mod client_identity;
pub mod jaas;
pub mod login;
mod principal;
mod resource_rules;
pub mod scram;
mod scram_decoy;
mod secrets;
mod session;

pub use access_filter::AccessFilter;
pub use access_kinds::{CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind};
pub use access_rules::{AccessRule, AccessRules, is_network};
pub use authorizer::{Authorizer, Grounds, Verdict};
pub use client_identity::{ClientIdentity, InvalidIdentity};
pub use principal::Principal;
pub use session::Session;

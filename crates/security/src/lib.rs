//! Who a client is, and what it may do.
//!
//! # The way of one client
//! A client may log in with a [`SaslMechanism`]. [`scram`] has both sides of SCRAM, [`login`] the client's side of a
//! login, [`jaas`] the login settings, and [`delegation_tokens`] the passwords of tokens. The [`Session`] of the
//! connection then has the client's [`Principal`]. For an [`Operation`] on a resource, [`Authorizer::authorize`] looks
//! up the [`Acls`], and decides as Kafka's `StandardAuthorizer` does. When a node makes a request on behalf of a
//! client, a [`ClientIdentity`] names that client.
//!
//! # What this crate may not do
//! It reads no file and no socket: callers carry the messages of a login, and pass in the ACLs from the metadata.

mod acl_codes;
mod acl_filter;
mod acls;
mod authorizer;
mod cidr;
mod client_identity;
pub mod delegation_tokens;
pub mod jaas;
pub mod login;
mod principal;
mod resource_acls;
mod sasl_mechanism;
pub mod scram;
mod scram_decoy;
mod secrets;
mod session;

pub use acl_codes::{CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
pub use acl_filter::AclBindingFilter;
pub use acls::{Acl, Acls, is_network};
pub use authorizer::{AuthorizationResult, Authorizer, Reason};
pub use cidr::{Cidr, CidrError};
pub use client_identity::{ClientIdentity, InvalidIdentity};
pub use principal::Principal;
pub use sasl_mechanism::SaslMechanism;
pub use session::Session;

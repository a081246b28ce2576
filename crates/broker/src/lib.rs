//! A Dohle node: the request handlers, and the wiring and lifecycle of all that they use.
//!
//! A [`Node`] is a broker, a controller or both, in one process. This crate puts the crates below it together: the
//! logs, replication, the coordinators, the metadata quorum, tiered storage and mirrors.
//!
//! # Main types
//! - [`Node`] is started from [`NodeOptions`]. A start that fails returns a [`NodeError`], and a running node that
//!   cannot continue reports a [`NodeFailure`].
//! - [`Listen`] is the network, and [`Loggers`] are the loggers, as the process provides them.
//! - [`metrics`] defines the metrics of a node, and reads their values.
//!
//! # The start of a broker
//! A broker opens its log directories, registers, opens the logs that the committed metadata places on it, and serves
//! clients once it is unfenced. Metadata changes reach its components in a fixed order, see `node::publisher`.
//!
//! # The way of a request
//! 1. A listener passes a frame to `dispatch`. On a listener with SASL, `authentication` handles it instead if the
//!    client has yet to log in.
//! 2. `dispatch` decodes the header, checks the version, and builds the context of the `request`: the connection, the
//!    current metadata, and the client's rights and quotas.
//! 3. The body is decoded, and what the client may not do is removed from it (`authorization`). With a memory limit, a
//!    large request may first have to wait for its memory (`accounting`).
//! 4. The API's file in `handlers` answers it. The context leads to the `state` of the node, and from there to the
//!    components, such as `fetching`, `sharing` and `coordination`. A change of the cluster's `metadata` goes to the
//!    active controller, and is answered once it is visible on this broker.
//! 5. The response is encoded at once, or by a future if it has to wait. The listener sends the responses of a
//!    connection in the order of their requests.
//!
//! # What this crate may not do
//! - No component knows the `state`, and no folder leads back to itself. `integration-tests/tests/broker_folders.rs`
//!   has the order of all folders, and checks it.
//! - It does not choose the network, the bucket or the store of the metadata quorum, and does not depend on RocksDB or
//!   on the crate for TLS. The binary passes them in through [`NodeOptions`], and a simulation passes in its own.
//! - It removes records from a log or the bucket only through the `removal` gates of `replication` and `tiering`.

mod accounting;
mod authentication;
mod authorization;
mod coordination;
mod dispatch;
mod fetching;
mod handlers;
mod metadata;
pub mod metrics;
mod node;
mod outbound;
mod process;
mod records;
mod request;
mod settings;
mod sharing;
mod state;

pub use authentication::{check_logins, check_token_rules};
pub use dohle_controller::safe_shutdown_timeout;
pub use node::broker_role::BrokerError;
pub use node::connection_settings::SettingError;
pub use node::controller_role::ControllerError;
pub use node::directories::DirectoriesError;
pub use node::failure::NodeFailure;
pub use node::lifecycle::RegistrationError;
pub use node::listeners::ListenError;
pub use node::old_nodes::{OldNodes, check_releases};
pub use node::removed_directories::RemovedDirectory;
pub use node::{Node, NodeError, NodeOptions};
pub use process::inspection::Inspect;
pub use process::listen::{Listen, UnusableStores};
pub use process::loggers::{LogLevel, Loggers, ROOT, RememberedLevels};
pub use settings::sasl::SaslConfigError;

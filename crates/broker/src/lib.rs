//! Request handlers, wiring and lifecycle of a node.
//!
//! A [`Node`] is a broker and currently also the controller of its cluster, in one process. It opens its log
//! directories, starts the metadata quorum, registers, opens the logs that the committed metadata places on it, and
//! serves clients once it is unfenced. Metadata changes reach its components in a fixed order, see `publisher`.

mod config_requests;
mod controller_change;
mod coordination;
mod deleting_records;
mod door;
mod fetching;
mod handlers;
mod large_checks;
pub mod metrics;
mod node;
mod outbound;
mod state;
mod topic_creation;

pub use dohle_replication::reserve_bytes;
pub use door::mechanisms::LoginError;
pub use node::broker_role::BrokerError;
pub use node::connection_settings::SettingError;
pub use node::controller_role::ControllerError;
pub use node::directories::DirectoriesError;
pub use node::failure::NodeFailure;
pub use node::lifecycle::RegistrationError;
pub use node::listeners::{Listen, ListenError};
pub use node::loggers::{LogLevel, Loggers, ROOT, RememberedLevels};
pub use node::removed_directories::RemovedDirectory;
pub use node::{Node, NodeError, NodeOptions};

//! Request handlers, wiring and lifecycle of a node.
//!
//! A [`Node`] is a broker, a controller or both, in one process. A broker opens its log directories, registers, opens the logs that
//! the committed metadata places on it, and serves clients once it is unfenced. Metadata changes reach its components in a fixed
//! order, see `node::publisher`.
//!
//! Requests go one way: `node` starts the listeners with `dispatch`, which calls `handlers`, which use the other modules.

mod authentication;
mod authorization;
mod config_requests;
mod controller_change;
mod controller_state;
mod coordination;
mod deleting_records;
mod dispatch;
mod fetching;
mod founding;
mod handlers;
mod large_batches;
mod listen;
mod loggers;
pub mod metrics;
mod newest_metadata;
mod node;
mod outbound;
mod request;
mod sharing;
mod state;
mod telemetry;
mod topic_creation;

pub use authentication::{SaslConfigError, check_logins};
pub use dohle_controller::safe_shutdown_timeout;
pub use listen::Listen;
pub use loggers::{LogLevel, Loggers, ROOT, RememberedLevels};
pub use node::broker_role::BrokerError;
pub use node::connection_settings::SettingError;
pub use node::controller_role::ControllerError;
pub use node::directories::DirectoriesError;
pub use node::failure::NodeFailure;
pub use node::lifecycle::RegistrationError;
pub use node::listeners::ListenError;
pub use node::removed_directories::RemovedDirectory;
pub use node::{Node, NodeError, NodeOptions};

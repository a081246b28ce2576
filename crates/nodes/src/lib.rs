//! Formats and starts nodes of Dohle and of Apache Kafka as processes, for tests and benchmarks.
//!
//! A [`Builder`] describes a cluster. The result, [`Nodes`], has each [`Node`] under its id. To start a node, this
//! crate writes its settings to a file, runs its [`Program`] as a process, and waits until the node is ready.
//!
//! This crate depends on no other crate of Dohle, so its users can reach a broker only as a program.
//!
//! ```text
//! let mut nodes = Builder::new(temporary_folder()?, &dohle, [(1, Roles::Controller), (2, Roles::Broker)])
//!     .quorum(Quorum::Dynamic)
//!     .settings("num.partitions=3")
//!     .node(2, |node| node.program = kafka)
//!     .start()?;
//! nodes[2].stop()?;
//! nodes[2].program = dohle;
//! nodes.start(2)?;
//! ```

mod builder;
mod listener;
mod node;
mod nodes;
pub mod ports;
pub mod process;
mod program;
mod relay;
mod settings;
pub mod waiting;

pub use builder::{Builder, Roles, folder_in_memory, temporary_folder};
pub use listener::{Listener, Purpose};
pub use node::Node;
pub use nodes::{CLUSTER_ID, Nodes};
pub use program::Program;
pub use relay::Relay;
pub use settings::Quorum;

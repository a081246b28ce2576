//! What only the process knows about the security of its node. The binary looks at its certificates, ports and files.

use std::fmt::Debug;

use dohle_protocol::messages::describe_node_security_response::NodeSecurity;
use futures_util::future::BoxFuture;

/// Examines the process for `dohle status`.
pub trait Inspect: Debug + Send + Sync {
    /// The state of this node, without its id. Waits for a disk only for a limited time.
    fn inspect(&self) -> BoxFuture<'_, NodeSecurity>;
}

/// A process whose state is always this one, such as that of a simulation.
impl Inspect for NodeSecurity {
    fn inspect(&self) -> BoxFuture<'_, NodeSecurity> {
        Box::pin(async { self.clone() })
    }
}

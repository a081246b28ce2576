//! Collects the security of this node and of controllers, which few clients can reach by themselves.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_protocol::messages::describe_node_security_response::NodeSecurity;
use dohle_protocol::messages::{DescribeNodeSecurityRequest, DescribeNodeSecurityResponse};
use futures_util::future::{join, join_all};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::outbound::dialer::{Destination, Dialer, controller_address};
use crate::process::inspection::Inspect;

/// How long a controller may take to accept a login and to answer. A page of the console waits for it.
const ANSWER_MAX: Duration = Duration::from_millis(1500);

/// Answers DescribeNodeSecurity.
#[derive(Clone, Debug)]
pub(crate) struct SecurityReporter {
    pub(crate) inspection: Arc<dyn Inspect>,
    pub(crate) dialer: Dialer,
    pub(crate) runtime: Handle,
    pub(crate) config: Arc<ServerConfig>,
}

impl SecurityReporter {
    /// Describes this node, and those of the controllers with these ids that answer in time.
    pub(crate) async fn describe(
        self,
        image: Arc<Image>,
        controller_ids: Vec<i32>,
    ) -> DescribeNodeSecurityResponse {
        // A client cannot name other destinations, or one of them twice.
        let known = image.controllers().map(|controller| controller.id);
        let asked = known.filter(|id| controller_ids.contains(id));
        let others = join_all(asked.map(|id| self.ask(&image, id)));
        let (own, others) = join(self.inspection.inspect(), others).await;

        let own = NodeSecurity {
            node_id: self.config.node_id.0,
            ..own
        };
        let others = others.into_iter().flatten();

        DescribeNodeSecurityResponse {
            nodes: std::iter::once(own).chain(others).collect(),
            ..Default::default()
        }
    }

    /// Returns `None` for a controller that is silent, or runs Apache Kafka or Dohle 0.4.0.
    async fn ask(&self, image: &Image, id: i32) -> Option<NodeSecurity> {
        let (host, port) = controller_address(&self.config, image.controller(id)?)?;
        let deadline = Instant::now() + ANSWER_MAX;
        let client_id = format!("node-{}", self.config.node_id);

        let destination = Destination::Replica(id);
        let dialed = self
            .dialer
            .dial(destination, (host, port), &client_id, &self.runtime);
        let client = timeout_at(deadline, dialed).await.ok()?.ok()?;

        let request = DescribeNodeSecurityRequest::default();
        let response = client.request(&request, deadline).await.ok()?;
        response.nodes.into_iter().next()
    }
}

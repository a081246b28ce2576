//! The id and the nodes of a cluster.

use std::collections::BTreeSet;

use dohle_protocol::ApiKey;
pub use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::{
    DescribeClusterRequest, UnregisterBrokerRequest, UnregisterControllerRequest,
};
use futures_util::future::join_all;

use super::Admin;
use crate::cluster::{Node, Route};
use crate::errors::ClientError;

/// The first version of DescribeCluster with fenced brokers.
const FENCED_FROM: i16 = 2;

/// The id and the nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The cluster id.
    pub id: String,
    /// The brokers, or the controllers if the cluster is reached through those.
    pub nodes: Vec<Node>,
}

impl Admin {
    /// Describes the cluster with the nodes that are alive.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, ClientError> {
        self.describe_cluster_with(self.cluster.describe_request())
            .await
    }

    /// Describes the cluster with all registered brokers. Fails with [`ClientError::TooOld`] before Kafka 4.0.
    pub async fn describe_cluster_with_fenced_brokers(
        &self,
    ) -> Result<ClusterDescription, ClientError> {
        let cluster = self.cluster.operation("listNodes");
        cluster
            .require::<DescribeClusterRequest>(Route::Any, FENCED_FROM, "fenced brokers")
            .await?;

        self.describe_cluster_with(DescribeClusterRequest {
            include_fenced_brokers: true,
            ..cluster.describe_request()
        })
        .await
    }

    async fn describe_cluster_with(
        &self,
        request: DescribeClusterRequest,
    ) -> Result<ClusterDescription, ClientError> {
        let described = self
            .cluster
            .operation("listNodes")
            .call(Route::Any, &request)
            .await?;

        Ok(ClusterDescription {
            nodes: self.cluster.described_nodes(&described)?,
            id: described.cluster_id,
        })
    }

    /// The nodes that are alive, ordered by id.
    pub async fn list_nodes(&self) -> Result<Vec<Node>, ClientError> {
        self.cluster.operation("listNodes").nodes().await
    }

    /// The ids of the nodes that are alive.
    pub async fn list_node_ids(&self) -> Result<BTreeSet<i32>, ClientError> {
        Ok(self
            .list_nodes()
            .await?
            .iter()
            .map(|node| node.id)
            .collect())
    }

    /// The APIs of each node that is alive, ordered by key and without those that only Dohle has. Makes one attempt to
    /// connect to each.
    pub async fn describe_api_versions(
        &self,
    ) -> Result<Vec<(Node, Result<Vec<ApiVersion>, ClientError>)>, ClientError> {
        let cluster = &self.cluster.operation("apiVersions");
        let calls = self.list_nodes().await?.into_iter().map(|node| async move {
            let connection = cluster.open(Route::Node(node.id)).await;
            let is_kafkas = |api: &&ApiVersion| api.api_key < ApiKey::FollowMetadata.code();
            (
                node,
                connection.map(|it| {
                    it.versions()
                        .api_keys
                        .iter()
                        .filter(is_kafkas)
                        .cloned()
                        .collect()
                }),
            )
        });

        Ok(join_all(calls).await)
    }

    /// Removes a broker that has been shut down for good.
    pub async fn unregister_broker(&self, id: i32) -> Result<(), ClientError> {
        let cluster = self.cluster.operation("unregisterBroker");
        let response = cluster
            .call(Route::Any, &UnregisterBrokerRequest { broker_id: id })
            .await?;
        ClientError::check(response.error_code, response.error_message.as_deref())
    }

    /// Removes the registration of a controller that has been shut down for good. Needs Kafka 4.4, and
    /// `metadata.version` 33.
    pub async fn unregister_controller(&self, id: i32) -> Result<(), ClientError> {
        let cluster = self.cluster.operation("unregisterController");
        let response = cluster
            .call(
                Route::Any,
                &UnregisterControllerRequest { controller_id: id },
            )
            .await?;

        ClientError::check(response.error_code, response.error_message.as_deref())
    }
}

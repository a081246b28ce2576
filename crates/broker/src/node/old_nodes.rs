//! Keeps a node from starting beside running nodes of Dohle that are older than the previous release.
//!
//! A registration names such a node, but outlives its process. So a node counts only if it also answers as an old one.
//! One that does not answer counts as stopped, because a start must not depend on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_metadata::features::{READABLE_RECORDS, TOPIC_RULES};
use dohle_metadata::{BrokerImage, ControllerImage, FeatureRange, Image};
use dohle_network::Client;
use dohle_oauth::OAuthContext;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::{ApiVersionsResponse, FollowMetadataRequest};
use dohle_quorum::replay_response;
use dohle_seams::Environment;
use futures_util::future::{join, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use crate::node::NodeError;
use crate::outbound::dialer::{Destination, Dialer, controller_address};
use crate::process::listen::Listen;

/// The oldest release beside which this one runs.
const PREVIOUS_RELEASE: &str = "0.4.0";

/// How long a node may take to accept a connection and a login. A start waits this long only if no controller answers.
const CONNECTION_MAX: Duration = Duration::from_secs(2);
/// How long a controller may take to send the registrations. One of 0.4.0 sends all its metadata with them, so
/// this limit of its own goes in 0.6.0.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

/// Running nodes that are older than the previous release.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node cannot start beside nodes that run a release of Dohle before {PREVIOUS_RELEASE}: {}. Upgrade the cluster \
     through each release up to {PREVIOUS_RELEASE} first, or stop all its nodes and start them with this release. This \
     node can still start with its former release",
    .addresses.iter().map(|(id, address)| format!("node {id} at {address}")).collect::<Vec<_>>().join(", ")
)]
pub struct OldNodes {
    addresses: Addresses,
}

/// The hosts and ports at which nodes have answered, by their ids.
type Addresses = BTreeMap<i32, String>;

/// Asks the configured controllers for the nodes of the cluster, and checks their releases. Uses no disk.
///
/// # Errors
/// If old nodes run, or if the settings name no account with which this node logs in at others.
pub async fn check_releases(
    environment: &Environment,
    config: &ServerConfig,
    network: Arc<dyn Listen>,
    cluster_id: &str,
) -> Result<(), NodeError> {
    let oauth = OAuthContext {
        network: network as _,
        environment: environment.clone(),
    };
    let dialer = Dialer::new(oauth, config, cluster_id)?;
    let check = ReleaseCheck {
        dialer: &dialer,
        config,
    };

    let Some(image) = check.registrations(cluster_id).await else {
        return Ok(());
    };

    let (mut old, brokers) = join(check.old_controllers(&image), check.old_brokers(&image)).await;
    old.extend(brokers);

    Ok(refuse(old)?)
}

/// Checks the brokers in a node's own metadata. That is all that a controller has while no other one runs, and all that
/// a broker has under Apache Kafka's controllers.
///
/// # Errors
/// If old brokers run.
pub(super) async fn check_brokers(
    dialer: &Dialer,
    config: &ServerConfig,
    image: &Image,
) -> Result<(), OldNodes> {
    refuse(ReleaseCheck { dialer, config }.old_brokers(image).await)
}

fn refuse(addresses: Addresses) -> Result<(), OldNodes> {
    if addresses.is_empty() {
        return Ok(());
    }

    Err(OldNodes { addresses })
}

/// The connections by which a node examines the others.
struct ReleaseCheck<'a> {
    dialer: &'a Dialer,
    config: &'a ServerConfig,
}

impl ReleaseCheck<'_> {
    /// The metadata about the nodes, from the first controller that has any.
    async fn registrations(&self, cluster_id: &str) -> Option<Arc<Image>> {
        let addresses = self.config.controller_addresses.iter();
        let mut answers: FuturesUnordered<_> = addresses
            .map(|(host, port)| self.registrations_at((host, *port), cluster_id))
            .collect();

        while let Some(answer) = answers.next().await {
            if answer.is_some() {
                return answer;
            }
        }

        None
    }

    async fn registrations_at(&self, address: (&str, u16), cluster_id: &str) -> Option<Arc<Image>> {
        let client = self.dial(Destination::Controller, address).await?;

        // A controller that is not active answers only the request of another controller.
        let request = FollowMetadataRequest {
            cluster_id: cluster_id.to_owned(),
            broker_id: -1,
            controller_id: self.config.node_id.0,
            wants_only_nodes: true,
            ..Default::default()
        };
        let deadline = Instant::now() + RESPONSE_MAX;
        let response = client.request(&request, deadline).await;
        if Instant::now() >= deadline {
            report_silence(address, RESPONSE_MAX);
        }

        let response = response.ok()?;
        let image = replay_response(Arc::default(), &response, drop).ok()?;
        (!image.is_empty()).then_some(image)
    }

    async fn old_controllers(&self, image: &Image) -> Addresses {
        let suspects = image.controllers();
        let suspects = suspects.filter(|node| self.is_registered_as_old(node.id, &node.features));

        let verdicts: Vec<_> = suspects.map(|node| self.examine_controller(node)).collect();
        join_all(verdicts).await.into_iter().flatten().collect()
    }

    /// Returns the id and the address of the controller if it answers as an old one.
    async fn examine_controller(&self, controller: &ControllerImage) -> Option<(i32, String)> {
        let address = controller_address(self.config, controller)?;
        let destination = Destination::Replica(controller.id);
        let client = self.dial(destination, address).await?;

        is_old(client.versions()).then(|| (controller.id, shown(address)))
    }

    async fn old_brokers(&self, image: &Image) -> Addresses {
        // A broker that was lost long ago would delay every start.
        let suspects = image.brokers().filter(|node| !node.fenced);
        let suspects = suspects.filter(|node| self.is_registered_as_old(node.id.0, &node.features));

        let verdicts: Vec<_> = suspects.map(|node| self.examine_broker(node)).collect();
        join_all(verdicts).await.into_iter().flatten().collect()
    }

    /// Returns the id and the address of the broker if it answers as an old one.
    async fn examine_broker(&self, broker: &BrokerImage) -> Option<(i32, String)> {
        // A controller may not know the listener that brokers have for each other.
        let listener = &self.config.inter_broker_listener_name;
        let endpoint = broker.endpoints.iter().find(|it| it.name == *listener);
        let endpoint = endpoint.or(broker.endpoints.first())?;

        let connecting = self.dialer.identify(broker.id, endpoint, self.client_id());
        let address = (endpoint.host.as_str(), endpoint.port);
        let client = within(CONNECTION_MAX, address, connecting).await?.ok()?;

        is_old(client.versions()).then(|| (broker.id.0, shown(address)))
    }

    /// Whether another node has last registered with an old release of Dohle. All since 0.4.0 know rules for topics.
    fn is_registered_as_old(&self, id: i32, features: &BTreeMap<String, FeatureRange>) -> bool {
        id != self.config.node_id.0
            && features.contains_key(READABLE_RECORDS.0)
            && !features.contains_key(TOPIC_RULES)
    }

    async fn dial(&self, destination: Destination, address: (&str, u16)) -> Option<Client> {
        let client_id = self.client_id();
        let runtime = Handle::current();
        let dialing = self.dialer.dial(destination, address, &client_id, &runtime);

        within(CONNECTION_MAX, address, dialing).await?.ok()
    }

    fn client_id(&self) -> String {
        format!("node-{}", self.config.node_id)
    }
}

/// Waits for the node at `address`, and logs it if that has delayed the start in vain.
async fn within<T>(
    limit: Duration,
    address: (&str, u16),
    answer: impl Future<Output = T>,
) -> Option<T> {
    let answer = timeout(limit, answer).await;
    answer.inspect_err(|_| report_silence(address, limit)).ok()
}

fn report_silence(address: (&str, u16), waited: Duration) {
    tracing::warn!(
        address = shown(address),
        waited_ms = waited.as_millis(),
        "a node has not answered in time, so its release is not checked"
    );
}

fn shown((host, port): (&str, u16)) -> String {
    format!("{host}:{port}")
}

/// Whether a node lists APIs of Dohle, but none that has come since 0.3.0. Apache Kafka lists none at all. A controller
/// of 0.4.0 lists the same as one of 0.3.0, so only its registration tells it apart.
fn is_old(versions: &ApiVersionsResponse) -> bool {
    let newest = versions.api_keys.iter().map(|api| api.api_key).max();
    let old_keys = ApiKey::FollowMetadata.code()..ApiKey::DescribeTopicRules.code();

    newest.is_some_and(|key| old_keys.contains(&key))
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::api_versions_response::ApiVersion;

    use super::*;

    #[test]
    fn only_a_node_whose_newest_api_is_an_old_one_of_dohle_is_old() {
        use ApiKey::{ClaimBucket, DescribeNodeSecurity, DescribeTopicRules, Fetch, FetchSnapshot};

        for (keys, expected) in [
            (&[Fetch][..], false),
            (&[Fetch, FetchSnapshot], false),
            (&[Fetch, ClaimBucket], true),
            (&[Fetch, ClaimBucket, DescribeTopicRules], false),
            (&[ClaimBucket, DescribeNodeSecurity], false),
        ] {
            let listed = |key: &ApiKey| ApiVersion {
                api_key: key.code(),
                ..Default::default()
            };
            let versions = ApiVersionsResponse {
                api_keys: keys.iter().map(listed).collect(),
                ..Default::default()
            };

            assert_eq!(is_old(&versions), expected, "{keys:?}");
        }
    }
}

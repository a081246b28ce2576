//! Finds the versions of the APIs that both ends of a connection support.

use dohle_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, VersionRange};
use tokio::time::Instant;

use super::{Call, CallError, Client};

/// The name that this client sends in ApiVersions. Brokers of Dohle then list their [own APIs](ApiKey::is_own), too.
pub const CLIENT_SOFTWARE_NAME: &str = "dohle";

/// The first version of ApiVersions that names the expected node.
const EXPECTED_NODE_FROM: i16 = 5;

/// The node that a connection is meant for. An address may have passed to another one (KIP-1242). The controllers of
/// Apache Kafka do not check it, nor do Kafka's brokers before 4.4 or on a listener with SASL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedNode {
    /// The id of the node's cluster.
    pub cluster_id: String,
    /// The `node.id` of the node.
    pub node_id: i32,
}

impl ExpectedNode {
    /// The `node.id` that stands for every controller of the cluster. Apache Kafka refuses a cluster id with the id -1.
    pub const ANY_CONTROLLER: i32 = i32::MAX;

    pub(super) fn describe_mismatch(&self) -> String {
        match self {
            Self {
                cluster_id,
                node_id: Self::ANY_CONTROLLER,
            } => format!(
                "the address leads to no controller of cluster {cluster_id}; either it is wrong, or this node's log directories \
                 were formatted for another cluster"
            ),
            Self {
                cluster_id,
                node_id,
            } => format!(
                "the address leads to another node than node {node_id} of cluster {cluster_id}; check the lookup of its name, \
                 advertised.listeners, and that both nodes were formatted with the same cluster id"
            ),
        }
    }
}

/// Whether a broker is certain to have checked the [`ExpectedNode`], as those of Dohle are.
pub(super) fn checks_expected_broker(peer: &ApiVersionsResponse) -> bool {
    let is_dohle = peer
        .api_keys
        .iter()
        .any(|api| ApiKey::from_code(api.api_key).is_some_and(|key| key.is_own()));
    let checking_versions = VersionRange::new(EXPECTED_NODE_FROM, i16::MAX);
    is_dohle && highest_common(peer, ApiKey::ApiVersions, checking_versions).is_ok()
}

/// Asks the peer for its versions, and returns them ordered by key.
pub(super) async fn negotiate(
    client: &Client,
    expected: Option<ExpectedNode>,
    deadline: Instant,
) -> Result<ApiVersionsResponse, CallError> {
    let request = ApiVersionsRequest {
        client_software_name: CLIENT_SOFTWARE_NAME.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id: expected.as_ref().map(|node| node.cluster_id.clone()),
        node_id: expected.as_ref().map_or(-1, |node| node.node_id),
    };

    let mut version = ApiVersionsRequest::MAX_VERSION;
    loop {
        let answer = client.call(Call::new(&request, version), deadline).await?;
        let code = Reader::new(&answer.body).int16()?;
        if code == ErrorCode::None.code() {
            let mut versions: ApiVersionsResponse = answer.decode()?;
            versions.api_keys.sort_by_key(|api| api.api_key);
            return Ok(versions);
        }

        if code == ErrorCode::RebootstrapRequired.code()
            && let Some(expected) = &expected
        {
            return Err(CallError::Misrouted(expected.clone()));
        }
        if code != ErrorCode::UnsupportedVersion.code() {
            return Err(CallError::Unsupported(format!(
                "The node refuses ApiVersions with error {code}"
            )));
        }

        // A peer that does not know the version answers in version 0, with the versions of this API.
        let older = ApiVersionsResponse::decode(&mut Reader::new(&answer.body), 0)?.api_keys;
        let next = older
            .iter()
            .find(|api| api.api_key == ApiKey::ApiVersions.code())
            .map_or(0, |api| api.max_version);
        if !(0..version).contains(&next) {
            return Err(CallError::Unsupported(
                "The node answers no ApiVersions request".to_owned(),
            ));
        }

        version = next;
    }
}

/// Whether the peer is a controller of Apache Kafka. Only those hand out snapshots of the metadata with FetchSnapshot.
pub(super) fn is_kafkas_controller(peer: &ApiVersionsResponse) -> bool {
    peer.api_keys
        .binary_search_by_key(&ApiKey::FetchSnapshot.code(), |api| api.api_key)
        .is_ok()
}

/// The highest of the `own` versions of an API that the `peer` supports.
pub(super) fn highest_common(
    peer: &ApiVersionsResponse,
    api_key: ApiKey,
    own: VersionRange,
) -> Result<i16, CallError> {
    let name = api_key.name();
    let position = peer
        .api_keys
        .binary_search_by_key(&api_key.code(), |api| api.api_key);
    let Ok(index) = position else {
        return match api_key {
            // Dohle's controllers serve these without advertising them. They grow by tagged fields.
            ApiKey::FollowMetadata | ApiKey::Consensus if !is_kafkas_controller(peer) => {
                Ok(own.max)
            }
            _ => Err(CallError::Unsupported(format!(
                "The node does not support {name}"
            ))),
        };
    };

    let min = peer.api_keys[index].min_version;
    let max = peer.api_keys[index].max_version;
    let version = max.min(own.max);
    if version < min || version < own.min {
        return Err(CallError::Unsupported(format!(
            "The node supports {name} versions {min} to {max}, this client {} to {}",
            own.min, own.max
        )));
    }

    Ok(version)
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::api_versions_response::ApiVersion;

    use super::*;

    #[test]
    fn highest_version_that_both_support_is_chosen() {
        let api_keys = vec![ApiVersion {
            api_key: ApiKey::Fetch.code(),
            min_version: 4,
            max_version: 16,
        }];
        let peer = ApiVersionsResponse {
            api_keys,
            ..Default::default()
        };
        let common = |key, min, max| {
            highest_common(&peer, key, VersionRange::new(min, max)).map_err(|it| it.to_string())
        };

        assert_eq!(common(ApiKey::Fetch, 4, 18), Ok(16));
        assert_eq!(common(ApiKey::Fetch, 0, 12), Ok(12));
        assert_eq!(
            common(ApiKey::Fetch, 17, 18).unwrap_err(),
            "The node supports Fetch versions 4 to 16, this client 17 to 18"
        );
        assert!(common(ApiKey::Fetch, 0, 3).is_err());
        assert_eq!(
            common(ApiKey::Produce, 3, 13).unwrap_err(),
            "The node does not support Produce"
        );
    }

    #[test]
    fn own_apis_of_nodes_are_not_sent_to_a_controller_of_kafka() {
        let api_keys = vec![ApiVersion {
            api_key: ApiKey::FetchSnapshot.code(),
            min_version: 0,
            max_version: 1,
        }];
        let kafka = ApiVersionsResponse {
            api_keys,
            ..Default::default()
        };

        let dohle = ApiVersionsResponse::default();
        for key in [ApiKey::FollowMetadata, ApiKey::Consensus] {
            let is_sent = |peer| highest_common(peer, key, VersionRange::new(0, 0)).is_ok();
            assert!(is_sent(&dohle) && !is_sent(&kafka), "{key:?}");
        }
    }

    /// Apache Kafka would close the connection, and log an error.
    #[test]
    fn own_apis_are_not_sent_to_a_broker_that_does_not_list_them() {
        let own = (ApiKey::DescribeLag.code()..i16::MAX).map_while(ApiKey::from_code);
        for key in own {
            let version = highest_common(
                &ApiVersionsResponse::default(),
                key,
                VersionRange::new(0, 0),
            );
            assert!(matches!(version, Err(CallError::Unsupported(_))), "{key:?}");
        }
    }
}

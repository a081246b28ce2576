//! ApiVersions (API key 18): the supported APIs and features (KIP-35, KIP-511, KIP-584), and the check for misrouted
//! connections (KIP-1242).

use dohle_config::ServerConfig;
use dohle_metadata::{FeatureRange, Image, features};
use dohle_model::BrokerId;
use dohle_network::CLIENT_SOFTWARE_NAME;
use dohle_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use dohle_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use dohle_protocol::{ApiKey, ErrorCode, VersionRange};

use super::{Answer, RequestContext, advertised_apis, with_unstable};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for ApiVersionsRequest {
    fn authorize(&mut self, _: &Access, _: i16) -> Authorization<ApiVersionsResponse> {
        Authorization::Allowed
    }
}

/// The first version that lists features which may be disabled. Old clients fail on a minimum level of 0.
const FEATURES_FROM_LEVEL_0_FROM: i16 = 4;
/// The first version in which clients name their software.
const SOFTWARE_FROM: i16 = 3;

/// Returns the APIs declared by the handlers. Only Dohle's own client learns of those that Kafka lacks.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ApiVersionsRequest,
) -> Answer<ApiVersionsResponse> {
    let version = context.header.api_version;
    let broker = context.broker;
    if let Err(error) = validate(&request, version, &broker.cluster_id, broker.node_id) {
        return Answer::Now(ApiVersionsResponse {
            error_code: error.code(),
            ..ApiVersionsResponse::default()
        });
    }

    if version >= SOFTWARE_FROM {
        context.remember_client_software(
            &request.client_software_name,
            &request.client_software_version,
        );
    }

    let config = context.broker.static_config.as_started();
    let is_own_client = request.client_software_name == CLIENT_SOFTWARE_NAME;
    let apis = advertised_apis().filter(|(key, _)| is_own_client || !key.is_own());
    let apis = apis.filter(|(key, _)| context.broker.telemetry.advertises(*key));
    let apis = apis.map(|(key, range)| (key, with_unstable(key, range, config)));

    let mut response = describe(apis, &context.image, config, version);
    hide_own_feature(&mut response, &context.image);

    if let Some(level) = context.broker.controller.remote_kraft_version() {
        response
            .finalized_features
            .retain(|feature| feature.name != features::KRAFT_VERSION);

        if level > 0 {
            let finalized = finalized_features([(features::KRAFT_VERSION, level)].into_iter());
            response.finalized_features.extend(finalized);
        }
    }

    Answer::Now(response)
}

/// Checks the names of the client's software, and that the client means this broker of this cluster, if it says whom it
/// means.
fn validate(
    request: &ApiVersionsRequest,
    version: i16,
    cluster_id: &str,
    node_id: BrokerId,
) -> Result<(), ErrorCode> {
    let names = [
        &request.client_software_name,
        &request.client_software_version,
    ];
    if version >= SOFTWARE_FROM && !names.into_iter().all(|name| is_software_name(name)) {
        return Err(ErrorCode::InvalidRequest);
    }

    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (Some(_), -1) => Err(ErrorCode::InvalidRequest),
        (Some(cluster), node) if cluster == cluster_id && node == node_id.0 => Ok(()),
        (Some(_), _) => Err(ErrorCode::RebootstrapRequired),
    }
}

/// Returns the response of a listener that serves `apis` to a request of `version`.
pub(crate) fn describe(
    apis: impl Iterator<Item = (ApiKey, VersionRange)>,
    image: &Image,
    config: &ServerConfig,
    version: i16,
) -> ApiVersionsResponse {
    // A quorum that was founded as a dynamic one has no record of this level.
    let lacks_record = config.static_voters.is_empty() && !features::has_upgraded_quorum(image);
    let kraft_version = lacks_record.then_some((features::KRAFT_VERSION, 1));

    ApiVersionsResponse {
        api_keys: apis
            .map(|(key, range)| ApiVersion {
                api_key: key.code(),
                min_version: range.min,
                max_version: range.max,
            })
            .collect(),
        supported_features: supported_features(&features::SUPPORTED, version),
        finalized_features_epoch: image.metadata_offset(),
        finalized_features: finalized_features(image.features().chain(kraft_version)),
        ..ApiVersionsResponse::default()
    }
}

/// Hides Dohle's own feature, so that clients and tools find exactly Kafka's features until an operator has turned on
/// `dohle.version`.
pub(crate) fn hide_own_feature(response: &mut ApiVersionsResponse, image: &Image) {
    if !features::has_dohle_state(image) {
        response
            .supported_features
            .retain(|feature| feature.name != features::DOHLE_VERSION);
    }
}

fn supported_features(
    supported: &[(&str, FeatureRange)],
    version: i16,
) -> Vec<SupportedFeatureKey> {
    let shown = supported
        .iter()
        .filter(|(_, range)| range.min > 0 || version >= FEATURES_FROM_LEVEL_0_FROM);
    let key = |(name, range): &(&str, FeatureRange)| SupportedFeatureKey {
        name: (*name).to_owned(),
        min_version: range.min,
        max_version: range.max,
    };
    shown.map(key).collect()
}

/// Lists the finalized features. The level of a feature is both its minimum and its maximum. Disabled features are not
/// in the image.
fn finalized_features<'a>(
    levels: impl Iterator<Item = (&'a str, i16)>,
) -> Vec<FinalizedFeatureKey> {
    let key = |(name, level): (&str, i16)| FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
    };
    levels.map(key).collect()
}

/// The response to a client that uses an unknown version of this API. It has version 0 and contains only this API's
/// range, so that the client can retry.
pub(crate) fn unsupported_version() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![ApiVersion {
            api_key: ApiKey::ApiVersions.code(),
            min_version: ApiVersionsRequest::VERSIONS.min,
            max_version: ApiVersionsRequest::VERSIONS.max,
        }],
        ..ApiVersionsResponse::default()
    }
}

/// Whether the text consists of letters, digits, `-` and `.`, and starts and ends with a letter or digit (KIP-511).
fn is_software_name(text: &str) -> bool {
    let inner = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'.';
    let bytes = text.as_bytes();
    match (bytes.first(), bytes.last()) {
        (Some(first), Some(last)) => {
            first.is_ascii_alphanumeric()
                && last.is_ascii_alphanumeric()
                && bytes.iter().all(|b| inner(*b))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use dohle_metadata::FeatureRange;

    use super::{finalized_features, is_software_name, supported_features};

    #[test]
    fn old_versions_omit_features_that_may_be_disabled() {
        let supported = [
            ("metadata.version", FeatureRange { min: 7, max: 30 }),
            ("x", FeatureRange { min: 0, max: 1 }),
        ];
        let shown = |version| {
            let features = supported_features(&supported, version);
            features
                .into_iter()
                .map(|key| (key.name, key.min_version, key.max_version))
                .collect::<Vec<_>>()
        };

        let metadata = ("metadata.version".to_owned(), 7, 30);
        let other = ("x".to_owned(), 0, 1);
        assert_eq!(shown(3), std::slice::from_ref(&metadata));
        assert_eq!(shown(4), [metadata, other]);
    }

    #[test]
    fn finalized_level_is_minimum_and_maximum() {
        let keys = finalized_features([("a", 30), ("b", 1)].into_iter());
        let keys = keys
            .into_iter()
            .map(|key| (key.name, key.min_version_level, key.max_version_level));
        assert_eq!(
            keys.collect::<Vec<_>>(),
            [("a".to_owned(), 30, 30), ("b".to_owned(), 1, 1)]
        );
    }

    #[test]
    fn software_names_follow_kip_511() {
        for good in [
            "apache-kafka-java",
            "4.3.1",
            "a",
            "confluent-kafka-python-1.0",
        ] {
            assert!(is_software_name(good), "{good}");
        }

        for bad in ["", "-a", "a-", "a b", "a_b", "ä"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }
}

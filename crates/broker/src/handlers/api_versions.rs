//! ApiVersions (API key 18): the supported APIs and features (KIP-35, KIP-511, KIP-584).

use dohle_config::ServerConfig;
use dohle_metadata::{FeatureRange, Image, features};
use dohle_network::CLIENT_SOFTWARE_NAME;
use dohle_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use dohle_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use dohle_protocol::{ApiKey, ErrorCode, VersionRange};

use super::{Answer, RequestContext, advertised_apis, with_unstable};
use crate::authorization::access::Access;
use crate::request::api::{Api, Authorization};

impl Api for ApiVersionsRequest {
    fn authorize(&mut self, _: &Access, _: i16) -> Authorization<ApiVersionsResponse> {
        Authorization::Allowed
    }
}

/// The feature that allows the voters of the metadata quorum to change (KIP-853).
const KRAFT_VERSION: (&str, FeatureRange) = ("kraft.version", FeatureRange { min: 0, max: 1 });
/// Earlier versions omit features that may be disabled: old clients fail on a minimum level of 0.
const FEATURES_FROM_LEVEL_0_FROM: i16 = 4;

/// Returns the APIs declared by the handlers. Only Dohle's own client learns of those that Kafka lacks.
pub(crate) async fn handle(context: &RequestContext<'_>, request: ApiVersionsRequest) -> Answer<ApiVersionsResponse> {
    let version = context.header.api_version;
    if version >= 3 {
        let valid =
            is_software_name(&request.client_software_name) && is_software_name(&request.client_software_version);
        if !valid {
            return Answer::Now(ApiVersionsResponse {
                error_code: ErrorCode::InvalidRequest.code(),
                ..ApiVersionsResponse::default()
            });
        }
        context.remember_client_software(&request.client_software_name, &request.client_software_version);
    }
    let config = &context.broker.config;
    let is_own_client = request.client_software_name == CLIENT_SOFTWARE_NAME;
    let apis = advertised_apis().filter(|(key, _)| is_own_client || !key.is_own());
    let apis = apis.map(|(key, range)| (key, with_unstable(key, range, config)));
    Answer::Now(describe(apis, &context.image, config, version))
}

/// Returns the response of a listener that serves `apis` to a request of `version`.
pub(crate) fn describe(
    apis: impl Iterator<Item = (ApiKey, VersionRange)>,
    image: &Image,
    config: &ServerConfig,
    version: i16,
) -> ApiVersionsResponse {
    // The level of this feature is not in the metadata: voters that the configuration lists cannot be changed.
    let kraft_version = Some((KRAFT_VERSION.0, 1)).filter(|_| config.static_voters.is_empty());
    let supported: Vec<_> = features::SUPPORTED.into_iter().chain([KRAFT_VERSION]).collect();
    ApiVersionsResponse {
        api_keys: apis
            .map(|(key, range)| ApiVersion { api_key: key.code(), min_version: range.min, max_version: range.max })
            .collect(),
        supported_features: supported_features(&supported, version),
        finalized_features_epoch: image.metadata_offset(),
        finalized_features: finalized_features(image.features().chain(kraft_version)),
        ..ApiVersionsResponse::default()
    }
}

fn supported_features(supported: &[(&str, FeatureRange)], version: i16) -> Vec<SupportedFeatureKey> {
    let shown = supported.iter().filter(|(_, range)| range.min > 0 || version >= FEATURES_FROM_LEVEL_0_FROM);
    let key = |(name, range): &(&str, FeatureRange)| SupportedFeatureKey {
        name: (*name).to_owned(),
        min_version: range.min,
        max_version: range.max,
    };
    shown.map(key).collect()
}

/// The level of a feature is both its minimum and its maximum. Disabled features are not in the image.
fn finalized_features<'a>(levels: impl Iterator<Item = (&'a str, i16)>) -> Vec<FinalizedFeatureKey> {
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
            first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric() && bytes.iter().all(|b| inner(*b))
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
        let supported =
            [("metadata.version", FeatureRange { min: 7, max: 30 }), ("x", FeatureRange { min: 0, max: 1 })];
        let shown = |version| {
            let features = supported_features(&supported, version);
            features.into_iter().map(|key| (key.name, key.min_version, key.max_version)).collect::<Vec<_>>()
        };
        let (metadata, other) = (("metadata.version".to_owned(), 7, 30), ("x".to_owned(), 0, 1));
        assert_eq!(shown(3), std::slice::from_ref(&metadata));
        assert_eq!(shown(4), [metadata, other]);
    }

    #[test]
    fn finalized_level_is_minimum_and_maximum() {
        let keys = finalized_features([("a", 30), ("b", 1)].into_iter());
        let keys = keys.into_iter().map(|key| (key.name, key.min_version_level, key.max_version_level));
        assert_eq!(keys.collect::<Vec<_>>(), [("a".to_owned(), 30, 30), ("b".to_owned(), 1, 1)]);
    }

    #[test]
    fn software_names_follow_kip_511() {
        for good in ["apache-kafka-java", "4.3.1", "a", "confluent-kafka-python-1.0"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "a_b", "ä"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }
}

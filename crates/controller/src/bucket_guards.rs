//! The token of the bucket, and the level of `dohle.version` that it needs.
//!
//! A cluster raises that level for a new bucket, and for no other. Only the registration of the first broker with a
//! bucket shows that it is new, and some controllers may not have started by then. So that registration leaves a note,
//! which keeps the brokers from writing. The request for the first token then raises the level.

use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_metadata::bucket_tokens::{BucketTokens, token_in};
use dohle_metadata::features::{
    BUCKET_GUARDS_FROM, DOHLE_VERSION, REMOTE_STORAGE, has_bucket_guards,
};
use dohle_metadata::joining::is_tiered;
use dohle_metadata::remote_storage::new_bucket_record;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{
    BrokerRegistrationRequest, RenewBucketTokenRequest, RenewBucketTokenResponse,
    UpdateFeaturesRequest,
};
use dohle_protocol::records::metadata::MetadataRecord;

use crate::decision::{Context, Decision};
use crate::update_features::{QuorumKind, unregistered_voter, update_features};

/// The record by which the registration of a broker notes whether the bucket is new. An older bucket is noted, too,
/// because all brokers may start without it once.
pub(crate) fn registration_record(
    image: &Image,
    request: &BrokerRegistrationRequest,
) -> Option<MetadataRecord> {
    let has_bucket = request
        .features
        .iter()
        .any(|it| it.name == REMOTE_STORAGE.0);

    let is_new = match image.is_bucket_new() {
        _ if has_bucket_guards(image) => return None,
        Some(_) => return None,
        None if image.has_had_bucket() => false,
        None if has_bucket => !image.topics().any(|it| is_tiered(image, &it.name)),
        None => return None,
    };

    Some(new_bucket_record(is_new))
}

/// Stores the next token of the bucket, unless another broker has just done so. `file` is the configuration from the
/// node's file.
pub(crate) fn renew_token(
    context: &Context<'_>,
    file: &ServerConfig,
    quorum: QuorumKind,
    request: &RenewBucketTokenRequest,
) -> Decision<RenewBucketTokenResponse> {
    let image = context.image;
    let tokens = BucketTokens {
        current: token_in(request.new_token),
        previous: token_in(request.stored_token),
    };

    if !has_bucket_guards(image) && !image.awaits_bucket_guards() {
        return Decision::unchanged(answer(ErrorCode::UnsupportedVersion));
    }
    if tokens.current.is_none() {
        return Decision::unchanged(answer(ErrorCode::InvalidRequest));
    }
    if image.bucket_tokens().current != token_in(request.current_token) {
        return Decision::unchanged(answer(ErrorCode::InvalidUpdateVersion));
    }

    let mut decision = if image.awaits_bucket_guards() {
        guard_new_bucket(context, file, quorum)
    } else {
        Decision::unchanged(answer(ErrorCode::None))
    };

    if decision.response.error_code == ErrorCode::None.code() {
        decision.records.push(tokens.to_record());
    }

    decision
}

/// Raises the level if all nodes support it, and ends the note of a new bucket either way.
fn guard_new_bucket(
    context: &Context<'_>,
    file: &ServerConfig,
    quorum: QuorumKind,
) -> Decision<RenewBucketTokenResponse> {
    // Its release is unknown. No topic can be tiered before it has registered either.
    if unregistered_voter(context).is_some() {
        return Decision::unchanged(answer(ErrorCode::UnknownControllerId));
    }

    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: DOHLE_VERSION.to_owned(),
            max_version_level: BUCKET_GUARDS_FROM,
            ..FeatureUpdateKey::default()
        }],
        ..UpdateFeaturesRequest::default()
    };
    let Decision {
        mut records,
        response,
    } = update_features(context, file, quorum, &request);
    records.push(new_bucket_record(false));

    let error = if response.error_code == ErrorCode::None.code() {
        tracing::info!(
            level = BUCKET_GUARDS_FROM,
            "raising dohle.version to guard a new bucket"
        );
        ErrorCode::None
    } else {
        tracing::warn!(
            reason = response.error_message,
            "a new bucket stays without its guards until an operator raises dohle.version to {BUCKET_GUARDS_FROM}"
        );
        ErrorCode::UnsupportedVersion
    };

    Decision {
        records,
        response: answer(error),
    }
}

fn answer(error: ErrorCode) -> RenewBucketTokenResponse {
    RenewBucketTokenResponse {
        error_code: error.code(),
    }
}

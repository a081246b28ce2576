//! Requests about a delegation token that does not exist.

use bytes::Bytes;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::*;

use super::{decode, encode};

/// Builds the body of a request.
pub fn request(api: ApiKey, version: i16) -> Bytes {
    let hmac = Bytes::from_static(b"unknown");

    match api {
        ApiKey::CreateDelegationToken => encode(
            &CreateDelegationTokenRequest {
                max_lifetime_ms: -1,
                ..Default::default()
            },
            version,
        ),
        ApiKey::RenewDelegationToken => encode(
            &RenewDelegationTokenRequest {
                hmac,
                renew_period_ms: -1,
            },
            version,
        ),
        ApiKey::ExpireDelegationToken => encode(
            &ExpireDelegationTokenRequest {
                hmac,
                expiry_time_period_ms: -1,
            },
            version,
        ),
        ApiKey::DescribeDelegationToken => {
            encode(&DescribeDelegationTokenRequest { owners: None }, version)
        }
        other => panic!("there is no request for {}", other.name()),
    }
}

/// Decodes a complete response and returns its error codes.
pub fn errors(api: ApiKey, version: i16, body: &Bytes) -> Vec<i16> {
    vec![match api {
        ApiKey::CreateDelegationToken => {
            decode::<CreateDelegationTokenResponse>(body, version).error_code
        }
        ApiKey::RenewDelegationToken => {
            decode::<RenewDelegationTokenResponse>(body, version).error_code
        }
        ApiKey::ExpireDelegationToken => {
            decode::<ExpireDelegationTokenResponse>(body, version).error_code
        }
        ApiKey::DescribeDelegationToken => {
            decode::<DescribeDelegationTokenResponse>(body, version).error_code
        }
        other => panic!("there is no response for {}", other.name()),
    }]
}

//! UpdateFeatures (API key 57). Forwarded to the controller; the response is sent once the new levels are in effect on
//! this broker.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use dohle_quorum::QuorumError;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for UpdateFeaturesRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<UpdateFeaturesResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            self.error_response()(&QuorumError::Refused(ErrorCode::ClusterAuthorizationFailed))
        })
    }
}

/// The last version with a result for each feature. Later versions return one result for the whole request.
const RESULT_PER_FEATURE_UNTIL: i16 = 1;

/// Responds when this broker has applied the new levels.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: UpdateFeaturesRequest,
) -> Answer<UpdateFeaturesResponse> {
    forward(context, request)
}

impl Forwarded for UpdateFeaturesRequest {
    fn error_response(&self) -> ErrorResponse<UpdateFeaturesResponse> {
        Box::new(|error| {
            let (error_code, error_message) = error_fields(error);
            UpdateFeaturesResponse {
                error_code,
                error_message,
                ..Default::default()
            }
        })
    }

    fn in_form_of(mut response: UpdateFeaturesResponse, version: i16) -> UpdateFeaturesResponse {
        if version > RESULT_PER_FEATURE_UNTIL {
            response.results.clear();
        }
        response
    }
}

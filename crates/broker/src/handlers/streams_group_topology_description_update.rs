//! StreamsGroupTopologyDescriptionUpdate (API key 93): always refused. Kafka stores the descriptions of topologies only
//! through a plug-in in Java, and without one no heartbeat asks a member to send its description.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest as UpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse as UpdateResponse,
};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for UpdateRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<UpdateResponse> {
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || {
            UpdateResponse {
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

/// Refuses the request as Kafka does without a plug-in.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    _: UpdateRequest,
) -> Answer<UpdateResponse> {
    let reason = "The broker has no streams group topology description plugin configured.";
    Answer::Now(UpdateResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        error_message: context.serves_streams_groups().then(|| reason.to_owned()),
        ..Default::default()
    })
}

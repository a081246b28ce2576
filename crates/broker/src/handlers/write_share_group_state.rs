//! WriteShareGroupState (API key 85): stores the changes that a leader has made to share partitions (KIP-932).

use dohle_protocol::messages::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};
use dohle_share_coordinator::StateUpdate;

use super::share_group_state::{self, EmptyTopics};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for WriteShareGroupStateRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<WriteShareGroupStateResponse> {
        share_group_state::authorize(self, access)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: WriteShareGroupStateRequest,
) -> Answer<WriteShareGroupStateResponse> {
    share_group_state::handle::<StateUpdate>(context, request, EmptyTopics::Refused)
}

//! InitializeShareGroupState (API key 83): gives share partitions their first state, or replaces it (KIP-932). Sent by
//! group coordinators.

use dohle_protocol::messages::{
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use dohle_share_coordinator::InitialState;

use super::share_group_state::{self, EmptyTopics};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for InitializeShareGroupStateRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<InitializeShareGroupStateResponse> {
        share_group_state::authorize(self, access)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: InitializeShareGroupStateRequest,
) -> Answer<InitializeShareGroupStateResponse> {
    share_group_state::handle::<InitialState>(context, request, EmptyTopics::Skipped)
}

//! DeleteShareGroupState (API key 86): deletes the state of share partitions (KIP-932). Sent by group coordinators.

use dohle_protocol::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};

use super::share_group_state::{self, EmptyTopics};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::share_state::operations::StateDeletion;

impl Api for DeleteShareGroupStateRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DeleteShareGroupStateResponse> {
        share_group_state::authorize(self, access)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DeleteShareGroupStateRequest,
) -> Answer<DeleteShareGroupStateResponse> {
    share_group_state::handle::<StateDeletion>(context, request, EmptyTopics::Refused)
}

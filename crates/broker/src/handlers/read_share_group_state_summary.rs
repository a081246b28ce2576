//! ReadShareGroupStateSummary (API key 87): returns the start offsets and epochs of share partitions (KIP-932). Sent by
//! group coordinators.

use dohle_protocol::messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
};

use super::share_group_state::{self, EmptyTopics};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::share_state::operations::SummaryRead;

impl Api for ReadShareGroupStateSummaryRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<ReadShareGroupStateSummaryResponse> {
        share_group_state::authorize(self, access)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ReadShareGroupStateSummaryRequest,
) -> Answer<ReadShareGroupStateSummaryResponse> {
    share_group_state::handle::<SummaryRead>(context, request, EmptyTopics::Refused)
}

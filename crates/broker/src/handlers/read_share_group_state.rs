//! ReadShareGroupState (API key 84): returns the state of share partitions to their leader, and fences earlier leaders
//! (KIP-932).

use dohle_protocol::messages::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};

use super::share_group_state::{self, EmptyTopics};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::share_state::operations::StateRead;
use crate::request::repeats::PartitionMentions;

impl Api for ReadShareGroupStateRequest {
    fn limit_repeats(&mut self) {
        let mut mentions = PartitionMentions::default();
        self.topics.retain_mut(|topic| {
            mentions.limit(topic.topic_id, &mut topic.partitions, |it| it.partition)
        });
    }

    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ReadShareGroupStateResponse> {
        share_group_state::authorize(self, access)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ReadShareGroupStateRequest,
) -> Answer<ReadShareGroupStateResponse> {
    share_group_state::handle::<StateRead>(context, request, EmptyTopics::Refused)
}

//! ListTransactions (API key 66): the transactional ids that this broker coordinates (KIP-664).

use dohle_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for ListTransactionsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ListTransactionsResponse> {
        let access = access.clone();
        Authorization::partial(move |response: &mut ListTransactionsResponse| {
            let shows =
                |id: &str| access.permits(Operation::Describe, ResourceType::TransactionalId, id);
            response
                .transaction_states
                .retain(|state| shows(&state.transactional_id));
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ListTransactionsRequest,
) -> Answer<ListTransactionsResponse> {
    let transactions = context.broker.coordinators.transactions.clone();
    Answer::Later(Box::pin(async move { transactions.list(request).await }))
}

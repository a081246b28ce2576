//! ListTransactions (API key 66): the transactional ids that this broker coordinates (KIP-664).

use dohle_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::request::api::{Api, Screening};

impl Api for ListTransactionsRequest {
    fn screen(&mut self, access: &Access, _: i16) -> Screening<ListTransactionsResponse> {
        let access = access.clone();
        Screening::partly(move |response: &mut ListTransactionsResponse| {
            let shows = |id: &str| access.includes(Operation::Describe, ResourceType::TransactionalId, id);
            response.transaction_states.retain(|state| shows(&state.transactional_id));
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

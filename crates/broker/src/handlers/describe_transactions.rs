//! DescribeTransactions (API key 65): the state of transactional ids (KIP-664).

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_transactions_response::TransactionState;
use dohle_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::repeats::limit_names;

impl Api for DescribeTransactionsRequest {
    fn limit_repeats(&mut self) {
        limit_names(&mut self.transactional_ids);
    }

    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeTransactionsResponse> {
        let is_denied = |id: &mut String| !access.transactional_id(Operation::Describe, id);
        let denied: Vec<String> = self.transactional_ids.extract_if(.., is_denied).collect();

        let access = access.clone();
        Authorization::partial(move |response: &mut DescribeTransactionsResponse| {
            for state in &mut response.transaction_states {
                state
                    .topics
                    .retain(|topic| access.topic(Operation::Describe, &topic.topic));
            }

            response
                .transaction_states
                .extend(denied.into_iter().map(|transactional_id| TransactionState {
                    transactional_id,
                    error_code: ErrorCode::TransactionalIdAuthorizationFailed.code(),
                    ..Default::default()
                }));
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeTransactionsRequest,
) -> Answer<DescribeTransactionsResponse> {
    let transactions = context.broker.coordinators.transactions.clone();
    Answer::Later(Box::pin(
        async move { transactions.describe(request).await },
    ))
}

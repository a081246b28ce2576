//! EndTxn (API key 26): commits or aborts a producer's transaction.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{EndTxnRequest, EndTxnResponse};
use dohle_security::Operation;

use super::add_partitions_to_txn::for_version;
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for EndTxnRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<EndTxnResponse> {
        Authorization::all_or_nothing(
            access.transactional_id(Operation::Write, &self.transactional_id),
            || EndTxnResponse {
                error_code: ErrorCode::TransactionalIdAuthorizationFailed.code(),
                ..Default::default()
            },
        )
    }
}

/// Responds once the outcome is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: EndTxnRequest,
) -> Answer<EndTxnResponse> {
    let transactions = context.broker.coordinators.transactions.clone();
    let version = context.header.api_version;
    let client = context.client();
    Answer::Later(Box::pin(async move {
        let response = transactions
            .end_transaction(version, &request, client)
            .await;
        EndTxnResponse {
            error_code: for_version(response.error_code, version),
            ..response
        }
    }))
}

//! DescribeOpenTransactions (API key 10006, ours): the oldest open transactions that this broker coordinates, with
//! their clients.

use dohle_model::PartitionIndex;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{DescribeOpenTransactionsRequest, DescribeOpenTransactionsResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::internal_topics::TRANSACTION_STATE;

/// The most transactions in a response, whatever the client asks for.
const TRANSACTIONS_MAX: usize = 1000;

/// The permissions are those of DescribeTransactions. The handler applies them to a list, because hidden transactions
/// must neither be counted nor displace others.
impl Api for DescribeOpenTransactionsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeOpenTransactionsResponse> {
        let is_allowed = self
            .transactional_id
            .as_ref()
            .is_none_or(|id| access.transactional_id(Operation::Describe, id));

        Authorization::all_or_nothing(is_allowed, || {
            refusal(ErrorCode::TransactionalIdAuthorizationFailed)
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeOpenTransactionsRequest,
) -> Answer<DescribeOpenTransactionsResponse> {
    let coordinator = context.broker.coordinators.transactions.clone();
    let access = context.access.clone();

    // Otherwise all brokers would report no transaction, although it may be open.
    if let Some(id) = &request.transactional_id
        && let Some(topic) = context.image.topic(TRANSACTION_STATE)
        && let Some(partition) = topic.partition(PartitionIndex(coordinator.partition_for(id)))
        && partition.leader.is_none()
    {
        return Answer::Now(refusal(ErrorCode::CoordinatorNotAvailable));
    }

    Answer::Later(Box::pin(async move {
        let open = coordinator.open_transactions(request.transactional_id.as_deref());
        let mut transactions = match open.await {
            Ok(transactions) => transactions,
            Err(error) => return refusal(error),
        };

        let shows = |resource, name: &str| {
            access
                .as_ref()
                .is_none_or(|it| it.permits(Operation::Describe, resource, name))
        };
        transactions.retain(|open| shows(ResourceType::TransactionalId, &open.transactional_id));

        let open_count = i32::try_from(transactions.len()).unwrap_or(i32::MAX);
        let requested_max = usize::try_from(request.transactions_max).unwrap_or(0);
        transactions.sort_by_key(|open| open.start_time_ms);
        transactions.truncate(requested_max.min(TRANSACTIONS_MAX));

        for open in &mut transactions {
            open.topics
                .retain(|topic| shows(ResourceType::Topic, &topic.name));
        }

        DescribeOpenTransactionsResponse {
            error_code: ErrorCode::None.code(),
            open_count,
            transactions,
        }
    }))
}

fn refusal(error: ErrorCode) -> DescribeOpenTransactionsResponse {
    DescribeOpenTransactionsResponse {
        error_code: error.code(),
        ..Default::default()
    }
}

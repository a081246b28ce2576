//! AddOffsetsToTxn (API key 25): lets a producer's transaction include the offsets of a group.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use dohle_security::Operation;
use dohle_transaction_coordinator::{Partitions, ProducerIdAndEpoch};

use super::add_partitions_to_txn::for_version;
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::internal_topics::CONSUMER_OFFSETS;

impl Api for AddOffsetsToTxnRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AddOffsetsToTxnResponse> {
        let error = if !access.transactional_id(Operation::Write, &self.transactional_id) {
            ErrorCode::TransactionalIdAuthorizationFailed
        } else if !access.group(Operation::Read, &self.group_id) {
            ErrorCode::GroupAuthorizationFailed
        } else {
            return Authorization::Allowed;
        };

        Authorization::Denied(AddOffsetsToTxnResponse {
            error_code: error.code(),
            ..Default::default()
        })
    }
}

/// Adds the partition of `__consumer_offsets` that holds the group.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AddOffsetsToTxnRequest,
) -> Answer<AddOffsetsToTxnResponse> {
    let coordinators = &context.broker.coordinators;
    let partition = coordinators.groups.partition_for(&request.group_id);
    let partitions = Partitions::from([(CONSUMER_OFFSETS.into(), [partition].into())]);
    let producer = ProducerIdAndEpoch {
        id: request.producer_id,
        epoch: request.producer_epoch,
    };

    let added = coordinators
        .transactions
        .add_partitions(&request.transactional_id, producer, &partitions, false)
        .await;

    let error_code = for_version(
        added.err().unwrap_or(ErrorCode::None).code(),
        context.header.api_version,
    );

    Answer::Now(AddOffsetsToTxnResponse {
        error_code,
        ..AddOffsetsToTxnResponse::default()
    })
}

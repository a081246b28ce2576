//! Allocates blocks of producer ids (KIP-730). No id is ever allocated twice.

use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use dohle_protocol::records::metadata::{MetadataRecord, ProducerIdsRecord};
use dohle_seams::RandomnessExt;

use crate::decision::{Context, Decision};
use crate::registration::check_epoch;

/// The number of ids in a block, as in Kafka.
const BLOCK_SIZE: i32 = 1000;

/// Allocates the next block to a registered broker.
pub(crate) fn allocate_producer_ids(
    context: &Context<'_>,
    request: &AllocateProducerIdsRequest,
) -> Decision<AllocateProducerIdsResponse> {
    let refuse = |error: ErrorCode| {
        Decision::unchanged(AllocateProducerIdsResponse {
            error_code: error.code(),
            ..Default::default()
        })
    };

    let broker = BrokerId(request.broker_id);
    if let Err(error) = check_epoch(context.image, broker, request.broker_epoch) {
        return refuse(error);
    }

    let first = context.image.next_producer_id();
    let Some(next_producer_id) = first.checked_add(i64::from(BLOCK_SIZE)) else {
        tracing::error!("all producer ids have been allocated");
        return refuse(ErrorCode::UnknownServerError);
    };

    let record = ProducerIdsRecord {
        broker_id: request.broker_id,
        broker_epoch: request.broker_epoch,
        next_producer_id,
    };

    Decision {
        records: vec![record.into()],
        response: AllocateProducerIdsResponse {
            producer_id_start: first,
            producer_id_len: BLOCK_SIZE,
            ..Default::default()
        },
    }
}

/// Moves the next id to a random high range, away from the ids that clients may bring along from another cluster. Each
/// jump takes a small share of what is left, and the first stays below 2^53, which JavaScript can count to.
pub(crate) fn jump_record(context: &Context<'_>) -> Option<MetadataRecord> {
    let next = context.image.next_producer_id();
    let least = (i64::MAX - next) >> 12;
    if least <= 0 {
        return None;
    }

    let extra = context
        .randomness
        .below(least.cast_unsigned())
        .cast_signed();
    let record = ProducerIdsRecord {
        broker_id: -1,
        broker_epoch: -1,
        next_producer_id: next + least + extra,
    };
    Some(record.into())
}

//! Estimates of the memory of transactional ids, and the decision whether there is enough for an operation.

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_coordinator_runtime::footprint::{entry_bytes, shared_bytes, text_bytes, tree_bytes};
use dohle_coordinator_runtime::{Allowance, Growth};
use dohle_model::TopicName;
use dohle_security::ClientIdentity;

use crate::decisions::{Decision, Operation};
use crate::open_transactions::ProducerClient;
use crate::transaction::{Partitions, TransactionMetadata};

/// The memory of a transactional id without an open transaction.
pub(crate) fn id_bytes(id: &str) -> usize {
    entry_bytes::<Arc<str>, TransactionMetadata>() + text_bytes(id)
}

/// The memory of the partitions of a transaction.
pub(crate) fn partitions_bytes(partitions: &Partitions) -> usize {
    let topics = partitions
        .iter()
        .map(|(name, numbers)| text_bytes(name.as_str()) + tree_bytes::<i32, ()>(numbers.len()));
    tree_bytes::<TopicName, BTreeSet<i32>>(partitions.len()) + topics.sum::<usize>()
}

/// The memory of the client of a transactional id. Its entry may have a copy of the id.
pub(crate) fn client_bytes(id: &str, client: &ClientIdentity) -> usize {
    let names_bytes = text_bytes(id) + client.client_id.as_deref().map_or(0, text_bytes);
    entry_bytes::<Arc<str>, ProducerClient>() + shared_bytes::<ClientIdentity>() + names_bytes
}

/// Takes the memory for a decision about the id whose state is `known`. Returns `false` if there is not enough. A
/// transaction can always end, and a known id can always get a new producer.
pub(crate) fn admit(
    id: &str,
    known: Option<&TransactionMetadata>,
    operation: &Operation,
    decision: &Decision,
    memory: &mut Allowance,
) -> bool {
    match (known, operation, decision) {
        _ if !memory.is_limited() => true,
        // This includes the request for a producer id, so that refused clients do not use those up.
        (None, Operation::InitProducerId { .. }, _) => memory.try_take(Growth::New, id_bytes(id)),
        (Some(known), Operation::AddPartitions { .. }, Decision::Reply(_, Some(next))) => {
            let bytes = partitions_bytes(&next.partitions)
                .saturating_sub(partitions_bytes(&known.partitions));
            memory.try_take(Growth::Running, bytes)
        }
        _ => true,
    }
}

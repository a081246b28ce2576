//! Processes a DeleteRecords request: deletes the records on the leaders, then waits for all live replicas or the
//! timeout.

use std::sync::Arc;

use dohle_model::{BrokerId, Offset};
use dohle_protocol::ErrorCode;
use dohle_replication::{AwaitedEnd, Partition, run_by_directory};
use tokio::time::{Instant, timeout_at};

use crate::fetching::watch::PartitionWatch;
use crate::metadata::published::PublishedMetadata;

/// The low watermark if it is unknown.
const UNKNOWN: i64 = -1;

/// The result for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeletionResult {
    pub(crate) error: ErrorCode,
    /// No live replica has records below this offset. -1 if unknown.
    pub(crate) low_watermark: i64,
}

impl DeletionResult {
    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self {
            error,
            low_watermark: UNKNOWN,
        }
    }
}

/// A partition whose followers have not deleted the records yet.
struct PendingDeletion {
    index: usize,
    partition: Arc<Partition>,
    /// The offset that the low watermark must reach.
    required: Offset,
}

/// Deletes the records below an offset in each partition, or all committed records if the offset is `None`. Returns the
/// results in the same order, no later than `deadline`.
pub(crate) async fn delete_records(
    metadata: &PublishedMetadata,
    asked: Vec<(Arc<Partition>, Option<Offset>)>,
    deadline: Instant,
) -> Vec<DeletionResult> {
    let partitions: Vec<_> = asked
        .iter()
        .map(|(partition, _)| Arc::clone(partition))
        .collect();
    let delete =
        |(partition, before): (Arc<Partition>, Option<Offset>)| partition.delete_records(before);
    let outcomes = run_by_directory(
        asked,
        |(partition, _)| Some(partition),
        |pools| &pools.upkeep,
        delete,
    )
    .await;

    let mut answers = Vec::with_capacity(outcomes.len());
    let mut pending = Vec::new();
    for (index, (partition, outcome)) in partitions.into_iter().zip(outcomes).enumerate() {
        answers.push(match outcome {
            Ok(required) => {
                let answer = check(metadata, &partition, required);
                if answer.error == ErrorCode::RequestTimedOut {
                    pending.push(PendingDeletion { index, partition, required });
                }
                answer
            }
            Err(error) => {
                tracing::debug!(topic_partition = %partition.topic_partition(), %error, "cannot delete records");
                DeletionResult::refused(error.error_code())
            }
        });
    }

    if !pending.is_empty() {
        // After a timeout, the results of the remaining partitions are already set.
        let _ = timeout_at(deadline, wait_for_replicas(metadata, pending, &mut answers)).await;
    }

    answers
}

/// Waits until all pending partitions have a final result.
async fn wait_for_replicas(
    metadata: &PublishedMetadata,
    mut pending: Vec<PendingDeletion>,
    answers: &mut [DeletionResult],
) {
    let watch = PartitionWatch::new(
        pending
            .iter()
            .map(|pending| Arc::clone(&pending.partition))
            .collect(),
        AwaitedEnd::HighWatermark,
    );

    // Replicas that are no longer live are not waited for.
    let mut published = metadata.offset.clone();
    loop {
        pending.retain(
            |PendingDeletion {
                 index,
                 partition,
                 required,
             }| {
                let answer = check(metadata, partition, *required);
                let is_final = answer.error != ErrorCode::RequestTimedOut;
                if is_final {
                    answers[*index] = answer;
                }

                !is_final
            },
        );

        if pending.is_empty() {
            return;
        }

        tokio::select! {
            () = watch.woken() => {}
            changed = published.changed() => {
                if changed.is_err() {
                    // The node is stopping.
                    return;
                }
            }
        }
    }
}

/// Returns the current result: a timeout until the low watermark has reached `required`.
fn check(metadata: &PublishedMetadata, partition: &Partition, required: Offset) -> DeletionResult {
    let image = metadata.image.load();
    let is_live = |id: BrokerId| image.broker(id).is_some_and(|broker| !broker.fenced);
    match partition.low_watermark(is_live) {
        Ok(low) => DeletionResult {
            error: if low >= Some(required) {
                ErrorCode::None
            } else {
                ErrorCode::RequestTimedOut
            },
            low_watermark: low.map_or(UNKNOWN, |low| low.0),
        },
        Err(error) => DeletionResult::refused(error.error_code()),
    }
}

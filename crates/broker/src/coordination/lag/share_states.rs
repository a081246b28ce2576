//! Where share groups stand, without the offsets of records that their logs have lost.
//!
//! A leader corrects a stored state only when a worker fetches. Until then, that state would hide new jobs from the
//! lag, by which workers are started, and a mirror would copy its start offset.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_coordinator_runtime::join_all;
use dohle_group_coordinator::GroupSummary;
use dohle_metadata::Image;
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_share_coordinator::{
    SharePartitionKey, ShareState, ShareStateError, StateSummary, reconcile,
};
use tokio::time::{Instant, timeout_at};

use super::progress::{PartitionProgress, Position};
use super::{LagMonitor, REQUEST_TIMEOUT, WantedOffsets, ask_all};

/// The message for a partition whose leader has not answered.
pub(crate) const NO_END_OFFSET: &str =
    "The leader of the partition has not reported its end offset.";

/// Returns the positions of each group. The share coordinators have to answer by the `deadline`.
pub(super) async fn positions(
    monitor: &LagMonitor,
    image: &Image,
    groups: &[&GroupSummary],
    deadline: Instant,
) -> Vec<Vec<PartitionProgress>> {
    let read = |key: SharePartitionKey| async move {
        let read =
            async { state_of(monitor, &key, monitor.share_state.read_summary(&key).await?).await };
        let state = timeout_at(deadline, read).await.ok().and_then(Result::ok);
        (key, state)
    };

    let mut reads = Vec::new();
    for group in groups {
        let key = |&(topic, index): &_| {
            SharePartitionKey::new(group.group_id.as_str(), topic, PartitionIndex(index))
        };
        reads.push(join_all(Vec::from_iter(
            group.share_partitions.iter().map(key).map(read),
        )));
    }

    let states = join_all(reads).await;
    let epochs = Vec::from_iter(
        states
            .iter()
            .flatten()
            .filter_map(|(key, it)| Some((key, it.as_ref()?.offsets_epoch?))),
    );

    let ends = EpochEnds::read(monitor, image, epochs, Instant::now() + REQUEST_TIMEOUT).await;
    let progress = |(key, state): (SharePartitionKey, Option<ShareState>)| {
        let position = state.map_or(Position::Unknown, |state| {
            // A leader that does not answer reports no lag either.
            let end = ends.of(&key, state.offsets_epoch).ok().flatten();
            let reconciled = end.and_then(|end| reconcile(&state, end));
            Position::of_share_state(&reconciled.unwrap_or(state))
        });

        Some(PartitionProgress::new(
            image.topic_by_id(key.topic_id())?,
            key.partition().0,
            position,
        ))
    };

    states
        .into_iter()
        .map(|states| states.into_iter().filter_map(progress).collect())
        .collect()
}

/// Returns the summaries of share partitions, in their order. The leaders have to answer within `timeout`.
pub(crate) async fn summaries(
    monitor: &LagMonitor,
    keys: &[SharePartitionKey],
    timeout: Duration,
) -> Vec<Result<StateSummary, ShareStateError>> {
    let stored = join_all(Vec::from_iter(
        keys.iter().map(|key| monitor.share_state.read_summary(key)),
    ))
    .await;
    let started = keys
        .iter()
        .zip(&stored)
        .filter_map(|(key, read)| Some((key, started_in(read.as_ref().ok()?)?)));
    let ends = &EpochEnds::read(
        monitor,
        &monitor.image.load_full(),
        Vec::from_iter(started),
        Instant::now() + timeout,
    )
    .await;

    let mut corrections = Vec::new();
    for (key, summary) in keys.iter().zip(stored) {
        corrections.push(async move {
            let summary = summary?;
            let Some(end) = ends.of(key, started_in(&summary))? else {
                return Ok(summary);
            };

            let state = match state_of(monitor, key, summary).await {
                // The leader has just loaded the state, and has corrected it.
                Err(error) if error.code == ErrorCode::FencedLeaderEpoch => {
                    return monitor.share_state.read_summary(key).await;
                }
                read => read?,
            };

            let corrected = reconcile(&state, end).map(|reconciled| StateSummary {
                start_offset: reconciled.start_offset,
                delivery_complete_count: reconciled.delivery_complete_count(),
                ..summary
            });

            Ok(corrected.unwrap_or(summary))
        });
    }

    join_all(corrections).await
}

/// The epoch of the offsets, if there are any.
fn started_in(summary: &StateSummary) -> Option<LeaderEpoch> {
    if summary.start_offset >= 0 {
        summary.offsets_epoch
    } else {
        None
    }
}

/// The state of a summary. It has its batches only if some of them are finished.
async fn state_of(
    monitor: &LagMonitor,
    key: &SharePartitionKey,
    summary: StateSummary,
) -> Result<ShareState, ShareStateError> {
    let StateSummary {
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count,
        offsets_epoch,
    } = summary;

    if start_offset < 0 || delivery_complete_count <= 0 {
        return Ok(ShareState {
            state_epoch,
            start_offset,
            state_batches: Vec::new(),
            offsets_epoch,
        });
    }

    // As in Kafka, the stored start offset stays before the records that the latest write has finished. Only the
    // batches show which these are. A read with the stored leader epoch changes nothing, and fences no leader.
    Box::pin(monitor.share_state.read(key, leader_epoch)).await
}

/// For earlier leader epochs, the offset at which the log has left them, or an error code. The offset is `None` if the
/// leader does not know it, as with Kafka.
struct EpochEnds(BTreeMap<(TopicId, PartitionIndex, LeaderEpoch), Result<Option<i64>, ErrorCode>>);

impl EpochEnds {
    async fn read(
        monitor: &LagMonitor,
        image: &Image,
        epochs: Vec<(&SharePartitionKey, LeaderEpoch)>,
        deadline: Instant,
    ) -> Self {
        let mut ends = BTreeMap::new();
        let mut wanted = WantedOffsets::default();
        for (key, epoch) in epochs {
            let topic = key.topic_id();
            let index = key.partition();
            let partition = image
                .topic_by_id(topic)
                .and_then(|topic| topic.partition(index));
            if partition.is_some_and(|partition| epoch < partition.leader_epoch) {
                ends.insert((topic, index, epoch), Err(ErrorCode::LeaderNotAvailable));
                if let Some(question) = wanted.add(image, (topic, index)) {
                    question.epochs.insert(epoch.0);
                }
            }
        }

        for (topic, asked, answer) in ask_all(monitor, wanted, deadline).await {
            for (place, epoch) in asked.epochs.into_iter().enumerate() {
                let end = match ErrorCode::from_code(answer.error_code)
                    .unwrap_or(ErrorCode::UnknownServerError)
                {
                    ErrorCode::None => Ok(answer
                        .epoch_ends
                        .get(place)
                        .copied()
                        .filter(|end| *end >= 0)),
                    error => Err(error),
                };

                ends.insert(
                    (
                        topic,
                        PartitionIndex(asked.partition_index),
                        LeaderEpoch(epoch),
                    ),
                    end,
                );
            }
        }

        Self(ends)
    }

    /// The offset beyond which a state from this epoch has only lost records, if there is such a limit.
    fn of(
        &self,
        key: &SharePartitionKey,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Option<i64>, ShareStateError> {
        let end = epoch.and_then(|epoch| self.0.get(&(key.topic_id(), key.partition(), epoch)));
        end.copied()
            .unwrap_or(Ok(None))
            .map_err(|code| ShareStateError::new(code, NO_END_OFFSET))
    }
}

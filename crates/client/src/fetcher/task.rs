//! The task that fetches from one broker.

use std::collections::BTreeMap;

use dohle_model::{BrokerId, LeaderEpoch, Uuid};
use dohle_protocol::messages::FetchRequest;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::fetch_response::PartitionData;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::batches::Unpacked;
use super::settings::Settings;
use super::{ConsumerRecord, PartitionName, Position, Start, epoch_field, known_epoch};
use crate::connection::Connection;
use crate::errors::ClientError;
use crate::leaders::{Outcomes, unanswered};
use crate::offsets::{self, EARLIEST, LATEST};

/// The number of responses in a row without any records after which a partition that has some counts as stalled.
const EMPTY_RESPONSES_MAX: u32 = 5;

/// A partition as a task gets it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) start: Start,
    pub(super) topic_id: Uuid,
    /// The epoch of the current leader, by which the broker notices that one of the two has old metadata.
    pub(super) leader_epoch: Option<LeaderEpoch>,
}

pub(super) type Targets = BTreeMap<PartitionName, Target>;

/// What a task reports.
#[derive(Debug)]
pub(super) enum Event {
    /// Records of a partition, or none, and the position after them.
    Records(PartitionName, Vec<ConsumerRecord>, Position),
    /// The broker has records from this offset on, but does not send them.
    Stalled(PartitionName, i64),
    /// The task no longer reads the partition. It goes on with the others.
    Dropped(PartitionName, PartitionEvent),
    /// The broker cannot be asked. The task has ended.
    Ended(ClientError),
}

/// Why a task has dropped a partition.
#[derive(Debug)]
pub(super) enum PartitionEvent {
    /// The leader recommends this follower.
    Redirected(BrokerId),
    /// The broker's log agrees with what was read only up to this position.
    Diverged(Position),
    Failed(ClientError),
}

/// Distinguishes a task from earlier ones for the same broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TaskId {
    pub(super) broker: BrokerId,
    pub(super) number: u64,
}

/// A task, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct FetchTask {
    pub(super) id: TaskId,
    /// The task's partitions, with the ids of their topics.
    pub(super) partitions: BTreeMap<PartitionName, Uuid>,
    handle: JoinHandle<()>,
}

impl FetchTask {
    pub(super) fn start(
        id: TaskId,
        opening: impl Future<Output = Result<Connection, ClientError>> + Send + 'static,
        targets: Targets,
        settings: Settings,
        events: mpsc::Sender<(TaskId, Event)>,
    ) -> Self {
        let partitions = targets
            .iter()
            .map(|(partition, target)| (partition.clone(), target.topic_id))
            .collect();

        let mut state = TaskState {
            id,
            targets,
            settings,
            events,
            last_served: None,
        };

        let handle = tokio::spawn(async move {
            if let Err(error) = async { state.run(opening.await?).await }.await {
                state.report(Event::Ended(error)).await;
            }
        });

        Self {
            id,
            partitions,
            handle,
        }
    }

    /// Whether the task reads exactly these partitions.
    pub(super) fn reads(&self, targets: &Targets) -> bool {
        self.partitions.iter().eq(targets
            .iter()
            .map(|(partition, target)| (partition, &target.topic_id)))
    }
}

impl Drop for FetchTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

struct TaskState {
    id: TaskId,
    targets: Targets,
    settings: Settings,
    events: mpsc::Sender<(TaskId, Event)>,
    /// The partition that last had records.
    last_served: Option<PartitionName>,
}

impl TaskState {
    /// Reads until the task has dropped all partitions.
    async fn run(&mut self, mut connection: Connection) -> Result<(), ClientError> {
        self.locate(&mut connection).await?;

        let names: BTreeMap<Uuid, String> = self
            .targets
            .iter()
            .map(|((name, _), target)| (target.topic_id, name.clone()))
            .collect();

        let mut empty_responses = 0;
        while !self.targets.is_empty() {
            let request = request(&self.targets, self.last_served.as_ref(), &self.settings);
            let response = connection.call(&request).await?;
            ClientError::check(response.error_code, None)?;

            let mut answered = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions);

            // A broker withholds records from a client that it throttles.
            let is_empty = response.throttle_time_ms == 0
                && answered.all(|data| {
                    data.records
                        .as_ref()
                        .is_none_or(|records| records.is_empty())
                });

            let mut lagging = None;
            for topic in response.responses {
                // A version has either names or ids.
                let name = if topic.topic.is_empty() {
                    names.get(&topic.topic_id).unwrap_or(&topic.topic)
                } else {
                    &topic.topic
                };
                for data in topic.partitions {
                    let partition = (name.clone(), data.partition_index);
                    let Some(Target {
                        start: Start::At(position),
                        ..
                    }) = self.targets.get(&partition).copied()
                    else {
                        continue;
                    };

                    let end = if self.settings.is_committed_only {
                        data.last_stable_offset
                    } else {
                        data.high_watermark
                    };

                    if is_empty && end > position.offset {
                        lagging = Some(Event::Stalled(partition.clone(), position.offset));
                    }

                    self.apply_response(partition, position, &data).await;
                }
            }

            empty_responses = if lagging.is_some() {
                empty_responses + 1
            } else {
                0
            };

            if empty_responses == EMPTY_RESPONSES_MAX
                && let Some(stalled) = lagging
            {
                self.report(stalled).await;
            }
        }

        Ok(())
    }

    /// Finds the missing positions, with one request for all partitions that have the same start.
    async fn locate(&mut self, connection: &mut Connection) -> Result<(), ClientError> {
        let mut by_timestamp: BTreeMap<i64, Vec<PartitionName>> = BTreeMap::new();
        for (partition, target) in &self.targets {
            let timestamp = match target.start {
                Start::Earliest => EARLIEST,
                Start::Latest => LATEST,
                Start::Since(timestamp_ms) => timestamp_ms.max(0),
                Start::At(_) => continue,
            };

            by_timestamp
                .entry(timestamp)
                .or_default()
                .push(partition.clone());
        }

        for (timestamp, partitions) in by_timestamp {
            // A partition without a record that is recent enough is read from its end. That is asked first, so that no
            // record can arrive unseen between the two answers.
            let mut ends = if timestamp >= 0 {
                self.list(connection, &partitions, LATEST).await?
            } else {
                Outcomes::new()
            };

            let mut listed = self.list(connection, &partitions, timestamp).await?;
            for partition in partitions {
                let found = listed
                    .remove(&partition)
                    .filter(|offset| !matches!(offset, Ok(..0)));
                match found
                    .or_else(|| ends.remove(&partition))
                    .unwrap_or_else(|| Err(unanswered()))
                {
                    Ok(offset) => self.advance(partition, Vec::new(), offset.into()).await,
                    Err(error) => {
                        self.drop_partition(partition, PartitionEvent::Failed(error))
                            .await
                    }
                }
            }
        }

        Ok(())
    }

    async fn list(
        &self,
        connection: &mut Connection,
        partitions: &[PartitionName],
        timestamp: i64,
    ) -> Result<Outcomes<i64>, ClientError> {
        let mut request = offsets::request(partitions, timestamp, self.settings.request_timeout_ms);
        request.isolation_level = i8::from(self.settings.is_committed_only);
        connection.call(&request).await.map(offsets::outcomes)
    }

    /// Applies the part of a response for one partition.
    async fn apply_response(
        &mut self,
        partition: PartitionName,
        position: Position,
        data: &PartitionData,
    ) {
        let diverging = &data.diverging_epoch;
        if data.error_code == 0 && diverging.end_offset >= 0 {
            let end = Position {
                offset: diverging.end_offset,
                leader_epoch: known_epoch(diverging.epoch),
            };
            return self
                .drop_partition(partition, PartitionEvent::Diverged(end))
                .await;
        }

        let Unpacked {
            records,
            next,
            error,
        } = Unpacked::of(&partition, data, position, self.settings.checks_crcs);

        if next != position {
            self.last_served = Some(partition.clone());
            self.advance(partition.clone(), records, next).await;
        }

        let replica = BrokerId(data.preferred_read_replica);

        if let Some(error) = error {
            self.drop_partition(partition, PartitionEvent::Failed(error))
                .await;
        } else if replica.0 >= 0 && replica != self.id.broker {
            self.drop_partition(partition, PartitionEvent::Redirected(replica))
                .await;
        }
    }

    async fn advance(
        &mut self,
        partition: PartitionName,
        records: Vec<ConsumerRecord>,
        next: Position,
    ) {
        if let Some(target) = self.targets.get_mut(&partition) {
            target.start = Start::At(next);
        }

        self.report(Event::Records(partition, records, next)).await;
    }

    async fn drop_partition(&mut self, partition: PartitionName, event: PartitionEvent) {
        self.targets.remove(&partition);
        self.report(Event::Dropped(partition, event)).await;
    }

    async fn report(&self, event: Event) {
        // The receiver is gone only if the task is about to be aborted.
        let _ = self.events.send((self.id, event)).await;
    }
}

/// Builds a fetch. It begins after the partition that was served last, because those at the end get nothing if the
/// response is full.
fn request(
    targets: &Targets,
    last_served: Option<&PartitionName>,
    settings: &Settings,
) -> FetchRequest {
    let (later, earlier): (Vec<_>, Vec<_>) = targets
        .iter()
        .partition(|(partition, _)| Some(*partition) > last_served);
    let mut topics: Vec<FetchTopic> = Vec::new();
    for ((name, index), target) in later.into_iter().chain(earlier) {
        let Start::At(position) = target.start else {
            continue;
        };

        // The broker compares this epoch with its log, as it does for a follower, and answers with a diverging epoch if
        // it lacks the records. An epoch from the future, such as one that was committed in another cluster,
        // cannot be compared.
        let last_fetched = position
            .leader_epoch
            .filter(|epoch| Some(*epoch) <= target.leader_epoch);
        let partition = FetchPartition {
            partition: *index,
            current_leader_epoch: epoch_field(target.leader_epoch),
            fetch_offset: position.offset,
            last_fetched_epoch: epoch_field(last_fetched),
            log_start_offset: -1,
            partition_max_bytes: settings.partition_bytes,
            ..Default::default()
        };

        match topics.last_mut().filter(|last| last.topic == *name) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic: name.clone(),
                topic_id: target.topic_id,
                partitions: vec![partition],
            }),
        }
    }

    FetchRequest {
        replica_id: -1,
        max_wait_ms: settings.max_wait_ms,
        min_bytes: settings.min_bytes,
        max_bytes: settings.max_bytes,
        isolation_level: i8::from(settings.is_committed_only),
        session_id: 0,
        // No session.
        session_epoch: -1,
        topics,
        rack_id: settings.rack.clone(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Properties;

    /// The partitions of a request for those that were last read in these epochs, while the leader's is 5.
    fn asked(epochs: &[i32], last_served: Option<&PartitionName>) -> Vec<FetchPartition> {
        let target = |epoch: &i32| Target {
            start: Start::At(Position {
                offset: 0,
                leader_epoch: known_epoch(*epoch),
            }),
            topic_id: Uuid::ZERO,
            leader_epoch: Some(LeaderEpoch(5)),
        };

        let targets = (0..)
            .map(|index| ("t".to_owned(), index))
            .zip(epochs.iter().map(target))
            .collect();

        request(
            &targets,
            last_served,
            &Settings::of(&Properties::default()).unwrap(),
        )
        .topics
        .remove(0)
        .partitions
    }

    #[test]
    fn partitions_take_turns_at_the_front_of_a_request() {
        let order: Vec<i32> = asked(&[0; 3], Some(&("t".to_owned(), 0)))
            .iter()
            .map(|it| it.partition)
            .collect();
        assert_eq!(order, [1, 2, 0]);
    }

    #[test]
    fn broker_is_asked_to_compare_only_epochs_that_it_can_know() {
        let epochs: Vec<i32> = asked(&[-1, 4, 5, 6], None)
            .iter()
            .map(|it| it.last_fetched_epoch)
            .collect();
        assert_eq!(epochs, [-1, 4, 5, -1]);
    }
}

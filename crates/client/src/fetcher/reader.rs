//! The task that fetches from one leader.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::Uuid;
use dohle_protocol::messages::FetchRequest;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::batches::Unpacked;
use super::settings::Settings;
use super::{ConsumerRecord, PartitionName, Position};
use crate::connection::Connection;
use crate::errors::ClientError;

/// The topic's id and the next offset of each partition.
type Offsets = BTreeMap<PartitionName, (Uuid, i64)>;

/// What a leader has answered.
#[derive(Debug)]
pub(super) enum Answer {
    /// Records of a partition, and where to continue.
    Records(PartitionName, Vec<ConsumerRecord>, Position),
    /// The partition cannot be read there. The reader goes on with the others.
    Refused(PartitionName, ClientError),
    /// The leader cannot be asked. The reader has ended.
    Lost(ClientError),
}

/// Tells a reader from earlier ones for the same leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReaderId {
    pub(super) leader: i32,
    pub(super) number: u64,
}

/// A task, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) id: ReaderId,
    pub(super) partitions: BTreeSet<PartitionName>,
    task: JoinHandle<()>,
}

impl Reader {
    pub(super) fn start(
        id: ReaderId,
        opening: impl Future<Output = Result<Connection, ClientError>> + Send + 'static,
        offsets: Offsets,
        settings: Settings,
        answers: mpsc::Sender<(ReaderId, Answer)>,
    ) -> Self {
        let partitions = offsets.keys().cloned().collect();
        // The receiver is gone only if the task is about to be aborted.
        let task = tokio::spawn(async move {
            if let Err(error) = async { read(id, opening.await?, offsets, settings, &answers).await }.await {
                let _ = answers.send((id, Answer::Lost(error))).await;
            }
        });
        Self { id, partitions, task }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads until the leader has refused all partitions.
async fn read(
    id: ReaderId,
    mut connection: Connection,
    mut offsets: Offsets,
    settings: Settings,
    answers: &mpsc::Sender<(ReaderId, Answer)>,
) -> Result<(), ClientError> {
    let names: BTreeMap<Uuid, String> = offsets.iter().map(|((name, _), (id, _))| (*id, name.clone())).collect();
    let mut last_served = None;
    while !offsets.is_empty() {
        let response = connection.call(&request(&offsets, last_served.as_ref(), settings)).await?;
        ClientError::check(response.error_code, None)?;
        for topic in response.responses {
            // A version has either names or ids.
            let name = names.get(&topic.topic_id).filter(|_| topic.topic.is_empty()).unwrap_or(&topic.topic);
            for data in topic.partitions {
                let partition = (name.clone(), data.partition_index);
                let Some((_, offset)) = offsets.get_mut(&partition) else { continue };
                let Unpacked { records, next, error } = Unpacked::of(&partition, &data, *offset, settings.checks_crcs);
                if next.offset != *offset {
                    *offset = next.offset;
                    last_served = Some(partition.clone());
                    let _ = answers.send((id, Answer::Records(partition.clone(), records, next))).await;
                }
                if let Some(error) = error {
                    offsets.remove(&partition);
                    let _ = answers.send((id, Answer::Refused(partition, error))).await;
                }
            }
        }
    }
    Ok(())
}

/// Begins after the partition that was served last, because those at the end get nothing if the response is full.
fn request(offsets: &Offsets, last_served: Option<&PartitionName>, settings: Settings) -> FetchRequest {
    let (later, earlier): (Vec<_>, Vec<_>) = offsets.iter().partition(|(partition, _)| Some(*partition) > last_served);
    let mut topics: Vec<FetchTopic> = Vec::new();
    for ((name, index), (topic_id, offset)) in later.into_iter().chain(earlier) {
        let partition = FetchPartition {
            partition: *index,
            current_leader_epoch: -1,
            fetch_offset: *offset,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: settings.partition_bytes,
            ..Default::default()
        };
        match topics.last_mut().filter(|last| last.topic == *name) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(FetchTopic { topic: name.clone(), topic_id: *topic_id, partitions: vec![partition] }),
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
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Properties;

    #[test]
    fn partitions_take_turns_at_the_front_of_a_request() {
        let offsets: Offsets = (0..3).map(|index| (("t".to_owned(), index), (Uuid::ZERO, 0))).collect();
        let request = request(&offsets, Some(&("t".to_owned(), 0)), Settings::of(&Properties::default()).unwrap());
        let order: Vec<i32> = request.topics[0].partitions.iter().map(|it| it.partition).collect();
        assert_eq!(order, [1, 2, 0]);
    }
}

//! Sends operations to share coordinators on other brokers. Operations that wait for a connection at the same time
//! share requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::{ErrorCode, Request};
use dohle_replication::PeerError;
use dohle_share_coordinator::{SharePartitionKey, ShareStateError};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::messages::StateRequest;
use super::operations::StateOperation;
use crate::outbound::gathered_calls::GatheredCalls;
use crate::outbound::peers::BrokerConnections;

/// A request has only one group. Gathered operations of several groups use up to this many connections.
const CONNECTIONS_MAX: usize = 8;

const NO_RESPONSE: ShareStateError = ShareStateError::new(
    ErrorCode::CoordinatorNotAvailable,
    "The share coordinator did not respond.",
);

type OperationResult<O> = Result<<O as StateOperation>::Output, ShareStateError>;

/// The queues for one kind of operation.
pub(super) struct RemoteCalls<O: StateOperation> {
    queues: GatheredCalls<(SharePartitionKey, O), OperationResult<O>>,
    timeout: Duration,
}

impl<O: StateOperation> RemoteCalls<O> {
    /// Creates the queues. `timeout` limits each call, including its time in the queue. `runtime` runs the background
    /// work.
    pub(super) fn new(peers: &Arc<BrokerConnections>, runtime: &Handle, timeout: Duration) -> Self {
        let peers = Arc::clone(peers);
        let send = move |coordinator, calls| -> BoxFuture<'static, _> {
            let peers = Arc::clone(&peers);
            let deadline = Instant::now() + timeout;
            Box::pin(send_all::<O, _>(calls, move |request| {
                let peers = Arc::clone(&peers);
                async move { peers.share_state(coordinator, &request, deadline).await }
            }))
        };

        Self {
            queues: GatheredCalls::new(runtime.clone(), send),
            timeout,
        }
    }

    pub(super) async fn call(
        &self,
        coordinator: BrokerId,
        key: SharePartitionKey,
        operation: O,
    ) -> OperationResult<O> {
        let result = tokio::time::timeout(
            self.timeout,
            self.queues.call(coordinator, (key, operation)),
        )
        .await;
        result.ok().and_then(Result::ok).unwrap_or(Err(NO_RESPONSE))
    }
}

/// The operations of one request, each with the position of its call.
type Operations<O> = BTreeMap<TopicId, BTreeMap<PartitionIndex, (usize, O)>>;
/// The position of the call that each partition of a request belongs to.
type Positions = BTreeMap<(TopicId, PartitionIndex), usize>;

/// Divides calls into requests: one for each group, and more if a share partition repeats, whose results could not be
/// told apart.
fn requests<O: StateOperation>(calls: Vec<(SharePartitionKey, O)>) -> Vec<(O::Request, Positions)> {
    let mut repetitions = BTreeMap::<SharePartitionKey, usize>::new();
    let mut by_request = BTreeMap::<(usize, Arc<str>), Operations<O>>::new();
    for (position, (key, operation)) in calls.into_iter().enumerate() {
        let repetition = *repetitions
            .entry(key.clone())
            .and_modify(|count| *count += 1)
            .or_default();
        let topics = by_request
            .entry((repetition, Arc::clone(key.group_id())))
            .or_default();
        topics
            .entry(key.topic_id())
            .or_default()
            .insert(key.partition(), (position, operation));
    }

    let mut requests = Vec::with_capacity(by_request.len());
    for ((_, group_id), operations) in by_request {
        let mut positions = Positions::new();
        let topics = operations.into_iter().map(|(topic_id, partitions)| {
            let partitions = partitions
                .into_iter()
                .map(|(index, (position, operation))| {
                    positions.insert((topic_id, index), position);
                    (index, operation.into_data())
                });

            (topic_id, partitions.collect())
        });

        let request = O::Request::from_parts(group_id.to_string(), topics.collect());
        requests.push((request, positions));
    }

    requests
}

/// Sends the calls with `send`, and returns their results in order.
async fn send_all<O, F>(
    calls: Vec<(SharePartitionKey, O)>,
    send: impl Fn(O::Request) -> F,
) -> Vec<OperationResult<O>>
where
    O: StateOperation,
    F: Future<Output = Result<<O::Request as Request>::Response, PeerError>>,
{
    let mut results: Vec<OperationResult<O>> = calls.iter().map(|_| Err(NO_RESPONSE)).collect();
    let mut waiting = requests(calls).into_iter();
    let mut under_way = FuturesUnordered::new();
    loop {
        while under_way.len() < CONNECTIONS_MAX
            && let Some((request, positions)) = waiting.next()
        {
            let sending = send(request);
            under_way.push(async move { (sending.await, positions) });
        }

        match under_way.next().await {
            None => return results,
            Some((Ok(response), positions)) => {
                for (topic_id, partitions) in O::Request::results(response) {
                    for (index, result) in partitions {
                        if let Some(position) = positions.get(&(topic_id, index)) {
                            results[*position] = result.map(O::result_to_output);
                        }
                    }
                }
            }
            Some((Err(error), _)) => {
                tracing::debug!(%error, "cannot reach a share coordinator");
                // Each of the others would only try another connection. Their callers look for the coordinator again.
                waiting = Vec::new().into_iter();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::{LeaderEpoch, Uuid};
    use dohle_protocol::messages::ReadShareGroupStateRequest;
    use dohle_share_coordinator::{ShareState, StateBatch};
    use parking_lot::Mutex;

    use super::super::operations::StateRead;
    use super::*;

    const FENCED: ShareStateError = ShareStateError::new(ErrorCode::FencedLeaderEpoch, "fenced");

    fn read(
        group_id: &str,
        topic: u8,
        partition: i32,
        leader_epoch: i32,
    ) -> (SharePartitionKey, StateRead) {
        let key = SharePartitionKey::new(
            group_id,
            TopicId(Uuid([topic; 16])),
            PartitionIndex(partition),
        );
        (key, StateRead::new(LeaderEpoch(leader_epoch)))
    }

    /// A state that tells which call it answers. The epoch 0 is fenced.
    fn state_for(leader_epoch: i32) -> Result<ShareState, ShareStateError> {
        let batch = StateBatch {
            first_offset: 7,
            last_offset: 9,
            delivery_state: 2,
            delivery_count: 1,
        };

        let offsets_epoch = Some(LeaderEpoch(2));
        let state = ShareState {
            state_epoch: leader_epoch,
            start_offset: 5,
            state_batches: vec![batch],
            offsets_epoch,
        };

        if leader_epoch == 0 {
            Err(FENCED)
        } else {
            Ok(state)
        }
    }

    #[tokio::test]
    async fn calls_of_a_group_share_a_request_and_get_their_own_results() {
        let calls = vec![
            read("b", 2, 0, 1),
            read("a", 1, 0, 2),
            read("b", 1, 1, 0),
            read("b", 2, 0, 4),
            read("b", 1, 0, 5),
        ];

        let sent = Mutex::new(Vec::new());
        let results = send_all(calls, |mut request: ReadShareGroupStateRequest| {
            let (group_id, topics) = request.take_parts();
            sent.lock().push((
                group_id,
                topics
                    .iter()
                    .map(|(_, partitions)| partitions.len())
                    .sum::<usize>(),
            ));

            // A response may have another order than its request.
            let results = topics.into_iter().rev().map(|(topic_id, partitions)| {
                let results = partitions.into_iter().rev();
                let results = results.map(|(index, data)| {
                    (
                        index,
                        state_for(data.leader_epoch).map(StateRead::output_to_result),
                    )
                });

                (topic_id, results.collect())
            });

            std::future::ready(Ok(ReadShareGroupStateRequest::response(results.collect())))
        })
        .await;

        assert_eq!(results, [1, 2, 0, 4, 5].map(state_for));
        assert_eq!(
            sent.into_inner(),
            [
                ("a".to_owned(), 1),
                ("b".to_owned(), 3),
                ("b".to_owned(), 1)
            ]
        );
    }

    #[tokio::test]
    async fn no_further_request_goes_to_a_coordinator_that_has_failed() {
        let calls = (0..100)
            .map(|group| read(&group.to_string(), 1, 0, 1))
            .collect();
        let sent = Mutex::new(0);
        let results = send_all::<StateRead, _>(calls, |_| {
            *sent.lock() += 1;
            std::future::ready(Err(PeerError("refused".to_owned())))
        })
        .await;
        assert_eq!(results, vec![Err(NO_RESPONSE); 100]);
        assert_eq!(sent.into_inner(), CONNECTIONS_MAX);
    }
}

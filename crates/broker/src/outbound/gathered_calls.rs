//! Calls to other brokers that share requests: those that wait for a free connection go together.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use dohle_model::BrokerId;
use dohle_seams::workers::rescuable;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// How many requests to one broker may wait for their responses. A slow one then delays few others.
const UNDER_WAY_MAX: usize = 8;
/// How many calls may share a request.
const CALLS_MAX: usize = 1000;

/// Sends calls to a broker, and returns their results in order. Calls without a result have failed.
type SendCalls<T, R> = dyn Fn(BrokerId, Vec<T>) -> BoxFuture<'static, Vec<R>> + Send + Sync;
type Call<T, R> = (T, oneshot::Sender<R>);

/// Queues of calls of one kind, one for each broker.
pub(crate) struct GatheredCalls<T, R> {
    queues: Mutex<BTreeMap<BrokerId, mpsc::UnboundedSender<Call<T, R>>>>,
    send: Arc<SendCalls<T, R>>,
    runtime: Handle,
}

impl<T, R> fmt::Debug for GatheredCalls<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatheredCalls").finish_non_exhaustive()
    }
}

impl<T: Send + 'static, R: Send + 'static> GatheredCalls<T, R> {
    /// Creates the queues. `send` sends calls, and runs on `runtime`.
    pub(crate) fn new(
        runtime: Handle,
        send: impl Fn(BrokerId, Vec<T>) -> BoxFuture<'static, Vec<R>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            queues: Mutex::default(),
            send: Arc::new(send),
            runtime,
        }
    }

    /// Calls a broker. The receiver fails if the call does. Dropping it withdraws a call that is still waiting.
    pub(crate) fn call(&self, broker: BrokerId, call: T) -> oneshot::Receiver<R> {
        let (reply, answer) = oneshot::channel();
        let mut queues = self.queues.lock();
        let queue = queues.entry(broker).or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            self.runtime.spawn(rescuable(deliver(
                broker,
                receiver,
                Arc::clone(&self.send),
                self.runtime.clone(),
            )));

            sender
        });

        // Fails only when the runtime stops.
        let _ = queue.send((call, reply));
        answer
    }
}

async fn deliver<T: Send + 'static, R: Send + 'static>(
    broker: BrokerId,
    mut queue: mpsc::UnboundedReceiver<Call<T, R>>,
    send: Arc<SendCalls<T, R>>,
    runtime: Handle,
) {
    let connections = Arc::new(Semaphore::new(UNDER_WAY_MAX));
    while let Ok(connection) = Arc::clone(&connections).acquire_owned().await {
        let mut waiting = Vec::new();
        if queue.recv_many(&mut waiting, CALLS_MAX).await == 0 {
            return;
        }

        // A caller that has given up may have succeeded elsewhere since, and its call could undo what came later.
        waiting.retain(|(_, reply)| !reply.is_closed());

        if waiting.is_empty() {
            continue;
        }

        let (calls, replies): (Vec<T>, Vec<_>) = waiting.into_iter().unzip();
        let sending = send(broker, calls);
        runtime.spawn(rescuable(async move {
            let results = sending.await;
            drop(connection);

            for (reply, result) in replies.into_iter().zip(results) {
                // The caller may have given up.
                let _ = reply.send(result);
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn call_that_was_given_up_is_not_sent() {
        let calls = GatheredCalls::new(Handle::current(), |_, numbers: Vec<usize>| {
            Box::pin(async move { vec![numbers.clone(); numbers.len()] })
        });
        drop(calls.call(BrokerId(1), 1));
        assert_eq!(calls.call(BrokerId(1), 2).await, Ok(vec![2]));
    }

    #[tokio::test]
    async fn waiting_calls_share_the_next_request() {
        let (sizes, mut seen) = mpsc::unbounded_channel();
        let gate = Arc::new(Semaphore::new(0));
        let opened = Arc::clone(&gate);
        let calls = GatheredCalls::new(Handle::current(), move |_, numbers: Vec<usize>| {
            sizes.send(numbers.len()).unwrap();

            let gate = Arc::clone(&opened);
            Box::pin(async move {
                gate.acquire().await.unwrap().forget();
                // The last call fails.
                numbers.into_iter().filter(|number| *number < 99).collect()
            })
        });

        let mut answers = Vec::new();
        for number in 0..UNDER_WAY_MAX {
            answers.push(calls.call(BrokerId(1), number));
            assert_eq!(seen.recv().await, Some(1));
        }

        answers.extend((UNDER_WAY_MAX..100).map(|number| calls.call(BrokerId(1), number)));
        gate.add_permits(UNDER_WAY_MAX + 1);
        assert_eq!(seen.recv().await, Some(100 - UNDER_WAY_MAX));

        for (number, answer) in answers.into_iter().enumerate() {
            assert_eq!(
                answer.await.ok(),
                Some(number).filter(|number| *number < 99)
            );
        }
    }
}

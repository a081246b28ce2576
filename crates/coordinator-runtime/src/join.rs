//! Waiting for one reply for each item of a request.

use futures_util::future::{self, JoinAll};
use tokio::task::{Unconstrained, unconstrained};

/// Waits for all futures, and returns their outputs in order. The time is linear in their number.
///
/// With [`future::join_all`] it is quadratic: once tokio's budget for the task is spent, each ready future is polled in
/// vain and woken again. The futures must be short, because they do not yield for the sake of other tasks.
pub fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Unconstrained<JoinAll<F>> {
    unconstrained(future::join_all(futures))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::Pin;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn each_ready_reply_is_polled_once() {
        let polls = &Cell::new(0);
        let replies = (0..10_000).map(|number| {
            let (sender, mut reply) = oneshot::channel();
            sender.send(number).unwrap();

            future::poll_fn(move |context| {
                polls.set(polls.get() + 1);
                Pin::new(&mut reply).poll(context).map(Result::unwrap)
            })
        });

        assert!(join_all(replies).await.into_iter().eq(0..10_000));
        assert_eq!(polls.get(), 10_000);
    }
}

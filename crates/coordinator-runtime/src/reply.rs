//! The way from a decision back to its caller. A request carries the [`Responder`] for its type of reply, so the
//! compiler checks that the two match.

use std::any::Any;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::CoordinatorError;

/// The right to answer one request with a `T`. A coordinator passes it to [`Effects`](crate::Effects), at once or in a
/// later decision. If it is dropped, as at the end of a shard, the caller receives
/// [`CoordinatorError::NotCoordinator`].
#[derive(Debug)]
pub struct Responder<T>(oneshot::Sender<Result<T, CoordinatorError>>);

impl<T> Responder<T> {
    /// Creates a responder, and the future of its reply.
    #[must_use]
    pub fn channel() -> (Self, ReplyFuture<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self(sender), ReplyFuture(ReplyState::Sent(receiver)))
    }

    pub(crate) fn send(self, reply: Result<T, CoordinatorError>) {
        // The caller may have gone, so a failed send is ignored.
        let _ = self.0.send(reply);
    }
}

/// Resolves to the reply to a request. Many callers wait at the same time, so it is small: it does not contain the
/// request.
pub struct ReplyFuture<T>(ReplyState<T>);

enum ReplyState<T> {
    /// No shard has accepted the request.
    Failed(CoordinatorError),
    /// The request waits for room in the mailbox.
    Sending(BoxFuture<'static, Result<T, CoordinatorError>>),
    Sent(oneshot::Receiver<Result<T, CoordinatorError>>),
}

impl<T: Send + 'static> ReplyFuture<T> {
    pub(crate) fn failed(error: CoordinatorError) -> Self {
        Self(ReplyState::Failed(error))
    }

    /// Waits for the reply once `sending` has delivered the request.
    pub(crate) fn after(self, sending: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(ReplyState::Sending(Box::pin(async move {
            sending.await;
            self.await
        })))
    }
}

impl<T> Future for ReplyFuture<T> {
    type Output = Result<T, CoordinatorError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.get_mut().0 {
            ReplyState::Failed(error) => Poll::Ready(Err(*error)),
            ReplyState::Sending(sending) => sending.as_mut().poll(context),
            ReplyState::Sent(receiver) => Pin::new(receiver)
                .poll(context)
                .map(|reply| reply.unwrap_or(Err(CoordinatorError::NotCoordinator))),
        }
    }
}

impl<T> fmt::Debug for ReplyFuture<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyFuture").finish_non_exhaustive()
    }
}

/// A reply of any type that waits until the log is committed.
pub struct DeferredReply(Box<dyn FnOnce(Result<(), CoordinatorError>) + Send>);

impl DeferredReply {
    pub(crate) fn new<T: Send + 'static>(responder: Responder<T>, reply: T) -> Self {
        Self(Box::new(move |outcome| {
            responder.send(outcome.map(|()| reply))
        }))
    }

    /// Sends the reply, or the error of `outcome` in its place.
    pub fn send(self, outcome: Result<(), CoordinatorError>) {
        (self.0)(outcome);
    }
}

impl fmt::Debug for DeferredReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeferredReply").finish_non_exhaustive()
    }
}

/// The replies that do not wait for the log. Each type of reply has a queue that is reused, so a heartbeat allocates
/// nothing here.
#[derive(Default)]
pub struct ImmediateReplies {
    queues: Vec<Box<dyn ReplyQueue>>,
    count: usize,
}

trait ReplyQueue: Any + Send {
    fn send_all(&mut self, outcome: Result<(), CoordinatorError>);
}

impl<T: Send + 'static> ReplyQueue for Vec<(Responder<T>, T)> {
    fn send_all(&mut self, outcome: Result<(), CoordinatorError>) {
        for (responder, reply) in self.drain(..) {
            responder.send(outcome.map(|()| reply));
        }
    }
}

impl ImmediateReplies {
    pub(crate) fn push<T: Send + 'static>(&mut self, responder: Responder<T>, reply: T) {
        self.count += 1;

        let mut queues = self
            .queues
            .iter_mut()
            .map(|queue| &mut **queue as &mut dyn Any);
        match queues.find_map(<dyn Any>::downcast_mut::<Vec<(Responder<T>, T)>>) {
            Some(queue) => queue.push((responder, reply)),
            None => self.queues.push(Box::new(vec![(responder, reply)])),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Sends all replies, or the error of `outcome` in their place.
    pub fn send(&mut self, outcome: Result<(), CoordinatorError>) {
        self.count = 0;
        for queue in &mut self.queues {
            queue.send_all(outcome);
        }
    }
}

impl fmt::Debug for ImmediateReplies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImmediateReplies")
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn immediate_replies_of_several_types_reach_their_callers_and_reuse_their_queues() {
        let mut replies = ImmediateReplies::default();
        for outcome in [Ok(()), Err(CoordinatorError::NotCoordinator)] {
            let (first, one) = Responder::channel();
            let (second, two) = Responder::channel();
            let (third, text) = Responder::channel();
            replies.push(first, 1);
            replies.push(third, "text");
            replies.push(second, 2);
            replies.send(outcome);

            assert_eq!(
                [one, two].map(|reply| reply.now_or_never()),
                [1, 2].map(|n| Some(outcome.map(|()| n)))
            );
            assert_eq!(text.now_or_never(), Some(outcome.map(|()| "text")));
            assert!(replies.is_empty() && replies.queues.len() == 2);
        }
    }
}

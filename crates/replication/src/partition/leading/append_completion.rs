//! The results that a produce request waits for, one slot per partition.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use dohle_log::{AppendError, LogAppendInfo};
use dohle_protocol::ErrorCode;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

use crate::partition::leading::record_source::ReadOnly;

/// Why a partition did not accept or commit a batch.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProduceError {
    /// The log rejected the batch, or could not write it.
    #[error(transparent)]
    Append(Arc<AppendError>),
    /// This broker does not lead the partition, or no longer does.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// Too few replicas are in sync for acks=all; nothing was written.
    #[error("{insync} replicas are in sync, {required} are required")]
    NotEnoughReplicas {
        /// The number of in-sync replicas.
        insync: usize,
        /// The number of in-sync replicas required.
        required: usize,
    },
    /// The timeout expired before enough replicas had the batch.
    #[error("the timeout expired before the batch was committed")]
    TimedOut {
        /// The batch's position in the leader's log, if it was appended.
        appended: Option<LogAppendInfo>,
    },
    /// The topic was deleted, or the partition moved away.
    #[error("the partition is no longer hosted here")]
    NotHosted,
    /// The log directory failed.
    #[error("the log directory failed: {0}")]
    Storage(Arc<str>),
    /// The disk is full, or almost, or there is no memory for another producer. Nothing was written, and producers try
    /// again.
    #[error("{0}")]
    NoSpace(Arc<str>),
    /// The topic admits no producers.
    #[error(transparent)]
    ReadOnly(ReadOnly),
    /// An earlier batch of the producer has failed with this transient error, and has to be written first.
    #[error("an earlier batch of the producer has failed, and has not come again")]
    AfterRefusedBatch(ErrorCode),
}

impl ProduceError {
    /// The error code returned to the producer.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Append(error) => error.error_code(),
            Self::ReadOnly(reason) => reason.error_code(),
            Self::AfterRefusedBatch(error) => *error,
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::NotEnoughReplicas { .. } | Self::NoSpace(_) => ErrorCode::NotEnoughReplicas,
            Self::TimedOut { .. } => ErrorCode::RequestTimedOut,
            Self::NotHosted => ErrorCode::UnknownTopicOrPartition,
            Self::Storage(_) => ErrorCode::KafkaStorageError,
        }
    }
}

/// The outcome of one append.
pub type AppendResult = Result<LogAppendInfo, ProduceError>;

/// The state of one append of a request.
#[derive(Clone, Debug)]
enum Slot {
    /// In progress, with its position once it is in the leader's log.
    Waiting(Option<LogAppendInfo>),
    /// Completed.
    Done(AppendResult),
}

/// The appends of one request. Partitions complete them in any order; the request awaits all of them.
#[derive(Debug)]
pub struct AppendCompletion {
    unfinished: AtomicUsize,
    slots: Mutex<Vec<Slot>>,
    waker: AtomicWaker,
}

impl AppendCompletion {
    /// Creates a completion for `count` appends.
    #[must_use]
    pub fn new(count: usize) -> Arc<Self> {
        Arc::new(Self {
            unfinished: AtomicUsize::new(count),
            slots: Mutex::new(vec![Slot::Waiting(None); count]),
            waker: AtomicWaker::new(),
        })
    }

    /// Sets the result of slot `index`, which must be below the count. Only the first result is kept; results that
    /// arrive after [`Self::take_results`] are ignored.
    pub fn complete(&self, index: usize, result: AppendResult) {
        {
            let mut slots = self.slots.lock();
            match slots.get_mut(index) {
                Some(slot @ Slot::Waiting(_)) => *slot = Slot::Done(result),
                // The request has given up waiting.
                _ => return,
            }
        }

        if self.unfinished.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.waker.wake();
        }
    }

    /// Notes that the append of slot `index` is in the leader's log but not yet complete.
    pub(crate) fn note_appended(&self, index: usize, appended: &LogAppendInfo) {
        if let Some(Slot::Waiting(known)) = self.slots.lock().get_mut(index) {
            *known = Some(*appended);
        }
    }

    /// Completes every pending slot with [`ProduceError::TimedOut`].
    pub fn expire(&self) {
        let slots = self.slots.lock().clone();
        for (index, slot) in slots.into_iter().enumerate() {
            if let Slot::Waiting(appended) = slot {
                self.complete(index, Err(ProduceError::TimedOut { appended }));
            }
        }
    }

    /// Whether every slot has its result.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.unfinished.load(Ordering::Acquire) == 0
    }

    /// Resolves once every slot has its result.
    pub fn wait(self: &Arc<Self>) -> AppendsCompleted {
        AppendsCompleted(Arc::clone(self))
    }

    /// Takes the results, in slot order.
    ///
    /// # Panics
    /// If a slot has no result yet: wait first.
    #[must_use]
    pub fn take_results(&self) -> Vec<AppendResult> {
        let result = |slot| match slot {
            Slot::Done(result) => result,
            Slot::Waiting(_) => panic!("an append was not completed"),
        };
        self.slots.lock().drain(..).map(result).collect()
    }
}

/// Resolves once every append of a request has its result.
#[derive(Debug)]
pub struct AppendsCompleted(Arc<AppendCompletion>);

impl Future for AppendsCompleted {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.0.is_complete() {
            return Poll::Ready(());
        }

        self.0.waker.register(context.waker());

        // Check again: otherwise a completion between the first check and the registration would wake no task.
        if self.0.is_complete() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

//! The queue of accepted pushes, and the task that exports them in batches.
//!
//! A push occupies the queue until the collector has taken or rejected it. While the collector is away, the queue keeps
//! what it has and refuses more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_seams::{Backoff, Randomness, jitter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout_at};

use crate::collector::{Collector, ExportError};

/// How long a batch waits for more pushes.
const LINGER: Duration = Duration::from_millis(200);
/// A batch is complete once it has this size before compression, unless the collector has refused one as too large.
const BATCH_BYTES: usize = 2 * 1024 * 1024;
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The longest delay that a collector can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
/// How often a request may be answered with 429. Mimir also gives that answer to a request that will never be within
/// its limits, such as one with only new series, which would hold up all others for ever.
const OVER_LIMIT_MAX: usize = 10;
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

struct QueuedPush {
    metrics: Box<[u8]>,
    has_clock_skew: bool,
    _room: OwnedSemaphorePermit,
}

/// The numbers of pushes that have left the queue, or have not fitted into it.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    pub(crate) exported: AtomicU64,
    pub(crate) dropped: AtomicU64,
    /// The number of pushes that have not fitted since the exporter last warned of them.
    overflowed: AtomicU64,
}

/// A kind of problem. Each has its own warning, so that a frequent one does not hide the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Outage,
    Rejection,
    Objection,
    Overflow,
}

#[derive(Debug)]
pub(crate) struct ExportQueue {
    /// The queue of pushes, which `room` bounds.
    sender: mpsc::UnboundedSender<QueuedPush>,
    /// The room in the queue, with one permit for each free byte.
    room: Arc<Semaphore>,
    bytes_max: u32,
    pub(crate) outcomes: Arc<Outcomes>,
}

impl ExportQueue {
    /// Returns the queue, and the task that empties it.
    pub(crate) fn new<C: Collector>(
        bytes_max: u32,
        collector: C,
        randomness: Arc<dyn Randomness>,
    ) -> (Self, Exporter<C>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(bytes_max as usize));
        let outcomes = Arc::default();
        let exporter = Exporter {
            receiver,
            collector,
            randomness,
            batch_bytes: BATCH_BYTES,
            outcomes: Arc::clone(&outcomes),
            last_warnings: BTreeMap::new(),
        };

        (
            Self {
                sender,
                room,
                bytes_max,
                outcomes,
            },
            exporter,
        )
    }

    /// Adds a `MetricsData`. After either error, clients push again one interval later.
    ///
    /// Pushes with a clock skew get requests of their own, so that their refusal costs no others.
    pub(crate) fn add(&self, metrics: Vec<u8>, has_clock_skew: bool) -> Result<(), ErrorCode> {
        let size = u32::try_from(metrics.len())
            .ok()
            .filter(|size| *size <= self.bytes_max);
        let room = Arc::clone(&self.room)
            .try_acquire_many_owned(size.ok_or(ErrorCode::TelemetryTooLarge)?);
        let Ok(room) = room else {
            self.outcomes.overflowed.fetch_add(1, Ordering::Relaxed);
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        };

        let push = QueuedPush {
            metrics: metrics.into(),
            has_clock_skew,
            _room: room,
        };

        self.sender
            .send(push)
            .map_err(|_| ErrorCode::ThrottlingQuotaExceeded)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes_max as usize - self.room.available_permits()
    }

    /// Waits until the queue is empty, and refuses pushes in the meantime.
    pub(crate) async fn drain(&self) {
        drop(self.room.acquire_many(self.bytes_max).await);
    }
}

pub(crate) struct Exporter<C> {
    receiver: mpsc::UnboundedReceiver<QueuedPush>,
    collector: C,
    randomness: Arc<dyn Randomness>,
    batch_bytes: usize,
    outcomes: Arc<Outcomes>,
    /// The time of the last warning about each problem. It is empty while exports succeed.
    last_warnings: BTreeMap<Problem, Instant>,
}

impl<C: Collector> Exporter<C> {
    pub(crate) async fn run(mut self) {
        while let Some(batch) = self.next_batch().await {
            let (skewed, timely): (Vec<_>, Vec<_>) =
                batch.into_iter().partition(|push| push.has_clock_skew);
            for part in [timely, skewed].into_iter().filter(|part| !part.is_empty()) {
                self.export(part).await;
            }
        }
    }

    async fn next_batch(&mut self) -> Option<Vec<QueuedPush>> {
        let first = self.receiver.recv().await?;
        let deadline = Instant::now() + LINGER;
        let mut size_bytes = first.metrics.len();
        let mut batch = vec![first];
        while size_bytes < self.batch_bytes
            && let Ok(Some(push)) = timeout_at(deadline, self.receiver.recv()).await
        {
            size_bytes += push.metrics.len();
            batch.push(push);
        }

        Some(batch)
    }

    async fn export(&mut self, batch: Vec<QueuedPush>) {
        let count = batch.len() as u64;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut over_limit = 0;
        let result = loop {
            let request = batch
                .iter()
                .map(|push| &*push.metrics)
                .collect::<Vec<_>>()
                .concat();
            let result = self.collector.export(request).await;
            self.warn_of_overflow();

            let Err(ExportError::Transient {
                reason,
                retry_after,
                is_over_limit,
            }) = result
            else {
                break result;
            };

            if self.is_warning_due(Problem::Outage) {
                tracing::warn!(
                    reason,
                    "cannot export client metrics to the collector; trying again"
                );
            }

            let pause = backoff.next_delay();
            sleep(retry_after.clamp(pause, RETRY_AFTER_MAX) + jitter(pause / 2, &*self.randomness))
                .await;

            // This follows the delay, because the collector has asked it of the next request, too.
            over_limit += usize::from(is_over_limit);

            if over_limit == OVER_LIMIT_MAX {
                break Err(ExportError::Permanent(reason));
            }
        };

        if matches!(result, Err(ExportError::TooLarge(_))) && count > 1 {
            self.batch_bytes = self
                .batch_bytes
                .min(batch.iter().map(|push| push.metrics.len()).sum())
                / 2;
        }

        match result {
            Ok(()) => {
                self.outcomes.exported.fetch_add(count, Ordering::Relaxed);

                // It counts as a recovery once the warning is old. Otherwise, one faulty client would fill the log.
                if self
                    .last_warnings
                    .values()
                    .max()
                    .is_some_and(|last| last.elapsed() >= WARNING_INTERVAL)
                {
                    self.last_warnings.clear();
                    tracing::info!("the collector accepts client metrics again");
                }
            }
            Err(ExportError::Partial {
                rejected_data_points,
                reason,
            }) => {
                self.outcomes.exported.fetch_add(count, Ordering::Relaxed);

                if self.is_warning_due(Problem::Objection) {
                    tracing::warn!(
                        rejected_data_points,
                        reason,
                        "the collector objects to some client metrics"
                    );
                }
            }
            Err(
                ExportError::TooLarge(reason)
                | ExportError::Permanent(reason)
                | ExportError::Transient { reason, .. },
            ) => {
                self.outcomes.dropped.fetch_add(count, Ordering::Relaxed);

                if self.is_warning_due(Problem::Rejection) {
                    tracing::warn!(
                        reason,
                        "the collector rejects client metrics; they are dropped"
                    );
                }
            }
        }
    }

    /// A collector that is merely too slow answers every request with success, so nothing else would tell of the loss.
    fn warn_of_overflow(&mut self) {
        if self.outcomes.overflowed.load(Ordering::Relaxed) > 0
            && self.is_warning_due(Problem::Overflow)
        {
            let pushes = self.outcomes.overflowed.swap(0, Ordering::Relaxed);
            tracing::warn!(
                pushes,
                "client metrics are lost, because telemetry.otlp.queue.max.bytes is reached"
            );
        }
    }

    fn is_warning_due(&mut self, problem: Problem) -> bool {
        let is_due = self
            .last_warnings
            .get(&problem)
            .is_none_or(|last| last.elapsed() >= WARNING_INTERVAL);
        if is_due {
            self.last_warnings.insert(problem, Instant::now());
        }

        is_due
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    type Answer = fn(&str, Duration) -> Result<(), ExportError>;

    /// Answers by the content of a request and the time since the start, and notes both.
    #[derive(Clone)]
    struct Recorder {
        answer: Answer,
        started: Instant,
        requests: Arc<Mutex<Vec<String>>>,
    }

    impl Collector for Recorder {
        async fn export(&self, request: Vec<u8>) -> Result<(), ExportError> {
            let text = String::from_utf8(request).unwrap();
            let time = self.started.elapsed();
            self.requests
                .lock()
                .push(format!("{text:.9}@{}", time.as_millis()));
            (self.answer)(&text, time)
        }
    }

    /// Always shows this number.
    #[derive(Debug)]
    struct Dice(u16);

    impl Randomness for Dice {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(0);
            bytes[..2].copy_from_slice(&self.0.to_le_bytes());
        }
    }

    fn start(bytes_max: u32, answer: Answer) -> (ExportQueue, Recorder) {
        let recorder = Recorder {
            answer,
            started: Instant::now(),
            requests: Arc::default(),
        };
        let (queue, exporter) = ExportQueue::new(bytes_max, recorder.clone(), Arc::new(Dice(0)));
        tokio::spawn(exporter.run());

        (queue, recorder)
    }

    /// Returns the requests, and the numbers of exported and dropped pushes.
    async fn export(
        queue: &ExportQueue,
        recorder: &Recorder,
        pushes: &[&str],
    ) -> (String, u64, u64) {
        for push in pushes {
            queue.add(push.as_bytes().to_vec(), false).unwrap();
        }

        queue.drain().await;

        let Outcomes {
            exported, dropped, ..
        } = &*queue.outcomes;
        (
            recorder.requests.lock().join(" "),
            exported.load(Ordering::Relaxed),
            dropped.load(Ordering::Relaxed),
        )
    }

    fn transient(retry_after_seconds: u64) -> ExportError {
        let retry_after = Duration::from_secs(retry_after_seconds);
        ExportError::Transient {
            reason: String::new(),
            retry_after,
            is_over_limit: false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pushes_share_a_request_until_it_is_full() {
        let (queue, recorder) = start(1 << 24, |_, _| Ok(()));
        let large = "x".repeat(BATCH_BYTES);
        let found = export(&queue, &recorder, &["a", &large, "b", "c"]).await;
        assert_eq!(found, ("axxxxxxxx@0 bc@200".to_owned(), 4, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn client_with_a_wrong_clock_costs_no_other_its_metrics() {
        let (queue, recorder) = start(100, |text, _| {
            if text.contains('!') {
                Err(ExportError::Permanent(String::new()))
            } else {
                Ok(())
            }
        });

        queue.add("!".into(), true).unwrap();
        assert_eq!(
            export(&queue, &recorder, &["a", "b"]).await,
            ("ab@200 !@200".to_owned(), 2, 1)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn full_queue_refuses_pushes_and_keeps_its_own_until_the_collector_returns() {
        let (queue, recorder) = start(4, |_, time| {
            if time.as_secs() < 3 {
                Err(transient(0))
            } else {
                Ok(())
            }
        });

        queue.add("abc".into(), false).unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(
            (queue.add("de".into(), false), queue.size_bytes()),
            (Err(ErrorCode::ThrottlingQuotaExceeded), 3)
        );
        assert_eq!(
            queue.add("large".into(), false),
            Err(ErrorCode::TelemetryTooLarge)
        );

        let found = export(&queue, &recorder, &["f"]).await;
        assert_eq!(
            found,
            ("abc@200 abc@700 abc@1700 abc@3700 f@3900".to_owned(), 2, 0)
        );
        assert_eq!(queue.size_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn collector_can_ask_for_a_pause_of_up_to_an_hour() {
        let (queue, recorder) = start(4, |_, time| match time.as_secs() {
            0 => Err(transient(7)),
            7 => Err(transient(u64::MAX)),
            _ => Ok(()),
        });
        assert_eq!(
            export(&queue, &recorder, &["a"]).await,
            ("a@200 a@7200 a@3607200".to_owned(), 1, 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn request_that_stays_over_a_limit_makes_way_but_one_that_waits_for_an_outage_does_not() {
        let (queue, recorder) = start(4, |text, time| match text {
            "a" => Err(ExportError::Transient {
                reason: String::new(),
                retry_after: Duration::ZERO,
                is_over_limit: true,
            }),
            _ if time < Duration::from_hours(1) => Err(transient(0)),
            _ => Ok(()),
        });

        queue.add("a".into(), false).unwrap();
        sleep(Duration::from_secs(1)).await;

        let (requests, exported, dropped) = export(&queue, &recorder, &["b"]).await;
        assert_eq!(
            (requests.matches('a').count(), exported, dropped),
            (OVER_LIMIT_MAX, 1, 1)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_are_up_to_half_longer_at_random() {
        let answer: Answer = |_, time| {
            if time.as_secs() < 2 {
                Err(transient(0))
            } else {
                Ok(())
            }
        };

        let recorder = Recorder {
            answer,
            started: Instant::now(),
            requests: Arc::default(),
        };
        let (queue, exporter) = ExportQueue::new(1, recorder.clone(), Arc::new(Dice(800)));
        tokio::spawn(exporter.run());

        assert_eq!(
            export(&queue, &recorder, &["a"]).await,
            ("a@200 a@900 a@2300".to_owned(), 1, 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn request_that_is_too_large_is_not_repeated_and_shortens_later_ones() {
        let (queue, recorder) = start(8, |text, _| {
            if text.len() > 2 {
                Err(ExportError::TooLarge(String::new()))
            } else {
                Ok(())
            }
        });

        export(&queue, &recorder, &["one"]).await;
        export(&queue, &recorder, &["a", "b", "c", "d"]).await;

        let found = export(&queue, &recorder, &["e", "f", "g", "h"]).await;
        assert_eq!(found, ("one@200 abcd@400 ef@400 gh@400".to_owned(), 4, 5));
    }

    #[tokio::test(start_paused = true)]
    async fn each_problem_has_its_own_warning_once_a_minute() {
        let answer: Answer = |text, time| match text {
            "a" if time.as_secs() < 1 => Err(transient(0)),
            "a" => Err(ExportError::Partial {
                rejected_data_points: 1,
                reason: String::new(),
            }),
            "b" => Err(ExportError::Permanent(String::new())),
            _ => Ok(()),
        };

        let recorder = Recorder {
            answer,
            started: Instant::now(),
            requests: Arc::default(),
        };
        let (queue, mut exporter) = ExportQueue::new(1, recorder, Arc::new(Dice(0)));
        let mut warnings = Vec::new();
        for push in ["c", "a", "b", "a"] {
            queue.add(push.into(), false).unwrap();
            assert_eq!(
                queue.add("x".into(), false),
                Err(ErrorCode::ThrottlingQuotaExceeded)
            );

            let batch = exporter.next_batch().await.unwrap();
            exporter.export(batch).await;
            warnings.push(exporter.last_warnings.clone());
        }

        assert_eq!(warnings[0].keys().collect::<Vec<_>>(), [&Problem::Overflow]);
        assert_eq!((warnings[2].len(), &warnings[2]), (4, &warnings[3]));
        assert_eq!(queue.outcomes.exported.load(Ordering::Relaxed), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn permanent_error_drops_the_batch_at_once() {
        let (queue, recorder) = start(4, |_, _| Err(ExportError::Permanent(String::new())));
        assert_eq!(
            export(&queue, &recorder, &["a", "b"]).await,
            ("ab@200".to_owned(), 0, 2)
        );
    }
}

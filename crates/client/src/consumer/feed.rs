//! Passes fetched records to the sink, while the consumer waits for something else.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{ConsumerError, FAR, ReadOutcome, Sink};
use crate::fetcher::{ConsumerRecord, Fetcher, PartitionName, Position, Start};

/// Why reading ends.
pub(super) type End = Result<ReadOutcome, ConsumerError>;

/// The records between the fetcher and the sink.
pub(super) struct Feed {
    fetcher: Fetcher,
    /// The value of `max.poll.records`.
    records_max: usize,
    /// Records of one partition.
    fetched: Vec<ConsumerRecord>,
    /// The number of fetched records that the sink has taken.
    taken: usize,
    /// Since when the sink is busy with the next records. Until it returns, it is not known how many of them it has
    /// taken.
    busy_since: Option<Instant>,
    /// Whether the sink gets no further records for now.
    pub(super) is_paused: bool,
    /// The longest wait for records.
    patience: Duration,
    waits_since: Instant,
}

impl Feed {
    pub(super) fn new(fetcher: Fetcher, records_max: usize) -> Self {
        Self {
            fetcher,
            records_max,
            fetched: Vec::new(),
            taken: 0,
            busy_since: None,
            is_paused: false,
            patience: FAR,
            waits_since: Instant::now(),
        }
    }

    /// Lets reading end if no record arrives within `patience`, from now on.
    pub(super) fn wait_at_most(&mut self, patience: Duration) {
        self.patience = patience;
        self.waits_since = Instant::now();
    }

    /// See [`Fetcher::reset`].
    pub(super) fn reset(&self) -> Option<Start> {
        self.fetcher.reset()
    }

    pub(super) fn busy_since(&self) -> Option<Instant> {
        self.busy_since
    }

    /// All partitions, each with the place after the records that the sink has taken.
    pub(super) fn assignment(&self) -> BTreeMap<PartitionName, Start> {
        let mut starts = self.fetcher.assignment();

        if let Some(ConsumerRecord {
            partition,
            offset,
            leader_epoch,
            ..
        }) = self.fetched.get(self.taken)
        {
            starts.insert(
                partition.clone(),
                Start::At(Position {
                    offset: *offset,
                    leader_epoch: *leader_epoch,
                }),
            );
        }

        starts
    }

    /// Like [`assignment`](Self::assignment), without the partitions whose offsets are not known yet.
    pub(super) fn positions(&self) -> BTreeMap<PartitionName, Position> {
        let located = |(partition, start)| {
            if let Start::At(position) = start {
                Some((partition, position))
            } else {
                None
            }
        };

        self.assignment().into_iter().filter_map(located).collect()
    }

    /// Reads these partitions from now on, and drops the records that the sink has not taken.
    pub(super) fn assign(&mut self, starts: BTreeMap<PartitionName, Start>) {
        assert!(
            self.busy_since.is_none(),
            "a partition is given up only when it is known how much of it the sink has taken"
        );

        if starts != self.assignment() {
            self.fetched = Vec::new();
            self.taken = 0;
            self.fetcher.assign(starts);
        }
    }

    /// Delivers records until `work` is finished.
    ///
    /// # Errors
    /// If reading ends first.
    pub(super) async fn during<T>(
        &mut self,
        sink: &mut impl Sink,
        work: impl Future<Output = T>,
    ) -> Result<T, End> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                stepped = self.step(sink) => stepped?,
            }
        }
    }

    /// Fetches records, or lets the sink take some. May be cancelled.
    pub(super) async fn step(&mut self, sink: &mut impl Sink) -> Result<(), End> {
        let has_records = self.taken < self.fetched.len();
        if has_records && !self.is_paused {
            self.busy_since.get_or_insert_with(Instant::now);
        }

        if self.busy_since.is_some() {
            self.finish(sink).await;
            return if sink.is_done() {
                Err(Ok(ReadOutcome::Done))
            } else {
                Ok(())
            };
        }

        tokio::select! {
            biased;
            records = self.fetcher.next(), if !self.is_paused => {
                self.fetched = records.map_err(Err)?;
                self.taken = 0;
                Ok(())
            }
            () = sleep_until(self.waits_since + self.patience) => Err(Ok(ReadOutcome::TimedOut)),
        }
    }

    /// Waits until the sink has taken the records that it is busy with, if there are any. May be cancelled.
    pub(super) async fn finish(&mut self, sink: &mut impl Sink) {
        if self.busy_since.is_some() {
            let rest = &self.fetched[self.taken..];
            self.taken += sink.take(&rest[..rest.len().min(self.records_max)]).await;
            self.busy_since = None;
            self.waits_since = Instant::now();
        }
    }
}

//! Chooses the records for a fetch, and locks them.
//!
//! Released records come before new ones. As a batch nears the delivery limit, it is delivered in ever smaller parts
//! and without other records, so that a record that kills its consumers is the only one to be archived. Pauses
//! let thousands of records get that far during an outage, so in such a group every other fetch passes them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dohle_model::Offset;

use super::{Settings, Window};
use crate::spans::{Lock, Persistence, RecordState, Span};

/// How strictly a fetch means its number of records (KIP-1206).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// Whole batches are acquired, even beyond the number.
    BatchOptimized,
    /// The number is never exceeded.
    RecordLimit,
}

/// How much a fetch wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireLimits {
    /// How strictly `max_records` applies.
    pub mode: AcquireMode,
    /// The number of records. Nothing is acquired unless it is positive.
    pub max_records: i32,
    /// The number of new records from which on a further batch of the log starts another range.
    pub batch_size: i32,
    /// Whether the response has records of other partitions, so that it cannot take a record's last delivery.
    pub has_other_records: bool,
}

/// What to read from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPlan {
    /// The first offset to deliver.
    pub fetch_offset: Offset,
    /// The number of offsets to cover, at least 1. They count from the first batch if that starts after
    /// `fetch_offset`.
    pub count: i64,
}

/// A batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBatch {
    /// The first offset.
    pub base_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// Whether the batch belongs to an aborted transaction, and the group only reads committed records.
    pub is_aborted: bool,
    /// Whether the batch has records for applications: it is no marker, and compaction has not emptied it.
    pub has_data: bool,
}

/// Consecutive offsets that a member has acquired. It acknowledges those without a record for the application as gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRecords {
    /// The first offset.
    pub first_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// The number of this delivery, from 1.
    pub delivery_count: i16,
}

impl AcquiredRecords {
    fn new(offsets: &Range<i64>, delivery_count: i16) -> Self {
        Self {
            first_offset: Offset(offsets.start),
            last_offset: Offset(offsets.end - 1),
            delivery_count,
        }
    }

    /// The number of offsets.
    #[must_use]
    pub fn count(&self) -> i64 {
        self.last_offset.0 - self.first_offset.0 + 1
    }
}

impl Window {
    /// The first offset that a fetch could acquire, if the log has it. `None` if the window is full and nothing in it
    /// is available.
    #[must_use]
    pub fn next_fetch_offset(&self, settings: &Settings) -> Option<Offset> {
        let available = self
            .spans
            .iter()
            .find(|span| span.is_available())
            .map(|span| span.offsets.start);

        available
            .or_else(|| (self.room(settings) > 0).then(|| self.end()))
            .map(Offset)
    }

    /// How many records a fetch from `fetch_offset` may acquire, and the offset at which it has to stop.
    fn allowance(&self, fetch_offset: i64, max_records: i32, settings: &Settings) -> (i64, i64) {
        match self.room(settings) {
            room @ 1.. => (room.min(max_records.into()), i64::MAX),
            // A full window still delivers its released records.
            _ => (
                self.end()
                    .saturating_sub(fetch_offset)
                    .min(max_records.into()),
                self.end(),
            ),
        }
    }

    /// The first record below `log_end` that is delivered with its whole batch, if it is the turn of such records.
    fn unthrottled_turn(&self, log_end: Offset, settings: &Settings) -> Option<Offset> {
        if !self.has_delivered_throttled || !settings.backoff.is_on() {
            return None;
        }

        let is_unthrottled =
            |span: &&Span| span.is_available() && span.delivery_count < settings.throttled_from();
        let in_flight = self
            .spans
            .iter()
            .find(is_unthrottled)
            .map(|span| span.offsets.start);
        let offset = in_flight.or_else(|| (self.room(settings) > 0).then(|| self.end()))?;
        Some(Offset(offset)).filter(|offset| *offset < log_end)
    }

    /// Says which part of the log [`Self::acquire`] needs. `None` if nothing can be acquired. The log has no batch to
    /// read from `log_end` on.
    #[must_use]
    pub fn plan_fetch(
        &self,
        limits: &AcquireLimits,
        log_end: Offset,
        settings: &Settings,
    ) -> Option<FetchPlan> {
        let fetch_offset = self
            .unthrottled_turn(log_end, settings)
            .or_else(|| self.next_fetch_offset(settings))?;
        let (mut wanted, bound) = self.allowance(fetch_offset.0, limits.max_records, settings);
        if wanted <= 0 {
            return None;
        }

        let mut end = fetch_offset.0;

        // A response has all batches between its records, and a pause can leave millions of finished ones there.
        let gap_max = if settings.backoff.is_on() {
            settings.max_record_locks.into()
        } else {
            i64::MAX
        };
        let reach = fetch_offset.0.saturating_add(gap_max);
        for span in self
            .spans
            .overlapping(fetch_offset.0..reach)
            .filter(|span| span.is_available())
        {
            end = match (&span.batch, limits.mode) {
                (Some(batch), AcquireMode::BatchOptimized) => batch.end,
                _ => span.offsets.start + span.count().min(wanted),
            };
            wanted -= span.count();

            if wanted <= 0 {
                break;
            }
        }

        if wanted > 0 && bound.min(reach) > self.end() {
            end = self.end().saturating_add(wanted);
        }

        Some(FetchPlan {
            fetch_offset,
            count: end.saturating_sub(fetch_offset.0).max(1),
        })
    }

    /// Locks records in `batches` for `member`, and returns them in ascending order. `batches` are those that follow
    /// each other in the log from `fetch_offset` on. The window may have changed since the fetch was planned.
    ///
    /// Offsets that compaction has removed before the first batch are archived, and so are aborted records. A further
    /// fetch may therefore find records after one that has returned none. The next write has these offsets checked.
    pub fn acquire(
        &mut self,
        member: &Arc<str>,
        limits: &AcquireLimits,
        (fetch_offset, batches): (Offset, &[LogBatch]),
        now: Duration,
        settings: &Settings,
    ) -> Vec<AcquiredRecords> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            return Vec::new();
        };

        let (wanted, bound) = self.allowance(fetch_offset.0, limits.max_records, settings);
        let has_gap = fetch_offset < first.base_offset;
        if has_gap {
            self.extend_to(first.base_offset.0);

            let removed = self.spans.isolate(fetch_offset.0..first.base_offset.0);
            for span in removed.iter_mut().filter(|span| span.is_available()) {
                span.skip();
                self.unchecked.add(span.offsets.clone());
            }
        }

        let offsets = first.base_offset.0.max(self.start)..bound.min(last.last_offset.0 + 1);
        let expires = now + settings.lock_duration;
        let lock = Lock {
            member: Arc::clone(member),
            expires,
            unwritten: None,
            is_handed_over: false,
        };

        self.has_delivered_throttled = false;

        let mut acquisition = Acquisition {
            window: self,
            settings,
            limits,
            batches,
            lock,
            wanted,
            acquired: Vec::new(),
        };

        acquisition.take_available(offsets);

        let mut acquired = acquisition.acquired;
        let has_aborted = batches.iter().any(|batch| batch.is_aborted);
        if has_aborted {
            acquired = self.skip_aborted(&acquired, batches);
        }

        if has_gap || has_aborted || batches.iter().any(|batch| !batch.has_data) {
            let markers = self.finish_markers(&acquired, batches);
            self.advance();
            // No acknowledgement may follow, and the offsets would count as backlog until one does.
            self.is_start_due |= markers == acquired.iter().map(AcquiredRecords::count).sum();
        }

        let repeated = acquired.iter().filter(|records| records.delivery_count > 1);
        self.redeliveries += repeated
            .map(|records| records.count().unsigned_abs())
            .sum::<u64>();

        acquired
    }

    /// Undoes the acquisition of records that `member` will not receive. Their deliveries do not count.
    pub fn take_back(&mut self, member: &str, acquired: &[AcquiredRecords]) {
        for records in acquired {
            for span in self
                .spans
                .isolate(records.first_offset.0..records.last_offset.0 + 1)
            {
                let is_held =
                    matches!(&span.state, RecordState::Acquired(lock) if *lock.member == *member);
                if is_held && span.delivery_count == records.delivery_count {
                    span.state = RecordState::Available;
                    span.delivery_count -= 1;
                    self.redeliveries -= if span.delivery_count > 0 {
                        span.count().unsigned_abs()
                    } else {
                        0
                    };
                }
            }
        }
    }

    /// Adds the undelivered offsets below `end`.
    fn extend_to(&mut self, end: i64) {
        let added = self.end()..end;
        if !added.is_empty() {
            self.spans.push(Span::undelivered(added));
        }
    }

    /// Finishes the markers among `acquired`, and returns their number. As in Kafka, the member still receives them,
    /// but some clients never acknowledge one.
    fn finish_markers(&mut self, acquired: &[AcquiredRecords], batches: &[LogBatch]) -> i64 {
        let mut count = 0;
        for batch in batches.iter().filter(|batch| !batch.has_data) {
            let from = acquired.partition_point(|records| records.last_offset < batch.base_offset);
            for records in acquired[from..]
                .iter()
                .take_while(|records| records.first_offset <= batch.last_offset)
            {
                let first = records.first_offset.max(batch.base_offset);
                let last = records.last_offset.min(batch.last_offset);
                for span in self.spans.isolate(first.0..last.0 + 1) {
                    span.state = RecordState::Marker;
                    span.persistence = Persistence::Deferred;
                    count += span.count();
                    self.unchecked.add(span.offsets.clone());
                }
            }
        }

        count
    }

    /// Archives the aborted records among `acquired`, and returns the others.
    fn skip_aborted(
        &mut self,
        acquired: &[AcquiredRecords],
        batches: &[LogBatch],
    ) -> Vec<AcquiredRecords> {
        let mut kept = Vec::with_capacity(acquired.len());
        for records in acquired {
            let mut rest = records.first_offset.0..records.last_offset.0 + 1;
            let from = batches.partition_point(|batch| batch.last_offset < records.first_offset);
            let overlapping = batches[from..]
                .iter()
                .take_while(|batch| batch.base_offset <= records.last_offset);
            for batch in overlapping.filter(|batch| batch.is_aborted) {
                let aborted =
                    batch.base_offset.0.max(rest.start)..rest.end.min(batch.last_offset.0 + 1);
                if rest.start < aborted.start {
                    kept.push(AcquiredRecords::new(
                        &(rest.start..aborted.start),
                        records.delivery_count,
                    ));
                }

                rest.start = aborted.end;
                self.unchecked.add(aborted.clone());
                self.spans.isolate(aborted).iter_mut().for_each(Span::skip);
            }

            if !rest.is_empty() {
                kept.push(AcquiredRecords::new(&rest, records.delivery_count));
            }
        }

        kept
    }
}

/// One call of [`Window::acquire`].
struct Acquisition<'a> {
    window: &'a mut Window,
    settings: &'a Settings,
    limits: &'a AcquireLimits,
    batches: &'a [LogBatch],
    lock: Lock,
    /// How many more records the fetch wants. Negative once a whole batch has exceeded that.
    wanted: i64,
    acquired: Vec<AcquiredRecords>,
}

impl Acquisition<'_> {
    /// Acquires available records among `offsets`, until the fetch has enough.
    fn take_available(&mut self, mut offsets: Range<i64>) {
        while self.wanted > 0 && !offsets.is_empty() {
            let Some(span) = self
                .window
                .spans
                .overlapping(offsets.clone())
                .find(|span| span.is_available())
            else {
                return self.take_new(self.window.end().max(offsets.start)..offsets.end);
            };

            let start = span.offsets.start.max(offsets.start);
            let Some(batch) = span.batch.clone() else {
                offsets.start = span.offsets.end.min(offsets.end);
                self.take_new(start..offsets.start);
                continue;
            };

            offsets.start = batch.end.min(offsets.end);

            let part = start..offsets.start;
            let is_throttled = |span: &Span| {
                span.is_available() && span.delivery_count >= self.settings.throttled_from()
            };
            if self
                .window
                .spans
                .overlapping(part.clone())
                .any(is_throttled)
            {
                if self.acquired.is_empty() {
                    self.take_again(part, batch.end - batch.start);
                    self.window.has_delivered_throttled = !self.acquired.is_empty();
                }
                return;
            }

            self.take_again(part, batch.end - batch.start);
        }
    }

    /// Acquires undelivered records from the start of `offsets`, which form new in-flight batches.
    fn take_new(&mut self, mut offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }

        let last_wanted = Offset(offsets.start.saturating_add(self.wanted - 1));
        let containing = self.batches.get(
            self.batches
                .partition_point(|batch| batch.last_offset < last_wanted),
        );
        let last = containing
            .filter(|batch| batch.base_offset <= last_wanted)
            .map_or(last_wanted, |it| it.last_offset);
        offsets.end = offsets.end.min(last.0.saturating_add(1));
        self.window.extend_to(offsets.end);

        if self.limits.mode == AcquireMode::RecordLimit {
            // The rest of the log's batch stays available.
            let taken = offsets.start..offsets.end.min(last_wanted.0.saturating_add(1));
            self.form_batch(offsets, taken);
            return;
        }

        let batches = self.batches;
        let batch_size = i64::from(self.limits.batch_size).max(1);
        for border in batches.iter().map(|batch| batch.base_offset.0) {
            if border < offsets.end && border - offsets.start >= batch_size {
                self.form_batch(offsets.start..border, offsets.start..border);
                offsets.start = border;
            }
        }

        self.form_batch(offsets.clone(), offsets);
    }

    fn form_batch(&mut self, batch: Range<i64>, taken: Range<i64>) {
        for span in self.window.spans.isolate(batch.clone()) {
            span.batch = Some(batch.clone());
        }

        self.acquired.push(AcquiredRecords::new(&taken, 1));
        self.deliver(taken);
    }

    /// Acquires available records among `offsets`, which are part of one in-flight batch of `batch_count` offsets.
    fn take_again(&mut self, mut offsets: Range<i64>, batch_count: i64) {
        let throttled_from = self.settings.throttled_from();
        let wanted_before = self.wanted;
        let ranges_before = self.acquired.len();

        // The size of this part of the batch. It is halved with each delivery.
        let mut part_count = None;
        loop {
            let Some(span) = self
                .window
                .spans
                .overlapping(offsets.clone())
                .find(|span| span.is_available())
            else {
                return;
            };

            let deliveries = span.delivery_count;
            let taken = wanted_before - self.wanted;
            let is_last_delivery = self
                .settings
                .is_delivered_alone(deliveries.saturating_add(1));
            if is_last_delivery && (taken > 0 || self.limits.has_other_records) {
                return;
            }

            if deliveries >= throttled_from {
                let halvings = (deliveries - throttled_from + 1).unsigned_abs();
                part_count
                    .get_or_insert(batch_count.checked_shr(halvings.into()).unwrap_or(0).max(1));
            }

            let bounds = [
                is_last_delivery.then_some(1),
                (self.limits.mode == AcquireMode::RecordLimit).then_some(self.wanted),
                part_count
                    .map(|count| count - taken)
                    .filter(|left| *left > 0),
            ];

            let start = span.offsets.start.max(offsets.start);
            let bound = bounds
                .into_iter()
                .flatten()
                .min()
                .map_or(i64::MAX, |count| start.saturating_add(count));
            offsets.start = span.offsets.end.min(offsets.end).min(bound);

            let records =
                AcquiredRecords::new(&(start..offsets.start), deliveries.saturating_add(1));

            match self.acquired[ranges_before..].last_mut() {
                Some(last)
                    if last.last_offset.0 + 1 == start
                        && last.delivery_count == records.delivery_count =>
                {
                    last.last_offset = records.last_offset;
                }
                _ => self.acquired.push(records),
            }

            self.deliver(start..offsets.start);

            if offsets.start == bound {
                return;
            }
        }
    }

    fn deliver(&mut self, offsets: Range<i64>) {
        self.wanted -= offsets.end - offsets.start;
        for span in self.window.spans.isolate(offsets) {
            span.state = RecordState::Acquired(self.lock.clone());
            span.delivery_count = span.delivery_count.saturating_add(1);
        }
    }
}

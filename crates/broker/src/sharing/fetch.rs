//! Acquires the records for a ShareFetch request: applies its limits to all partitions, and waits until there are any.
//!
//! As in Kafka, the first partition with records returns at least one batch whatever its size. Records are acquired
//! only once they are in memory, so a slow disk neither blocks a worker nor uses up their locks. They also need room in
//! the client's quota first: a delay after the response would hold up their acknowledgements.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dohle_log::{BatchQuery, ListedBatch, LogSlice, ReadError, RemoteError, Waiting};
use dohle_protocol::ErrorCode;
use dohle_replication::{AwaitedEnd, Fetcher, Partition, TopicCount};
use dohle_share_partitions::{
    AcquireLimits, AcquiredRecords, FetchOutcome, LogBatch, TopicIdPartition,
};
use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep_until};

use super::partition::{Acquirable, Availability, Claim, SharePartition, error_code};
use super::session::SessionFetch;
use super::waiters::Waiter;
use crate::accounting::metering::Meter;
use crate::fetching::cold_read::ColdRead;
use crate::fetching::watch::PartitionWatch;

/// The limits of a whole request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShareFetchLimits {
    pub(crate) records: AcquireLimits,
    /// The time at which to respond with whatever there is.
    pub(crate) deadline: Instant,
    /// The size of the available records for an earlier response, in bytes.
    pub(crate) min_bytes: usize,
    /// The size of the records in bytes, of which each partition gets an equal part. A single batch may exceed it.
    pub(crate) max_bytes: usize,
    /// The maximum number of partitions with records in the response, since each may hold an open file.
    pub(crate) files_max: usize,
}

/// What a fetch has found in a partition.
#[derive(Debug)]
pub(crate) enum Fetched {
    Nothing,
    /// The acquired records, and the batches from the first of them to the last.
    Records(Vec<AcquiredRecords>, LogSlice),
    Failed(ErrorCode),
}

impl Fetched {
    pub(crate) fn outcome(&self) -> FetchOutcome {
        match self {
            Self::Nothing => FetchOutcome::Empty,
            Self::Records(..) => FetchOutcome::Records,
            Self::Failed(_) => FetchOutcome::Failed,
        }
    }
}

struct Target {
    share: Arc<SharePartition>,
    /// What the request has found. `None` while the partition could not be asked for records. Kafka leaves it out of
    /// the response then.
    fetched: Option<Fetched>,
    /// Whether the partition's disk has not answered in time, or its records are in the bucket.
    is_skipped: bool,
    /// Whether the end of a download wakes the request, which then looks at the partition again.
    awaits_downloads: bool,
    /// Whether the last look has found nothing to acquire, so that the partition may become idle.
    is_quiet: bool,
}

impl Target {
    fn new(share: Arc<SharePartition>) -> Self {
        Self {
            share,
            fetched: None,
            is_skipped: false,
            awaits_downloads: false,
            is_quiet: false,
        }
    }
}

/// What a fetch has found in all of its partitions.
pub(crate) struct Findings {
    pub(crate) fetched: Vec<(TopicIdPartition, Fetched)>,
    /// The share partitions that may become idle.
    pub(crate) quiet: Vec<Arc<SharePartition>>,
    /// The delay that the client's quota demands, which is zero if there are records.
    pub(crate) quota_delay: Duration,
}

/// What follows a look at all partitions, in ascending order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Wait,
    /// A window has moved without a delivery, so the next look may find records.
    LookAgain,
    Respond,
}

/// A request in progress.
pub(crate) struct ShareFetch {
    session: SessionFetch,
    limits: ShareFetchLimits,
    targets: Vec<Target>,
    /// The number of the targets and of the idle partitions, which become targets when they are marked.
    partition_count: usize,
    waiter: Arc<Waiter>,
    /// The partitions whose records were found in the bucket.
    downloads: Option<PartitionWatch>,
    /// The number of targets, from the first on, that may wake this request.
    visited: usize,
    meter: Meter,
    /// When the client should ask again, if its quota had no room.
    quota_delay: Duration,
    /// Whether the request may still wait for the leases of partitions. It does so once, and also beyond its deadline,
    /// or a client that asks seldom would never get their records.
    may_await_lease: bool,
    /// Whether the request has acquired the last delivery of a record. Other records would share its fate if it fails.
    has_last_delivery: bool,
}

type Listing = (LogSlice, Vec<ListedBatch>);

impl ShareFetch {
    pub(crate) fn new(
        session: SessionFetch,
        limits: ShareFetchLimits,
        meter: Meter,
        shares: Vec<Arc<SharePartition>>,
    ) -> Self {
        let partition_count = shares.len() + session.idle_count;
        let waiter = Waiter::new(limits.min_bytes > 1);
        Self {
            session,
            limits,
            targets: shares.into_iter().map(Target::new).collect(),
            partition_count,
            waiter,
            downloads: None,
            visited: 0,
            meter,
            quota_delay: Duration::ZERO,
            may_await_lease: true,
            has_last_delivery: false,
        }
    }

    /// Makes the request respond with the records that there are now.
    pub(crate) fn forgo_waiting(&mut self) {
        self.limits.deadline = Instant::now();
        self.may_await_lease = false;
    }

    /// Acquires records, and waits for them until the deadline. `interrupted` ends the wait early, without records.
    pub(crate) async fn run(mut self, interrupted: impl Future<Output = ()>) -> Findings {
        let mut interrupted = pin!(interrupted);
        while self.partition_count > 0 && self.session.member().id().is_some() {
            let Some(marked) = self.session.take_marked(&self.waiter) else {
                break;
            };

            self.targets.extend(marked.into_iter().map(Target::new));

            let is_late = Instant::now() >= self.limits.deadline;
            let step = if is_late || self.has_enough() {
                self.acquire().await
            } else {
                Step::Wait
            };

            if is_late || step == Step::Respond || !self.quota_delay.is_zero() {
                break;
            }

            tokio::select! {
                // Records that are acquired for a closed connection would lose one of their deliveries.
                biased;
                () = &mut interrupted => break,
                () = tokio::task::yield_now(), if step == Step::LookAgain => {}
                () = self.waiter.woken(), if step == Step::Wait => {}
                Some(()) = OptionFuture::from(self.downloads.as_ref().map(PartitionWatch::woken)) => {
                    for target in &mut self.targets {
                        target.is_skipped &= !target.awaits_downloads;
                    }
                }
                () = sleep_until(self.limits.deadline) => if step == Step::Wait && self.limits.min_bytes <= 1 {
                    break;
                }
            }
        }

        self.leave();

        let mut findings = Findings {
            fetched: Vec::with_capacity(self.targets.len()),
            quiet: Vec::new(),
            quota_delay: self.quota_delay,
        };

        for Target {
            share,
            fetched,
            is_quiet,
            ..
        } in self.targets.drain(..)
        {
            if let Some(Fetched::Records(_, slice)) = &fetched {
                share
                    .log()
                    .traffic()
                    .add(TopicCount::BytesOut, slice.size_bytes);
                findings.quota_delay = Duration::ZERO;
            }

            if let Some(fetched) = fetched {
                findings.fetched.push((share.id(), fetched));
            }

            if is_quiet {
                findings.quiet.push(share);
            }
        }

        findings
    }

    /// Passes on the records for which this request was woken.
    fn leave(&mut self) {
        self.session.leave(&self.waiter);
        for target in self.targets.iter().take(std::mem::take(&mut self.visited)) {
            target.share.leave(&self.waiter);
        }
    }

    /// The most bytes for one partition. Idle partitions take no share of the bytes.
    fn partition_max_bytes(&self) -> usize {
        (self.limits.max_bytes / self.targets.len().max(1)).max(1)
    }

    /// Whether the records to acquire may amount to `min_bytes`, or the client has to learn of something else.
    fn has_enough(&mut self) -> bool {
        if self.limits.min_bytes <= 1 {
            return true;
        }

        self.visited = self.targets.len();

        let mut available = 0;
        let max_bytes = self.partition_max_bytes();
        for Target { share, .. } in self.targets.iter().filter(|target| !target.is_skipped) {
            let availability = share.peek(&self.waiter, &self.limits.records);
            let Acquirable { plan, end, .. } = match availability {
                Availability::Records(acquirable) => acquirable,
                Availability::Closed(_) => return true,
                _ => continue,
            };

            let read = || {
                share
                    .log()
                    .reader()
                    .read(plan.fetch_offset, max_bytes, end, true, Waiting::Never)
            };

            match share.log().try_disk(read) {
                Some(Ok(slice)) if !slice.more_follows => available += slice.size_bytes,
                _ => return true,
            }
        }

        available >= self.limits.min_bytes
    }

    /// Acquires what the partitions have now, in their order.
    async fn acquire(&mut self) -> Step {
        let mut step = Step::Wait;
        let mut is_loading = false;
        let mut limits = self.limits.records;
        let mut bytes_left = self.limits.max_bytes;
        let mut files = 0;

        for index in 0..self.targets.len() {
            if self.targets[index].is_skipped {
                continue;
            }

            let is_full = files > 0
                && (limits.max_records <= 0 || bytes_left == 0 || files >= self.limits.files_max);
            if is_full || self.has_last_delivery || !self.quota_delay.is_zero() {
                self.targets[index].fetched.get_or_insert(Fetched::Nothing);
                continue;
            }

            limits.has_other_records = files > 0;

            let mut availability = self.claim(index, &limits);
            if let Availability::Verifying(since, _) = availability
                && files == 0
                && self.may_await_lease
                && self.targets[index].share.is_lease_expected(since)
            {
                self.wait_for_leases(index).await;
                self.may_await_lease = false;
                step = step.max(Step::LookAgain);
                availability = self.claim(index, &limits);
            }

            self.targets[index].is_quiet = match availability {
                Availability::Empty => true,
                // A request for no bytes waits for a full partition, and would mistake an idle one for an empty one.
                Availability::Full => self.limits.min_bytes > 0,
                _ => false,
            };

            let fetched = match availability {
                Availability::Loading | Availability::Verifying(..) => {
                    is_loading = true;
                    None
                }
                // The request waits as usual, or its client would ask again without any delay.
                Availability::Failed(error) => error.map(Fetched::Failed),
                Availability::Closed(error) => {
                    step = Step::Respond;
                    error.map(Fetched::Failed)
                }
                Availability::Full => None,
                Availability::Empty => Some(Fetched::Nothing),
                Availability::Records(claim) => {
                    let max_bytes = self.partition_max_bytes().min(bytes_left);
                    let fetched = self
                        .acquire_in(index, claim, &limits, max_bytes, files == 0)
                        .await;
                    let can_wait =
                        matches!(fetched, Fetched::Nothing) || self.targets[index].is_skipped;
                    step = step.max(if can_wait {
                        Step::LookAgain
                    } else {
                        Step::Respond
                    });

                    Some(fetched)
                }
            };

            if let Some(Fetched::Records(acquired, slice)) = &fetched {
                let count = i32::try_from(acquired.iter().map(AcquiredRecords::count).sum::<i64>())
                    .unwrap_or(i32::MAX);
                limits.max_records = limits.max_records.saturating_sub(count);
                bytes_left = bytes_left.saturating_sub(slice.size_bytes);
                files += 1;
            }

            self.targets[index].fetched = fetched;
        }

        let is_empty = |target: &Target| matches!(target.fetched, Some(Fetched::Nothing));
        let has_asked =
            || self.targets.len() < self.partition_count || self.targets.iter().any(is_empty);
        if step == Step::Wait && self.limits.min_bytes == 0 && !is_loading && has_asked() {
            Step::Respond
        } else {
            step
        }
    }

    /// Waits for the leases of as many targets from `first` on as the response has room for. They are renewed side by
    /// side, so that it has the same records as if none had lapsed.
    async fn wait_for_leases(&mut self, first: usize) {
        let mut wanted = i64::from(self.limits.records.max_records);
        let mut awaited = Vec::new();
        for (index, target) in self.targets.iter().enumerate().skip(first) {
            if target.is_skipped {
                continue;
            }

            self.visited = self.visited.max(index + 1);

            let Acquirable { plan, end, .. } =
                match target.share.peek(&self.waiter, &self.limits.records) {
                    Availability::Verifying(since, acquirable) => {
                        awaited.push((index, since));
                        acquirable
                    }
                    Availability::Records(acquirable) => acquirable,
                    _ => continue,
                };

            wanted -= plan.count.min(end.0 - plan.fetch_offset.0);
            if wanted <= 0 {
                break;
            }
        }

        // Other partitions must not count on this request in the meantime.
        self.leave();

        for (index, since) in awaited {
            self.targets[index].share.wait_for_lease(since).await;
        }
    }

    fn claim(&mut self, index: usize, limits: &AcquireLimits) -> Availability<Claim> {
        self.visited = self.visited.max(index + 1);
        self.targets[index].share.claim(&self.waiter, limits)
    }

    /// Reads the log of a target and acquires its records. `is_first` means that the response has no records yet.
    async fn acquire_in(
        &mut self,
        index: usize,
        claim: Claim,
        limits: &AcquireLimits,
        max_bytes: usize,
        is_first: bool,
    ) -> Fetched {
        let Acquirable {
            plan,
            end,
            reads_committed,
        } = claim.acquirable;
        let query = BatchQuery {
            offset: plan.fetch_offset,
            count: plan.count,
            upper_bound: end,
            max_bytes,
            at_least_one_batch: is_first,
            marks_aborted: reads_committed,
        };

        let log = self.targets[index].share.log();
        let in_memory = log.try_disk(|| list_judged(log, &query, Waiting::Never));
        let listed = match in_memory.unwrap_or(Err(ReadError::NotInMemory)) {
            // The locks of the other records are running. This partition comes before theirs in the next request.
            Err(ReadError::NotInMemory) if !is_first => None,
            Err(ReadError::NotInMemory) => self.load(index, query).await,
            listed => Some(listed),
        };

        let share = &self.targets[index].share;
        if let Err(error) = share.check_leadership() {
            return Fetched::Failed(error);
        }

        let (mut slice, listed) = match listed {
            Some(Ok(listing)) => listing,
            // The start of the log has just moved, and the next look follows it.
            None | Some(Err(ReadError::OutOfRange { .. })) => return Fetched::Nothing,
            Some(Err(ReadError::Remote(error))) => return self.await_download(index, &error),
            Some(Err(error)) => return self.await_repair(index, error),
        };

        if listed.is_empty() {
            if is_first {
                claim.find_nothing();
            }
            return Fetched::Nothing;
        }

        let listed_bytes = || listed.iter().map(|batch| batch.size_bytes).sum();
        if let Err(delay) = self.meter.admit_fetched(listed_bytes) {
            self.quota_delay = delay;
            return Fetched::Nothing;
        }

        let batches = deliverable(&listed);
        let (acquired, is_alone) = claim.acquire(self.session.member(), limits, &batches);
        self.has_last_delivery = is_alone;

        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else {
            return Fetched::Nothing;
        };

        // Only the batches from the first acquired record to the last one are sent.
        let position_of = |offset| {
            listed
                .partition_point(|batch| batch.base_offset <= offset)
                .saturating_sub(1)
        };
        let sent = &listed[position_of(first.first_offset)..=position_of(last.last_offset)];
        slice.position = sent[0].position;
        slice.size_bytes = sent.iter().map(|batch| batch.size_bytes).sum();

        Fetched::Records(acquired, slice)
    }

    /// Skips a target whose records cannot be read, so that its client does not ask again at once.
    fn await_repair(&mut self, index: usize, error: ReadError) -> Fetched {
        let target = &mut self.targets[index];
        target.is_skipped = true;
        target.share.leave(&self.waiter);

        unreadable(error_code(&target.share.log().read_error(error)))
    }

    /// Skips a target until a download of its partition has ended. Other targets do not wait for the bucket.
    fn await_download(&mut self, index: usize, error: &RemoteError) -> Fetched {
        let target = &mut self.targets[index];
        // The first time, the request looks again: the download may have ended before the watch began.
        if !std::mem::replace(&mut target.awaits_downloads, true) {
            let watch = self
                .downloads
                .get_or_insert_with(|| PartitionWatch::new(Vec::new(), AwaitedEnd::HighWatermark));
            watch.add(Arc::clone(target.share.log()));

            if *error == RemoteError::Downloading {
                return Fetched::Nothing;
            }
        }

        target.is_skipped = true;
        target.share.leave(&self.waiter);

        if *error == RemoteError::Downloading {
            Fetched::Nothing
        } else {
            unreadable(error.error_code())
        }
    }

    /// Lists and loads batches on a thread of their log directory. Returns `None`, and skips the target from then on,
    /// if the directory has failed or keeps the request's other directories waiting.
    async fn load(
        &mut self,
        index: usize,
        query: BatchQuery,
    ) -> Option<Result<Listing, ReadError>> {
        // Other partitions must not count on this request in the meantime.
        self.leave();

        let log = Arc::clone(self.targets[index].share.log());
        let logs = self.targets.iter().map(|it| it.share.log());
        let has_idle = self.targets.len() < self.partition_count;
        let cold_read = ColdRead::new(log.directory(), Fetcher::Consumer, logs, has_idle);
        let read = move || {
            let _reading = log.directory().reading();
            list_judged(&log, &query, Waiting::ForDisk)
        };

        let listed = cold_read.run(&mut self.limits.deadline, read).await;
        self.targets[index].is_skipped |= listed.is_none();
        listed
    }
}

impl Drop for ShareFetch {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Lists batches that are intact, and ready to be sent.
fn list_judged(
    log: &Partition,
    query: &BatchQuery,
    waiting: Waiting,
) -> Result<Listing, ReadError> {
    let (mut slice, mut listed) = log.reader().list_batches(query, waiting)?;
    log.reader().judge(&mut slice, waiting)?;

    let end = slice.position + slice.size_bytes as u64;
    listed.retain(|batch| batch.position < end);
    Ok((slice, listed))
}

/// The batches that a window may acquire. Clients keep an entry for each acquired offset, and the placeholder of a
/// mirror's gap may have a billion. So a batch of several offsets without data is skipped, in a step of its own.
fn deliverable(listed: &[ListedBatch]) -> Vec<LogBatch> {
    let is_void = |batch: &ListedBatch| !batch.has_data && batch.base_offset < batch.last_offset;
    if let Some(&ListedBatch { last_offset, .. }) = listed.first().filter(|batch| is_void(batch)) {
        // The window archives the gap before a batch, and an aborted batch.
        return vec![LogBatch {
            base_offset: last_offset,
            last_offset,
            is_aborted: true,
            has_data: false,
        }];
    }

    let batch = |&ListedBatch {
                     base_offset,
                     last_offset,
                     is_aborted,
                     has_data,
                     ..
                 }| LogBatch {
        base_offset,
        last_offset,
        is_aborted,
        has_data,
    };

    listed
        .iter()
        .take_while(|batch| !is_void(batch))
        .map(batch)
        .collect()
}

/// The answer for records that cannot be read from the disk or from the bucket.
fn unreadable(error: ErrorCode) -> Fetched {
    match error {
        // Java's consumer would throw this error at its application, although the jobs only have to wait.
        ErrorCode::CorruptMessage => Fetched::Failed(ErrorCode::KafkaStorageError),
        error => Fetched::Failed(error),
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Offset;

    use super::*;

    #[test]
    fn no_member_gets_the_offsets_of_a_placeholder() {
        let batch = |base, last, has_data| ListedBatch {
            base_offset: Offset(base),
            last_offset: Offset(last),
            position: 0,
            size_bytes: 100,
            is_aborted: false,
            has_data,
        };

        let listed = [
            batch(0, 3, true),
            batch(4, 4, false),
            batch(5, 1 << 30, false),
        ];
        let shape = |listed| {
            Vec::from_iter(
                deliverable(listed)
                    .iter()
                    .map(|it| (it.base_offset.0, it.is_aborted)),
            )
        };

        assert_eq!(shape(&listed), [(0, false), (4, false)]);
        assert_eq!(shape(&listed[2..]), [(1 << 30, true)]);
    }
}

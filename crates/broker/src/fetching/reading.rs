//! Reads the records for a Fetch request: applies its limits to all partitions, and waits until there is enough data.
//!
//! As in Kafka, the first partition with records returns at least one complete batch regardless of the limits. A
//! request waits for `min_bytes` unless the client must react to something.

mod loading;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::{LogSlice, ReadError, RemoteError, Waiting};
use dohle_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_protocol::fetch::FetchPartitionHead;
use dohle_replication::{
    AwaitedEnd, FollowerFetch, HostedDirectory, Partition, PartitionError, ReplicaManager,
    Throttle, TopicCount,
};
use tokio::time::{Instant, sleep_until};

use crate::fetching::sessions::{FetchContext, FetchTarget, FetchTopicKey, ReadSummary};
use crate::fetching::sole_replicas::announce_syncing_records;
use crate::fetching::watch::PartitionWatch;

/// The limits of a whole request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    /// The time at which to respond with the available records.
    pub(crate) deadline: Instant,
    /// Minimum size of the records for an earlier response, in bytes.
    pub(crate) min_bytes: usize,
    /// Maximum size of the records in bytes. A single batch may exceed it.
    pub(crate) max_bytes: usize,
    /// Whether to withhold the records of open transactions.
    pub(crate) read_committed: bool,
    /// The maximum number of partitions with records in the response, since each may hold an open file.
    pub(crate) files_max: usize,
    /// The requesting follower. `None` for consumers.
    pub(crate) follower: Option<Follower>,
    /// Whether a follower may answer: only for consumers that expect this.
    pub(crate) reads_followers: bool,
}

/// A broker that replicates partitions from this one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Follower {
    pub(crate) id: BrokerId,
    /// The epoch of the follower's registration. `None` if the request does not contain it.
    pub(crate) epoch: Option<BrokerEpoch>,
    /// Whether this registration is active according to the metadata, so that the broker may join the ISR.
    pub(crate) is_eligible: bool,
    /// How long a new high watermark waits for records to travel with.
    pub(crate) high_watermark_delay: Duration,
}

/// How the records of a partition get into the response.
#[derive(Clone, Debug)]
pub(crate) enum Records {
    /// They have only been found, and must not be sent yet.
    Found(LogSlice),
    /// They are ready to be sent from their file.
    Loaded(LogSlice),
    /// They have been copied for the judge.
    Copied(Bytes),
}

/// The result of reading a partition.
#[derive(Clone, Debug)]
pub(crate) struct ReadResult {
    pub(crate) head: FetchPartitionHead,
    pub(crate) records: Option<Records>,
    /// Whether the response must be sent without waiting.
    is_urgent: bool,
    /// Whether the follower does not know this high watermark yet.
    has_new_high_watermark: bool,
    /// Whether the records have not been read yet because that requires waiting for the disk.
    is_unread: bool,
    /// Whether the records are being downloaded. Their arrival wakes the request.
    is_downloading: bool,
}

impl ReadResult {
    fn failed(index: i32, error: ErrorCode, is_urgent: bool) -> Self {
        let head = FetchPartitionHead::failed(index, error.code());
        Self {
            head,
            records: None,
            is_urgent,
            has_new_high_watermark: false,
            is_unread: false,
            is_downloading: false,
        }
    }

    /// The size of the records in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        match &self.records {
            None => 0,
            Some(Records::Found(slice) | Records::Loaded(slice)) => slice.size_bytes,
            Some(Records::Copied(bytes)) => bytes.len(),
        }
    }

    /// Returns the result in the form needed by the session.
    pub(crate) fn summary(&self) -> ReadSummary {
        ReadSummary {
            has_records: self.size_bytes() > 0,
            is_irregular: self.head.error_code != ErrorCode::None.code()
                || self.head.diverging_epoch.is_some()
                || self.head.preferred_read_replica.is_some(),
            high_watermark: self.head.high_watermark,
            log_start_offset: self.head.log_start_offset,
        }
    }
}

/// The state of a partition when it was read. While it is unchanged, another read returns the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LogSnapshot {
    end: Offset,
    log_start_offset: Offset,
    leader_epoch: Option<LeaderEpoch>,
    /// The high watermark. The last stable offset moves only together with it.
    high_watermark: Offset,
}

/// What remains of the request's limits after the previous partitions.
#[derive(Clone, Copy, Debug)]
struct RemainingLimits {
    bytes: usize,
    /// The number of files that may still be opened.
    files: usize,
    /// Whether the previous partitions had no records, so that one batch may exceed the limit.
    is_first: bool,
}

/// A request in progress.
#[derive(Clone, Debug)]
pub(crate) struct FetchOperation {
    pub(crate) context: FetchContext,
    /// The result for each target, in the same order.
    pub(crate) results: Vec<ReadResult>,
    /// The hosted partition of each target, if there is one.
    partitions: Vec<Option<Arc<Partition>>>,
    snapshots: Vec<Option<LogSnapshot>>,
    pub(crate) limits: FetchLimits,
    /// Other brokers in the consumer's rack, from which it should read if possible (KIP-392).
    nearby: Vec<BrokerId>,
    /// The limit for followers outside the ISR, if there is one.
    throttle: Option<Arc<Throttle>>,
    /// The log directories that have not answered in time. Their partitions return no records.
    skipped_directories: Vec<Arc<HostedDirectory>>,
    readable_bytes: usize,
    is_urgent: bool,
}

impl FetchOperation {
    /// Reads the available records, except where that requires waiting for the disk. `partitions` contains the
    /// partition of each target, or the error if there is none.
    pub(crate) fn start(
        context: FetchContext,
        partitions: Vec<Result<Arc<Partition>, ErrorCode>>,
        limits: FetchLimits,
        nearby: Vec<BrokerId>,
        throttle: Option<Arc<Throttle>>,
    ) -> Self {
        let count = context.targets.len();
        let mut operation = Self {
            context,
            results: Vec::with_capacity(count),
            partitions: Vec::with_capacity(count),
            snapshots: vec![None; count],
            limits,
            nearby,
            throttle,
            skipped_directories: Vec::new(),
            readable_bytes: 0,
            is_urgent: false,
        };

        for (target, partition) in operation.context.targets.iter().zip(partitions) {
            let error = partition.as_ref().err().copied().unwrap_or(ErrorCode::None);
            // As in Kafka, an unknown or denied partition does not end the wait for the others.
            let is_urgent = !matches!(
                error,
                ErrorCode::None
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::TopicAuthorizationFailed
            );

            let mut result = ReadResult::failed(target.partition, error, is_urgent);
            // Kafka includes an empty list of aborted transactions if there is no log.
            result.head.aborted_transactions = (!is_urgent).then(Vec::new);
            operation.results.push(result);
            operation.partitions.push(partition.ok());
        }

        operation.read(None);
        operation
    }

    fn has_unread(&self) -> bool {
        self.results.iter().any(|result| result.is_unread)
    }

    fn is_downloading(&self) -> bool {
        self.results.iter().any(|result| result.is_downloading)
    }

    /// As in Kafka, a request for remote records waits for `remote.fetch.max.wait.ms`, however soon the client wants
    /// an answer. Records that are at hand do not wait for them.
    pub(crate) fn allow_for_downloads(&mut self, wait_max: impl FnOnce() -> Duration) {
        if self.readable_bytes == 0 && self.is_downloading() {
            self.limits.deadline = Instant::now() + wait_max();
            self.limits.min_bytes = 1;
        }
    }

    /// Whether there is enough data for a response.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_urgent
            || self.readable_bytes >= self.limits.min_bytes
            || (!self.context.has_idle() && self.partitions.iter().all(Option::is_none))
            || Instant::now() >= self.limits.deadline
    }

    /// Waits until there is enough data, until the disk is needed, or until the deadline.
    pub(crate) async fn wait(&mut self) {
        let awaited = if self.limits.follower.is_some() {
            AwaitedEnd::Log
        } else {
            AwaitedEnd::HighWatermark
        };

        let mut watch =
            PartitionWatch::new(self.partitions.iter().flatten().cloned().collect(), awaited);

        loop {
            self.add_marked(&mut watch);

            // Checked again after registering, because earlier changes do not wake this request.
            if self.has_moved() || self.is_downloading() {
                self.read_where(None, |operation, partition, index| {
                    !operation.is_still_at_end(partition, index)
                });
            }

            if self.is_ready() || self.has_unread() {
                return;
            }

            tokio::select! {
                biased;
                () = watch.woken() => if self.is_ready_with_new_records() { return },
                () = self.context.marked() => {}
                // Not every change wakes the request, so the last round looks again.
                () = sleep_until(self.limits.deadline) => {}
            }
        }
    }

    /// Whether the client had all records of the target at `index` when it was read.
    fn was_at_end(&self, index: usize) -> bool {
        self.snapshots[index]
            .is_some_and(|snapshot| snapshot.end.0 == self.context.targets[index].position.offset)
    }

    /// Whether another read of the target at `index` would find nothing again.
    fn is_still_at_end(&self, partition: &Partition, index: usize) -> bool {
        self.was_at_end(index) && self.snapshots[index] == Some(self.snapshot(partition))
    }

    /// Reads only the partitions that have records or other offsets, and returns whether these suffice for a response.
    /// A consumer without a session names all its partitions, and locking each would delay its records. It learns of a
    /// new leader with its next request.
    fn is_ready_with_new_records(&mut self) -> bool {
        if !self.context.is_sessionless() || self.limits.follower.is_some() {
            return false;
        }

        self.read_where(None, |operation, partition, index| {
            let ReadResult { head, records, .. } = &operation.results[index];
            records.is_some()
                || operation.end(partition).0 != operation.context.targets[index].position.offset
                || partition.high_watermark().0 != head.high_watermark
                || partition.reader().log_start_offset().0 != head.log_start_offset
        });

        self.is_ready()
    }

    /// Adds the session's idle partitions that have changed, to be read next.
    fn add_marked(&mut self, watch: &mut PartitionWatch) {
        for partition in self.context.add_marked() {
            let target = &self.context.targets[self.results.len()];
            // This stays the result of a partition that is gone.
            let error = error_code(
                &PartitionError::NotHosted,
                matches!(target.topic, FetchTopicKey::Id(_)),
            );
            self.results
                .push(ReadResult::failed(target.partition, error, true));

            match &partition {
                Some(partition) => watch.add(Arc::clone(partition)),
                None => self.is_urgent = true,
            }

            self.partitions.push(partition);
            self.snapshots.push(None);
        }
    }

    /// Applies [`announce_syncing_records`] to the results of a consumer. The session must have seen them before,
    /// because an append alone marks no partition.
    pub(crate) fn announce_syncing_records(&mut self) {
        if self.limits.follower.is_some() {
            return;
        }

        for (partition, result) in self.partitions.iter().zip(&mut self.results) {
            if let Some(partition) = partition
                && result.head.error_code == ErrorCode::None.code()
            {
                announce_syncing_records(partition, &mut result.head);
            }
        }
    }

    /// Lets the session's next requests skip the partitions in which its client has everything.
    pub(crate) fn note_idle(&self) {
        let at_end = self
            .partitions
            .iter()
            .enumerate()
            .filter(|(index, _)| self.was_at_end(*index));
        let candidates = at_end.filter_map(|(index, partition)| Some((index, partition.as_ref()?)));
        self.context.note_idle(candidates, |partition, target| {
            let end = self.end(partition);

            // Whether a follower can serve the consumer changes without a mark.
            let is_nearby_follower = |broker: &BrokerId| {
                partition.with_leader(|leader| leader.has_follower(*broker)) == Some(true)
            };
            if end.0 != target.position.offset || self.nearby.iter().any(is_nearby_follower) {
                return None;
            }

            let remaining = RemainingLimits {
                bytes: 0,
                files: 0,
                is_first: false,
            };
            let result = self
                .read_partition(partition, target, end, remaining, Waiting::Never)
                .ok()?;

            if self.limits.follower.is_some() && result.has_new_high_watermark {
                return None;
            }

            Some(result.summary())
        });
    }

    /// The offset up to which the client may read.
    fn end(&self, partition: &Partition) -> Offset {
        match self.limits.follower {
            Some(_) => partition.reader().log_end_offset(),
            None if self.limits.read_committed => partition.last_stable_offset(),
            None => partition.high_watermark(),
        }
    }

    fn snapshot(&self, partition: &Partition) -> LogSnapshot {
        let end = self.end(partition);
        let log_start_offset = partition.reader().log_start_offset();
        let high_watermark = partition.high_watermark();
        LogSnapshot {
            end,
            log_start_offset,
            leader_epoch: partition.leader_epoch(),
            high_watermark,
        }
    }

    fn has_moved(&self) -> bool {
        let mut pairs = self.partitions.iter().zip(&self.snapshots);
        pairs.any(|(partition, snapshot)| {
            partition
                .as_ref()
                .is_some_and(|partition| *snapshot != Some(self.snapshot(partition)))
        })
    }

    /// Reads all partitions in order, without waiting for a disk. With `directory`, waits for its disk instead, and
    /// touches no other one: those partitions keep what was read, as far as it still fits.
    fn read(&mut self, directory: Option<&Arc<HostedDirectory>>) {
        self.read_where(directory, |_, partition, _| {
            directory.is_none_or(|it| Arc::ptr_eq(partition.directory(), it))
        });
    }

    /// Like [`Self::read`], for the partitions that are selected. `is_selected` also gets the index of the target.
    fn read_where(
        &mut self,
        directory: Option<&Arc<HostedDirectory>>,
        is_selected: impl Fn(&Self, &Partition, usize) -> bool,
    ) {
        let mut bytes_left = self.limits.max_bytes;
        let mut files_left = self.limits.files_max;
        self.readable_bytes = 0;
        self.is_urgent = false;

        for index in 0..self.results.len() {
            let remaining = RemainingLimits {
                bytes: bytes_left,
                files: files_left,
                is_first: self.readable_bytes == 0,
            };

            match &self.partitions[index] {
                Some(partition) if is_selected(self, partition, index) => {
                    let snapshot = self.snapshot(partition);
                    let target = &self.context.targets[index];
                    let waiting = if directory.is_some() {
                        Waiting::ForDisk
                    } else {
                        Waiting::Never
                    };

                    let _reading = directory.map(|directory| directory.reading());
                    let result =
                        self.read_partition(partition, target, snapshot.end, remaining, waiting);

                    let by_id = matches!(target.topic, FetchTopicKey::Id(_));
                    let failed = |error| {
                        ReadResult::failed(target.partition, error_code(&error, by_id), true)
                    };
                    self.results[index] = result.unwrap_or_else(failed);
                    self.snapshots[index] = Some(snapshot);
                }
                _ => {
                    // The partition keeps what was read before, as far as that still fits.
                    let result = &mut self.results[index];
                    if !remaining.is_first
                        && (result.size_bytes() > remaining.bytes || remaining.files == 0)
                    {
                        result.records = None;
                    }
                }
            }

            let result = &self.results[index];
            let size_bytes = result.size_bytes();
            self.readable_bytes += size_bytes;
            self.is_urgent |= result.is_urgent;
            bytes_left = bytes_left.saturating_sub(size_bytes);
            files_left = files_left.saturating_sub(usize::from(size_bytes > 0));
        }

        // KafkaJS discards a whole response for one error, so an outage of the bucket would hold up its local records.
        if self.readable_bytes > 0 {
            let outage = ErrorCode::ReplicaNotAvailable.code();
            for result in &mut self.results {
                if result.head.error_code == outage && !result.is_urgent {
                    result.head.error_code = ErrorCode::None.code();
                }
            }
        }

        // A follower should soon have the current high watermark, in case it becomes the leader.
        if let Some(follower) = self.limits.follower
            && self.readable_bytes < self.limits.min_bytes
            && self
                .results
                .iter()
                .any(|result| result.has_new_high_watermark)
        {
            let latest = Instant::now() + follower.high_watermark_delay;
            self.limits.deadline = self.limits.deadline.min(latest);
        }
    }

    /// Reads one partition up to `end`, within what remains of the request's limits.
    fn read_partition(
        &self,
        partition: &Partition,
        target: &FetchTarget,
        end: Offset,
        remaining: RemainingLimits,
        waiting: Waiting,
    ) -> Result<ReadResult, PartitionError> {
        let position = &target.position;
        let known_epoch = (position.current_leader_epoch >= 0)
            .then_some(LeaderEpoch(position.current_leader_epoch));
        let current = if self.limits.reads_followers {
            partition.check_readable(known_epoch)?
        } else {
            partition.check_leadership(known_epoch)?
        };

        if let Some(follower) = self.limits.follower
            && partition.with_leader(|leader| leader.has_follower(follower.id)) != Some(true)
        {
            // If the follower sent an epoch, it may know of an assignment that this broker has not seen yet.
            return Err(known_epoch.map_or(PartitionError::NotLeader, |requested| {
                PartitionError::UnknownLeaderEpoch { requested, current }
            }));
        }

        let reads_committed = self.limits.read_committed && self.limits.follower.is_none();

        let reader = partition.reader();
        let last_fetched =
            (position.last_fetched_epoch >= 0).then_some(LeaderEpoch(position.last_fetched_epoch));

        // Read before the start, by which a follower learns that the epoch of its last record may have been deleted.
        let known_epoch_end = last_fetched.and_then(|epoch| partition.end_offset_for_epoch(epoch));
        let log_start_offset = reader.log_start_offset();

        // Read before the records: concurrent appends belong to the next response.
        let high_watermark = partition.high_watermark();
        let mut result = ReadResult {
            head: FetchPartitionHead {
                high_watermark: high_watermark.0,
                last_stable_offset: partition.last_stable_offset().0,
                log_start_offset: log_start_offset.0,
                aborted_transactions: reads_committed.then(Vec::new),
                ..FetchPartitionHead::failed(target.partition, ErrorCode::None.code())
            },
            records: None,
            is_urgent: false,
            has_new_high_watermark: position.high_watermark < high_watermark.0,
            is_unread: false,
            is_downloading: false,
        };

        let offset = Offset(position.offset);
        if let Some(last_fetched) = last_fetched {
            // Such records are from another quorum, whose node has joined this one. The follower sets them aside.
            let has_foreign_epoch =
                self.limits.follower.is_some() && known_epoch.is_some() && last_fetched > current;
            let (epoch, epoch_end) = match known_epoch_end {
                Some(known) if offset >= log_start_offset => known,
                None if has_foreign_epoch && offset >= log_start_offset => (current, end),
                // It is unknown where the two logs diverge.
                _ => return Err(out_of_range(offset, log_start_offset, end)),
            };

            // `@platformatic/kafka` sends the epoch of its metadata, which a mirror has not entered in its log.
            let is_own_epoch = self.limits.follower.is_none() && last_fetched == current;
            if (epoch < last_fetched && !is_own_epoch) || epoch_end < offset {
                result.head.diverging_epoch = Some((epoch.0, epoch_end.0));
                result.is_urgent = true;
                return Ok(result);
            }
        }

        if !self.nearby.is_empty()
            && let Some(Some(replica)) =
                partition.with_leader(|leader| leader.nearest_replica(&self.nearby, offset))
        {
            result.head.preferred_read_replica = Some(replica.0);
            result.is_urgent = true;
            return Ok(result);
        }

        // Also if nothing is read: Kafka's follower gives up on a partition whose start lies beyond its own end, or
        // beyond the high watermark, unless it gets this error.
        if offset < log_start_offset {
            return Err(out_of_range(offset, log_start_offset, end));
        }

        if self.limits.follower.is_some() && reader.is_remote(offset) {
            return Ok(ReadResult::failed(
                target.partition,
                ErrorCode::OffsetMovedToTieredStorage,
                true,
            ));
        }

        if self.is_throttled(partition) {
            // The high watermark alone is no reason to respond: a follower that lags would ask again at once, without
            // end.
            result.has_new_high_watermark = false;
            return Ok(result);
        }

        // The client usually has all records already.
        if offset == end {
            return Ok(result);
        }

        let is_its_directory = |directory| Arc::ptr_eq(directory, partition.directory());
        if self.skipped_directories.iter().any(is_its_directory) {
            return Ok(result);
        }

        if remaining.files == 0 {
            // The records are left for the next request, which the client should send at once.
            result.is_urgent = true;
            return Ok(result);
        }

        let max_bytes = usize::try_from(position.max_bytes)
            .unwrap_or(0)
            .min(remaining.bytes);
        if max_bytes == 0 && !remaining.is_first && reader.is_remote(offset) {
            return Ok(result);
        }

        let mut read = || {
            if !reads_committed {
                return reader.read(offset, max_bytes, end, remaining.is_first, waiting);
            }

            let (slice, aborted) =
                reader.read_committed(offset, max_bytes, end, remaining.is_first, waiting)?;
            let aborted = aborted
                .iter()
                .map(|it| (it.producer_id.0, it.first_offset.0));
            result.head.aborted_transactions = Some(aborted.collect());

            Ok(slice)
        };

        let read = match waiting {
            Waiting::ForDisk => read(),
            Waiting::Never => partition
                .try_disk(read)
                .unwrap_or(Err(ReadError::NotInMemory)),
        };

        match read {
            Ok(slice) => {
                result.is_urgent |= slice.size_bytes > 0 && slice.more_follows;
                result.records = (slice.size_bytes > 0).then_some(Records::Found(slice));
            }
            Err(ReadError::NotInMemory) => result.is_unread = true,
            Err(ReadError::Remote(RemoteError::Downloading)) => result.is_downloading = true,
            // The request waits as usual, or its client would ask again without any delay.
            Err(ReadError::Remote(error)) => result.head.error_code = error.error_code().code(),
            Err(error) => return Err(partition.read_error(error)),
        }

        Ok(result)
    }

    /// Whether a follower has to wait for the partition's records, because they exceed the rate of throttled replicas.
    fn is_throttled(&self, partition: &Partition) -> bool {
        let (Some(throttle), Some(follower)) = (&self.throttle, &self.limits.follower) else {
            return false;
        };
        throttle.blocked_until().is_some()
            && throttle.covers(partition)
            && partition.with_leader(|leader| leader.isr().contains(&follower.id)) != Some(true)
    }

    /// Counts the records of throttled replicas, which are about to be sent.
    pub(crate) fn count_throttled(&self) {
        let Some(throttle) = &self.throttle else {
            return;
        };

        let throttled = self
            .partitions
            .iter()
            .zip(&self.results)
            .filter(|(partition, result)| {
                result.size_bytes() > 0
                    && partition
                        .as_ref()
                        .is_some_and(|partition| throttle.covers(partition))
            });

        throttle.record(throttled.map(|(_, result)| result.size_bytes()).sum());
    }

    /// Counts the records that are about to be sent, and the request, by topic.
    pub(crate) fn count_traffic(&self) {
        let bytes_out = match self.limits.follower {
            Some(_) => TopicCount::ReplicationBytesOut,
            None => TopicCount::BytesOut,
        };

        let found = self.partitions.iter().zip(&self.results);
        let mut found = found
            .filter_map(|(partition, result)| Some((partition.as_ref()?, result)))
            .peekable();

        while let Some((partition, result)) = found.next() {
            // The partitions of a topic usually follow each other.
            let traffic = partition.traffic();
            let mut requests = 1;
            let mut bytes = result.size_bytes();
            while let Some((_, result)) =
                found.next_if(|(next, _)| Arc::ptr_eq(next.traffic(), traffic))
            {
                requests += 1;
                bytes += result.size_bytes();
            }

            traffic.add(TopicCount::FetchRequests, requests);

            if bytes > 0 {
                traffic.add(bytes_out, bytes);
            }
        }
    }

    /// Counts a partition that could not be read for an unexpected reason.
    pub(crate) fn count_failure(&self, index: usize) {
        if let Some(partition) = &self.partitions[index] {
            partition.traffic().add(TopicCount::FailedFetchRequests, 1);
        }
    }

    /// Updates the position of the requesting follower, if any, which the leader derives from the requested offsets.
    pub(crate) fn note_follower(&self, replicas: &ReplicaManager) {
        let Some(Follower {
            id,
            epoch,
            is_eligible,
            ..
        }) = self.limits.follower
        else {
            return;
        };

        let targets = self.context.targets.iter().zip(&self.partitions);
        for ((target, partition), result) in targets.zip(&self.results) {
            if let Some(partition) = partition
                && !result.summary().is_irregular
            {
                let log_start_offset = target.position.log_start_offset;
                let followed_epoch = target.position.current_leader_epoch;
                let followed_epoch = (followed_epoch >= 0).then_some(LeaderEpoch(followed_epoch));
                let fetch = FollowerFetch {
                    broker_epoch: epoch,
                    log_start_offset: (log_start_offset >= 0).then_some(Offset(log_start_offset)),
                    is_eligible,
                    ..FollowerFetch::new(id, followed_epoch, Offset(target.position.offset))
                };
                replicas.on_follower_fetch(partition, &fetch);
            }
        }
    }
}

fn out_of_range(
    requested: Offset,
    log_start_offset: Offset,
    log_end_offset: Offset,
) -> PartitionError {
    PartitionError::Read(ReadError::OutOfRange {
        requested,
        log_start_offset,
        log_end_offset,
    })
}

fn error_code(error: &PartitionError, by_id: bool) -> ErrorCode {
    match error {
        PartitionError::NotHosted if by_id => ErrorCode::UnknownTopicId,
        error => error.error_code(),
    }
}

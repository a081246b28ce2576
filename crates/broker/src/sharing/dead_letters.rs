//! Dead-letter queues (KIP-1191): writes a record to a group's dead-letter topic for each offset that the group could
//! not process.
//!
//! The share partition stores which offsets are being archived, so a letter that waits here is only a range of offsets.
//! Records are in memory only during an attempt, and few attempts run at a time. A letter is written at least once,
//! unless its group no longer has a dead-letter queue. That is counted and logged.

mod batch;
mod destination;
pub(crate) mod problems;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use dohle_config::{ServerConfig, ShareGroupConfig};
use dohle_log::{ReadError, RemoteError};
use dohle_metadata::{Image, features};
use dohle_model::{Offset, PartitionIndex, TopicId, TopicName};
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::{CreateTopicsRequest, ProduceRequest, ProduceResponse};
use dohle_protocol::validation::validate;
use dohle_protocol::{ErrorCode, Message};
use dohle_replication::{
    AppendCompletion, Partition, PartitionError, ReplicaManager, RequiredAcks,
};
use dohle_seams::{Backoff, Fault, Offload, OffloadExt, WallClock};
use dohle_share_partitions::DeadLetterRange;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use self::batch::{LetterBatch, Originals};
use self::destination::{Destination, Target};
use crate::coordination::coordinator_logs::read_records;
use crate::outbound::peers::BrokerConnections;
use crate::records::large_batches::validation_rules;

/// How many attempts of all groups run at a time. Each holds one batch of letters and the records that it copies.
const ATTEMPTS_MAX: usize = 16;
/// How many attempts may be for one partition of a dead-letter topic, so that one that hangs delays no others.
const ATTEMPTS_PER_TARGET_MAX: usize = 2;
/// The size of a batch of several letters, and of one read of their records, unless the topic's limit is lower.
const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// How much is read for each record to copy. A read always returns at least one batch.
const READ_BYTES_PER_RECORD: usize = 1024;
/// How long a read or a commit may take. It is longer than a broker's session, so that a dead follower causes no
/// duplicates.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// The delay after the first error. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The longest delay. A write that reaches it logs a warning.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The number of groups with counts at which the counts of groups that no longer have a dead-letter topic are dropped.
const COUNTED_GROUPS_MAX: usize = 10_000;

/// The records of one share partition that wait for their dead letters.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetters {
    pub(crate) group_id: Arc<str>,
    /// The partition with the original records, which this broker leads.
    pub(crate) source: Arc<Partition>,
    /// The offsets, in ascending order, without overlaps.
    pub(crate) ranges: Vec<DeadLetterRange>,
}

impl DeadLetters {
    /// Removes the letters up to and including `offset`, and returns them.
    fn take_until(&mut self, offset: Offset) -> Vec<DeadLetterRange> {
        let complete = self
            .ranges
            .partition_point(|range| range.last_offset <= offset);
        let mut taken: Vec<_> = self.ranges.drain(..complete).collect();

        if let Some(split) = self.ranges.first_mut()
            && split.first_offset <= offset
        {
            taken.push(DeadLetterRange {
                last_offset: offset,
                ..*split
            });
            split.first_offset = offset.plus(1);
        }

        taken
    }
}

/// This broker no longer leads the source partition. Its next leader writes the letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeadershipEnded;

/// What this broker has done for one group since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeadLetterCounts {
    pub(crate) written: u64,
    pub(crate) given_up: u64,
    pub(crate) produce_requests: u64,
    pub(crate) failed_produce_requests: u64,
}

/// Why an attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum WriteError {
    /// A later attempt may succeed, if need be after an operator has corrected a setting.
    Transient(String),
    /// The group no longer has a dead-letter queue, so the letters are given up.
    Unwanted,
}

impl WriteError {
    /// The result for an error code of Produce or CreateTopics.
    fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        let error = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        match (error, message) {
            (ErrorCode::None, _) => Ok(()),
            (_, Some(message)) => Err(Self::Transient(format!("{error}: {message}"))),
            (_, None) => Err(Self::Transient(error.to_string())),
        }
    }
}

/// What a [`DeadLetterQueue`] works with.
#[derive(Debug)]
pub(crate) struct DeadLetterQueueOptions {
    /// The broker's settings including dynamic overrides.
    pub(crate) effective: Arc<ArcSwap<ServerConfig>>,
    pub(crate) replicas: Arc<ReplicaManager>,
    /// The connections to other leaders and to the controller, which also have the metadata.
    pub(crate) peers: Arc<BrokerConnections>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) offload: Arc<dyn Offload>,
}

type TargetPermits = BTreeMap<(TopicId, PartitionIndex), Weak<Semaphore>>;

/// Writes the dead letters of all share partitions that this broker leads. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetterQueue {
    options: Arc<DeadLetterQueueOptions>,
    attempts: Arc<Semaphore>,
    /// The permits to decompress originals. With limited memory, there is only one.
    copying: Arc<Semaphore>,
    /// See [`Originals::unpacked_bytes_max`].
    unpacked_bytes_max: Option<usize>,
    /// The permits of the partitions to which letters are being written.
    targets: Arc<Mutex<TargetPermits>>,
    counts: Arc<Mutex<BTreeMap<Arc<str>, DeadLetterCounts>>>,
}

impl DeadLetterQueue {
    pub(crate) fn new(options: DeadLetterQueueOptions) -> Self {
        let budget = options.effective.load().memory_budget();
        // A target that hangs must not take all attempts.
        let attempts = budget.map_or(ATTEMPTS_MAX, |budget| {
            budget
                .dead_letter_writes
                .clamp(2 * ATTEMPTS_PER_TARGET_MAX, ATTEMPTS_MAX)
        });

        Self {
            options: Arc::new(options),
            attempts: Arc::new(Semaphore::new(attempts)),
            copying: Arc::new(Semaphore::new(if budget.is_some() {
                1
            } else {
                ATTEMPTS_MAX
            })),
            unpacked_bytes_max: budget.map(|budget| budget.dead_letter_batch_bytes),
            targets: Arc::default(),
            counts: Arc::default(),
        }
    }

    /// Whether a group with these settings has a dead-letter queue now.
    pub(crate) fn applies_to(&self, group: &ShareGroupConfig) -> bool {
        group.dead_letter_topic.is_some() && features::has_dead_letter_queues(&self.image())
    }

    /// The counts of each group that has had dead letters on this broker.
    pub(crate) fn counts(&self) -> BTreeMap<Arc<str>, DeadLetterCounts> {
        self.counts.lock().clone()
    }

    /// Returns once each letter is committed or given up. Errors are retried without a limit, each time with the
    /// group's current settings. The future may be dropped at any time.
    pub(crate) async fn write(&self, mut letters: DeadLetters) -> Result<(), LeadershipEnded> {
        let leadership = letters.source.leading_since().ok_or(LeadershipEnded)?;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);

        while let Some(last_offset) = letters.ranges.last().map(|range| range.last_offset) {
            if letters.source.leading_since() != Some(leadership) {
                return Err(LeadershipEnded);
            }

            let (last_offset, omitted, result) = self
                .attempt(&letters)
                .await
                .unwrap_or_else(|error| (last_offset, 0, Err(error)));

            if let Err(WriteError::Transient(reason)) = &result {
                let has_warned = backoff.has_reached_max();
                let delay = backoff.next_delay();

                if backoff.has_reached_max() && !has_warned {
                    let group = &letters.group_id;
                    let source = letters.source.topic_partition();
                    tracing::warn!(%group, %source, reason, "cannot write dead letters yet");
                }

                sleep(delay).await;
                continue;
            }

            backoff.reset();
            let finished = letters.take_until(last_offset);
            let counts = finished
                .iter()
                .map(|range| range.last_offset.0.abs_diff(range.first_offset.0) + 1);
            let count = counts.sum::<u64>() - omitted;

            if result == Err(WriteError::Unwanted) {
                let group = &letters.group_id;
                let source = letters.source.topic_partition();
                let offsets: Vec<_> = finished
                    .iter()
                    .map(|range| range.first_offset.0..=range.last_offset.0)
                    .collect();
                tracing::warn!(%group, %source, ?offsets, "gave up writing dead letters, because their group no longer has a dead-letter queue");
                self.count(group, |counts| counts.given_up += count);
            } else {
                self.count(&letters.group_id, |counts| counts.written += count);
            }
        }

        Ok(())
    }

    fn image(&self) -> Arc<Image> {
        self.options.peers.routes.image.load_full()
    }

    fn count(&self, group_id: &Arc<str>, add: impl FnOnce(&mut DeadLetterCounts)) {
        let mut counts = self.counts.lock();
        if counts.len() >= COUNTED_GROUPS_MAX && !counts.contains_key(group_id) {
            let image = self.image();
            let server = self.options.effective.load();
            counts.retain(|id, _| {
                self.applies_to(&ShareGroupConfig::resolve(
                    &server,
                    &image.group_overrides(id),
                ))
            });
        }

        add(counts.entry(Arc::clone(group_id)).or_default());
    }

    /// Sends one batch with as many of the letters as fit. Returns the last offset that it covers, how many offsets
    /// needed no letter, and its result. An error of the whole attempt concerns all letters.
    async fn attempt(
        &self,
        letters: &DeadLetters,
    ) -> Result<(Offset, u64, Result<(), WriteError>), WriteError> {
        let found = destination::find(
            &self.image(),
            &self.options.effective.load(),
            &letters.group_id,
            letters.source.index(),
        );

        let target = match found? {
            Destination::Existing(target) => target,
            Destination::Missing(topic) => {
                self.create_topic(&topic).await?;
                return Err(WriteError::Transient(format!(
                    "this broker does not know the new topic {topic} yet"
                )));
            }
        };

        let permits = self.permits_of(&target);
        let _of_target = permits.acquire().await.expect("never closed");
        let _of_broker = self.attempts.acquire().await.expect("never closed");
        let batch = self.build(letters, &target).await?;

        let last_offset = batch.last_offset;
        let omitted = batch.omitted;
        let result = self.produce(letters, &target, batch).await;
        Ok((last_offset, omitted, result))
    }

    fn permits_of(&self, target: &Target) -> Arc<Semaphore> {
        let mut targets = self.targets.lock();
        let key = (target.topic_id, target.partition);
        if let Some(permits) = targets.get(&key).and_then(Weak::upgrade) {
            return permits;
        }

        let permits = Arc::new(Semaphore::new(ATTEMPTS_PER_TARGET_MAX));
        targets.retain(|_, permits| permits.strong_count() > 0);
        targets.insert(key, Arc::downgrade(&permits));
        permits
    }

    /// Builds the next batch of letters. Reads their records if they are copied, or if compaction may have removed
    /// them.
    async fn build(
        &self,
        letters: &DeadLetters,
        target: &Target,
    ) -> Result<LetterBatch, WriteError> {
        let size_bytes_max = target.batch_bytes_max;
        let now_ms = self.options.clock.now_ms();
        let build = move |letters: &DeadLetters, originals| {
            let DeadLetters {
                group_id,
                source,
                ranges,
            } = letters;

            batch::build(
                source.topic_partition(),
                group_id,
                ranges,
                originals,
                size_bytes_max,
                now_ms,
            )
        };

        let are_copied = target.copies_records;
        if !are_copied && !letters.source.config().cleanup_policy.compact {
            return Ok(build(letters, None));
        }

        let pool = Arc::clone(&letters.source.directory().pools().reads);
        let letters = letters.clone();
        let read = move || read_originals(&letters).map(|originals| (letters, originals));
        let read = timeout(STEP_TIMEOUT, pool.run(read)).await;
        let (letters, originals) =
            read.map_err(|_| WriteError::Transient("the disk does not answer".to_owned()))??;
        let originals = Originals {
            unpacked_bytes_max: self.unpacked_bytes_max,
            are_copied,
            ..originals
        };

        // The permit is taken after the read, so that a slow disk does not delay the letters from others.
        let permit = Arc::clone(&self.copying)
            .acquire_owned()
            .await
            .expect("never closed");
        let copy = move || {
            let _permit = permit;
            build(&letters, Some(originals))
        };
        Ok(self.options.offload.run(copy).await)
    }

    async fn create_topic(&self, topic: &TopicName) -> Result<(), WriteError> {
        let topics = vec![destination::creatable(topic)];
        let request = CreateTopicsRequest {
            topics,
            timeout_ms: timeout_ms(),
            ..CreateTopicsRequest::default()
        };

        let response = self.options.peers.controller.ask(request).await;
        let response = response.map_err(|error| WriteError::Transient(error.to_string()))?;

        for result in response.topics {
            WriteError::check(result.error_code, result.error_message.as_deref())?;
            tracing::info!(%topic, "created a dead-letter topic");
        }

        Ok(())
    }

    /// Appends a batch as a producer with `acks=all` would.
    async fn produce(
        &self,
        letters: &DeadLetters,
        target: &Target,
        batch: LetterBatch,
    ) -> Result<(), WriteError> {
        let LetterBatch {
            bytes,
            last_offset,
            uncopied,
            ..
        } = batch;

        if bytes.is_empty() {
            return Ok(());
        }

        let result = if target.leader == self.options.peers.node_id {
            self.append_here(target, bytes).await
        } else {
            self.send_to_leader(target, bytes).await
        };

        self.count(&letters.group_id, |counts| {
            counts.produce_requests += 1;
            counts.failed_produce_requests += u64::from(result.is_err());
        });

        if result.is_ok() && uncopied > 0 {
            let group = &letters.group_id;
            let source = letters.source.topic_partition();
            tracing::warn!(
                %group, %source, %last_offset, uncopied,
                "dead letters have only headers, because their records are deleted, unreadable or too large"
            );
        }

        result
    }

    async fn append_here(&self, target: &Target, batch: Bytes) -> Result<(), WriteError> {
        let topic = self.options.replicas.topic_by_id(target.topic_id);
        let Some(partition) = topic.and_then(|topic| topic.partition(target.partition).cloned())
        else {
            return WriteError::check(ErrorCode::UnknownTopicOrPartition.code(), None);
        };

        let rules = validation_rules(
            partition.topic_partition(),
            &partition.config(),
            ProduceRequest::MAX_VERSION,
        );
        let now_ms = self.options.clock.now_ms();

        // The topic's codec may require that the batch is compressed.
        let offload = &self.options.offload;
        let batch = match offload.run(move || validate(batch, &rules, now_ms)).await {
            Ok(batch) => batch,
            Err(error) => return WriteError::check(error.code.code(), Some(&error.message)),
        };

        let completion = AppendCompletion::new(1);
        partition.enqueue_append(batch, RequiredAcks::All, &completion, 0, None);
        partition.drain_appends_without_blocking();

        if timeout(STEP_TIMEOUT, completion.wait()).await.is_err() {
            completion.expire();
        }

        match completion.take_results().remove(0) {
            Ok(_) => Ok(()),
            Err(error) => WriteError::check(error.error_code().code(), Some(&error.to_string())),
        }
    }

    async fn send_to_leader(&self, target: &Target, batch: Bytes) -> Result<(), WriteError> {
        let partition_data = vec![PartitionProduceData {
            index: target.partition.0,
            records: Some(batch),
        }];
        let topic = TopicProduceData {
            name: target.topic.to_string(),
            topic_id: target.topic_id.0,
            partition_data,
        };
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: timeout_ms(),
            topic_data: vec![topic],
        };

        let response = self
            .options
            .peers
            .produce(target.leader, &request, Instant::now() + STEP_TIMEOUT)
            .await;
        let ProduceResponse { responses, .. } =
            response.map_err(|error| WriteError::Transient(error.to_string()))?;

        let first_topic = responses.first();
        match first_topic.and_then(|topic| topic.partition_responses.first()) {
            Some(result) if result.error_code == ErrorCode::TopicAuthorizationFailed.code() => {
                let Target { leader, topic, .. } = target;
                Err(WriteError::Transient(format!(
                    "{}: broker {leader} does not allow this broker's principal to Write to the topic {topic}",
                    ErrorCode::TopicAuthorizationFailed
                )))
            }
            Some(result) => WriteError::check(result.error_code, result.error_message.as_deref()),
            None => Err(WriteError::Transient(format!(
                "the response of broker {} is empty",
                target.leader
            ))),
        }
    }
}

fn timeout_ms() -> i32 {
    i32::try_from(STEP_TIMEOUT.as_millis()).unwrap_or(i32::MAX)
}

/// Reads batches from the one with the first letter's record on. There are none if the records cannot be read. Blocks.
fn read_originals(
    DeadLetters { source, ranges, .. }: &DeadLetters,
) -> Result<Originals, WriteError> {
    let log_start_offset = source.reader().log_start_offset();
    let first = ranges.first().map_or(log_start_offset, |range| {
        range.first_offset.max(log_start_offset)
    });
    let count = ranges
        .last()
        .and_then(|range| usize::try_from(range.last_offset.0 - first.0 + 1).ok())
        .unwrap_or(0);
    let max_bytes = count
        .saturating_mul(READ_BYTES_PER_RECORD)
        .min(BATCH_BYTES_MAX);

    let batches = match read_records(source, first, max_bytes) {
        Ok(batches) => batches,
        Err(PartitionError::Read(ReadError::Storage { source: cause, .. }))
            if Fault::of(&cause) == Fault::Shortage =>
        {
            return Err(WriteError::Transient(cause.to_string()));
        }
        Err(PartitionError::Read(ReadError::Remote(
            error @ (RemoteError::Downloading | RemoteError::Unavailable(_)),
        ))) => {
            return Err(WriteError::Transient(error.to_string()));
        }
        Err(PartitionError::Read(error @ ReadError::Moving)) => {
            return Err(WriteError::Transient(error.to_string()));
        }
        // Retention has just moved the start of the log, and later records may still be there.
        Err(error) if source.reader().log_start_offset() > first => {
            return Err(WriteError::Transient(error.to_string()));
        }
        // If its disk has failed, the next leader has the records.
        Err(error) if source.check_leadership(None).is_err() => {
            return Err(WriteError::Transient(error.to_string()));
        }
        Err(_) => Bytes::new(),
    };

    Ok(Originals {
        batches,
        log_start_offset,
        ..Originals::default()
    })
}

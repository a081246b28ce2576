//! Reads the partitions of both sides in step.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};
use tokio::try_join;

use super::ObservationKind::{Difference, Note, Omission};
use super::keys::{LoneRecord, find_lone_record, stable_end};
use super::ranges::Ranges;
use super::{POLL, Verification, VerificationStep, batches};
use crate::admin::mirrors::MirrorDescription;
use crate::admin::{ConfigResourceType, DescribeConfigsOptions, Results, only};
use crate::cluster::IDLE_CONNECTIONS_MAX;
use crate::errors::ClientError;
use crate::fetcher::{FetchPosition, FetchedBatch, FetchedPartition, IsolationLevel, TopicReader};

/// How long a partition may be unreadable, as during an election.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// The limit on one fetch of a topic from one side.
pub(super) const FETCH_BYTES_MAX: usize = 8 << 20;
/// The number of partitions that share a fetch. Each gets room for a batch of the usual largest size.
const PARTITIONS_MAX: usize = 8;
/// The number of partitions whose keys are in memory at a time.
const KEY_TABLES_MAX: usize = 4;

/// All batches from a position up to the offset `end`.
pub(super) struct Stretch {
    pub(super) batches: Vec<FetchedBatch>,
    pub(super) end: i64,
}

/// The comparison of one partition.
struct Cursor<'a> {
    topic: &'a str,
    partition: i32,
    is_compacted: bool,
    range: Range<i64>,
    next: i64,
    /// The last offset that only compaction can explain.
    last_compacted: Option<i64>,
}

impl Cursor<'_> {
    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    fn abandon(&mut self) {
        self.next = self.range.end;
        self.last_compacted = None;
    }
}

impl Verification<'_> {
    pub(super) async fn compare_logs(
        &self,
        mirror: &MirrorDescription,
        ranges: &Ranges,
    ) -> Result<(), ClientError> {
        self.advance(|it| it.step = VerificationStep::Batches);

        let resources: Vec<_> = ranges
            .keys()
            .map(|topic| ConfigResourceType::Topic.named(topic))
            .collect();
        let options = DescribeConfigsOptions {
            names: Some(vec!["cleanup.policy".to_owned()]),
            include_synonyms: false,
        };
        let policies = self
            .destination
            .describe_configs(&resources, &options)
            .await;

        let topics = policies.iter().map(|(resource, policy)| async {
            let comparing = async {
                let is_compacted = policy
                    .clone()?
                    .iter()
                    .flat_map(|it| &it.value)
                    .any(|it| it.contains("compact"));

                self.compare_topic(&resource.name, &ranges[&resource.name], is_compacted)
                    .await
            };

            self.unless_silent(&resource.name, comparing.await)
        });

        let compacted: Vec<Cursor<'_>> = stream::iter(topics)
            .buffer_unordered(IDLE_CONNECTIONS_MAX)
            .try_concat()
            .await?;

        let partitions = compacted.iter().enumerate().map(|(begun, cursor)| {
            self.advance(|it| it.step = VerificationStep::Keys(compacted.len() - begun));

            let follows_source = mirror.topics[cursor.topic].follows_source();
            async move {
                self.unless_silent(
                    &cursor.name(),
                    self.compare_keys(cursor, follows_source).await,
                )
            }
        });

        stream::iter(partitions)
            .buffer_unordered(KEY_TABLES_MAX)
            .try_collect()
            .await
    }

    /// Turns an error into an observation, unless a whole cluster is silent. Each further topic would wait as long.
    fn unless_silent<T: Default>(
        &self,
        subject: &str,
        result: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        match result {
            Err(error) if !matches!(error, ClientError::TimedOut(_)) => {
                self.observe_error(subject, &error);
                Ok(T::default())
            }
            other => other,
        }
    }

    async fn open(&self, topic: &str) -> Result<[TopicReader; 2], ClientError> {
        let [source, mirror] = [self.source, self.destination]
            .map(|it| TopicReader::open(it.cluster(), topic, PATIENCE));
        try_join!(source, mirror).map(Into::into)
    }

    /// Returns the partitions whose keys have to be compared.
    async fn compare_topic<'t>(
        &self,
        topic: &'t str,
        ranges: &BTreeMap<i32, Range<i64>>,
        is_compacted: bool,
    ) -> Result<Vec<Cursor<'t>>, ClientError> {
        let cursors = ranges.clone().into_iter().map(|(partition, range)| Cursor {
            topic,
            partition,
            is_compacted,
            next: range.start,
            range,
            last_compacted: None,
        });

        let mut cursors: Vec<_> = cursors.collect();
        let mut readers = self.open(topic).await?;
        let mut advanced_at = Instant::now();
        loop {
            let open: Vec<_> = cursors
                .iter_mut()
                .filter(|it| it.next < it.range.end)
                .take(PARTITIONS_MAX)
                .collect();

            if open.is_empty() {
                return Ok(cursors
                    .into_iter()
                    .filter(|it| it.last_compacted.is_some())
                    .collect());
            }

            if self
                .compare_next(&mut readers, open, advanced_at.elapsed() > PATIENCE)
                .await?
            {
                advanced_at = Instant::now();
            } else {
                sleep(POLL).await;
            }
        }
    }

    /// Fetches once from each side, and returns whether a cursor has advanced. What only one side has returned is
    /// fetched again, so that nothing piles up.
    async fn compare_next(
        &self,
        readers: &mut [TopicReader; 2],
        cursors: Vec<&mut Cursor<'_>>,
        is_last_attempt: bool,
    ) -> Result<bool, ClientError> {
        let positions = cursors.iter().map(|it| FetchPosition {
            partition: it.partition,
            offset: it.next,
            size_bytes_max: FETCH_BYTES_MAX / cursors.len(),
            isolation_level: IsolationLevel::ReadUncommitted,
        });

        let positions: Vec<_> = positions.collect();
        let [originals, copies] = readers.each_mut().map(|reader| read(reader, &positions));
        let (originals, copies) = try_join!(originals, copies)?;
        let mut has_advanced = false;
        for cursor in cursors {
            let before = cursor.next;

            let result = match (&originals[&cursor.partition], &copies[&cursor.partition]) {
                (Ok(original), Ok(copy)) => self.compare_stretches(cursor, original, copy),
                (Err(error), _) | (_, Err(error))
                    if error.code() == Some(ErrorCode::OffsetOutOfRange) =>
                {
                    self.skip_deleted(cursor, readers, error).await
                }
                (Ok(_), Err(error)) if error.code() == Some(ErrorCode::CorruptMessage) => {
                    let text = format!(
                        "The mirror's batch at offset {} is damaged. Later ones were not compared.",
                        cursor.next
                    );
                    self.observe(Difference, &cursor.name(), text);
                    cursor.abandon();
                    Ok(())
                }
                (Err(error), _) | (_, Err(error)) => Err(error.clone()),
            };

            if let Some(error) = result
                .err()
                .filter(|error| is_last_attempt || !error.is_transient())
            {
                self.observe_error(&cursor.name(), &error);
                cursor.abandon();
            }

            has_advanced |= cursor.next > before;
        }

        Ok(has_advanced)
    }

    fn compare_stretches(
        &self,
        cursor: &mut Cursor<'_>,
        original: &Stretch,
        copy: &Stretch,
    ) -> Result<(), ClientError> {
        let mut range = cursor.next..original.end.min(copy.end).min(cursor.range.end);

        if let Some(skipped) = batches::first_skipped([&original.batches, &copy.batches]) {
            if skipped.contains(&cursor.next) {
                let text = format!(
                    "A recovery has skipped the offsets {} to {}.",
                    skipped.start,
                    skipped.end - 1
                );
                self.observe(Note, &cursor.name(), text);
                cursor.next = skipped.end.min(cursor.range.end);
                return Ok(());
            }

            range.end = range.end.min(skipped.start);
        }

        if range.is_empty() {
            return Err(stalled());
        }

        match batches::compare(
            [&original.batches, &copy.batches],
            &range,
            cursor.is_compacted,
        ) {
            Ok(agreement) => {
                cursor.next = range.end;
                cursor.last_compacted = agreement.last_compacted.or(cursor.last_compacted);
                self.advance(|it| {
                    it.compared_offsets =
                        it.compared_offsets.saturating_add(range.end - range.start);
                    it.equal_bytes += agreement.equal_bytes;
                    it.compacted_batches += agreement.compacted_batches;
                });
            }
            Err(mismatch) => {
                self.observe(
                    Difference,
                    &cursor.name(),
                    format!("{mismatch} Later ones were not compared."),
                );
                cursor.abandon();
            }
        }

        Ok(())
    }

    /// Continues after what retention has deleted meanwhile. Fails with `error` if that was not its cause.
    async fn skip_deleted(
        &self,
        cursor: &mut Cursor<'_>,
        readers: &[TopicReader; 2],
        error: &ClientError,
    ) -> Result<(), ClientError> {
        let start = common_start(readers, cursor.partition)
            .await?
            .min(cursor.range.end);
        if start <= cursor.next {
            return Err(error.clone());
        }

        let text = format!(
            "The offsets {} to {} were deleted during the comparison.",
            cursor.next,
            start - 1
        );
        self.observe(Note, &cursor.name(), text);
        cursor.next = start;
        cursor.last_compacted = None;

        Ok(())
    }

    async fn compare_keys(
        &self,
        cursor: &Cursor<'_>,
        follows_source: bool,
    ) -> Result<(), ClientError> {
        let mut readers = self.open(cursor.topic).await?;
        let partition = cursor.partition;
        let (start, source_end, mirror_end) = try_join!(
            common_start(&readers, partition),
            stable_end(&readers[0], partition),
            stable_end(&readers[1], partition)
        )?;
        let end = cursor.range.end.min(source_end).min(mirror_end);
        if cursor.last_compacted >= Some(end) {
            let text = format!("The keys from offset {end} on are hidden by an open transaction.");
            self.observe(Omission, &cursor.name(), text);
        }

        if let Some(LoneRecord { side, offset }) =
            find_lone_record(&mut readers, partition, start..end).await?
        {
            let text = format!(
                "The record at offset {offset} is the current one of its key only in {side}."
            );

            if follows_source {
                self.observe(Difference, &cursor.name(), text);
            } else {
                self.observe(
                    Omission,
                    &cursor.name(),
                    text + " It may have been aborted or deleted since the stop.",
                );
            }
        }

        Ok(())
    }
}

async fn common_start(
    [source, mirror]: &[TopicReader; 2],
    partition: i32,
) -> Result<i64, ClientError> {
    Ok(only(source.start_offsets(&[partition]).await)?
        .max(only(mirror.start_offsets(&[partition]).await)?))
}

/// Fetches once. Each position has a result.
pub(super) async fn read(
    reader: &mut TopicReader,
    positions: &[FetchPosition],
) -> Result<Results<i32, Stretch>, ClientError> {
    let fetched = reader.fetch(positions, POLL).await?;
    let downloading = reader.downloading(positions, &fetched).await;
    let stretch = |partition,
                   FetchedPartition {
                       batches,
                       end_offset,
                       is_limited,
                   }| {
        let end = match batches.last() {
            Some(last) => last.header.last_offset().saturating_add(1),
            None if is_limited || downloading.contains(&partition) => 0,
            // Compaction has left nothing.
            None => end_offset,
        };

        Stretch { batches, end }
    };

    Ok(fetched
        .into_iter()
        .map(|(partition, result)| (partition, result.map(|it| stretch(partition, it))))
        .collect())
}

/// The transient error of a fetch that brings nothing.
pub(super) fn stalled() -> ClientError {
    ClientError::refused(
        ErrorCode::OffsetNotAvailable.code(),
        Some("A leader returns no records."),
    )
}

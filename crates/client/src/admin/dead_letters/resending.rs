//! Sends the records of dead letters back to their partitions, each once.
//!
//! A transaction would not do, because most share groups also receive the records of aborted ones. Instead, each batch
//! has a producer id of its own, which the [journal](super::journal) knows before the batch leaves. A command that
//! finds an announcement without an end looks for that id in the partition, and otherwise sends the batch with the same
//! id. If the first one was still on its way, the leader recognizes the duplicate.
//!
//! Workers acquire whole batches, so only records that came in one batch return in one.

use std::collections::BTreeSet;

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::InitProducerIdRequest;
use dohle_protocol::record_batch::{BatchBuilder, Record};
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;

use super::journal::{Announcement, Entry, LetterId, id_of};
use super::letter::{checksum, is_same_record};
use super::topic_log::TopicLog;
use super::{DeadLetter, DeadLetters, LetterContent, LetterState, RecordName};
use crate::admin::{Execution, counted, only};
use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::fetcher::TopicReader;
use crate::leaders::unanswered;
use crate::producer::{ProduceError, produce_batch};

/// The most records in one batch. The limit is low because these records have failed before.
const BATCH_RECORDS_MAX: usize = 100;
/// The size from which on a batch takes no further record.
const BATCH_BYTES: usize = 256 << 10;
const OVERRIDE: &str = "With --include-uncertain, dohle dead-letters sends it anyway.";

/// A letter whose record cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedLetter {
    /// The record.
    pub record: RecordName,
    /// Why the record cannot be sent, as a sentence.
    pub reason: String,
}

/// What [`DeadLetters::resend`] has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resent {
    /// The number of records that were sent.
    pub sent: usize,
    /// How many of the sent records were copies, and so lacked their headers.
    pub without_headers: usize,
    /// The number of records that an earlier command had sent.
    pub sent_before: usize,
    /// The letters that still wait.
    pub skipped: Vec<SkippedLetter>,
}

impl Resent {
    /// The sentences that report the outcome, without the names of the skipped letters.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut text = format!("Sent {} again.", counted(self.sent, "record"));

        if self.without_headers > 0 {
            text += &format!(
                " For {}, only the copy without headers was left.",
                self.without_headers
            );
        }

        if self.sent_before > 0 {
            text += &format!(
                " An earlier command had sent {}.",
                counted(self.sent_before, "record")
            );
        }

        if !self.skipped.is_empty() {
            text += &format!(" Skipped {}.", counted(self.skipped.len(), "letter"));
        }

        text
    }
}

/// A record on its way back.
struct Outgoing {
    letter: DeadLetter,
    record: Record,
    is_copy: bool,
    /// The base offset and the codec of the batch in which it came. `None` for the copy in its letter.
    original: Option<(i64, Compression)>,
}

/// One call of [`DeadLetters::resend`].
struct Progress<'a> {
    resent: &'a mut Resent,
    /// The places of the letters that `resent` counts.
    counted: BTreeSet<(i32, i64)>,
    /// The limit of the next batch, which shrinks while the topic refuses batches.
    records_max: usize,
    includes_uncertain: bool,
}

impl Progress<'_> {
    fn is_counted(&self, letter: &DeadLetter) -> bool {
        self.counted.contains(&letter.place)
    }

    fn skip(&mut self, letter: &DeadLetter, reason: &str) {
        if self.counted.insert(letter.place) {
            self.resent.skipped.push(SkippedLetter {
                record: letter.record.clone(),
                reason: reason.to_owned(),
            });
        }
    }
}

impl DeadLetters {
    /// Sends the records of `letters` to the partitions that they came from, unless they were sent before. They keep
    /// their keys, values and headers, and get the current time. It also completes the batches that an interrupted call
    /// has announced for any of them. May be cancelled at any time, and may run on several machines at once.
    /// Without `includes_uncertain`, it skips [`LetterState::Unknown`] and [`LetterContent::Uncertain`].
    /// `on_progress` gets the number of letters that are done.
    ///
    /// # Errors
    /// If a topic cannot be read or written. `resent` then has what was done so far.
    pub async fn resend(
        &mut self,
        letters: &[DeadLetter],
        includes_uncertain: bool,
        resent: &mut Resent,
        mut on_progress: impl FnMut(usize),
    ) -> Result<(), ClientError> {
        let progress = &mut Progress {
            resent,
            counted: BTreeSet::new(),
            records_max: BATCH_RECORDS_MAX,
            includes_uncertain,
        };

        for (at, letter) in letters.iter().enumerate() {
            on_progress(at);

            while !progress.is_counted(letter) {
                if self.state(letter) == LetterState::Sent {
                    progress.counted.insert(letter.place);
                    progress.resent.sent_before += 1;
                } else if self.source_of(&letter.record).await?.is_none() {
                    progress.skip(letter, "Its topic or its partition no longer exists.");
                } else if let Some(announcement) = self.journal.announcement_of(letter).cloned() {
                    self.resume(&announcement, &letter.record, progress).await?;
                } else {
                    self.begin(&letters[at..], progress).await?;
                }
            }
        }

        Ok(())
    }

    /// Announces and sends a batch with the first of `letters`, and with further ones of its partition.
    async fn begin(
        &mut self,
        letters: &[DeadLetter],
        progress: &mut Progress<'_>,
    ) -> Result<(), ClientError> {
        let RecordName {
            topic, partition, ..
        } = letters[0].record.clone();
        let mut batch = Vec::<Outgoing>::new();
        let mut size_bytes = 0;
        for letter in letters {
            let is_full = batch.len() >= progress.records_max || size_bytes >= BATCH_BYTES;
            if is_full || letter.record.topic != topic || letter.record.partition != partition {
                break;
            }

            if self.journal.producer_of(letter).is_none()
                && !progress.is_counted(letter)
                && let Some(outgoing) = self.load(letter, progress).await?
            {
                if batch.first().is_some_and(|first| {
                    first.original.is_none() || first.original != outgoing.original
                }) {
                    break;
                }

                let Record {
                    key,
                    value,
                    headers,
                    ..
                } = &outgoing.record;

                let parts = [key, value]
                    .into_iter()
                    .chain(headers.iter().map(|(_, value)| value));
                size_bytes += parts.flatten().map(Bytes::len).sum::<usize>();
                batch.push(outgoing);
            }
        }

        let Some(first) = batch.first() else {
            return Ok(());
        };

        let source = self
            .source_of(&first.letter.record)
            .await?
            .ok_or_else(unanswered)?;
        let end_offset = source.offsets(partition).await?.end;

        let request = InitProducerIdRequest {
            transactional_id: None,
            ..Default::default()
        };
        let cluster = self.admin.cluster.operation("initProducerId");
        let producer = cluster
            .ask(Route::Any, &request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await?;

        let letters = batch
            .iter()
            .map(|outgoing| id_of(&outgoing.letter))
            .collect();
        let announcement = Announcement {
            producer_id: producer.producer_id,
            topic,
            partition,
            end_offset,
            letters,
        };

        self.add_to_journal(Entry::Sending(announcement.clone()))
            .await?;

        // Otherwise another command has announced one of the letters first.
        if self.journal.announcement_of(&first.letter) == Some(&announcement) {
            self.send(&announcement, &batch, progress).await?;
        }

        Ok(())
    }

    /// Completes the batch of another call. `record` is one of its records.
    async fn resume(
        &mut self,
        announcement: &Announcement,
        record: &RecordName,
        progress: &mut Progress<'_>,
    ) -> Result<(), ClientError> {
        if let Some(unsent) = self.missing_from_partition(announcement, record).await? {
            return self
                .add_to_journal(Entry::Ended(announcement.producer_id, unsent))
                .await;
        }

        let mut batch = Vec::new();
        for &(offset, checksum) in &announcement.letters {
            let name = RecordName {
                offset,
                ..record.clone()
            };
            let from = &self.letters[self.letters.partition_point(|letter| letter.record < name)..];
            let found = from
                .iter()
                .take_while(|it| it.record == name)
                .find(|it| is_same_record(it.checksum, checksum));
            if let Some(letter) = found.cloned() {
                // The announced checksum identifies the record even if the letter does not.
                let letter = DeadLetter {
                    checksum: checksum.or(letter.checksum),
                    ..letter
                };
                let loaded = self.load(&letter, progress).await?;
                batch.extend(loaded.map(|it| Outgoing {
                    letter: DeadLetter {
                        checksum,
                        ..it.letter
                    },
                    ..it
                }));
            }
        }

        self.send(announcement, &batch, progress).await
    }

    /// Looks for the batch of an announcement, and returns the letters that it lacks. `None` if it has not arrived.
    /// `record` is one of its records.
    async fn missing_from_partition(
        &mut self,
        announcement: &Announcement,
        record: &RecordName,
    ) -> Result<Option<Vec<LetterId>>, ClientError> {
        let Announcement {
            producer_id,
            partition,
            end_offset,
            ..
        } = *announcement;

        let source = self.source_of(record).await?.ok_or_else(unanswered)?;
        // The leader alone would not do: it forgets a producer after `producer.id.expiration.ms`.
        let mut rest = end_offset..source.offsets(partition).await?.end;
        while let Some((_, batch)) = source.next_batch(partition, &mut rest).await? {
            if batch.header.producer_id != producer_id {
                continue;
            }

            // Compaction removes records from a batch, but leaves its offsets.
            let sent = batch.header.last_offset() - batch.header.base_offset + 1;
            if usize::try_from(sent) == Ok(announcement.letters.len()) {
                return Ok(Some(Vec::new()));
            }

            let checksums = source
                .unpack(partition, &batch)?
                .iter()
                .map(checksum)
                .collect::<Vec<_>>();
            return Ok(Some(left_out(&announcement.letters, &checksums)));
        }

        Ok(None)
    }

    async fn load(
        &mut self,
        letter: &DeadLetter,
        progress: &mut Progress<'_>,
    ) -> Result<Option<Outgoing>, ClientError> {
        if self.state(letter) == LetterState::Unknown && !progress.includes_uncertain {
            let topic = self.journal_topic();
            progress.skip(
                letter,
                &format!("It may have been sent: the topic {topic} has lost records. {OVERRIDE}"),
            );
            return Ok(None);
        }

        let (record, is_copy) = match self.content(letter).await? {
            LetterContent::Original(record) => (record, false),
            LetterContent::Uncertain(record) if progress.includes_uncertain => (record, false),
            LetterContent::Uncertain(_) => {
                progress.skip(
                    letter,
                    &format!(
                        "The record is dated after its letter, and may be another. {OVERRIDE}"
                    ),
                );

                return Ok(None);
            }
            LetterContent::Copy(record) => (record, true),
            LetterContent::Gone => {
                progress.skip(letter, "The record is gone, and its letter has no copy.");
                return Ok(None);
            }
        };

        if !progress.includes_uncertain && self.is_uncommitted(&letter.record).await? {
            let reason = format!("Its transaction was aborted, or may be open. {OVERRIDE}");
            progress.skip(letter, &reason);
            return Ok(None);
        }

        let original = match self.source_of(&letter.record).await? {
            Some(source) if !is_copy => {
                source
                    .header_at(letter.record.partition, letter.record.offset)
                    .await?
            }
            _ => None,
        };

        let original = original.map(|header| {
            (
                header.base_offset,
                header.compression().unwrap_or(Compression::None),
            )
        });

        let letter = DeadLetter {
            checksum: checksum(&record),
            ..letter.clone()
        };

        Ok(Some(Outgoing {
            letter,
            record: detached(record),
            is_copy,
            original,
        }))
    }

    /// Sends an announced batch, and notes its end.
    async fn send(
        &mut self,
        announcement: &Announcement,
        batch: &[Outgoing],
        progress: &mut Progress<'_>,
    ) -> Result<(), ClientError> {
        let Announcement {
            producer_id,
            ref topic,
            partition,
            ..
        } = *announcement;

        let append = |compression| {
            append(
                &self.admin.cluster,
                topic,
                partition,
                encode(producer_id, batch, compression),
            )
        };

        let codec = batch
            .first()
            .and_then(|first| first.original)
            .map_or(Compression::None, |(_, codec)| codec);
        let mut result = if batch.is_empty() {
            Ok(())
        } else {
            append(codec).await
        };

        // Its producer may have compressed it better, and a copy does not show how.
        for stronger in [Compression::Gzip, Compression::Zstd]
            .into_iter()
            .filter(|stronger| *stronger != codec)
        {
            if batch.len() == 1
                && result
                    .as_ref()
                    .is_err_and(|it| it.code() == Some(ErrorCode::MessageTooLarge))
            {
                result = append(stronger).await;
            }
        }

        let sent = match result {
            Ok(()) => batch,
            // The leader has a batch of this producer that has other records than are left now.
            Err(error) if error.code() == Some(ErrorCode::OutOfOrderSequenceNumber) => {
                let cluster = self.admin.cluster.operation("fetch");
                loop {
                    if let Some(unsent) = self
                        .missing_from_partition(announcement, &batch[0].letter.record)
                        .await?
                    {
                        return self.add_to_journal(Entry::Ended(producer_id, unsent)).await;
                    }

                    // That batch is found only once it is committed.
                    cluster.wait_after(&error).await?;
                }
            }
            Err(error) if is_due_to_records(&error) => {
                if let [outgoing] = batch {
                    progress.skip(&outgoing.letter, &error.message());
                }
                &[]
            }
            Err(error) => return Err(error),
        };

        let records_max = if sent.len() < batch.len() {
            batch.len() / 2
        } else {
            2 * progress.records_max
        };
        progress.records_max = records_max.clamp(1, BATCH_RECORDS_MAX);

        for outgoing in sent {
            progress.counted.insert(outgoing.letter.place);
            progress.resent.sent += 1;
            progress.resent.without_headers += usize::from(outgoing.is_copy);
        }

        let is_unsent = |id: &LetterId| sent.iter().all(|outgoing| id_of(&outgoing.letter) != *id);
        let unsent = announcement
            .letters
            .iter()
            .copied()
            .filter(is_unsent)
            .collect();

        self.add_to_journal(Entry::Ended(producer_id, unsent)).await
    }

    /// Appends an entry, and reads the journal at least up to it. Creates its topic if necessary.
    async fn add_to_journal(&mut self, entry: Entry) -> Result<(), ClientError> {
        let cluster = self.admin.cluster.operation("createTopics");
        let topic = self.journal_topic();

        if self.journal_log.is_none() {
            let new = self.new_journal_topic().await?;
            match only(self.admin.create_topics(&[new], Execution::Apply).await) {
                Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
                    return Err(error);
                }
                _ => {}
            }
        }

        let mut batch = BatchBuilder::default();
        batch.record(
            LiveClock.now_ms(),
            Some(self.group.as_bytes()),
            Some(entry.to_string().as_bytes()),
            &[],
        );

        append(&cluster, &topic, 0, batch.build()).await?;

        while self.journal_log.is_none() {
            self.journal_log =
                TopicLog::open(&cluster, &topic, self.limits.unpacked_bytes_max).await?;
            if self.journal_log.is_none() {
                cluster.wait_after(&unanswered()).await?;
            }
        }

        self.read_journal().await
    }
}

/// The announced letters that are not among the records of a batch, which have these checksums. A command that resumes
/// a batch leaves out the letters that it has not listed, and keeps the order of the others.
fn left_out(announced: &[LetterId], sent: &[Option<u32>]) -> Vec<LetterId> {
    let mut sent = sent.iter().peekable();
    announced
        .iter()
        .copied()
        .filter(|(_, checksum)| sent.next_if_eq(&checksum).is_none())
        .collect()
}

/// A record that keeps no response and no other record in memory.
fn detached(record: Record) -> Record {
    let copy = |bytes: Option<Bytes>| bytes.map(|bytes| Bytes::copy_from_slice(&bytes));
    let headers = record
        .headers
        .into_iter()
        .map(|(name, value)| (name, copy(value)))
        .collect();

    Record {
        key: copy(record.key),
        value: copy(record.value),
        headers,
        ..record
    }
}

fn encode(producer_id: i64, batch: &[Outgoing], compression: Compression) -> Bytes {
    // A producer without a transactional id begins with the epoch 0.
    let mut builder = BatchBuilder::new(compression).producer(producer_id, 0, 0);
    let now_ms = LiveClock.now_ms();
    for Outgoing { record, .. } in batch {
        let headers: Vec<_> = record
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref()))
            .collect();
        builder.record(
            now_ms,
            record.key.as_deref(),
            record.value.as_deref(),
            &headers,
        );
    }

    builder.build()
}

/// Whether the topic would refuse these records from any producer.
fn is_due_to_records(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidRecord)
    )
}

/// Sends a batch until it is committed. It must do no harm if it arrives twice.
async fn append(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    batch: Bytes,
) -> Result<(), ClientError> {
    let patience = cluster.api_timeout();
    let cluster = cluster.operation("produce");
    loop {
        let result = match TopicReader::open(&cluster, topic, patience).await {
            Ok(described) => {
                produce_batch(&cluster, &described, partition, batch.clone(), patience).await
            }
            Err(error) => Err(error.into()),
        };

        let Err(ProduceError::NotWritten(error) | ProduceError::OutcomeUnknown(error)) = result
        else {
            return Ok(());
        };

        match error.code() {
            Some(ErrorCode::DuplicateSequenceNumber) => return Ok(()),
            _ if error.is_transient() => cluster.wait_after(&error).await?,
            _ => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::left_out;

    #[test]
    fn letters_that_a_shorter_batch_lacks_are_not_taken_for_sent() {
        let announced = [(1, Some(7)), (2, Some(8)), (3, Some(7)), (4, None)];
        assert_eq!(
            left_out(&announced, &[Some(8), Some(7)]),
            [(1, Some(7)), (4, None)]
        );
        assert_eq!(
            left_out(&announced, &[Some(7), None]),
            [(2, Some(8)), (3, Some(7))]
        );
    }
}

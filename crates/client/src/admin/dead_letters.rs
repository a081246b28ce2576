//! The dead letters of a share group (KIP-1191): what they say, the records that they stand for, and sending those back
//! to their topic. It needs only requests that Apache Kafka has, too.

mod journal;
mod journal_topic;
mod letter;
mod readers;
mod resending;
mod topic_log;
mod warnings;

use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::Record;

use self::journal::Journal;
pub use self::journal::LetterState;
pub use self::letter::{DeadLetter, InvalidRecordName, RecordName};
pub use self::resending::{Resent, SkippedLetter};
use self::topic_log::TopicLog;
use super::{Admin, ConfigResourceType, DescribeConfigsOptions, only};
use crate::errors::ClientError;

const TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";

/// What the name of the topic that remembers resent letters adds to that of its dead-letter topic.
const JOURNAL_SUFFIX: &str = ".resent";

/// How much memory [`DeadLetters`] may take.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetterLimits {
    /// The number of the group's letters after which the reading ends.
    pub letters_max: usize,
    /// The most bytes that the records of a batch may take after decompression. A larger batch cannot be read.
    pub unpacked_bytes_max: usize,
}

/// What is left of the record that a letter stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LetterContent {
    /// The record is still in its topic.
    Original(Record),
    /// The letter's offset holds a record that is dated after the letter, which has no copy. Either the producer dates
    /// its records ahead, or the offset was given to another record.
    Uncertain(Record),
    /// Only the letter has the record's key and value. The headers are lost.
    Copy(Record),
    /// Nothing is left of the record.
    Gone,
}

/// The dead letters of one group, as they were when they were listed. Their records are read on demand.
#[derive(Debug)]
pub struct DeadLetters {
    /// The letters in the order of their records. A record has one, however often its letter was written.
    pub letters: Vec<DeadLetter>,
    /// How many records of the dead-letter topic are not letters of any group.
    pub other_record_count: u64,
    /// Whether all letters were read. `false` if there are more than the limit.
    pub is_complete: bool,
    admin: Admin,
    group: String,
    limits: DeadLetterLimits,
    log: TopicLog,
    /// The topic of the last record that was read, with its log if it exists.
    source: Option<(String, Option<TopicLog>)>,
    journal: Journal,
    /// The log of the journal. `None` while the topic of the journal does not exist.
    journal_log: Option<TopicLog>,
}

impl Admin {
    /// The name of a group's dead-letter topic, if it has one.
    pub async fn dead_letter_topic(&self, group: &str) -> Result<Option<String>, ClientError> {
        let options = DescribeConfigsOptions {
            names: Some(vec![TOPIC_SETTING.to_owned()]),
            include_synonyms: false,
        };
        let entries = only(
            self.describe_configs(&[ConfigResourceType::Group.named(group)], &options)
                .await,
        )?;
        let entry = entries
            .into_iter()
            .find(|entry| entry.name == TOPIC_SETTING);

        Ok(entry
            .and_then(|entry| entry.value)
            .filter(|name| !name.is_empty()))
    }

    /// Reads a whole dead-letter topic for the letters of a group. Each request may take `default.api.timeout.ms`.
    pub async fn list_dead_letters(
        &self,
        group: &str,
        topic: &str,
        limits: DeadLetterLimits,
    ) -> Result<DeadLetters, ClientError> {
        let missing = format!("The dead-letter topic {topic} does not exist.");
        let log = TopicLog::open(&self.cluster, topic, limits.unpacked_bytes_max).await?;
        let mut listed = DeadLetters {
            letters: Vec::new(),
            other_record_count: 0,
            is_complete: true,
            admin: self.clone(),
            group: group.to_owned(),
            limits,
            log: log.ok_or_else(|| {
                ClientError::refused(ErrorCode::UnknownTopicOrPartition.code(), Some(&missing))
            })?,
            source: None,
            journal: Journal::default(),
            journal_log: None,
        };

        listed.read_letters().await?;
        letter::remove_duplicates(&mut listed.letters);
        listed.journal_log = TopicLog::open(
            &self.cluster,
            &listed.journal_topic(),
            limits.unpacked_bytes_max,
        )
        .await?;

        listed.read_journal().await?;
        listed.identify_later_letters().await?;
        Ok(listed)
    }
}

impl DeadLetters {
    /// The topic that remembers which letters were sent again.
    #[must_use]
    pub fn journal_topic(&self) -> String {
        format!("{}{JOURNAL_SUFFIX}", self.log.topic())
    }

    /// Whether the record of a letter was sent again.
    #[must_use]
    pub fn state(&self, letter: &DeadLetter) -> LetterState {
        self.journal.state(letter)
    }

    /// The letters of some records, or all of them if `names` is empty.
    ///
    /// # Errors
    /// The first name without a letter.
    pub fn select(&self, names: &[RecordName]) -> Result<Vec<DeadLetter>, RecordName> {
        let has_letter = |name: &RecordName| {
            self.letters
                .binary_search_by(|it| it.record.cmp(name))
                .is_ok()
        };

        if let Some(unknown) = names.iter().find(|name| !has_letter(name)) {
            return Err(unknown.clone());
        }

        let names = std::collections::BTreeSet::from_iter(names);
        Ok(self
            .letters
            .iter()
            .filter(|it| names.is_empty() || names.contains(&it.record))
            .cloned()
            .collect())
    }

    /// Reads the record of a letter. That is fastest in the order of the letters.
    ///
    /// # Errors
    /// If a topic that exists cannot be read, so that the record may still be there.
    pub async fn content(&mut self, letter: &DeadLetter) -> Result<LetterContent, ClientError> {
        let RecordName {
            partition, offset, ..
        } = letter.record;
        if let Some(source) = self.source_of(&letter.record).await?
            && let Some(record) = source.record_at(partition, offset).await?
        {
            if letter.may_stand_for(&record) {
                return Ok(LetterContent::Original(record));
            } else if letter.checksum.is_none() {
                return Ok(LetterContent::Uncertain(record));
            }
        }

        if letter.checksum.is_none() {
            return Ok(LetterContent::Gone);
        }

        let copy = self.log.record_at(letter.place.0, letter.place.1).await?;
        let copy = copy.filter(|copy| letter::checksum(copy).is_some());
        Ok(copy.map_or(LetterContent::Gone, |copy| {
            LetterContent::Copy(Record {
                headers: Vec::new(),
                ..copy
            })
        }))
    }

    /// Takes the checksum from the record if a letter has no copy, and is newer than the sending of its offset. Only
    /// the record shows whether that letter is a duplicate, or the offset was given to another record.
    async fn identify_later_letters(&mut self) -> Result<(), ClientError> {
        let mut letters = std::mem::take(&mut self.letters);
        for letter in &mut letters {
            if letter.checksum.is_none()
                && self.journal.is_announced_before(letter)
                && let LetterContent::Original(record) | LetterContent::Uncertain(record) =
                    self.content(letter).await?
            {
                letter.checksum = letter::checksum(&record);
            }
        }

        self.letters = letters;
        Ok(())
    }

    /// The log of a record, if its topic and its partition exist.
    async fn source_of(
        &mut self,
        record: &RecordName,
    ) -> Result<Option<&mut TopicLog>, ClientError> {
        if self
            .source
            .as_ref()
            .is_none_or(|(topic, _)| *topic != record.topic)
        {
            let log = TopicLog::open(
                &self.admin.cluster,
                &record.topic,
                self.limits.unpacked_bytes_max,
            )
            .await?;

            self.source = Some((record.topic.clone(), log));
        }

        let log = self.source.as_mut().and_then(|(_, log)| log.as_mut());
        Ok(log.filter(|log| log.partitions().contains(&record.partition)))
    }

    async fn read_letters(&mut self) -> Result<(), ClientError> {
        for partition in self.log.partitions() {
            let mut rest = self.log.offsets(partition).await?;
            while let Some(records) = self.log.next_records(partition, &mut rest).await? {
                for record in records {
                    match DeadLetter::parse(partition, &record) {
                        None => self.other_record_count += 1,
                        Some((group, _)) if group != self.group => {}
                        Some(_) if self.letters.len() >= self.limits.letters_max => {
                            self.is_complete = false;
                            return Ok(());
                        }
                        Some((_, letter)) => self.letters.push(letter),
                    }
                }
            }
        }

        Ok(())
    }

    /// Applies the entries that were added to the journal since the last call.
    async fn read_journal(&mut self) -> Result<(), ClientError> {
        let Some(log) = &mut self.journal_log else {
            return Ok(());
        };

        let mut rest = self.journal.end_offset()..log.offsets(0).await?.end;
        while let Some(records) = log.next_records(0, &mut rest).await? {
            for Record {
                offset,
                timestamp,
                key,
                value,
                ..
            } in records
            {
                let entry = value
                    .and_then(|value| journal::Entry::parse(std::str::from_utf8(&value).ok()?));
                let Some(entry) = entry else {
                    let text = format!(
                        "The topic {} is needed to remember which letters were sent again, but has something else at \
                         offset {offset}.",
                        log.topic()
                    );
                    return Err(ClientError::refused(
                        ErrorCode::InvalidRecord.code(),
                        Some(&text),
                    ));
                };

                self.journal.reach(offset, Some(timestamp));

                if key.is_some_and(|key| key == self.group) {
                    self.journal.apply(entry, timestamp);
                }
            }
        }

        self.journal.reach(rest.end, None);
        Ok(())
    }
}

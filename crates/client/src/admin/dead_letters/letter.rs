//! What a dead letter says, and when two of them are the same.

use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;

use dohle_protocol::record_batch::Record;

/// How far the clock of a producer may differ from a broker's.
pub(super) const CLOCK_ERROR_MS: i64 = 60_000;
/// The length to which a cause is cut. Brokers write a short sentence, but any producer of the topic can send any text.
const CAUSE_CHARACTERS_MAX: usize = 200;

/// The place of a record, written as `topic:partition:offset`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordName {
    /// The topic. Its name has only the characters that Kafka allows.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The offset of the record.
    pub offset: i64,
}

/// The error for a text that is not a [`RecordName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a record is named as TOPIC:PARTITION:OFFSET")]
pub struct InvalidRecordName;

impl RecordName {
    fn of(topic: &str, partition: &str, offset: &str) -> Option<Self> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let partition = partition.parse().ok()?;
        let offset = offset.parse().ok()?;
        ((1..=249).contains(&topic.len())
            && topic.bytes().all(is_legal)
            && partition >= 0
            && offset >= 0)
            .then(|| Self {
                topic: topic.to_owned(),
                partition,
                offset,
            })
    }
}

impl fmt::Display for RecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.topic, self.partition, self.offset)
    }
}

impl FromStr for RecordName {
    type Err = InvalidRecordName;

    fn from_str(text: &str) -> Result<Self, InvalidRecordName> {
        match text.split(':').collect::<Vec<_>>()[..] {
            [topic, partition, offset] => {
                Self::of(topic, partition, offset).ok_or(InvalidRecordName)
            }
            _ => Err(InvalidRecordName),
        }
    }
}

/// A dead letter without its key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The record that has failed.
    pub record: RecordName,
    /// When the letter was written, in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// How often the record was delivered, if the letter says so.
    pub delivery_count: Option<i16>,
    /// Why the record was given up. It may be any text.
    pub cause: String,
    /// The checksum of the key and the value, if they are known. An offset alone does not identify a record, because
    /// a topic can be created again, and a log can lose its end.
    pub(super) checksum: Option<u32>,
    /// The letter's own partition and offset in the dead-letter topic.
    pub place: (i32, i64),
}

impl DeadLetter {
    /// Parses a record of the dead-letter topic into its group and its letter. `None` if it is not a letter.
    pub(super) fn parse(partition: i32, letter: &Record) -> Option<(&str, Self)> {
        let header = |name: &str| {
            let (_, value) = letter
                .headers
                .iter()
                .find(|(key, _)| key.strip_prefix("__dlq.errors.") == Some(name))?;
            std::str::from_utf8(value.as_deref()?).ok()
        };

        let parsed = Self {
            record: RecordName::of(header("topic")?, header("partition")?, header("offset")?)?,
            timestamp_ms: letter.timestamp,
            delivery_count: header("delivery.count").and_then(|count| count.parse().ok()),
            cause: header("message")
                .unwrap_or_default()
                .chars()
                .take(CAUSE_CHARACTERS_MAX)
                .collect(),
            checksum: checksum(letter),
            place: (partition, letter.offset),
        };

        Some((header("group")?, parsed))
    }

    /// Whether the record that now has the letter's offset is assumed to be the one that has failed.
    pub(super) fn may_stand_for(&self, record: &Record) -> bool {
        match self.checksum {
            Some(_) => self.checksum == checksum(record),
            None => record.timestamp <= self.timestamp_ms.saturating_add(CLOCK_ERROR_MS),
        }
    }
}

/// The checksum of a record's key and value. `None` if it has neither.
pub(super) fn checksum(Record { key, value, .. }: &Record) -> Option<u32> {
    let of_key = crc32c::crc32c(key.as_deref().unwrap_or_default());
    (key.is_some() || value.is_some())
        .then(|| crc32c::crc32c_append(!of_key, value.as_deref().unwrap_or_default()))
}

/// Whether two letters for one offset can stand for the same record. Of two such letters, one may lack the copy.
pub(super) fn is_same_record(one: Option<u32>, other: Option<u32>) -> bool {
    one.zip(other).is_none_or(|(one, other)| one == other)
}

/// Sorts letters, and keeps one for each record: one with a copy if there is any, and of those the latest.
pub(super) fn remove_duplicates(letters: &mut Vec<DeadLetter>) {
    let preference = |letter: &DeadLetter| Reverse((letter.checksum, letter.timestamp_ms));
    letters.sort_by(|a, b| {
        a.record
            .cmp(&b.record)
            .then(preference(a).cmp(&preference(b)))
    });
    letters.dedup_by(|next, kept| {
        next.record == kept.record && is_same_record(next.checksum, kept.checksum)
    });
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;

    use super::*;

    fn record(value: Option<&'static str>, timestamp: i64) -> Record {
        Record {
            offset: 0,
            timestamp,
            key: None,
            value: value.map(Bytes::from),
            headers: Vec::new(),
        }
    }

    pub(in super::super) fn letter(offset: i64, copy: Option<&'static str>) -> DeadLetter {
        let headers = [
            ("group", "g"),
            ("topic", "jobs"),
            ("partition", "0"),
            ("offset", &offset.to_string()),
        ];

        let headers = headers.map(|(name, value)| {
            (
                format!("__dlq.errors.{name}"),
                Some(value.to_owned().into()),
            )
        });

        DeadLetter::parse(
            0,
            &Record {
                headers: headers.to_vec(),
                ..record(copy, 1000)
            },
        )
        .unwrap()
        .1
    }

    #[test]
    fn name_has_a_legal_topic_and_two_numbers() {
        assert_eq!(
            "a.b:1:2".parse::<RecordName>().unwrap().to_string(),
            "a.b:1:2"
        );

        for wrong in [
            "", "a:1", "a:1:2:3", ":1:2", "a b:1:2", "a:-1:2", "a:1:-2", "a:1:x",
        ] {
            assert_eq!(
                wrong.parse::<RecordName>(),
                Err(InvalidRecordName),
                "{wrong}"
            );
        }
    }

    #[test]
    fn record_has_one_letter_but_an_offset_that_was_used_again_has_two() {
        let mut letters = vec![
            letter(2, Some("b")),
            letter(1, None),
            letter(1, Some("a")),
            letter(1, Some("a")),
            letter(2, Some("c")),
        ];

        remove_duplicates(&mut letters);
        assert_eq!((letters.len(), &letters[0]), (3, &letter(1, Some("a"))));
    }

    #[test]
    fn later_record_at_the_same_offset_is_not_taken_for_the_one_that_has_failed() {
        assert!(letter(1, Some("a")).may_stand_for(&record(Some("a"), i64::MAX)));
        assert!(!letter(1, Some("a")).may_stand_for(&record(Some("b"), 0)));
        assert!(letter(1, None).may_stand_for(&record(Some("b"), 1000 + CLOCK_ERROR_MS)));
        assert!(!letter(1, None).may_stand_for(&record(Some("b"), 1001 + CLOCK_ERROR_MS)));
    }
}

//! Which letters were sent again, derived from the entries of a topic with one partition.
//!
//! An entry announces each batch before it is sent, and another one ends it. The first announcement of a letter counts,
//! so commands that run at the same time agree on who sends it.

use std::collections::BTreeMap;
use std::fmt;

use super::letter::{CLOCK_ERROR_MS, DeadLetter, is_same_record};

/// Whether the record of a letter was sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetterState {
    /// The record was not sent again.
    Waiting,
    /// A command is sending the record, or was interrupted. It may have arrived.
    Sending,
    /// The record was sent again.
    Sent,
    /// The entry that would say so may have been removed.
    Unknown,
}

impl fmt::Display for LetterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Waiting => "waiting",
            Self::Sending => "being sent",
            Self::Sent => "sent",
            Self::Unknown => "perhaps sent",
        })
    }
}

/// A letter within a partition: the offset and the checksum of its record.
pub(super) type LetterId = (i64, Option<u32>);

pub(super) fn id_of(letter: &DeadLetter) -> LetterId {
    (letter.record.offset, letter.checksum)
}

/// A batch that is about to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    /// The producer id of the batch. No other batch has it.
    pub(super) producer_id: i64,
    pub(super) topic: String,
    pub(super) partition: i32,
    /// The offset that the batch cannot be below.
    pub(super) end_offset: i64,
    pub(super) letters: Vec<LetterId>,
}

/// The value of a record in the journal. Its key is the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// `sending PRODUCER_ID TOPIC PARTITION END_OFFSET LETTER...`, where a letter is `OFFSET` or `OFFSET/CHECKSUM`.
    Sending(Announcement),
    /// `ended PRODUCER_ID LETTER...`, with the letters that were not sent after all.
    Ended(i64, Vec<LetterId>),
}

impl Entry {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let letter = |word: &&str| match word.split_once('/') {
            Some((offset, checksum)) => Some((offset.parse().ok()?, Some(checksum.parse().ok()?))),
            None => Some((word.parse().ok()?, None)),
        };

        match &text.split(' ').collect::<Vec<_>>()[..] {
            [
                "sending",
                producer_id,
                topic,
                partition,
                end_offset,
                letters @ ..,
            ] => Some(Self::Sending(Announcement {
                producer_id: producer_id.parse().ok()?,
                topic: (*topic).to_owned(),
                partition: partition.parse().ok()?,
                end_offset: end_offset.parse().ok()?,
                letters: letters.iter().map(letter).collect::<Option<_>>()?,
            })),
            ["ended", producer_id, letters @ ..] => Some(Self::Ended(
                producer_id.parse().ok()?,
                letters.iter().map(letter).collect::<Option<_>>()?,
            )),
            _ => None,
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters = match self {
            Self::Sending(Announcement {
                producer_id,
                topic,
                partition,
                end_offset,
                letters,
            }) => write!(f, "sending {producer_id} {topic} {partition} {end_offset}")
                .map(|()| letters),
            Self::Ended(producer_id, letters) => write!(f, "ended {producer_id}").map(|()| letters),
        };

        letters?.iter().try_for_each(|letter| match letter {
            (offset, Some(checksum)) => write!(f, " {offset}/{checksum}"),
            (offset, None) => write!(f, " {offset}"),
        })
    }
}

/// The producer id of the batch that has each letter of a partition.
type Claims = BTreeMap<LetterId, i64>;

/// The entries of one group.
#[derive(Debug, Default)]
pub(super) struct Journal {
    claims: BTreeMap<String, BTreeMap<i32, Claims>>,
    /// The announcements that count and have not ended, by their producer ids.
    open: BTreeMap<i64, Announcement>,
    /// The times of all announcements, by their producer ids. One is written twice if its response is lost.
    announced: BTreeMap<i64, i64>,
    /// The offset after the last entry of any group.
    end_offset: i64,
    /// The time of the first entry after those that retention or compaction has removed.
    lost_until_ms: Option<i64>,
}

fn claim_of(claims: &Claims, (offset, checksum): LetterId) -> Option<i64> {
    let mut at_offset = claims.range((offset, None)..=(offset, Some(u32::MAX)));
    at_offset
        .find(|((_, other), _)| is_same_record(checksum, *other))
        .map(|(_, producer_id)| *producer_id)
}

impl Journal {
    pub(super) fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// Notes that the topic has no further entry below `offset`, where it has one of this time, or ends.
    pub(super) fn reach(&mut self, offset: i64, timestamp_ms: Option<i64>) {
        if offset > self.end_offset {
            self.lost_until_ms = Some(timestamp_ms.unwrap_or(i64::MAX));
        }
        if timestamp_ms.is_some() {
            self.end_offset = offset + 1;
        }
    }

    pub(super) fn apply(&mut self, entry: Entry, timestamp_ms: i64) {
        match entry {
            Entry::Sending(batch) if !self.announced.contains_key(&batch.producer_id) => {
                self.announced.insert(batch.producer_id, timestamp_ms);

                let claims = self
                    .claims
                    .entry(batch.topic.clone())
                    .or_default()
                    .entry(batch.partition)
                    .or_default();

                if batch
                    .letters
                    .iter()
                    .all(|letter| claim_of(claims, *letter).is_none())
                {
                    claims.extend(
                        batch
                            .letters
                            .iter()
                            .map(|letter| (*letter, batch.producer_id)),
                    );

                    self.open.insert(batch.producer_id, batch);
                }
            }
            Entry::Sending(_) => {}
            Entry::Ended(producer_id, unsent) => {
                let Some(batch) = self.open.remove(&producer_id) else {
                    return;
                };

                let claims = self
                    .claims
                    .entry(batch.topic)
                    .or_default()
                    .entry(batch.partition)
                    .or_default();

                for letter in batch
                    .letters
                    .iter()
                    .filter(|letter| unsent.contains(letter))
                {
                    claims.remove(letter);
                }
            }
        }
    }

    /// The producer id of the batch that has a letter, if one was announced.
    pub(super) fn producer_of(&self, letter: &DeadLetter) -> Option<i64> {
        claim_of(
            self.claims
                .get(&letter.record.topic)?
                .get(&letter.record.partition)?,
            id_of(letter),
        )
    }

    pub(super) fn state(&self, letter: &DeadLetter) -> LetterState {
        let is_older = |time_ms: i64| letter.timestamp_ms <= time_ms.saturating_add(CLOCK_ERROR_MS);

        match self.producer_of(letter) {
            Some(producer_id) if !self.open.contains_key(&producer_id) => LetterState::Sent,
            // A removed announcement may also have voided an open one.
            _ if self.lost_until_ms.is_some_and(is_older) => LetterState::Unknown,
            Some(_) => LetterState::Sending,
            None => LetterState::Waiting,
        }
    }

    /// Whether the offset of a letter was announced before the letter was written.
    pub(super) fn is_announced_before(&self, letter: &DeadLetter) -> bool {
        let announced_ms = self
            .producer_of(letter)
            .and_then(|producer_id| self.announced.get(&producer_id));
        announced_ms.is_some_and(|announced_ms| *announced_ms < letter.timestamp_ms)
    }

    /// The announcement of a letter that is being sent.
    pub(super) fn announcement_of(&self, letter: &DeadLetter) -> Option<&Announcement> {
        self.open.get(&self.producer_of(letter)?)
    }
}

#[cfg(test)]
mod tests {
    use super::super::letter::tests::letter;
    use super::LetterState::{Sending, Sent, Unknown, Waiting};
    use super::*;

    /// The states of the offsets 1 to 3 after some entries.
    fn states(entries: &[&str]) -> [LetterState; 3] {
        let mut journal = Journal::default();
        entries
            .iter()
            .for_each(|entry| journal.apply(Entry::parse(entry).unwrap(), 0));
        [1, 2, 3].map(|offset| journal.state(&letter(offset, None)))
    }

    #[test]
    fn entries_are_read_as_they_were_written() {
        for text in ["sending 7 jobs 0 10 1 2/99", "ended 7", "ended 7 2/99"] {
            assert_eq!(Entry::parse(text).unwrap().to_string(), text);
        }

        assert_eq!(
            ["", "job 7", "ended", "ended 7 x", "sending 7 jobs 0"].map(Entry::parse),
            [const { None }; 5]
        );
    }

    #[test]
    fn first_announcement_of_a_letter_counts_and_voids_all_of_a_later_one() {
        let both = ["sending 7 jobs 0 10 1 2", "sending 8 jobs 0 10 2 3"];
        assert_eq!(states(&both), [Sending, Sending, Waiting]);
        assert_eq!(
            states(&[both[0], both[1], "ended 8 2", "ended 7"]),
            [Sent, Sent, Waiting]
        );
        assert_eq!(
            states(&["sending 7 jobs 1 10 1", "sending 8 other 0 10 2"]),
            [Waiting; 3]
        );
    }

    #[test]
    fn letter_that_was_left_out_waits_again_whatever_is_repeated() {
        let announcement = "sending 7 jobs 0 10 1 2";
        assert_eq!(
            states(&[announcement, "ended 7 2", announcement, "ended 7 1"]),
            [Sent, Waiting, Waiting]
        );
        assert_eq!(
            states(&[announcement, "ended 7 1 2", announcement]),
            [Waiting; 3]
        );
    }

    #[test]
    fn removed_entries_leave_only_the_letters_before_them_unknown() {
        let mut journal = Journal::default();
        let letters = [0, 2 * CLOCK_ERROR_MS].map(|timestamp_ms| DeadLetter {
            timestamp_ms,
            ..letter(1, None)
        });
        for (offset, timestamp_ms, expected) in [
            (0, Some(0), [Waiting; 2]),
            (1, None, [Waiting; 2]),
            (2, None, [Unknown; 2]),
            (2, Some(1), [Unknown, Waiting]),
        ] {
            journal.reach(offset, timestamp_ms);
            assert_eq!(
                letters.each_ref().map(|letter| journal.state(letter)),
                expected
            );
        }
    }

    #[test]
    fn other_record_at_the_offset_of_a_sent_one_waits() {
        let mut journal = Journal::default();
        let sent = letter(1, Some("old"));
        journal.apply(
            Entry::parse(&format!("sending 7 jobs 0 10 1/{}", sent.checksum.unwrap())).unwrap(),
            0,
        );

        let states =
            [sent, letter(1, None), letter(1, Some("new"))].map(|letter| journal.state(&letter));
        assert_eq!(states, [Sending, Sending, Waiting]);
    }
}

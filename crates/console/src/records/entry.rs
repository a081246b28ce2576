//! What reading a partition yields.

use std::ops::Range;

use bytes::Bytes;
use dohle_client::TransactionOutcome;
use dohle_protocol::record_batch::{BatchHeader, Record};
use dohle_record_formats::{Part, Payload};

/// A record, a marker, or offsets that cannot be read.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) partition: i32,
    /// The offsets of the entry. That is a single one, unless the content is unreadable.
    pub(crate) offsets: Range<i64>,
    /// The timestamp in milliseconds since 1970; negative if there is no time.
    pub(crate) timestamp_ms: i64,
    pub(crate) content: Content,
}

/// What is at the offsets of an entry.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    Record(Box<StoredRecord>),
    /// The end of a transaction.
    Marker {
        is_commit: bool,
        producer_id: i64,
    },
    /// The end of the records that a mirror has copied.
    ProducerReset,
    /// A sentence that says why the offsets are left out.
    Unreadable(String),
}

/// A record with what its batch says about it.
#[derive(Clone, Debug)]
pub(crate) struct StoredRecord {
    pub(crate) record: Record,
    pub(crate) batch: BatchHeader,
    /// The outcome of the record's transaction. `None` outside transactions.
    pub(crate) outcome: Option<TransactionOutcome>,
}

impl Entry {
    /// Copies a record, so that it does not keep its whole batch in memory.
    pub(super) fn of(
        partition: i32,
        record: Record,
        batch: BatchHeader,
        outcome: Option<TransactionOutcome>,
    ) -> Self {
        let copy = |bytes: Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);

        let Record {
            offset,
            timestamp,
            key,
            value,
            headers,
        } = record;

        let headers = headers
            .into_iter()
            .map(|(name, value)| (name, copy(value)))
            .collect();
        let record = Record {
            offset,
            timestamp,
            key: copy(key),
            value: copy(value),
            headers,
        };

        let content = Content::Record(Box::new(StoredRecord {
            record,
            batch,
            outcome,
        }));

        Self {
            partition,
            offsets: offset..offset.saturating_add(1),
            timestamp_ms: timestamp,
            content,
        }
    }

    /// An estimate of the entry's memory.
    pub(super) fn size_bytes(&self) -> usize {
        match &self.content {
            Content::Record(stored) => size_of::<Self>() + memory_of(&stored.record),
            Content::Marker { .. } | Content::ProducerReset | Content::Unreadable(_) => {
                size_of::<Self>()
            }
        }
    }
}

impl StoredRecord {
    /// A part of the record for a decoder.
    pub(crate) fn payload<'a>(&'a self, topic: &'a str, part: Part) -> Payload<'a> {
        payload_of(&self.record, topic, part)
    }
}

pub(super) fn payload_of<'a>(record: &'a Record, topic: &'a str, part: Part) -> Payload<'a> {
    Payload {
        part,
        topic,
        key: record.key.as_ref(),
        value: record.value.as_ref(),
        headers: &record.headers,
    }
}

/// An estimate of the memory of a record.
pub(super) fn memory_of(record: &Record) -> usize {
    let of = |bytes: Option<&Bytes>| bytes.map_or(0, Bytes::len);
    let headers: usize = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + of(value.as_ref()))
        .sum();

    size_of::<Record>()
        + of(record.key.as_ref())
        + of(record.value.as_ref())
        + size_of_val(&*record.headers)
        + headers
}

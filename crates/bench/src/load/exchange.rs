//! The requests that a connection sends repeatedly, and the interpretation of their responses.

use std::time::Instant;

use anyhow::Result;
use bytes::Bytes;

use crate::frames::batches::Batch;
use crate::frames::requests::{Fetch, FetchLimits, SequencedProduce};
use crate::frames::responses::{FETCH_HEAD_BYTES, check_produce, fetched};

/// The amount of data moved by a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moved {
    /// Number of records written or read.
    pub(crate) records: u64,
    /// Size of the record batches written or read, as transferred over the wire, in bytes.
    pub(crate) bytes: u64,
}

/// A sequence of requests and responses on one connection.
pub(crate) trait Exchange {
    /// The request to send next. It stays the same until [`sent`](Self::sent) is called.
    fn request(&self) -> &[u8];

    /// Called when the request has been sent completely.
    fn sent(&mut self) {}

    /// Handles a response, either complete or only its head. Responses arrive in the order of the requests.
    ///
    /// # Errors
    /// If the response is an error or does not match the request.
    fn answered(&mut self, response: &[u8], now: Instant) -> Result<Moved>;

    /// The number of bytes needed from each response; `None` for all.
    fn head_bytes(&self) -> Option<usize> {
        None
    }
}

/// Produces a fixed set of frames in rotation.
#[derive(Debug)]
pub(crate) struct Produce {
    frames: Vec<Bytes>,
    next: usize,
    moved: Moved,
    /// The base offset of the first partition in each response, if requested.
    base_offsets: Option<Vec<i64>>,
}

impl Produce {
    /// Sends `frames`, each of which contains `batches` copies of `batch`.
    pub(crate) fn new(frames: Vec<Bytes>, batch: &Batch, batches: usize) -> Self {
        Self {
            frames,
            next: 0,
            moved: moved_by(batch, batches),
            base_offsets: None,
        }
    }

    /// Keeps the base offsets of all responses.
    pub(crate) fn keeping_offsets(mut self) -> Self {
        self.base_offsets = Some(Vec::new());
        self
    }

    /// The base offsets of the responses so far, if they are kept.
    pub(crate) fn base_offsets(&self) -> &[i64] {
        self.base_offsets.as_deref().unwrap_or_default()
    }
}

impl Exchange for Produce {
    fn request(&self) -> &[u8] {
        &self.frames[self.next]
    }

    fn sent(&mut self) {
        self.next = (self.next + 1) % self.frames.len();
    }

    fn answered(&mut self, response: &[u8], _: Instant) -> Result<Moved> {
        let base_offset = check_produce(response)?;
        if let Some(base_offsets) = &mut self.base_offsets {
            base_offsets.push(base_offset);
        }

        Ok(self.moved)
    }
}

/// Produces as an idempotent producer.
#[derive(Debug)]
pub(crate) struct ProduceSequenced {
    frame: SequencedProduce,
    moved: Moved,
}

impl ProduceSequenced {
    /// Sends `frame`, which contains `batches` copies of `batch`, with increasing sequence numbers.
    pub(crate) fn new(frame: &Bytes, batch: &Batch, batches: usize) -> Self {
        Self {
            frame: SequencedProduce::new(frame, &batch.bytes),
            moved: moved_by(batch, batches),
        }
    }
}

impl Exchange for ProduceSequenced {
    fn request(&self) -> &[u8] {
        self.frame.frame()
    }

    fn sent(&mut self) {
        self.frame.advance();
    }

    fn answered(&mut self, response: &[u8], _: Instant) -> Result<Moved> {
        check_produce(response)?;
        Ok(self.moved)
    }
}

/// Reads a partition whose batches all have the same size. It counts the records without looking at them.
#[derive(Debug)]
pub(crate) struct Consume {
    fetch: Fetch,
    batch_bytes: usize,
    batch_records: usize,
    next_offset: i64,
    at_end: AtEnd,
    /// When each offset was seen, if requested.
    seen: Option<Vec<Seen>>,
}

/// What a consumer does at the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AtEnd {
    /// Waits for new records.
    Wait,
    /// Starts again at offset 0.
    BeginAgain,
}

/// A consumer's position at a point in time: it has received all records before `next_offset`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Seen {
    /// The offset after the last received record.
    pub(crate) next_offset: i64,
    /// When the records were received.
    pub(crate) at: Instant,
}

impl Consume {
    /// Reads from `offset` on. The partition must contain only copies of `batch`.
    pub(crate) fn new(
        topic: &str,
        partition: i32,
        limits: FetchLimits,
        batch: &Batch,
        offset: i64,
        at_end: AtEnd,
    ) -> Self {
        let mut fetch = Fetch::new(topic, partition, limits);
        fetch.set_offset(offset);

        let batch_bytes = batch.bytes.len();
        let batch_records = batch.records;
        Self {
            fetch,
            batch_bytes,
            batch_records,
            next_offset: offset,
            at_end,
            seen: None,
        }
    }

    /// Records when offsets are seen.
    pub(crate) fn keeping_times(mut self) -> Self {
        self.seen = Some(Vec::new());
        self
    }

    /// When offsets were seen, if this is recorded.
    pub(crate) fn seen(&self) -> &[Seen] {
        self.seen.as_deref().unwrap_or_default()
    }

    /// The offset after the last record that was read.
    pub(crate) fn next_offset(&self) -> i64 {
        self.next_offset
    }
}

impl Exchange for Consume {
    fn request(&self) -> &[u8] {
        self.fetch.frame()
    }

    fn answered(&mut self, response: &[u8], now: Instant) -> Result<Moved> {
        let fetched = fetched(response)?;
        // An incomplete batch at the end is fetched again.
        let batches = fetched.records_bytes / self.batch_bytes;
        let records = batches * self.batch_records;
        self.next_offset += i64::try_from(records)?;

        if records > 0
            && let Some(seen) = &mut self.seen
        {
            seen.push(Seen {
                next_offset: self.next_offset,
                at: now,
            });
        }

        if self.at_end == AtEnd::BeginAgain && self.next_offset >= fetched.high_watermark {
            self.next_offset = 0;
        }

        self.fetch.set_offset(self.next_offset);

        // Only complete batches count: a broker gets no credit for partial batches that have to be sent again.
        Ok(Moved {
            records: records as u64,
            bytes: (batches * self.batch_bytes) as u64,
        })
    }

    fn head_bytes(&self) -> Option<usize> {
        Some(FETCH_HEAD_BYTES)
    }
}

/// Sends the same request repeatedly.
#[derive(Debug)]
pub(crate) struct Repeat {
    frame: Bytes,
    check: fn(&[u8]) -> Result<()>,
}

impl Repeat {
    /// Sends `frame`. `check` must fail if a response is an error.
    pub(crate) fn new(frame: Bytes, check: fn(&[u8]) -> Result<()>) -> Self {
        Self { frame, check }
    }
}

impl Exchange for Repeat {
    fn request(&self) -> &[u8] {
        &self.frame
    }

    fn answered(&mut self, response: &[u8], _: Instant) -> Result<Moved> {
        (self.check)(response)?;
        Ok(Moved::default())
    }
}

fn moved_by(batch: &Batch, batches: usize) -> Moved {
    Moved {
        records: (batch.records * batches) as u64,
        bytes: (batch.bytes.len() * batches) as u64,
    }
}

//! A connection of the floor server. Each wake-up handles all complete frames with a single write per partition and a
//! single send.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use dohle_protocol::ApiKey;
use rustix::fs::sendfile;
use rustix::net::{SendFlags, send};

use super::fetch::{self, FetchRequest};
use super::partition::Slice;
use super::produce::{self, Placed};
use super::topics::{Topic, Topics};
use crate::frames::cursor::Cursor;
use crate::socket::Socket;

const BUFFER_BYTES: usize = 1 << 20;
/// The size of the buffer until a read fills it. Clearing the large one would cost as much as a handshake.
const FIRST_BUFFER_BYTES: usize = 512;
/// With TLS, the part of a file that is read at once. It stays in the processor's cache until it is sent.
const PIECE_BYTES: usize = 128 * 1024;

/// A connection.
pub(super) struct Connection {
    stream: Socket,
    topics: Arc<Topics>,
    buffer: Vec<u8>,
    filled: usize,
    out: Vec<u8>,
    /// With TLS, a part of a fetch response.
    piece: Vec<u8>,
    /// The most recently used topic. A connection of the load generator uses only one.
    topic: Option<(Vec<u8>, Topic)>,
}

/// A produce request whose batches have not been written yet.
struct Pending {
    correlation_id: i32,
    batches: Vec<Placed>,
}

impl Connection {
    /// Serves `stream`.
    pub(super) fn new(stream: Socket, topics: Arc<Topics>) -> Self {
        Self {
            stream,
            topics,
            buffer: vec![0; FIRST_BUFFER_BYTES],
            filled: 0,
            out: Vec::new(),
            piece: Vec::new(),
            topic: None,
        }
    }

    /// Serves requests until the client disconnects.
    ///
    /// # Errors
    /// If the client disconnects in the middle of a frame, or sends something unexpected.
    pub(super) fn run(mut self) -> Result<()> {
        loop {
            let count = self.stream.read(&mut self.buffer[self.filled..])?;
            if count == 0 {
                return Ok(());
            }

            self.filled += count;

            if self.filled == self.buffer.len() && self.filled < BUFFER_BYTES {
                self.buffer.resize(BUFFER_BYTES, 0);
            }

            self.serve()?;
        }
    }

    /// Answers all complete frames in the buffer.
    fn serve(&mut self) -> Result<()> {
        let mut start = 0;
        let mut pending = Vec::new();
        while let Some(length) = self.buffer[start..self.filled].first_chunk::<4>() {
            let end = start + 4 + usize::try_from(i32::from_be_bytes(*length))?;
            if end > self.filled {
                if end - start > self.buffer.len() {
                    self.buffer.resize(end - start, 0);
                }
                break;
            }

            self.frame(start + 4..end, &mut pending)?;
            start = end;
        }

        self.write(&mut pending)?;

        if !self.out.is_empty() {
            self.stream.write_all(&self.out)?;
            self.out.clear();
        }

        self.stream.flush()?;
        self.buffer.copy_within(start..self.filled, 0);
        self.filled -= start;
        Ok(())
    }

    fn frame(&mut self, range: Range<usize>, pending: &mut Vec<Pending>) -> Result<()> {
        let key = i16::from_be_bytes(
            *self.buffer[range.clone()]
                .first_chunk()
                .context("empty frame")?,
        );

        // Any other request must be answered after the produce requests before it.
        if key != ApiKey::Produce.code() {
            self.write(pending)?;
        }

        // Take the buffer out so that the connection can change while the frame is being read.
        let buffer = std::mem::take(&mut self.buffer);
        let outcome = self.answer(&buffer[range.clone()], range.start, pending);
        self.buffer = buffer;
        outcome
    }

    /// Answers a frame. Produce requests are queued for [`write`](Self::write).
    fn answer(
        &mut self,
        frame: &[u8],
        frame_start: usize,
        pending: &mut Vec<Pending>,
    ) -> Result<()> {
        let mut cursor = Cursor::new(frame);
        let key = cursor.int16()?;
        cursor.int16()?;

        let correlation_id = cursor.int32()?;

        if key == ApiKey::Produce.code() {
            cursor.short_string()?;
            cursor.tagged_fields()?;

            let request = produce::read(&mut cursor, frame_start)?;
            let known = self
                .topic
                .as_ref()
                .is_some_and(|(known, _)| known == request.topic);
            ensure!(
                known || pending.is_empty(),
                "requests for two topics in one read"
            );

            self.find(request.topic)?;
            pending.push(Pending {
                correlation_id,
                batches: request.batches,
            });
        } else if key == ApiKey::Fetch.code() {
            cursor.short_string()?;
            cursor.tagged_fields()?;

            let request = fetch::read(&mut cursor)?;
            let topic = self.find(request.topic)?;
            let partition = topic.get(request.partition).context("no such partition")?;
            let slice = partition.read(request.offset, request.max_bytes, request.wait);
            self.send_slice(&request, slice, &topic, correlation_id)?;
        } else {
            let answer = self.topics.answer(frame)?;
            self.topic = None;
            self.out.extend(u32::try_from(answer.len())?.to_be_bytes());
            self.out.extend(&answer);
        }

        Ok(())
    }

    fn find(&mut self, name: &[u8]) -> Result<Topic> {
        if let Some((known, topic)) = &self.topic
            && known == name
        {
            return Ok(Arc::clone(topic));
        }

        let Some(topic) = self.topics.find(name) else {
            bail!("no such topic")
        };

        self.topic = Some((name.to_owned(), Arc::clone(&topic)));
        Ok(topic)
    }

    /// Writes the batches of all pending requests with one call per partition, and adds the responses.
    fn write(&mut self, pending: &mut Vec<Pending>) -> Result<()> {
        if pending.is_empty() {
            return Ok(());
        }

        let (name, topic) = self
            .topic
            .as_ref()
            .context("no topic for pending requests")?;

        // Split the buffer between batches so that each can be changed in place.
        let mut by_partition: HashMap<usize, Vec<(&mut [u8], i64)>> = HashMap::new();
        let mut rest = &mut self.buffer[..];
        let mut cut = 0;
        for placed in pending.iter().flat_map(|request| &request.batches) {
            let (batch, after) = rest[placed.range.start - cut..].split_at_mut(placed.range.len());
            by_partition
                .entry(placed.partition)
                .or_default()
                .push((batch, placed.records));
            rest = after;
            cut = placed.range.end;
        }

        for (index, batches) in &mut by_partition {
            topic
                .get(*index)
                .context("no such partition")?
                .append(batches)?;
        }

        for request in pending.drain(..) {
            let buffer = &self.buffer;
            let base_offset = |placed: &Placed| {
                let bytes = buffer[placed.range.clone()].first_chunk::<8>();
                (
                    placed.partition,
                    bytes.map_or(-1, |bytes| i64::from_be_bytes(*bytes)),
                )
            };

            let partitions = request.batches.iter().map(base_offset);
            produce::respond(&mut self.out, request.correlation_id, name, partitions);
        }

        Ok(())
    }

    fn send_slice(
        &mut self,
        request: &FetchRequest<'_>,
        slice: Slice,
        topic: &Topic,
        correlation_id: i32,
    ) -> Result<()> {
        fetch::head(&mut self.out, correlation_id, request, slice);

        if slice.size == 0 {
            self.out.extend(fetch::TAIL);
            return Ok(());
        }
        if self.stream.has_tls() {
            return self.send_encrypted(topic[request.partition].file(), slice);
        }

        let mut sent = 0;
        while sent < self.out.len() {
            sent += send(
                self.stream.tcp(),
                &self.out[sent..],
                SendFlags::MORE | SendFlags::NOSIGNAL,
            )?;
        }

        self.out.clear();
        let mut position = slice.position;
        let mut left = slice.size;
        while left > 0 {
            let count = sendfile(
                self.stream.tcp(),
                topic[request.partition].file(),
                Some(&mut position),
                left,
            )?;

            ensure!(count > 0, "the file is shorter than expected");

            left -= count;
        }

        self.stream.write_all(&fetch::TAIL)?;
        Ok(())
    }

    /// Sends the head of a response with the first piece of its records, and the tail with the last one.
    fn send_encrypted(&mut self, file: &File, slice: Slice) -> Result<()> {
        self.piece
            .resize(self.out.len() + PIECE_BYTES + fetch::TAIL.len(), 0);

        for start in (0..slice.size).step_by(PIECE_BYTES) {
            let head = self.out.len();
            let count = PIECE_BYTES.min(slice.size - start);
            let tail: &[u8] = if start + count == slice.size {
                &fetch::TAIL
            } else {
                &[]
            };
            let piece = &mut self.piece[..head + count + tail.len()];
            piece[..head].copy_from_slice(&self.out);

            file.read_exact_at(
                &mut piece[head..head + count],
                slice.position + start as u64,
            )?;
            piece[head + count..].copy_from_slice(tail);
            self.stream.write_all(piece)?;
            self.stream.flush()?;
            self.out.clear();
        }

        Ok(())
    }
}

//! The index of a remote segment: its chunks, and its aborted transactions.

use std::ops::Range;

use bytes::Bytes;
use dohle_log::AbortedTransaction;
use dohle_model::{Offset, ProducerId};

use crate::encoding::{Decoder, Encoder, seal, unseal};

/// An object with whole batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkEntry {
    /// The offsets that the chunk covers. The first one is its name.
    pub offsets: Range<Offset>,
    /// The offset from which on the chunk has only markers and aborted records.
    pub data_end: Offset,
    /// The largest timestamp, or -1.
    pub max_timestamp: i64,
    /// The size of the object.
    pub size_bytes: u32,
    /// The CRC-32C of the object. The checksums of the batches leave out offsets and lengths.
    pub checksum: u32,
}

/// The object `index` of a remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentIndex {
    /// The chunks in ascending order, each beginning where the one before it ends.
    pub chunks: Vec<ChunkEntry>,
    /// The aborted transactions whose markers are in the segment, in the order of their markers.
    pub aborted: Vec<AbortedTransaction>,
    /// The start of the oldest transaction that is open after the segment, or else the segment's end.
    pub last_stable_offset: Offset,
}

impl SegmentIndex {
    /// The first bytes of the object.
    pub const KIND: [u8; 4] = *b"DSI0";

    /// The offsets that the chunks cover.
    pub(crate) fn offsets(&self) -> Option<Range<Offset>> {
        Some(self.chunks.first()?.offsets.start..self.chunks.last()?.offsets.end)
    }

    /// The chunks with any of these offsets.
    pub(crate) fn chunks_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = &ChunkEntry> {
        let first = self
            .chunks
            .partition_point(|chunk| chunk.offsets.end <= offsets.start);
        self.chunks[first..]
            .iter()
            .take_while(move |chunk| chunk.offsets.start < offsets.end)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&self.chunks[..]) + size_of_val(&self.aborted[..])
    }

    /// Encodes the index as an object.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Encoder::default();
        out.numbers([
            self.last_stable_offset.0,
            self.offsets().map_or(0, |offsets| offsets.start.0),
        ]);

        out.list(&self.chunks, |out, it| {
            out.numbers([
                it.offsets.end.0,
                it.data_end.0,
                it.max_timestamp,
                it.size_bytes.into(),
                it.checksum.into(),
            ]);
        });

        out.list(&self.aborted, |out, it| {
            out.numbers([
                it.producer_id.0,
                it.first_offset.0,
                it.last_offset.0,
                it.last_stable_offset.0,
            ]);
        });

        seal(Self::KIND, &out.0)
    }

    /// Reads the object. `None` if it is damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Decoder(unseal(Self::KIND, bytes)?);
        let last_stable_offset = Offset(from.number()?);
        let mut end = Offset(from.number()?);

        let chunks = from.list(|from| {
            let offsets = end..Offset(from.number()?);
            if offsets.is_empty() {
                return None;
            }
            end = offsets.end;

            Some(ChunkEntry {
                offsets,
                data_end: Offset(from.number()?),
                max_timestamp: from.number()?,
                size_bytes: from.number()?,
                checksum: from.number()?,
            })
        })?;

        let aborted = from.list(|from| {
            Some(AbortedTransaction {
                producer_id: ProducerId(from.number()?),
                first_offset: Offset(from.number()?),
                last_offset: Offset(from.number()?),
                last_stable_offset: Offset(from.number()?),
            })
        })?;

        from.0.is_empty().then_some(Self {
            chunks,
            aborted,
            last_stable_offset,
        })
    }
}

//! The format of a manifest. A segment is stored as its difference to the one before it, in about 20 bytes.

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};

use super::{Manifest, RemoteSegment, SegmentId, UnlistedSegment};
use crate::encoding::{Decoder, Encoder, seal, unseal};

/// What the previous segment has in common with the next one.
#[derive(Default)]
struct Previous {
    end: i64,
    newest_ms: i64,
}

impl Previous {
    fn encode(&mut self, out: &mut Encoder, segment: &RemoteSegment) {
        let RemoteSegment {
            id,
            stored_end,
            offsets,
            newest_ms,
            stored_bytes,
        } = segment;

        for offset in [id.base_offset, offsets.start, offsets.end, *stored_end] {
            out.numbers([offset.0 - std::mem::replace(&mut self.end, offset.0)]);
        }

        let later_ms = newest_ms.wrapping_sub(std::mem::replace(&mut self.newest_ms, *newest_ms));
        out.numbers([
            later_ms,
            id.leader_epoch.0.into(),
            id.attempt.into(),
            (*stored_bytes).into(),
        ]);
    }

    fn decode(&mut self, from: &mut Decoder<'_>) -> Option<RemoteSegment> {
        let mut next = || {
            from.after(self.end)
                .inspect(|offset| self.end = *offset)
                .map(Offset)
        };
        let base_offset = next()?;
        let start = next()?;
        let end = next()?;
        let stored_end = next()?;

        self.newest_ms = from.after(self.newest_ms)?;

        let id = SegmentId {
            base_offset,
            leader_epoch: LeaderEpoch(from.number()?),
            attempt: from.number()?,
        };

        let is_valid = [Offset(0), base_offset, start, end, stored_end].is_sorted() && start < end;
        let stored_bytes = from.number()?;
        is_valid.then_some(RemoteSegment {
            id,
            stored_end,
            offsets: start..end,
            newest_ms: self.newest_ms,
            stored_bytes,
        })
    }
}

fn decode_unlisted(from: &mut Decoder<'_>) -> Option<UnlistedSegment> {
    let base_offset = Offset(from.number()?);
    let id = SegmentId {
        base_offset,
        leader_epoch: LeaderEpoch(from.number()?),
        attempt: from.number()?,
    };

    Some(UnlistedSegment {
        id,
        since_ms: from.number()?,
        stored_bytes: from.number()?,
    })
}

impl Manifest {
    /// The first bytes of the object.
    pub const KIND: [u8; 4] = *b"DPM0";
    /// The first bytes of a manifest that has unlisted segments, which 0.2.0 cannot read.
    pub const KIND_WITH_UNLISTED: [u8; 4] = *b"DPM1";
    /// The first bytes of a backup's manifest, which is otherwise the same as [`Self::KIND_WITH_UNLISTED`].
    pub const KIND_OF_BACKUP: [u8; 4] = *b"DPB0";

    /// Encodes the manifest as an object.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Encoder::default();
        let mut previous = Previous::default();

        let Self {
            generation,
            leader_epoch,
            write_count,
            offsets,
            ..
        } = self;

        out.numbers([
            (*generation).into(),
            leader_epoch.0.into(),
            *write_count,
            offsets.start.0,
            offsets.end.0,
        ]);
        out.epochs(&Vec::from_iter(self.cleared.clone()));
        out.epochs(&self.epochs);
        out.list(&self.segments, |out, segment| previous.encode(out, segment));
        out.list(&self.set_aside, |out, (segment, epochs)| {
            previous.encode(out, segment);
            out.epochs(epochs);
        });

        if self.unlisted.is_empty() && !self.is_backup {
            return seal(Self::KIND, &out.0);
        }

        out.list(&self.unlisted, |out, segment| {
            let UnlistedSegment {
                id,
                since_ms,
                stored_bytes,
            } = segment;
            out.numbers([
                id.base_offset.0,
                id.leader_epoch.0.into(),
                id.attempt.into(),
                *since_ms,
                (*stored_bytes).into(),
            ]);
        });

        let kind = if self.is_backup {
            Self::KIND_OF_BACKUP
        } else {
            Self::KIND_WITH_UNLISTED
        };
        seal(kind, &out.0)
    }

    /// Reads the object. `None` if it is damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let kinds = [Self::KIND, Self::KIND_WITH_UNLISTED, Self::KIND_OF_BACKUP];
        let kind = kinds.into_iter().find(|kind| bytes.starts_with(kind))?;
        let mut from = Decoder(unseal(kind, bytes)?);

        let mut previous = Previous::default();
        let manifest = Self {
            generation: from.number()?,
            leader_epoch: LeaderEpoch(from.number()?),
            write_count: from.number()?,
            offsets: Offset(from.number()?)..Offset(from.number()?),
            cleared: from.epochs()?.into_iter().collect(),
            epochs: from.epochs()?,
            segments: from.list(|from| previous.decode(from))?,
            set_aside: from.list(|from| Some((previous.decode(from)?, from.epochs()?)))?,
            unlisted: if kind == Self::KIND {
                Vec::new()
            } else {
                from.list(decode_unlisted)?
            },
            is_backup: kind == Self::KIND_OF_BACKUP,
        };

        (from.0.is_empty() && manifest.is_ordered()).then_some(manifest)
    }

    /// Whether the segments ascend without overlapping, and end within the manifest's offsets.
    pub(crate) fn is_ordered(&self) -> bool {
        let ends = self.segments.iter().map(|segment| segment.offsets.end);
        [Offset(0), self.offsets.start]
            .into_iter()
            .chain(ends)
            .chain([self.offsets.end])
            .is_sorted()
            && self
                .segments
                .is_sorted_by(|earlier, later| earlier.offsets.end <= later.offsets.start)
    }
}

//! The format of an object with tails.

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, Uuid};

use super::Tail;
use crate::encoding::{Decoder, Encoder, seal, unseal};

impl Tail {
    /// The first bytes of the object.
    pub const KIND: [u8; 4] = *b"DTL0";

    /// Encodes tails as one object.
    #[must_use]
    pub fn encode_all(tails: &[Self]) -> Bytes {
        let mut out = Encoder::default();
        out.list(tails, |out, tail| {
            let (TopicId(Uuid(topic_id)), PartitionIndex(index)) = tail.partition;
            out.bytes(&topic_id);
            out.numbers([
                index.into(),
                tail.leader_epoch.0.into(),
                tail.offsets.start.0,
                tail.offsets.end.0,
            ]);
            out.epochs(&tail.epochs);
            out.numbers([tail.last_stable_offset.0, tail.newest_ms]);
            out.bytes(&tail.batches);
        });

        seal(Self::KIND, &out.0)
    }

    /// Reads an object, to which the batches then refer. `None` if it is damaged.
    #[must_use]
    pub fn decode_all(object: &Bytes) -> Option<Vec<Self>> {
        let mut from = Decoder(unseal(Self::KIND, object)?);
        let tails = from.list(|from| {
            let topic_id = TopicId(Uuid(from.bytes()?.try_into().ok()?));
            let partition = (topic_id, PartitionIndex(from.number()?));
            let leader_epoch = LeaderEpoch(from.number()?);
            let offsets = Offset(from.number()?)..Offset(from.number()?);
            let epochs = from.epochs()?;
            let last_stable_offset = Offset(from.number()?);
            let newest_ms = from.number()?;
            let batches = object.slice_ref(from.bytes()?);

            let size_bytes = batches.len() as u64;
            let is_valid = offsets.start >= Offset(0) && !offsets.is_empty();
            let tail = Self {
                partition,
                leader_epoch,
                offsets,
                epochs,
                last_stable_offset,
                newest_ms,
                size_bytes,
                batches,
            };

            is_valid.then_some(tail)
        })?;

        from.0.is_empty().then_some(tails)
    }
}

//! The encoding of the objects that describe records: four bytes that name kind and version, the content, and a CRC-32C
//! of both. Numbers are Kafka's signed varints, because a manifest is uploaded whole for every change.

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};

/// The CRC-32C of `bytes`.
pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Makes an object of this kind.
#[must_use]
pub fn seal(kind: [u8; 4], content: &[u8]) -> Bytes {
    let mut bytes = [&kind, content, &[0; 4]].concat();
    let (covered, end) = bytes.split_at_mut(kind.len() + content.len());
    end.copy_from_slice(&checksum(covered).to_be_bytes());
    bytes.into()
}

/// The content of an object. `None` if it is damaged, or of another kind.
#[must_use]
pub fn unseal(kind: [u8; 4], bytes: &[u8]) -> Option<&[u8]> {
    let (covered, stored) = bytes.split_last_chunk()?;
    let content = covered.strip_prefix(&kind)?;
    let is_intact = checksum(covered).to_be_bytes() == *stored;
    is_intact.then_some(content)
}

#[derive(Default)]
pub(crate) struct Encoder(pub(crate) Vec<u8>);

impl Encoder {
    pub(crate) fn numbers<const N: usize>(&mut self, numbers: [i64; N]) {
        for number in numbers {
            let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
            while rest >= 0x80 {
                self.0.push(rest as u8 | 0x80);
                rest >>= 7;
            }

            self.0.push(rest as u8);
        }
    }

    pub(crate) fn list<T>(&mut self, items: &[T], mut encode: impl FnMut(&mut Self, &T)) {
        self.numbers([items.len() as i64]);
        for item in items {
            encode(self, item);
        }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.numbers([bytes.len() as i64]);
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn epochs(&mut self, epochs: &[(LeaderEpoch, Offset)]) {
        self.list(epochs, |out, (epoch, start)| {
            out.numbers([epoch.0.into(), start.0])
        });
    }
}

/// Reads the content of an object. Its methods return `None` for anything that an [`Encoder`] has not written.
pub(crate) struct Decoder<'a>(pub(crate) &'a [u8]);

impl<'a> Decoder<'a> {
    pub(crate) fn number<T: TryFrom<i64>>(&mut self) -> Option<T> {
        let size = self.0.iter().take(10).position(|byte| *byte < 0x80)? + 1;
        let bits = self
            .0
            .split_off(..size)?
            .iter()
            .rev()
            .fold(0_u64, |bits, byte| bits << 7 | u64::from(byte & 0x7f));

        ((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed())
            .try_into()
            .ok()
    }

    /// Reads the difference to `base`.
    pub(crate) fn after(&mut self, base: i64) -> Option<i64> {
        Some(base.wrapping_add(self.number()?))
    }

    pub(crate) fn list<T>(
        &mut self,
        mut decode: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items: Vec<T> = (0..self.number::<usize>()?)
            .map(|_| decode(self))
            .collect::<Option<_>>()?;
        items.shrink_to_fit();
        Some(items)
    }

    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let size_bytes: usize = self.number()?;
        self.0.split_off(..size_bytes)
    }

    pub(crate) fn epochs(&mut self) -> Option<Vec<(LeaderEpoch, Offset)>> {
        self.list(|from| Some((LeaderEpoch(from.number()?), Offset(from.number()?))))
    }
}

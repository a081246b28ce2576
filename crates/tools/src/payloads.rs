//! The values of the records in performance tests.

use bytes::Bytes;

use crate::splittable_random::SplittableRandom;

/// The least length of the random text: more than the largest batch, so that no codec finds a repetition.
const LETTERS_BYTES_MIN: usize = 1 << 20;

/// A source of values.
pub(crate) enum Payloads {
    /// Successive parts of a text of random capital letters. Making new ones for each record would cost more than
    /// sending them.
    Letters { text: Bytes, size_bytes: usize },
    /// A random one of these.
    Samples(Vec<Bytes>),
    /// The number of the record.
    Numbers,
}

impl Payloads {
    pub(crate) fn letters(size_bytes: usize, seed: i64) -> Self {
        let mut random = SplittableRandom::new(seed);
        let text: Vec<u8> = (0..LETTERS_BYTES_MIN + size_bytes)
            .map(|_| b'A' + random.below(26) as u8)
            .collect();

        Self::Letters {
            text: text.into(),
            size_bytes,
        }
    }

    /// The value of the record with this number.
    pub(crate) fn value(&self, number: u64, random: &mut SplittableRandom) -> Bytes {
        match self {
            Self::Letters { text, size_bytes } => {
                let start = (number as usize).wrapping_mul(*size_bytes) % LETTERS_BYTES_MIN;
                text.slice(start..start + size_bytes)
            }
            Self::Samples(samples) => samples[random.below(samples.len() as u32) as usize].clone(),
            Self::Numbers => number.to_string().into(),
        }
    }
}

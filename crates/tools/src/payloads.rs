//! The values of the records in performance tests.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use dohle_seams::Randomness;
use dohle_seams::live::LiveRandomness;

/// More than the largest batch, so that no codec finds a repetition.
const LETTERS_BYTES_MIN: usize = 1 << 20;

/// A source of values.
pub(crate) enum Payloads {
    /// Successive parts of a text of random capital letters. Making new ones for each record would cost more than sending them.
    Letters { text: Bytes, size_bytes: usize },
    /// A random one of these.
    Samples(Vec<Bytes>),
    /// The number of the record.
    Numbers,
}

impl Payloads {
    pub(crate) fn letters(size_bytes: usize) -> Self {
        let mut text = vec![0; LETTERS_BYTES_MIN + size_bytes];
        LiveRandomness.fill(&mut text);
        text.iter_mut().for_each(|byte| *byte = b'A' + *byte % 26);
        Self::Letters { text: text.into(), size_bytes }
    }

    /// The value of the record with this number.
    pub(crate) fn value(&self, number: u64) -> Bytes {
        match self {
            Self::Letters { text, size_bytes } => {
                let start = (number as usize).wrapping_mul(*size_bytes) % LETTERS_BYTES_MIN;
                text.slice(start..start + size_bytes)
            }
            Self::Samples(samples) => {
                // The same choices in every run.
                let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(number);
                samples[hash as usize % samples.len()].clone()
            }
            Self::Numbers => number.to_string().into(),
        }
    }
}

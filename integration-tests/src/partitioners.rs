//! The default partitioners of clients. Clients of different vendors share topics, so each of these must not change.

/// How a client derives a record's partition from its key by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partitioner {
    /// The Java client's: murmur2, without its sign bit.
    Murmur2,
    /// The one of @platformatic/kafka: murmur2, with its sign bit.
    Murmur2Unsigned,
    /// The one of librdkafka: CRC-32.
    Crc32,
    /// The one of sarama, and of kafka-go if it is to keep keys together: the absolute value of the remainder of 32-bit
    /// FNV-1a, read as a signed number.
    Fnv1a,
}

impl Partitioner {
    /// The partition, starting at 0, of a record with this key in a topic with `partitions` partitions, which must not
    /// be 0.
    #[must_use]
    pub fn partition(self, key: &[u8], partitions: u32) -> u32 {
        match self {
            Self::Murmur2 => (murmur2(key) & 0x7fff_ffff) % partitions,
            Self::Murmur2Unsigned => murmur2(key) % partitions,
            Self::Crc32 => crc32fast::hash(key) % partitions,
            // The magnitude of a remainder does not depend on signs.
            Self::Fnv1a => fnv1a(key).cast_signed().unsigned_abs() % partitions,
        }
    }
}

/// 32-bit MurmurHash2 with Kafka's seed.
fn murmur2(bytes: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    const SEED: u32 = 0x9747_b28c;

    // Only the low 32 bits of the length count, and no key is longer.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "keys are shorter than 4 GiB"
    )]
    let mut hash = SEED ^ bytes.len() as u32;

    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        let mut word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        word ^= word >> 24;
        hash = hash.wrapping_mul(FACTOR) ^ word.wrapping_mul(FACTOR);
    }

    if !rest.is_empty() {
        for (place, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * place);
        }
        hash = hash.wrapping_mul(FACTOR);
    }

    hash ^= hash >> 13;
    hash = hash.wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn murmur2_matches_kafka() {
        let hash = |text: &str| murmur2(text.as_bytes()).cast_signed();
        assert_eq!(hash("21"), -973_932_308);
        assert_eq!(hash("abc"), 479_470_107);
        assert_eq!(hash("foobar"), -790_332_482);
        assert_eq!(hash("a-little-bit-long-string"), -985_981_536);
        assert_eq!(
            hash("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8"),
            -58_897_971
        );
    }

    #[test]
    fn fnv1a_matches_published_values() {
        assert_eq!(fnv1a(b""), 0x811c_9dc5);
        assert_eq!(fnv1a(b"foobar"), 0xbf9c_f968);
    }

    #[test]
    fn crc32_matches_published_value() {
        assert_eq!(
            Partitioner::Crc32.partition(b"123456789", u32::MAX),
            0xcbf4_3926
        );
    }
}

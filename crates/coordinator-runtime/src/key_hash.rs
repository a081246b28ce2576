//! Maps keys to partitions of an internal topic.

/// Returns the partition for `key`: its [`key_hash`] modulo `partition_count`, which must be positive.
#[must_use]
pub fn partition_for(key: &str, partition_count: i32) -> i32 {
    key_hash(key) % partition_count
}

/// Returns the absolute value of Java's `String.hashCode`, which is computed over UTF-16 units. A hash of `i32::MIN`
/// counts as 0.
#[must_use]
pub fn key_hash(key: &str) -> i32 {
    let hash = key.encode_utf16().fold(0_i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    hash.checked_abs().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_hash_as_in_java() {
        // "hello".hashCode() is 99162322, "Aa" and "BB" collide, and the hash of "polygenelubricants" is the smallest
        // integer.
        assert_eq!(partition_for("hello", 50), 99_162_322 % 50);
        assert_eq!(partition_for("Aa", 50), partition_for("BB", 50));
        assert_eq!(partition_for("polygenelubricants", 50), 0);
        assert_eq!(partition_for("", 50), 0);
    }

    #[test]
    fn characters_outside_the_basic_plane_count_as_two_units() {
        // 0xD83D * 31 + 0xDE00.
        assert_eq!(partition_for("\u{1F600}", i32::MAX), 0xD83D * 31 + 0xDE00);
    }
}

//! The order of a Java `HashMap`. Kafka lists names in that order within a message or a line, and scripts compare such
//! texts.

/// The number of buckets of a map that was created without a size.
pub const DEFAULT_BUCKETS: usize = 16;

/// Java's `String.hashCode`.
#[must_use]
pub fn string_hash(text: &str) -> u32 {
    text.encode_utf16().fold(0, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(unit.into())
    })
}

/// Orders items as a Java map would return them that began with `buckets_min` buckets, a power of two, and received
/// them in this order.
#[must_use]
pub fn in_buckets<T>(mut items: Vec<T>, buckets_min: usize, hash: impl Fn(&T) -> u32) -> Vec<T> {
    // The table grows when it is three quarters full.
    let buckets = (items.len() * 4)
        .div_ceil(3)
        .next_power_of_two()
        .max(buckets_min);

    // Stable: within a bucket, the order is that of insertion.
    items.sort_by_cached_key(|item| {
        let hash = hash(item);
        (hash ^ (hash >> 16)) as usize & (buckets - 1)
    });

    items
}

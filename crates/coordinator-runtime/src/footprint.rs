//! Estimates of the heap memory of common types, for
//! [`Coordinator::memory_bytes`](crate::Coordinator::memory_bytes).

/// The number of entries for which every node of a `BTreeMap` has room.
const NODE_CAPACITY: usize = 11;
/// Keys that arrive in order leave the nodes with this many entries. Any other order fills them better.
const NODE_ENTRIES_MIN: usize = 6;
/// The counts of an `Arc`, or the header of a node.
const HEADER_BYTES: usize = 16;

/// The bytes that the allocator takes for a block of this size. Its size classes are up to a quarter apart.
#[must_use]
pub const fn block_bytes(size_bytes: usize) -> usize {
    (size_bytes + size_bytes / 8).next_multiple_of(16)
}

/// The heap bytes of an `Arc<T>`, without what `T` points to.
#[must_use]
pub const fn shared_bytes<T>() -> usize {
    block_bytes(HEADER_BYTES + size_of::<T>())
}

/// The heap bytes of a `String` or an `Arc<str>`.
#[must_use]
pub const fn text_bytes(text: &str) -> usize {
    if text.is_empty() {
        0
    } else {
        block_bytes(HEADER_BYTES + text.len())
    }
}

/// The heap bytes of a list of strings.
#[must_use]
pub fn texts_bytes(texts: &[String]) -> usize {
    block_bytes(size_of_val(texts)) + texts.iter().map(|text| text_bytes(text)).sum::<usize>()
}

/// The bytes of a `BTreeMap<K, V>` with `len` entries, without what they point to. For a `BTreeSet`, `V` is `()`.
#[must_use]
pub const fn tree_bytes<K, V>(len: usize) -> usize {
    let nodes = if len <= NODE_CAPACITY {
        len.div_ceil(NODE_CAPACITY)
    } else {
        len / NODE_ENTRIES_MIN + 1
    };
    nodes * node_bytes::<K, V>()
}

/// The bytes by which one more entry grows a large `BTreeMap<K, V>`, on average.
#[must_use]
pub const fn entry_bytes<K, V>() -> usize {
    node_bytes::<K, V>().div_ceil(NODE_ENTRIES_MIN)
}

const fn node_bytes<K, V>() -> usize {
    block_bytes(HEADER_BYTES + NODE_CAPACITY * (size_of::<K>() + size_of::<V>()))
}

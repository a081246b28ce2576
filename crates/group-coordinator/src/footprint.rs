//! Estimates of the memory of what several kinds of groups have. Each group adds up its own parts.

use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::footprint::{
    block_bytes, entry_bytes, shared_bytes, text_bytes, tree_bytes,
};

use crate::cluster_view::ClusterView;
use crate::group::Group;
use crate::modern::partitions::Partition;

/// The size of an entry of a persistent map, which has a block for its node and one for its key and value.
pub(crate) const SHARED_ENTRY_BYTES: usize = 112;
/// The size of a partition in the target and in the assignment of a consumer or share group, with its owner.
pub(crate) const PARTITION_BYTES: usize = 208;
/// The size of a task in the target and in the assignment of a streams group, with its holder.
pub(crate) const TASK_BYTES: usize = 480;

/// The size of a group's entry among the groups, and of its id.
pub(crate) fn group_bytes(id: &str) -> usize {
    entry_bytes::<Arc<str>, Group>() + text_bytes(id)
}

/// The size of a member's entry in a persistent map whose values are `Arc<T>`, without what `T` points to. After a
/// load, each map has its own copy of the id.
pub(crate) fn member_entry_bytes<T>(member_id: &str) -> usize {
    SHARED_ENTRY_BYTES + shared_bytes::<T>() + text_bytes(member_id)
}

/// The size of a set of `count` partitions, each with a `V`.
pub(crate) fn partitions_bytes<V>(count: usize) -> usize {
    tree_bytes::<Partition, V>(count)
}

/// The total number of partitions of the named topics that exist.
pub(crate) fn partition_count<'n>(
    cluster: &dyn ClusterView,
    names: impl Iterator<Item = &'n str>,
) -> usize {
    let topics = names.filter_map(|name| cluster.topic(name));
    topics
        .map(|topic| usize::try_from(topic.partition_count).unwrap_or(0))
        .sum()
}

/// The total size of the texts that are present.
pub(crate) fn optional_texts_bytes<const N: usize>(texts: [&Option<String>; N]) -> usize {
    texts
        .into_iter()
        .flatten()
        .map(|text| text_bytes(text))
        .sum()
}

/// The size of a classic member's protocol, whose name the group counts as well.
pub(crate) fn protocol_bytes(name: &str, metadata: &Bytes) -> usize {
    size_of::<(String, Bytes)>() + 2 * text_bytes(name) + block_bytes(metadata.len())
}

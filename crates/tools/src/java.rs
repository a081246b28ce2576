//! Text as Java writes it.

use std::fmt::Display;

use dohle_client::PartitionName;
use dohle_config::hash_order::{DEFAULT_BUCKETS, in_buckets, string_hash};
pub(crate) use dohle_record_formats::java::{double, float};

/// Orders items as a `HashMap` of Java returns them, because Kafka's tools print the settings of a topic in that order.
pub(crate) fn hash_order<T>(items: Vec<T>, name: impl Fn(&T) -> &str) -> Vec<T> {
    in_buckets(items, DEFAULT_BUCKETS, |item| string_hash(name(item)))
}

/// Like [`hash_order`], for a map that was created for just this number of items.
pub(crate) fn tight_hash_order<T>(items: Vec<T>, name: impl Fn(&T) -> &str) -> Vec<T> {
    in_buckets(items, 1, |item| string_hash(name(item)))
}

/// Like [`hash_order`], for a map whose keys are partitions.
pub(crate) fn partition_order<T>(
    items: impl IntoIterator<Item = (PartitionName, T)>,
) -> Vec<(PartitionName, T)> {
    in_buckets(
        items.into_iter().collect(),
        DEFAULT_BUCKETS,
        |((topic, index), _)| {
            index
                .cast_unsigned()
                .wrapping_add(31)
                .wrapping_mul(31)
                .wrapping_add(string_hash(topic))
        },
    )
}

/// A partition: `orders-0`.
pub(crate) fn partition((topic, index): &PartitionName) -> String {
    format!("{topic}-{index}")
}

/// The names of partitions in the order of a `HashSet`.
pub(crate) fn partition_set(partitions: impl IntoIterator<Item = PartitionName>) -> Vec<String> {
    partition_order(partitions.into_iter().map(|name| (name, ())))
        .iter()
        .map(|(name, ())| partition(name))
        .collect()
}

/// Items with a separator between them.
pub(crate) fn joined(items: impl IntoIterator<Item: Display>, separator: &str) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .collect::<Vec<_>>()
        .join(separator)
}

/// A list: `[a, b]`.
pub(crate) fn list(items: impl IntoIterator<Item: Display>) -> String {
    format!("[{}]", joined(items, ", "))
}

/// An `Optional` or one of its relatives: `OptionalLong[3]`, `OptionalLong.empty`.
pub(crate) fn optional(class: &str, value: Option<impl Display>) -> String {
    value.map_or_else(
        || format!("{class}.empty"),
        |value| format!("{class}[{value}]"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_ordered_by_their_hashes() {
        let names = ["retention.ms", "flush.ms", "min.insync.replicas"];
        let filler: Vec<String> = (0..32).map(|number| format!("filler-{number}")).collect();
        let all = names
            .into_iter()
            .chain(filler.iter().map(String::as_str))
            .collect();
        let ordered = hash_order(all, |name| name);
        let ordered: Vec<_> = ordered
            .into_iter()
            .filter(|name| names.contains(name))
            .collect();
        assert_eq!(ordered, ["min.insync.replicas", "flush.ms", "retention.ms"]);
    }
}

//! Counts how often a request names the same thing.
//!
//! Kafka answers most repeated names again and again, so a small request can have a response of any size. A node with
//! limited memory leaves out the later repetitions. Everything that was asked for is still in the response.

use std::collections::BTreeMap;

/// How often the same name is answered. A client that names something twice by accident still gets the response of
/// Kafka.
const MENTIONS_MAX: u8 = 2;

/// How often a request has named each key so far.
pub(crate) struct Mentions<K>(BTreeMap<K, u8>);

impl<K> Default for Mentions<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Mentions<K> {
    /// Counts a mention, and returns whether it is answered.
    pub(crate) fn admit(&mut self, key: K) -> bool {
        let count = self.0.entry(key).or_default();
        *count = count.saturating_add(1);
        *count <= MENTIONS_MAX
    }
}

/// Removes the names that are repeated too often.
pub(crate) fn limit_names(names: &mut Vec<String>) {
    let mut mentions = Mentions::default();
    names.retain(|name| mentions.admit(name.clone()));
}

/// How often a request has named each partition so far, also in different entries for one topic.
#[derive(Default)]
pub(crate) struct PartitionMentions<T>(BTreeMap<T, Mentions<i32>>);

impl<T: Ord> PartitionMentions<T> {
    /// Removes the partitions that are repeated too often. Returns `false` if that has emptied the list.
    pub(crate) fn limit<P>(
        &mut self,
        topic: T,
        partitions: &mut Vec<P>,
        index: impl Fn(&P) -> i32,
    ) -> bool {
        let mentions = self.0.entry(topic).or_default();
        let count = partitions.len();
        partitions.retain(|partition| mentions.admit(index(partition)));
        count == 0 || !partitions.is_empty()
    }
}

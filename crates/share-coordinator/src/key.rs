//! The key of a share partition, which determines its coordinator.

use std::fmt;
use std::sync::Arc;

use dohle_coordinator_runtime::key_hash;
use dohle_model::{PartitionIndex, TopicId};

/// A partition of a topic as one share group sees it. Cloning is cheap and creating is not, so callers keep their keys.
/// It is displayed as Kafka's coordinator key, `GROUP:TOPIC_ID:PARTITION`. The order of keys is fixed, but has no
/// meaning.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    /// The hash of the coordinator key. It comes first, so that most comparisons look at nothing else.
    hash: i32,
    topic_id: TopicId,
    partition: PartitionIndex,
    group_id: Arc<str>,
}

impl SharePartitionKey {
    /// Creates the key of a partition in a group.
    #[must_use]
    pub fn new(
        group_id: impl Into<Arc<str>>,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> Self {
        let key = Self {
            hash: 0,
            topic_id,
            partition,
            group_id: group_id.into(),
        };

        Self {
            hash: key_hash(&key.to_string()),
            ..key
        }
    }

    /// Parses a coordinator key. The group id may contain colons. Returns `None` if a part is missing or malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // Java's `split`, which Kafka uses, drops empty parts at the end.
        let (rest, partition) = text.trim_end_matches(':').rsplit_once(':')?;
        let (group_id, topic_id) = rest.rsplit_once(':')?;

        // Java's decoder accepts base64 with its padding, too.
        let topic_id = topic_id.strip_suffix("==").unwrap_or(topic_id);
        let topic_id = TopicId(topic_id.parse().ok()?);
        let partition = PartitionIndex(partition.parse().ok()?);
        group_id
            .chars()
            .any(|character| character > ' ')
            .then(|| Self::new(group_id, topic_id, partition))
    }

    /// The id of the share group.
    #[must_use]
    pub fn group_id(&self) -> &Arc<str> {
        &self.group_id
    }

    /// The id of the topic.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The partition of the topic.
    #[must_use]
    pub fn partition(&self) -> PartitionIndex {
        self.partition
    }

    /// The partition of `__share_group_state` that stores this share partition. `partition_count` must be positive.
    #[must_use]
    pub fn state_partition(&self, partition_count: i32) -> i32 {
        self.hash % partition_count
    }
}

impl fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group_id, self.topic_id, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str = "MkU3OEVBNTcwNTJENDM2Qg";

    #[test]
    fn coordinator_keys_are_parsed_from_the_right() {
        let key = SharePartitionKey::parse(&format!("a:b:{TOPIC}:7")).unwrap();
        assert_eq!(
            (&**key.group_id(), key.partition()),
            ("a:b", PartitionIndex(7))
        );
        assert_eq!(key.to_string(), format!("a:b:{TOPIC}:7"));
    }

    #[test]
    fn all_spellings_of_a_key_have_one_coordinator() {
        // Kafka 4.3.1 chooses this partition.
        let expected = 42;
        for text in [
            format!("g:{TOPIC}:7"),
            format!("g:{TOPIC}:+07"),
            format!("g:{TOPIC}==:7::"),
        ] {
            assert_eq!(
                SharePartitionKey::parse(&text).unwrap().state_partition(50),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn malformed_keys_are_refused() {
        for text in [
            "",
            "g",
            "g:topic:0",
            &format!("{TOPIC}:0"),
            &format!(" :{TOPIC}:0"),
            &format!("g:{TOPIC}:x"),
        ] {
            assert_eq!(SharePartitionKey::parse(text), None, "{text}");
        }
    }
}

//! Sets of partitions, and their grouping by topic in messages and records.

use std::collections::BTreeSet;

use dohle_model::{PartitionIndex, TopicId, Uuid};

/// The id of a topic, and the index of one of its partitions.
pub(crate) type Partition = (TopicId, PartitionIndex);

pub(crate) type Partitions = BTreeSet<Partition>;

/// Groups sorted partitions by topic.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut partitions = partitions.into_iter().peekable();
    std::iter::from_fn(move || {
        let topic = partitions.peek()?.0;
        let numbers = std::iter::from_fn(|| partitions.next_if(|partition| partition.0 == topic));
        Some((topic.0, numbers.map(|partition| partition.1.0).collect()))
    })
}

/// The partitions of one topic in a message or record.
pub(crate) fn of_topic(topic: Uuid, numbers: &[i32]) -> impl Iterator<Item = Partition> {
    numbers
        .iter()
        .map(move |number| (TopicId(topic), PartitionIndex(*number)))
}

//! The hash of a group's topics, whose change starts a rebalance. It equals Kafka's, so that a group can move between
//! the two without one.

use std::collections::BTreeMap;

use dohle_model::TopicName;
use twox_hash::XxHash3_64;

use crate::cluster_view::{ClusterView, KnownTopic, MetadataChange};

/// The hashes of the topics that groups have used since these topics, or any racks, last changed.
#[derive(Debug, Default)]
pub(crate) struct TopicHashes(BTreeMap<TopicName, u64>);

impl TopicHashes {
    /// The hash of the topics with the sorted `names` that exist, or 0 if none does.
    pub(crate) fn of_all<'a>(
        &mut self,
        names: impl Iterator<Item = &'a str>,
        cluster: &dyn ClusterView,
    ) -> i64 {
        let hashes: Vec<u8> = names
            .filter_map(|name| self.of(name, cluster))
            .flat_map(u64::to_le_bytes)
            .collect();
        if hashes.is_empty() {
            0
        } else {
            XxHash3_64::oneshot(&hashes).cast_signed()
        }
    }

    pub(crate) fn forget(&mut self, change: &MetadataChange) {
        if change.racks {
            self.0.clear();
        }
        for name in &change.topics {
            self.0.remove(name);
        }
    }

    fn of(&mut self, name: &str, cluster: &dyn ClusterView) -> Option<u64> {
        if let Some(hash) = self.0.get(name) {
            return Some(*hash);
        }

        let topic = cluster.topic(name)?;
        let hash = hash_of(&topic, cluster);
        self.0.insert(topic.name, hash);
        Some(hash)
    }
}

fn hash_of(topic: &KnownTopic, cluster: &dyn ClusterView) -> u64 {
    const FORMAT: u8 = 0;

    let mut bytes = vec![FORMAT];
    bytes.extend(topic.id.0.0.chunks(8).flat_map(|half| half.iter().rev()));
    bytes.extend(text(&topic.name));
    bytes.extend(topic.partition_count.to_le_bytes());

    for (partition, mut racks) in (0_i32..).zip(cluster.racks(topic.id)) {
        bytes.extend(partition.to_le_bytes());
        racks.sort_unstable();
        for rack in &racks {
            bytes.extend(length(rack).into_iter().chain(text(rack)));
        }
    }

    XxHash3_64::oneshot(&bytes)
}

/// A string as Kafka hashes it: UTF-16, followed by the length.
fn text(text: &str) -> impl Iterator<Item = u8> {
    text.encode_utf16()
        .flat_map(u16::to_le_bytes)
        .chain(length(text))
}

fn length(text: &str) -> [u8; 4] {
    u32::try_from(text.encode_utf16().count())
        .unwrap_or(u32::MAX)
        .to_le_bytes()
}

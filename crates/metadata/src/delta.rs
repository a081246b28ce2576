//! The difference between two images.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_model::{BrokerId, PartitionIndex, TopicId, TopicName};
use dohle_security::Acls;

use crate::accounts::Accounts;
use crate::config_resource::ConfigResource;
use crate::image::Image;
use crate::mirrors::Mirrors;
use crate::topic_image::{PartitionImage, TopicImage};

/// The keys of everything that a change touched. The images before and after show the details. A
/// touched item may be unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedKeys {
    pub(crate) topics: BTreeSet<TopicId>,
    /// The touched partitions of those `topics` that were not touched as a whole.
    partitions: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
    pub(crate) topic_configs: BTreeSet<TopicName>,
    pub(crate) brokers: BTreeSet<BrokerId>,
    pub(crate) broker_configs: BTreeSet<Option<BrokerId>>,
    pub(crate) client_metrics: BTreeSet<String>,
    pub(crate) group_configs: BTreeSet<String>,
    pub(crate) controllers: BTreeSet<i32>,
    pub(crate) features: BTreeSet<String>,
    pub(crate) producer_ids: bool,
    pub(crate) acls: bool,
    pub(crate) accounts: bool,
    pub(crate) dohle_state: bool,
    pub(crate) mirrors: bool,
}

impl ChangedKeys {
    /// Topics that were created or deleted, or that have created or changed partitions. Topics with only
    /// configuration changes are not included.
    pub fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.topics.iter().copied()
    }

    /// The partitions of `topic` that were created or changed, ordered by index. This costs nothing if there are none.
    pub fn partitions_of<'a>(
        &'a self,
        topic: &'a TopicImage,
    ) -> impl Iterator<Item = (PartitionIndex, &'a PartitionImage)> {
        let some = self.partitions.get(&topic.id);
        let all = (some.is_none() && self.topics.contains(&topic.id)).then(|| topic.partitions());
        let some = some
            .into_iter()
            .flatten()
            .filter_map(|index| Some((*index, topic.partition(*index)?)));
        all.into_iter().flatten().chain(some)
    }

    /// Topics with configuration overrides that were set or removed, including deleted topics.
    pub fn topic_configs(&self) -> impl Iterator<Item = TopicName> {
        self.topic_configs.iter().cloned()
    }

    /// Brokers that were registered, unregistered, fenced, or otherwise changed.
    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers.iter().copied()
    }

    /// Brokers with configuration overrides that were set or removed. `None` stands for the cluster-wide defaults.
    pub fn broker_configs(&self) -> impl Iterator<Item = Option<BrokerId>> {
        self.broker_configs.iter().copied()
    }

    /// Client metrics subscriptions with changed configuration.
    pub fn client_metrics(&self) -> impl Iterator<Item = &str> {
        self.client_metrics.iter().map(String::as_str)
    }

    /// Groups with configuration overrides that were set or removed.
    pub fn group_configs(&self) -> impl Iterator<Item = &str> {
        self.group_configs.iter().map(String::as_str)
    }

    /// Controllers that were registered or unregistered.
    pub fn controllers(&self) -> impl Iterator<Item = i32> {
        self.controllers.iter().copied()
    }

    /// Features whose level was set.
    pub fn features(&self) -> impl Iterator<Item = &str> {
        self.features.iter().map(String::as_str)
    }

    /// Whether a block of producer ids was allocated.
    #[must_use]
    pub fn producer_ids(&self) -> bool {
        self.producer_ids
    }

    /// Whether ACLs were added or removed.
    #[must_use]
    pub fn acls(&self) -> bool {
        self.acls
    }

    /// Whether credentials, quotas or delegation tokens were set or removed.
    #[must_use]
    pub fn accounts(&self) -> bool {
        self.accounts
    }

    /// Whether mirrors, the states of their topics or the failures of their partitions have changed.
    #[must_use]
    pub fn mirrors(&self) -> bool {
        self.mirrors
    }

    /// Whether nothing was touched.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Notes a change of a topic and of all its partitions.
    pub(crate) fn touch_topic(&mut self, id: TopicId) {
        self.topics.insert(id);
        self.partitions.remove(&id);
    }

    pub(crate) fn touch_partition(&mut self, id: TopicId, index: PartitionIndex) {
        if self.topics.insert(id) {
            self.partitions.insert(id, [index].into());
        } else if let Some(partitions) = self.partitions.get_mut(&id) {
            partitions.insert(index);
        }
    }

    /// The keys of everything in an image.
    fn of_all(image: &Image) -> Self {
        let mut touched = Self {
            topics: image.topic_names.keys().copied().collect(),
            brokers: image.brokers.keys().copied().collect(),
            controllers: image.controllers.keys().copied().collect(),
            features: image.features.keys().cloned().collect(),
            producer_ids: image.next_producer_id > 0,
            acls: image.acls != Acls::default(),
            accounts: image.accounts != Accounts::default(),
            dohle_state: image.dohle_state != Arc::default(),
            mirrors: image.mirrors != Mirrors::default(),
            ..Self::default()
        };

        for resource in image.configs.keys() {
            match resource {
                ConfigResource::Topic(name) => {
                    touched.topic_configs.insert(name.clone());
                }
                ConfigResource::Broker(id) => {
                    touched.broker_configs.insert(*id);
                }
                ConfigResource::ClientMetrics(name) => {
                    touched.client_metrics.insert(name.clone());
                }
                ConfigResource::Group(name) => {
                    touched.group_configs.insert(name.clone());
                }
            }
        }

        touched
    }

    fn union(&mut self, other: Self) {
        let Self {
            topics,
            mut partitions,
            topic_configs,
            brokers,
            broker_configs,
            client_metrics,
            group_configs,
            controllers,
            features,
            producer_ids,
            acls,
            accounts,
            dohle_state,
            mirrors,
        } = other;

        for id in topics {
            match partitions.remove(&id) {
                Some(indexes) => indexes
                    .into_iter()
                    .for_each(|index| self.touch_partition(id, index)),
                None => self.touch_topic(id),
            }
        }

        self.topic_configs.extend(topic_configs);
        self.brokers.extend(brokers);
        self.broker_configs.extend(broker_configs);
        self.client_metrics.extend(client_metrics);
        self.group_configs.extend(group_configs);
        self.controllers.extend(controllers);
        self.features.extend(features);
        self.producer_ids |= producer_ids;
        self.acls |= acls;
        self.accounts |= accounts;
        self.dohle_state |= dohle_state;
        self.mirrors |= mirrors;
    }
}

/// A change of the metadata: the image before, the image after, and the keys to compare.
#[derive(Clone, Debug, PartialEq)]
pub struct Delta {
    /// The image before.
    pub from: Arc<Image>,
    /// The image after.
    pub to: Arc<Image>,
    /// The keys of what changed.
    pub touched: ChangedKeys,
}

impl Delta {
    /// Merges two consecutive changes. `next` must start where this one ends.
    #[must_use]
    pub fn then(mut self, next: Self) -> Self {
        debug_assert_eq!(
            self.to.metadata_offset(),
            next.from.metadata_offset(),
            "deltas must be merged in order"
        );

        self.touched.union(next.touched);
        Self {
            from: self.from,
            to: next.to,
            touched: self.touched,
        }
    }

    /// The change from `from` to a snapshot: everything in either image counts as touched.
    #[must_use]
    pub fn to_snapshot(from: Arc<Image>, to: Arc<Image>) -> Self {
        let mut touched = ChangedKeys::default();
        for image in [&from, &to] {
            touched.union(ChangedKeys::of_all(image));
        }
        Self { from, to, touched }
    }
}

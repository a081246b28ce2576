//! The complete metadata of a cluster at one point in time.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use dohle_model::{BrokerId, PartitionIndex, TopicId, TopicName, colliding_name};
use dohle_security::Acls;
use rpds::RedBlackTreeMapSync;

use crate::accounts::Accounts;
use crate::broker_image::BrokerImage;
use crate::bucket_tokens::BucketTokens;
use crate::config_resource::ConfigResource;
use crate::controller_image::ControllerImage;
use crate::dohle_state::DohleState;
use crate::mirrors::Mirrors;
use crate::partition_counts::PartitionCounts;
use crate::topic_image::{PartitionImage, TopicImage};

/// A cluster's metadata as of one entry of the metadata log. Clones share their data and are nearly free. Only
/// [`Replay`](crate::Replay) creates modified images.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    pub(crate) metadata_offset: i64,
    pub(crate) features: RedBlackTreeMapSync<String, i16>,
    pub(crate) brokers: RedBlackTreeMapSync<BrokerId, BrokerImage>,
    pub(crate) controllers: RedBlackTreeMapSync<i32, ControllerImage>,
    pub(crate) topics: RedBlackTreeMapSync<TopicName, Arc<TopicImage>>,
    pub(crate) topic_names: RedBlackTreeMapSync<TopicId, TopicName>,
    pub(crate) partition_counts: Arc<PartitionCounts>,
    /// Topic names that contain `.` or `_`, by the form in which they collide.
    pub(crate) colliding_names: RedBlackTreeMapSync<String, Vec<TopicName>>,
    pub(crate) configs: RedBlackTreeMapSync<ConfigResource, RedBlackTreeMapSync<String, String>>,
    pub(crate) acls: Acls,
    pub(crate) accounts: Accounts,
    pub(crate) dohle_state: Arc<DohleState>,
    pub(crate) mirrors: Mirrors,
    pub(crate) bucket_tokens: BucketTokens,
    pub(crate) next_producer_id: i64,
    pub(crate) next_broker_epoch: i64,
}

impl Default for Image {
    /// The metadata before anything has been written.
    fn default() -> Self {
        Self {
            metadata_offset: -1,
            features: RedBlackTreeMapSync::new_sync(),
            brokers: RedBlackTreeMapSync::new_sync(),
            controllers: RedBlackTreeMapSync::new_sync(),
            topics: RedBlackTreeMapSync::new_sync(),
            topic_names: RedBlackTreeMapSync::new_sync(),
            partition_counts: Arc::default(),
            colliding_names: RedBlackTreeMapSync::new_sync(),
            configs: RedBlackTreeMapSync::new_sync(),
            acls: Acls::default(),
            accounts: Accounts::default(),
            dohle_state: Arc::default(),
            mirrors: Mirrors::default(),
            bucket_tokens: BucketTokens::default(),
            next_producer_id: 0,
            next_broker_epoch: 0,
        }
    }
}

impl Image {
    /// The raft index of the last entry that the image includes; -1 if there is none.
    #[must_use]
    pub fn metadata_offset(&self) -> i64 {
        self.metadata_offset
    }

    /// Returns the same metadata at a later entry that changes nothing.
    #[must_use]
    pub fn at(&self, metadata_offset: i64) -> Self {
        Self {
            metadata_offset,
            ..self.clone()
        }
    }

    /// Finds a topic by name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(name)
    }

    /// Finds a topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.topic_names.get(&id)?)
    }

    /// The topics, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.values()
    }

    /// The topics from a name on, which need not exist, ordered by name.
    pub fn topics_from<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.topics
            .range::<str, _>((Bound::Included(name), Bound::Unbounded))
            .map(|(_, topic)| topic)
    }

    /// The topics whose names begin with a prefix, ordered by name.
    pub fn topics_with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.topics_from(prefix)
            .take_while(move |topic| topic.name.starts_with(prefix))
    }

    /// The number of topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// Finds a topic other than `name` whose name differs only in `.` and `_`, because metrics
    /// cannot distinguish the two.
    #[must_use]
    pub fn colliding_topic(&self, name: &str) -> Option<&TopicName> {
        self.colliding_names
            .get(&colliding_name(name))?
            .iter()
            .find(|other| other.as_str() != name)
    }

    /// Every partition with its topic, ordered by name and index.
    pub fn partitions(
        &self,
    ) -> impl Iterator<Item = (&Arc<TopicImage>, PartitionIndex, &PartitionImage)> {
        self.topics().flat_map(|topic| {
            topic
                .partitions()
                .map(move |(index, partition)| (topic, index, partition))
        })
    }

    /// Sums over all partitions, which cost nothing to read.
    #[must_use]
    pub fn partition_counts(&self) -> &PartitionCounts {
        &self.partition_counts
    }

    /// The partitions without a leader, in the order of [`Self::partitions`]. Costs nothing if there are none.
    pub fn leaderless_partitions(
        &self,
    ) -> impl Iterator<Item = (&Arc<TopicImage>, PartitionIndex, &PartitionImage)> {
        self.partitions()
            .filter(|(.., partition)| partition.leader.is_none())
            .take(self.partition_counts.leaderless)
    }

    /// Finds a registered broker.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&BrokerImage> {
        self.brokers.get(&id)
    }

    /// The registered brokers, ordered by id.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerImage> {
        self.brokers.values()
    }

    /// Whether a broker may lead partitions and be assigned new ones.
    #[must_use]
    pub fn is_active(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(BrokerImage::is_active)
    }

    /// Finds a registered controller.
    #[must_use]
    pub fn controller(&self, id: i32) -> Option<&ControllerImage> {
        self.controllers.get(&id)
    }

    /// The registered controllers, ordered by id.
    pub fn controllers(&self) -> impl Iterator<Item = &ControllerImage> {
        self.controllers.values()
    }

    /// The configuration overrides of a topic, by property name.
    #[must_use]
    pub fn topic_overrides(&self, name: &TopicName) -> BTreeMap<String, String> {
        self.overrides(&ConfigResource::Topic(name.clone()))
    }

    /// The configuration overrides of one broker, or the cluster-wide defaults if `None`, by property name.
    #[must_use]
    pub fn broker_overrides(&self, id: Option<BrokerId>) -> BTreeMap<String, String> {
        self.overrides(&ConfigResource::Broker(id))
    }

    /// The configuration of a client metrics subscription, by property name; empty if there is no such subscription.
    #[must_use]
    pub fn client_metrics(&self, name: &str) -> BTreeMap<String, String> {
        self.overrides(&ConfigResource::ClientMetrics(name.to_owned()))
    }

    /// The configuration overrides of a group, by property name.
    #[must_use]
    pub fn group_overrides(&self, name: &str) -> BTreeMap<String, String> {
        self.overrides(&ConfigResource::Group(name.to_owned()))
    }

    /// Every resource with stored configuration, ordered by type and name.
    pub fn configured(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.keys()
    }

    /// The stored configuration of a resource, by property name.
    #[must_use]
    pub fn overrides(&self, resource: &ConfigResource) -> BTreeMap<String, String> {
        let configs = self
            .configs
            .get(resource)
            .into_iter()
            .flat_map(RedBlackTreeMapSync::iter);

        configs
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// One configuration override of a topic.
    #[must_use]
    pub fn topic_override(&self, topic: &TopicName, name: &str) -> Option<&str> {
        self.configs
            .get(&ConfigResource::Topic(topic.clone()))?
            .get(name)
            .map(String::as_str)
    }

    /// The finalized level of a feature, or `None` if it is off.
    #[must_use]
    pub fn feature_level(&self, name: &str) -> Option<i16> {
        self.features.get(name).copied()
    }

    /// The finalized features, ordered by name.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features
            .iter()
            .map(|(name, level)| (name.as_str(), *level))
    }

    /// The ACLs.
    #[must_use]
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The users' credentials, quotas and delegation tokens.
    #[must_use]
    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// The first producer id that has never been allocated.
    #[must_use]
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// The first broker epoch that has never been assigned.
    #[must_use]
    pub fn next_broker_epoch(&self) -> i64 {
        self.next_broker_epoch
    }

    /// Whether nothing has ever been written, so the cluster has yet to be bootstrapped.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self
            == Self {
                metadata_offset: self.metadata_offset,
                ..Self::default()
            }
    }
}

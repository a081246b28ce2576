//! Looks up the cluster's topics and the settings of groups for the group coordinator.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::{ServerConfig, ShareGroupConfig, StreamsGroupConfig, group_number};
use dohle_group_coordinator::{
    ClusterView, GroupSettings, KnownTopic, MetadataChange, Mirroring, StreamsSettings,
};
use dohle_metadata::{Delta, Image, TopicImage};
use dohle_model::{BrokerId, TopicId};
use dohle_protocol::mirrors::Truncations;

/// The published metadata image, and the effective settings.
#[derive(Debug)]
pub(crate) struct PublishedCluster {
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) settings: Arc<ArcSwap<ServerConfig>>,
}

impl ClusterView for PublishedCluster {
    fn topic(&self, name: &str) -> Option<KnownTopic> {
        self.image.load().topic(name).map(|topic| known(topic))
    }

    fn topic_by_id(&self, id: TopicId) -> Option<KnownTopic> {
        self.image.load().topic_by_id(id).map(|topic| known(topic))
    }

    fn topic_names(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<String> {
        self.image
            .load()
            .topics()
            .filter(|topic| is_wanted(&topic.name))
            .map(|topic| topic.name.to_string())
            .collect()
    }

    fn racks(&self, id: TopicId) -> Vec<Vec<String>> {
        let image = self.image.load();
        let racks_of = |replicas: &[BrokerId]| {
            replicas
                .iter()
                .filter_map(|id| rack(&image, *id).cloned())
                .collect()
        };

        replicas(&image, id).map(racks_of).collect()
    }

    fn truncations(&self) -> Truncations {
        self.image.load().mirrors().truncations()
    }

    fn mirroring(&self, id: TopicId) -> Option<Mirroring> {
        let image = self.image.load();
        let topic = image.mirrors().topic(id)?;
        Some(if topic.state.follows_source() {
            Mirroring::Following
        } else {
            Mirroring::StoppedAt(topic.changed_at_ms)
        })
    }

    fn share_group_settings(&self, group_id: &str) -> GroupSettings {
        let ShareGroupConfig {
            session_timeout,
            heartbeat_interval,
            assignment_interval,
            ..
        } = ShareGroupConfig::resolve(
            &self.settings.load(),
            &self.image.load().group_overrides(group_id),
        );

        GroupSettings {
            session_timeout,
            heartbeat_interval,
            assignment_interval,
            holds_heartbeats: None,
        }
    }

    fn streams_group_settings(&self, group_id: &str) -> StreamsSettings {
        let config = StreamsGroupConfig::resolve(
            &self.settings.load(),
            &self.image.load().group_overrides(group_id),
        );
        let StreamsGroupConfig {
            session_timeout,
            heartbeat_interval,
            assignment_interval,
            ..
        } = config;

        StreamsSettings {
            timing: GroupSettings {
                session_timeout,
                heartbeat_interval,
                assignment_interval,
                holds_heartbeats: None,
            },
            initial_rebalance_delay: config.initial_rebalance_delay,
            standby_replicas: config.num_standby_replicas as usize,
            rack_aware_tags: config.rack_aware_assignment_tags,
            task_offset_interval: config.task_offset_interval,
            acceptable_recovery_lag: config.acceptable_recovery_lag,
        }
    }

    fn group_settings(&self, group_id: &str) -> GroupSettings {
        let server = self.settings.load();
        let overrides = self.image.load().group_overrides(group_id);
        let time = |name| {
            Duration::from_millis(
                u64::try_from(group_number(&server, &overrides, name)).unwrap_or(0),
            )
        };

        GroupSettings {
            session_timeout: time("consumer.session.timeout.ms"),
            heartbeat_interval: time("consumer.heartbeat.interval.ms"),
            assignment_interval: time("consumer.assignment.interval.ms"),
            holds_heartbeats: overrides
                .get("consumer.heartbeat.hold.enable")
                .map(|it| it.trim().eq_ignore_ascii_case("true")),
        }
    }
}

/// The part of a change that matters to consumer, share and streams groups, if any. The frequent ones, of leaders and
/// in-sync replicas, do not.
pub(crate) fn change_for_groups(
    Delta {
        from, to, touched, ..
    }: &Delta,
) -> Option<MetadataChange> {
    let has_other_replicas = |id: &TopicId| match (from.topic_by_id(*id), to.topic_by_id(*id)) {
        (Some(before), Some(after)) if before.partition_count() == after.partition_count() => {
            touched.partitions_of(after).any(|(index, partition)| {
                before
                    .partition(index)
                    .is_none_or(|it| it.replicas != partition.replicas)
            })
        }
        _ => !replicas(from, *id).eq(replicas(to, *id)),
    };

    let ids = touched.topics().filter(has_other_replicas);
    let topics = ids.filter_map(|id| to.topic_by_id(id).or_else(|| from.topic_by_id(id)));
    let change = MetadataChange {
        topics: topics.map(|topic| topic.name.clone()).collect(),
        racks: touched.brokers().any(|id| rack(from, id) != rack(to, id)),
        acls: touched.acls(),
    };

    let has_other_settings =
        touched.group_configs().next().is_some() || touched.broker_configs().next().is_some();
    (has_other_settings || change != MetadataChange::default()).then_some(change)
}

fn rack(image: &Image, broker: BrokerId) -> Option<&String> {
    image.broker(broker)?.rack.as_ref()
}

/// The replicas of each partition of a topic.
fn replicas(image: &Image, topic: TopicId) -> impl Iterator<Item = &[BrokerId]> {
    image
        .topic_by_id(topic)
        .into_iter()
        .flat_map(|topic| topic.partitions())
        .map(|(_, it)| it.replicas.as_slice())
}

fn known(topic: &TopicImage) -> KnownTopic {
    let partition_count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
    KnownTopic {
        name: topic.name.clone(),
        id: topic.id,
        partition_count,
    }
}

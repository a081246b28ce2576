//! OffsetFetch: returns a group's committed offsets.

use dohle_model::{TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

use crate::cluster_view::ClusterView;
use crate::groups::Groups;
use crate::offsets::OffsetManager;
use crate::offsets::store::CommittedOffset;

/// An OffsetFetch request for one group.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    pub(crate) group_id: String,
    /// The sender, if it is a member of a consumer group.
    pub(crate) member_id: Option<String>,
    pub(crate) member_epoch: i32,
    /// The requested topics, or `None` for all offsets of the group.
    pub(crate) topics: Option<Vec<FetchTopic>>,
    /// Whether to withhold offsets that an open transaction may still change (KIP-447).
    pub(crate) require_stable: bool,
}

/// The requested partitions of one topic.
#[derive(Clone, Debug)]
pub(crate) struct FetchTopic {
    pub(crate) name: String,
    /// The id of the topic; zero if the request identifies the topic by name.
    pub(crate) topic_id: Uuid,
    pub(crate) partitions: Vec<i32>,
    /// The reason why the topic is not looked up, if any.
    pub(crate) refused: Option<ErrorCode>,
}

impl OffsetManager {
    /// Returns the requested offsets. A group, topic or partition without offsets yields -1 and no error.
    pub(crate) fn fetch(
        &self,
        groups: &Groups,
        cluster: &dyn ClusterView,
        fetch: Fetch,
    ) -> OffsetFetchResponseGroup {
        if let Some(group) = groups.get(&fetch.group_id)
            && let Err(code) = group.validate_fetch(&fetch)
        {
            return OffsetFetchResponseGroup {
                group_id: fetch.group_id,
                topics: Vec::new(),
                error_code: code.code(),
            };
        }

        let offsets = self.committed.of_group(&fetch.group_id);
        let offset_of = |topic: &str, partition: i32, committed: Option<&CommittedOffset>| {
            if fetch.require_stable && self.pending.contains(&fetch.group_id, topic, partition) {
                partition_without_offset(partition, ErrorCode::UnstableOffsetCommit)
            } else {
                match committed {
                    Some(committed) => partition_with_offset(partition, committed),
                    None => partition_without_offset(partition, ErrorCode::None),
                }
            }
        };

        let topics = match fetch.topics {
            Some(topics) => refused_last(topics)
                .map(|topic| {
                    let stored = offsets.and_then(|offsets| offsets.topic(&topic.name));
                    let id = if topic.topic_id.is_zero() {
                        current_id(cluster, &topic.name)
                    } else {
                        Some(topic.topic_id)
                    };
                    let partitions = topic
                        .partitions
                        .iter()
                        .map(|partition| match topic.refused {
                            Some(code) => partition_without_offset(*partition, code),
                            None => {
                                let committed = stored
                                    .and_then(|(_, partitions)| partitions.get(partition))
                                    .filter(|committed| {
                                        id.is_some_and(|id| committed.is_of_topic(id))
                                    });
                                offset_of(&topic.name, *partition, committed)
                            }
                        });

                    let partitions = partitions.collect();
                    OffsetFetchResponseTopics {
                        name: topic.name,
                        topic_id: topic.topic_id,
                        partitions,
                    }
                })
                .collect(),
            None => self
                .of_existing_topics(&fetch.group_id, cluster)
                .map(|(name, partitions)| OffsetFetchResponseTopics {
                    name: name.as_str().to_owned(),
                    topic_id: Uuid::ZERO,
                    partitions: partitions
                        .into_iter()
                        .map(|(partition, committed)| offset_of(name, partition, Some(committed)))
                        .collect(),
                })
                .collect(),
        };

        OffsetFetchResponseGroup {
            group_id: fetch.group_id,
            topics,
            error_code: ErrorCode::None.code(),
        }
    }

    /// The offsets of a group without those of deleted topics, which may still be in the log if no coordinator was
    /// there when the topic was deleted.
    pub(crate) fn of_existing_topics(
        &self,
        group_id: &str,
        cluster: &dyn ClusterView,
    ) -> impl Iterator<Item = (&TopicName, Vec<(i32, &CommittedOffset)>)> {
        self.committed
            .topics_of(group_id)
            .filter_map(|(name, partitions)| {
                let id = current_id(cluster, name)?;
                let current = partitions
                    .iter()
                    .filter(|(_, committed)| committed.is_of_topic(id));
                let current: Vec<_> = current
                    .map(|(partition, committed)| (*partition, committed))
                    .collect();
                (!current.is_empty()).then_some((name, current))
            })
    }
}

/// The id of the topic that has this name now. It shows to which of several topics of one name an offset belongs.
pub(super) fn current_id(cluster: &dyn ClusterView, topic: &str) -> Option<Uuid> {
    cluster.topic(topic).map(|known| known.id.0)
}

/// Keeps the order of the request, but puts refused topics last, as Kafka does.
fn refused_last(mut topics: Vec<FetchTopic>) -> impl Iterator<Item = FetchTopic> {
    topics.sort_by_key(|topic| topic.refused.is_some());
    topics.into_iter()
}

fn partition_with_offset(
    partition: i32,
    committed: &CommittedOffset,
) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: committed.offset,
        committed_leader_epoch: committed.leader_epoch.map_or(-1, |epoch| epoch.0),
        metadata: Some(committed.metadata.clone()),
        error_code: ErrorCode::None.code(),
    }
}

/// A partition that has no offset or an error.
pub(crate) fn partition_without_offset(
    partition: i32,
    code: ErrorCode,
) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code: code.code(),
    }
}

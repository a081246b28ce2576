//! Reads where the partitions of the source end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_metadata::Image;
use dohle_metadata::mirrors::MirrorTopic;
use dohle_model::{BrokerId, PartitionIndex, TopicId, TopicName};
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use dohle_protocol::messages::{ListOffsetsRequest, MetadataResponse, OffsetForLeaderEpochRequest};
use dohle_protocol::mirrors::MirrorState;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::local_mirror::{LocalMirror, find_topic};
use crate::{SourceCluster, SourceError};

const CONSUMER_REPLICA_ID: i32 = -1;
const LATEST_TIMESTAMP: i64 = -1;

/// The indexes and leader epochs of the partitions that one broker of the source leads.
type LedPartitions = BTreeMap<TopicName, Vec<(i32, i32)>>;

#[derive(Clone, Copy, Debug)]
pub(super) enum EndKind {
    HighWatermark,
    /// The log end offset, which includes the records that the source has yet to acknowledge.
    LogEnd,
}

/// The end of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) offset: i64,
    pub(super) leader_epoch: i32,
    /// When the response arrived.
    pub(super) read_at: Instant,
}

/// Why the end of a partition is not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnknownEnd {
    #[error("the source does not list it")]
    Unlisted,
    #[error("it has no leader there")]
    Leaderless,
    #[error("its leader names none")]
    Unnamed,
    #[error(transparent)]
    Source(#[from] SourceError),
}

/// The ends of one topic, or the reasons why they are unknown.
#[derive(Clone, Debug)]
pub(super) struct TopicEnds {
    /// The topic's id at the source. It is zero if the source has no ids, or not this topic.
    pub(super) source_id: TopicId,
    /// The end of each partition that either cluster has.
    pub(super) ends: Vec<Result<End, UnknownEnd>>,
}

impl TopicEnds {
    pub(super) fn partitions(
        &self,
    ) -> impl Iterator<Item = (PartitionIndex, &Result<End, UnknownEnd>)> {
        (0..).map(PartitionIndex).zip(&self.ends)
    }

    /// Fills in the unknown ends. The others stay, or a mirror that always lags a little would never reach them.
    /// Returns `false` if the source has lost records, so that they may never be reached.
    pub(super) fn refresh(&mut self, newer: &Self) -> bool {
        let mut is_valid =
            !are_different(self.source_id, newer.source_id) && self.ends.len() <= newer.ends.len();
        for (end, newer) in self.ends.iter_mut().zip(&newer.ends) {
            match (&*end, newer) {
                (Ok(end), Ok(newer)) => is_valid &= end.offset <= newer.offset,
                (Ok(_), Err(_)) => {}
                (Err(_), _) => end.clone_from(newer),
            }
        }

        is_valid
    }

    /// Whether the source has another topic under the name of a mirrored one.
    pub(super) fn replaces(&self, mirrored: &MirrorTopic) -> bool {
        are_different(self.source_id, mirrored.source_topic_id)
    }
}

fn are_different(left: TopicId, right: TopicId) -> bool {
    left != right && !left.0.is_zero() && !right.0.is_zero()
}

/// The ends of a mirror's topics except the paused ones, and of the topics that it is going to create.
#[derive(Clone, Debug)]
pub(super) struct SourceEnds {
    /// The metadata of this cluster before the reading.
    pub(super) image: Arc<Image>,
    pub(super) started_at: Instant,
    /// When the reading began, in milliseconds since 1970.
    pub(super) started_at_ms: i64,
    pub(super) topics: BTreeMap<TopicName, TopicEnds>,
    /// The matching topics that are missing here, and stay so because the mirror is stopped.
    pub(super) late_topics: Vec<TopicName>,
}

impl SourceEnds {
    /// Reads the ends. Fails only if no broker of the source returns its metadata.
    pub(super) async fn read(
        local: &LocalMirror,
        source: &SourceCluster,
        kind: EndKind,
    ) -> Result<Self, SourceError> {
        let mut read = Self::new(
            local.broker.image.load_full(),
            local.broker.environment.clock.now_ms(),
        );
        let metadata = source.metadata(None).await?;
        let leaders = read.list(&local.name, metadata, |name| {
            source.config().includes_topic(name)
        });

        let calls: Vec<_> = leaders
            .iter()
            .map(|(leader, led)| ask_leader(source, *leader, led, kind))
            .collect();
        let answers = join_all(calls).await;
        let read_at = Instant::now();

        for (led, answer) in leaders.values().zip(answers) {
            for (name, partitions) in led {
                for &(index, leader_epoch) in partitions {
                    let reported = answer
                        .as_ref()
                        .map(|ends| ends.get(name.as_str())?.get(&index));
                    let end = match reported {
                        Ok(Some(&(0, offset @ 0..))) => Ok(End {
                            offset,
                            leader_epoch,
                            read_at,
                        }),
                        Ok(Some(&(0, _)) | None) => Err(UnknownEnd::Unnamed),
                        Ok(Some(&(code, _))) => Err(SourceError::Refused(code).into()),
                        Err(error) => Err(error.clone().into()),
                    };

                    let place = read
                        .topics
                        .get_mut(name)
                        .and_then(|it| it.ends.get_mut(usize::try_from(index).ok()?));
                    if let Some(place) = place {
                        *place = end;
                    }
                }
            }
        }

        Ok(read)
    }

    pub(super) fn new(image: Arc<Image>, started_at_ms: i64) -> Self {
        Self {
            image,
            started_at: Instant::now(),
            started_at_ms,
            topics: BTreeMap::new(),
            late_topics: Vec::new(),
        }
    }

    /// Enters the topics with unknown ends, and returns the leaders to ask for these.
    pub(super) fn list(
        &mut self,
        mirror: &str,
        metadata: MetadataResponse,
        is_included: impl Fn(&str) -> bool,
    ) -> BTreeMap<BrokerId, LedPartitions> {
        let image = &self.image;
        let mut leaders = BTreeMap::<_, LedPartitions>::new();

        let unpaused = image
            .mirrors()
            .topics_of(mirror)
            .filter(|(_, topic)| topic.state != MirrorState::Paused);
        for topic in unpaused.filter_map(|(id, _)| image.topic_by_id(id)) {
            let ends = vec![Err(UnknownEnd::Unlisted); topic.partition_count()];
            self.topics.insert(
                topic.name.clone(),
                TopicEnds {
                    source_id: TopicId::default(),
                    ends,
                },
            );
        }

        let state = image.mirrors().get(mirror).map(|mirror| mirror.state);
        for topic in metadata.topics {
            let name = TopicName::from(topic.name.unwrap_or_default());
            let is_awaited = !topic.is_internal
                && is_included(&name)
                && !image.mirrors().has_moved(mirror, &name);
            let is_missing = image.topic(&name).is_none() && is_awaited;
            let is_wanted = self.topics.contains_key(&name)
                || (is_missing && state == Some(MirrorState::Mirroring));
            if !is_wanted {
                if is_missing && state == Some(MirrorState::Stopped) {
                    self.late_topics.push(name);
                }
                continue;
            }

            let source_id = TopicId(topic.topic_id);
            let listed = self.topics.entry(name.clone()).or_insert(TopicEnds {
                source_id,
                ends: Vec::new(),
            });
            listed.source_id = source_id;

            if find_topic(image, mirror, &name)
                .is_some_and(|(_, mirrored)| listed.replaces(mirrored))
            {
                continue;
            }

            let count = topic.partitions.len();
            listed.ends.splice(
                ..count.min(listed.ends.len()),
                vec![Err(UnknownEnd::Leaderless); count],
            );

            for partition in topic
                .partitions
                .iter()
                .filter(|partition| partition.leader_id >= 0)
            {
                let led = leaders.entry(BrokerId(partition.leader_id)).or_default();
                led.entry(name.clone())
                    .or_default()
                    .push((partition.partition_index, partition.leader_epoch));
            }
        }

        leaders
    }

    /// The topics that had fewer partitions here, with their number at the source.
    pub(super) fn incomplete_topics(&self) -> BTreeSet<(&TopicName, usize)> {
        let counts = self
            .topics
            .iter()
            .map(|(name, topic)| (name, topic.ends.len()));

        counts
            .filter(|(name, count)| {
                self.image
                    .topic(name)
                    .is_none_or(|it| it.partition_count() < *count)
            })
            .collect()
    }

    /// The ends of a topic, if it had this state before they were read.
    pub(super) fn of(&self, id: TopicId, state: MirrorState) -> Option<&TopicEnds> {
        self.image
            .mirrors()
            .topic(id)
            .filter(|topic| topic.state == state)?;
        self.topics.get(&self.image.topic_by_id(id)?.name)
    }
}

/// Returns the error code and the offset of each partition. The epochs keep a former leader from answering.
async fn ask_leader(
    source: &SourceCluster,
    leader: BrokerId,
    led: &LedPartitions,
    kind: EndKind,
) -> Result<BTreeMap<String, BTreeMap<i32, (i16, i64)>>, SourceError> {
    let mut ends = BTreeMap::new();

    match kind {
        EndKind::HighWatermark => {
            let mut request = ListOffsetsRequest {
                replica_id: CONSUMER_REPLICA_ID,
                ..Default::default()
            };
            for (name, partitions) in led {
                let partitions =
                    partitions
                        .iter()
                        .map(
                            |&(partition_index, current_leader_epoch)| ListOffsetsPartition {
                                partition_index,
                                current_leader_epoch,
                                timestamp: LATEST_TIMESTAMP,
                            },
                        );
                request.topics.push(ListOffsetsTopic {
                    name: name.to_string(),
                    partitions: partitions.collect(),
                });
            }

            for topic in source.ask(Some(leader), &request).await?.topics {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|it| (it.partition_index, (it.error_code, it.offset)));
                ends.insert(topic.name, partitions.collect());
            }
        }
        EndKind::LogEnd => {
            let mut request = OffsetForLeaderEpochRequest {
                replica_id: CONSUMER_REPLICA_ID,
                topics: Vec::new(),
            };
            for (name, partitions) in led {
                let partitions =
                    partitions
                        .iter()
                        .map(|&(partition, leader_epoch)| OffsetForLeaderPartition {
                            partition,
                            current_leader_epoch: leader_epoch,
                            leader_epoch,
                        });
                request.topics.push(OffsetForLeaderTopic {
                    topic: name.to_string(),
                    partitions: partitions.collect(),
                });
            }

            for topic in source.ask(Some(leader), &request).await?.topics {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|it| (it.partition, (it.error_code, it.end_offset)));
                ends.insert(topic.topic, partitions.collect());
            }
        }
    }

    Ok(ends)
}

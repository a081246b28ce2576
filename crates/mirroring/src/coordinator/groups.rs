//! Reads the groups of the source. Each broker is asked about those that it lists, which saves looking for their
//! coordinators.

use std::collections::BTreeMap;

use dohle_model::{BrokerId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_mirrors_response::DescribedFinding;
use dohle_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use dohle_protocol::messages::list_groups_response::ListedGroup;
use dohle_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use dohle_protocol::messages::{
    DescribeGroupsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest,
    ListGroupsRequest, OffsetFetchRequest,
};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;

use super::status::{group_warning, warning};
use crate::{SourceCluster, SourceError};

const GROUPS_PER_REQUEST_MAX: usize = 100;
/// The most requests that are under way at a time. Older sources take only one group in each request.
const REQUESTS_IN_FLIGHT_MAX: usize = 200;
const STABLE_OFFSETS_FROM: i16 = 7;
const SEVERAL_GROUPS_FROM: i16 = 8;
/// The last version of OffsetFetch that names topics.
const TOPIC_NAMES_UNTIL: i16 = 9;
/// The last version of FindCoordinator with a single key.
const SINGLE_KEY_UNTIL: i16 = 3;

/// A committed offset, or the start offset of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceOffset {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) leader_epoch: i32,
    pub(super) metadata: String,
    /// Whether a share group has no lag here.
    pub(super) is_drained: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SourceGroup {
    pub(super) is_share_group: bool,
    /// Whether the group has no members. `None` if the source has not reported its state.
    pub(super) is_empty: Option<bool>,
    /// The offsets by topic, in the order of the partitions.
    pub(super) offsets: BTreeMap<TopicName, Vec<SourceOffset>>,
    /// By topic, the time before which commits in this cluster give way to these offsets, in milliseconds since 1970.
    pub(super) overrides_before_ms: BTreeMap<TopicName, i64>,
    /// By topic, when this coordinator has last copied the group's offsets, or 0.
    pub(super) copied_at_ms: BTreeMap<TopicName, i64>,
    /// The topics in which an open transaction is about to change the group's offsets.
    pub(super) pending_topics: Vec<TopicName>,
    /// Why some or all of the group's offsets are missing.
    pub(super) problem: Option<SourceError>,
}

impl SourceGroup {
    fn add(&mut self, topic: String, partitions: impl Iterator<Item = (i16, SourceOffset)>) {
        let topic = TopicName::from(topic);
        let mut offsets = Vec::new();
        for (code, offset) in partitions {
            match SourceError::check(code) {
                Ok(()) if offset.offset >= 0 => offsets.push(offset),
                Ok(()) => {}
                Err(_) if code == ErrorCode::UnstableOffsetCommit.code() => {
                    self.pending_topics.push(topic.clone())
                }
                Err(problem) => self.problem = Some(problem),
            }
        }

        if !offsets.is_empty() {
            offsets.sort_by_key(|offset| offset.partition);
            offsets.shrink_to_fit();
            self.offsets.insert(topic, offsets);
        }
    }
}

/// The ids of the groups that had offsets at the last reading, and whether they are share groups.
pub(super) type KnownGroups = BTreeMap<String, bool>;

/// The included groups that have offsets, or may have some.
#[derive(Clone, Debug)]
pub(super) struct SourceGroups {
    pub(super) started_at: Instant,
    pub(super) groups: BTreeMap<String, SourceGroup>,
    /// Why further groups may be missing, in sentences.
    pub(super) gaps: Vec<String>,
}

impl SourceGroups {
    /// Says what could not be read.
    pub(super) fn problems(&self) -> Vec<DescribedFinding> {
        let unread = self.groups.iter().filter_map(|(id, group)| {
            Some(group_warning(
                id,
                &format!("cannot be read at the source ({})", group.problem.as_ref()?),
            ))
        });

        self.gaps
            .iter()
            .cloned()
            .map(warning)
            .chain(unread)
            .collect()
    }

    /// Adds groups. One that moves may be listed by two brokers, of which one refuses to return its offsets.
    fn add(&mut self, groups: Vec<(String, SourceGroup)>) {
        for (id, group) in groups {
            if self
                .groups
                .get(&id)
                .is_none_or(|other| other.problem.is_some())
            {
                self.groups.insert(id, group);
            }
        }
    }
}

/// Returns the topics in which each of these groups of a broker has offsets, as far as the source reports them.
pub(crate) async fn topics_of_groups(
    source: &SourceCluster,
    broker: BrokerId,
    listed: Vec<ListedGroup>,
) -> Result<Vec<(String, Vec<TopicName>)>, SourceError> {
    let mut groups: Vec<_> = listed.into_iter().map(unread).collect();
    let reader = GroupReader {
        source,
        is_for_cut_over: false,
    };
    reader.complete(broker, &mut groups).await?;

    Ok(groups
        .into_iter()
        .map(|(id, group)| (id, group.offsets.into_keys().collect()))
        .collect())
}

fn unread(group: ListedGroup) -> (String, SourceGroup) {
    let is_share_group = group.group_type.eq_ignore_ascii_case("share");
    let is_empty = is_empty(&group.group_state);
    (
        group.group_id,
        SourceGroup {
            is_share_group,
            is_empty,
            ..Default::default()
        },
    )
}

#[derive(Clone, Copy)]
pub(super) struct GroupReader<'a> {
    pub(super) source: &'a SourceCluster,
    /// Whether the reader also finds out about members and open transactions.
    pub(super) is_for_cut_over: bool,
}

impl GroupReader<'_> {
    /// Reads the groups. Fails only if no broker of the source returns its metadata.
    pub(super) async fn read(self, mut known: KnownGroups) -> Result<SourceGroups, SourceError> {
        let mut read = SourceGroups {
            started_at: Instant::now(),
            groups: BTreeMap::new(),
            gaps: Vec::new(),
        };

        let metadata = self
            .source
            .metadata(Some(&["__consumer_offsets".into()]))
            .await?;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        if partitions.any(|partition| partition.leader_id < 0) {
            read.gaps
                .push("A partition of __consumer_offsets has no leader at the source.".to_owned());
        }

        let brokers = self.source.brokers();
        let calls: Vec<_> = brokers
            .iter()
            .map(|broker| self.read_listed(*broker))
            .collect();
        for (broker, groups) in brokers.iter().zip(join_all(calls).await) {
            match groups {
                Ok(groups) => read.add(groups),
                Err(reason) => read.gaps.push(format!(
                    "Broker {broker} of the source does not report its groups ({reason})."
                )),
            }
        }

        // No broker lists a group that is between two coordinators, and the login may not see `__consumer_offsets`.
        known.retain(|id, _| {
            read.gaps.is_empty()
                && !read.groups.contains_key(id)
                && self.source.config().includes_group(id)
        });

        let calls: Vec<_> = known
            .into_iter()
            .map(|(id, is_share)| self.read_unlisted(id, is_share))
            .collect();
        let answers = stream::iter(calls).buffered(REQUESTS_IN_FLIGHT_MAX);
        match answers.try_collect().await {
            Ok(groups) => read.add(groups),
            Err(error) => read.gaps.push(format!(
                "The source does not report whether groups are deleted ({error})."
            )),
        }

        read.groups.retain(|_, it| {
            !it.offsets.is_empty() || !it.pending_topics.is_empty() || it.problem.is_some()
        });
        Ok(read)
    }

    async fn read_listed(
        self,
        broker: BrokerId,
    ) -> Result<Vec<(String, SourceGroup)>, SourceError> {
        let listed = self
            .source
            .ask(Some(broker), &ListGroupsRequest::default())
            .await?;
        SourceError::check(listed.error_code)?;

        let included = listed
            .groups
            .into_iter()
            .filter(|group| self.source.config().includes_group(&group.group_id));
        let mut groups: Vec<_> = included.map(unread).collect();
        self.complete(broker, &mut groups).await?;

        Ok(groups)
    }

    async fn read_unlisted(
        self,
        id: String,
        is_share_group: bool,
    ) -> Result<(String, SourceGroup), SourceError> {
        let request = FindCoordinatorRequest {
            key: id.clone(),
            ..Default::default()
        };
        let found = self
            .source
            .ask_at_most(None, SINGLE_KEY_UNTIL, &request)
            .await?;

        let mut entry = (
            id,
            SourceGroup {
                is_share_group,
                problem: SourceError::check(found.error_code).err(),
                ..Default::default()
            },
        );

        if entry.1.problem.is_none() {
            self.complete(BrokerId(found.node_id), std::slice::from_mut(&mut entry))
                .await?;
            // DescribeGroups calls all groups dead that are not classic ones.
            entry.1.is_empty = None;
        }

        Ok(entry)
    }

    /// Adds the offsets to groups of one coordinator.
    async fn complete(
        self,
        broker: BrokerId,
        groups: &mut [(String, SourceGroup)],
    ) -> Result<(), SourceError> {
        let version = self
            .source
            .version_of::<OffsetFetchRequest>(Some(broker))
            .await?
            .min(TOPIC_NAMES_UNTIL);
        let size = if version >= SEVERAL_GROUPS_FROM {
            GROUPS_PER_REQUEST_MAX
        } else {
            1
        };
        groups.sort_by_key(|(_, group)| group.is_share_group);

        let batches = groups
            .chunk_by_mut(|a, b| a.1.is_share_group == b.1.is_share_group)
            .flat_map(|it| it.chunks_mut(size));
        let calls: Vec<_> = batches
            .map(|batch| Box::pin(self.complete_batch(broker, version, batch)))
            .collect();

        stream::iter(calls)
            .buffered(REQUESTS_IN_FLIGHT_MAX)
            .try_collect()
            .await
    }

    async fn complete_batch(
        self,
        broker: BrokerId,
        version: i16,
        batch: &mut [(String, SourceGroup)],
    ) -> Result<(), SourceError> {
        let ids: Vec<_> = batch.iter().map(|(id, _)| id.clone()).collect();
        let mut states = BTreeMap::new();

        // ListGroups has no states before Kafka 2.6.
        if self.is_for_cut_over && batch.iter().any(|(_, group)| group.is_empty.is_none()) {
            let request = DescribeGroupsRequest {
                groups: ids.clone(),
                ..Default::default()
            };
            let described = self
                .source
                .ask(Some(broker), &request)
                .await?
                .groups
                .into_iter();
            states.extend(
                described
                    .filter(|it| it.error_code == 0)
                    .map(|it| (it.group_id, it.group_state)),
            );
        }

        let mut fetched = if batch.iter().any(|(_, group)| group.is_share_group) {
            self.fetch_start_offsets(broker, ids).await?
        } else {
            self.fetch_offsets(broker, version, ids).await?
        };

        for (id, group) in batch {
            let unanswered = || SourceGroup {
                problem: Some(SourceError::Malformed("it lacks the group".to_owned())),
                ..Default::default()
            };
            *group = SourceGroup {
                is_share_group: group.is_share_group,
                is_empty: group.is_empty.or_else(|| is_empty(states.get(id)?)),
                ..fetched.remove(id).unwrap_or_else(unanswered)
            };
        }

        Ok(())
    }

    async fn fetch_offsets(
        self,
        broker: BrokerId,
        version: i16,
        mut ids: Vec<String>,
    ) -> Result<BTreeMap<String, SourceGroup>, SourceError> {
        // The two forms of the response have different types with equal fields.
        macro_rules! group_of {
            ($response:expr) => {{
                let mut group = answered($response.error_code);
                for topic in $response.topics {
                    let partitions = topic.partitions.into_iter().map(|it| {
                        let offset = SourceOffset {
                            partition: it.partition_index,
                            offset: it.committed_offset,
                            leader_epoch: it.committed_leader_epoch,
                            metadata: it.metadata.unwrap_or_default(),
                            is_drained: false,
                        };
                        (it.error_code, offset)
                    });
                    group.add(topic.name, partitions);
                }
                group
            }};
        }

        let require_stable = self.is_for_cut_over && version >= STABLE_OFFSETS_FROM;
        let mut request = OffsetFetchRequest {
            require_stable,
            ..Default::default()
        };

        if version < SEVERAL_GROUPS_FROM {
            request.group_id = ids.pop().unwrap_or_default();
            request.topics = None;

            let response = self
                .source
                .ask_at_most(Some(broker), version, &request)
                .await?;
            return Ok([(request.group_id, group_of!(response))].into());
        }

        let all_of = |group_id| OffsetFetchRequestGroup {
            group_id,
            topics: None,
            ..Default::default()
        };
        request.groups = ids.into_iter().map(all_of).collect();

        let response = self
            .source
            .ask_at_most(Some(broker), version, &request)
            .await?;

        Ok(response
            .groups
            .into_iter()
            .map(|group| (group.group_id, group_of!(group)))
            .collect())
    }

    async fn fetch_start_offsets(
        self,
        broker: BrokerId,
        ids: Vec<String>,
    ) -> Result<BTreeMap<String, SourceGroup>, SourceError> {
        let all_of = |group_id| DescribeShareGroupOffsetsRequestGroup {
            group_id,
            topics: None,
            include_untouched: true,
        };
        let request = DescribeShareGroupOffsetsRequest {
            groups: ids.iter().cloned().map(all_of).collect(),
        };
        let response = match self.source.ask(Some(broker), &request).await {
            // The share groups of Kafka 4.0.
            Err(SourceError::Unsupported(_)) => {
                return Ok(ids
                    .into_iter()
                    .map(|id| (id, answered(ErrorCode::UnsupportedVersion.code())))
                    .collect());
            }
            response => response?,
        };

        let mut groups = BTreeMap::new();
        for described in response.groups {
            let group = groups
                .entry(described.group_id)
                .or_insert(answered(described.error_code));
            for topic in described.topics {
                let partitions = topic.partitions.iter().map(|it| {
                    let offset = SourceOffset {
                        partition: it.partition_index,
                        offset: it.start_offset,
                        leader_epoch: -1,
                        is_drained: it.lag == 0,
                        ..Default::default()
                    };
                    (it.error_code, offset)
                });

                group.add(topic.topic_name, partitions);
            }
        }

        Ok(groups)
    }
}

/// A group without offsets. One that was deleted meanwhile is no problem.
fn answered(code: i16) -> SourceGroup {
    if code == ErrorCode::GroupIdNotFound.code() {
        return SourceGroup::default();
    }

    SourceGroup {
        problem: SourceError::check(code).err(),
        ..Default::default()
    }
}

fn is_empty(state: &str) -> Option<bool> {
    (!state.is_empty()).then(|| {
        ["Empty", "Dead"]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(state))
    })
}

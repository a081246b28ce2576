//! Connects share groups to their state: the group coordinator creates and deletes it, and operators read offsets and
//! lags from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use dohle_config::{OffsetReset, ServerConfig, ShareGroupConfig};
use dohle_coordinator_runtime::join_all;
use dohle_group_coordinator::{
    GroupCoordinator, GroupError, InitialPosition, OffsetsBackup, SharePersister,
};
use dohle_metadata::Image;
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId};
use dohle_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestedGroup;
use dohle_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use dohle_protocol::{ErrorCode, Writer};
use dohle_share_coordinator::{
    InitialState, SharePartitionKey, ShareStateError, StateSummary, StateUpdate,
    UNINITIALIZED_DELIVERY_COMPLETE_COUNT, UNINITIALIZED_START_OFFSET,
};
use tokio::time::{Instant, sleep};

use crate::coordination::lag::leader_epochs::Leadership;
use crate::coordination::lag::share_states::{self, NO_END_OFFSET};
use crate::coordination::lag::{self, LagMonitor, leader_epochs};
use crate::coordination::share_state::LEASE;

/// How long the leader of a partition may take to name its end.
const END_OFFSET_TIMEOUT: Duration = Duration::from_secs(5);

type Partition = (TopicId, PartitionIndex);

/// The stored states, as the group coordinator uses them.
#[derive(Clone, Debug)]
pub(crate) struct ShareGroupStates {
    pub(crate) monitor: Arc<LagMonitor>,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) effective: Arc<ArcSwap<ServerConfig>>,
}

/// A change returns once no leader relies on the earlier state. The group stays locked until then.
impl SharePersister for ShareGroupStates {
    async fn initialize_state(
        &self,
        group_id: &Arc<str>,
        (topic_id, partition): Partition,
        state_epoch: i32,
        position: InitialPosition,
    ) -> Result<(), GroupError> {
        let key = SharePartitionKey::new(Arc::clone(group_id), topic_id, partition);
        let earlier = self
            .monitor
            .share_state
            .read_summary(&key)
            .await
            .map_err(group_error)?;

        self.monitor
            .share_state
            .initialize(&key, initial_state(state_epoch, position, &earlier))
            .await
            .map_err(group_error)?;

        // An initialization cannot store an untouched start offset, so this is the write that the leader would make.
        if let InitialPosition::KeptOrLatest {
            offset,
            leader_epoch,
        } = position
            && earlier.start_offset == UNINITIALIZED_START_OFFSET
        {
            let update = StateUpdate {
                start_offset: offset,
                ..StateUpdate::empty(state_epoch, leader_epoch, None)
            };
            let written = self.monitor.share_state.write(&key, update).await;
            written.map_err(group_error)?;
        }

        if earlier != StateSummary::UNINITIALIZED {
            self.outlast_leases().await;
        }

        Ok(())
    }

    async fn outlast_leases(&self) {
        sleep(LEASE).await;
    }

    async fn state_epoch(
        &self,
        group_id: &Arc<str>,
        (topic_id, partition): Partition,
    ) -> Result<i32, GroupError> {
        let key = SharePartitionKey::new(Arc::clone(group_id), topic_id, partition);
        self.monitor
            .share_state
            .read_summary(&key)
            .await
            .map(|summary| summary.state_epoch)
            .map_err(group_error)
    }

    async fn progress(
        &self,
        group_id: &Arc<str>,
        (topic_id, partition): Partition,
    ) -> Result<(i64, i32), GroupError> {
        let key = SharePartitionKey::new(Arc::clone(group_id), topic_id, partition);
        let summary = self.monitor.share_state.read_summary(&key).await;
        let summary = summary.map_err(group_error)?;

        // A worker that has only waited at a mirror must not keep the source's offsets out.
        let start_offset = if summary.is_untouched() {
            UNINITIALIZED_START_OFFSET
        } else {
            summary.start_offset
        };

        Ok((start_offset, summary.delivery_complete_count))
    }

    async fn leader_epochs(
        &self,
        partitions: &[Partition],
    ) -> BTreeMap<Partition, Result<LeaderEpoch, GroupError>> {
        let answers = leader_epochs::ask(&self.monitor, partitions).await;
        let epoch = |(partition, answer): (_, Result<Leadership, _>)| {
            let epoch = answer.map(|it| it.leader_epoch);
            (partition, epoch.map_err(GroupError::from))
        };

        answers.into_iter().map(epoch).collect()
    }

    async fn latest_offsets(
        &self,
        group_id: &str,
        partitions: &[Partition],
    ) -> BTreeMap<Partition, (i64, LeaderEpoch)> {
        let overrides = self.image.load().group_overrides(group_id);
        let config = ShareGroupConfig::resolve(&self.effective.load(), &overrides);
        if config.auto_offset_reset != OffsetReset::Latest {
            return BTreeMap::new();
        }

        let answers = leader_epochs::ask(&self.monitor, partitions).await;
        let latest = |(partition, answer): (_, Result<Leadership, _>)| {
            let answer = answer.ok()?;
            Some((partition, (answer.end_offset?, answer.leader_epoch)))
        };

        answers.into_iter().filter_map(latest).collect()
    }

    async fn delete_state(
        &self,
        group_id: &Arc<str>,
        (topic_id, partition): Partition,
    ) -> Result<(), GroupError> {
        self.monitor
            .share_state
            .delete(&SharePartitionKey::new(
                Arc::clone(group_id),
                topic_id,
                partition,
            ))
            .await
            .map_err(group_error)?;

        self.outlast_leases().await;
        Ok(())
    }
}

/// The state that replaces the one with the summary `earlier`.
fn initial_state(
    state_epoch: i32,
    position: InitialPosition,
    earlier: &StateSummary,
) -> InitialState {
    let (start_offset, offsets_epoch) = match position {
        // The epoch stays, too, so that the leader still notices a loss of records.
        InitialPosition::KeptOr(_) | InitialPosition::KeptOrLatest { .. }
            if earlier.start_offset != UNINITIALIZED_START_OFFSET =>
        {
            (earlier.start_offset, earlier.offsets_epoch)
        }
        InitialPosition::KeptOrLatest { leader_epoch, .. } => (
            UNINITIALIZED_START_OFFSET,
            Some(leader_epoch).max(earlier.offsets_epoch),
        ),
        InitialPosition::KeptOr(offset)
        | InitialPosition::Reset {
            offset,
            leader_epoch: None,
        } => (offset, None),
        // The coordinator may have heard of a raised epoch before the leader, and would fence the reset.
        InitialPosition::Reset {
            offset,
            leader_epoch,
        } => (offset, leader_epoch.max(earlier.offsets_epoch)),
    };

    InitialState {
        state_epoch,
        start_offset,
        offsets_epoch,
    }
}

fn group_error(error: ShareStateError) -> GroupError {
    GroupError {
        code: error.code,
        message: Some(error.message.into_owned()),
    }
}

/// Completes a backup with the start offsets of its share groups, and encodes it.
pub(crate) async fn encode_backup(
    monitor: &LagMonitor,
    OffsetsBackup { committed, shared }: OffsetsBackup,
) -> Result<Bytes, ShareStateError> {
    let mut writer = Writer::new();
    for mut topic in shared {
        let keys = Vec::from_iter(topic.partitions.iter().map(|it| {
            let index = PartitionIndex(it.partition);
            SharePartitionKey::new(&*topic.group_id, TopicId(it.topic_id), index)
        }));

        // A restore lowers the offsets of lost records, so the leaders need not be asked.
        let reads = Vec::from_iter(keys.iter().map(|key| monitor.share_state.read_summary(key)));
        for (saved, summary) in topic.partitions.iter_mut().zip(join_all(reads).await) {
            saved.offset = match summary {
                Ok(summary) => summary.start_offset,
                Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => continue,
                Err(error) => return Err(error),
            };
        }

        topic.encode(&mut writer);
    }

    Ok([committed, writer.into_bytes()].concat().into())
}

/// Describes the offsets of a group in the requested partitions, or in all that it has initialized. As in Kafka, only
/// the latter needs the group's coordinator. A partition that is named more than once is reported once.
pub(crate) async fn describe_offsets(
    groups: &GroupCoordinator,
    monitor: &LagMonitor,
    image: &Image,
    group: RequestedGroup,
) -> DescribedGroup {
    let RequestedGroup {
        group_id,
        topics,
        include_untouched,
    } = group;
    let mut requested = BTreeMap::<String, BTreeSet<i32>>::new();

    if let Some(topics) = topics {
        for topic in topics {
            requested
                .entry(topic.topic_name)
                .or_default()
                .extend(topic.partitions);
        }
    } else {
        let partitions = match groups.initialized_share_partitions(&group_id).await {
            Ok(partitions) => partitions,
            Err(error) => {
                let GroupError { code, message } = error.with_default_message();
                return DescribedGroup {
                    group_id,
                    error_code: code.code(),
                    error_message: message,
                    topics: Vec::new(),
                };
            }
        };

        for (topic_id, index) in partitions {
            if let Some(topic) = image.topic_by_id(topic_id) {
                requested
                    .entry(topic.name.to_string())
                    .or_default()
                    .insert(index.0);
            }
        }
    }

    let mut existing = Vec::new();
    for (topic, indexes) in requested
        .iter()
        .filter_map(|(name, indexes)| Some((image.topic(name)?, indexes)))
    {
        let indexes = indexes
            .iter()
            .copied()
            .map(PartitionIndex)
            .filter(|index| topic.partition(*index).is_some());
        existing.extend(indexes.map(|index| (topic.id, index)));
    }

    let id = group_id.as_str().into();
    let mut described = describe_partitions(monitor, &id, existing, include_untouched).await;

    let mut topics = Vec::new();
    for (topic_name, indexes) in requested {
        let id = image
            .topic(&topic_name)
            .map(|topic| topic.id)
            .unwrap_or_default();
        let describe = |index| {
            described
                .remove(&(id, PartitionIndex(index)))
                .unwrap_or_else(|| without_offset(index))
        };
        topics.push(DescribedTopic {
            topic_name,
            topic_id: id.0,
            partitions: indexes.into_iter().map(describe).collect(),
        });
    }

    // Kafka reports unknown topics last.
    topics.sort_by_key(|topic| topic.topic_id.is_zero());
    DescribedGroup {
        group_id,
        topics,
        ..DescribedGroup::default()
    }
}

/// The description of a partition in which a group has no offset.
pub(crate) fn without_offset(partition_index: i32) -> DescribedPartition {
    DescribedPartition {
        partition_index,
        start_offset: UNINITIALIZED_START_OFFSET,
        ..DescribedPartition::default()
    }
}

/// Reads the start offsets from the share coordinators, and then the ends from the leaders, so that no start is past
/// its end.
async fn describe_partitions(
    monitor: &LagMonitor,
    group_id: &Arc<str>,
    partitions: Vec<Partition>,
    include_untouched: bool,
) -> BTreeMap<Partition, DescribedPartition> {
    let key = |(topic_id, index): &Partition| {
        SharePartitionKey::new(Arc::clone(group_id), *topic_id, *index)
    };
    let keys = Vec::from_iter(partitions.iter().map(key));
    let summaries = share_states::summaries(monitor, &keys, END_OFFSET_TIMEOUT).await;
    let summaries = Vec::from_iter(partitions.into_iter().zip(summaries));
    let started: Vec<_> = summaries
        .iter()
        .filter(|(_, read)| read.as_ref().is_ok_and(has_lag))
        .map(|it| it.0)
        .collect();
    let ends = lag::end_offsets(monitor, &started, Instant::now() + END_OFFSET_TIMEOUT).await;

    let describe = |(partition, summary): (Partition, Result<_, _>)| {
        let end = ends
            .get(&partition)
            .copied()
            .unwrap_or(Err(ErrorCode::LeaderNotAvailable.code()));

        // As in Kafka, a group for which no record has arrived has no offset.
        let index = partition.1.0;
        let has_waited =
            matches!((&summary, end), (Ok(summary), Ok(end)) if has_only_waited(summary, end));
        if has_waited && !include_untouched {
            return (partition, without_offset(index));
        }

        (partition, describe_partition(index, summary, end))
    };

    summaries.into_iter().map(describe).collect()
}

fn has_only_waited(summary: &StateSummary, end_offset: i64) -> bool {
    summary.is_untouched() && end_offset <= summary.start_offset
}

/// Whether it is known how many records a group has finished.
fn has_lag(summary: &StateSummary) -> bool {
    let is_counted = summary.delivery_complete_count != UNINITIALIZED_DELIVERY_COMPLETE_COUNT;
    summary.start_offset != UNINITIALIZED_START_OFFSET && (is_counted || summary.is_untouched())
}

/// The lag counts the records from the start offset on that are neither acknowledged nor archived. Unlike Kafka, this
/// does not report state that cannot be read as missing.
fn describe_partition(
    index: i32,
    summary: Result<StateSummary, ShareStateError>,
    end_offset: Result<i64, i16>,
) -> DescribedPartition {
    let failed = |error_code, message| DescribedPartition {
        error_code,
        error_message: Some(message),
        ..without_offset(index)
    };
    let summary = match summary {
        Ok(summary) => summary,
        Err(error) => return failed(error.code.code(), error.message.into_owned()),
    };
    let StateSummary {
        start_offset,
        leader_epoch,
        delivery_complete_count,
        ..
    } = summary;

    let described = DescribedPartition {
        start_offset,
        leader_epoch: leader_epoch.0,
        ..without_offset(index)
    };

    match end_offset {
        _ if !has_lag(&summary) => described,
        Ok(end) => {
            let lag = end
                .saturating_sub(start_offset)
                .saturating_sub(delivery_complete_count.max(0).into());
            DescribedPartition { lag, ..described }
        }
        Err(error_code) => failed(error_code, NO_END_OFFSET.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LEADER: i16 = ErrorCode::LeaderNotAvailable.code();

    fn described(
        summary: Result<StateSummary, ShareStateError>,
        end_offset: Result<i64, i16>,
    ) -> (i64, i64, i16) {
        let partition = describe_partition(0, summary, end_offset);
        (partition.start_offset, partition.lag, partition.error_code)
    }

    #[test]
    fn the_lag_leaves_out_finished_records_after_the_start_offset() {
        let summary = StateSummary {
            start_offset: 10,
            delivery_complete_count: 3,
            ..StateSummary::UNINITIALIZED
        };
        assert_eq!(described(Ok(summary), Ok(25)), (10, 12, 0));
        assert_eq!(described(Ok(summary), Err(NO_LEADER)), (-1, -1, NO_LEADER));

        let uncounted = StateSummary {
            delivery_complete_count: UNINITIALIZED_DELIVERY_COMPLETE_COUNT,
            ..summary
        };
        assert_eq!(described(Ok(uncounted), Err(NO_LEADER)), (10, -1, 0));
    }

    #[test]
    fn unreadable_state_is_not_reported_as_missing() {
        let error = ShareStateError::new(ErrorCode::CoordinatorNotAvailable, "no coordinator");
        assert_eq!(
            described(Err(error), Ok(25)),
            (-1, -1, ErrorCode::CoordinatorNotAvailable.code())
        );
        assert_eq!(
            described(Ok(StateSummary::UNINITIALIZED), Err(NO_LEADER)),
            (-1, -1, 0)
        );
    }
}

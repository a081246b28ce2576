//! How far groups of all types are behind, in records and in time.
//!
//! Dohle's coordinators report it with one request. For other brokers, `estimated_lag` puts it together from Kafka's
//! requests.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dohle_protocol::messages::describe_group_lag_response::{GroupLagResult, GroupLagTopic};
use dohle_protocol::messages::{DescribeGroupLagRequest, DescribeGroupLagResponse};
use futures_util::future::join_all;

use super::own_apis::time_in;
use super::{Admin, Finding, FindingCode, Results, counted};
use crate::cluster::{CoordinatorKind, Route};
use crate::coordinators::ask_coordinators;
use crate::errors::ClientError;

/// Whether a report has each partition, or only the sum of each topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LagDetail {
    /// [`TopicLag::partitions`] is empty.
    Topics,
    /// [`TopicLag::partitions`] is filled.
    Partitions,
}

/// How far a group is behind in one partition, or in several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The number of unfinished offsets from the next record that the group has to process up to the high watermark.
    /// `None` if it is known in no partition.
    pub records: Option<i64>,
    /// The age of the next record to process, and zero if there is none. `None` if it is not known.
    pub age: Option<Duration>,
    /// Whether a partition has a lag of unknown age, so that `age` is a lower bound.
    pub lacks_an_age: bool,
    /// The number of partitions that are not counted, because their lag is not known. It includes
    /// `uncommitted_partition_count` and `beyond_end_partition_count`.
    pub unknown_partition_count: usize,
    /// The partitions with records in which the group has no offset, although it subscribes to them.
    pub uncommitted_partition_count: usize,
    /// The partitions whose logs end before the group's offset.
    pub beyond_end_partition_count: usize,
    /// The number of offsets that were deleted before the group has reached them.
    pub deleted_unread: i64,
}

impl Lag {
    /// The lag in one partition. `records` is `None` if it is not known, and `end_offset` if the leader has not
    /// answered.
    pub(super) fn in_partition(
        offset: Option<i64>,
        (start_offset, end_offset): (Option<i64>, Option<i64>),
        records: Option<i64>,
        age: Option<Duration>,
    ) -> Self {
        let is_named = records.is_none() && end_offset.is_some();
        Self {
            records,
            age,
            lacks_an_age: records > Some(0) && age.is_none(),
            unknown_partition_count: records.is_none().into(),
            uncommitted_partition_count: (is_named && offset.is_none()).into(),
            beyond_end_partition_count: (is_named && offset.is_some()).into(),
            deleted_unread: start_offset
                .zip(offset)
                .map_or(0, |(start, offset)| start.saturating_sub(offset).max(0)),
        }
    }

    /// The number of partitions for which a leader or a share coordinator has not answered.
    #[must_use]
    pub fn unanswered_partition_count(&self) -> usize {
        self.unknown_partition_count
            .saturating_sub(self.uncommitted_partition_count + self.beyond_end_partition_count)
    }

    /// The findings about what the numbers do not show.
    #[must_use]
    pub fn findings(&self) -> Vec<LagFinding> {
        let unanswered = self.unanswered_partition_count();
        let uncommitted = self.uncommitted_partition_count;
        let findings = [
            (self.deleted_unread > 0).then_some(LagFinding::DeletedUnread(self.deleted_unread)),
            (self.beyond_end_partition_count > 0)
                .then_some(LagFinding::BeyondEnd(self.beyond_end_partition_count)),
            (uncommitted > 0).then_some(LagFinding::Uncommitted(uncommitted)),
            (unanswered > 0).then_some(LagFinding::Unanswered(unanswered)),
        ];

        findings.into_iter().flatten().collect()
    }
}

impl std::iter::Sum for Lag {
    fn sum<I: Iterator<Item = Self>>(lags: I) -> Self {
        let sum = lags.fold(Self::default(), |sum, lag| Self {
            records: lag
                .records
                .map(|records| records.saturating_add(sum.records.unwrap_or(0)))
                .or(sum.records),
            age: sum.age.max(lag.age),
            lacks_an_age: sum.lacks_an_age || lag.lacks_an_age,
            unknown_partition_count: sum.unknown_partition_count + lag.unknown_partition_count,
            uncommitted_partition_count: sum.uncommitted_partition_count
                + lag.uncommitted_partition_count,
            beyond_end_partition_count: sum.beyond_end_partition_count
                + lag.beyond_end_partition_count,
            deleted_unread: sum.deleted_unread.saturating_add(lag.deleted_unread),
        });

        // The partitions without lag say nothing about the age in the others.
        let is_current = sum.records == Some(0) && sum.unknown_partition_count == 0;
        Self {
            age: sum.age.filter(|age| !age.is_zero() || is_current),
            ..sum
        }
    }
}

/// Something about a group that its lag does not show. It is displayed as one line without a full stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LagFinding {
    /// This number of offsets were deleted before the group has reached them.
    DeletedUnread(i64),
    /// In this number of partitions, the group's offset is beyond the end of the log.
    BeyondEnd(usize),
    /// In this number of partitions with records, the group has no offset.
    Uncommitted(usize),
    /// For this number of partitions, a leader or a share coordinator has not answered.
    Unanswered(usize),
}

impl LagFinding {
    /// The finding about the group with this id.
    #[must_use]
    pub fn about(self, group: &str) -> Finding {
        Finding::Lag {
            group: group.to_owned(),
            finding: self,
        }
    }

    /// The stable name of the finding's kind.
    #[must_use]
    pub fn code(self) -> FindingCode {
        match self {
            Self::DeletedUnread(_) => FindingCode::GroupMissedRecords,
            Self::BeyondEnd(_) => FindingCode::GroupBeyondEnd,
            Self::Uncommitted(_) => FindingCode::GroupWithoutOffset,
            Self::Unanswered(_) => FindingCode::GroupLagUnknown,
        }
    }

    /// What the finding means, and what an operator can do, in whole sentences.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::DeletedUnread(_) => {
                "The count includes the markers of transactions. Raise the topic's retention, or make the group faster. \
                 Consumers go on where auto.offset.reset says, which by default skips the remaining records, too."
            }
            Self::BeyondEnd(_) => {
                "The log has lost records, or the offset was meant for another one. The group may skip the records \
                 that arrive up to that offset, so reset it."
            }
            Self::Uncommitted(_) => {
                "The lag there is unknown. A member may hang at its first record, or have begun at the end and received \
                 nothing yet."
            }
            Self::Unanswered(_) => {
                "A leader is missing, has just been elected, has not answered within a second, or is still looking for \
                 the next record."
            }
        }
    }
}

impl fmt::Display for LagFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::DeletedUnread(count) => {
                write!(
                    f,
                    "the group has missed up to {}, deleted before it got there",
                    counted(count, "record")
                )
            }
            Self::BeyondEnd(count) => {
                write!(
                    f,
                    "the offset is beyond the end of the log in {}",
                    counted(count, "partition")
                )
            }
            Self::Uncommitted(count) => {
                write!(
                    f,
                    "the group has no offset in {} with records",
                    counted(count, "partition")
                )
            }
            Self::Unanswered(count) => {
                write!(f, "the lag in {} is not known", counted(count, "partition"))
            }
        }
    }
}

/// The position of a group in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionProgress {
    /// The committed offset, or the first one that a share group has not finished. `None` if the group has none, or if
    /// it could not be read.
    pub offset: Option<i64>,
    /// The high watermark, if the leader has answered.
    pub end_offset: Option<i64>,
    /// Where consumers with `read_committed` stop. Only Dohle reports it.
    pub last_stable_offset: Option<i64>,
    /// The lag in the partition.
    pub lag: Lag,
}

/// The lag of a group in a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicLag {
    /// The sum over the partitions.
    pub lag: Lag,
    /// The partitions in which the group has an offset, or to which it subscribes, by index.
    pub partitions: BTreeMap<i32, PartitionProgress>,
}

/// A group of any type, with its lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupLag {
    /// The type of the group: `classic`, `consumer`, `share` or `streams`.
    pub group_type: String,
    /// The protocol of the members, such as `consumer` or `connect`. Empty if the group only has offsets.
    pub protocol_type: String,
    /// The state, such as `Stable` or `Empty`.
    pub state: String,
    /// The number of members, if the broker has described them.
    pub member_count: Option<usize>,
    /// When the group's latest rebalance began, in milliseconds since 1970. Only Dohle reports it.
    pub rebalanced_at_ms: Option<i64>,
    /// The topics in which the group has offsets or to which it subscribes, as far as the client may describe them.
    pub topics: BTreeMap<String, TopicLag>,
    /// Whether the ages are estimated from the timestamps of records.
    pub is_age_estimated: bool,
    /// Whether the coordinator has left out the topics, because the request concerns too many partitions.
    pub is_lag_omitted: bool,
}

impl GroupLag {
    /// The sum over all topics.
    #[must_use]
    pub fn total(&self) -> Lag {
        self.topics.values().map(|topic| topic.lag).sum()
    }

    /// Whether the group is a share group.
    #[must_use]
    pub fn is_share_group(&self) -> bool {
        self.group_type == "share"
    }
}

/// The groups of a cluster that the client may describe.
#[derive(Clone, Debug, Default)]
pub struct GroupLags {
    /// The groups, by id.
    pub groups: BTreeMap<String, GroupLag>,
    /// The brokers whose groups are missing, or some of them.
    pub failures: BTreeMap<i32, ClientError>,
}

impl Admin {
    /// The lag of these groups. One that does not exist fails with `GROUP_ID_NOT_FOUND`.
    pub async fn describe_group_lag(
        &self,
        ids: &[String],
        detail: LagDetail,
    ) -> Results<String, GroupLag> {
        let cluster = &self.cluster.operation("describeGroupLag");
        ask_coordinators(
            cluster,
            CoordinatorKind::Group,
            ids,
            |node, ids| async move {
                let request = request(Some(ids), None, detail);
                match cluster
                    .call_once(Route::Node(node), i16::MAX, &request)
                    .await
                {
                    Err(ClientError::Unsupported(_)) => self.estimate_lag(node, &request).await,
                    response => results(response?),
                }
            },
        )
        .await
    }

    /// The lag of all groups, or with `topics`, of those that have offsets in one of these topics or a member that
    /// reads one. The other topics of these groups are then left out.
    pub async fn list_group_lag(
        &self,
        topics: Option<&[String]>,
        detail: LagDetail,
    ) -> Result<GroupLags, ClientError> {
        let cluster = &self.cluster.operation("listGroupLag");
        let request = &request(None, topics.map(<[String]>::to_vec), detail);
        let answers = cluster.nodes().await?.into_iter().map(|node| async move {
            let answer = match cluster.ask(Route::Node(node.id), request, check).await {
                Err(ClientError::Unsupported(_)) => self.estimate_lag(node.id, request).await,
                response => response.and_then(results),
            };
            (node.id, answer)
        });

        let mut lags = GroupLags::default();
        for (broker, answer) in join_all(answers).await {
            match answer {
                Ok(groups) => {
                    for (id, group) in groups {
                        match group {
                            Ok(group) => {
                                lags.groups.insert(id, group);
                            }
                            // Describe on the cluster lists groups that the client may not describe.
                            Err(error) if error.is_authorization_failure() => {}
                            Err(error) => {
                                lags.failures.insert(broker, error);
                            }
                        }
                    }
                }
                Err(error) => {
                    lags.failures.insert(broker, error);
                }
            }
        }

        Ok(lags)
    }
}

fn request(
    group_ids: Option<Vec<String>>,
    topic_names: Option<Vec<String>>,
    detail: LagDetail,
) -> DescribeGroupLagRequest {
    DescribeGroupLagRequest {
        group_ids,
        topic_names,
        include_partitions: detail == LagDetail::Partitions,
    }
}

fn check(response: &DescribeGroupLagResponse) -> Result<(), ClientError> {
    ClientError::check(response.error_code, None)
}

fn results(response: DescribeGroupLagResponse) -> Result<Results<String, GroupLag>, ClientError> {
    check(&response)?;

    let result = |it: GroupLagResult| {
        let group = GroupLag {
            group_type: it.group_type,
            protocol_type: it.protocol_type,
            state: it.group_state,
            member_count: usize::try_from(it.member_count).ok(),
            rebalanced_at_ms: known(it.rebalanced_at_ms),
            topics: it.topics.into_iter().map(topic_lag).collect(),
            is_age_estimated: false,
            is_lag_omitted: it.is_lag_omitted,
        };

        (
            it.group_id,
            ClientError::check(it.error_code, None).map(|()| group),
        )
    };

    Ok(response.groups.into_iter().map(result).collect())
}

fn topic_lag(topic: GroupLagTopic) -> (String, TopicLag) {
    let partitions = topic.partitions.into_iter().map(|it| {
        let offset = known(it.committed_offset);
        let end_offset = known(it.end_offset);
        let lag = Lag::in_partition(
            offset,
            (known(it.log_start_offset), end_offset),
            known(it.lag),
            time_in(it.age_ms),
        );

        (
            it.partition_index,
            PartitionProgress {
                offset,
                end_offset,
                last_stable_offset: known(it.last_stable_offset),
                lag,
            },
        )
    });

    let count = |count: i32| usize::try_from(count).unwrap_or(0);
    let sum = Lag {
        records: known(topic.lag),
        age: time_in(topic.age_ms),
        lacks_an_age: topic.lacks_an_age || (topic.lag > 0 && topic.age_ms < 0),
        unknown_partition_count: count(topic.unknown_partition_count),
        uncommitted_partition_count: count(topic.uncommitted_partition_count),
        beyond_end_partition_count: count(topic.beyond_end_partition_count),
        deleted_unread: topic.deleted_unread,
    };

    // As in any sum, an age of zero stands only for a group without lag.
    (
        topic.topic_name,
        TopicLag {
            lag: [sum].into_iter().sum(),
            partitions: partitions.collect(),
        },
    )
}

fn known(number: i64) -> Option<i64> {
    (number >= 0).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(records: Option<i64>, age_seconds: Option<u64>) -> Lag {
        Lag::in_partition(
            None,
            (None, None),
            records,
            age_seconds.map(Duration::from_secs),
        )
    }

    #[test]
    fn a_sum_adds_the_records_and_has_the_greatest_age() {
        let sum: Lag = [
            lag(Some(3), Some(9)),
            lag(None, None),
            lag(Some(4), Some(2)),
        ]
        .into_iter()
        .sum();

        assert_eq!(
            sum,
            Lag {
                unknown_partition_count: 1,
                ..lag(Some(7), Some(9))
            }
        );
    }

    #[test]
    fn a_group_that_is_behind_by_an_unknown_time_is_not_reported_as_current() {
        assert_eq!(
            [lag(Some(0), Some(0)), lag(Some(4), None)]
                .into_iter()
                .sum::<Lag>(),
            lag(Some(4), None)
        );
        assert_eq!(
            [lag(Some(0), Some(0))].into_iter().sum::<Lag>(),
            lag(Some(0), Some(0))
        );
        assert_eq!(
            [lag(Some(0), Some(0)), lag(None, None)]
                .into_iter()
                .sum::<Lag>()
                .age,
            None
        );
        assert!(
            [lag(Some(1), Some(5)), lag(Some(4), None)]
                .into_iter()
                .sum::<Lag>()
                .lacks_an_age
        );
    }
}

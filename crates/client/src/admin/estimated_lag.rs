//! The lag of groups from Kafka's own requests, for brokers without DescribeGroupLag.
//!
//! No request returns the timestamp at an offset without reading records, which needs the permission to read, and
//! counts against quotas. ListOffsets answers the reverse question. So the offsets of a few points in time are listed,
//! for all groups at once, and the age of a committed offset is interpolated between them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{DescribeGroupLagRequest, ListOffsetsRequest, ListOffsetsResponse};
use futures_util::future::join5;

use super::{
    Admin, GroupLag, GroupListing, Lag, MemberDescription, OffsetSpec, PartitionProgress, Results,
};
use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::ask_leaders;
use crate::offsets;

/// The number of partitions in which ages are estimated: those with the greatest lag. Each point in time costs a leader
/// a read.
const ESTIMATED_PARTITIONS_MAX: usize = 1_000;
/// The number of points in time. They lie 1 s, 4 s, 16 s and so on in the past, and the last one lies 48 days back.
const POINTS_IN_TIME: u32 = 12;
/// The code for the record with the highest timestamp, and the first version of ListOffsets that knows it.
const MAX_TIMESTAMP: (i64, i16) = (-3, 7);

/// A group before the ends of its partitions are known.
struct GroupOffsets {
    group: GroupLag,
    partitions: BTreeMap<PartitionName, PartitionProgress>,
    /// The partitions that a member reads, and in which the group has no offset.
    uncommitted: BTreeSet<PartitionName>,
}

/// The first record of a partition from a point in time on. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
struct DatedOffset {
    offset: i64,
    timestamp_ms: i64,
    /// The point in time. All earlier records are older.
    from_ms: i64,
}

impl Admin {
    /// Returns what `broker` would answer to the request, with estimated ages.
    pub(super) async fn estimate_lag(
        &self,
        broker: i32,
        request: &DescribeGroupLagRequest,
    ) -> Result<Results<String, GroupLag>, ClientError> {
        let mut listed = self.list_groups_of(broker, &[], &[]).await?;
        let requested: Option<BTreeSet<&String>> =
            request.group_ids.as_ref().map(|ids| ids.iter().collect());
        listed.retain(|group| {
            requested
                .as_ref()
                .is_none_or(|ids| ids.contains(&group.group_id))
        });

        let topics: Option<BTreeSet<&String>> = request
            .topic_names
            .as_ref()
            .map(|names| names.iter().collect());
        let mut groups = self
            .offsets_of(listed, |topic| {
                topics.as_ref().is_none_or(|it| it.contains(topic))
            })
            .await;

        if topics.is_some() {
            groups.retain(|_, it| !it.as_ref().is_ok_and(|it| it.partitions.is_empty()));
        }

        // The ends are read last, so that no lag is negative.
        let partitions = groups
            .values()
            .flatten()
            .flat_map(|group| group.partitions.keys().cloned())
            .collect();
        let starts = self.list_offsets(&partitions, OffsetSpec::Earliest).await?;
        let ends = self.list_offsets(&partitions, OffsetSpec::Latest).await?;
        let mut oldest = BTreeMap::<PartitionName, (i64, i64)>::new();
        for GroupOffsets {
            partitions,
            uncommitted,
            ..
        } in groups.values_mut().flatten()
        {
            for (partition, progress) in partitions {
                let [start, end] =
                    [&starts, &ends].map(|listed| listed.get(partition)?.as_ref().ok().copied());

                // Without an offset that has been read, the end would look like that of an uncommitted partition.
                let shows_end = progress.offset.is_some() || uncommitted.contains(partition);
                progress.end_offset = if shows_end { end } else { None };

                let records = progress.end_offset.and_then(|end| match progress.offset {
                    None => (start == Some(end)).then_some(0),
                    Some(offset) if offset > end => None,
                    Some(offset) => {
                        let left = end - start.map_or(offset, |start| start.clamp(offset, end));
                        Some(
                            progress
                                .lag
                                .records
                                .map_or(left, |unfinished| unfinished.clamp(0, left)),
                        )
                    }
                });

                progress.lag =
                    Lag::in_partition(progress.offset, (start, progress.end_offset), records, None);

                if let (Some(offset), Some(end), Some(1..)) = (progress.offset, end, records) {
                    let known = oldest.entry(partition.clone()).or_insert((offset, end));
                    known.0 = known.0.min(offset);
                }
            }
        }

        let now_ms = self.cluster.now_ms();
        let dates = date_offsets(&self.cluster.operation("listOffsets"), oldest, now_ms).await?;

        let complete = |GroupOffsets {
                            mut group,
                            partitions,
                            ..
                        }: GroupOffsets| {
            for (partition, mut progress) in partitions {
                progress.lag.age =
                    match (progress.lag.records, progress.offset, dates.get(&partition)) {
                        (Some(0), ..) => Some(Duration::ZERO),
                        (Some(_), Some(offset), Some(dates)) => {
                            timestamp_at(offset, dates).map(|at_ms| {
                                Duration::from_millis(
                                    now_ms.saturating_sub(at_ms).max(1).unsigned_abs(),
                                )
                            })
                        }
                        _ => None,
                    };

                group
                    .topics
                    .entry(partition.0)
                    .or_default()
                    .partitions
                    .insert(partition.1, progress);
            }

            for topic in group.topics.values_mut() {
                topic.lag = topic
                    .partitions
                    .values()
                    .map(|partition| partition.lag)
                    .sum();

                if !request.include_partitions {
                    topic.partitions.clear();
                }
            }

            group
        };

        let mut results: Results<_, _> = groups
            .into_iter()
            .map(|(id, group)| (id, group.map(complete)))
            .collect();
        for id in requested.into_iter().flatten() {
            let missing = || {
                Err(ClientError::refused(
                    ErrorCode::GroupIdNotFound.code(),
                    None,
                ))
            };

            results.entry(id.clone()).or_insert_with(missing);
        }

        Ok(results)
    }

    /// Describes groups, with their offsets in the wanted topics.
    async fn offsets_of(
        &self,
        listed: Vec<GroupListing>,
        is_wanted: impl Fn(&String) -> bool,
    ) -> Results<String, GroupOffsets> {
        let is_share = |group: &GroupListing| group.group_type.eq_ignore_ascii_case("share");
        let is_streams = |group: &GroupListing| group.group_type.eq_ignore_ascii_case("streams");

        let ids = |test: &dyn Fn(&GroupListing) -> bool| -> Vec<String> {
            listed
                .iter()
                .filter(|group| test(group))
                .map(|group| group.group_id.clone())
                .collect()
        };

        let sharing = ids(&is_share);
        let committing = ids(&|group| !is_share(group));
        let active_sharing = ids(&|group| is_share(group) && group.group_state != "Empty");
        let active_streams = ids(&|group| is_streams(group) && group.group_state != "Empty");
        let active_consuming =
            ids(&|group| !is_share(group) && !is_streams(group) && group.group_state != "Empty");
        let (mut committed, mut started, consumers, sharers, streams) = join5(
            self.list_consumer_group_offsets(&committing),
            self.list_share_group_offsets(&sharing),
            self.describe_consumer_groups(&active_consuming),
            self.describe_share_groups(&active_sharing),
            self.describe_streams_groups(&active_streams),
        )
        .await;

        let mut described = BTreeMap::<String, Option<Vec<MemberDescription>>>::new();
        described.extend(
            consumers
                .into_iter()
                .map(|(id, group)| (id, group.ok().map(|it| it.members))),
        );

        described.extend(
            sharers
                .into_iter()
                .map(|(id, group)| (id, group.ok().map(|it| it.members))),
        );

        described.extend(
            streams
                .into_iter()
                .map(|(id, group)| (id, group.ok().map(|it| it.consumers()))),
        );

        let mut results = Results::new();
        for listing in listed {
            let id = &listing.group_id;
            let members: Option<&[MemberDescription]> =
                described.get(id).map_or(Some(&[]), Option::as_deref);

            let partitions: Result<BTreeMap<_, _>, _> =
                match (committed.remove(id), started.remove(id)) {
                    (Some(offsets), _) => offsets.map(|offsets| {
                        offsets
                            .into_iter()
                            .map(|(name, it)| (name, progress(Some(it.offset), None)))
                            .collect()
                    }),
                    (_, Some(offsets)) => offsets.map(|offsets| {
                        let known = offsets.into_iter().filter_map(|(name, info)| match info {
                            Ok(info) => {
                                info.map(|it| (name, progress(Some(it.start_offset), it.lag)))
                            }
                            Err(_) => Some((name, progress(None, None))),
                        });

                        known.collect()
                    }),
                    (None, None) => continue,
                };

            // The assignments of other protocols have another format, and may look like partitions by chance.
            let reads_topics = matches!(
                listing.protocol_type.as_str(),
                "" | "consumer" | "share" | "streams"
            );
            let readers = if reads_topics { members } else { None };
            let assigned = readers
                .into_iter()
                .flatten()
                .flat_map(|member| &member.assignment);

            // Before Kafka 3.8, all groups are classic ones.
            let group_type = if listing.group_type.is_empty() {
                "classic"
            } else {
                &listing.group_type
            };
            let group = GroupLag {
                group_type: group_type.to_ascii_lowercase(),
                protocol_type: listing.protocol_type,
                state: listing.group_state,
                member_count: members.map(<[_]>::len),
                is_age_estimated: true,
                ..GroupLag::default()
            };

            let offsets = partitions.map(|mut partitions| {
                let uncommitted: BTreeSet<_> = assigned
                    .filter(|it| !partitions.contains_key(*it))
                    .cloned()
                    .collect();
                partitions.extend(
                    uncommitted
                        .iter()
                        .map(|partition| (partition.clone(), progress(None, None))),
                );

                partitions.retain(|(topic, _), _| is_wanted(topic));
                GroupOffsets {
                    group,
                    partitions,
                    uncommitted,
                }
            });

            results.insert(listing.group_id, offsets);
        }

        results
    }
}

fn progress(offset: Option<i64>, records: Option<i64>) -> PartitionProgress {
    PartitionProgress {
        offset,
        lag: Lag {
            records,
            ..Lag::default()
        },
        ..PartitionProgress::default()
    }
}

/// Lists ever earlier points in time, until it has passed the oldest offset of each partition. `oldest` has that, and
/// the end.
async fn date_offsets(
    cluster: &Cluster,
    oldest: BTreeMap<PartitionName, (i64, i64)>,
    now_ms: i64,
) -> Result<BTreeMap<PartitionName, Vec<DatedOffset>>, ClientError> {
    let mut by_lag: Vec<_> = oldest.iter().collect();
    by_lag.sort_by_key(|(_, (offset, end))| Reverse(end - offset));

    let mut open: BTreeSet<PartitionName> = by_lag
        .into_iter()
        .take(ESTIMATED_PARTITIONS_MAX)
        .map(|(partition, _)| partition.clone())
        .collect();
    let mut dates = BTreeMap::<PartitionName, Vec<DatedOffset>>::new();

    if open.is_empty() {
        return Ok(dates);
    }

    let has_newest = cluster
        .wait_for_version::<ListOffsetsRequest>(Route::Any)
        .await?
        >= MAX_TIMESTAMP.1;
    let times = (0..POINTS_IN_TIME)
        .map(|step| now_ms - 1_000 * 4_i64.pow(step))
        .chain([0]);
    for time_ms in has_newest
        .then_some(MAX_TIMESTAMP.0)
        .into_iter()
        .chain(times)
    {
        let request =
            |led: &[PartitionName]| offsets::request(led, time_ms, cluster.remaining_ms());
        for (partition, found) in ask_leaders(cluster, &open, request, records_found).await? {
            match found {
                Ok((offset @ 0.., timestamp_ms @ 0..)) => {
                    if offset <= oldest[&partition].0 {
                        open.remove(&partition);
                    }

                    let from_ms = if time_ms < 0 { timestamp_ms } else { time_ms };
                    dates.entry(partition).or_default().push(DatedOffset {
                        offset,
                        timestamp_ms,
                        from_ms,
                    });
                }
                Ok(_) => {}
                Err(_) => {
                    open.remove(&partition);
                    dates.remove(&partition);
                }
            }
        }

        if open.is_empty() {
            break;
        }
    }

    Ok(dates)
}

/// The offset and the timestamp of the record that was found in each partition.
fn records_found(response: ListOffsetsResponse) -> Results<PartitionName, (i64, i64)> {
    let mut found = Results::new();
    for topic in response.topics {
        for it in topic.partitions {
            let record =
                ClientError::check(it.error_code, None).map(|()| (it.offset, it.timestamp));
            found.insert((topic.name.clone(), it.partition_index), record);
        }
    }

    found
}

/// Estimates the timestamp of the record at `offset`, as if the records between two dated ones had arrived at a steady
/// rate.
fn timestamp_at(offset: i64, dates: &[DatedOffset]) -> Option<i64> {
    let before = dates
        .iter()
        .filter(|it| it.offset <= offset)
        .max_by_key(|it| it.offset);
    let after = dates
        .iter()
        .filter(|it| it.offset > offset)
        .min_by_key(|it| (it.offset, it.from_ms));
    match (before, after) {
        (Some(before), Some(after)) => {
            let span_ms = i128::from(after.from_ms.saturating_sub(before.timestamp_ms).max(0));
            let passed_ms = span_ms * i128::from(offset - before.offset)
                / i128::from(after.offset - before.offset);
            Some(
                before
                    .timestamp_ms
                    .saturating_add(i64::try_from(passed_ms).ok()?),
            )
        }
        // If the record has been deleted, the group continues with the first one that is left.
        (Some(only), None) | (None, Some(only)) => Some(only.timestamp_ms),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATES: [DatedOffset; 3] = [
        DatedOffset {
            offset: 300,
            timestamp_ms: 90_000,
            from_ms: 80_000,
        },
        DatedOffset {
            offset: 300,
            timestamp_ms: 90_000,
            from_ms: 30_000,
        },
        DatedOffset {
            offset: 100,
            timestamp_ms: 10_000,
            from_ms: 0,
        },
    ];

    #[test]
    fn a_dated_record_has_its_own_timestamp() {
        assert_eq!(
            (timestamp_at(100, &DATES), timestamp_at(300, &DATES)),
            (Some(10_000), Some(90_000))
        );
    }

    #[test]
    fn records_before_a_pause_are_not_spread_over_it() {
        assert_eq!(timestamp_at(200, &DATES), Some(20_000));
    }

    #[test]
    fn a_deleted_record_counts_as_the_first_one_that_is_left() {
        assert_eq!(
            (timestamp_at(5, &DATES), timestamp_at(5, &[])),
            (Some(10_000), None)
        );
    }
}

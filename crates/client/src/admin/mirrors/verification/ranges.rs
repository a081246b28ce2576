//! Compares the topics, the partitions and their bounds, and finds the offsets that both sides have.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::ObservationKind::{self, Difference, Note, Omission};
use super::{POLL, Verification, VerificationStep};
use crate::admin::mirrors::{MirrorDescription, MirrorState, MirroredPartition, MirroredTopic};
use crate::admin::{Admin, OffsetSpec, Results, counted};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::{by_topic, no_leader};

/// The offsets to compare, by topic and partition. No range is empty.
pub(super) type Ranges = BTreeMap<String, BTreeMap<i32, Range<i64>>>;

/// The offsets of a partition on both sides.
struct Bounds {
    /// Where the source ended when the comparison began.
    goal: i64,
    mirror: Range<i64>,
    /// The offsets of the source. They are read last, so the mirror cannot be ahead of them.
    source: Range<i64>,
}

impl Bounds {
    fn common(&self) -> Range<i64> {
        self.source.start.max(self.mirror.start)
            ..self.goal.min(self.source.end).min(self.mirror.end)
    }

    /// What only one side has.
    fn remainders(
        &self,
        follows_source: bool,
        has_own_retention: bool,
    ) -> Vec<(ObservationKind, String)> {
        let Self {
            goal,
            mirror,
            source,
        } = self;

        let lack = if follows_source && !has_own_retention {
            Difference
        } else {
            Note
        };

        let (lag, cause) = if follows_source {
            (Omission, "are not copied yet")
        } else {
            (Note, "were not copied before the stop")
        };
        let remainders = [
            (
                source.start..mirror.start.min(source.end),
                lack,
                "lie before the start of the mirror",
            ),
            (
                mirror.start..source.start.min(mirror.end),
                Note,
                "are deleted at the source",
            ),
            (mirror.end.max(mirror.start)..*goal, lag, cause),
            (
                source.end..mirror.end,
                Difference,
                "lie beyond the end of the source",
            ),
        ];

        let found = remainders
            .into_iter()
            .filter(|(range, ..)| !range.is_empty());
        found
            .map(|(it, kind, cause)| {
                (
                    kind,
                    format!("The offsets {} to {} {cause}.", it.start, it.end - 1),
                )
            })
            .collect()
    }
}

impl Verification<'_> {
    /// Finds the offsets that both sides have. `goals` has the ends of the source's partitions at the beginning.
    pub(super) async fn find_ranges(
        &self,
        mirror: &MirrorDescription,
        goals: &Results<PartitionName, i64>,
    ) -> Result<Ranges, ClientError> {
        let originals: BTreeSet<_> = goals.keys().cloned().collect();
        let copies = mirror
            .partitions()
            .filter(|(topic, ..)| (self.scope.includes_topic)(topic));
        let copies: BTreeSet<_> = copies
            .map(|(topic, index, _)| (topic.to_owned(), index))
            .collect();
        self.compare_partitions(mirror, &originals, &copies);

        let common = &originals & &copies;
        let here = list_bounds(self.destination, &common).await?;
        let there = list_bounds(self.source, &common).await?;
        let mut ranges = Ranges::new();
        for partition @ (name, index) in &common {
            let topic = &mirror.topics[name];
            let subject = format!("{name}-{index}");

            if let Some(failure) = &topic.partitions[index].failure {
                self.observe(
                    Omission,
                    &subject,
                    format!("It has failed. {}", failure.message),
                );
            }

            let bounds = here[partition].clone().and_then(|mut mirror| {
                if !topic.follows_source() {
                    mirror.end = topic.partitions[index].mirrored_end.ok_or_else(no_leader)?;
                }

                Ok(Bounds {
                    goal: goals[partition].clone()?,
                    mirror,
                    source: there[partition].clone()?,
                })
            });

            let Ok(bounds) = bounds.inspect_err(|error| self.observe_error(&subject, error)) else {
                continue;
            };

            let has_own_retention =
                topic.has_own_retention || self.scope.config.has_own_retention();
            for (kind, text) in bounds.remainders(topic.follows_source(), has_own_retention) {
                self.observe(kind, &subject, text);
            }

            let range = bounds.common();
            self.advance(|it| it.partitions += 1);

            if !range.is_empty() {
                self.advance(|it| it.offsets = it.offsets.saturating_add(range.end - range.start));
                ranges
                    .entry(name.clone())
                    .or_default()
                    .insert(*index, range);
            }
        }

        Ok(ranges)
    }

    /// The partitions of the source that the mirror has, or should have.
    pub(super) async fn source_partitions(&self) -> Result<BTreeSet<PartitionName>, ClientError> {
        let scope = &self.scope;
        let mut partitions = BTreeSet::new();
        let mut left_out = self.returning_topics().await?;
        left_out.extend(scope.mirror.moved_topics.iter().cloned());

        for (name, topic) in self.source.list_topics().await? {
            let is_expected = !topic.is_internal
                && scope.config.includes_topic(&name)
                && !left_out.contains(&name);
            if (scope.includes_topic)(&name)
                && (is_expected || scope.mirror.topics.contains_key(&name))
            {
                partitions.extend(topic.partitions.iter().map(|it| (name.clone(), it.index)));
            }
        }

        Ok(partitions)
    }

    /// The topics that the source mirrors from the destination. Kafka has none, and another user may not see them.
    async fn returning_topics(&self) -> Result<BTreeSet<String>, ClientError> {
        let Ok(mirrors) = self.source.describe_mirrors(None).await else {
            return Ok(BTreeSet::new());
        };

        let id = self
            .destination
            .cluster()
            .operation("describeCluster")
            .metadata(Some(&[]))
            .await?
            .cluster_id;

        let returns = |it: &MirroredTopic| {
            Some(&it.source_cluster_id) == id.as_ref() && it.state != Some(MirrorState::Stopped)
        };
        let topics = mirrors
            .by_name
            .into_values()
            .flat_map(|mirror| mirror.topics);

        Ok(topics
            .filter(|(_, topic)| returns(topic))
            .map(|(name, _)| name)
            .collect())
    }

    /// Returns the mirror as it is after the wait.
    pub(super) async fn wait_for_records(
        &self,
        goals: &Results<PartitionName, i64>,
        deadline: Instant,
    ) -> Result<MirrorDescription, ClientError> {
        let name = &self.scope.mirror.name;
        let deleted = || {
            ClientError::refused(
                ErrorCode::ResourceNotFound.code(),
                Some("The mirror was deleted."),
            )
        };

        loop {
            let mirror = self
                .destination
                .describe_mirrors(Some(name))
                .await?
                .by_name
                .remove(name)
                .ok_or_else(deleted)?;

            let goals = goals
                .iter()
                .filter_map(|(partition, goal)| Some((partition, *goal.as_ref().ok()?)));
            let awaited = goals
                .filter(|(partition, goal)| is_approaching(&mirror, partition, *goal))
                .count();
            if awaited == 0 || Instant::now() >= deadline {
                return Ok(mirror);
            }

            self.advance(|it| it.step = VerificationStep::AwaitingRecords(awaited));
            sleep(POLL).await;
        }
    }

    fn compare_partitions(
        &self,
        mirror: &MirrorDescription,
        originals: &BTreeSet<PartitionName>,
        copies: &BTreeSet<PartitionName>,
    ) {
        let kind = |topic: &str| {
            let state = mirror.topics.get(topic).map_or(mirror.state, |it| it.state);
            if state == Some(MirrorState::Stopped) {
                Note
            } else {
                Difference
            }
        };

        for (topic, indexes) in by_topic(originals.difference(copies)) {
            // After a stop, nothing shows whether they are newer, or were hidden from the mirror.
            let text = format!("The mirror lacks {}.", counted(indexes.len(), "partition"));
            self.observe(kind(&topic).max(Omission), &topic, text);
        }

        // Others may have been created at the source after its partitions were listed.
        let was_known = |(topic, index): &&PartitionName| {
            self.scope
                .mirror
                .topics
                .get(topic)
                .is_some_and(|it| it.partitions.contains_key(index))
        };

        for (topic, indexes) in by_topic(copies.difference(originals).filter(was_known)) {
            let text = format!(
                "The source lacks {}, or hides the topic.",
                counted(indexes.len(), "partition")
            );

            // A stopped topic may have grown, but nothing is compared of one that the source does not show.
            let least = if indexes.contains(&0) { Omission } else { Note };
            self.observe(kind(&topic).max(least), &topic, text);
        }
    }
}

/// Whether a partition has not reached an offset, and will by itself.
fn is_approaching(mirror: &MirrorDescription, (topic, index): &PartitionName, goal: i64) -> bool {
    let Some(MirroredTopic {
        state,
        partitions,
        is_settled,
        ..
    }) = mirror.topics.get(topic)
    else {
        let is_refused = mirror
            .remarks
            .iter()
            .any(|it| it.topic.as_ref() == Some(topic));
        return mirror.state == Some(MirrorState::Mirroring) && !is_refused;
    };

    // After a reversal, a log may be long enough although its truncation is still to come.
    let is_unconfirmed =
        |it: &MirroredPartition| it.mirrored_end < Some(goal) || it.contact_age.is_none();
    let is_behind = partitions
        .get(index)
        .is_none_or(|it| it.failure.is_none() && is_unconfirmed(it));
    *state == Some(MirrorState::Mirroring) && (is_behind || !is_settled)
}

async fn list_bounds(
    admin: &Admin,
    partitions: &BTreeSet<PartitionName>,
) -> Result<Results<PartitionName, Range<i64>>, ClientError> {
    let starts = admin.list_offsets(partitions, OffsetSpec::Earliest).await?;
    let ends = admin.list_offsets(partitions, OffsetSpec::Latest).await?;
    let bounds = |partition| Ok(starts[partition].clone()?..ends[partition].clone()?);
    Ok(partitions
        .iter()
        .map(|partition| (partition.clone(), bounds(partition)))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_of_only_one_side_are_named() {
        for (mirror, follows_source, has_own_retention, expected) in [
            (10..25, true, false, None),
            (5..20, true, false, Some(Note)),
            (11..20, true, false, Some(Difference)),
            (11..20, true, true, Some(Note)),
            (10..19, true, false, Some(Omission)),
            (10..19, false, false, Some(Note)),
            (10..31, false, false, Some(Difference)),
        ] {
            let bounds = Bounds {
                goal: 20,
                mirror,
                source: 10..30,
            };
            let kinds = bounds
                .remainders(follows_source, has_own_retention)
                .into_iter()
                .map(|(kind, _)| kind);
            assert_eq!(kinds.max(), expected, "{:?}", bounds.mirror);
        }
    }
}

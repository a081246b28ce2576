//! Compares the offsets of groups. A group that goes on at the source has no single offset, so its copy must lie
//! between one that was read before and one that was read afterwards.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Instant, sleep};

use super::ObservationKind::{self, Difference, Note, Omission};
use super::{POLL, Verification, VerificationStep};
use crate::admin::mirrors::{MirrorDescription, MirrorState};
use crate::admin::{Admin, Offsets, Results, all};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// The groups of the source when the comparison began.
pub(super) struct SourceGroups {
    share_groups: BTreeSet<String>,
    offsets: BTreeMap<String, Offsets>,
}

impl Verification<'_> {
    pub(super) async fn survey_groups(&self) -> Result<SourceGroups, ClientError> {
        let mut listed = self.source.list_groups(&[], &[]).await?;
        listed.retain(|it| self.scope.config.includes_group(&it.group_id));

        let share_groups = listed
            .iter()
            .filter(|it| it.protocol_type == "share")
            .map(|it| it.group_id.clone())
            .collect();

        let mut offsets = BTreeMap::new();
        for (id, result) in read(
            self.source,
            listed.iter().map(|it| &it.group_id),
            &share_groups,
        )
        .await
        {
            match result {
                Ok(read) => {
                    offsets.insert(id, read);
                }
                Err(error) => self.observe_error(&subject(&id), &error),
            }
        }

        Ok(SourceGroups {
            share_groups,
            offsets,
        })
    }

    pub(super) async fn compare_groups(
        &self,
        mirror: &MirrorDescription,
        SourceGroups {
            share_groups,
            offsets: mut open,
        }: SourceGroups,
        ends: &Results<PartitionName, i64>,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        open.retain(|_, offsets| {
            offsets.retain(|(topic, _), _| {
                mirror.topics.contains_key(topic) && (self.scope.includes_topic)(topic)
            });
            !offsets.is_empty()
        });

        for group in self.destination.list_groups(&[], &[]).await? {
            if !["Empty", "Dead"].contains(&group.group_state.as_str())
                && open.remove(&group.group_id).is_some()
            {
                self.observe(
                    Note,
                    &subject(&group.group_id),
                    "It has members here, so its offsets are its own.",
                );
            }
        }

        while !open.is_empty() {
            self.advance(|it| it.step = VerificationStep::AwaitingGroups(open.len()));

            let is_last_attempt = Instant::now() >= deadline;
            let copies = read(self.destination, open.keys(), &share_groups).await;
            let originals = read(self.source, open.keys(), &share_groups).await;
            open.retain(|id, before| {
                let deviations = match (&copies[id], &originals[id]) {
                    (Ok(copied), Ok(after)) => deviations(mirror, ends, [before, copied, after]),
                    (Err(error), _) | (_, Err(error)) => {
                        self.observe_error(&subject(id), error);
                        return false;
                    }
                };

                if !is_last_attempt && deviations.iter().any(|it| it.may_end) {
                    return true;
                }

                self.advance(|it| it.groups += 1);

                if let Some(worst) = deviations.into_iter().max_by_key(|it| it.kind) {
                    self.observe(worst.kind, &subject(id), worst.text);
                }

                false
            });

            if !open.is_empty() {
                sleep(POLL).await;
            }
        }

        Ok(())
    }
}

/// A partition in which a group has another offset than at the source.
struct Deviation {
    kind: ObservationKind,
    /// Whether the mirror still copies offsets there.
    may_end: bool,
    text: String,
}

fn deviations(
    mirror: &MirrorDescription,
    ends: &Results<PartitionName, i64>,
    [before, copied, after]: [&Offsets; 3],
) -> Vec<Deviation> {
    let deviation = |(partition, before): (&PartitionName, &i64)| {
        // The source may have deleted the offset meanwhile.
        let copied = copied.get(partition).copied();
        let after = *after.get(partition)?;
        let (name, index) = partition;
        let topic = mirror.topics.get(name)?;

        // An offset beyond the end of the source is copied as that end.
        let end = ends
            .get(partition)
            .and_then(|end| end.as_ref().ok())
            .unwrap_or(before);
        let kind = judge(*before.min(end), copied, after)?;

        let has_failed = topic
            .partitions
            .get(index)
            .is_some_and(|it| it.failure.is_some());
        let copied = copied.map_or_else(|| "missing".to_owned(), |offset| offset.to_string());

        Some(Deviation {
            kind: if topic.follows_source() { kind } else { Note },
            may_end: topic.state == Some(MirrorState::Mirroring) && !has_failed,
            text: format!(
                "Its offset in {name}-{index} is {after} at the source, and {copied} here."
            ),
        })
    };

    before.iter().filter_map(deviation).collect()
}

/// An offset that is behind may not be copied yet. One that is ahead would skip records.
fn judge(before: i64, copied: Option<i64>, after: i64) -> Option<ObservationKind> {
    if copied < Some(before.min(after)) {
        return Some(Omission);
    }
    (copied > Some(before.max(after))).then_some(Difference)
}

fn subject(id: &str) -> String {
    format!("group {id}")
}

/// The committed offsets of groups, or the start offsets of those that are share groups.
async fn read(
    admin: &Admin,
    ids: impl Iterator<Item = &String>,
    share_groups: &BTreeSet<String>,
) -> Results<String, Offsets> {
    let (sharing, consuming): (Vec<_>, Vec<_>) =
        ids.cloned().partition(|id| share_groups.contains(id));
    let mut results = Results::new();
    for (id, offsets) in admin.list_consumer_group_offsets(&consuming).await {
        results.insert(
            id,
            offsets.map(|it| {
                it.into_iter()
                    .map(|(partition, it)| (partition, it.offset))
                    .collect()
            }),
        );
    }

    for (id, offsets) in admin.list_share_group_offsets(&sharing).await {
        let offsets = offsets.and_then(all).map(BTreeMap::into_iter);
        results.insert(
            id,
            offsets.map(|it| {
                it.filter_map(|(name, it)| Some((name, it?.start_offset)))
                    .collect()
            }),
        );
    }

    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_offset_lies_between_two_of_the_source() {
        let judged = [None, Some(4), Some(5), Some(9), Some(10)].map(|copied| judge(5, copied, 9));
        assert_eq!(
            judged,
            [Some(Omission), Some(Omission), None, None, Some(Difference)]
        );
        assert_eq!(judge(9, Some(5), 5), None, "the group was reset");
    }
}

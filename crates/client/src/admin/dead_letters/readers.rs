//! Finds the other groups that would receive a record that is sent again.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;

use super::DeadLetter;
use crate::admin::{Admin, counted};
use crate::errors::ClientError;

/// The number of groups that a warning names.
const NAMED_GROUPS_MAX: usize = 10;

impl Admin {
    /// A sentence for each topic of `letters` in which another group than `group` has offsets or members, and one if
    /// that is not known of all groups. Groups that the client may not describe are not listed, and so are missed.
    pub(super) async fn warn_of_other_readers(
        &self,
        group: &str,
        letters: &[DeadLetter],
    ) -> Vec<String> {
        let topics: BTreeSet<&str> = letters
            .iter()
            .map(|letter| letter.record.topic.as_str())
            .collect();
        if topics.is_empty() {
            return Vec::new();
        }

        let (read, errors) = self.topics_of_other_groups(group).await;
        let mut warnings = Vec::new();
        for (topic, groups) in read
            .iter()
            .filter(|(topic, _)| topics.contains(topic.as_str()))
        {
            let mut names = groups
                .iter()
                .take(NAMED_GROUPS_MAX)
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(", ");

            if groups.len() > NAMED_GROUPS_MAX {
                names += ", and more";
            }

            let count = counted(groups.len(), "other group");
            warnings.push(format!(
                "The records also reach {count} of the topic {topic}: {names}."
            ));
        }

        warnings.extend(errors.first().map(|error| {
            format!(
                "It is not known which other groups read: {}",
                error.message()
            )
        }));

        warnings
    }

    /// The groups of each topic, and the errors due to which some may be missing.
    async fn topics_of_other_groups(
        &self,
        own: &str,
    ) -> (BTreeMap<String, BTreeSet<String>>, Vec<ClientError>) {
        let mut read = BTreeMap::<String, BTreeSet<String>>::new();
        let mut errors = Vec::new();
        let listed = match self.list_groups(&[], &[]).await {
            Ok(listed) => listed,
            Err(error) => return (read, vec![error]),
        };

        let mut share = Vec::new();
        let mut committing = Vec::new();
        let mut consuming = Vec::new();
        for group in listed.into_iter().filter(|group| group.group_id != own) {
            if group.protocol_type == "consumer" {
                consuming.push(group.group_id.clone());
            }

            if group.group_type.eq_ignore_ascii_case("share") {
                &mut share
            } else {
                &mut committing
            }
            .push(group.group_id);
        }

        let share = self.list_share_group_offsets(&share).await;
        let committed = self.list_consumer_group_offsets(&committing).await;
        let described = self.describe_consumer_groups(&consuming).await;

        let mut note =
            |group: String, partitions: Result<Vec<(String, i32)>, ClientError>| match partitions {
                Ok(partitions) => {
                    for (topic, _) in partitions {
                        read.entry(topic).or_default().insert(group.clone());
                    }
                }
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                Err(error) => errors.push(error),
            };

        share
            .into_iter()
            .for_each(|(group, offsets)| note(group, offsets.map(|it| it.into_keys().collect())));
        committed
            .into_iter()
            .for_each(|(group, offsets)| note(group, offsets.map(|it| it.into_keys().collect())));

        for (group, description) in described {
            note(
                group,
                description.map(|it| {
                    it.members
                        .into_iter()
                        .flat_map(|member| member.assignment)
                        .collect()
                }),
            );
        }

        (read, errors)
    }
}

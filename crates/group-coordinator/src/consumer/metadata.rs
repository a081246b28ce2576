//! Resolves the regular expressions of a consumer group to topics, when members subscribe to them and when the metadata
//! changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::Regex;

use super::draft::ConsumerDraft;
use super::records::{ConsumerRecord, ResolvedRegex};
use super::regular_expressions;
use crate::cluster_view::MetadataChange;
use crate::error::GroupError;
use crate::modern::subscriptions::sorted;

impl ConsumerDraft<'_> {
    /// Applies the changes of the metadata since the last call for this group.
    pub(super) fn refresh_metadata(&mut self) {
        self.refresh_metadata_with(|draft, changes| match changes {
            Some(changes) => draft.resolve_changed_topics(changes),
            None => draft.resolve_all_regexes(None),
        });
    }

    /// Matches the expressions against the topics that the changes concern. Returns whether that changes any
    /// subscription.
    fn resolve_changed_topics(&mut self, changes: &[Arc<MetadataChange>]) -> bool {
        let topics = changes
            .iter()
            .flat_map(|change| &change.topics)
            .map(|name| name.as_str());

        // The sender may have lost the right to see a match.
        let resolved = changes
            .iter()
            .any(|change| change.acls)
            .then(|| self.group.resolved_regexes.clone());
        let matched = resolved
            .iter()
            .flat_map(|resolved| resolved.values())
            .flat_map(|regex| &regex.topics);

        let names: BTreeSet<&str> = topics.chain(matched.map(String::as_str)).collect();
        !names.is_empty() && self.resolve_all_regexes(Some(&names))
    }

    /// Calls [`Self::resolve_regex`] for all expressions of the group.
    fn resolve_all_regexes(&mut self, changed: Option<&BTreeSet<&str>>) -> bool {
        let mut is_other = false;
        for pattern in self.group.regexes.clone().names() {
            // Compiled expressions are not kept: a short one may take megabytes.
            match regular_expressions::compile(pattern) {
                Ok(compiled) => is_other |= self.resolve_regex(pattern, &compiled, changed),
                Err(GroupError { message: error, .. }) => {
                    tracing::warn!(group_id = %self.group.id, error, "a stored subscription does not follow new topics");
                }
            }
        }

        is_other
    }

    /// Matches an expression against the topics that the sender may see: the `changed` ones, or all. Returns whether
    /// that changes any subscription.
    pub(super) fn resolve_regex(
        &mut self,
        pattern: &str,
        compiled: &Regex,
        changed: Option<&BTreeSet<&str>>,
    ) -> bool {
        let known = self
            .group
            .resolved_regexes
            .get(pattern)
            .map(|known| &known.topics);
        let scope = known.zip(changed);
        let mut topics = match scope {
            Some((_, changed)) => {
                let found = changed
                    .iter()
                    .filter(|name| compiled.is_match(name) && self.cluster.topic(name).is_some());
                found.map(|name| (*name).to_owned()).collect()
            }
            None => sorted(self.cluster.topic_names(&|name| compiled.is_match(name))),
        };

        let count = topics.len();
        topics.retain(|name| self.visible.includes(name));
        self.has_hidden_matches |= topics.len() < count;

        // Only the changed topics were matched. All other known matches stay.
        if let Some((known, changed)) = scope {
            let was_matched =
                |name: &&str| known.binary_search_by(|it| it.as_str().cmp(name)).is_ok();
            if changed
                .iter()
                .copied()
                .filter(was_matched)
                .eq(topics.iter().map(String::as_str))
            {
                return false;
            }

            topics.extend(
                known
                    .iter()
                    .filter(|name| !changed.contains(name.as_str()))
                    .cloned(),
            );
            topics.sort_unstable();
        }

        let is_other = known.map_or(!topics.is_empty(), |known| *known != topics);
        if is_other || known.is_none() {
            // With the lowest version of the metadata, a Kafka that takes the group over matches the expression again.
            let matches = ResolvedRegex {
                topics,
                version: 0,
                timestamp: self.now.wall_ms,
            };
            self.write(ConsumerRecord::RegularExpression(
                pattern.into(),
                Some(Arc::new(matches)),
            ));
        }

        is_other
    }
}

//! How a consumer group follows the cluster's metadata. As in Kafka, it does so with a heartbeat. It only looks at the topics that
//! have changed since the last one, so that a new topic costs the same however many others there are.

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::Regex;

use super::draft::Draft;
use super::records::{ConsumerRecord, ResolvedRegex, sorted};
use super::regular_expressions;
use crate::cluster_view::MetadataChange;
use crate::config::GroupSettings;
use crate::error::GroupError;

/// What a group knows of the metadata, besides its records.
#[derive(Debug)]
pub(crate) struct KnownMetadata {
    settings: GroupSettings,
    /// The changes since then. They do not pile up, because a group without heartbeats loses its members.
    changes: Vec<Arc<MetadataChange>>,
    /// Whether a change of the ACLs may show further topics that an expression matches.
    has_hidden_matches: bool,
}

impl KnownMetadata {
    /// Notes a change, which the group applies at its next heartbeat.
    pub(super) fn note(&mut self, change: &Arc<MetadataChange>) {
        self.changes.push(Arc::clone(change));
    }

    /// The group's settings, unless anything has changed.
    pub(super) fn current_settings(&self) -> Option<GroupSettings> {
        self.changes.is_empty().then_some(self.settings)
    }
}

/// Whether the group of a draft reflects the current metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MetadataRefresh {
    NotNeeded,
    Due,
    Done,
}

impl Draft<'_> {
    pub(super) fn metadata_hash(&mut self) -> i64 {
        self.hashes.of_all(self.group.topics.names(), self.cluster)
    }

    /// Applies the changes of the metadata since the last call for this group.
    pub(super) fn refresh_metadata(&mut self) {
        if self.metadata != MetadataRefresh::Due {
            return;
        }
        self.metadata = MetadataRefresh::Done;
        let known = self.sessions.get(&self.group.id).and_then(|sessions| sessions.metadata.as_ref());
        let changes = known.map(|known| known.changes.clone());
        let has_hidden_matches = known.is_some_and(|known| known.has_hidden_matches);
        let has_changed = match changes {
            Some(changes) if !(has_hidden_matches && changes.iter().any(|change| change.acls)) => {
                self.has_hidden_matches |= has_hidden_matches;
                self.apply_metadata_changes(&changes)
            }
            _ => self.resolve_all_regexes(None) || self.has_other_hash(),
        };
        if has_changed {
            self.cause.get_or_insert("subscribed topics changed");
        }
    }

    /// Returns whether the changes concern the group's topics.
    fn apply_metadata_changes(&mut self, changes: &[Arc<MetadataChange>]) -> bool {
        let topics = || changes.iter().flat_map(|change| &change.topics).map(|name| name.as_str());
        // The sender may have lost the right to see a match.
        let matches = changes.iter().any(|change| change.acls).then(|| self.group.resolved_regexes.clone());
        let matched = matches.iter().flat_map(|matches| matches.values()).flat_map(|matches| &matches.topics);
        let names: BTreeSet<&str> = topics().chain(matched.map(String::as_str)).collect();
        if !names.is_empty() && self.resolve_all_regexes(Some(&names)) {
            return true;
        }
        let has_other_racks = changes.iter().any(|change| change.racks);
        (has_other_racks || topics().any(|name| self.group.topics.of(name) > 0)) && self.has_other_hash()
    }

    fn has_other_hash(&mut self) -> bool {
        self.metadata_hash() != self.group.epoch.metadata_hash
    }

    /// Does [`Self::resolve_regex`] for all expressions of the group.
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

    /// Matches an expression against the topics that the sender may see: the `changed` ones, or all. Returns whether that changes
    /// any subscription.
    pub(super) fn resolve_regex(&mut self, pattern: &str, compiled: &Regex, changed: Option<&BTreeSet<&str>>) -> bool {
        let known = self.group.resolved_regexes.get(pattern).map(|known| &known.topics);
        let scope = known.zip(changed);
        let mut topics = match scope {
            Some((_, changed)) => {
                let found = changed.iter().filter(|name| compiled.is_match(name) && self.cluster.topic(name).is_some());
                found.map(|name| (*name).to_owned()).collect()
            }
            None => sorted(self.cluster.topic_names(&|name| compiled.is_match(name))),
        };
        let count = topics.len();
        topics.retain(|name| self.visible.includes(name));
        self.has_hidden_matches |= topics.len() < count;
        if let Some((known, changed)) = scope {
            let was_matched = |name: &&str| known.binary_search_by(|it| it.as_str().cmp(name)).is_ok();
            if changed.iter().copied().filter(was_matched).eq(topics.iter().map(String::as_str)) {
                return false;
            }
            topics.extend(known.iter().filter(|name| !changed.contains(name.as_str())).cloned());
            topics.sort_unstable();
        }
        let is_other = known.map_or(!topics.is_empty(), |known| *known != topics);
        if is_other || known.is_none() {
            // With the lowest version of the metadata, a Kafka that takes the group over matches the expression again.
            let matches = ResolvedRegex { topics, version: 0, timestamp: self.now.wall_ms };
            self.write(ConsumerRecord::RegularExpression(pattern.into(), Some(Arc::new(matches))));
        }
        is_other
    }

    /// Remembers what the decision has learned of the metadata.
    pub(super) fn remember_metadata(&mut self) {
        let Some(sessions) = self.sessions.get_mut(&self.group.id) else { return };
        let (settings, has_hidden_matches) = (self.settings, self.has_hidden_matches);
        if self.metadata == MetadataRefresh::Done {
            sessions.metadata = Some(KnownMetadata { settings, changes: Vec::new(), has_hidden_matches });
        } else if let Some(known) = &mut sessions.metadata {
            known.has_hidden_matches |= has_hidden_matches;
        }
    }
}

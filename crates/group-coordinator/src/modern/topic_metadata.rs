//! How a group follows the cluster's metadata. As in Kafka, it does so with a heartbeat. It only looks at the topics
//! that have changed since the last one, so that a new topic costs the same however many others there are.

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_protocol::rebalances::RebalanceReason;

use super::draft::Draft;
use super::group::ModernGroup;
use crate::cluster_view::MetadataChange;
use crate::config::GroupSettings;
use crate::rebalances::Cause;

/// The number of changed topics that are examined for the history of rebalances. Each costs a look at all members.
const EXAMINED_TOPICS_MAX: usize = 16;

/// What a group knows of the metadata, besides its records.
#[derive(Debug)]
pub(crate) struct KnownMetadata {
    settings: GroupSettings,
    /// The changes since the last refresh. They do not pile up, because a group without heartbeats loses its members.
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

impl<G: ModernGroup> Draft<'_, G> {
    pub(crate) fn metadata_hash(&mut self) -> i64 {
        self.hashes
            .of_all(self.group.subscribed_topics().names(), self.cluster)
    }

    /// Applies the changes of the metadata since the last call for this group. If its topics have changed, it needs a
    /// new epoch.
    ///
    /// `update_subscriptions` comes first. It receives the changes, or `None` if it has to look at all topics, and
    /// returns whether the group subscribes to other topics now.
    pub(crate) fn refresh_metadata_with(
        &mut self,
        update_subscriptions: impl FnOnce(&mut Self, Option<&[Arc<MetadataChange>]>) -> bool,
    ) {
        if self.metadata != MetadataRefresh::Due {
            return;
        }

        self.metadata = MetadataRefresh::Done;

        let known = self
            .sessions
            .get(self.group.id())
            .and_then(|sessions| sessions.metadata.as_ref());
        // Other ACLs may reveal matches that were hidden, so all topics have to be looked at again.
        let known = known.filter(|known| {
            !(known.has_hidden_matches && known.changes.iter().any(|change| change.acls))
        });
        self.has_hidden_matches |= known.is_some_and(|known| known.has_hidden_matches);

        let changes = known.map(|known| known.changes.clone());
        let has_other_topics = update_subscriptions(self, changes.as_deref())
            || self.has_other_hash(changes.as_deref());

        // Another subscription changes the hash, too.
        if has_other_topics && self.causes.is_empty() {
            self.causes = self.describe_changes(changes.as_deref().unwrap_or_default());
        }
    }

    /// Says what has happened to the group's topics. Returns at least one cause.
    fn describe_changes(&self, changes: &[Arc<MetadataChange>]) -> Vec<Cause> {
        // A topic that an expression has matched is no longer subscribed once it is deleted.
        let groups = [Some(&*self.group), self.former.and_then(G::of)];
        let is_subscribed = |name: &&str| {
            groups
                .iter()
                .flatten()
                .any(|group| group.subscribed_topics().of(name) > 0)
        };
        let names = changes
            .iter()
            .flat_map(|change| &change.topics)
            .map(|name| name.as_str());
        let names: BTreeSet<&str> = names.filter(is_subscribed).collect();

        let reason = |name: &str| match self.cluster.topic(name) {
            None => RebalanceReason::TopicsDeleted,
            // An outdated target does not show what the topic was like.
            Some(_) if self.group.needs_target() => RebalanceReason::TopicsChanged,
            Some(topic) => match self.group.assigned_partition_count(&topic) {
                0 => RebalanceReason::TopicsCreated,
                count if count < topic.partition_count => RebalanceReason::TopicsGrew,
                _ => RebalanceReason::TopicsChanged,
            },
        };

        let changes: Vec<_> = names
            .into_iter()
            .take(EXAMINED_TOPICS_MAX)
            .map(|name| (reason(name), name))
            .collect();

        if changes.is_empty() {
            vec![Cause::new(RebalanceReason::TopicsChanged)]
        } else {
            Cause::of_topics(&changes)
        }
    }

    fn has_other_hash(&mut self, changes: Option<&[Arc<MetadataChange>]>) -> bool {
        let subscribed = self.group.subscribed_topics();
        let matters = |change: &Arc<MetadataChange>| {
            change.racks || change.topics.iter().any(|name| subscribed.of(name) > 0)
        };
        changes.is_none_or(|changes| changes.iter().any(matters))
            && self.metadata_hash() != self.group.epoch().metadata_hash
    }

    /// Remembers what the decision has learned of the metadata.
    pub(super) fn remember_metadata(&mut self) {
        let Some(sessions) = self.sessions.get_mut(self.group.id()) else {
            return;
        };

        let settings = self.settings;
        let has_hidden_matches = self.has_hidden_matches;
        if self.metadata == MetadataRefresh::Done {
            sessions.metadata = Some(KnownMetadata {
                settings,
                changes: Vec::new(),
                has_hidden_matches,
            });
        } else if let Some(known) = &mut sessions.metadata {
            known.has_hidden_matches |= has_hidden_matches;
        }
    }
}

//! The groups of a shard. All types of groups share one space of ids.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_protocol::messages::list_groups_response::ListedGroup;

use crate::classic::group::ClassicGroup;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::records::ConsumerRecord;
use crate::group::Group;
use crate::modern::group::ModernGroup as _;
use crate::rebalances::RebalanceHistory;
use crate::share::group::ShareGroup;
use crate::share::records::ShareRecord;
use crate::streams::group::StreamsGroup;
use crate::streams::records::StreamsRecord;

/// The groups by id.
#[derive(Debug, Default)]
pub(crate) struct Groups(BTreeMap<Arc<str>, Group>);

impl Groups {
    pub(crate) fn get(&self, id: &str) -> Option<&Group> {
        self.0.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &str) -> Option<&mut Group> {
        self.0.get_mut(id)
    }

    /// The group with this id, if it is a classic one.
    pub(crate) fn classic_mut(&mut self, id: &str) -> Option<&mut ClassicGroup> {
        match self.0.get_mut(id)? {
            Group::Classic(group) => Some(group),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => None,
        }
    }

    /// Whether the id belongs to a consumer group with members, which also serves the classic protocol. An empty one
    /// would become a classic group instead.
    pub(crate) fn is_live_consumer_group(&self, id: &str) -> bool {
        matches!(self.0.get(id), Some(Group::Consumer(group)) if !group.members.is_empty())
    }

    /// All groups, in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.0.values()
    }

    /// Adds a group in place of any other with its id.
    pub(crate) fn insert(&mut self, group: Group) {
        self.0.insert(Arc::clone(group.id()), group);
    }

    pub(crate) fn remove(&mut self, id: &str) {
        self.0.remove(id);
    }

    /// Creates a simple group unless the id has a group, because every offset belongs to one.
    pub(crate) fn ensure_exists(&mut self, id: &Arc<str>) {
        if !self.0.contains_key(id) {
            self.insert(Group::simple(Arc::clone(id)));
        }
    }

    /// Applies a record of a consumer group. Any record but a tombstone creates the group, in place of one of another
    /// type.
    pub(crate) fn apply_consumer_record(&mut self, id: &Arc<str>, record: &ConsumerRecord) {
        match self.0.get_mut(id) {
            Some(Group::Consumer(_)) if *record == ConsumerRecord::Epoch(None) => self.remove(id),
            Some(Group::Consumer(group)) => group.apply(record),
            _ if record.is_tombstone() => {}
            _ => {
                let mut group = ConsumerGroup::new(Arc::clone(id));
                group.apply(record);
                self.insert(Group::Consumer(group));
            }
        }
    }

    /// Applies a record of a share group. Any record but a tombstone creates the group, in place of one of another
    /// type.
    pub(crate) fn apply_share_record(&mut self, id: &Arc<str>, record: &ShareRecord) {
        match self.0.get_mut(id) {
            Some(Group::Share(_)) if *record == ShareRecord::Epoch(None) => self.remove(id),
            Some(Group::Share(group)) => group.apply(record),
            _ if record.is_tombstone() => {}
            _ => {
                let mut group = ShareGroup::new(Arc::clone(id));
                group.apply(record);
                self.insert(Group::Share(group));
            }
        }
    }

    /// Applies a record of a streams group. Any record but a tombstone creates the group, in place of one of another
    /// type.
    pub(crate) fn apply_streams_record(&mut self, id: &Arc<str>, record: &StreamsRecord) {
        match self.0.get_mut(id) {
            Some(Group::Streams(_)) if *record == StreamsRecord::Metadata(None) => self.remove(id),
            Some(Group::Streams(group)) => group.apply(record),
            _ if record.is_tombstone() => {}
            _ => {
                let mut group = StreamsGroup::new(Arc::clone(id));
                group.apply(record);
                self.insert(Group::Streams(group));
            }
        }
    }

    /// The groups whose latest rebalance began at this time or later, in milliseconds since 1970.
    pub(crate) fn rebalanced_since(&self, time_ms: i64) -> Vec<(Arc<str>, RebalanceHistory)> {
        let is_recent = |group: &&Group| {
            group
                .rebalances()
                .latest()
                .is_some_and(|(_, at_ms)| at_ms >= time_ms)
        };

        self.iter()
            .filter(is_recent)
            .map(|group| (Arc::clone(group.id()), group.rebalances().clone()))
            .collect()
    }

    /// Lists the groups that match any of the given states and types (ListGroups). An empty filter matches all.
    pub(crate) fn list(&self, states: &[String], types: &[String]) -> Vec<ListedGroup> {
        let names = |filter: &[String], name: &str| {
            filter.is_empty()
                || filter
                    .iter()
                    .any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
        };

        // Kafka's filter spells one state differently from its responses.
        let has_state = |state: &str| {
            names(states, state) || (state == "NotReady" && names(states, "not_ready"))
        };
        let is_listed =
            |group: &&Group| names(types, group.group_type()) && has_state(&group.state());
        let listed = |group: &Group| ListedGroup {
            group_id: group.id().as_ref().to_owned(),
            protocol_type: group.protocol_type().to_owned(),
            group_state: group.state(),
            group_type: group.group_type().to_owned(),
        };
        self.iter().filter(is_listed).map(listed).collect()
    }
}

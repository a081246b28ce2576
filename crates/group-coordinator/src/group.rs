//! Groups of all kinds. The committed offsets are not a part of a group: they outlive its members, and a change of its
//! kind.

use std::sync::Arc;

use dohle_protocol::ErrorCode;

use crate::classic::group::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, GroupState};
use crate::consumer::group::ConsumerGroup;
use crate::context::Context;
use crate::footprint::group_bytes;
use crate::modern::group::ModernGroup as _;
use crate::modern::offsets::CommittingGroup as _;
use crate::offsets::commit::Commit;
use crate::offsets::fetch::Fetch;
use crate::offsets::store::CommittedOffset;
use crate::rebalances::RebalanceHistory;
use crate::records::GroupRecord;
use crate::share::group::ShareGroup;
use crate::streams::group::StreamsGroup;
use crate::streams::topology::Topology;

/// A group. Its kind decides which rules apply to its members.
#[derive(Debug)]
pub(crate) enum Group {
    /// The members compute their assignment. A group without members and protocol type is a *simple* one: it only has
    /// offsets.
    Classic(ClassicGroup),
    /// The coordinator computes the assignment (KIP-848).
    Consumer(ConsumerGroup),
    /// The members share partitions, and acknowledge records instead of committing offsets (KIP-932).
    Share(ShareGroup),
    /// The coordinator assigns the tasks of a Kafka Streams application (KIP-1071).
    Streams(StreamsGroup),
}

/// Kafka's message for a group that does not exist, or is not of this kind.
pub(crate) fn not_found_message(id: &str, kind: &str, found: Option<&Group>) -> String {
    if found.is_some() {
        format!("Group {id} is not a {kind} group.")
    } else {
        format!("Group {id} not found.")
    }
}

impl Group {
    /// A group that only has offsets.
    pub(crate) fn simple(id: Arc<str>) -> Self {
        Self::Classic(ClassicGroup::new(id, None))
    }

    pub(crate) fn id(&self) -> &Arc<str> {
        match self {
            Self::Classic(group) => &group.id,
            Self::Consumer(group) => &group.id,
            Self::Share(group) => &group.id,
            Self::Streams(group) => &group.id,
        }
    }

    /// The type that ListGroups reports.
    pub(crate) fn group_type(&self) -> &'static str {
        match self {
            Self::Classic(_) => "classic",
            Self::Consumer(_) => ConsumerGroup::TYPE,
            Self::Share(_) => ShareGroup::TYPE,
            Self::Streams(_) => StreamsGroup::TYPE,
        }
    }

    /// Kafka's name of the group's state.
    pub(crate) fn state(&self) -> String {
        match self {
            Self::Classic(group) => group.state.to_string(),
            Self::Consumer(group) => group.state().to_owned(),
            Self::Share(group) => group.state().to_owned(),
            Self::Streams(group) => group.state().to_owned(),
        }
    }

    /// The protocol that the members speak, empty if there is none.
    pub(crate) fn protocol_type(&self) -> &str {
        match self {
            Self::Classic(group) => group.protocol_type.as_deref().unwrap_or_default(),
            Self::Consumer(_) => CONSUMER_PROTOCOL_TYPE,
            Self::Share(_) => ShareGroup::TYPE,
            Self::Streams(_) => StreamsGroup::TYPE,
        }
    }

    pub(crate) fn member_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.members.len(),
            Self::Consumer(group) => group.members.size(),
            Self::Share(group) => group.members.size(),
            Self::Streams(group) => group.members.size(),
        }
    }

    pub(crate) fn rebalances(&self) -> &RebalanceHistory {
        match self {
            Self::Classic(group) => &group.rebalances,
            Self::Consumer(group) => &group.epoch.rebalances,
            Self::Share(group) => &group.epoch.rebalances,
            Self::Streams(group) => &group.epoch().rebalances,
        }
    }

    /// An estimate of the group's memory in bytes, without its offsets and sessions.
    pub(crate) fn memory_bytes(&self) -> usize {
        let own_bytes = match self {
            Self::Classic(group) => group.memory_bytes(),
            Self::Consumer(group) => group.memory_bytes(),
            Self::Share(group) => group.memory_bytes(),
            Self::Streams(group) => group.memory_bytes(),
        };

        group_bytes(self.id()) + self.rebalances().memory_bytes() + own_bytes
    }

    /// The records that end the group.
    pub(crate) fn tombstones(&self) -> Vec<GroupRecord> {
        match self {
            Self::Classic(group) => vec![GroupRecord::Group {
                group_id: Arc::clone(&group.id),
                value: None,
            }],
            Self::Consumer(group) => GroupRecord::tombstones_of(group).collect(),
            Self::Share(group) => group
                .tombstones()
                .into_iter()
                .map(|record| group.log_record(record))
                .collect(),
            Self::Streams(group) => group
                .tombstones()
                .into_iter()
                .map(|record| group.log_record(record))
                .collect(),
        }
    }

    /// Whether the group has no members, so that it can be deleted.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Classic(group) => group.state == GroupState::Empty,
            Self::Consumer(group) => group.members.is_empty(),
            Self::Share(group) => group.members.is_empty(),
            Self::Streams(group) => group.members.is_empty(),
        }
    }

    /// Whether the group stays until it is deleted, however long it is unused.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(self, Self::Share(_))
    }

    /// Whether the share coordinator may have state of the group whose deletion has not begun.
    pub(crate) fn has_share_state(&self) -> bool {
        matches!(self, Self::Share(group) if group.state_partitions.has_live_topics())
    }

    /// Whether a member is about to join a group that is still empty.
    pub(crate) fn awaits_members(&self) -> bool {
        match self {
            Self::Classic(group) => !group.pending_joins.is_empty(),
            Self::Consumer(_) | Self::Share(_) | Self::Streams(_) => false,
        }
    }

    /// Checks that the sender of a commit may change the offsets, and extends its session. Returns the group's id.
    pub(crate) fn admit_commit(
        &mut self,
        context: &mut Context<'_>,
        commit: &Commit,
    ) -> Result<Arc<str>, ErrorCode> {
        match self {
            Self::Classic(group) => {
                group.validate_commit(commit)?;
                group.on_commit(context, &commit.member_id);
                Ok(Arc::clone(&group.id))
            }
            Self::Consumer(group) => group
                .validate_commit(commit)
                .map(|()| Arc::clone(&group.id)),
            Self::Share(_) => Err(ErrorCode::GroupIdNotFound),
            Self::Streams(group) => group
                .validate_commit(commit)
                .map(|()| Arc::clone(&group.id)),
        }
    }

    /// Checks that the sender of a fetch may read the offsets.
    pub(crate) fn validate_fetch(&self, fetch: &Fetch) -> Result<(), ErrorCode> {
        match self {
            Self::Classic(_) | Self::Share(_) => Ok(()),
            Self::Consumer(group) => group.validate_fetch(fetch),
            Self::Streams(group) => group.validate_fetch(fetch),
        }
    }

    /// The time since which an offset is unused; `None` while it is in use.
    pub(crate) fn unused_since_ms(&self, topic: &str, committed: &CommittedOffset) -> Option<i64> {
        match self {
            Self::Classic(group) => group.unused_since_ms(topic, committed),
            Self::Consumer(_) | Self::Share(_) | Self::Streams(_) => {
                (!self.is_reading(topic)).then_some(committed.commit_timestamp_ms)
            }
        }
    }

    /// Whether the coordinator knows which topics the members read.
    pub(crate) fn has_known_subscriptions(&self) -> bool {
        match self {
            Self::Classic(group) => group.uses_consumer_protocol(),
            Self::Consumer(_) | Self::Share(_) | Self::Streams(_) => true,
        }
    }

    /// The topics that members are known to subscribe to.
    pub(crate) fn subscribed_topics(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        match self {
            Self::Classic(group) => {
                Box::new(group.subscribed_topics.iter().flatten().map(String::as_str))
            }
            Self::Consumer(group) => Box::new(group.topics.names()),
            Self::Share(group) => Box::new(group.subscribed_topics().names()),
            Self::Streams(group) => Box::new(
                group
                    .topology_in_use()
                    .into_iter()
                    .flat_map(Topology::source_topics),
            ),
        }
    }

    /// Whether a member may be reading the topic.
    pub(crate) fn is_reading(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => {
                group.state != GroupState::Empty && group.is_subscribed_to(topic)
            }
            Self::Consumer(group) => group.topics.of(topic) > 0,
            Self::Share(group) => group.subscribed_topics().of(topic) > 0,
            Self::Streams(group) => group
                .topology_in_use()
                .is_some_and(|it| it.subtopology_of_source(topic).is_some()),
        }
    }
}

//! Refuses members, subscriptions and assignments for which the node has no memory. Offsets are admitted one by one, in
//! their commit.
//!
//! Clients repeat a request with a backoff after `COORDINATOR_LOAD_IN_PROGRESS`, and keep their coordinator. A refused
//! heartbeat does not extend the session, so a member that goes on asking for more is removed when that ends.

use bytes::Bytes;
use dohle_coordinator_runtime::Growth;
use dohle_coordinator_runtime::footprint::{block_bytes, text_bytes, texts_bytes};
use dohle_protocol::{ErrorCode, Reader};

use crate::classic::group::{CONSUMER_PROTOCOL_TYPE, GroupState};
use crate::classic::join::{Join, join_error};
use crate::classic::sync::{Sync, sync_error};
use crate::cluster_view::ClusterView;
use crate::consumer::group::ConsumerGroup;
use crate::context::GroupEffects;
use crate::error::GroupError;
use crate::footprint::{
    PARTITION_BYTES, TASK_BYTES, group_bytes, optional_texts_bytes, partition_count, protocol_bytes,
};
use crate::group::Group;
use crate::groups::Groups;
use crate::inputs::GroupRequest;
use crate::modern::epochs::JOIN_EPOCH;
use crate::modern::group::ModernGroup;
use crate::offsets::OffsetManager;
use crate::share::group::ShareGroup;
use crate::share::initialization::StartOffset;
use crate::share::manager::ShareRequest;
use crate::streams::group::StreamsGroup;
use crate::streams::manager::{StreamsGroupManager, StreamsRequest};
use crate::{consumer, share, streams};

/// The size of a member without its ids and details: its session, its timers, and its cause of a rebalance.
const MEMBER_BYTES: usize = 1536;
/// The size of a group's maps, which take whole nodes for their first member.
const FIRST_MEMBER_BYTES: usize = 4096;
/// An estimate for the topics that a new regular expression will match. Their records correct it.
const MATCHES_BYTES: usize = 4096;
/// The size of a topic that a group takes from the subscription of a classic member.
const SUBSCRIBED_TOPIC_BYTES: usize = 100;

/// The kind of growth that a request asks for, and an estimate of its bytes. `None` if it adds nothing, or fails
/// anyway.
type Need = Option<(Growth, usize)>;

/// The state that determines what a request would add.
pub(crate) struct Admission<'a> {
    pub(crate) groups: &'a Groups,
    pub(crate) offsets: &'a OffsetManager,
    pub(crate) streams_groups: &'a StreamsGroupManager,
    pub(crate) cluster: &'a dyn ClusterView,
}

impl Admission<'_> {
    /// Takes the memory that a request needs and returns the request, or answers it with an error.
    pub(crate) fn admit(
        &self,
        request: GroupRequest,
        effects: &mut GroupEffects,
    ) -> Option<GroupRequest> {
        let mut lacks = |need: Need| {
            need.is_some_and(|(growth, bytes)| !effects.memory.try_take(growth, bytes))
        };

        match request {
            GroupRequest::Join(join, responder) if lacks(self.join(&join)) => {
                effects.reply_at_once(
                    responder,
                    join_error(&join.member_id, ErrorCode::CoordinatorLoadInProgress),
                );
            }
            // The Java consumer treats `COORDINATOR_LOAD_IN_PROGRESS` as fatal in this response.
            GroupRequest::Sync(sync, responder) if lacks(self.sync(&sync)) => {
                effects.reply_at_once(responder, sync_error(ErrorCode::CoordinatorNotAvailable));
            }
            GroupRequest::ConsumerHeartbeat(heartbeat, responder)
                if lacks(self.consumer_heartbeat(&heartbeat)) =>
            {
                effects.reply_at_once(responder, Err(refusal()));
            }
            GroupRequest::Share(ShareRequest::Heartbeat(heartbeat, responder))
                if lacks(self.share_heartbeat(&heartbeat)) =>
            {
                effects.reply_at_once(responder, Err(refusal()));
            }
            GroupRequest::Share(ShareRequest::PrepareJoin {
                group_id,
                member_id,
                topics,
                responder,
            }) if lacks(self.share_member(&group_id, &member_id, true, 0, &topics)) => {
                effects.reply_at_once(responder, Err(refusal()));
            }
            GroupRequest::Share(ShareRequest::AlterOffsets(group_id, offsets, _, responder))
                if lacks(Some((
                    Growth::New,
                    self.start_offsets_bytes(&group_id, &offsets),
                ))) =>
            {
                effects.reply_at_once(responder, Err(refusal()));
            }
            GroupRequest::Streams(StreamsRequest::Heartbeat(heartbeat, responder))
                if lacks(self.streams_heartbeat(&heartbeat)) =>
            {
                effects.reply_at_once(responder, Err(refusal()));
            }
            GroupRequest::Streams(StreamsRequest::Heartbeat(mut heartbeat, responder)) => {
                // Task offsets only improve assignments, so the member goes on without them.
                if !effects
                    .memory
                    .try_take_optional(self.streams_groups.further_offsets_bytes(&heartbeat))
                {
                    heartbeat.task_offsets = None;
                    heartbeat.task_end_offsets = None;
                }

                return Some(GroupRequest::Streams(StreamsRequest::Heartbeat(
                    heartbeat, responder,
                )));
            }
            admitted => return Some(admitted),
        }

        None
    }

    /// The need of a member that its group does not have yet.
    fn new_member(&self, group_id: &str, details_bytes: usize) -> (Growth, usize) {
        let bytes = MEMBER_BYTES + details_bytes;

        match self.groups.get(group_id) {
            None => (
                Growth::New,
                group_bytes(group_id) + FIRST_MEMBER_BYTES + bytes,
            ),
            // Such a group has only handed out member ids.
            Some(Group::Classic(group))
                if group.state == GroupState::Empty
                    && group.generation_id == 0
                    && !self.offsets.has_offsets(group_id) =>
            {
                (Growth::New, FIRST_MEMBER_BYTES + bytes)
            }
            Some(group) if group.is_empty() => (Growth::Joining, FIRST_MEMBER_BYTES + bytes),
            Some(_) => (Growth::Joining, bytes),
        }
    }

    /// The need of a member of a modern group. If the group has the member, its details take `known_bytes` so far.
    /// `shared_bytes` is what the member adds to the group besides its details.
    fn modern_member(
        &self,
        group_id: &str,
        joins: bool,
        known_bytes: Option<usize>,
        details_bytes: usize,
        shared_bytes: usize,
    ) -> Need {
        match known_bytes {
            Some(known_bytes) => Some((
                Growth::Running,
                details_bytes.saturating_sub(known_bytes) + shared_bytes,
            )),
            None => joins.then(|| self.new_member(group_id, details_bytes + shared_bytes)),
        }
    }

    fn group<G: ModernGroup>(&self, group_id: &str) -> Option<&G> {
        self.groups.get(group_id).and_then(G::of)
    }

    /// The number of partitions of those topics that a group does not follow yet.
    fn further_partitions<'n, G: ModernGroup>(
        &self,
        group: Option<&G>,
        names: impl Iterator<Item = &'n str>,
    ) -> usize {
        let further =
            names.filter(|name| group.is_none_or(|group| group.subscribed_topics().of(name) == 0));
        partition_count(self.cluster, further)
    }

    fn join(&self, join: &Join) -> Need {
        let sent_bytes = protocols_bytes(
            join,
            join.protocols.iter().map(|it| (&it.name, &it.metadata)),
        );
        let instance_id = join.instance_id.as_deref();

        let (known_bytes, may_join) = match self.groups.get(&join.group_id) {
            Some(Group::Classic(group)) => {
                let holder =
                    instance_id.and_then(|instance_id| group.static_members.get(instance_id));
                let member = group
                    .members
                    .get(holder.map_or(join.member_id.as_str(), |id| &**id));
                let known =
                    member.map(|member| member.protocols.iter().map(|it| (&it.name, &it.metadata)));
                (
                    known.map(|known| protocols_bytes(join, known)),
                    group.pending_joins.contains(join.member_id.as_str()),
                )
            }
            Some(Group::Consumer(group)) if !group.members.is_empty() => {
                let member = group
                    .members
                    .get(holder_id(group, &join.member_id, instance_id));
                let known = member.map(|it| {
                    it.classic_member_metadata
                        .iter()
                        .flat_map(|it| &it.supported_protocols)
                });
                (
                    known.map(|known| {
                        protocols_bytes(join, known.map(|it| (&it.name, &it.metadata)))
                    }),
                    true,
                )
            }
            _ => (None, false),
        };

        if let Some(known_bytes) = known_bytes {
            return Some((Growth::Running, sent_bytes.saturating_sub(known_bytes)));
        }

        // The id of a member repeats the name of its client or instance.
        let names_bytes =
            2 * (text_bytes(&join.client_id) + optional_texts_bytes([&join.instance_id]));
        let bytes = names_bytes
            + text_bytes(&join.member_id)
            + text_bytes(&join.protocol_type)
            + sent_bytes;
        (may_join || join.member_id.is_empty()).then(|| self.new_member(&join.group_id, bytes))
    }

    fn sync(&self, sync: &Sync) -> Need {
        let Some(Group::Classic(group)) = self.groups.get(&sync.group_id) else {
            return None;
        };
        if group.state != GroupState::CompletingRebalance || !group.is_leader(&sync.member_id) {
            return None;
        }

        let known_bytes: usize = group
            .members
            .values()
            .map(|member| block_bytes(member.assignment.len()))
            .sum();
        let bytes: usize = sync
            .assignments
            .iter()
            .map(|(_, assignment)| block_bytes(assignment.len()))
            .sum();
        Some((Growth::Running, bytes.saturating_sub(known_bytes)))
    }

    fn consumer_heartbeat(&self, heartbeat: &consumer::heartbeat::Heartbeat) -> Need {
        let request = &heartbeat.request;
        let joins = request.member_epoch == JOIN_EPOCH;
        if !joins
            && (request.member_epoch < JOIN_EPOCH || !consumer::heartbeat::has_details(request))
        {
            return None;
        }

        let group = self.group::<ConsumerGroup>(&request.group_id);
        let instance_id = request.instance_id.as_deref();
        let member = group.and_then(|group| {
            group
                .members
                .get(holder_id(group, &request.member_id, instance_id))
        });

        let names = request
            .subscribed_topic_names
            .as_deref()
            .unwrap_or_default();
        let details_bytes = text_bytes(&heartbeat.client_id)
            + optional_texts_bytes([
                &request.instance_id,
                &request.rack_id,
                &request.subscribed_topic_regex,
            ])
            + texts_bytes(names);

        let is_new = |pattern: &str| {
            !pattern.is_empty() && group.is_none_or(|group| group.regexes.of(pattern) == 0)
        };
        let matches_bytes = if request
            .subscribed_topic_regex
            .as_deref()
            .is_some_and(is_new)
        {
            MATCHES_BYTES
        } else {
            0
        };

        let partitions = self.further_partitions(group, names.iter().map(String::as_str));
        let known_bytes = member.map(|member| consumer::group::details_bytes(member));
        let shared_bytes = matches_bytes + partitions * PARTITION_BYTES;

        self.modern_member(
            &request.group_id,
            joins,
            known_bytes,
            details_bytes,
            shared_bytes,
        )
    }

    fn share_heartbeat(&self, heartbeat: &share::heartbeat::Heartbeat) -> Need {
        let request = &heartbeat.request;
        if request.member_epoch < JOIN_EPOCH
            || (request.rack_id.is_none() && request.subscribed_topic_names.is_none())
        {
            return None;
        }

        let names_bytes =
            text_bytes(&heartbeat.client_id) + optional_texts_bytes([&request.rack_id]);
        let topics = request
            .subscribed_topic_names
            .as_deref()
            .unwrap_or_default();

        self.share_member(
            &request.group_id,
            &request.member_id,
            request.member_epoch == JOIN_EPOCH,
            names_bytes,
            topics,
        )
    }

    fn share_member(
        &self,
        group_id: &str,
        member_id: &str,
        joins: bool,
        names_bytes: usize,
        topics: &[String],
    ) -> Need {
        let group = self.group::<ShareGroup>(group_id);
        let known_bytes = group
            .and_then(|it| it.members.get(member_id))
            .map(|it| share::group::details_bytes(it));
        let partitions = self.further_partitions(group, topics.iter().map(String::as_str));

        self.modern_member(
            group_id,
            joins,
            known_bytes,
            names_bytes + texts_bytes(topics),
            partitions * PARTITION_BYTES,
        )
    }

    fn start_offsets_bytes(&self, group_id: &str, offsets: &[StartOffset]) -> usize {
        let Some(group) = self.group::<ShareGroup>(group_id) else {
            return group_bytes(group_id) + offsets.len() * PARTITION_BYTES;
        };

        offsets
            .iter()
            .filter(|start| !group.state_partitions.is_initialized(start.partition))
            .count()
            * PARTITION_BYTES
    }

    fn streams_heartbeat(&self, heartbeat: &streams::heartbeat::Heartbeat) -> Need {
        let request = &heartbeat.request;
        if request.member_epoch < JOIN_EPOCH {
            return None;
        }

        let group = self.group::<StreamsGroup>(&request.group_id);
        let instance_id = request.instance_id.as_deref();
        let member = group.and_then(|group| {
            group
                .members
                .get(holder_id(group, &request.member_id, instance_id))
        });

        let tags = request.client_tags.iter().flatten();
        let details_bytes = text_bytes(&heartbeat.client_id)
            + optional_texts_bytes([&request.instance_id, &request.rack_id, &request.process_id])
            + request
                .user_endpoint
                .as_ref()
                .map_or(0, |endpoint| text_bytes(&endpoint.host))
            + tags
                .map(|tag| streams::group::tag_bytes(&tag.key, &tag.value))
                .sum::<usize>();
        let mut shared_bytes = 0;
        if let Some(topology) = &heartbeat.topology
            && group.is_none_or(|group| group.topology.is_none())
        {
            // This includes the tasks for internal topics that do not exist yet.
            let tasks = topology
                .configure(self.cluster)
                .map_or(0, |configured| configured.total_task_count());
            shared_bytes +=
                topology.memory_bytes() + topology.configured_bytes() + tasks * TASK_BYTES;
        }

        let known_bytes = member.map(|member| streams::group::details_bytes(member));
        let joins = request.member_epoch == JOIN_EPOCH;
        self.modern_member(
            &request.group_id,
            joins,
            known_bytes,
            details_bytes,
            shared_bytes,
        )
    }
}

/// The id of the member whose place the sender has or takes. A static member replaces the holder of its instance id.
fn holder_id<'a>(
    group: &'a impl ModernGroup,
    member_id: &'a str,
    instance_id: Option<&str>,
) -> &'a str {
    instance_id
        .and_then(|instance_id| group.static_member(instance_id))
        .map_or(member_id, |id| &**id)
}

/// The memory of a classic member's protocols, of the type that `join` names, and of the topics that its group takes
/// from them.
fn protocols_bytes<'a>(
    join: &Join,
    protocols: impl Iterator<Item = (&'a String, &'a Bytes)>,
) -> usize {
    let mut bytes = 0;
    let mut topics = 0;
    for (name, metadata) in protocols {
        bytes += protocol_bytes(name, metadata);
        if join.protocol_type == CONSUMER_PROTOCOL_TYPE {
            // The number of topics follows the version, and each name takes at least two bytes.
            let mut reader = Reader::new(metadata);
            let count = reader
                .int16()
                .and_then(|_version| reader.int32())
                .unwrap_or(0);
            topics = topics.max(usize::try_from(count).unwrap_or(0).min(metadata.len() / 2));
        }
    }

    bytes + topics * SUBSCRIBED_TOPIC_BYTES
}

fn refusal() -> GroupError {
    let message = "The coordinator has used up its memory. See memory.limit.bytes of the broker.";
    GroupError::new(ErrorCode::CoordinatorLoadInProgress, message)
}

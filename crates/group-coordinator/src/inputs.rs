//! The inputs of a shard: requests, timers, and completions of writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::Responder;
use dohle_model::{TopicId, TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use dohle_protocol::messages::describe_groups_response::DescribedGroup;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;
use dohle_protocol::messages::list_groups_response::ListedGroup;
use dohle_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use dohle_protocol::messages::sync_mirror_response::OwnOffset;
use dohle_protocol::messages::{
    HeartbeatRequest, JoinGroupResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    SyncGroupResponse,
};
use dohle_protocol::mirrors::Truncations;

use crate::OffsetsBackup;
use crate::classic::join::Join;
use crate::classic::member::Member;
use crate::classic::sync::Sync;
use crate::cluster_view::{MetadataChange, TopicFilter};
use crate::consumer::heartbeat::{Heartbeat, HeartbeatReply};
use crate::error::GroupError;
use crate::offsets::commit::{Commit, CommitResult};
use crate::offsets::copies::CopiedCommit;
use crate::offsets::fetch::Fetch;
use crate::rebalances::RebalanceHistory;
use crate::share::manager::ShareRequest;
use crate::streams::manager::StreamsRequest;
use crate::summary::GroupSummary;

/// The requests that a shard accepts, each with the responder for its reply.
#[derive(Debug)]
pub(crate) enum GroupRequest {
    // Boxed because they are rare and larger than the frequent requests.
    Join(Box<Join>, Responder<JoinGroupResponse>),
    Sync(Box<Sync>, Responder<SyncGroupResponse>),
    Heartbeat(HeartbeatRequest, Responder<ErrorCode>),
    Leave {
        group_id: String,
        members: Vec<MemberIdentity>,
        responder: Responder<Result<Vec<MemberResponse>, ErrorCode>>,
    },
    Describe {
        group_id: String,
        reports_missing_group: bool,
        responder: Responder<DescribedGroup>,
    },
    ConsumerHeartbeat(
        Box<Heartbeat>,
        Responder<Result<HeartbeatReply, GroupError>>,
    ),
    DescribeConsumerGroup(
        String,
        Responder<Result<DescribedConsumerGroup, GroupError>>,
    ),
    Share(ShareRequest),
    Streams(StreamsRequest),
    Commit(Commit, Responder<CommitResult>),
    /// Commits offsets from the source of a mirror, if the filter has their topics. Each group gets a code.
    CopyOffsets(Vec<CopiedCommit>, TopicFilter, Responder<Vec<ErrorCode>>),
    /// Lists the offsets in these topics that clients have committed since a time, and their share partitions.
    OwnOffsets(Arc<BTreeMap<TopicId, i64>>, Responder<Vec<OwnOffset>>),
    /// Checks for offsets that have expired at this time, including those of these mirror topics.
    ExpireCopies(Arc<BTreeSet<TopicId>>, i64, Responder<()>),
    /// Reports new truncations of partitions by mirrors.
    Truncated(Arc<Truncations>, Responder<()>),
    Fetch(Fetch, Responder<OffsetFetchResponseGroup>),
    BackUpOffsets(Responder<OffsetsBackup>),
    DeleteOffsets(OffsetDeleteRequest, Responder<OffsetDeleteResponse>),
    DeleteGroup(String, Responder<ErrorCode>),
    List {
        states: Vec<String>,
        types: Vec<String>,
        responder: Responder<Vec<ListedGroup>>,
    },
    Summarize(Responder<Vec<GroupSummary>>),
    SummarizeGroup(String, Responder<Option<GroupSummary>>),
    /// Summarizes the groups that read one of these topics, without their other topics.
    SummarizeReaders(Arc<BTreeSet<String>>, Responder<Vec<GroupSummary>>),
    Rebalances(String, Responder<Option<RebalanceHistory>>),
    /// Lists the groups that have rebalanced at this time or later, in milliseconds since 1970.
    RebalancedSince(i64, Responder<Vec<(Arc<str>, RebalanceHistory)>>),
    TopicsDeleted(Arc<[(TopicName, Uuid)]>, Responder<()>),
    MetadataChanged(Arc<MetadataChange>, Responder<()>),
}

/// The timers of a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupTimer {
    /// No request has come from a member, or from the holder of a reserved member id.
    Session {
        group_id: Arc<str>,
        member_id: Arc<str>,
    },
    /// The join phase has reached its maximum duration.
    JoinPhase { group_id: Arc<str> },
    /// The time for members to request their assignments is over.
    SyncPhase { group_id: Arc<str> },
    /// A member of a modern group may have missed a deadline.
    MemberDeadline {
        group_id: Arc<str>,
        member_id: Arc<str>,
    },
    /// A modern group may compute its next target.
    AssignmentInterval { group_id: Arc<str> },
    /// A streams group has waited long enough for its first members.
    InitialRebalanceDelay { group_id: Arc<str> },
    /// It is time to check for expired offsets.
    Expiry,
    /// It is time to check that no offset is left beyond a truncation.
    Truncations,
}

/// Work that waits until records are committed.
#[derive(Debug)]
pub(crate) enum GroupCompletion {
    /// The first record of a group was written.
    Created { group_id: Arc<str> },
    /// The assignment that `leader` made for a generation was written.
    Assigned {
        group_id: Arc<str>,
        generation_id: i32,
        leader: String,
        assignments: BTreeMap<Arc<str>, Bytes>,
    },
    /// A modern group has refreshed its metadata.
    MetadataRefreshed { group_id: Arc<str> },
    /// The new id of a static member was written.
    StaticMemberReplaced {
        group_id: Arc<str>,
        former: Box<Member>,
        new_id: Arc<str>,
    },
}

//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.

use bytes::Bytes;
use dohle_model::TopicId;
use dohle_protocol::records::embedded::consumer_protocol_assignment::TopicPartition;
use dohle_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use dohle_protocol::records::group::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use dohle_protocol::{Message, Reader, Writer};

use super::records::Member;
use crate::classic::member::Protocol;
use crate::cluster_view::ClusterView;
use crate::modern::partitions::{Partition, Partitions, by_topic, of_topic};
use crate::modern::subscriptions::sorted;

/// Decodes a subscription or an assignment; `None` if it is malformed. Newer versions only add fields at the end.
pub(crate) fn decode<M: Message>(bytes: &Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes);
    let version = reader.int16().ok().filter(|version| *version >= 0)?;
    M::decode(&mut reader, version.min(M::MAX_VERSION)).ok()
}

fn existing<'a>(
    topics: impl Iterator<Item = (&'a String, &'a Vec<i32>)>,
    cluster: &dyn ClusterView,
) -> Partitions {
    topics
        .filter_map(|(name, numbers)| Some(of_topic(cluster.topic(name)?.id.0, numbers)))
        .flatten()
        .collect()
}

/// The partitions that a cooperative consumer keeps while it joins.
pub(super) fn owned(
    subscription: &ConsumerProtocolSubscription,
    cluster: &dyn ClusterView,
) -> Partitions {
    existing(
        subscription
            .owned_partitions
            .iter()
            .map(|owned| (&owned.topic, &owned.partitions)),
        cluster,
    )
}

pub(super) fn assigned(
    assignment: &ConsumerProtocolAssignment,
    cluster: &dyn ClusterView,
) -> Partitions {
    existing(
        assignment
            .assigned_partitions
            .iter()
            .map(|owned| (&owned.topic, &owned.partitions)),
        cluster,
    )
}

/// Encodes sorted partitions in the version of the member's subscription.
pub(super) fn encode_assignment<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
    subscription: &Bytes,
    cluster: &dyn ClusterView,
) -> Bytes {
    let version = Reader::new(subscription)
        .int16()
        .unwrap_or(0)
        .clamp(0, ConsumerProtocolAssignment::MAX_VERSION);
    let topics = by_topic(partitions).filter_map(|(id, partitions)| {
        Some(TopicPartition {
            topic: cluster.topic_by_id(TopicId(id))?.name.to_string(),
            partitions,
        })
    });

    let mut writer = Writer::new();
    writer.int16(version);
    ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    }
    .encode(&mut writer, version);

    writer.into_bytes()
}

/// Turns a member into a classic one with this subscription.
pub(super) fn classic_member(
    member: Member,
    subscription: ConsumerProtocolSubscription,
    protocols: &[Protocol],
    session_timeout_ms: i32,
) -> Member {
    let stored = |protocol: &Protocol| ClassicProtocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
    };
    let supported_protocols = protocols.iter().map(stored).collect();

    Member {
        rack_id: subscription
            .rack_id
            .filter(|rack| !rack.is_empty())
            .or(member.rack_id),
        subscribed_topic_names: sorted(subscription.topics),
        subscribed_topic_regex: Some(String::new()),
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms,
            supported_protocols,
        }),
        ..member
    }
}

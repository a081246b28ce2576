//! The subscriptions and assignments that the members of a classic group exchange through their coordinator.

use std::collections::BTreeSet;

use bytes::Bytes;
use dohle_protocol::records::embedded::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, consumer_protocol_assignment,
    consumer_protocol_subscription,
};
use dohle_protocol::{DecodeError, Message, Reader, Writer};

use super::assignors::{Assignor, Subscriber};
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;

/// The version that Java writes. Later versions only add fields at the end.
const VERSION: i16 = 3;

/// The last assignment of a member.
pub(super) struct Ownership<'a> {
    pub(super) partitions: &'a BTreeSet<PartitionName>,
    pub(super) generation: i32,
    /// Whether the member goes on reading the partitions during the rebalance.
    pub(super) is_claimed: bool,
}

/// Encodes a subscription for one assignor, with the user data that Java's assignor of this name expects.
pub(super) fn subscription(
    assignor: Assignor,
    topics: &[String],
    rack_id: Option<String>,
    last: &Ownership<'_>,
) -> Bytes {
    let mut user_data = Writer::new();

    if assignor == Assignor::Sticky {
        // The list has the form of that in an assignment.
        let former = assignment_of(last.partitions).assigned_partitions;
        user_data.int32(i32::try_from(former.len()).unwrap_or(i32::MAX));

        for topic in former {
            user_data.string(&topic.topic, false);
            user_data.int32(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
            topic
                .partitions
                .into_iter()
                .for_each(|index| user_data.int32(index));
        }
    }

    user_data.int32(last.generation);

    let owned_partitions = if last.is_claimed {
        by_topic(last.partitions.iter())
            .map(
                |(topic, partitions)| consumer_protocol_subscription::TopicPartition {
                    topic,
                    partitions,
                },
            )
            .collect()
    } else {
        Vec::new()
    };

    encode(&ConsumerProtocolSubscription {
        topics: topics.to_vec(),
        user_data: matches!(assignor, Assignor::Sticky | Assignor::CooperativeSticky)
            .then(|| user_data.into_bytes()),
        owned_partitions,
        generation_id: last.generation,
        rack_id,
    })
}

/// Decodes the subscription of a member for the assignor that the group has chosen.
pub(super) fn subscriber(assignor: Assignor, bytes: &Bytes) -> Result<Subscriber, ClientError> {
    let subscription: ConsumerProtocolSubscription = decode(bytes)?;
    let user_data = subscription.user_data.unwrap_or_default();
    let (owned, generation) = match assignor {
        // As in Java, user data in another form counts as none.
        Assignor::Sticky => former_assignment(&user_data).unwrap_or((BTreeSet::new(), -1)),
        _ => {
            let owned = names(
                subscription
                    .owned_partitions
                    .into_iter()
                    .map(|it| (it.topic, it.partitions)),
            );

            // Before version 2, Java has the generation in its user data.
            let written = <[u8; 4]>::try_from(&user_data[..]).map_or(-1, i32::from_be_bytes);
            (owned, subscription.generation_id.max(written))
        }
    };

    Ok(Subscriber {
        topics: subscription.topics.into_iter().collect(),
        owned,
        generation,
    })
}

/// Reads the user data of `StickyAssignor`: partitions, and their generation unless the member is old.
fn former_assignment(user_data: &Bytes) -> Result<(BTreeSet<PartitionName>, i32), DecodeError> {
    let mut reader = Reader::new(user_data);
    let mut partitions = BTreeSet::new();
    for _ in 0..reader.int32()? {
        let topic = reader.string(false)?;
        for _ in 0..reader.int32()? {
            partitions.insert((topic.clone(), reader.int32()?));
        }
    }

    Ok((partitions, reader.int32().unwrap_or(-1)))
}

/// Encodes an assignment.
pub(super) fn assignment(partitions: &BTreeSet<PartitionName>) -> Bytes {
    encode(&assignment_of(partitions))
}

fn assignment_of(partitions: &BTreeSet<PartitionName>) -> ConsumerProtocolAssignment {
    let topics = by_topic(partitions).map(|(topic, partitions)| {
        consumer_protocol_assignment::TopicPartition { topic, partitions }
    });
    ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    }
}

/// Decodes an assignment, which has no bytes if the leader has left the member out.
pub(super) fn assigned(bytes: &Bytes) -> Result<BTreeSet<PartitionName>, ClientError> {
    if bytes.is_empty() {
        return Ok(BTreeSet::new());
    }

    let assignment: ConsumerProtocolAssignment = decode(bytes)?;
    Ok(names(
        assignment
            .assigned_partitions
            .into_iter()
            .map(|it| (it.topic, it.partitions)),
    ))
}

fn names(topics: impl Iterator<Item = (String, Vec<i32>)>) -> BTreeSet<PartitionName> {
    topics
        .flat_map(|(topic, indexes)| indexes.into_iter().map(move |index| (topic.clone(), index)))
        .collect()
}

fn encode(message: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    writer.int16(VERSION);
    message.encode(&mut writer, VERSION);
    writer.into_bytes()
}

fn decode<M: Message>(bytes: &Bytes) -> Result<M, ClientError> {
    let mut reader = Reader::new(bytes);
    let version = reader.int16()?;
    Ok(M::decode(
        &mut reader,
        version.clamp(M::MIN_VERSION, M::MAX_VERSION),
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions() -> BTreeSet<PartitionName> {
        BTreeSet::from([("t".to_owned(), 0), ("t".to_owned(), 2)])
    }

    fn subscribed(assignor: Assignor, is_claimed: bool) -> Bytes {
        subscription(
            assignor,
            &["t".to_owned()],
            None,
            &Ownership {
                partitions: &partitions(),
                generation: 7,
                is_claimed,
            },
        )
    }

    #[test]
    fn sticky_member_names_its_former_partitions_in_its_user_data() {
        let bytes = subscribed(Assignor::Sticky, false);
        let decoded: ConsumerProtocolSubscription = decode(&bytes).unwrap();
        assert_eq!(
            decoded.user_data.unwrap(),
            b"\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x02\0\0\0\x07"[..]
        );
        assert!(decoded.owned_partitions.is_empty());

        let Subscriber {
            owned, generation, ..
        } = subscriber(Assignor::Sticky, &bytes).unwrap();
        assert_eq!((owned, generation), (partitions(), 7));
    }

    #[test]
    fn cooperative_member_claims_only_partitions_that_it_still_reads() {
        let owned = |is_claimed| {
            subscriber(
                Assignor::CooperativeSticky,
                &subscribed(Assignor::CooperativeSticky, is_claimed),
            )
            .unwrap()
            .owned
        };

        assert_eq!((owned(true), owned(false)), (partitions(), BTreeSet::new()));
    }

    #[test]
    fn assignment_is_read_again() {
        assert_eq!(assigned(&assignment(&partitions())).unwrap(), partitions());
        assert_eq!(assigned(&Bytes::new()).unwrap(), BTreeSet::new());
    }
}

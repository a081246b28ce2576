//! The conditions under which Apache Kafka loads the records of groups. It is stricter than this coordinator, and
//! serves no group of a partition in which one record violates them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dohle_protocol::records::group::{
    ConsumerGroupMemberMetadataKey, GroupMetadataKey, GroupMetadataValue,
};
use dohle_protocol::{Message as _, Reader};

use crate::consumer::records::ConsumerRecord;
use crate::modern::partitions::Partition;
use crate::records::GroupRecord;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum GroupType {
    /// A classic group that has only offsets.
    #[default]
    Simple,
    Classic,
    Consumer,
    Share,
    Streams,
}

#[derive(Debug, Default)]
struct LoadedGroup {
    group_type: GroupType,
    /// Each member, and whether its current assignment has a tombstone.
    members: BTreeMap<String, bool>,
    targets: BTreeSet<String>,
    has_target_tombstone: bool,
    /// The member of a consumer group that owns each partition, and its epoch.
    owners: BTreeMap<Partition, (String, i32)>,
}

/// The groups as Kafka knows them.
#[derive(Debug, Default)]
pub(super) struct KafkaLoader(BTreeMap<String, LoadedGroup>);

type Verdict = Result<(), &'static str>;

fn require(condition: bool, violation: &'static str) -> Verdict {
    if condition { Ok(()) } else { Err(violation) }
}

impl KafkaLoader {
    /// Loads the next record, or says why Kafka would fail at it.
    pub(super) fn replay(&mut self, key: &Bytes, value: Option<&Bytes>) -> Verdict {
        let Ok(record) = GroupRecord::decode(key, value) else {
            return Ok(());
        };

        let group_id = GroupMetadataKey::decode(&mut Reader::new(&key.slice(2..)), 0)
            .unwrap()
            .group;
        let group_type = match &record {
            GroupRecord::Consumer { .. } => GroupType::Consumer,
            GroupRecord::Share { .. } => GroupType::Share,
            GroupRecord::Streams { .. } => GroupType::Streams,
            GroupRecord::Group { value, .. } => {
                return self.replay_classic(group_id, value.as_ref());
            }
            _ => {
                if value.is_some() {
                    self.0.entry(group_id).or_default();
                }
                return Ok(());
            }
        };

        if value.is_none() && !self.0.contains_key(&group_id) {
            return Ok(());
        }

        let group = self
            .0
            .entry(group_id.clone())
            .or_insert_with(|| LoadedGroup {
                group_type,
                ..Default::default()
            });

        if group.group_type == GroupType::Simple && group_type != GroupType::Share {
            group.group_type = group_type;
        }

        require(group.group_type == group_type, "the group has another type")?;

        let member_id = || {
            ConsumerGroupMemberMetadataKey::decode(&mut Reader::new(&key.slice(2..)), 0)
                .unwrap()
                .member_id
        };

        // The types of the records of consumer, share and streams groups, in this order.
        match (Reader::new(key).int16().unwrap(), value) {
            (3 | 11 | 17, None) => {
                require(
                    group.members.is_empty() && group.targets.is_empty(),
                    "the group ends before its members",
                )?;
                require(
                    group.has_target_tombstone,
                    "the group ends before its target assignment",
                )?;
                self.0.remove(&group_id);
            }
            (5 | 10 | 19, Some(_)) => {
                group.members.entry(member_id()).or_default();
            }
            (5 | 10 | 19, None) => {
                if let Some(has_left) = group.members.remove(&member_id()) {
                    require(
                        has_left && !group.targets.contains(&member_id()),
                        "a member ends before its assignments",
                    )?;
                }
            }
            (6 | 12 | 20, _) => {
                group.has_target_tombstone = value.is_none();
                require(
                    value.is_some() || group.targets.is_empty(),
                    "the target assignment ends before its parts",
                )?;
            }
            (7 | 13 | 21, Some(_)) => {
                group.targets.insert(member_id());
            }
            (7 | 13 | 21, None) => {
                group.targets.remove(&member_id());
            }
            (8 | 14 | 22, _) if value.is_some() || group.members.contains_key(&member_id()) => {
                group.members.insert(member_id(), value.is_none());
                group.replay_owners(&member_id(), &record)?;
            }
            _ => {}
        }

        Ok(())
    }

    fn replay_classic(&mut self, group_id: String, value: Option<&GroupMetadataValue>) -> Verdict {
        self.0.remove(&group_id);

        let Some(GroupMetadataValue {
            protocol_type,
            protocol,
            members,
            ..
        }) = value
        else {
            return Ok(());
        };

        let group_type = if protocol_type.is_empty() {
            GroupType::Simple
        } else {
            GroupType::Classic
        };
        self.0.insert(
            group_id,
            LoadedGroup {
                group_type,
                ..Default::default()
            },
        );

        require(
            members.is_empty() || (protocol.is_some() && !protocol_type.is_empty()),
            "members have no protocol",
        )?;

        let mut seen = BTreeSet::new();
        let mut instance_ids = members
            .iter()
            .filter_map(|member| member.group_instance_id.as_ref());

        require(
            instance_ids.all(|id| seen.insert(id)),
            "two members have the same instance id",
        )
    }
}

impl LoadedGroup {
    fn replay_owners(&mut self, member_id: &str, record: &GroupRecord) -> Verdict {
        self.owners.retain(|_, (owner, _)| owner != member_id);

        if let GroupRecord::Consumer {
            record: ConsumerRecord::CurrentAssignment(_, Some(current)),
            ..
        } = record
        {
            for partition in current.partitions() {
                let former = self
                    .owners
                    .insert(*partition, (member_id.to_owned(), current.epoch));
                require(
                    former.is_none_or(|(_, epoch)| epoch < current.epoch),
                    "a partition has two owners",
                )?;
            }
        }

        Ok(())
    }
}

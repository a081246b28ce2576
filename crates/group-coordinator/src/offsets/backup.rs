//! Committed offsets and start offsets in the form in which they are backed up, and the records that restore them.
//!
//! A backup has no times, so a commit of the same offset does not change it. It has no leader epochs either: a client
//! would mistake the earlier end of a restored epoch for a truncation.

use std::sync::Arc;

use bytes::Bytes;
use dohle_model::{PartitionIndex, TopicId, Uuid};
use dohle_protocol::{DecodeError, Reader, Writer};

use super::store::CommittedOffset;
use super::{OffsetManager, OffsetRecord};
use crate::groups::Groups;
use crate::modern::epochs::GroupEpoch;
use crate::modern::group::ModernGroup as _;
use crate::records::GroupRecord;
use crate::share::group::ShareGroup;
use crate::share::records::ShareRecord;
use crate::share::state_partitions::StatePartitions;

/// Marks the topics of share groups. No topic has such a name, so a release that knows no mark leaves them out.
const SHARE_MARK: &str = "share:";

/// What a shard contributes to a backup.
#[derive(Debug)]
pub struct OffsetsBackup {
    /// All committed offsets except those of open transactions, as encoded [`SavedOffsets`].
    pub committed: Bytes,
    /// The partitions of the share groups. Their offsets are -1, because the share coordinators have them.
    pub shared: Vec<SavedOffsets>,
}

/// The offsets of one group in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedOffsets {
    /// The id of the group.
    pub group_id: String,
    /// Whether these are the start offsets of a share group.
    pub is_share: bool,
    /// The name of the topic.
    pub topic: String,
    /// An entry for each partition with an offset.
    pub partitions: Vec<SavedOffset>,
}

/// One committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedOffset {
    /// The topic's id; zero if unknown.
    pub topic_id: Uuid,
    /// The index of the partition.
    pub partition: i32,
    /// The offset from which to resume.
    pub offset: i64,
    /// Metadata supplied by the client.
    pub metadata: String,
}

impl SavedOffsets {
    /// Adds the offsets to a backup.
    pub fn encode(&self, writer: &mut Writer) {
        writer.string(&self.group_id, true);
        if self.is_share {
            writer.string(&format!("{SHARE_MARK}{}", self.topic), true);
        } else {
            writer.string(&self.topic, true);
        }
        writer.array_length(self.partitions.len(), false);

        for saved in &self.partitions {
            writer.uuid(saved.topic_id);
            writer.int32(saved.partition);
            writer.int64(saved.offset);
            writer.string(&saved.metadata, true);
        }
    }

    /// Reads a whole backup.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode_all(backup: &Bytes) -> Result<Vec<Self>, DecodeError> {
        let mut reader = Reader::new(backup);
        let mut all = Vec::new();
        while reader.remaining() > 0 {
            let group_id = reader.string(true)?;
            let topic = reader.string(true)?;

            let mut partitions = Vec::new();
            for _ in 0..reader.int32()? {
                let topic_id = reader.uuid()?;
                let partition = reader.int32()?;
                let offset = reader.int64()?;
                partitions.push(SavedOffset {
                    topic_id,
                    partition,
                    offset,
                    metadata: reader.string(true)?,
                });
            }

            let shared = topic.strip_prefix(SHARE_MARK).map(str::to_owned);
            all.push(Self {
                group_id,
                is_share: shared.is_some(),
                topic: shared.unwrap_or(topic),
                partitions,
            });
        }

        Ok(all)
    }

    /// The keys and values for `__consumer_offsets` that restore the groups at `now_ms`. The retention of committed
    /// offsets counts from that time. A share group also needs the states of its partitions.
    pub fn to_records(all: &[Self], now_ms: i64) -> impl Iterator<Item = (Bytes, Bytes)> {
        let of_group = move |topics: &[Self]| {
            if topics[0].is_share {
                share_group(topics).into()
            } else {
                Vec::from_iter(topics.iter().flat_map(|it| it.commits(now_ms)))
            }
        };

        let encode = |record: GroupRecord| {
            let mut key = Writer::new();
            let mut value = Writer::new();
            record.encode(&mut key, &mut value);
            (key.into_bytes(), value.into_bytes())
        };

        all.chunk_by(|a, b| (&a.group_id, a.is_share) == (&b.group_id, b.is_share))
            .flat_map(of_group)
            .map(encode)
    }

    fn commits(&self, now_ms: i64) -> impl Iterator<Item = GroupRecord> {
        self.partitions.iter().cloned().map(move |saved| {
            GroupRecord::Offset(OffsetRecord {
                group_id: self.group_id.as_str().into(),
                topic: self.topic.as_str().into(),
                partition: saved.partition,
                committed: Some(CommittedOffset {
                    offset: saved.offset,
                    metadata: saved.metadata,
                    commit_timestamp_ms: now_ms,
                    topic_id: saved.topic_id,
                    ..Default::default()
                }),
            })
        })
    }
}

/// The records of an empty share group that has state for these topics.
fn share_group(topics: &[SavedOffsets]) -> [GroupRecord; 2] {
    let mut state = StatePartitions::default();
    for topic in topics {
        for saved in &topic.partitions {
            let partition = (TopicId(saved.topic_id), PartitionIndex(saved.partition));
            state.start_initializing(partition, &topic.topic);
            state.finish_initializing(partition);
        }
    }

    let records = [
        ShareRecord::Epoch(Some(GroupEpoch::INITIAL)),
        ShareRecord::StatePartitions(Some(Arc::new(state))),
    ];
    records.map(|record| GroupRecord::Share {
        group_id: topics[0].group_id.as_str().into(),
        record,
    })
}

/// The partitions that the share groups have state for.
fn shared_partitions(groups: &Groups) -> Vec<SavedOffsets> {
    let mut all = Vec::new();
    for group in groups.iter().filter_map(ShareGroup::of) {
        for (id, topic) in &group.state_partitions.initialized {
            let partitions = topic.partitions.iter().map(|partition| SavedOffset {
                topic_id: id.0,
                partition: *partition,
                offset: -1,
                metadata: String::new(),
            });

            all.push(SavedOffsets {
                group_id: group.id.to_string(),
                is_share: true,
                topic: topic.name.clone(),
                partitions: partitions.collect(),
            });
        }
    }

    all
}

impl OffsetManager {
    pub(crate) fn backup(&self, groups: &Groups) -> OffsetsBackup {
        let mut writer = Writer::new();
        for (group_id, offsets) in self.committed.groups() {
            for (topic, partitions) in offsets.topics() {
                let partitions = partitions.iter().map(|(partition, committed)| SavedOffset {
                    topic_id: committed.topic_id,
                    partition: *partition,
                    offset: committed.offset,
                    metadata: committed.metadata.clone(),
                });
                SavedOffsets {
                    group_id: group_id.to_string(),
                    is_share: false,
                    topic: topic.to_string(),
                    partitions: partitions.collect(),
                }
                .encode(&mut writer);
            }
        }

        OffsetsBackup {
            committed: writer.into_bytes(),
            shared: shared_partitions(groups),
        }
    }
}

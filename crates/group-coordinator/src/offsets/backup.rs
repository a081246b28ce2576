//! Committed offsets in the form in which they are backed up, and the records that restore them.
//!
//! A backup has no times, so a commit of the same offset does not change it. It has no leader epochs either: a client
//! would mistake the earlier end of a restored epoch for a truncation.

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::{DecodeError, Reader, Writer};

use super::store::CommittedOffset;
use super::{OffsetManager, OffsetRecord};
use crate::records::GroupRecord;

/// The offsets of one group in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedOffsets {
    /// The id of the group.
    pub group_id: String,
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
        writer.string(&self.topic, true);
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

            all.push(Self {
                group_id,
                topic,
                partitions,
            });
        }

        Ok(all)
    }

    /// The keys and values for `__consumer_offsets` that commit the offsets at `now_ms`. Their retention counts from
    /// that time.
    pub fn to_records(&self, now_ms: i64) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.partitions.iter().cloned().map(move |saved| {
            let record = GroupRecord::Offset(OffsetRecord {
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
            });

            let mut key = Writer::new();
            let mut value = Writer::new();
            record.encode(&mut key, &mut value);
            (key.into_bytes(), value.into_bytes())
        })
    }
}

impl OffsetManager {
    /// Encodes all offsets except those of open transactions.
    pub(crate) fn backup(&self) -> Bytes {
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
                    topic: topic.to_string(),
                    partitions: partitions.collect(),
                }
                .encode(&mut writer);
            }
        }

        writer.into_bytes()
    }
}

//! The records of `__consumer_offsets`, and the encoding of offsets and classic groups: types 0 to 2.

use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_protocol::records::decode_versioned;
use dohle_protocol::records::group::{
    GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue,
};
use dohle_protocol::{Message, Reader, Writer};

use crate::classic::group::ClassicGroup;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::records::ConsumerRecord;
use crate::offsets::OffsetRecord;
use crate::offsets::store::CommittedOffset;
use crate::share::records::ShareRecord;
use crate::stale_records::RawRecord;
use crate::streams::records::StreamsRecord;

/// The version used to write group metadata.
const GROUP_METADATA_VERSION: i16 = 3;
/// The version used to write offsets.
const OFFSET_COMMIT_VERSION: i16 = 4;
/// The version used to write offsets with an explicit retention: the only one with an expiry timestamp.
const OFFSET_COMMIT_WITH_EXPIRY_VERSION: i16 = 1;

/// A record to write, or one that was read.
#[derive(Debug)]
pub(crate) enum GroupRecord {
    /// A committed offset, or its removal.
    Offset(OffsetRecord),
    /// A generation of a group with its members, or the removal of the group.
    Group {
        group_id: Arc<str>,
        value: Option<GroupMetadataValue>,
    },
    /// A part of a consumer group.
    Consumer {
        group_id: Arc<str>,
        record: ConsumerRecord,
    },
    /// A part of a share group.
    Share {
        group_id: Arc<str>,
        record: ShareRecord,
    },
    /// A part of a streams group.
    Streams {
        group_id: Arc<str>,
        record: StreamsRecord,
    },
    /// The classic group that replaces a consumer group, and its record, which has only a part of it.
    Downgrade(Box<(ClassicGroup, GroupMetadataValue)>),
    /// A record that tidies up the log, and changes no group.
    Raw(RawRecord),
}

fn encode_classic_group(
    group_id: &str,
    metadata: Option<&GroupMetadataValue>,
    key: &mut Writer,
    value: &mut Writer,
) -> bool {
    key.int16(GroupMetadataKey::TYPE);
    key.string(group_id, false);

    let Some(metadata) = metadata else {
        return false;
    };

    value.int16(GROUP_METADATA_VERSION);
    metadata.encode(value, GROUP_METADATA_VERSION);
    true
}

impl GroupRecord {
    /// The records that end a consumer group.
    pub(crate) fn tombstones_of(group: &ConsumerGroup) -> impl Iterator<Item = Self> {
        group.tombstones().into_iter().map(|record| Self::Consumer {
            group_id: Arc::clone(&group.id),
            record,
        })
    }

    /// Writes the key and the value. Returns `false` for a tombstone.
    pub(crate) fn encode(&self, key: &mut Writer, value: &mut Writer) -> bool {
        match self {
            Self::Offset(OffsetRecord {
                group_id,
                topic,
                partition,
                committed,
            }) => {
                // Writes the fields of `OffsetCommitKey` without copying the strings into one.
                key.int16(OffsetCommitKey::TYPE);
                key.string(group_id, false);
                key.string(topic, false);
                key.int32(*partition);

                let Some(committed) = committed else {
                    return false;
                };

                let version = if committed.expire_timestamp_ms.is_some() {
                    OFFSET_COMMIT_WITH_EXPIRY_VERSION
                } else {
                    OFFSET_COMMIT_VERSION
                };
                value.int16(version);
                committed.to_value().encode(value, version);
                true
            }
            Self::Group {
                group_id,
                value: metadata,
            } => encode_classic_group(group_id, metadata.as_ref(), key, value),
            Self::Consumer { group_id, record } => record.encode(group_id, key, value),
            Self::Share { group_id, record } => record.encode(group_id, key, value),
            Self::Streams { group_id, record } => record.encode(group_id, key, value),
            Self::Downgrade(downgrade) => {
                encode_classic_group(&downgrade.0.id, Some(&downgrade.1), key, value)
            }
            Self::Raw((raw_key, raw_value)) => {
                key.raw(raw_key);
                value.raw(raw_value.as_deref().unwrap_or_default());
                raw_value.is_some()
            }
        }
    }

    /// Decodes a record from the log.
    pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, ReplayError> {
        let mut reader = Reader::new(key);
        let kind = reader.int16()?;
        match kind {
            // Both types have the same fields.
            LegacyOffsetCommitKey::TYPE | OffsetCommitKey::TYPE => {
                let key = OffsetCommitKey::decode(&mut reader, 0)?;
                let committed = value
                    .map(decode_versioned::<OffsetCommitValue>)
                    .transpose()?
                    .map(CommittedOffset::from_value);
                Ok(Self::Offset(OffsetRecord {
                    group_id: key.group.into(),
                    topic: key.topic.into(),
                    partition: key.partition,
                    committed,
                }))
            }
            GroupMetadataKey::TYPE => {
                let key = GroupMetadataKey::decode(&mut reader, 0)?;
                let value = value
                    .map(decode_versioned::<GroupMetadataValue>)
                    .transpose()?;
                Ok(Self::Group {
                    group_id: key.group.into(),
                    value,
                })
            }
            kind if ShareRecord::TYPES.contains(&kind) => {
                let (group_id, record) = ShareRecord::decode(kind, &mut reader, value)?;
                Ok(Self::Share {
                    group_id: group_id.into(),
                    record,
                })
            }
            kind if StreamsRecord::TYPES.contains(&kind) => {
                let (group_id, record) = StreamsRecord::decode(kind, &mut reader, value)?;
                Ok(Self::Streams {
                    group_id: group_id.into(),
                    record,
                })
            }
            kind => {
                let (group_id, record) = ConsumerRecord::decode(kind, &mut reader, value)?;
                Ok(Self::Consumer {
                    group_id: group_id.into(),
                    record,
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dohle_model::Uuid;

    fn decoded(key: &Bytes, value: Option<&Bytes>) -> OffsetRecord {
        match GroupRecord::decode(key, value) {
            Ok(GroupRecord::Offset(record)) => record,
            other => panic!("{other:?}"),
        }
    }

    fn encoded(record: &OffsetRecord) -> (Bytes, Option<Bytes>) {
        let mut key = Writer::new();
        let mut value = Writer::new();
        let has_value = GroupRecord::Offset(record.clone()).encode(&mut key, &mut value);
        (key.into_bytes(), has_value.then(|| value.into_bytes()))
    }

    fn offset_record(committed: Option<CommittedOffset>) -> OffsetRecord {
        OffsetRecord {
            group_id: "g".into(),
            topic: "t".into(),
            partition: 3,
            committed,
        }
    }

    #[test]
    fn offsets_are_written_as_version_4_with_the_topic_id() {
        let record = offset_record(Some(CommittedOffset {
            offset: 5,
            metadata: "m".to_owned(),
            commit_timestamp_ms: 9,
            topic_id: Uuid([7; 16]),
            ..CommittedOffset::default()
        }));

        let (key, value) = encoded(&record);
        let value = value.unwrap();
        assert_eq!(&key[..], [0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 3]);
        assert_eq!(&value[..2], [0, 4]);
        assert_eq!(
            &value[value.len() - 19..],
            [&[1, 0, 16][..], &[7; 16]].concat()
        );
        assert_eq!(decoded(&key, Some(&value)), record);
    }

    #[test]
    fn an_explicit_retention_is_written_as_version_1() {
        let committed = CommittedOffset {
            offset: 5,
            expire_timestamp_ms: Some(77),
            ..CommittedOffset::default()
        };
        let (key, value) = encoded(&offset_record(Some(committed.clone())));
        assert_eq!(value.as_ref().unwrap()[..2], [0, 1]);
        assert_eq!(
            decoded(&key, value.as_ref()),
            offset_record(Some(committed))
        );
    }

    #[test]
    fn tombstones_and_unknown_types() {
        let (key, value) = encoded(&offset_record(None));
        assert_eq!(value, None);
        assert_eq!(decoded(&key, None), offset_record(None));

        let unknown = Bytes::from_static(&[0, 99, 0, 1, b'g']);
        assert_eq!(
            GroupRecord::decode(&unknown, None).err(),
            Some(ReplayError::UnknownType(99))
        );
    }
}

//! Reads the metadata of an Apache Kafka: the newest checkpoint and the log after it, up to its end. Changes nothing.
//!
//! The log of a quorum with one voter has no uncommitted end, so everything in it counts. Records of a metadata
//! transaction (KIP-868) count once it has ended.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::config_resource_type::TOPIC;
use dohle_metadata::{Image, Replay, ReplayError, features};
use dohle_protocol::record_batch::{self, BatchHeader};
use dohle_protocol::records::control::{KRaftVersionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord};
use dohle_protocol::records::metadata::{ConfigRecord, FeatureLevelRecord, MetadataRecord};
use dohle_protocol::{DecodeError, Message, Reader};
use dohle_seams::Disk;

use super::error::AdoptionError;
use crate::folder::list;
use crate::snapshot::{SnapshotFile, parse_control_record, parse_position};
use crate::types::{LogId, log_id};

/// The metadata as of the end of the log.
#[derive(Clone, Debug)]
pub(crate) struct KafkaMetadata {
    /// Everything that this release serves.
    pub(crate) image: Arc<Image>,
    /// The position of the last record.
    pub(crate) last: LogId,
    /// When it was written, in milliseconds since 1970.
    pub(crate) last_written_at_ms: i64,
    /// Features that the image has at a lower level or not at all, with their levels in Apache Kafka.
    pub(crate) lowered: BTreeMap<String, i16>,
    /// How Apache Kafka identifies its voters.
    pub(crate) quorum: KafkaQuorum,
}

/// The control records that describe the quorum.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct KafkaQuorum {
    /// The level of `kraft.version`: from 1 on, the log contains the voters.
    pub(crate) kraft_version: i16,
    /// The voters in the log. `None` if only the configuration lists them.
    pub(crate) voters: Option<VotersRecord>,
}

/// Reads the metadata in `folder`. Blocks.
pub(crate) fn read(disk: &Arc<dyn Disk>, folder: &Path) -> Result<KafkaMetadata, AdoptionError> {
    let names = list(&**disk, folder).map_err(AdoptionError::storage(folder))?;
    let names: Vec<String> = names.into_iter().filter(|entry| !entry.is_directory).map(|entry| entry.name).collect();
    let mut reading = LogReplay::default();
    if let Some(name) = names.iter().filter(|name| parse_position(name).is_some()).max() {
        reading.read_checkpoint(file(disk, folder, name), parse_position(name).unwrap_or_default())?;
    }
    let base_offset = |name: &str| name.strip_suffix(".log").filter(|digits| digits.len() == 20)?.parse::<u64>().ok();
    let segments: Vec<(u64, &String)> = names.iter().filter_map(|name| Some((base_offset(name)?, name))).collect();
    for (number, (_, name)) in segments.iter().enumerate() {
        // The checkpoint includes earlier ones.
        if segments.get(number + 1).is_none_or(|(next, _)| *next > reading.end) {
            reading.read_segment(&file(disk, folder, name))?;
        }
    }
    reading.finish(folder)
}

fn file(disk: &Arc<dyn Disk>, folder: &Path, name: &str) -> SnapshotFile {
    SnapshotFile { disk: Arc::clone(disk), path: folder.join(name) }
}

/// Everything that an aborted transaction takes back.
#[derive(Clone, Debug)]
struct Contents {
    replay: Replay,
    lowered: BTreeMap<String, i16>,
    /// The settings of topics that do not exist, by name. Apache Kafka's checkpoints can keep those of a deleted topic, and it
    /// applies them to the next topic of this name. The rest is dropped.
    left_over: BTreeMap<String, Vec<ConfigRecord>>,
}

impl Contents {
    fn apply(&mut self, record: MetadataRecord) -> Result<(), ReplayError> {
        match record {
            MetadataRecord::FeatureLevel(level) => self.set_feature_level(level),
            MetadataRecord::Config(config)
                if config.resource_type == TOPIC && self.replay.image().topic(&config.resource_name).is_none() =>
            {
                self.left_over.entry(config.resource_name.clone()).or_default().push(config);
                Ok(())
            }
            MetadataRecord::Topic(ref topic) => {
                self.replay.apply(&record)?;
                let inherited = self.left_over.remove(&topic.name).unwrap_or_default();
                inherited.into_iter().try_for_each(|config| self.replay.apply(&config.into()))
            }
            other => self.replay.apply(&other),
        }
    }

    fn set_feature_level(&mut self, record: FeatureLevelRecord) -> Result<(), ReplayError> {
        let FeatureLevelRecord { name, feature_level } = record;
        // Kafka 3.9 writes this record, but only the control records count.
        if name == features::KRAFT_VERSION {
            return Ok(());
        }
        let supported = features::highest_supported(&name, feature_level);
        // Another metadata.version may give the same records another meaning.
        let supported = supported.filter(|level| *level == feature_level || name != features::METADATA_VERSION);
        let Some(level) = supported else {
            return Err(ReplayError::FeatureLevel { feature: name, level: feature_level });
        };
        if level == feature_level {
            self.lowered.remove(&name);
        } else {
            self.lowered.insert(name.clone(), feature_level);
        }
        self.replay.apply(&FeatureLevelRecord { name, feature_level: level }.into())
    }
}

#[derive(Debug)]
struct LogReplay {
    contents: Contents,
    /// The contents before the open transaction.
    before_transaction: Option<Box<Contents>>,
    /// The offset of the next record.
    end: u64,
    epoch: u64,
    last_written_at_ms: i64,
    quorum: KafkaQuorum,
}

impl Default for LogReplay {
    fn default() -> Self {
        let replay = Replay::new(Arc::default(), -1);
        Self {
            contents: Contents { replay, lowered: BTreeMap::new(), left_over: BTreeMap::new() },
            before_transaction: None,
            end: 0,
            epoch: 0,
            last_written_at_ms: 0,
            quorum: KafkaQuorum::default(),
        }
    }
}

impl LogReplay {
    fn read_checkpoint(&mut self, checkpoint: SnapshotFile, (end, epoch): (u64, u64)) -> Result<(), AdoptionError> {
        let damaged = |reason: &str| AdoptionError::damaged(&checkpoint.path, reason);
        let mut records = Vec::new();
        let mut is_complete = false;
        let mut batches = checkpoint.batches().map_err(AdoptionError::storage(&checkpoint.path))?;
        while let Some((header, batch)) = batches.next().map_err(AdoptionError::storage(&checkpoint.path))? {
            if header.is_control() {
                is_complete = self.read_control(&checkpoint.path, &batch)?;
            } else if end > 0 {
                // The records of the initial snapshot are only what the first leader has to write to the log.
                for record in record_batch::records(&batch).map_err(|error| damaged(&error.to_string()))? {
                    records.push((record.offset, decode(&checkpoint.path, &record)?));
                }
            }
        }
        if !is_complete {
            return Err(damaged("it has no end"));
        }
        // Brokers are ordered by id. Replay requires that their epochs increase, as in the log.
        records.sort_by_key(|(_, record)| match record {
            MetadataRecord::RegisterBroker(record) => record.broker_epoch.saturating_add(1),
            _ => 0,
        });
        for (offset, record) in records {
            self.apply(&checkpoint.path, offset, record)?;
        }
        (self.end, self.epoch) = (end, epoch);
        Ok(())
    }

    fn read_segment(&mut self, segment: &SnapshotFile) -> Result<(), AdoptionError> {
        let path = &segment.path;
        let mut batches = segment.batches().map_err(AdoptionError::storage(path))?;
        while let Some((header, batch)) = batches.next().map_err(AdoptionError::storage(path))? {
            let (first, last) = positions(path, &header)?;
            if last < self.end {
                continue;
            }
            if first > self.end {
                let reason = format!("the records from offset {} to {first} are missing", self.end);
                return Err(AdoptionError::damaged(path, &reason));
            }
            if header.is_control() {
                self.read_control(path, &batch)?;
            } else {
                let records = record_batch::records(&batch);
                for record in records.map_err(|error| AdoptionError::damaged(path, &error.to_string()))? {
                    if u64::try_from(record.offset).is_ok_and(|offset| offset >= self.end) {
                        let decoded = decode(path, &record)?;
                        self.apply(path, record.offset, decoded)?;
                    }
                }
            }
            self.end = last + 1;
            self.epoch = self.epoch.max(u64::try_from(header.partition_leader_epoch).unwrap_or(0));
            self.last_written_at_ms = self.last_written_at_ms.max(header.max_timestamp);
        }
        Ok(())
    }

    /// Returns whether the batch ends a checkpoint.
    fn read_control(&mut self, path: &Path, batch: &Bytes) -> Result<bool, AdoptionError> {
        let damaged = |error: &dyn std::fmt::Display| AdoptionError::damaged(path, &error.to_string());
        let mut is_end = false;
        for record in record_batch::records(batch).map_err(|error| damaged(&error))? {
            match parse_control_record(&record) {
                Some((SnapshotHeaderRecord::TYPE, value)) => {
                    let header: SnapshotHeaderRecord = control(value).map_err(|error| damaged(&error))?;
                    self.last_written_at_ms = header.last_contained_log_timestamp;
                }
                Some((SnapshotFooterRecord::TYPE, _)) => is_end = true,
                Some((KRaftVersionRecord::TYPE, value)) => {
                    let version: KRaftVersionRecord = control(value).map_err(|error| damaged(&error))?;
                    self.quorum.kraft_version = version.k_raft_version;
                }
                Some((VotersRecord::TYPE, value)) => {
                    self.quorum.voters = Some(control(value).map_err(|error| damaged(&error))?);
                }
                // Changes of the leader, which the epochs of the batches reflect.
                _ => {}
            }
        }
        Ok(is_end)
    }

    fn apply(&mut self, path: &Path, offset: i64, record: MetadataRecord) -> Result<(), AdoptionError> {
        let damaged = |reason| Err(AdoptionError::damaged(path, reason));
        match record {
            MetadataRecord::BeginTransaction(_) if self.before_transaction.is_some() => {
                return damaged("a metadata transaction begins within another");
            }
            MetadataRecord::BeginTransaction(_) => self.before_transaction = Some(Box::new(self.contents.clone())),
            MetadataRecord::EndTransaction(_) | MetadataRecord::AbortTransaction(_) => {
                let Some(before) = self.before_transaction.take() else {
                    return damaged("a metadata transaction ends that has not begun");
                };
                if matches!(record, MetadataRecord::AbortTransaction(_)) {
                    self.contents = *before;
                }
            }
            record => self.contents.apply(record).map_err(|source| AdoptionError::Record { offset, source })?,
        }
        Ok(())
    }

    fn finish(self, folder: &Path) -> Result<KafkaMetadata, AdoptionError> {
        let Contents { replay, lowered, .. } = self.contents;
        let Some(last) = self.end.checked_sub(1) else {
            return Err(AdoptionError::damaged(folder, "there are no records"));
        };
        if self.before_transaction.is_some() {
            return Err(AdoptionError::OpenTransaction);
        }
        let offset = i64::try_from(last).map_err(|_| AdoptionError::damaged(folder, "an offset is too large"))?;
        Ok(KafkaMetadata {
            image: Arc::new(replay.image().at(offset)),
            last: log_id(self.epoch, last),
            last_written_at_ms: self.last_written_at_ms,
            lowered,
            quorum: self.quorum,
        })
    }
}

/// The first and last offset of a batch.
fn positions(path: &Path, header: &BatchHeader) -> Result<(u64, u64), AdoptionError> {
    let offsets = (u64::try_from(header.base_offset), u64::try_from(header.last_offset()));
    match offsets {
        (Ok(first), Ok(last)) if first <= last => Ok((first, last)),
        _ => Err(AdoptionError::damaged(path, "a batch has impossible offsets")),
    }
}

fn decode(path: &Path, record: &record_batch::Record) -> Result<MetadataRecord, AdoptionError> {
    let value = record.value.clone().unwrap_or_default();
    let mut reader = Reader::new(&value);
    let decoded = MetadataRecord::decode_frame(&mut reader).and_then(|record| {
        reader.finish()?;
        Ok(record)
    });
    decoded.map_err(|source| match source {
        DecodeError::UnknownRecord { kind, version } => {
            AdoptionError::UnknownRecord { offset: record.offset, kind, version }
        }
        other => AdoptionError::damaged(path, &other.to_string()),
    })
}

fn control<M: Message>(value: &Bytes) -> Result<M, DecodeError> {
    M::decode(&mut Reader::new(value), 0)
}

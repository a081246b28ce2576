//! Turns the metadata log of an Apache Kafka (3.9 to 4.4) into records that mean the same to Dohle. Bytes in, values
//! out.
//!
//! A broker that follows Kafka's controllers and a voter that is converted both use it, so they arrive at the same
//! image. The result for a batch depends only on the log up to there, and replays without error on the image before it.
//! Whether a batch is committed is the caller's concern.

mod meaning;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::{Delta, Image, Replay, ReplayError};
use dohle_protocol::record_batch::{self, BatchHeader, Record};
use dohle_protocol::records::control::{
    KRaftVersionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use dohle_protocol::records::metadata::MetadataRecord;
use dohle_protocol::{DecodeError, Message, Reader};

use self::meaning::{Remainder, Translation};
use crate::store::snapshot::parse_control_record;

/// The memory that the records of one batch may take. Kafka's batches have at most 8 MiB.
const BATCH_MEMORY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Why Kafka's metadata cannot be translated. The [`Translator`] must be discarded afterwards.
#[derive(Debug, thiserror::Error)]
pub enum TranslationError {
    /// No Kafka writes such bytes.
    #[error("{0}")]
    Damaged(String),
    /// A later release of Kafka has written the record.
    #[error(
        "the record at offset {offset} has type {kind} and version {version}, which this release does not know"
    )]
    UnknownRecord {
        /// The record's offset.
        offset: i64,
        /// The record's type.
        kind: u32,
        /// The record's version.
        version: i16,
    },
    /// The record contradicts the ones before it.
    #[error("the record at offset {offset} cannot be replayed: {source}")]
    Record {
        /// The record's offset.
        offset: i64,
        /// The contradiction.
        source: ReplayError,
    },
}

fn damaged(reason: impl Display) -> TranslationError {
    TranslationError::Damaged(reason.to_string())
}

/// What Kafka's control records say about its quorum.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KafkaQuorum {
    /// The level of `kraft.version`: from 1 on, the log contains the voters.
    pub kraft_version: i16,
    /// The voters in the log. `None` if only the configuration lists them.
    pub voters: Option<VotersRecord>,
}

/// One batch of Kafka's log.
#[derive(Clone, Debug)]
pub struct TranslatedBatch {
    /// The first offset that the translator had not seen before.
    pub base_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// The epoch of the leader that wrote the batch.
    pub epoch: i32,
    /// When the batch was written, in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// What takes effect at the last offset. All records of a metadata transaction (KIP-868) come with the batch that
    /// ends it.
    pub records: Vec<MetadataRecord>,
    /// The voters, if the batch names them.
    pub voters: Option<VotersRecord>,
    /// The effect of `records`.
    pub change: Delta,
}

/// Kafka's metadata up to an offset. The default stands before the first record of a log.
#[derive(Clone, Debug, Default)]
pub struct Translator {
    image: Arc<Image>,
    remainder: Remainder,
    /// Kafka's records of the open metadata transaction, with their offsets.
    transaction: Option<Vec<(i64, MetadataRecord)>>,
    epoch: i32,
    last_written_at_ms: i64,
    quorum: KafkaQuorum,
}

impl Translator {
    /// Starts from all batches of the checkpoint that is named after `end_offset` and `epoch`.
    ///
    /// # Errors
    /// If the checkpoint is incomplete or damaged, or has a record that cannot be replayed.
    pub fn from_checkpoint(
        end_offset: i64,
        epoch: i32,
        batches: &[Bytes],
    ) -> Result<Self, TranslationError> {
        if end_offset < 0 || epoch < 0 {
            return Err(damaged("its offset or its epoch is negative"));
        }

        let mut translator = Self {
            epoch,
            ..Self::default()
        };
        let mut records = Vec::new();
        let mut is_complete = false;
        for batch in batches {
            let is_control = BatchHeader::decode(batch).map_err(damaged)?.is_control();
            for record in records_of(batch)? {
                is_complete = is_control
                    && translator.read_control(&record)? == Some(SnapshotFooterRecord::TYPE);

                // The records of the initial checkpoint are only what the first leader has to write to the log.
                if !is_control && end_offset > 0 {
                    records.push((record.offset, decode(&record)?));
                }
            }
        }

        if !is_complete {
            return Err(damaged("it has no end"));
        }

        // Kafka orders brokers by id. Replay requires that their epochs increase, as in the log.
        records.sort_by_key(|(_, record)| match record {
            MetadataRecord::RegisterBroker(record) => record.broker_epoch.saturating_add(1),
            _ => 0,
        });
        translator.advance(end_offset - 1, records)?;

        if translator.is_in_transaction() {
            return Err(damaged("it ends within a metadata transaction"));
        }

        Ok(translator)
    }

    /// Translates the next batch, whose checksum the caller has verified. Returns `None` if it ends before
    /// [`end_offset`](Self::end_offset).
    ///
    /// # Errors
    /// If offsets before the batch are missing, if it is damaged, or if it has a record that cannot be replayed.
    pub fn translate(
        &mut self,
        batch: &Bytes,
    ) -> Result<Option<TranslatedBatch>, TranslationError> {
        let header = BatchHeader::decode(batch).map_err(damaged)?;
        let last_offset =
            last_offset(&header).ok_or_else(|| damaged("a batch has impossible offsets"))?;
        let base_offset = self.end_offset();
        if last_offset < base_offset {
            return Ok(None);
        }

        if header.base_offset > base_offset {
            return Err(damaged(format!(
                "the records from offset {base_offset} to {} are missing",
                header.base_offset
            )));
        }

        let mut records = Vec::new();
        let mut voters = None;
        for record in records_of(batch)?
            .iter()
            .filter(|record| record.offset >= base_offset)
        {
            if !header.is_control() {
                records.push((record.offset, decode(record)?));
            } else if self.read_control(record)? == Some(VotersRecord::TYPE) {
                voters.clone_from(&self.quorum.voters);
            }
        }

        let (change, records) = self.advance(last_offset, records)?;
        self.epoch = self.epoch.max(header.partition_leader_epoch);
        self.last_written_at_ms = self.last_written_at_ms.max(header.max_timestamp);

        let epoch = self.epoch;
        let timestamp_ms = header.max_timestamp;
        Ok(Some(TranslatedBatch {
            base_offset,
            last_offset,
            epoch,
            timestamp_ms,
            records,
            voters,
            change,
        }))
    }

    /// The metadata, without the open transaction. Its offset is the last one that was translated.
    #[must_use]
    pub fn image(&self) -> &Arc<Image> {
        &self.image
    }

    /// The offset of the next record.
    #[must_use]
    pub fn end_offset(&self) -> i64 {
        self.image.metadata_offset() + 1
    }

    /// The epoch of the last record; 0 before the first.
    #[must_use]
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The latest timestamp so far, in milliseconds since 1970.
    #[must_use]
    pub fn last_written_at_ms(&self) -> i64 {
        self.last_written_at_ms
    }

    /// How Kafka identifies its voters.
    #[must_use]
    pub fn quorum(&self) -> &KafkaQuorum {
        &self.quorum
    }

    /// Whether a metadata transaction has begun and not ended.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Whether a migration from ZooKeeper has begun and was not finalized.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        self.remainder.is_migrating
    }

    /// Kafka's current levels of the features that this release does not support at that level. The image has the
    /// nearest level that it supports. Levels that Kafka has changed since do not count.
    #[must_use]
    pub fn lowered(&self) -> &BTreeMap<String, i16> {
        &self.remainder.lowered
    }

    /// Moves the image to `last_offset`. Returns the change, and Dohle's records for it.
    fn advance(
        &mut self,
        last_offset: i64,
        records: Vec<(i64, MetadataRecord)>,
    ) -> Result<(Delta, Vec<MetadataRecord>), TranslationError> {
        let mut translation = Translation::new(
            Replay::new(Arc::clone(&self.image), last_offset),
            &mut self.remainder,
        );
        let mut apply = |(offset, record)| {
            translation
                .apply(record)
                .map_err(|source| TranslationError::Record { offset, source })
        };

        for (offset, record) in records {
            match (record, self.transaction.take()) {
                (MetadataRecord::BeginTransaction(_), None) => self.transaction = Some(Vec::new()),
                (MetadataRecord::BeginTransaction(_), Some(_)) => {
                    return Err(damaged("a metadata transaction begins within another"));
                }
                (MetadataRecord::EndTransaction(_), Some(held)) => {
                    held.into_iter().try_for_each(&mut apply)?
                }
                (MetadataRecord::AbortTransaction(_), Some(_)) => {}
                (MetadataRecord::EndTransaction(_) | MetadataRecord::AbortTransaction(_), None) => {
                    return Err(damaged("a metadata transaction ends that has not begun"));
                }
                (record, Some(mut held)) => {
                    held.push((offset, record));
                    self.transaction = Some(held);
                }
                (record, None) => apply((offset, record))?,
            }
        }

        let (change, records) = translation.finish();
        self.image = Arc::clone(&change.to);
        Ok((change, records))
    }

    /// Returns the type of the control record.
    fn read_control(&mut self, record: &Record) -> Result<Option<i16>, TranslationError> {
        let Some((kind, value)) = parse_control_record(record) else {
            return Ok(None);
        };

        let reader = &mut Reader::new(value);

        match kind {
            SnapshotHeaderRecord::TYPE => {
                let header = SnapshotHeaderRecord::decode(reader, 0).map_err(damaged)?;
                self.last_written_at_ms = header.last_contained_log_timestamp;
            }
            KRaftVersionRecord::TYPE => {
                self.quorum.kraft_version = KRaftVersionRecord::decode(reader, 0)
                    .map_err(damaged)?
                    .k_raft_version;
            }
            VotersRecord::TYPE => {
                self.quorum.voters = Some(VotersRecord::decode(reader, 0).map_err(damaged)?)
            }
            // The epochs of the batches reflect the changes of the leader.
            _ => {}
        }

        Ok(Some(kind))
    }
}

/// The last offset of a batch, unless no log can have its offsets.
pub(crate) fn last_offset(header: &BatchHeader) -> Option<i64> {
    let last = header
        .base_offset
        .checked_add(header.last_offset_delta.into())?;
    (0 <= header.base_offset && header.base_offset <= last && last < i64::MAX).then_some(last)
}

fn records_of(batch: &Bytes) -> Result<Vec<Record>, TranslationError> {
    record_batch::records_within(batch, BATCH_MEMORY_BYTES_MAX).map_err(damaged)
}

fn decode(record: &Record) -> Result<MetadataRecord, TranslationError> {
    let value = record.value.clone().unwrap_or_default();
    let mut reader = Reader::new(&value);
    let decoded = MetadataRecord::decode_frame(&mut reader)
        .and_then(|record| reader.finish().map(|()| record));

    decoded.map_err(|error| match error {
        DecodeError::UnknownRecord { kind, version } => TranslationError::UnknownRecord {
            offset: record.offset,
            kind,
            version,
        },
        other => damaged(other),
    })
}

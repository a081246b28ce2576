//! Reads the metadata of an Apache Kafka: the newest checkpoint and the log after it, up to its end. Changes nothing.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use dohle_metadata::{Image, ReplayError, features};
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::Disk;

use super::error::AdoptionError;
use crate::consensus::types::{LogId, log_id};
use crate::kraft::translation::{KafkaQuorum, TranslatedBatch, TranslationError, Translator};
use crate::store::folder::list;
use crate::store::snapshot::{SnapshotFile, parse_position};

/// The metadata as of one offset.
#[derive(Clone, Debug)]
pub(crate) struct KafkaMetadata {
    /// Everything that this release serves.
    pub(crate) image: Arc<Image>,
    /// The position of the last record.
    pub(crate) last: LogId,
    /// When the last record was written, in milliseconds since 1970.
    pub(crate) last_written_at_ms: i64,
    /// Features that the image has at a lower level or not at all, with their levels in Apache Kafka.
    pub(crate) lowered: BTreeMap<String, i16>,
    /// How Apache Kafka identifies its voters.
    pub(crate) quorum: KafkaQuorum,
}

/// The metadata of an Apache Kafka, with the way that leads to it.
#[derive(Debug)]
pub(crate) struct KafkaLog {
    /// The newest checkpoint. `None` if the log begins at offset 0 without one.
    pub(crate) checkpoint: Option<KafkaMetadata>,
    /// The batches after the checkpoint.
    pub(crate) batches: Vec<TranslatedBatch>,
    /// The metadata as of the end of the log.
    pub(crate) end: KafkaMetadata,
}

impl KafkaMetadata {
    /// The metadata that a translator has reached. `None` before the first record.
    fn of(translator: &Translator) -> Option<Self> {
        Some(Self {
            image: Arc::clone(translator.image()),
            last: log_id(
                u64::try_from(translator.epoch()).ok()?,
                u64::try_from(translator.end_offset() - 1).ok()?,
            ),
            last_written_at_ms: translator.last_written_at_ms(),
            lowered: translator.lowered().clone(),
            quorum: translator.quorum().clone(),
        })
    }
}

/// Reads the metadata in `folder` as of the end of its log. Blocks.
pub(crate) fn read(disk: &Arc<dyn Disk>, folder: &Path) -> Result<KafkaMetadata, AdoptionError> {
    Ok(read_log(disk, folder)?.end)
}

/// Reads the checkpoint and the log in `folder`. Blocks.
pub(crate) fn read_log(disk: &Arc<dyn Disk>, folder: &Path) -> Result<KafkaLog, AdoptionError> {
    let names = list(&**disk, folder).map_err(AdoptionError::storage(folder))?;
    let names: Vec<String> = names
        .into_iter()
        .filter(|entry| !entry.is_directory)
        .map(|entry| entry.name)
        .collect();
    let mut translator = Translator::default();

    if let Some(((end, epoch), name)) = names
        .iter()
        .filter_map(|name| Some((parse_position(name)?, name)))
        .max()
    {
        let path = folder.join(name);
        let (Ok(end), Ok(epoch)) = (i64::try_from(end), i32::try_from(epoch)) else {
            return Err(AdoptionError::damaged(&path, "its position is too large"));
        };

        let mut batches = Vec::new();
        for_each_batch(disk, &path, &mut |_, batch| {
            batches.push(batch);
            Ok(())
        })?;
        translator = Translator::from_checkpoint(end, epoch, &batches)
            .map_err(|error| refusal(&path, error))?;
    }

    let checkpoint = KafkaMetadata::of(&translator);
    let checkpoint_epoch = translator.epoch();

    let base_offset = |name: &str| {
        name.strip_suffix(".log")
            .filter(|digits| digits.len() == 20)?
            .parse::<i64>()
            .ok()
    };

    let segments: Vec<(i64, &String)> = names
        .iter()
        .filter_map(|name| Some((base_offset(name)?, name)))
        .collect();
    let mut batches = Vec::new();
    for (number, (_, name)) in segments.iter().enumerate() {
        // The checkpoint includes earlier ones.
        if segments
            .get(number + 1)
            .is_some_and(|(next, _)| *next <= translator.end_offset())
        {
            continue;
        }

        let path = folder.join(name);
        for_each_batch(disk, &path, &mut |header, batch| {
            // A follower that has received a checkpoint may have ended before it removed its diverging log.
            if header.partition_leader_epoch >= checkpoint_epoch {
                batches.extend(
                    translator
                        .translate(&batch)
                        .map_err(|error| refusal(&path, error))?,
                );
            }

            Ok(())
        })?;
    }

    let end = KafkaMetadata::of(&translator)
        .ok_or_else(|| AdoptionError::damaged(folder, "there are no records"))?;

    if translator.is_in_transaction() {
        return Err(AdoptionError::OpenTransaction);
    }
    if translator.is_migrating() {
        return Err(AdoptionError::Migrating);
    }

    // Another metadata.version may give the same records another meaning.
    if let Some((feature, level)) = end.lowered.get_key_value(features::METADATA_VERSION) {
        return Err(AdoptionError::Level(ReplayError::FeatureLevel {
            feature: feature.clone(),
            level: *level,
        }));
    }

    Ok(KafkaLog {
        checkpoint,
        batches,
        end,
    })
}

fn for_each_batch(
    disk: &Arc<dyn Disk>,
    path: &Path,
    take: &mut dyn FnMut(BatchHeader, Bytes) -> Result<(), AdoptionError>,
) -> Result<(), AdoptionError> {
    let file = SnapshotFile {
        disk: Arc::clone(disk),
        path: path.to_owned(),
    };
    let mut batches = file.batches().map_err(AdoptionError::storage(path))?;
    while let Some((header, batch)) = batches.next().map_err(AdoptionError::storage(path))? {
        take(header, batch)?;
    }

    Ok(())
}

fn refusal(path: &Path, error: TranslationError) -> AdoptionError {
    match error {
        TranslationError::Damaged(reason) => AdoptionError::damaged(path, &reason),
        TranslationError::UnknownRecord {
            offset,
            kind,
            version,
        } => AdoptionError::UnknownRecord {
            offset,
            kind,
            version,
        },
        TranslationError::Record { offset, source } => AdoptionError::Record { offset, source },
    }
}

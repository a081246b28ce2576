//! Replays a file of metadata records.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_metadata::{Image, Replay};
use dohle_model::Uuid;
use dohle_protocol::Reader;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right, records};
use dohle_protocol::records::metadata::{AccessControlEntryRecord, MetadataRecord};

use crate::segment_file::SegmentFile;
use crate::tool::Failure;

/// The metadata at the end of a file.
pub(super) struct Snapshot {
    pub(super) image: Image,
    /// The levels of the features. They are kept apart from the image, which refuses the features that only Apache
    /// Kafka has.
    pub(super) features: BTreeMap<String, i16>,
    pub(super) acls: BTreeMap<Uuid, AccessControlEntryRecord>,
    pub(super) last_batch: BatchHeader,
}

pub(super) fn read(path: &str) -> Result<Snapshot, Failure> {
    let (records, last_batch) = committed_records(path)?;
    let mut replay = Replay::new(Arc::default(), last_batch.last_offset());
    let mut features = BTreeMap::new();
    let mut acls = BTreeMap::new();
    for record in records {
        match record {
            MetadataRecord::FeatureLevel(it) => {
                features.insert(it.name, it.feature_level);
            }
            MetadataRecord::AccessControlEntry(it) => {
                acls.insert(it.id, it);
            }
            MetadataRecord::RemoveAccessControlEntry(it) => {
                acls.remove(&it.id);
            }
            // Kafka's shell has no folder for these. A snapshot's partitions have their raised epochs already.
            MetadataRecord::DohleState(_)
            | MetadataRecord::Mirror(_)
            | MetadataRecord::Bucket(_) => {}
            other => replay.apply(&other).map_err(|error| unfit(path, &error))?,
        }
    }

    features.retain(|_, level| *level > 0);
    Ok(Snapshot {
        image: replay.image().clone(),
        features,
        acls,
        last_batch,
    })
}

fn unfit(path: &str, cause: &dyn std::fmt::Display) -> Failure {
    Failure::Unreadable(format!(
        "{path} is no snapshot of the metadata: {cause}. Use a file __cluster_metadata-0/*.checkpoint."
    ))
}

/// The records without those of open and aborted transactions (KIP-868), and the last batch.
fn committed_records(path: &str) -> Result<(Vec<MetadataRecord>, BatchHeader), Failure> {
    let mut file = SegmentFile::open(path)?;
    let mut all = Vec::new();
    let mut transaction_start = None;
    let mut last = None;
    while let Some((header, batch)) = file.next_batch()? {
        if !crc_is_right(&batch) {
            return Err(unfit(
                path,
                &format!("the batch at offset {} is damaged", header.base_offset),
            ));
        }

        let records = records(&batch).map_err(|error| unfit(path, &error))?;
        last = Some(header);
        if header.is_control() {
            continue;
        }

        for record in records {
            let value = record.value.unwrap_or_default();
            match MetadataRecord::decode_frame(&mut Reader::new(&value))
                .map_err(|error| unfit(path, &error))?
            {
                MetadataRecord::BeginTransaction(_) => transaction_start = Some(all.len()),
                MetadataRecord::EndTransaction(_) => transaction_start = None,
                MetadataRecord::AbortTransaction(_) => {
                    all.truncate(transaction_start.take().unwrap_or(usize::MAX))
                }
                MetadataRecord::NoOp(_) | MetadataRecord::ZkMigrationState(_) => {}
                other => all.push(other),
            }
        }
    }

    all.truncate(transaction_start.unwrap_or(usize::MAX));

    match last {
        Some(last) if file.position == file.size_bytes => Ok((all, last)),
        _ => Err(unfit(path, &"it is empty or cut off")),
    }
}

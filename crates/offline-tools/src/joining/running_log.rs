//! Reads the metadata log of an Apache Kafka that may be running. Unlike an adoption, it accepts a last batch that is
//! incomplete.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use bytes::Bytes;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};
use dohle_quorum::{TranslationError, Translator};
use dohle_seams::{Disk, OpenMode};

/// Why the log cannot be read. Kafka may just have truncated or deleted a file, so another attempt may succeed.
#[derive(Debug)]
pub(super) enum ReadError {
    Storage(io::Error),
    Translation(TranslationError),
    /// The batch at this position of a file has an invalid header or a wrong checksum.
    DamagedBatch {
        path: PathBuf,
        position: u64,
    },
    Empty,
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Storage(error) => error.fmt(f),
            Self::Translation(error) => error.fmt(f),
            Self::DamagedBatch { path, position } => {
                write!(f, "{} is damaged at byte {position}", path.display())
            }
            Self::Empty => f.write_str("it has no records"),
        }
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self::Storage(error)
    }
}

impl From<TranslationError> for ReadError {
    fn from(error: TranslationError) -> Self {
        Self::Translation(error)
    }
}

/// Replays the newest checkpoint in `folder` and the log after it, including records that are not committed yet.
/// Blocks.
pub(super) fn read(disk: &dyn Disk, folder: &Path) -> Result<Translator, ReadError> {
    let names: Vec<String> = disk
        .list(folder)?
        .into_iter()
        .map(|entry| entry.name)
        .collect();

    let position = |name: &str| {
        let (end_offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        Some((end_offset.parse::<i64>().ok()?, epoch.parse::<i32>().ok()?))
    };
    let mut translator = Translator::default();

    if let Some(((end_offset, epoch), name)) = names
        .iter()
        .filter_map(|name| Some((position(name)?, name)))
        .max()
    {
        let mut batches = Vec::new();
        for_each_batch(disk, &folder.join(name), &mut |batch| {
            batches.push(batch);
            Ok(())
        })?;
        translator = Translator::from_checkpoint(end_offset, epoch, &batches)?;
    }

    let base_offset = |name: &str| name.strip_suffix(".log")?.parse::<i64>().ok();
    let segments: Vec<(i64, &String)> = names
        .iter()
        .filter_map(|name| Some((base_offset(name)?, name)))
        .collect();
    for (number, (_, name)) in segments.iter().enumerate() {
        // The checkpoint includes earlier ones.
        if segments
            .get(number + 1)
            .is_none_or(|(next, _)| *next > translator.end_offset())
        {
            for_each_batch(disk, &folder.join(name), &mut |batch| {
                Ok(translator.translate(&batch).map(drop)?)
            })?;
        }
    }

    if translator.end_offset() == 0 {
        return Err(ReadError::Empty);
    }

    Ok(translator)
}

fn for_each_batch(
    disk: &dyn Disk,
    path: &Path,
    take: &mut dyn FnMut(Bytes) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let file = disk.open(path, OpenMode::Read)?;
    let size = file.size_bytes()?;
    let mut position = 0;
    while size - position >= BatchHeader::SIZE_BYTES as u64 {
        let damaged = move || ReadError::DamagedBatch {
            path: path.to_owned(),
            position,
        };
        let header = BatchHeader::decode(&file.read_region(position, BatchHeader::SIZE_BYTES)?)
            .map_err(|_| damaged())?;
        if header.size_bytes() as u64 > size - position {
            break;
        }

        let batch = file.read_region(position, header.size_bytes())?;
        if batch.len() < header.size_bytes() || !crc_is_right(&batch) {
            return Err(damaged());
        }

        take(batch.into())?;
        position += header.size_bytes() as u64;
    }

    Ok(())
}

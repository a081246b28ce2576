//! Reads the batches of a partition from its log directory, for details that no client shows.

use std::path::Path;

use anyhow::{Context, Result, ensure};

/// Size of a batch header in bytes; base offset and length are the first twelve.
pub(crate) const HEADER_SIZE: usize = 61;
const OFFSET_AND_LENGTH_SIZE: usize = 12;

/// The header of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    /// The offset of its first record.
    pub base_offset: i64,
    /// The batch's total size in bytes.
    pub size: usize,
    /// The epoch of the leader that has appended it.
    pub leader_epoch: i32,
    /// The compression codec of its records.
    pub codec: &'static str,
    /// The producer's id, -1 if the producer is not idempotent.
    pub producer_id: i64,
    /// The producer's epoch, -1 if the producer is not idempotent.
    pub producer_epoch: i16,
    /// The sequence number of its first record, -1 if the producer is not idempotent.
    pub base_sequence: i32,
    /// The number of records.
    pub records: i32,
}

impl Batch {
    /// Reads the header of a whole batch.
    ///
    /// # Errors
    /// It is too short, or has an unknown codec.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        ensure!(
            bytes.len() >= HEADER_SIZE,
            "a batch has only {} bytes",
            bytes.len()
        );

        Ok(Self {
            base_offset: i64::from_be_bytes(field(bytes, 0)?),
            size: bytes.len(),
            leader_epoch: i32::from_be_bytes(field(bytes, 12)?),
            codec: codec(i16::from_be_bytes(field(bytes, 21)?))?,
            producer_id: i64::from_be_bytes(field(bytes, 43)?),
            producer_epoch: i16::from_be_bytes(field(bytes, 51)?),
            base_sequence: i32::from_be_bytes(field(bytes, 53)?),
            records: i32::from_be_bytes(field(bytes, 57)?),
        })
    }
}

/// The batches of all segments in a partition's folder, in order.
///
/// # Errors
/// The folder does not exist, or a segment ends within a batch.
pub fn batches(folder: &Path) -> Result<Vec<Batch>> {
    raw_batches(folder)?
        .iter()
        .map(|bytes| Batch::parse(bytes))
        .collect()
}

/// The bytes of the same batches. They may also be messages of the formats 0 and 1.
///
/// # Errors
/// Same as [`batches`].
pub fn raw_batches(folder: &Path) -> Result<Vec<Vec<u8>>> {
    let listing = || format!("list {}", folder.display());
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(listing)? {
        let path = entry.with_context(listing)?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            segments.push(path);
        }
    }

    segments.sort();
    let mut batches = Vec::new();
    for segment in segments {
        let bytes =
            std::fs::read(&segment).with_context(|| format!("read {}", segment.display()))?;
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            ensure!(
                rest.len() >= OFFSET_AND_LENGTH_SIZE,
                "{} ends within a header",
                segment.display()
            );

            let size =
                OFFSET_AND_LENGTH_SIZE + usize::try_from(i32::from_be_bytes(field(rest, 8)?))?;
            ensure!(
                size <= rest.len(),
                "{} ends within a batch",
                segment.display()
            );

            batches.push(rest[..size].to_vec());
            rest = &rest[size..];
        }
    }

    Ok(batches)
}

/// The codec in the lowest three bits of a batch's attributes.
fn codec(attributes: i16) -> Result<&'static str> {
    let codec = usize::try_from(attributes & 0b111)?;
    let name = ["none", "gzip", "snappy", "lz4", "zstd"].get(codec);
    name.copied()
        .with_context(|| format!("unknown codec {codec}"))
}

fn field<const SIZE: usize>(header: &[u8], start: usize) -> Result<[u8; SIZE]> {
    Ok(header[start..start + SIZE].try_into()?)
}

//! Reads the batches of a log segment or a snapshot of the metadata, one at a time. The file may be damaged, or still
//! growing.

use std::fs::File;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use dohle_protocol::record_batch::{BatchError, BatchHeader};

use crate::files::unreadable;
use crate::tool::Failure;

/// A file of batches.
pub(crate) struct SegmentFile {
    path: String,
    file: File,
    /// The size of the file when it was opened. Later bytes are not read.
    pub(crate) size_bytes: u64,
    /// The byte at which the next batch begins.
    pub(crate) position: u64,
}

impl SegmentFile {
    pub(crate) fn open(path: &str) -> Result<Self, Failure> {
        #[expect(
            clippy::disallowed_methods,
            reason = "a tool reads files that its user names"
        )]
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        let size_bytes = file
            .metadata()
            .map_err(|error| unreadable(path, &error))?
            .len();

        Ok(Self {
            path: path.to_owned(),
            file,
            size_bytes,
            position: 0,
        })
    }

    /// The next batch, whose checksum is not verified. `None` if the rest of the file is less than a batch.
    pub(crate) fn next_batch(&mut self) -> Result<Option<(BatchHeader, Bytes)>, Failure> {
        let Some(start) = self.read(BatchHeader::SIZE_BYTES)? else {
            return Ok(None);
        };

        let header = BatchHeader::decode(&start).map_err(|error| match error {
            BatchError::Magic(0 | 1) => {
                self.damage(&"the bytes are no batch, or have a format from before Kafka 0.11")
            }
            other => self.damage(&other),
        })?;

        let Some(batch) = self.read(header.size_bytes())? else {
            return Ok(None);
        };

        self.position += batch.len() as u64;
        Ok(Some((header, batch)))
    }

    fn damage(&self, cause: &dyn std::fmt::Display) -> Failure {
        Failure::Unreadable(format!(
            "{}, position {}: {cause}",
            self.path, self.position
        ))
    }

    fn read(&self, size_bytes: usize) -> Result<Option<Bytes>, Failure> {
        if self.position + size_bytes as u64 > self.size_bytes {
            return Ok(None);
        }

        let mut bytes = vec![0; size_bytes];
        self.file
            .read_exact_at(&mut bytes, self.position)
            .map_err(|error| unreadable(&self.path, &error))?;

        Ok(Some(bytes.into()))
    }
}

//! Verifies the largest timestamp of a segment. A start takes it from the time index, which has no checksum and may
//! have lost its last entries.

use std::io;

use dohle_model::Offset;

use super::{BatchPosition, Found, Segment, damage_error};
use crate::waiting::Waiting;

/// The largest timestamp that an index claims for the first bytes of its segment. Later batches were appended by this
/// process, which has seen their timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexedTime {
    /// The timestamp, or -1, and the last offset of its batch.
    pub(super) entry: (i64, Offset),
    pub(super) size_bytes: u64,
}

impl Segment {
    /// Whether a batch has the timestamp and the offset of an entry of the time index. Blocks.
    pub(crate) fn matches_time_entry(&self, entry: (i64, Offset)) -> io::Result<bool> {
        Ok(entry.0 < 0 || self.batch_of(entry)?.is_some())
    }

    fn batch_of(&self, (timestamp, offset): (i64, Offset)) -> io::Result<Option<BatchPosition>> {
        match self.find(offset, Waiting::ForDisk) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
            found => Ok(found?.filter(|batch| timestamp >= 0 && batch.max_timestamp == timestamp)),
        }
    }

    /// Raises the largest timestamp if a batch is newer. The last entry of the index vouches for all batches before its
    /// own, so this usually reads one batch, and does so only once. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error, or that one of these batches is damaged. The age of the segment is unknown then.
    pub(crate) fn verify_time(&self) -> io::Result<()> {
        let Some(claim) = self.inner.read().unverified_time else {
            return Ok(());
        };

        let newest = self.newest_batch_since(claim)?;

        let mut inner = self.inner.write();
        if inner.unverified_time != Some(claim) {
            // The segment has been truncated or indexed again meanwhile.
            drop(inner);
            return self.verify_time();
        }

        inner.unverified_time = None;
        if newest.0 <= inner.max_timestamp.0 {
            return Ok(());
        }

        inner.max_timestamp = newest;
        drop(inner);
        self.rebuild_index(Waiting::ForDisk)?;

        // The new index comes from the headers, of which the deciding ones have just been verified.
        self.inner.write().unverified_time = None;
        Ok(())
    }

    /// Whether the index may have new entries that build on an unverified one. After a restart, they would vouch for
    /// all batches before them. Only a larger timestamp makes an entry.
    pub(crate) fn has_grown_unverified(&self) -> bool {
        let inner = self.inner.read();
        inner.unverified_time.is_some_and(|claim| {
            self.size_bytes() > claim.size_bytes && inner.max_timestamp != claim.entry
        })
    }

    /// The largest timestamp among the claimed one and those of the batches that it does not vouch for.
    fn newest_batch_since(&self, claim: IndexedTime) -> io::Result<(i64, Offset)> {
        let position = self
            .batch_of(claim.entry)?
            .map_or(0, |batch| batch.position);

        let mut newest = claim.entry;
        let mut scan = self.scan_from(position)?;
        while scan.position() < claim.size_bytes {
            match scan.current()? {
                Found::End => break,
                Found::Intact(header) => {
                    if header.max_timestamp > newest.0 {
                        newest = (header.max_timestamp, Offset(header.last_offset()));
                    }
                    scan.advance(&header);
                }
                Found::Damaged(damage, _) => {
                    // Bytes in which no record can have been, such as zeros at the end, do not matter.
                    let place = scan.skip_damage()?;
                    if !place.offsets.is_empty() {
                        return Err(damage_error(place.bytes.start, damage));
                    }
                }
            }
        }

        Ok(newest)
    }
}

//! Renames a segment whose offsets overflow its index.

use std::io;

use dohle_model::Offset;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};
use dohle_protocol::record_filter::without_records;
use dohle_seams::OpenMode;

use super::LogLoader;
use crate::gaps::is_beyond_index;
use crate::segment::RELATIVE_MAX;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES};

impl LogLoader<'_> {
    /// Names a segment after its only batch if the index cannot reach that batch, and returns the segment's base
    /// offset. Followers of earlier releases have written such segments when a gap followed a segment that was full
    /// or old.
    pub(super) fn rename_if_overflowed(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
    ) -> io::Result<Offset> {
        let path = self.folder.file(base, "log");
        let file = self.folder.disk.open(&path, OpenMode::Read)?;
        let size = file.size_bytes()?;
        let mut walk = BatchWalk::new(file, 0, size, LOOKUP_BYTES);
        let Some(header) = walk.header()? else {
            return Ok(base);
        };

        let first = Offset(header.base_offset);
        let last = Offset(header.last_offset());

        // The checksum does not cover the offset, which may be damaged instead. It is, if no earlier release has used
        // the log since the last start.
        let may_be_last =
            self.options.config.cleanup_policy.compact && !self.options.has_current_segments;
        let is_plausible = next_base.map_or(may_be_last, |next| last < next);
        let is_alone = size <= (header.size_bytes() + BatchHeader::SIZE_BYTES) as u64;
        let is_overflowed = first > base && last.0 - base.0 > RELATIVE_MAX && is_alone;
        if !(is_overflowed && is_plausible && walk.batch(&header)?.is_some_and(crc_is_right)) {
            return Ok(base);
        }

        // Under its new name, a short gap after the segment would look like a loss. So it ends as compaction would
        // leave it.
        if let Some(next) =
            next_base.filter(|next| last.plus(1) < *next && !is_beyond_index(first, *next))
        {
            let empty = BatchHeader {
                base_offset: next.0 - 1,
                last_offset_delta: 0,
                attributes: 0,
                producer_id: -1,
                producer_epoch: -1,
                base_sequence: -1,
                ..header
            };

            let file = self.folder.disk.open(&path, OpenMode::ReadWrite)?;
            file.write_vectored_at(
                &[io::IoSlice::new(&without_records(&empty))],
                header.size_bytes() as u64,
            )?;
            file.sync()?;
        }

        self.folder
            .disk
            .rename(&path, &self.folder.file(first, "log"))?;

        let snapshot = self.folder.file(base, "snapshot");
        if self.folder.disk.facts(&snapshot)?.is_some() {
            self.folder
                .disk
                .rename(&snapshot, &self.folder.file(first, "snapshot"))?;
        }

        self.remove_segment(base)?;

        let topic_partition = &self.options.topic_partition;
        tracing::info!(%topic_partition, from = base.0, to = first.0, "renamed a segment whose offsets overflow its index");
        Ok(first)
    }
}

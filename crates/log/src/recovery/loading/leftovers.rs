//! Completes or reverts the unfinished work of an earlier run.

use std::io;

use dohle_model::Offset;
use dohle_seams::OpenMode;

use super::LogLoader;
use crate::folder::{
    CLEANED_SUFFIX, COMPACTED_SUFFIXES, DELETED_SUFFIX, SWAP_SUFFIX, base_offset_of,
};
use crate::producers::sequence_repair;
use crate::remote::{RESTORING_FILE, START_FILE};
use crate::replacement::RESYNC_FOLDER;
use crate::segment::batch_walk::{BatchWalk, SWEEP_BYTES};

impl LogLoader<'_> {
    /// Completes or reverts unfinished work of an earlier run.
    pub(super) fn tidy(&mut self) -> io::Result<()> {
        let entries = self.folder.disk.list(&self.folder.path)?;
        self.has_start_file = entries.iter().any(|entry| entry.name == START_FILE);
        self.is_half_restored = entries.iter().any(|entry| entry.name == RESTORING_FILE);
        self.with_aborted = entries
            .iter()
            .filter_map(|entry| base_offset_of(&entry.name, "txnindex"))
            .collect();

        let mut swaps = Vec::new();
        let mut with_log = Vec::new();
        for entry in &entries {
            if entry.name == sequence_repair::REPAIRED_FILE {
                continue;
            }

            if entry.name.ends_with(DELETED_SUFFIX) || entry.name.ends_with(CLEANED_SUFFIX) {
                self.remove_named(&entry.name)?;
            } else if entry.is_directory && entry.name == RESYNC_FOLDER {
                self.folder
                    .disk
                    .remove_directory_all(&self.folder.path.join(RESYNC_FOLDER))?;
            } else if let Some(name) = entry.name.strip_suffix(SWAP_SUFFIX) {
                swaps.push(name);
            } else if let Some(base) = base_offset_of(&entry.name, "log") {
                with_log.push(base);
            }
        }

        if !swaps.is_empty() {
            self.finish_swap(&swaps)?;
            with_log = self.folder.offsets_of("log")?;
            self.with_aborted = self.folder.offsets_of("txnindex")?.into_iter().collect();
        }

        self.replace_missing_segments(&entries, &mut with_log)?;

        // Indexes without a segment are removed only now, because they are evidence of a missing one.
        for entry in &entries {
            let index = ["index", "timeindex", "txnindex"]
                .iter()
                .find_map(|suffix| base_offset_of(&entry.name, suffix));
            if index.is_some_and(|base| !with_log.contains(&base)) {
                self.remove_named(&entry.name)?;
            }
        }

        Ok(())
    }

    /// Replaces the original segments with the compacted ones.
    fn finish_swap(&mut self, names: &[&str]) -> io::Result<()> {
        let mut replaced: Option<(Offset, Offset)> = None;
        for name in names {
            let Some(base) = base_offset_of(name, "log") else {
                continue;
            };

            let path = self.folder.path.join(format!("{name}{SWAP_SUFFIX}"));
            let file = self.folder.disk.open(&path, OpenMode::Read)?;
            let size = file.size_bytes()?;
            let mut walk = BatchWalk::new(file, 0, size, SWEEP_BYTES);
            let mut end = base;
            while let Some(header) = walk.header()? {
                end = Offset(header.last_offset() + 1);
                walk.advance(&header);
            }

            let (start, before) = replaced.unwrap_or((base, end));
            replaced = Some((start.min(base), before.max(end)));
        }

        if let Some((start, end)) = replaced {
            for base in self.folder.offsets_of("log")? {
                if start <= base && base < end {
                    for suffix in COMPACTED_SUFFIXES {
                        self.folder
                            .remove_if_there(&self.folder.file(base, suffix))?;
                    }
                }
            }
        }

        for name in names {
            let from = self.folder.path.join(format!("{name}{SWAP_SUFFIX}"));
            self.folder
                .disk
                .rename(&from, &self.folder.path.join(name))?;
        }

        self.removed = true;
        Ok(())
    }
}

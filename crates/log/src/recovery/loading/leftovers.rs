//! Completes or reverts the unfinished work of an earlier run, so that the survey sees only the files of the log.

use std::io;

use dohle_model::Offset;
use dohle_seams::{DirectoryEntry, OpenMode};

use crate::folder::{
    CLEANED_SUFFIX, COMPACTED_SUFFIXES, DELETED_SUFFIX, Folder, SWAP_SUFFIX, base_offset_of,
};
use crate::producers::sequence_repair::REPAIRED_FILE;
use crate::recovery::survey::Listing;
use crate::replacement::RESYNC_FOLDER;
use crate::segment::batch_walk::{BatchWalk, SWEEP_BYTES};

/// Tidies the folder. Returns what it has, and whether files were removed or renamed.
pub(super) fn tidy(folder: &Folder) -> io::Result<(Listing, bool)> {
    let entries = folder.disk.list(&folder.path)?;
    let mut has_removed = false;
    let mut swaps = Vec::new();

    for entry in entries.iter().filter(|entry| entry.name != REPAIRED_FILE) {
        if entry.name.ends_with(DELETED_SUFFIX) || entry.name.ends_with(CLEANED_SUFFIX) {
            folder.remove_if_there(&folder.path.join(&entry.name))?;
            has_removed = true;
        } else if entry.is_directory && entry.name == RESYNC_FOLDER {
            folder
                .disk
                .remove_directory_all(&folder.path.join(RESYNC_FOLDER))?;
        } else if let Some(name) = entry.name.strip_suffix(SWAP_SUFFIX) {
            swaps.push(name);
        }
    }

    let (with_log, with_aborted) = if swaps.is_empty() {
        (
            offsets_in(&entries, "log"),
            offsets_in(&entries, "txnindex"),
        )
    } else {
        finish_swap(folder, &swaps)?;
        has_removed = true;
        (folder.offsets_of("log")?, folder.offsets_of("txnindex")?)
    };

    let listing = Listing {
        entries,
        with_log,
        with_aborted,
    };

    Ok((listing, has_removed))
}

fn offsets_in(entries: &[DirectoryEntry], suffix: &str) -> Vec<Offset> {
    entries
        .iter()
        .filter_map(|entry| base_offset_of(&entry.name, suffix))
        .collect()
}

/// Replaces the original segments with the compacted ones.
fn finish_swap(folder: &Folder, names: &[&str]) -> io::Result<()> {
    let mut replaced: Option<(Offset, Offset)> = None;
    for name in names {
        let Some(base) = base_offset_of(name, "log") else {
            continue;
        };

        let path = folder.path.join(format!("{name}{SWAP_SUFFIX}"));
        let file = folder.disk.open(&path, OpenMode::Read)?;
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
        for base in folder.offsets_of("log")? {
            if start <= base && base < end {
                for suffix in COMPACTED_SUFFIXES {
                    folder.remove_if_there(&folder.file(base, suffix))?;
                }
            }
        }
    }

    for name in names {
        let from = folder.path.join(format!("{name}{SWAP_SUFFIX}"));
        folder.disk.rename(&from, &folder.path.join(name))?;
    }

    Ok(())
}

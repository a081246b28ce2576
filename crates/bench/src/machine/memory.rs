//! Prepares the memory into which a measurement writes. On a virtual machine, pages that the guest has not touched
//! lately cost several times as much as reused ones, so a broker that writes into free memory partly measures the host.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::interrupt;

const PIECE: usize = 1 << 20;
/// The size of the sparse file, which is the largest that ext4 allows with any size of blocks.
const FILLER_BYTES: u64 = (1 << 42) - PIECE as u64;
/// The page cache counts as full if at most this part of the memory is free.
const FREE_SHARE_MAX: f64 = 0.05;
/// Some virtual machines drop pages that have not been used for half a minute.
const KEPT_FOR: Duration = Duration::from_secs(40);

/// Where the pages for new records come from.
#[derive(Debug)]
pub(crate) enum PageCache {
    /// The holes of this sparse file fill the free memory, so each write takes the place of an old page, as in
    /// production.
    Full(File),
    /// A file in this folder touches free pages just before they are needed.
    Recycled(PathBuf),
}

impl PageCache {
    /// Fills the page cache through a file in `folder`, which takes about a minute. Recycles pages instead if the
    /// machine does not keep its cache full.
    ///
    /// # Errors
    /// If the disk fails, or a signal has been received.
    pub(crate) fn full_if_possible(folder: &Path) -> Result<Self> {
        let filler = temporary_file(folder)?;
        if filler.set_len(FILLER_BYTES).is_ok() {
            fill(&filler)?;
            if is_full()? && interrupt::pause(KEPT_FOR).and_then(|()| is_full())? {
                return Ok(Self::Full(filler));
            }
        }

        Ok(Self::Recycled(folder.to_owned()))
    }

    /// Prepares for `bytes` of new data.
    ///
    /// # Errors
    /// If the disk is full or fails, or a signal has been received.
    pub(crate) fn prime(&self, bytes: u64) -> Result<()> {
        match self {
            // Deleted topics have freed their pages.
            Self::Full(filler) => fill(filler),
            Self::Recycled(folder) => {
                // Closing the file drops its pages before they are written back.
                let mut file = temporary_file(folder)?;
                let piece = vec![0xa5; PIECE];
                (0..bytes.div_ceil(PIECE as u64))
                    .try_for_each(|_| file.write_all(&piece).context("prime memory"))
            }
        }
    }
}

/// Returns a size from `/proc/meminfo`.
///
/// # Errors
/// If it has no line with this name.
pub(super) fn meminfo_bytes(name: &str) -> Result<u64> {
    let text = std::fs::read_to_string("/proc/meminfo")?;
    let value = text.lines().find_map(|line| {
        line.strip_prefix(name)?
            .strip_prefix(':')?
            .strip_suffix(" kB")
    });

    Ok(value
        .with_context(|| format!("/proc/meminfo has no {name}"))?
        .trim()
        .parse::<u64>()?
        * 1024)
}

fn is_full() -> Result<bool> {
    Ok(meminfo_bytes("MemFree")? as f64 <= FREE_SHARE_MAX * meminfo_bytes("MemTotal")? as f64)
}

/// Reads as much of the file as memory is free, from where the last call has stopped.
fn fill(mut filler: &File) -> Result<()> {
    let mut piece = vec![0; PIECE];
    for _ in 0..meminfo_bytes("MemFree")? / PIECE as u64 {
        interrupt::check()?;
        filler
            .read_exact(&mut piece)
            .context("fill the page cache")?;
    }

    Ok(())
}

fn temporary_file(folder: &Path) -> Result<File> {
    tempfile::tempfile_in(folder).with_context(|| format!("create a file in {}", folder.display()))
}

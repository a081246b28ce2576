//! Entries that this replica has confirmed to a leader, and lost since: its log directory was restored from an older
//! copy.
//!
//! They may be committed, and this replica may be one of the few that had them. Until it has them again, it votes as if
//! it had them, and does not stand for election. Otherwise a majority without these entries could elect a leader.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_seams::{Disk, Offload, OffloadExt};
use parking_lot::Mutex;

use crate::consensus::types::{LogId, log_id};
use crate::store::synced_end::{self, Position};

/// The name of the file, which has the format of Kafka's checkpoint files. It exists only while entries are missing.
pub(crate) const FILE: &str = "lost-entries-checkpoint";

/// The position of the last lost entry.
#[derive(Debug)]
pub(crate) struct LostEntries {
    disk: Arc<dyn Disk>,
    offload: Arc<dyn Offload>,
    path: PathBuf,
    end: Mutex<Option<Position>>,
    /// The position in the file. Locked while the file changes.
    written: tokio::sync::Mutex<Option<Position>>,
}

impl LostEntries {
    /// Reads the file in `folder`. Blocks.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        folder: &Path,
    ) -> io::Result<Self> {
        let path = folder.join(FILE);
        let end = synced_end::read(&*disk, &path)?;
        Ok(Self {
            disk,
            offload,
            path,
            end: Mutex::new(end),
            written: tokio::sync::Mutex::new(end),
        })
    }

    /// The last lost entry, or `None` if there is none.
    pub(crate) fn end(&self) -> Option<LogId> {
        self.end.lock().map(|(term, index)| log_id(term, index))
    }

    /// The path of the file that records the loss. Without it, the replica takes part in elections again.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Records that the entries up to `end` are lost. Returns whether that was not known yet.
    pub(crate) async fn lose(&self, end: Position) -> io::Result<bool> {
        let mut written = self.written.lock().await;
        if *written >= Some(end) {
            return Ok(false);
        }

        // At once, because a vote may be asked for while the file is written.
        *self.end.lock() = Some(end);

        let disk = Arc::clone(&self.disk);
        let path = self.path.clone();
        self.offload
            .run(move || disk.replace_file(&path, synced_end::encode(Some(end)).as_bytes()))
            .await?;
        *written = Some(end);

        Ok(true)
    }

    /// Like [`lose`](Self::lose), while the replica starts. Blocks.
    pub(crate) fn lose_at_start(&mut self, end: Option<Position>) -> io::Result<()> {
        let written = self.written.get_mut();
        if *written < end {
            self.disk
                .replace_file(&self.path, synced_end::encode(end).as_bytes())?;
            *written = end;
            *self.end.get_mut() = end;
        }

        Ok(())
    }

    /// Records that the log ends at `own_end` now. Returns whether it has all lost entries again.
    pub(crate) async fn regain(&self, own_end: Option<Position>) -> io::Result<bool> {
        let mut written = self.written.lock().await;
        let lost = *self.end.lock();
        if lost.is_none() || own_end < lost {
            return Ok(false);
        }

        if written.is_some() {
            let disk = Arc::clone(&self.disk);
            let path = self.path.clone();
            self.offload.run(move || disk.remove_file(&path)).await?;
        }

        *written = None;
        *self.end.lock() = None;
        Ok(true)
    }
}

//! `hand-over-checkpoint`: the end of a log whose broker shuts down, where that end would otherwise be suspect.
//!
//! If the next leader lacks uncommitted records there, they were only on their way, and no operator has to look at
//! them. And if the log is empty, it has lost nothing.
//!
//! The file is only evidence, so it is never synced. It applies to no other log, because a leader epoch and an offset
//! identify a record.

use std::io::{self, IoSlice};

use dohle_seams::OpenMode;

use crate::partition_log::PartitionLog;

const FILE_NAME: &str = "hand-over-checkpoint";

impl PartitionLog {
    /// Notes that the log has been handed over as it is now. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn note_hand_over(&self) -> io::Result<()> {
        let path = self.folder.path.join(FILE_NAME);
        let file = self.folder.disk.open(&path, OpenMode::CreateOrOpen)?;
        file.set_size(0)?;
        file.write_vectored_at(&[IoSlice::new(self.end_as_text().as_bytes())], 0)
    }

    /// Whether the log still ends where it did at [`Self::note_hand_over`], also in an earlier process. Blocks.
    #[must_use]
    pub fn was_handed_over(&self) -> bool {
        let path = self.folder.path.join(FILE_NAME);
        let noted = self.folder.disk.read_to_end(&path);
        noted.is_ok_and(|noted| noted == self.end_as_text().as_bytes())
    }

    /// Removes the note, if there is one. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn forget_hand_over(&self) -> io::Result<()> {
        self.folder
            .remove_if_there(&self.folder.path.join(FILE_NAME))
            .map(drop)
    }

    fn end_as_text(&self) -> String {
        // The latest leader epoch may have no record, and a start forgets such an epoch.
        let end = self.reader.log_end_offset();
        let epoch = self.reader.leader_epoch_at(end.plus(-1));
        format!("{} {end}\n", epoch.map_or(-1, |epoch| epoch.0))
    }
}

//! `hand-over-checkpoint`: the end of a log whose leader has handed over to an in-sync replica, in order to shut down.
//! If the new leader lacks records at that end, they were only on their way, and no operator has to look at them.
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

    fn end_as_text(&self) -> String {
        let epoch = self.reader.latest_epoch().map_or(-1, |epoch| epoch.0);
        format!("{epoch} {}\n", self.reader.log_end_offset())
    }
}

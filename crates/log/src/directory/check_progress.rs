//! How far the background check has come in a log directory, stored in `log-check-checkpoint`.

use std::io;
use std::path::Path;

use dohle_model::{Offset, TopicPartition};
use dohle_seams::Disk;

use crate::checkpoint;
use crate::directory::log_directory::{LogDirectory, parse_partition};

const FILE_NAME: &str = "log-check-checkpoint";

/// The state of the passes over all segments of a log directory. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckProgress {
    /// When the last pass began.
    pub began_ms: Option<i64>,
    /// When the last complete pass ended.
    pub completed_ms: Option<i64>,
    /// Where the pass continues, unless it is complete.
    pub next: Option<(TopicPartition, Offset)>,
}

impl CheckProgress {
    /// Reads the progress. If the file is missing or damaged, the check begins again.
    pub(crate) fn read(disk: &dyn Disk, directory: &Path) -> io::Result<Self> {
        let lines = checkpoint::read_checked(disk, &directory.join(FILE_NAME))?.unwrap_or_default();
        let value = |name: &str| {
            lines
                .iter()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
        };

        let position = |text: &str| {
            let (partition, offset) = text.split_once(' ')?;
            Some((parse_partition(partition)?, Offset(offset.parse().ok()?)))
        };

        Ok(Self {
            began_ms: value("began").and_then(|text| text.parse().ok()),
            completed_ms: value("completed").and_then(|text| text.parse().ok()),
            next: value("next").and_then(position),
        })
    }
}

impl LogDirectory {
    /// Returns how far the background check has come.
    #[must_use]
    pub fn check_progress(&self) -> CheckProgress {
        self.check_progress.lock().clone()
    }

    /// Stores how far the background check has come. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. [`Self::check_progress`] returns the new state nevertheless.
    pub fn write_check_progress(&self, progress: CheckProgress) -> io::Result<()> {
        let lines = [
            progress.began_ms.map(|time_ms| format!("began {time_ms}")),
            progress
                .completed_ms
                .map(|time_ms| format!("completed {time_ms}")),
            progress
                .next
                .as_ref()
                .map(|(partition, offset)| format!("next {partition} {offset}")),
        ];

        *self.check_progress.lock() = progress;

        let bytes = checkpoint::encode_checked(lines.into_iter().flatten().collect());
        self.disk.replace_file(&self.path().join(FILE_NAME), &bytes)
    }
}

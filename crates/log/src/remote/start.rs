//! Lets a log begin before its first segment, and lets an empty log continue after remote records.
//!
//! A leader deletes the remote records below its log start offset, so no crash and no single lost file may raise it.
//! One that is too low is harmless, because the manifest corrects it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::OpenMode;

use crate::checkpoint;
use crate::folder::Folder;
use crate::leader_epochs::LeaderEpochs;
use crate::partition_log::PartitionLog;
use crate::producers;
use crate::producers::state::ProducerStates;
use crate::segment::Segment;

/// The file with a lower bound of the log start offset. It takes that role over from the first segment. Kafka ignores
/// it.
pub(crate) const START_FILE: &str = "remote-log-start";
/// The file that exists while a log is being filled from the bucket, so that it does not lead with a part of these
/// records.
pub(crate) const RESTORING_FILE: &str = "remote-log-restoring";

/// What a log knows of the records before an offset, without having them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The first readable offset.
    pub log_start_offset: Offset,
    /// The offset at which local records follow.
    pub offset: Offset,
    /// The leader epochs and their start offsets, in ascending order.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The content of the `.snapshot` file at `offset`. It may be empty if there are no producers.
    pub producer_snapshot: Bytes,
}

impl LogState {
    pub(super) fn producers(&self) -> Option<ProducerStates> {
        let bytes = &self.producer_snapshot;
        if bytes.is_empty() {
            Some(ProducerStates::default())
        } else {
            producers::snapshot::decode(bytes)
        }
    }

    /// Whether a log can continue with this state.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (Offset(0)..=self.offset).contains(&self.log_start_offset) && self.producers().is_some()
    }
}

/// Reads the [`START_FILE`], which exists.
pub(crate) fn read_start(folder: &Folder) -> io::Result<Offset> {
    let consequence = "the start of the log is taken from the bucket";
    match checkpoint::read(&*folder.disk, &folder.path.join(START_FILE), consequence) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!(%error, consequence, "a file is damaged");
            Ok(Offset(0))
        }
        lines => {
            let lowest = lines?.iter().map(|line| line.parse().unwrap_or(0)).min();
            Ok(Offset(lowest.unwrap_or(0).max(0)))
        }
    }
}

/// Writes a lost [`START_FILE`] again if the leader epochs begin before the first segment. Returns whether they do.
pub(crate) fn rebuild_start(folder: &Folder, local_base: Offset) -> io::Result<bool> {
    let epochs = LeaderEpochs::open(Arc::clone(&folder.disk), &folder.path);
    let start = epochs
        .ok()
        .and_then(|epochs| Some(epochs.entries().first()?.1))
        .filter(|start| *start < local_base);
    let Some(start) = start else {
        return Ok(false);
    };

    write_start(folder, start)?;
    Ok(true)
}

/// Replaces the [`START_FILE`] durably. It has the offset twice, so that a damaged digit cannot raise it.
pub(crate) fn write_start(folder: &Folder, start: Offset) -> io::Result<()> {
    folder.disk.replace_file(
        &folder.path.join(START_FILE),
        &checkpoint::encode(&[start.to_string(), start.to_string()]),
    )
}

impl PartitionLog {
    /// Records that the log may begin before its first segment from now on, unless it is unconfirmed. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn begin_tiering(&mut self) -> io::Result<()> {
        if !self.reader.was_tiered() && !self.reader.is_unconfirmed() {
            write_start(&self.folder, self.reader.log_start_offset())?;
            self.reader
                .remote
                .has_start_file
                .store(true, Ordering::Release);
        }

        Ok(())
    }

    /// The state at the base of the last segment that begins at or before `offset`, or else of the first one. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn state_before(&self, offset: Offset) -> io::Result<LogState> {
        let segments = self.reader.segments.load();
        let count = segments
            .partition_point(|segment| segment.base_offset() <= offset)
            .max(1);
        let segments = &segments[..count];
        let offset = segments[segments.len() - 1].base_offset();

        Ok(LogState {
            log_start_offset: self.reader.log_start_offset().min(offset),
            offset,
            epochs: self.reader.leader_epochs(),
            producer_snapshot: producers::snapshot::encode(&producers::recovery::before_last(
                segments,
            )?),
        })
    }

    /// Notes durably that the log is going to be filled from the bucket. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn begin_restoring(&mut self) -> io::Result<()> {
        self.folder
            .disk
            .replace_file(&self.folder.path.join(RESTORING_FILE), b"")?;
        self.reader
            .remote
            .is_half_restored
            .store(true, Ordering::Release);

        Ok(())
    }

    /// Reverses [`Self::begin_restoring`], if that was called. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn end_restoring(&mut self) -> io::Result<()> {
        if self.reader.is_half_restored() {
            self.folder
                .remove_if_there(&self.folder.path.join(RESTORING_FILE))?;
            self.folder.sync()?;
            self.reader
                .remote
                .is_half_restored
                .store(false, Ordering::Release);
        }

        Ok(())
    }

    /// Deletes all local records, and continues after the remote ones that `state` describes. Blocks.
    ///
    /// # Errors
    /// The disk's error, after which the log must be reopened, or that `state` is not valid.
    pub fn restart_after(&mut self, state: &LogState, now_ms: i64) -> io::Result<()> {
        let producers = state.producers().ok_or(io::ErrorKind::InvalidData)?;
        self.restart_with(state, Some(&producers), now_ms)
    }

    /// Deletes all local records, and continues at `offset`, where a remote batch begins. The producers there follow
    /// with [`Self::restore_first_snapshot`]. Blocks.
    ///
    /// # Errors
    /// The disk's error, after which the log must be reopened.
    pub fn restart_among_remote(&mut self, offset: Offset, now_ms: i64) -> io::Result<()> {
        let state = LogState {
            log_start_offset: self.reader.log_start_offset(),
            offset,
            epochs: self.reader.leader_epochs(),
            producer_snapshot: Bytes::new(),
        };
        self.restart_with(&state, None, now_ms)
    }

    fn restart_with(
        &mut self,
        state: &LogState,
        producers: Option<&ProducerStates>,
        now_ms: i64,
    ) -> io::Result<()> {
        let offset = state.offset;
        self.remove_content()?;

        // An old segment must not reappear beside the new epochs.
        self.folder.sync()?;

        let earlier = state
            .epochs
            .iter()
            .copied()
            .filter(|(_, start)| *start < offset);
        let epochs = self.reader.change_epochs(|epochs| {
            epochs.replace(earlier)?;
            epochs.file_to_sync()
        })?;
        let epochs = epochs
            .map(|path| self.folder.disk.open(&path, OpenMode::Read))
            .transpose()?;

        let snapshot = match producers {
            Some(producers) => producers::snapshot::write(&self.folder, offset, producers)?,
            None => None,
        };
        for file in epochs.iter().chain(&snapshot) {
            file.sync()?;
        }
        write_start(&self.folder, state.log_start_offset)?;

        // This decides: a start that finds no segment discards the other files.
        self.folder
            .disk
            .replace_file(&self.folder.file(offset, "log"), &[])?;

        let offsets = offset..Offset(i64::MAX);
        let (segment, _) = Segment::recover(
            &self.folder,
            offsets,
            offset,
            self.index_bytes(),
            self.index_interval_bytes(),
            now_ms,
        )?;

        self.forget_content(offset);
        self.names_changed = true;
        self.reader.cleaned_end.store(0, Ordering::Release);
        self.reader
            .first_open_transaction
            .store(0, Ordering::Release);

        self.reader
            .remote
            .has_start_file
            .store(true, Ordering::Release);
        self.reader
            .remote
            .lacks_first_snapshot
            .store(producers.is_none(), Ordering::Release);

        self.reader.confirm();
        self.reader
            .segments
            .store(Arc::new(vec![Arc::new(segment)]));
        self.reader
            .log_start_offset
            .store(state.log_start_offset.0, Ordering::Release);
        self.reader
            .log_end_offset
            .store(offset.0, Ordering::Release);

        self.rebuild_producers(offset)
    }
}

//! Finds the start of a log whose segments are open, and replaces a log that ends before it with an empty one.

use std::io;
use std::sync::Arc;

use dohle_model::Offset;

use super::LogLoader;
use crate::recovery::fate::StartEvidence;
use crate::remote::{START_FILE, read_start, rebuild_start};
use crate::segment::Segment;

/// Where a loaded log begins.
pub(super) struct LogStart {
    pub(super) offset: Offset,
    /// Whether the folder has a [`START_FILE`], with which the log may begin before its first segment.
    pub(super) has_file: bool,
    /// Whether the only segment has just been created.
    pub(super) is_new_log: bool,
}

impl LogLoader<'_> {
    /// Returns the start of the log. Afterwards, there is one segment at least.
    pub(super) fn settle_start(
        &mut self,
        segments: &mut Vec<Arc<Segment>>,
    ) -> io::Result<LogStart> {
        let options = self.options;
        let evidence = StartEvidence {
            checkpoint: options.log_start_offset,
            start_file: self.read_start_file(segments)?,
            log_end_offset: segments.last().map(|last| last.next_offset()),
            closed_at: options.clean_shutdown.then_some(options.recovery_point),
        };

        if evidence.has_damaged_checkpoint() {
            tracing::warn!(
                topic_partition = %options.topic_partition,
                checkpoint = %evidence.checkpoint,
                log_end_offset = %options.recovery_point,
                "ignored a damaged log start offset; records that were deleted on request may be readable again"
            );
        }

        if evidence.needs_empty_log() {
            return self.begin_empty_log(segments, evidence);
        }

        let start = evidence.start();
        let has_file = evidence.start_file.is_some();
        let offset = if has_file {
            start
        } else {
            start.max(segments[0].base_offset())
        };

        Ok(LogStart {
            offset,
            has_file,
            is_new_log: false,
        })
    }

    /// Reads the [`START_FILE`], after writing it again if a tiered log has lost it.
    fn read_start_file(&self, segments: &[Arc<Segment>]) -> io::Result<Option<Offset>> {
        let mut has_file = self.survey.has_file(START_FILE);
        if !has_file
            && self.options.config.remote_storage_enable
            && let Some(first) = segments.first()
        {
            has_file = rebuild_start(self.folder, first.base_offset())?;
        }

        has_file.then(|| read_start(self.folder)).transpose()
    }

    fn begin_empty_log(
        &mut self,
        segments: &mut Vec<Arc<Segment>>,
        evidence: StartEvidence,
    ) -> io::Result<LogStart> {
        // These records count as deleted, but the checkpoint may be what is damaged.
        for segment in segments.drain(..) {
            self.set_aside(segment.base_offset())?;
        }

        if evidence.start_file.is_some() {
            self.folder
                .remove_if_there(&self.folder.path.join(START_FILE))?;
            self.needs_folder_sync = true;
        }

        let start = evidence.start();
        let options = self.options;
        let empty = Segment::create(
            self.folder,
            start,
            options.index_bytes(),
            options.reserve_bytes(),
            options.now_ms,
        )?;
        segments.push(Arc::new(empty));

        Ok(LogStart {
            offset: start,
            has_file: false,
            is_new_log: true,
        })
    }
}

//! Which segments keep their `.log` file open for appends.
//!
//! The first append opens the file, and it stays open for later ones. Logs without writes hold no files, so a node can
//! host more partitions than it may open files.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use dohle_seams::{Disk, DiskFile};
use parking_lot::Mutex;

use crate::segment::Segment;

/// The share of the process's limit that is kept open for appends. Most of the rest is for connections.
const APPENDS_SHARE: usize = 8;
/// The share of the process's limit that a single reader may use at a time.
const READER_SHARE: usize = 32;
/// How many files are considered before one that is in use is closed.
const CANDIDATES_MAX: usize = 8;

/// The files that all logs of a node keep open for appends.
#[derive(Debug)]
pub struct OpenFiles {
    process_max: usize,
    /// The list of open files. It is shared by all log directories, so nothing waits for a segment or a disk while it
    /// is locked.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The open files, in the order in which they were opened or last considered.
    files: VecDeque<OpenFile>,
    /// The number of files at which those of sealed and removed segments are dropped from the list.
    sweep_at: usize,
    /// Whether the limit has been reached.
    is_short: bool,
}

#[derive(Debug)]
struct OpenFile {
    segment: Weak<Segment>,
    /// The segment's size when it was last considered. A segment that has grown since is in use.
    size_bytes: u64,
}

impl OpenFiles {
    /// Shares the number of files that `disk` can have open at a time.
    #[must_use]
    pub fn of(disk: &dyn Disk) -> Arc<Self> {
        Arc::new(Self {
            process_max: disk.open_files_max().unwrap_or(usize::MAX),
            state: Mutex::default(),
        })
    }

    /// The number of files that may stay open for appends.
    fn appends_max(&self) -> usize {
        (self.process_max / APPENDS_SHARE).max(1)
    }

    /// Returns the number of files that one reader may hold at a time.
    #[must_use]
    pub fn reader_max(&self) -> usize {
        (self.process_max / READER_SHARE).max(1)
    }

    /// Registers a segment that has opened its file. Closes the file of another one if there are too many.
    pub(crate) fn opened(&self, segment: &Arc<Segment>) {
        let mut state = self.state.lock();
        if state.files.len() >= state.sweep_at {
            state.files.retain(|file| {
                file.segment
                    .upgrade()
                    .is_some_and(|segment| segment.may_be_open())
            });
            state.sweep_at = 2 * state.files.len() + CANDIDATES_MAX;
        }

        // The file opened before this one has had its first append by now: only later ones show that it is in use.
        if let Some(last) = state.files.back_mut()
            && let Some(segment) = last.segment.upgrade()
        {
            last.size_bytes = segment.size_bytes();
        }

        let excess = (state.files.len() + 1).saturating_sub(self.appends_max());
        let released: Vec<_> = (0..excess)
            .filter_map(|_| state.release_one(self.process_max))
            .collect();
        state.files.push_back(OpenFile {
            segment: Arc::downgrade(segment),
            size_bytes: segment.size_bytes(),
        });

        // The released files are closed without the lock, which all log directories share.
        drop(state);
        drop(released);
    }
}

impl State {
    /// Releases a file that has not been written to lately, or else the one that was opened first. If all candidates
    /// are in use, a later call makes up for it.
    fn release_one(&mut self, process_max: usize) -> Option<Arc<dyn DiskFile>> {
        for candidate in 1..=2 * CANDIDATES_MAX {
            let file = self.files.pop_front()?;
            let segment = file
                .segment
                .upgrade()
                .filter(|segment| segment.may_be_open())?;
            let size_bytes = segment.size_bytes();
            if (size_bytes == file.size_bytes || candidate >= CANDIDATES_MAX)
                && let Some(released) = segment.release_file()
            {
                if !std::mem::replace(&mut self.is_short, true) {
                    tracing::warn!(
                        open_files_max = process_max,
                        "more partitions are written to than files can stay open; appends are slower until the limit of \
                         open files (ulimit -n) is raised"
                    );
                }

                return Some(released);
            }

            self.files.push_back(OpenFile { size_bytes, ..file });
        }

        None
    }
}

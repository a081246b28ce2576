//! Records up to which position the log was durable, outside the store.
//!
//! A store that has lost its end cannot always detect it: a truncated write-ahead log looks like one that ends there.
//! So the position is kept in a separate file, written at most once per second and at shutdown. A log that ends before
//! it has lost acknowledged entries, and its replica must not continue.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_seams::{Disk, Offload, OffloadExt};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A position in the log: term and index.
pub(crate) type Position = (u64, u64);

/// The name of the file, which has the format of Kafka's checkpoint files.
pub(crate) const FILE: &str = "log-end-checkpoint";
/// The minimum interval between writes of the position.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct SyncedEnd {
    disk: Arc<dyn Disk>,
    offload: Arc<dyn Offload>,
    path: PathBuf,
    now: Mutex<CurrentEnd>,
    advanced: Notify,
    /// The position in the file. Locked while the file is written.
    written: tokio::sync::Mutex<Option<Position>>,
}

#[derive(Debug)]
struct CurrentEnd {
    end: Option<Position>,
    /// Incremented at every truncation. A sync that completes after a truncation may refer to
    /// entries written before it.
    generation: u64,
}

impl SyncedEnd {
    /// Reads the file in `folder`. Blocks.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        folder: &Path,
    ) -> io::Result<Self> {
        let path = folder.join(FILE);
        let end = read(&*disk, &path)?;
        Ok(Self {
            disk,
            offload,
            path,
            now: Mutex::new(CurrentEnd { end, generation: 0 }),
            advanced: Notify::new(),
            written: tokio::sync::Mutex::new(end),
        })
    }

    pub(crate) fn get(&self) -> Option<Position> {
        self.now.lock().end
    }

    /// A caller reads this before a write, and passes it to [`Self::advance`] once that write is durable.
    pub(crate) fn generation(&self) -> u64 {
        self.now.lock().generation
    }

    /// Notes that the log is durable up to `end`, as written in `generation`.
    pub(crate) fn advance(&self, end: Position, generation: u64) {
        let mut now = self.now.lock();
        if now.generation == generation && now.end < Some(end) {
            now.end = Some(end);
            self.advanced.notify_one();
        }
    }

    /// Prepares for truncating the log after `end`. Once it returns, a log that ends there is no
    /// longer considered too short.
    pub(crate) async fn truncate(&self, end: Option<Position>) -> io::Result<()> {
        let mut written = self.written.lock().await;

        {
            let mut now = self.now.lock();
            now.generation += 1;
            now.end = now.end.min(end);
        }

        if *written > end {
            self.write(&mut written, end).await
        } else {
            Ok(())
        }
    }

    /// Lets the log end at `end`, before the replica starts. Blocks.
    pub(crate) fn reset_at_start(&self, end: Position) -> io::Result<()> {
        self.disk
            .replace_file(&self.path, encode(Some(end)).as_bytes())?;
        self.now.lock().end = Some(end);
        // No other task has the record yet, so the lock is free.
        *self.written.try_lock().map_err(io::Error::other)? = Some(end);
        Ok(())
    }

    /// Writes the position whenever it has changed, until the task is aborted.
    pub(crate) async fn keep(self: Arc<Self>) {
        loop {
            self.advanced.notified().await;
            tokio::time::sleep(INTERVAL).await;
            if let Err(error) = self.store().await {
                tracing::warn!(path = %self.path.display(), %error, "cannot save how far the metadata log is durable");
            }
        }
    }

    /// Writes the current position.
    pub(crate) async fn store(&self) -> io::Result<()> {
        let mut written = self.written.lock().await;
        let end = self.get();
        if *written == end {
            Ok(())
        } else {
            self.write(&mut written, end).await
        }
    }

    async fn write(&self, written: &mut Option<Position>, end: Option<Position>) -> io::Result<()> {
        let disk = Arc::clone(&self.disk);
        let path = self.path.clone();
        self.offload
            .run(move || disk.replace_file(&path, encode(end).as_bytes()))
            .await?;
        *written = end;

        Ok(())
    }
}

pub(crate) fn encode(end: Option<Position>) -> String {
    end.map_or("0\n0\n".to_owned(), |(term, index)| {
        format!("0\n1\n{term} {index}\n")
    })
}

pub(crate) fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Position>> {
    let bytes = match disk.read_to_end(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    if bytes.is_empty() {
        tracing::warn!(
            path = %path.display(),
            "checkpoint file is empty, as after a power cut: cannot verify that the metadata log is complete"
        );
        return Ok(None);
    }

    let malformed = || {
        let reason = "does not contain a log position. Delete it only if the metadata log is known to be complete";
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} {reason}", path.display()),
        )
    };

    let text = String::from_utf8(bytes).map_err(|_| malformed())?;
    match text.lines().collect::<Vec<_>>()[..] {
        ["0", "0"] => Ok(None),
        ["0", "1", entry] if text.ends_with('\n') => {
            let (term, index) = entry.split_once(' ').ok_or_else(malformed)?;
            let number = |text: &str| text.parse().map_err(|_| malformed());
            Ok(Some((number(term)?, number(index)?)))
        }
        _ => Err(malformed()),
    }
}

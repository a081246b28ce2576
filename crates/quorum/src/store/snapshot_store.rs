//! The current snapshot of a replica. Two may be in the making at a time: one that the replica writes, and a later one
//! that it receives. **A snapshot never replaces a newer one**, because the log before the newer one has been removed.
//!
//! A running replica has all metadata in memory, so it replaces a damaged snapshot without help.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_seams::{Disk, Offload, OffloadExt};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::consensus::types::{LogId, SnapshotMeta};
use crate::store::snapshot::{self, PreparedSnapshot, SnapshotContents, SnapshotFile};

/// The folder of the snapshots, and the current one.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotStore {
    disk: Arc<dyn Disk>,
    offload: Arc<dyn Offload>,
    folder: PathBuf,
    current: Arc<Mutex<Option<(SnapshotMeta, SnapshotFile)>>>,
    /// Held from the comparison with the current snapshot until it is replaced. Only for work that may block.
    replacing: Arc<Mutex<()>>,
    /// Whether the current snapshot cannot be read. Changes only while `replacing` is held.
    is_damaged: watch::Sender<bool>,
}

impl SnapshotStore {
    /// Finds the latest snapshot in `folder`, which `is_needed` if the log no longer starts with its first entry.
    /// Blocks.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        folder: PathBuf,
        is_needed: bool,
    ) -> io::Result<Self> {
        let current = Arc::new(Mutex::new(snapshot::newest(&disk, &folder, is_needed)?));
        Ok(Self {
            disk,
            offload,
            folder,
            current,
            replacing: Arc::default(),
            is_damaged: watch::Sender::new(false),
        })
    }

    /// The current snapshot.
    pub(crate) fn current(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        self.current.lock().clone()
    }

    /// The last entry in the current snapshot.
    pub(crate) fn end(&self) -> Option<LogId> {
        self.current
            .lock()
            .as_ref()
            .and_then(|(meta, _)| meta.last_log_id)
    }

    /// Reads the current snapshot, and returns whether it is intact, or there is none. The next one replaces a damaged
    /// one even if it has the same end.
    pub(crate) async fn verify(&self) -> bool {
        let store = self.clone();
        let work = move || {
            // A file that a newer one has just deleted must not be mistaken for a lost one.
            let _replacing = store.replacing.lock();

            if *store.is_damaged.borrow() {
                return false;
            }

            let Some((_, file)) = store.current() else {
                return true;
            };
            let Err(error) = file.check() else {
                return true;
            };

            tracing::warn!(
                path = %file.path.display(),
                %error,
                "the snapshot of the metadata cannot be read: this controller writes a new one, and keeps that file aside"
            );
            store.is_damaged.send_replace(true);

            false
        };

        self.offload.run(work).await
    }

    /// Whether [`verify`](Self::verify) has found the current snapshot damaged, as a channel that reports changes.
    pub(crate) fn is_damaged(&self) -> watch::Receiver<bool> {
        self.is_damaged.subscribe()
    }

    /// Stands for a snapshot that was not written.
    pub(crate) fn no_file(&self) -> SnapshotFile {
        SnapshotFile {
            disk: Arc::clone(&self.disk),
            path: PathBuf::new(),
        }
    }

    /// Writes a snapshot. Returns `None` if a newer one has arrived meanwhile, which stays.
    ///
    /// # Errors
    /// The disk's error. The current snapshot is unchanged then, and nothing is left of the new one.
    pub(crate) async fn write(
        &self,
        meta: SnapshotMeta,
        contents: SnapshotContents,
    ) -> io::Result<Option<SnapshotFile>> {
        let store = self.clone();
        let work = move || {
            let prepared = snapshot::prepare(
                &store.disk,
                &store.folder,
                meta.last_log_id.as_ref(),
                &contents,
            )?;

            store.replace(meta, prepared)
        };

        self.offload.run(work).await
    }

    /// Makes a snapshot from another replica the current one, and returns its contents.
    ///
    /// # Errors
    /// The disk's error, or `InvalidData`. The current snapshot is unchanged then.
    pub(crate) async fn install(
        &self,
        meta: SnapshotMeta,
        received: SnapshotFile,
    ) -> io::Result<SnapshotContents> {
        let last = meta
            .last_log_id
            .ok_or_else(|| io::Error::other("the snapshot is empty"))?;
        let store = self.clone();
        let work = move || {
            // The snapshot is read first: a damaged snapshot must not replace the current one.
            let contents = received.read(&last)?;
            let is_current = store
                .current()
                .is_some_and(|(_, file)| file.path == received.path);
            if !is_current {
                let prepared = if received.path == received_path(&store.folder) {
                    PreparedSnapshot::received(&received, &store.folder, &last)
                } else {
                    snapshot::prepare(&store.disk, &store.folder, Some(&last), &contents)?
                };
                store.replace(meta, prepared)?;
            }

            Ok::<_, io::Error>(contents)
        };

        self.offload.run(work).await
    }

    /// Blocks.
    fn replace(
        &self,
        meta: SnapshotMeta,
        prepared: PreparedSnapshot,
    ) -> io::Result<Option<SnapshotFile>> {
        let _replacing = self.replacing.lock();

        if let Some((current, file)) = self.current() {
            let is_damaged = *self.is_damaged.borrow();
            let is_newer = meta.last_log_id > current.last_log_id;
            let is_repair = is_damaged && meta.last_log_id == current.last_log_id;
            if !is_newer && !is_repair {
                prepared.discard(&*self.disk)?;
                return Ok(None);
            }

            if is_damaged {
                file.set_aside()?;
            }
        }

        let file = prepared.finish(&self.disk, &self.folder)?;
        *self.current.lock() = Some((meta, file.clone()));
        self.is_damaged.send_replace(false);
        Ok(Some(file))
    }
}

/// Where a snapshot is kept while another replica is sending it.
pub(crate) fn received_path(folder: &Path) -> PathBuf {
    folder.join(snapshot::RECEIVED)
}

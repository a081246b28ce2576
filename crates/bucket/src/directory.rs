//! A bucket in a directory that several processes share, with a file for each object.
//!
//! An object is written and synced under a temporary name in the root. One lock covers what follows: comparing the
//! version, creating folders and renaming. It also covers deletions, so that no folder goes while it gets an object.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use dohle_seams::{
    Disk, Environment, Offload, OffloadExt as _, OpenMode, Randomness, RandomnessExt as _,
    WallClock,
};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{Bucket, BucketError, Listing, Object, SILENCE_MAX, Version, Visitor, key};

/// The names of the folders in a folder, and those of its files with their sizes in bytes.
type FolderEntries = (Vec<String>, Vec<(String, u64)>);

/// The name of the lock file. No key has a `~`.
const LOCK_FILE: &str = ".~lock";
/// How the name of an upload begins. This is followed by the time in milliseconds, a `~` and a random id.
const UPLOAD_PREFIX: &str = ".~upload~";
/// An upload above this age was left by a crash. If clocks differ by more, a write may fail, but nothing is lost.
const UPLOAD_AGE_MAX_MS: u64 = 600_000;
const LOCK_DELAY: Duration = Duration::from_millis(2);
const LOCK_ATTEMPTS: u32 = 10_000;
const THREADS_MAX: usize = 8;
/// The number of deletions that share a deadline.
const DELETIONS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct DirectoryBucket {
    prefix: String,
    files: Arc<Files>,
}

/// The blocking operations.
#[derive(Debug)]
struct Files {
    root: PathBuf,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn WallClock>,
    randomness: Arc<dyn Randomness>,
    pool: Arc<dyn Offload>,
    /// Threads queue here, so that only processes poll for the lock.
    turn: Mutex<()>,
}

impl DirectoryBucket {
    pub(crate) fn new(root: PathBuf, prefix: String, environment: &Environment) -> Self {
        let Environment {
            disk,
            clock,
            randomness,
            offload,
            ..
        } = environment.clone();

        let pool = offload.pool("bucket", THREADS_MAX);
        Self {
            prefix,
            files: Arc::new(Files {
                root,
                disk,
                clock,
                randomness,
                pool,
                turn: Mutex::new(()),
            }),
        }
    }

    fn path(&self, key: &str) -> Result<PathBuf, BucketError> {
        Ok(self.files.root.join(key::of_object(&self.prefix, key)?))
    }

    fn folder_path(&self, folder: &str) -> Result<PathBuf, BucketError> {
        let mut path = self.files.root.clone();
        path.extend(key::of_folder(&self.prefix, folder)?.split_terminator('/'));
        Ok(path)
    }

    async fn run<T: Send + 'static>(
        &self,
        action: &str,
        key: &str,
        work: impl FnOnce(&Files) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BucketError> {
        // Work whose caller has given up is dropped, or else a hanging mount would collect the bytes of all attempts.
        let work = Arc::new(Mutex::new(Some(work)));
        let queued = Arc::downgrade(&work);
        let files = Arc::clone(&self.files);
        let running = self.files.pool.run(move || {
            let work = Weak::upgrade(&queued)
                .and_then(|work| work.lock().take())
                .ok_or(ErrorKind::TimedOut)?;
            let result = work(&files);

            if !files
                .disk
                .facts(&files.root)?
                .is_some_and(|facts| facts.is_directory)
            {
                return Err(io::Error::other(format!(
                    "{} is no directory: create or mount it",
                    files.root.display()
                )));
            }

            result
        });

        let result = timeout(SILENCE_MAX, running).await;
        result
            .unwrap_or_else(|_| {
                Err(io::Error::other(format!(
                    "the disk has not answered for {SILENCE_MAX:?}"
                )))
            })
            .map_err(|error| {
                let text = format!("cannot {action} {self}/{key}: {error}");

                match error.kind() {
                    ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                        BucketError::Denied(text)
                    }
                    _ => BucketError::Unavailable(text),
                }
            })
    }
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Files {
    fn locked<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let path = self.root.join(LOCK_FILE);
        let taken = || {
            io::Error::other(format!(
                "a writer that hangs or is stopped holds {}",
                path.display()
            ))
        };

        let _turn = self
            .turn
            .try_lock_for(LOCK_DELAY * LOCK_ATTEMPTS)
            .ok_or_else(taken)?;

        for _ in 0..LOCK_ATTEMPTS {
            match self.disk.lock(&path) {
                Ok(_lock) => return work(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.pool.pause(LOCK_DELAY),
                Err(error) => return Err(error),
            }
        }

        Err(taken())
    }

    /// The folders that contain a path, from the innermost one to the root.
    fn folders<'a>(&self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        path.ancestors()
            .skip(1)
            .take_while(|folder| folder.starts_with(&self.root))
    }

    /// Syncs all folders, since another writer may have created them without having synced them yet.
    fn sync_name(&self, path: &Path) -> io::Result<()> {
        self.folders(path)
            .try_for_each(|folder| found(self.disk.sync_directory(folder)).map(drop))
    }

    fn read(&self, path: &Path) -> io::Result<Option<Object>> {
        let Some(file) = found(self.disk.open(path, OpenMode::Read))? else {
            return Ok(None);
        };
        let size_bytes = usize::try_from(file.size_bytes()?).map_err(io::Error::other)?;
        Ok(Some(Object::of(file.read_region(0, size_bytes)?.into())))
    }

    /// Reads an object. Readers rely on what they see, so it has to be durable even if its writer has failed before the
    /// sync.
    fn read_durable(&self, path: &Path) -> io::Result<Option<Object>> {
        let Some(object) = self.read(path)? else {
            return Ok(None);
        };

        match self.sync_name(path) {
            Err(error) if error.kind() != ErrorKind::ReadOnlyFilesystem => Err(error),
            _ => Ok(Some(object)),
        }
    }

    /// Writes an object. Returns whether the condition has held.
    fn write(
        &self,
        path: &Path,
        bytes: &[u8],
        condition: impl FnOnce() -> io::Result<bool>,
    ) -> io::Result<bool> {
        self.remove_old_uploads()?;

        let upload = self.root.join(format!(
            "{UPLOAD_PREFIX}{}~{}",
            self.clock.now_ms(),
            self.randomness.uuid()
        ));
        let synced = self
            .disk
            .open(&upload, OpenMode::CreateNew)
            .and_then(|file| {
                file.write_vectored_at(&[IoSlice::new(bytes)], 0)?;
                file.sync()
            });

        let publish = || {
            let holds = condition()?;
            if holds {
                self.disk
                    .create_directories(path.parent().unwrap_or(&self.root))?;
                self.disk.rename(&upload, path)?;
            }

            Ok(holds)
        };

        let published = synced.and_then(|()| self.locked(publish));
        if matches!(published, Ok(true)) {
            self.sync_name(path)?;
        } else {
            // If this fails, the file goes when it is old.
            let _ = self.disk.remove_file(&upload);
        }

        published
    }

    fn remove_old_uploads(&self) -> io::Result<()> {
        let started_ms = |name: &str| {
            name.strip_prefix(UPLOAD_PREFIX)?
                .split_once('~')?
                .0
                .parse::<i64>()
                .ok()
        };

        for entry in self.disk.list(&self.root)? {
            if started_ms(&entry.name)
                .is_some_and(|time| time.abs_diff(self.clock.now_ms()) > UPLOAD_AGE_MAX_MS)
            {
                found(self.disk.remove_file(&self.root.join(entry.name)))?;
            }
        }

        Ok(())
    }

    /// Removes a folder and those around it, as far as they are empty. It needs the lock.
    fn prune(&self, folder: &Path) -> io::Result<()> {
        for folder in folder.ancestors().take_while(|folder| *folder != self.root) {
            match found(self.disk.list(folder))? {
                Some(entries) if entries.is_empty() => self.disk.remove_directory_all(folder)?,
                Some(_) => break,
                None => {}
            }
        }

        Ok(())
    }

    fn list(&self, folder: &Path) -> io::Result<Listing> {
        let mut listing = Listing::default();
        let Some(entries) = found(self.disk.list(folder))? else {
            return Ok(listing);
        };

        // This tidies up after crashes. It may fail, because a reader needs no right to write.
        let _ = self.remove_old_uploads();

        if entries.is_empty() && folder != self.root {
            let _ = self.locked(|| self.prune(folder));
        }

        for entry in entries
            .into_iter()
            .filter(|entry| key::is_valid(&entry.name))
        {
            if entry.is_directory {
                &mut listing.folders
            } else {
                &mut listing.objects
            }
            .push(entry.name);
        }

        Ok(listing)
    }

    /// Returns the folders in `folder`, and its objects with their sizes.
    fn measure(&self, folder: &Path) -> io::Result<FolderEntries> {
        let Listing { folders, objects } = self.list(folder)?;
        let mut sizes = Vec::new();
        for name in objects {
            sizes.extend(
                self.disk
                    .facts(&folder.join(&name))?
                    .map(|facts| (name, facts.size_bytes)),
            );
        }

        Ok((folders, sizes))
    }

    fn delete(&self, mut paths: Vec<PathBuf>) -> io::Result<()> {
        self.locked(|| {
            paths
                .iter()
                .try_for_each(|path| found(self.disk.remove_file(path)).map(drop))?;
            paths.dedup_by(|a, b| a.parent() == b.parent());

            paths
                .iter()
                .filter_map(|path| path.parent())
                .try_for_each(|folder| self.prune(folder))
        })?;

        paths.iter().try_for_each(|path| self.sync_name(path))
    }
}

#[async_trait]
impl Bucket for DirectoryBucket {
    async fn get(&self, key: &str) -> Result<Option<Object>, BucketError> {
        let path = self.path(key)?;
        self.run("read", key, move |files| files.read_durable(&path))
            .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        let path = self.path(key)?;
        self.run("write", key, move |files| {
            files.write(&path, &bytes, || Ok(true)).map(drop)
        })
        .await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<Version, BucketError> {
        let path = self.path(key)?;
        let expected = expected.cloned();
        let write = move |files: &Files| {
            let is_expected = || Ok(files.read(&path)?.map(|object| object.version) == expected);
            Ok(files
                .write(&path, &bytes, is_expected)?
                .then(|| Object::of(bytes).version))
        };

        self.run("write", key, write)
            .await?
            .ok_or_else(|| BucketError::Conflict(key.to_owned()))
    }

    async fn list(&self, folder: &str) -> Result<Listing, BucketError> {
        let path = self.folder_path(folder)?;
        self.run("list", folder, move |files| files.list(&path))
            .await
    }

    async fn walk(&self, folder: &str, visitor: &mut Visitor<'_>) -> Result<(), BucketError> {
        let top = self.folder_path(folder)?;
        let mut pending = vec![String::new()];
        while let Some(inner) = pending.pop() {
            let path = top.join(inner.trim_end_matches('/'));
            let (folders, objects) = self
                .run("list", folder, move |files| files.measure(&path))
                .await?;
            pending.extend(folders.iter().map(|name| format!("{inner}{name}/")));

            for (name, size_bytes) in objects {
                visitor(&format!("{inner}{name}"), size_bytes);
            }
        }

        Ok(())
    }

    async fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        for keys in keys.chunks(DELETIONS_MAX) {
            let paths = keys
                .iter()
                .map(|key| self.path(key))
                .collect::<Result<_, _>>()?;
            self.run("delete", &keys[0], move |files| files.delete(paths))
                .await?;
        }

        Ok(())
    }
}

impl fmt::Display for DirectoryBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.files
                .root
                .join(&self.prefix)
                .to_string_lossy()
                .trim_end_matches('/'),
        )
    }
}

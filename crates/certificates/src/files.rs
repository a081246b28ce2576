//! Files that are either old or new, never half written.
#![expect(
    clippy::disallowed_methods,
    reason = "`dohle_seams::Disk` has no permissions, which files with keys need"
)]

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::error::CertificatesError;

/// The accounts of the system that may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileAccess {
    /// Only the owner: for keys and passwords.
    Owner,
    /// Everyone, within the limits of the process's umask.
    Everyone,
}

/// New contents of files that belong together. They replace the old ones only when all are on disk, so an error such as
/// a full disk leaves all old files as they were.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// The temporary and the final name of each file.
    files: Vec<(PathBuf, PathBuf)>,
}

impl Batch {
    /// Adds a file, unless it has this content already.
    pub(crate) fn add(
        &mut self,
        path: &Path,
        bytes: &[u8],
        access: FileAccess,
    ) -> Result<(), CertificatesError> {
        if read(path)?.is_some_and(|old| old == bytes) {
            return Ok(());
        }

        let temporary = temporary(path);
        // An interrupted run may have left one, with other permissions.
        remove(&temporary).map_err(CertificatesError::writing(&temporary))?;
        self.files.push((temporary.clone(), path.to_owned()));

        let mode = if access == FileAccess::Owner {
            0o600
        } else {
            0o644
        };
        let write = || {
            let mut file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(&temporary)?;
            file.write_all(bytes)?;

            file.sync_all()
        };

        write().map_err(CertificatesError::writing(path))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Replaces the files, in the order in which they were added.
    pub(crate) fn finish(mut self) -> Result<(), CertificatesError> {
        let files = std::mem::take(&mut self.files);
        let mut files = files.into_iter();
        while let Some((temporary, path)) = files.next() {
            if let Err(error) = fs::rename(&temporary, &path) {
                // Dropping removes the rest.
                self.files = std::iter::once((temporary, path.clone()))
                    .chain(files)
                    .collect();
                return Err(CertificatesError::writing(&path)(error));
            }

            if let Some(folder) = path.parent() {
                File::open(folder)
                    .and_then(|folder| folder.sync_all())
                    .map_err(CertificatesError::writing(folder))?;
            }
        }

        Ok(())
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        for (temporary, _) in &self.files {
            // The next run tries again.
            let _ = remove(temporary);
        }
    }
}

fn temporary(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.tmp"))
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The content of a file, if it exists.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, CertificatesError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(CertificatesError::reading(path)(error)),
    }
}

/// The names of the folders in a folder, sorted. None if it does not exist.
pub(crate) fn folders(path: &Path) -> Result<Vec<String>, CertificatesError> {
    let list = || -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if entry.path().is_dir() {
                names.extend(entry.file_name().into_string().ok());
            }
        }

        names.sort();
        Ok(names)
    };

    match list() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(CertificatesError::reading(path)),
    }
}

/// Creates a folder and its parents, for the owner only. One that exists stays as it is.
pub(crate) fn create_folder(path: &Path) -> Result<(), CertificatesError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(CertificatesError::writing(path))
}

/// Keeps other runs out of a folder until it is dropped.
#[derive(Debug)]
pub(crate) struct Lock(File);

impl Lock {
    /// Locks a folder.
    pub(crate) fn on(folder: &Path) -> Result<Self, CertificatesError> {
        let file = File::open(folder).map_err(CertificatesError::reading(folder))?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Err(CertificatesError::Busy(folder.to_owned())),
            // Some network file systems cannot lock folders.
            Err(TryLockError::Error(_)) | Ok(()) => Ok(Self(file)),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough while a process that was just started still has a copy of it.
        let _ = self.0.unlock();
    }
}

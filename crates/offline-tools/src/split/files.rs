//! Copies and removes files durably. Each operation may be repeated after an interruption.

use std::io::{self, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use dohle_seams::{Disk, DiskFile, OpenMode};

/// How much of a file is copied at a time.
const COPIED_BYTES: usize = 1024 * 1024;

/// A disk, with the way to protect new files on it.
pub(crate) struct Files<'a> {
    pub(crate) disk: &'a dyn Disk,
    /// Gives the second path the permissions and the owner of the first. Metadata and settings contain secrets.
    pub(crate) inherit_access: &'a dyn Fn(&Path, &Path) -> io::Result<()>,
}

/// Gives `path` the permissions of `model`, and its owner as far as this user may, so that root can run a command for a
/// service.
pub(crate) fn inherit_access(model: &Path, path: &Path) -> io::Result<()> {
    let facts = std::fs::metadata(model)?;
    // Only root may give files away, and others keep what they create.
    let _ = std::os::unix::fs::chown(path, None, Some(facts.gid()));
    let _ = std::os::unix::fs::chown(path, Some(facts.uid()), None);
    std::fs::set_permissions(path, facts.permissions())
}

/// Reads a small file. `None` if it does not exist.
pub(super) fn read(disk: &dyn Disk, path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match disk.read_to_end(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other
            .map(Some)
            .with_context(|| format!("cannot read {}", path.display())),
    }
}

impl Files<'_> {
    /// Replaces a small file atomically. It is as accessible as `model`.
    pub(super) fn write(&self, model: &Path, path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
        let temporary = temporary(path);
        let write = || {
            if self.disk.facts(&temporary)?.is_some() {
                self.disk.remove_file(&temporary)?;
            }

            let file = self.create(model, &temporary)?;
            file.write_vectored_at(&[IoSlice::new(bytes)], 0)?;
            file.sync()?;
            self.disk.rename(&temporary, path)
        };

        write().with_context(|| format!("cannot write {}", path.display()))?;
        self.sync_parent(path)
    }

    /// Replaces `to` atomically by a copy of a small file. Returns whether that exists.
    pub(super) fn copy_if_present(&self, from: &Path, to: &Path) -> anyhow::Result<bool> {
        let Some(bytes) = read(self.disk, from)? else {
            return Ok(false);
        };
        self.write(from, to, &bytes).map(|()| true)
    }

    /// Creates a folder that is as accessible as `model`.
    pub(super) fn create_folder(&self, model: &Path, path: &Path) -> anyhow::Result<()> {
        let is_missing = |folder: &&Path| {
            !folder.as_os_str().is_empty() && matches!(self.disk.facts(folder), Ok(None))
        };
        let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
        let created = self
            .disk
            .create_directories(path)
            .and_then(|()| (self.inherit_access)(model, path));
        created.with_context(|| format!("cannot create {}", path.display()))?;

        missing
            .into_iter()
            .try_for_each(|folder| self.sync_parent(folder))
    }

    /// Copies everything in the folder `from`, except the entry `left_out`, into a folder that has none of it.
    pub(super) fn copy_contents(
        &self,
        from: &Path,
        to: &Path,
        left_out: Option<&str>,
    ) -> anyhow::Result<()> {
        for entry in self
            .disk
            .list(from)
            .with_context(|| format!("cannot read {}", from.display()))?
        {
            let source = from.join(&entry.name);
            let copy = to.join(&entry.name);

            if entry.is_directory {
                self.create_folder(&source, &copy)?;
                self.copy_contents(&source, &copy, None)?;
            } else if left_out != Some(entry.name.as_str()) {
                let copied = self.copy(&source, &copy);
                copied.with_context(|| {
                    format!("cannot copy {} to {}", source.display(), copy.display())
                })?;
            }
        }

        self.sync(to)
    }

    /// Removes everything in a folder, except the entry `kept`.
    pub(super) fn clear(&self, folder: &Path, kept: &str) -> anyhow::Result<()> {
        let entries = self
            .disk
            .list(folder)
            .with_context(|| format!("cannot read {}", folder.display()))?;

        entries
            .iter()
            .filter(|entry| entry.name != kept)
            .try_for_each(|entry| self.remove(&folder.join(&entry.name)))
    }

    /// Removes a file or a folder if it exists, and what an interrupted [`write`](Self::write) has left of it.
    pub(super) fn remove(&self, path: &Path) -> anyhow::Result<()> {
        for path in [&temporary(path), path] {
            let removed = self.disk.facts(path).and_then(|facts| match facts {
                Some(facts) if facts.is_directory => self.disk.remove_directory_all(path),
                Some(_) => self.disk.remove_file(path),
                None => Ok(()),
            });
            removed.with_context(|| format!("cannot remove {}", path.display()))?;
        }

        // Also if it is gone: an earlier process may have ended before that was durable.
        match path.parent() {
            Some(parent) if self.disk.facts(parent)?.is_some() => self.sync(parent),
            _ => Ok(()),
        }
    }

    /// Renames a file within its folder.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        self.disk.rename(from, to)?;
        self.sync_parent(to)
    }

    pub(super) fn sync(&self, folder: &Path) -> anyhow::Result<()> {
        self.disk
            .sync_directory(folder)
            .with_context(|| format!("cannot sync {}", folder.display()))
    }

    pub(super) fn sync_parent(&self, path: &Path) -> anyhow::Result<()> {
        self.disk
            .absolute(path)?
            .parent()
            .map_or(Ok(()), |parent| self.sync(parent))
    }

    fn create(&self, model: &Path, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(path, OpenMode::CreateNew)?;
        (self.inherit_access)(model, path).map(|()| file)
    }

    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        let source = self.disk.open(from, OpenMode::Read)?;
        let copy = self.create(from, to)?;
        let size = source.size_bytes()?;
        let mut position = 0;
        while position < size {
            let left = usize::try_from(size - position).unwrap_or(usize::MAX);
            let bytes = source.read_region(position, left.min(COPIED_BYTES))?;
            if bytes.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }

            copy.write_vectored_at(&[IoSlice::new(&bytes)], position)?;
            position += bytes.len() as u64;
        }

        copy.sync()
    }
}

fn temporary(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}

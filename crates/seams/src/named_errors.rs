//! Errors that name their file. Those of the operating system do not, and a caller often knows only the folder.

use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{DirectoryEntry, Disk, DiskFile, DiskLock, DiskSpace, FileFacts, OpenMode};

/// An error of the operating system, with the path that it concerns.
#[derive(Debug)]
struct FileError {
    path: PathBuf,
    /// The new name, if the file was to be renamed.
    target: Option<PathBuf>,
    cause: io::Error,
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();

        match &self.target {
            Some(target) => write!(
                f,
                "cannot rename {path} to {}: {}",
                target.display(),
                self.cause
            ),
            None => write!(f, "{path}: {}", self.cause),
        }
    }
}

// The cause is part of the message, so a chain of sources would repeat it.
impl std::error::Error for FileError {}

fn file_error(error: &io::Error) -> Option<&FileError> {
    error.get_ref()?.downcast_ref()
}

/// The error as the operating system has reported it, without the path that a [`NamingDisk`] has added.
#[must_use]
pub fn without_path(error: &io::Error) -> &io::Error {
    file_error(error).map_or(error, |named| &named.cause)
}

/// Like [`without_path`], for a caller that passes the error on to one that names the file.
#[must_use]
pub fn remove_path(error: io::Error) -> io::Error {
    error
        .downcast::<FileError>()
        .map_or_else(|unnamed| unnamed, |named| named.cause)
}

/// Shows an error with the file that it names, or else with `path`.
#[must_use]
pub fn with_path(path: &Path, error: &io::Error) -> String {
    if file_error(error).is_some() {
        error.to_string()
    } else {
        format!("{}: {error}", path.display())
    }
}

fn named<T>(path: &Path, result: io::Result<T>) -> io::Result<T> {
    result.map_err(|cause| match cause.kind() {
        // This is an ordinary answer to a read that must not wait, and it is never shown.
        io::ErrorKind::WouldBlock => cause,
        kind => io::Error::new(
            kind,
            FileError {
                path: path.to_owned(),
                target: None,
                cause,
            },
        ),
    })
}

/// A disk whose errors name the file or folder that they concern. They keep their kind and their
/// [`Fault`](crate::Fault).
#[derive(Debug)]
pub struct NamingDisk(pub Arc<dyn Disk>);

/// An open file, with the name under which it was opened.
struct NamedFile {
    path: Box<Path>,
    file: Arc<dyn DiskFile>,
}

/// Shows only the path, for the errors of system calls that use the file's descriptor directly.
impl fmt::Debug for NamedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())
    }
}

impl Disk for NamingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = named(path, self.0.open(path, mode))?;
        Ok(Arc::new(NamedFile {
            path: path.into(),
            file,
        }))
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        named(path, self.0.create_directories(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to).map_err(|cause| {
            io::Error::new(
                cause.kind(),
                FileError {
                    path: from.to_owned(),
                    target: Some(to.to_owned()),
                    cause,
                },
            )
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        named(path, self.0.remove_file(path))
    }

    fn remove_directory_all(&self, path: &Path) -> io::Result<()> {
        named(path, self.0.remove_directory_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        named(path, self.0.list(path))
    }

    fn facts(&self, path: &Path) -> io::Result<Option<FileFacts>> {
        named(path, self.0.facts(path))
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        named(path, self.0.sync_directory(path))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        named(path, self.0.space(path))
    }

    fn absolute(&self, path: &Path) -> io::Result<PathBuf> {
        named(path, self.0.absolute(path))
    }

    fn open_files_max(&self) -> Option<usize> {
        self.0.open_files_max()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        named(path, self.0.lock(path))
    }
}

impl DiskFile for NamedFile {
    fn write_vectored_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        named(&self.path, self.file.write_vectored_at(parts, position))
    }

    fn write_blocks(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        named(&self.path, self.file.write_blocks(bytes, position))
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        named(&self.path, self.file.read_at(buffer, position))
    }

    fn read_region(&self, position: u64, size_bytes: usize) -> io::Result<Vec<u8>> {
        named(&self.path, self.file.read_region(position, size_bytes))
    }

    fn read_in_memory(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        named(&self.path, self.file.read_in_memory(buffer, position))
    }

    fn read_past_cache(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        named(&self.path, self.file.read_past_cache(buffer, position))
    }

    fn sync(&self) -> io::Result<()> {
        named(&self.path, self.file.sync())
    }

    fn write_back(&self, positions: Range<u64>) -> io::Result<()> {
        named(&self.path, self.file.write_back(positions))
    }

    fn size_bytes(&self) -> io::Result<u64> {
        named(&self.path, self.file.size_bytes())
    }

    fn set_size(&self, size_bytes: u64) -> io::Result<()> {
        named(&self.path, self.file.set_size(size_bytes))
    }

    fn reserve(&self, from: u64, to: u64) -> io::Result<()> {
        named(&self.path, self.file.reserve(from, to))
    }

    fn is_in_memory(&self, position: u64, size_bytes: usize) -> bool {
        self.file.is_in_memory(position, size_bytes)
    }

    fn load(&self, position: u64, size_bytes: usize) -> io::Result<()> {
        named(&self.path, self.file.load(position, size_bytes))
    }

    fn region_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.region_fd()
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;
    use crate::Fault;
    use crate::simulated::SimulatedDisk;

    #[test]
    fn error_of_an_open_file_names_it_once() {
        let simulated = SimulatedDisk::new(1);
        let disk = NamingDisk(simulated.clone());
        disk.create_directories(Path::new("/data")).unwrap();

        let file = disk
            .open(Path::new("/data/0.log"), OpenMode::CreateNew)
            .unwrap();
        simulated.set_capacity_bytes(Some(1));

        let error = file
            .write_vectored_at(&[IoSlice::new(&[0; 10_000])], 0)
            .unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(
            with_path(Path::new("/data"), &error),
            format!("/data/0.log: {}", without_path(&error))
        );
    }

    #[test]
    fn named_error_keeps_its_fault() {
        for (code, fault) in [
            (Errno::MFILE, Fault::Shortage),
            (Errno::ACCESS, Fault::File),
            (Errno::IO, Fault::Disk),
        ] {
            let error = named::<()>(Path::new("/data/0.log"), Err(code.into())).unwrap_err();
            assert_eq!(Fault::of(&error), fault, "{error}");
        }
    }
}

//! Lets root run the commands that write to the log directories of a service that runs as another user.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use dohle_config::ServerConfig;
use dohle_quorum::METADATA_FOLDER;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, openat, statat};
use rustix::io::Errno;

const ROOT: u32 = 0;
/// What a command may write into without replacing it.
const REUSED: [&str; 4] = [
    ".lock",
    "meta.properties",
    "bootstrap.checkpoint",
    METADATA_FOLDER,
];

/// Runs a command, and gives what it has created as root in the log directories of a node to their owner.
///
/// # Errors
/// The error of the command, or else that of the disk.
pub fn keep_owners<T>(
    config: &ServerConfig,
    command: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let directories = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    keep_in(directories.map(PathBuf::as_path), command)
}

/// Runs a command, and gives what it has created as root in a log directory to the owner of that directory, who could
/// not even read it otherwise. That includes what a refused command leaves: the lock file, and the files of opening the
/// store.
///
/// # Errors
/// The error of the command, or else that of the disk.
pub(crate) fn keep<T>(
    directory: &Path,
    command: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    keep_in([directory].into_iter(), command)
}

fn keep_in<'a, T>(
    directories: impl Iterator<Item = &'a Path>,
    command: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    if !rustix::process::geteuid().is_root() {
        return command();
    }

    let owned = directories.filter_map(|path| Some((path, owner_of(path)?, entries(path))));
    let owned: Vec<_> = owned.collect();
    let result = command();

    let given = owned.iter().try_for_each(|(directory, owner, before)| {
        let is_ours = |entry: &(OsString, u64)| {
            !before.contains(entry) || REUSED.iter().any(|name| entry.0 == *name)
        };
        let mut ours = entries(directory).into_iter().filter(is_ours);

        ours.try_for_each(|(name, _)| give(CWD, directory.join(name).as_os_str(), owner))
            .with_context(|| {
                let directory = directory.display();
                format!("cannot give the files in {directory} back to their owner")
            })
    });

    result.and_then(|value| given.map(|()| value))
}

/// The owner of a directory's `meta.properties`, or else of the directory itself. `None` for root.
fn owner_of(directory: &Path) -> Option<Metadata> {
    [&directory.join("meta.properties"), directory]
        .into_iter()
        .filter_map(|path| path.metadata().ok())
        .find(|facts| facts.uid() != ROOT)
}

/// The names and inodes in a directory.
fn entries(directory: &Path) -> BTreeSet<(OsString, u64)> {
    #[expect(clippy::disallowed_methods, reason = "a simulated disk has no owners")]
    let entries = directory.read_dir().into_iter().flatten().flatten();
    entries
        .map(|entry| (entry.file_name(), entry.ino()))
        .collect()
}

/// Gives a file or a tree to `owner`. The owner may change the tree meanwhile, to get files of root from elsewhere. So
/// this works relative to open folders, follows no symbolic link, and leaves files alone that have a second name. It
/// opens no other file, because closing one would release its lock.
fn give(folder: BorrowedFd<'_>, name: &OsStr, owner: &Metadata) -> io::Result<()> {
    let facts = match statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(()),
        other => other?,
    };
    let is_folder = FileType::from_raw_mode(facts.st_mode) == FileType::Directory;
    if facts.st_uid == ROOT && (is_folder || facts.st_nlink == 1) {
        let user = Uid::from_raw(owner.uid());
        let group = Gid::from_raw(owner.gid());
        chownat(
            folder,
            name,
            Some(user),
            Some(group),
            AtFlags::SYMLINK_NOFOLLOW,
        )?;
    }

    if is_folder {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let inner = openat(folder, name, flags, Mode::empty())?;
        for entry in Dir::read_from(&inner)? {
            match entry?.file_name().to_bytes() {
                b"." | b".." => {}
                name => give(inner.as_fd(), OsStr::from_bytes(name), owner)?,
            }
        }
    }

    Ok(())
}

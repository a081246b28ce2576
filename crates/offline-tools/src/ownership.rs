//! Lets root run the commands that convert metadata for a service that runs as another user. The disk gives new
//! files the owner of their folder, but RocksDB creates its own, and the folder of a container's volume belongs to
//! root.

use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Context;
use dohle_quorum::METADATA_FOLDER;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, openat, statat};
use rustix::io::Errno;

const ROOT: u32 = 0;

/// Runs a command, and gives what it has created as root in a metadata log directory to the owner of that directory's
/// `meta.properties`. That includes what a refused command leaves: the lock file, and the files of opening the store.
///
/// # Errors
/// The error of the command, or else that of the disk.
pub fn keep<T>(directory: &Path, command: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    // The command may replace that file, or write the first one.
    let owner_now = || std::fs::metadata(directory.join("meta.properties"));
    let former_owner = owner_now();
    let result = command();
    let Ok(owner) = former_owner.or_else(|_| owner_now()) else {
        return result;
    };
    if owner.uid() == ROOT || !rustix::process::geteuid().is_root() {
        return result;
    }

    let given = [
        ".lock",
        "meta.properties",
        "bootstrap.checkpoint",
        METADATA_FOLDER,
    ]
    .iter()
    .try_for_each(|name| give(CWD, directory.join(name).as_os_str(), &owner));
    let given = given.with_context(|| {
        format!(
            "cannot give the files in {} back to their owner",
            directory.display()
        )
    });

    result.and_then(|value| given.map(|()| value))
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

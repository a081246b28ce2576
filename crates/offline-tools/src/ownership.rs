//! Lets root run the commands that write to the log directories of a service that runs as another user.

use std::ffi::OsStr;
use std::fs::{Metadata, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use dohle_bucket::BucketSettings;
use dohle_config::ServerConfig;
use dohle_quorum::METADATA_FOLDER;
use dohle_seams::WallClock as _;
use dohle_seams::live::LiveClock;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, openat, statat};
use rustix::io::Errno;

const ROOT: u32 = 0;
/// What belongs to the owner of a log directory, even if an earlier command has left it to root.
const OF_METADATA: [&str; 3] = [".lock", "bootstrap.checkpoint", METADATA_FOLDER];
/// By how much the times of files may lag behind the clock.
const TIME_SLACK_SECONDS: i64 = 2;
/// The bit with which other accounts pass through a folder.
const OTHERS_PASS: u32 = 0o001;

/// Runs a command, and gives what it has written as root in the log directories of a node, and in a bucket that is a
/// directory, to their owners.
///
/// # Errors
/// The error of the command, or else that of the disk.
pub fn keep_owners<T>(
    config: &ServerConfig,
    command: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    // A command that needs the bucket reports the mistakes in its settings.
    let bucket = BucketSettings::of(config).ok().flatten();
    let bucket = bucket.as_ref().and_then(BucketSettings::directory);

    let directories = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    keep_in(directories.map(PathBuf::as_path).chain(bucket), command)
}

/// Like [`keep_owners`], for one directory.
pub(crate) fn keep<T>(
    directory: &Path,
    command: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    keep_in([directory].into_iter(), command)
}

/// The owner could not even read the files of root. That includes what a refused command leaves: the lock file, and the
/// files of opening the store.
pub(crate) fn keep_in<'a, T>(
    directories: impl Iterator<Item = &'a Path>,
    command: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    if !rustix::process::geteuid().is_root() {
        return command();
    }

    let since = LiveClock.now_ms() / 1000 - TIME_SLACK_SECONDS;
    let before: Vec<_> = directories.map(Before::of).collect();
    let result = command();

    let given = before.iter().try_for_each(|before| {
        let directory = before.directory.display();
        before
            .hand_over(since)
            .with_context(|| format!("cannot give the files in {directory} back to their owner"))
    });

    result.and_then(|value| given.map(|()| value))
}

/// A directory as it was before a command.
struct Before<'a> {
    directory: &'a Path,
    /// The owner of its `meta.properties`, or else of the directory itself. `None` for root.
    owner: Option<Metadata>,
    missing_parents: Vec<&'a Path>,
}

impl<'a> Before<'a> {
    fn of(directory: &'a Path) -> Self {
        let owner = [&directory.join("meta.properties"), directory]
            .into_iter()
            .filter_map(|path| path.metadata().ok())
            .find(|facts| facts.uid() != ROOT);
        let parents = directory.ancestors().skip(1);

        Self {
            directory,
            owner,
            missing_parents: parents.take_while(|path| !path.exists()).collect(),
        }
    }

    /// Gives the owner what has changed from `since` on, in seconds since 1970.
    fn hand_over(&self, since: i64) -> io::Result<()> {
        // The operator gives only the directory itself to its service, which must get there.
        for parent in &self.missing_parents {
            if let Ok(facts) = parent.symlink_metadata()
                && facts.is_dir()
            {
                std::fs::set_permissions(
                    parent,
                    Permissions::from_mode(facts.mode() | OTHERS_PASS),
                )?;
            }
        }

        let Some(owner) = &self.owner else {
            return Ok(());
        };

        for name in OF_METADATA {
            give(CWD, self.directory.join(name).as_os_str(), owner, i64::MIN)?;
        }

        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        match openat(CWD, self.directory, flags, Mode::empty()) {
            Err(Errno::NOENT) => Ok(()),
            folder => give_entries(folder?.as_fd(), owner, since),
        }
    }
}

/// Gives a file or a tree to `owner`, as far as it has changed from `since` on. The owner may change the tree
/// meanwhile, to get files of root from elsewhere. So this works relative to open folders, follows no symbolic link,
/// and leaves files alone that have a second name. It opens no other file, because closing one would release its lock.
fn give(folder: BorrowedFd<'_>, name: &OsStr, owner: &Metadata, since: i64) -> io::Result<()> {
    let facts = match statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(()),
        other => other?,
    };
    let is_folder = FileType::from_raw_mode(facts.st_mode) == FileType::Directory;
    if facts.st_uid == ROOT && facts.st_ctime >= since && (is_folder || facts.st_nlink == 1) {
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

    if !is_folder {
        return Ok(());
    }

    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match openat(folder, name, flags, Mode::empty()) {
        // A running broker has deleted it, or the server of a shared directory keeps root out of it.
        Err(Errno::NOENT | Errno::ACCESS) => Ok(()),
        inner => give_entries(inner?.as_fd(), owner, since),
    }
}

fn give_entries(folder: BorrowedFd<'_>, owner: &Metadata, since: i64) -> io::Result<()> {
    for entry in Dir::read_from(folder)? {
        match entry?.file_name().to_bytes() {
            b"." | b".." => {}
            name => give(folder, OsStr::from_bytes(name), owner, since)?,
        }
    }

    Ok(())
}

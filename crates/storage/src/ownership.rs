//! Lets root run the commands that convert metadata for a service that runs as another user.

use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use anyhow::Context;
use dohle_quorum::METADATA_FOLDER;
use dohle_seams::Disk;
use dohle_seams::live::LiveDisk;

const ROOT: u32 = 0;

/// Runs a command, and gives what it has created as root in a metadata log directory to the owner of that directory's
/// `meta.properties`. That includes what a refused command leaves: the lock file, and the files of opening the store.
///
/// # Errors
/// That of the command, or else the disk's.
pub(crate) fn keep(directory: &Path, command: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let result = command();
    let Ok(owner) = std::fs::metadata(directory.join("meta.properties")) else { return result };
    if owner.uid() == ROOT {
        return result;
    }
    let given =
        [".lock", METADATA_FOLDER].iter().try_for_each(|name| give(&directory.join(name), owner.uid(), owner.gid()));
    result.and(given.with_context(|| format!("cannot give the files in {} back to their owner", directory.display())))
}

/// Follows no links.
fn give(path: &Path, user: u32, group: u32) -> io::Result<()> {
    let facts = match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    if facts.uid() == ROOT {
        match lchown(path, Some(user), Some(group)) {
            // Only root may give files away, so this process has not created the file.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(()),
            other => other?,
        }
    }
    if facts.is_dir() {
        LiveDisk.list(path)?.iter().try_for_each(|entry| give(&path.join(&entry.name), user, group))?;
    }
    Ok(())
}

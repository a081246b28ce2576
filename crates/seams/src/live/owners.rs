//! Lets root create files for a service that runs as another user, which could not even read those of root.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::OFlags;

/// The bit with which other accounts pass through a folder.
const OTHERS_PASS: u32 = 0o001;

static IS_INHERITING: AtomicBool = AtomicBool::new(false);

/// From now on, what this process creates through [`LiveDisk`](super::LiveDisk) gets the owner and the group of its
/// folder. It has no effect unless the process runs as root.
pub fn inherit_owners() {
    IS_INHERITING.store(rustix::process::geteuid().is_root(), Ordering::Relaxed);
}

/// Opens a file with `options`, which may create it. One that exists keeps its owner, also behind a link.
pub(super) fn create_file(options: &OpenOptions, path: &Path) -> io::Result<File> {
    if !IS_INHERITING.load(Ordering::Relaxed) {
        return options.open(path);
    }

    match options.clone().create_new(true).open(path) {
        Ok(file) => inherit(&file, path).map(|()| file),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => options.open(path),
        Err(error) => Err(error),
    }
}

/// Creates a folder with its missing parents.
pub(super) fn create_directories(path: &Path) -> io::Result<()> {
    if !IS_INHERITING.load(Ordering::Relaxed) {
        return fs::create_dir_all(path);
    }

    let path = std::path::absolute(path)?;
    let missing: Vec<_> = path.ancestors().take_while(|it| !it.is_dir()).collect();
    for folder in missing.into_iter().rev() {
        match fs::create_dir(folder) {
            Err(_) if folder.is_dir() => continue,
            created => created?,
        }

        let opened = open_itself(folder, OFlags::DIRECTORY)?;
        inherit(&opened, folder)?;

        // An operator gives only the directory itself to its service, which must get through the parents of root.
        let facts = opened.metadata()?;
        if folder != path && facts.uid() == 0 {
            opened.set_permissions(fs::Permissions::from_mode(facts.mode() | OTHERS_PASS))?;
        }
    }

    Ok(())
}

/// Renames a file or a folder. A file of root's that changes its folder, as an upload to a bucket does, gets the owner
/// of the new one.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if !IS_INHERITING.load(Ordering::Relaxed) || from.parent() == to.parent() {
        return fs::rename(from, to);
    }

    if from.symlink_metadata()?.is_file() {
        let opened = open_itself(from, OFlags::NONBLOCK)?;

        // With a second name, it could be any file of the system.
        let facts = opened.metadata()?;
        if facts.uid() == 0 && facts.nlink() == 1 {
            inherit(&opened, to)?;
        }
    }

    fs::rename(from, to)
}

/// Opens without following a link, by which the owner of the parent may have replaced the path.
fn open_itself(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = (flags | OFlags::NOFOLLOW).bits().cast_signed();

    OpenOptions::new().read(true).custom_flags(flags).open(path)
}

fn inherit(created: &File, path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let folder = path.parent().unwrap_or(&path).metadata()?;

    match fchown(created, Some(folder.uid()), Some(folder.gid())) {
        // The server of a shared directory, or a container's user namespace, has its own rules for owners.
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied
                    | io::ErrorKind::InvalidInput
                    | io::ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        changed => changed,
    }
}

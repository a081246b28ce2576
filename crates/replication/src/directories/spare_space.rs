//! Disk space that a log directory occupies for the case that other programs fill the disk completely. It is released
//! when nothing else is left: a node needs some space to start, and to delete records.

use std::io;
use std::path::Path;

use dohle_seams::{Disk, DiskSpace, OpenMode, reserve_bytes};

/// The file that occupies the space. It stays empty: blocks are allocated after its end.
const FILE: &str = ".spare-space";
/// The metadata store writes up to 10 MiB when it opens.
const SPARE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The space to occupy on a disk of this size: half of the smallest reserve that can be configured.
fn spare_bytes(total_bytes: u64) -> u64 {
    reserve_bytes(total_bytes, 2 * SPARE_BYTES_MAX) / 2
}

/// Whether the spare space is needed.
pub(crate) fn is_needed(space: DiskSpace) -> bool {
    space.usable_bytes < spare_bytes(space.total_bytes) / 2
}

/// Allocates the spare space of a log directory, if that was not done yet. Does nothing if the file system cannot
/// allocate blocks in advance. Blocks.
///
/// # Errors
/// The disk's error. No space is then allocated.
pub(crate) fn allocate(disk: &dyn Disk, directory: &Path, space: DiskSpace) -> io::Result<()> {
    let path = directory.join(FILE);
    let bytes = spare_bytes(space.total_bytes);
    if bytes == 0 || disk.facts(&path)?.is_some() {
        return Ok(());
    }

    let allocated = disk.open(&path, OpenMode::CreateNew)?.reserve(0, bytes);
    allocated.or_else(|error| disk.remove_file(&path).and(Err(error)))
}

/// Releases the spare space of a log directory, if the disk is full. To be called before anything else is
/// written there. Blocks.
pub fn release_if_needed(disk: &dyn Disk, directory: &Path) {
    if !disk.space(directory).is_ok_and(is_needed) {
        return;
    }

    match disk.remove_file(&directory.join(FILE)) {
        Ok(()) => tracing::warn!(
            directory = %directory.display(),
            "the disk is full; using the space that was set aside for this case: delete other files, records or topics"
        ),
        // Used up before.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(directory = %directory.display(), %error, "cannot release spare space")
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    #[test]
    fn space_is_released_only_on_a_full_disk() {
        let disk = SimulatedDisk::new(1);
        let directory = Path::new("/data");
        let file = Path::new("/data/.spare-space");
        disk.create_directories(directory).unwrap();
        disk.set_capacity_bytes(Some(100_000));
        disk.replace_file(Path::new("/data/others"), &[0; 90_000])
            .unwrap();

        for _ in 0..2 {
            allocate(&*disk, directory, disk.space(directory).unwrap()).unwrap();
            release_if_needed(&*disk, directory);
            assert!(disk.facts(file).unwrap().is_some(), "10 % are free");
        }

        disk.replace_file(Path::new("/data/others"), &[0; 9_000])
            .unwrap();
        disk.replace_file(Path::new("/data/more"), &[0; 90_000])
            .unwrap();
        release_if_needed(&*disk, directory);
        assert_eq!(disk.facts(file).unwrap(), None, "1 % is free");

        release_if_needed(&*disk, directory);
    }
}

//! The folder of a partition's log, and the names of its files.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::{Disk, Fault};

use crate::segment::open_files::OpenFiles;

/// The suffixes of a segment's files.
pub(crate) const SEGMENT_SUFFIXES: [&str; 5] =
    ["log", "index", "timeindex", "txnindex", "snapshot"];
/// The suffixes of the files that compaction replaces.
pub(crate) const COMPACTED_SUFFIXES: [&str; 4] = ["log", "index", "timeindex", "txnindex"];
/// Appended to the names of files that are no longer part of the log and will be deleted.
pub(crate) const DELETED_SUFFIX: &str = ".deleted";
/// Appended to the names of the files that compaction is writing. They are not part of the log yet.
pub(crate) const CLEANED_SUFFIX: &str = ".cleaned";
/// Appended to the names of files that replace those of the log: a start completes the replacement.
pub(crate) const SWAP_SUFFIX: &str = ".swap";
/// Appended to the names of files with data that a recovery has removed from the log.
/// They are neither read nor deleted, except together with the partition. Kafka ignores them.
pub(crate) const DAMAGED_SUFFIX: &str = ".damaged";

/// The role of a segment's files, which shows in the ends of their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FileRole {
    /// Part of the log.
    Current,
    /// Written by compaction, and not part of the log yet.
    Cleaned,
    /// About to replace files of the log.
    Swap,
    /// Replaced, and deleted soon. Current readers can continue.
    Deleted,
}

impl FileRole {
    const ALL: [Self; 4] = [Self::Current, Self::Cleaned, Self::Swap, Self::Deleted];

    pub(crate) fn code(self) -> u8 {
        self as u8
    }

    pub(crate) fn from_code(code: u8) -> Self {
        Self::ALL[usize::from(code)]
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Current => "",
            Self::Cleaned => CLEANED_SUFFIX,
            Self::Swap => SWAP_SUFFIX,
            Self::Deleted => DELETED_SUFFIX,
        }
    }
}

/// Returns the path of the file with this base offset and suffix in a partition's folder.
pub(crate) fn segment_file(folder: &Path, base_offset: Offset, suffix: &str) -> PathBuf {
    folder.join(format!("{:020}.{suffix}", base_offset.0))
}

/// The folder of a partition's log, `TOPIC-P/`.
#[derive(Debug)]
pub(crate) struct Folder {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
    pub(crate) open_files: Arc<OpenFiles>,
}

impl Folder {
    /// Returns the path of the file with this base offset and suffix.
    pub(crate) fn file(&self, base_offset: Offset, suffix: &str) -> PathBuf {
        segment_file(&self.path, base_offset, suffix)
    }

    /// Returns the path of the file with this base offset, suffix and role.
    pub(crate) fn file_as(&self, base_offset: Offset, suffix: &str, role: FileRole) -> PathBuf {
        self.path
            .join(format!("{:020}.{suffix}{}", base_offset.0, role.suffix()))
    }

    /// Returns the offsets in the names of all files with this suffix, in ascending order.
    pub(crate) fn offsets_of(&self, suffix: &str) -> io::Result<Vec<Offset>> {
        let mut offsets: Vec<Offset> = self
            .disk
            .list(&self.path)?
            .iter()
            .filter_map(|entry| base_offset_of(&entry.name, suffix))
            .collect();

        offsets.sort_unstable();
        Ok(offsets)
    }

    pub(crate) fn remove_if_there(&self, path: &Path) -> io::Result<()> {
        match self.disk.remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Removes all files of a segment.
    pub(crate) fn remove_segment(&self, base_offset: Offset) -> io::Result<()> {
        SEGMENT_SUFFIXES
            .iter()
            .try_for_each(|suffix| self.remove_if_there(&self.file(base_offset, suffix)))
    }

    /// Renames all files of a segment for deletion. Current readers can continue, and the next start deletes the files.
    /// Returns the new names.
    pub(crate) fn rename_segment_for_deletion(
        &self,
        base_offset: Offset,
    ) -> io::Result<Vec<PathBuf>> {
        let mut renamed = Vec::new();
        for suffix in SEGMENT_SUFFIXES {
            renamed.extend(self.rename_for_deletion(&self.file(base_offset, suffix))?);
        }
        Ok(renamed)
    }

    /// Renames a file that is to be deleted, if it exists. Returns the new name.
    pub(crate) fn rename_for_deletion(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        let mut name = OsString::from(path.as_os_str());
        name.push(DELETED_SUFFIX);

        match self.disk.rename(path, Path::new(&name)) {
            Ok(()) => Ok(Some(name.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            // A full disk may have no room for the longer name.
            Err(error) if Fault::of(&error) == Fault::Shortage => {
                self.disk.remove_file(path).map(|()| None)
            }
            Err(error) => Err(error),
        }
    }

    /// Makes the names in the folder durable against a crash of the machine.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.disk.sync_directory(&self.path)
    }
}

/// Parses the base offset from the name of a file with this suffix.
pub(crate) fn base_offset_of(name: &str, suffix: &str) -> Option<Offset> {
    let digits = name.strip_suffix(suffix)?.strip_suffix('.')?;
    let plain = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !plain {
        return None;
    }

    digits.parse().ok().map(Offset)
}

/// Whether a file contains data that a recovery has removed from the log: `OFFSET.log.damaged` or
/// `OFFSET.log.N.damaged`.
pub(crate) fn is_damaged_tail(name: &str) -> bool {
    name.strip_suffix(DAMAGED_SUFFIX).is_some_and(|name| {
        let numbered = name
            .rsplit_once('.')
            .filter(|(_, number)| number.parse::<u32>().is_ok());
        base_offset_of(numbered.map_or(name, |(name, _)| name), "log").is_some()
    })
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    #[test]
    fn log_file_names_have_twenty_digits_and_the_suffix() {
        assert_eq!(
            base_offset_of("00000000000000000042.log", "log"),
            Some(Offset(42))
        );
        assert_eq!(
            base_offset_of("09223372036854775807.index", "index"),
            Some(Offset(i64::MAX))
        );

        for strange in [
            "42.log",
            "0000000000000000004x.log",
            "+0000000000000000042.log",
            "00000000000000000042log",
            "00000000000000000042.log.swap",
            "99999999999999999999.log",
        ] {
            assert_eq!(base_offset_of(strange, "log"), None, "{strange}");
        }
    }

    #[test]
    fn set_aside_renames_all_existing_files_of_a_segment() {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/p")).unwrap();

        let folder = Folder {
            disk: disk.clone(),
            path: "/p".into(),
            open_files: OpenFiles::of(&*disk),
        };

        for suffix in ["log", "index", "snapshot"] {
            disk.replace_file(&folder.file(Offset(7), suffix), b"x")
                .unwrap();
        }

        assert_eq!(folder.offsets_of("log").unwrap(), [Offset(7)]);

        let renamed = folder.rename_segment_for_deletion(Offset(7)).unwrap();
        assert_eq!(renamed.len(), 3);
        assert!(
            renamed
                .iter()
                .all(|path| disk.facts(path).unwrap().is_some())
        );
        assert_eq!(folder.offsets_of("log").unwrap(), []);
        assert!(
            folder
                .rename_segment_for_deletion(Offset(7))
                .unwrap()
                .is_empty()
        );

        folder.remove_segment(Offset(7)).unwrap();
    }
}

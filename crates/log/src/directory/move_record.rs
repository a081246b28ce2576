//! `partition.move`: names the log directories between which a replica is being moved. It is in the folders of both, so
//! that a start after a crash can tell an interrupted move from a folder that an operator has copied, and a partition
//! that has just moved to an offline directory from one whose log is missing.

use std::io;
use std::path::{Path, PathBuf};

use dohle_model::{DirectoryId, TopicId, Uuid};
use dohle_seams::Disk;

const FILE_NAME: &str = "partition.move";

/// The content of `partition.move`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveRecord {
    /// The topic of the partition.
    pub topic_id: TopicId,
    /// The directory that holds the replica until the move is complete.
    pub source: DirectoryId,
    /// The directory that holds the replica afterwards.
    pub target: DirectoryId,
}

fn file_in(folder: &Path) -> PathBuf {
    folder.join(FILE_NAME)
}

impl MoveRecord {
    fn decode(text: &str) -> Option<Self> {
        let id = |name: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))?
                .parse::<Uuid>()
                .ok()
        };

        Some(Self {
            topic_id: TopicId(id("topic_id")?),
            source: DirectoryId(id("source")?),
            target: DirectoryId(id("target")?),
        })
    }

    /// Reads the record in a partition's folder. Returns `None` if there is none, or if it is damaged.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn read(disk: &dyn Disk, folder: &Path) -> io::Result<Option<Self>> {
        match disk.read_to_end(&file_in(folder)) {
            Ok(bytes) => Ok(Self::decode(&String::from_utf8_lossy(&bytes))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Durably writes the record to a partition's folder. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn write(&self, disk: &dyn Disk, folder: &Path) -> io::Result<()> {
        let Self {
            topic_id,
            source,
            target,
        } = self;
        let text =
            format!("version: 0\ntopic_id: {topic_id}\nsource: {source}\ntarget: {target}\n");
        disk.replace_file(&file_in(folder), text.as_bytes())
    }

    /// Removes the record from a partition's folder, if there is one.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn remove(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
        match disk.remove_file(&file_in(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    #[test]
    fn record_is_read_back_until_it_is_removed() {
        let disk = SimulatedDisk::new(1);
        let folder = Path::new("/a/orders-0");
        disk.create_directories(folder).unwrap();

        let id = |number: u8| Uuid([number; 16]);
        let record = MoveRecord {
            topic_id: TopicId(id(6)),
            source: DirectoryId(id(7)),
            target: DirectoryId(id(8)),
        };
        assert_eq!(MoveRecord::read(&*disk, folder).unwrap(), None);

        record.write(&*disk, folder).unwrap();
        assert_eq!(MoveRecord::read(&*disk, folder).unwrap(), Some(record));

        disk.replace_file(&file_in(folder), b"version: 0\nsource: ")
            .unwrap();
        assert_eq!(MoveRecord::read(&*disk, folder).unwrap(), None, "damaged");

        MoveRecord::remove(&*disk, folder).unwrap();
        MoveRecord::remove(&*disk, folder).unwrap();
        assert_eq!(MoveRecord::read(&*disk, folder).unwrap(), None);
    }
}

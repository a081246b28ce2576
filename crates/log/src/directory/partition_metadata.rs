//! `partition.metadata`: the id of the topic that a partition's folder belongs to, and the cluster that placed it
//! there.
//!
//! Apache Kafka reads the first two lines and ignores the others, which are specific to Dohle. They distinguish the
//! folder of a deleted topic from one whose origin is unknown: a topic that is missing in the metadata counts as
//! deleted only if the folder names this cluster and a metadata offset that has been reached.

use std::io;
use std::path::Path;

use dohle_model::TopicId;
use dohle_seams::Disk;

use crate::error::LogError;

pub(crate) const FILE_NAME: &str = "partition.metadata";

/// The content of `partition.metadata`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The topic.
    pub topic_id: TopicId,
    /// The metadata that placed the partition here. `None` in folders created by Apache Kafka or early releases.
    pub placed_by: Option<PartitionOrigin>,
}

/// The metadata that placed a partition in its folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOrigin {
    /// The id of the cluster.
    pub cluster_id: String,
    /// A metadata offset at which the partition existed.
    pub metadata_offset: i64,
}

impl PartitionMetadata {
    /// Whether the folder is that of a topic, even if one character of the id is damaged. Ids are random, so those of
    /// two topics are never that close.
    #[must_use]
    pub fn belongs_to(&self, topic_id: TopicId) -> bool {
        if self.topic_id == topic_id {
            return true;
        }

        let found = self.topic_id.to_string();
        let expected = topic_id.to_string();
        let differences = found.bytes().zip(expected.bytes()).filter(|(a, b)| a != b);
        differences.count() == 1
    }

    fn encode(&self) -> String {
        let mut text = format!("version: 0\ntopic_id: {}\n", self.topic_id);

        if let Some(PartitionOrigin {
            cluster_id,
            metadata_offset,
        }) = &self.placed_by
        {
            text.push_str(&format!(
                "cluster_id: {cluster_id}\nmetadata_offset: {metadata_offset}\n"
            ));
        }

        text
    }

    /// Parses the file. Returns `None` if the text contains no topic id.
    fn decode(text: &str) -> Option<Self> {
        let value = |name: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
                .map(str::trim)
        };
        let placed_by = (|| {
            Some(PartitionOrigin {
                cluster_id: value("cluster_id")?.to_owned(),
                metadata_offset: value("metadata_offset")?.parse().ok()?,
            })
        })();

        Some(Self {
            topic_id: TopicId(value("topic_id")?.parse().ok()?),
            placed_by,
        })
    }
}

/// Reads the file. Returns `None` if it does not exist.
pub(crate) fn read(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<PartitionMetadata>, LogError> {
    let path = directory.join(FILE_NAME);
    let text = match disk.read_to_end(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(LogError::Storage { path, source }),
    };

    let reason = "it contains no topic id. Restore the file, or delete it if the folder belongs to the current topic \
                  with this name: it is then written again";
    PartitionMetadata::decode(&text)
        .map(Some)
        .ok_or_else(|| LogError::Malformed {
            path,
            reason: reason.to_owned(),
        })
}

/// Writes and syncs the file.
pub(crate) fn write(
    disk: &dyn Disk,
    directory: &Path,
    metadata: &PartitionMetadata,
) -> io::Result<()> {
    disk.replace_file(&directory.join(FILE_NAME), metadata.encode().as_bytes())
}

/// Checks the topic id in the file, or writes and syncs the file if it does not exist or the id is damaged.
pub(crate) fn check_or_write(
    disk: &dyn Disk,
    directory: &Path,
    topic_id: TopicId,
) -> Result<(), LogError> {
    match read(disk, directory)? {
        Some(PartitionMetadata {
            topic_id: found, ..
        }) if found == topic_id => Ok(()),
        Some(damaged) if damaged.belongs_to(topic_id) => {
            let path = directory.join(FILE_NAME);
            let found = damaged.topic_id;
            tracing::warn!(path = %path.display(), %found, %topic_id, "a topic id is damaged; writing it again");

            let corrected = PartitionMetadata {
                topic_id,
                ..damaged
            };
            write(disk, directory, &corrected).map_err(LogError::storage(path))
        }
        Some(PartitionMetadata {
            topic_id: found, ..
        }) => Err(LogError::TopicId {
            path: directory.join(FILE_NAME),
            found,
            expected: topic_id,
        }),
        None => {
            let metadata = PartitionMetadata {
                topic_id,
                placed_by: None,
            };
            write(disk, directory, &metadata).map_err(LogError::storage(directory.join(FILE_NAME)))
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;

    use super::*;

    #[test]
    fn placement_is_optional() {
        let placed_by = Some(PartitionOrigin {
            cluster_id: "MkU3OEVBNTcwNTJENDM2Qg".to_owned(),
            metadata_offset: 17,
        });
        for placed_by in [placed_by, None] {
            let metadata = PartitionMetadata {
                topic_id: TopicId(Uuid([7; 16])),
                placed_by,
            };
            assert_eq!(
                PartitionMetadata::decode(&metadata.encode()),
                Some(metadata)
            );
        }

        let kafkas = "version: 0\ntopic_id: Ug8ag8kFRU-2IdRvKQjfjw";
        assert_eq!(PartitionMetadata::decode(kafkas).unwrap().placed_by, None);

        for damaged in ["", "\0\0\0\0", "version: 0\n", "version: 0\ntopic_id: Ug8a"] {
            assert_eq!(PartitionMetadata::decode(damaged), None, "{damaged:?}");
        }
    }
}

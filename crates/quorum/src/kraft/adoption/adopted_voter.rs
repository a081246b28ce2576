//! The file `adopted-voter`: what a voter remembers of the Apache Kafka that it was.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use dohle_seams::Disk;
use serde_json::{Value, json};

use crate::consensus::types::{LogId, log_id};

const FILE: &str = "adopted-voter";

/// The content of the file. It stays after the way back has ended, because the quorum goes on knowing this voter by its
/// id alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdoptedVoter {
    /// The last record of Apache Kafka's log.
    pub(crate) last: LogId,
    /// When that last record was written, in milliseconds since 1970.
    pub(crate) last_written_at_ms: i64,
    /// The end offset of Apache Kafka's checkpoint, or 0.
    pub(crate) checkpoint_end: u64,
    /// The last epoch that Apache Kafka knew.
    pub(crate) epoch: u64,
    /// The highest level of each feature that both Apache Kafka and this release support.
    pub(crate) highest_levels: BTreeMap<String, i16>,
    /// The latest epoch in which a leader of Apache Kafka was seen to have committed, or 0.
    pub(crate) kafka_committed_in: u64,
    /// Whether the way back has ended.
    pub(crate) is_finalized: bool,
}

impl AdoptedVoter {
    /// Reads the file in `folder`. `None` if the folder does not belong to an adopted voter. Blocks.
    pub(crate) fn read(disk: &dyn Disk, folder: &Path) -> io::Result<Option<Self>> {
        let path = folder.join(FILE);
        let bytes = match disk.read_to_end(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other?,
        };

        let malformed = || {
            let reason = format!("{} is malformed: restore it from a backup", path.display());
            io::Error::new(io::ErrorKind::InvalidData, reason)
        };
        Self::parse(&bytes).map(Some).ok_or_else(malformed)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let file: Value = serde_json::from_slice(bytes).ok()?;
        let number = |name: &str| file.get(name)?.as_u64();
        let level = |(name, level): (&String, &Value)| {
            Some((name.clone(), i16::try_from(level.as_i64()?).ok()?))
        };
        number("version").filter(|version| *version == 0)?;

        Some(Self {
            last: log_id(number("lastEpoch")?, number("lastOffset")?),
            last_written_at_ms: file.get("lastTimestamp")?.as_i64()?,
            checkpoint_end: number("checkpointEndOffset")?,
            epoch: number("leaderEpoch")?,
            highest_levels: file
                .get("highestLevels")?
                .as_object()?
                .iter()
                .map(level)
                .collect::<Option<_>>()?,
            kafka_committed_in: number("kafkaCommittedInEpoch")?,
            is_finalized: file.get("finalized")?.as_bool()?,
        })
    }

    /// Replaces the file in `folder`, atomically and durably. Blocks.
    pub(crate) fn write(&self, disk: &dyn Disk, folder: &Path) -> io::Result<()> {
        let file = json!({
            "version": 0, "lastEpoch": self.last.leader_id.term, "lastOffset": self.last.index,
            "lastTimestamp": self.last_written_at_ms, "checkpointEndOffset": self.checkpoint_end, "leaderEpoch": self.epoch,
            "highestLevels": self.highest_levels, "kafkaCommittedInEpoch": self.kafka_committed_in,
            "finalized": self.is_finalized
        });

        disk.replace_file(&folder.join(FILE), format!("{file}\n").as_bytes())
    }

    /// Whether a majority of Apache Kafka's voters has everything that was committed of a log that ends with `last`.
    pub(crate) fn is_superseded(&self, last: &LogId) -> bool {
        self.kafka_committed_in > last.leader_id.term
    }
}

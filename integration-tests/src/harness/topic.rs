//! Describes a topic under load, from which the ledger knows what to expect of it.

use std::time::Duration;

use anyhow::Result;

use crate::observer::Observer;

/// What removes records from a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cleanup {
    /// Nothing does during a run.
    Never,
    /// Retention does, after this time. No reader may be further behind.
    Delete(Duration),
    /// Compaction does, and keeps tombstones for this time. The records are those of [`super::compacted::entry`].
    Compact(Duration),
}

/// A topic under load.
#[derive(Debug, Clone, Copy)]
pub struct Topic {
    /// The topic's name.
    pub name: &'static str,
    /// The number of partitions.
    pub partitions: i32,
    /// What removes its records.
    pub cleanup: Cleanup,
    /// The topic that a client copies into this one, partition by partition, in transactions.
    pub original: Option<&'static str>,
    /// Whether that client is Kafka Streams, which appends to each value how many records its partition has had.
    pub is_counted: bool,
    /// Whether a mirror has it, too.
    pub is_mirrored: bool,
    /// Its further settings.
    pub settings: &'static [(&'static str, &'static str)],
}

impl Topic {
    /// A topic that producers write, and that keeps its records.
    #[must_use]
    pub const fn new(name: &'static str, partitions: i32) -> Self {
        Self {
            name,
            partitions,
            cleanup: Cleanup::Never,
            original: None,
            is_counted: false,
            is_mirrored: false,
            settings: &[],
        }
    }

    /// Whether compaction removes its records.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        matches!(self.cleanup, Cleanup::Compact(_))
    }

    /// Creates the topic with the cluster's default number of replicas.
    ///
    /// # Errors
    /// The cluster refuses it, or does not answer in time.
    pub fn create(&self, observer: &Observer) -> Result<()> {
        let milliseconds;
        let mut settings = self.settings.to_vec();
        match self.cleanup {
            Cleanup::Never => {}
            Cleanup::Delete(retention) => {
                milliseconds = retention.as_millis().to_string();
                settings.push(("retention.ms", &milliseconds));

                // Kafka Streams passes on the time of its input, by which its output would expire early.
                if self.original.is_some() {
                    settings.push(("message.timestamp.type", "LogAppendTime"));
                }
            }
            Cleanup::Compact(retention) => {
                milliseconds = retention.as_millis().to_string();
                settings.push(("cleanup.policy", "compact"));
                settings.push(("delete.retention.ms", &milliseconds));
            }
        }

        observer.create_topic(self.name, self.partitions, &settings)
    }
}

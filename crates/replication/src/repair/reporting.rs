//! What operators learn about damage, and how they accept a loss.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_log::DamageKind;
use dohle_model::{BrokerId, Offset, TopicPartition};
use dohle_protocol::ErrorCode;

use crate::completeness::Wait;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::partition::role::Standing;
use crate::repair::Repairs;
use crate::repair::waiting::wait_after_loss;

const NO_LEADER: &str = "the partition has no leader; if that lasts while all its replicas run, an unclean election chooses the best log";

/// What can become of records that a replica lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Prospect {
    /// Another replica has the records, or may have them.
    Repair {
        /// Why the repair has to wait, if it has.
        obstacle: Option<String>,
    },
    /// None of the replicas that answer can provide the records.
    Lost {
        /// The replicas that do not answer.
        absent: Vec<BrokerId>,
    },
    /// The records were lost from the end of the log, and other records get their offsets.
    Reused,
}

impl Prospect {
    /// Whether all replicas are known to lack the records.
    #[must_use]
    pub fn is_final(&self) -> bool {
        match self {
            Self::Repair { .. } => false,
            Self::Lost { absent } => absent.is_empty(),
            Self::Reused => true,
        }
    }
}

/// Records that a replica of this broker lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamageReport {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// What can become of the records.
    pub prospect: Prospect,
}

/// Why a loss was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum AcceptLossError {
    /// The replica does not count these records as lost.
    #[error(
        "these records are not known to be lost: they have been repaired, or another replica may have them"
    )]
    NotLost,
    /// Some replicas have not answered.
    #[error("the brokers {0:?} may have these records, and do not answer")]
    Absent(Vec<i32>),
    /// The disk has failed, or is full.
    #[error("the decision cannot be stored: {0}")]
    Storage(#[from] std::io::Error),
}

impl AcceptLossError {
    /// The error code returned to the client.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::NotLost => ErrorCode::InvalidRequest,
            Self::Absent(_) => ErrorCode::ReplicaNotAvailable,
            Self::Storage(_) => ErrorCode::KafkaStorageError,
        }
    }
}

impl Repairs {
    /// See [`ReplicaManager::damage`](crate::ReplicaManager::damage).
    pub(crate) fn damage(&self) -> Vec<DamageReport> {
        let damaged: Vec<_> = self
            .damaged
            .lock()
            .values()
            .filter_map(|(it, _)| it.upgrade())
            .collect();

        let image = self.replicas.newest_image();
        let wait_of = |partition: &Partition| {
            let topic = image.topic_by_id(partition.topic_id())?;
            wait_after_loss(
                partition,
                self.replicas.node_id(),
                topic.partition(partition.index())?,
                &image,
            )
        };

        damaged
            .iter()
            .filter(|it| !it.is_closed())
            .flat_map(|partition| self.damage_reports(partition, wait_of(partition)))
            .collect()
    }

    /// See [`ReplicaManager::partitions_being_checked`](crate::ReplicaManager::partitions_being_checked).
    pub(crate) fn partitions_being_checked(&self) -> Vec<Arc<Partition>> {
        self.replicas.shared().checks.partitions()
    }

    /// See [`ReplicaManager::last_check_age`](crate::ReplicaManager::last_check_age).
    pub(crate) fn last_check_age(&self, directory: &HostedDirectory) -> Option<Duration> {
        directory
            .log_directory()
            .check_progress()
            .completed_ms
            .map(|time_ms| self.age_of(time_ms))
    }

    /// See [`ReplicaManager::unchecked_time`](crate::ReplicaManager::unchecked_time).
    pub(crate) fn unchecked_time(&self, directory: &HostedDirectory) -> Option<Duration> {
        let progress = directory.log_directory().check_progress();
        progress
            .completed_ms
            .or(progress.began_ms)
            .map(|time_ms| self.age_of(time_ms))
    }

    /// The time since `time_ms`, or 0 if that is in the future.
    pub(super) fn age_of(&self, time_ms: i64) -> Duration {
        let age_ms = self
            .replicas
            .environment()
            .clock
            .now_ms()
            .saturating_sub(time_ms);
        Duration::from_millis(u64::try_from(age_ms).unwrap_or(0))
    }

    /// See [`ReplicaManager::repaired_segments`](crate::ReplicaManager::repaired_segments).
    pub(crate) fn repaired_segments(&self) -> u64 {
        self.repaired_segments.load(Ordering::Relaxed)
    }

    /// The damage of a replica, whose partition may `wait` because of a lost end.
    fn damage_reports(&self, partition: &Partition, wait: Option<Wait>) -> Vec<DamageReport> {
        let diagnosis = self.diagnosis(partition);
        let repair = Prospect::Repair {
            obstacle: diagnosis.obstacle,
        };
        let lost = Prospect::Lost {
            absent: diagnosis.absent,
        };

        let mut reports: Vec<DamageReport> = Vec::new();
        let mut add = |offsets: Range<Offset>, prospect: &Prospect| match reports.last_mut() {
            _ if offsets.is_empty() => {}
            Some(last) if last.offsets.end == offsets.start && last.prospect == *prospect => {
                last.offsets.end = offsets.end
            }
            _ => {
                let topic_partition = partition.topic_partition().clone();
                reports.push(DamageReport {
                    topic_partition,
                    offsets,
                    prospect: prospect.clone(),
                });
            }
        };

        for damage in partition.reader().damage() {
            let Range { mut start, end } = damage.offsets;

            match damage.kind {
                DamageKind::Accepted => {}
                DamageKind::Reused => add(start..end, &Prospect::Reused),
                DamageKind::LostEnd => {
                    let obstacle = match wait {
                        Some(wait) => Some(wait.to_string()),
                        None if partition.standing() == Standing::Idle => {
                            Some(NO_LEADER.to_owned())
                        }
                        None => None,
                    };
                    add(start..end, &Prospect::Repair { obstacle });
                }
                DamageKind::Unreadable => {
                    for offsets in diagnosis.lost.iter().filter(|offsets| offsets.start < end) {
                        add(start..offsets.start, &repair);
                        add(start.max(offsets.start)..offsets.end.min(end), &lost);
                        start = start.max(offsets.end);
                    }

                    add(start..end, &repair);
                }
            }
        }

        reports
    }

    /// See [`ReplicaManager::accept_loss`](crate::ReplicaManager::accept_loss).
    pub(crate) fn accept_loss(
        &self,
        partition: &Arc<Partition>,
        offsets: &Range<Offset>,
        ignores_absent: bool,
    ) -> Result<(), AcceptLossError> {
        // Retention may have raised the start since the operator has seen it.
        let start = offsets.start.max(partition.reader().log_start_offset());
        let includes = |report: &DamageReport| {
            report.offsets.start <= start && offsets.end <= report.offsets.end
        };
        let mut reports = self
            .damage_reports(partition, None)
            .into_iter()
            .filter(includes);
        let report = reports.find(|report| !matches!(report.prospect, Prospect::Repair { .. }));
        let report = report.ok_or(AcceptLossError::NotLost)?;
        if start >= offsets.end {
            return Err(AcceptLossError::NotLost);
        }

        match report.prospect {
            Prospect::Lost { absent } if !absent.is_empty() && !ignores_absent => Err(
                AcceptLossError::Absent(absent.iter().map(|id| id.0).collect()),
            ),
            Prospect::Reused => Ok(partition.accept_reuse(offsets)?),
            _ => Ok(self.give_up(partition, &(start..offsets.end))?),
        }
    }
}

//! Repairs the damaged replicas of a broker, one at a time.
//!
//! A round first asks the other replicas of all of them, so that no change of a leader waits for a long repair.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_log::{DamagedSegment, RepairPlan, RepairStep, RepairedSegment};
use dohle_metadata::PartitionImage;
use dohle_model::{BrokerId, Offset};
use dohle_protocol::messages::FetchRepairResponse;
use dohle_seams::{Backoff, without_path};
use tokio::time::timeout;

use super::checking::on_disk;
use super::sources::{Sources, Supply};
use super::{Diagnosis, STEP_BYTES, pace};
use crate::partition::Partition;
use crate::partition::following::Follower;
use crate::partition::removal::RemovalError;
use crate::repair::{Repairs, can_leave_isr, needs_repair};
use crate::traffic::rate_limit::RateLimit;

/// The delays between the rounds while damage remains.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// A log of this size is copied in about a second, for which producers may wait.
const QUICK_RESYNC_BYTES: u64 = 32 * 1024 * 1024;

/// Why a segment was not repaired.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    /// The next round decides again.
    #[error("the partition has changed meanwhile")]
    Outdated,
    #[error("the disk has no room for a new segment of {0} bytes")]
    NoRoom(u64),
    #[error("the new segment cannot be written: {0}")]
    Storage(#[from] io::Error),
}

/// A damaged replica during one round.
struct Patient {
    repairs: Arc<Repairs>,
    partition: Arc<Partition>,
    sources: Sources,
    /// The segments that can be improved now.
    repairable: Vec<DamagedSegment>,
}

/// Repairs replicas until the repairs are dropped.
pub(crate) async fn run(repairs: Weak<Repairs>, limit: Arc<RateLimit>) {
    let new_damage = repairs
        .upgrade()
        .map(|repairs| Arc::clone(&repairs.has_new_damage));
    let Some(new_damage) = new_damage else {
        return;
    };

    let mut rounds = 0;
    loop {
        let Some(repairs) = repairs.upgrade() else {
            return;
        };

        let mut patients = Vec::new();
        for partition in repairs.damaged_partitions() {
            patients.extend(repairs.examine(partition).await);
        }

        for patient in patients {
            if patient.repair(&limit).await > 0 {
                rounds = 0;
            }
        }

        let is_healthy = repairs.damaged_partitions().is_empty();
        drop(repairs);

        let delay = if is_healthy {
            Duration::MAX
        } else {
            BACKOFF.delay_after(rounds)
        };
        let has_new_damage = timeout(delay, new_damage.notified()).await.is_ok();
        rounds = if has_new_damage {
            0
        } else {
            rounds.saturating_add(1)
        };
    }
}

impl Repairs {
    /// Returns the replicas that still have damage, and forgets the others.
    fn damaged_partitions(&self) -> Vec<Arc<Partition>> {
        let mut damaged = self.damaged.lock();
        let mut remaining = Vec::new();
        damaged.retain(|_, (partition, _)| {
            let Some(partition) = partition.upgrade().filter(|it| !it.is_closed()) else {
                return false;
            };

            if !needs_repair(&partition) {
                self.compactor.on_repaired(&partition);
                // It may lead again.
                partition.directory().notify();
                return false;
            }

            remaining.push(partition);
            true
        });

        remaining
    }

    /// Asks the other replicas what they can do for a damaged one, and notes their answers.
    async fn examine(self: &Arc<Self>, partition: Arc<Partition>) -> Option<Patient> {
        let image = self.replicas.newest_image();
        let placed = image
            .topic_by_id(partition.topic_id())?
            .partition(partition.index())?;
        let others = placed
            .replicas
            .iter()
            .copied()
            .filter(|id| *id != self.replicas.node_id());
        let (live, down) =
            others.partition(|id| image.broker(*id).is_some_and(|broker| !broker.fenced));
        let mut sources = Sources::new(
            Arc::clone(self.replicas.peers()),
            Arc::clone(&partition),
            live,
            down,
        );

        on_disk(&partition, |it| it.forget_refetched_end()).await?;

        let unopened = on_disk(&partition, |it| retry_unopened_segments(it)).await?;

        let segments = partition.reader().damaged_segments();
        let holes: Vec<_> = segments
            .iter()
            .flat_map(|segment| segment.unreadable.clone())
            .collect();

        let mut diagnosis = Diagnosis::default();
        let mut repairable: Vec<_> = segments
            .iter()
            .filter(|it| it.unreadable.is_empty())
            .cloned()
            .collect();

        if let (Some(first), Some(last)) = (holes.first(), holes.last()) {
            let is_compacted = partition.is_compacted();
            // A compacted log is copied as a whole, so a replica that ends before one of the holes is of no use.
            let asked_offset = if is_compacted {
                last.end.plus(-1)
            } else {
                first.start
            };
            let answers = sources.ask_all(asked_offset).await;

            let is_healthy = |(id, answer): &&(BrokerId, FetchRepairResponse)| {
                let is_whole_compacted_log =
                    is_compacted && (answer.is_gap || placed.isr.contains(id));
                !answer.has_damage && (is_whole_compacted_log || !answer.records.is_empty())
            };
            let healthy: Vec<_> = answers
                .iter()
                .filter(is_healthy)
                .map(|(id, _)| *id)
                .collect();

            // Apache Kafka and earlier releases never answer, and are more likely to be whole than this replica.
            diagnosis.better_leaders = healthy.iter().chain(&sources.absent).copied().collect();

            if unopened.is_some() {
                // The file may have all its records, so they are neither replaced nor reported as lost.
                diagnosis.obstacle = unopened;
            } else if !is_compacted {
                let surveyed =
                    survey(self, &partition, &segments, &mut sources, &mut diagnosis).await?;
                repairable.extend(surveyed);
            } else if healthy.is_empty() && placed.leader == Some(self.replicas.node_id()) {
                // Only the leader gives up records. The others then copy its log, so that all end up equal.
                diagnosis.lost = holes;
            } else {
                // If a leader that cannot report its health is damaged, too, an intact replica remains.
                let has_silent_leader =
                    placed.leader.is_some_and(|id| sources.absent.contains(&id));
                let trusts_silent = has_silent_leader && !healthy.is_empty();
                let copying = self
                    .copy_again(&partition, placed, answers, trusts_silent)
                    .await;
                diagnosis.obstacle = copying.err().map(str::to_owned);
            }

            let running = sources
                .absent
                .iter()
                .find(|id| image.is_active(**id) && placed.isr.contains(id));
            if !diagnosis.lost.is_empty()
                && let Some(id) = running
            {
                diagnosis.lost.clear();
                diagnosis.obstacle = Some(format!(
                    "broker {id} is in sync and provides no records; if it runs Apache Kafka or an earlier release, copy \
                     this replica again"
                ));
            }

            diagnosis.absent.clone_from(&sources.absent);
            diagnosis.absent.sort_unstable();
        }

        if !repairable.is_empty() && diagnosis.obstacle.is_none() {
            // The obstacle of the last attempt holds until another one has ended.
            diagnosis.obstacle = self.diagnosis(&partition).obstacle;
        }

        self.set_diagnosis(&partition, diagnosis);
        Some(Patient {
            repairs: Arc::clone(self),
            partition,
            sources,
            repairable,
        })
    }

    /// Lets a follower copy a compacted log again: replicas compact at different times, so their segments do not fit
    /// together. With `trusts_silent`, a leader that has not answered will do. Returns what stands in the way.
    async fn copy_again(
        &self,
        partition: &Arc<Partition>,
        placed: &PartitionImage,
        answers: Vec<(BrokerId, FetchRepairResponse)>,
        trusts_silent: bool,
    ) -> Result<(), &'static str> {
        let of_leader = answers
            .iter()
            .find(|(id, answer)| Some(*id) == placed.leader && !answer.has_damage);

        let start = if let Some((_, answer)) = of_leader {
            Offset(answer.log_start_offset.max(0))
        } else if trusts_silent {
            partition.reader().log_start_offset()
        } else {
            if let Some(followed) = partition.followed() {
                Follower::new(partition, followed.leader_epoch).end_resync_for_repair();
            }

            return Err(
                "a compacted log is copied again once a healthy replica leads, or its leader's loss is accepted",
            );
        };

        if partition.is_resyncing() {
            return Ok(());
        }

        let own = self.replicas.node_id();
        if placed.isr.contains(&own) {
            let goes_first = |(id, answer): &(BrokerId, FetchRepairResponse)| {
                answer.has_damage && *id < own && placed.isr.contains(id)
            };
            if answers.iter().any(goes_first) {
                return Err("another damaged replica is copied again first");
            }

            if !can_leave_isr(partition, placed)
                && partition.reader().size_bytes() > QUICK_RESYNC_BYTES
            {
                return Err(
                    "copying the compacted log again would leave fewer in-sync replicas than min.insync.replicas",
                );
            }
        }

        let leader_epoch = placed.leader_epoch;
        let begin = move |partition: &Arc<Partition>| {
            Follower::new(partition, leader_epoch).begin_resync_for_repair(start)
        };
        on_disk(partition, begin).await;
        Ok(())
    }

    /// Notes what the other replicas have answered, and logs what is new about it.
    fn set_diagnosis(&self, partition: &Partition, diagnosis: Diagnosis) {
        let before = self.diagnosis(partition);
        if before == diagnosis {
            return;
        }

        let topic_partition = partition.topic_partition();

        if diagnosis.absent.is_empty()
            && (before.lost != diagnosis.lost || !before.absent.is_empty())
        {
            for offsets in &diagnosis.lost {
                tracing::error!(
                    %topic_partition,
                    first_offset = offsets.start.0,
                    last_offset = offsets.end.0 - 1,
                    "no replica can provide damaged records; reading them fails until `dohle recover accept-loss`"
                );
            }
        }

        if before.obstacle.is_none()
            && let Some(obstacle) = &diagnosis.obstacle
        {
            tracing::warn!(%topic_partition, obstacle, "the repair of a replica has to wait");
        }

        let has_other_leaders = before.better_leaders != diagnosis.better_leaders;
        if let Some((_, known)) = self.damaged.lock().get_mut(&partition.key()) {
            *known = diagnosis;
        }

        if has_other_leaders {
            partition.directory().notify();
        }
    }

    /// Lets readers skip damaged records. Blocks.
    pub(super) fn give_up(
        &self,
        partition: &Arc<Partition>,
        offsets: &Range<Offset>,
    ) -> io::Result<()> {
        partition.give_up(offsets)?;
        self.note_damage(partition);
        Ok(())
    }

    /// Puts a repaired segment in the place of the damaged one. Blocks.
    fn replace_damaged(
        &self,
        partition: &Partition,
        repaired: RepairedSegment,
    ) -> Result<(), RepairError> {
        match partition.replace_damaged(repaired) {
            Ok(()) => {}
            Err(RemovalError::Outdated | RemovalError::Forbidden(_)) => {
                return Err(RepairError::Outdated);
            }
            Err(RemovalError::Storage(error)) => return Err(error.into()),
        }

        self.count_repair(partition);
        partition.wake_watchers();
        Ok(())
    }
}

/// Finds the segments for which another replica or the bucket has records, and notes which records none of them has.
async fn survey(
    repairs: &Arc<Repairs>,
    partition: &Arc<Partition>,
    segments: &[DamagedSegment],
    sources: &mut Sources,
    diagnosis: &mut Diagnosis,
) -> Option<Vec<DamagedSegment>> {
    let mut repairable = Vec::new();
    'segments: for segment in segments {
        for mut hole in segment.unreadable.iter().cloned() {
            while !hole.is_empty() {
                let end = match sources.supply(&hole).await {
                    Supply::Records(_) if hole.start < partition.confirmed_end() => {
                        repairable.push(segment.clone());
                        continue 'segments;
                    }
                    Supply::Records(_) => {
                        diagnosis.obstacle = Some(
                            "no leader has confirmed yet that the records are committed".to_owned(),
                        );
                        continue 'segments;
                    }
                    Supply::Unknown(reason) => {
                        diagnosis.obstacle =
                            Some(format!("the bucket may have the records: {reason}"));
                        continue 'segments;
                    }
                    Supply::Unfit(end) => {
                        let obstacle = "the records of another replica do not fit the leader epochs of this one";
                        diagnosis.obstacle = Some(obstacle.to_owned());
                        end
                    }
                    Supply::Nothing {
                        end,
                        is_accepted: true,
                    } => {
                        let accepted = hole.start..end;
                        let repairs = Arc::clone(repairs);
                        on_disk(partition, move |it| repairs.give_up(it, &accepted))
                            .await?
                            .ok()?;
                        end
                    }
                    Supply::Nothing {
                        end,
                        is_accepted: false,
                    } => {
                        match diagnosis.lost.last_mut() {
                            Some(last) if last.end == hole.start => last.end = end,
                            _ => diagnosis.lost.push(hole.start..end),
                        }
                        end
                    }
                };

                hole.start = end;
            }
        }
    }

    Some(repairable)
}

impl Patient {
    /// Repairs the segments that can be improved. Returns the number of segments that were replaced.
    async fn repair(mut self, limit: &RateLimit) -> usize {
        let mut count = 0;
        for segment in std::mem::take(&mut self.repairable) {
            let obstacle = match self.repair_segment(&segment, limit).await {
                Ok(()) => None,
                Err(RepairError::Outdated) => continue,
                Err(error) => Some(error.to_string()),
            };
            count += usize::from(obstacle.is_none());

            let diagnosis = Diagnosis {
                obstacle,
                ..self.repairs.diagnosis(&self.partition)
            };
            self.repairs.set_diagnosis(&self.partition, diagnosis);
        }

        count
    }

    async fn repair_segment(
        &mut self,
        segment: &DamagedSegment,
        limit: &RateLimit,
    ) -> Result<(), RepairError> {
        let base_offset = segment.offsets.start;
        let size_bytes = segment.size_bytes;
        let plan = move |partition: &Arc<Partition>| {
            check_room_for_repair(partition, size_bytes)?;
            partition
                .plan_repair(base_offset)?
                .ok_or(RepairError::Outdated)
        };
        let plan = self.on_disk(plan).await?;

        let result = match self.write_segment(&plan, limit).await {
            Ok(repaired) => {
                let repairs = Arc::clone(&self.repairs);
                self.on_disk(move |partition| repairs.replace_damaged(partition, repaired))
                    .await
            }
            Err(error) => Err(error),
        };

        if result.is_err() {
            // The folder of a closed partition may belong to another one by now. The next start removes these files.
            on_disk(&self.partition, move |_| plan.discard()).await;
        }

        result
    }

    async fn write_segment(
        &mut self,
        plan: &RepairPlan,
        limit: &RateLimit,
    ) -> Result<RepairedSegment, RepairError> {
        let plan = plan.clone();
        let mut repair = self.on_disk(move |_| Ok(plan.begin()?)).await?;
        loop {
            let advance = move |partition: &Arc<Partition>| {
                check_room_for_repair(partition, STEP_BYTES)?;
                Ok((repair.advance(STEP_BYTES)?, repair))
            };
            let (step, unfinished) = self.on_disk(advance).await?;
            repair = unfinished;

            let hole = match step {
                RepairStep::Complete => return self.on_disk(move |_| Ok(repair.finish()?)).await,
                RepairStep::Copied(size_bytes) => {
                    pace(limit, size_bytes).await;
                    continue;
                }
                RepairStep::Lacks(hole) => hole,
            };

            let committed = hole.start..hole.end.min(self.partition.confirmed_end());
            if committed.is_empty() {
                repair.leave_out(hole.end);
                continue;
            }

            match self.sources.supply(&committed).await {
                Supply::Unfit(end) | Supply::Nothing { end, .. } => repair.leave_out(end),
                Supply::Unknown(_) => repair.leave_out(committed.end),
                Supply::Records(records) => {
                    pace(limit, records.len() as u64).await;
                    repair = self
                        .on_disk(move |_| Ok(repair.add(&records, &committed).map(|()| repair)?))
                        .await?;
                }
            }
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Partition>) -> Result<T, RepairError> + Send + 'static,
    ) -> Result<T, RepairError> {
        on_disk(&self.partition, work)
            .await
            .unwrap_or(Err(RepairError::Outdated))
    }
}

/// Has the segments checked again whose files could not be opened, and now can. Returns why one of the others
/// cannot be opened, unless they are missing. Blocks.
fn retry_unopened_segments(partition: &Partition) -> Option<String> {
    let mut obstacle = None;
    for segment in partition.reader().unopened_segments() {
        let path = segment.path.display();
        let cause = match segment.error.as_ref().map(without_path) {
            Some(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Some(error) => format!("cannot open {path}: {error}; make the file readable"),
            None => {
                partition.suspect_damage(segment.base_offset);
                format!("{path} can be opened again, and is being checked")
            }
        };

        obstacle.get_or_insert(cause);
    }

    obstacle
}

/// Checks that a repair leaves the room that producers need.
fn check_room_for_repair(partition: &Partition, size_bytes: u64) -> Result<(), RepairError> {
    let space = partition
        .directory()
        .read_space(&*partition.shared.environment.disk)?;
    // Some file systems do not know their size.
    let is_short = space.total_bytes > 0 && space.usable_bytes < space.resume_bytes() + size_bytes;
    if is_short {
        Err(RepairError::NoRoom(size_bytes))
    } else {
        Ok(())
    }
}

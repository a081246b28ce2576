//! Repairs the damaged replicas of a broker, one at a time.
//!
//! A round first asks the other replicas of all of them, so that no change of a leader waits for a long repair.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_log::{DamageKind, DamagedSegment, RepairPlan, RepairStep, RepairedSegment};
use dohle_metadata::PartitionImage;
use dohle_model::{BrokerId, Offset};
use dohle_protocol::messages::FetchRepairResponse;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::record_filter::without_records;
use dohle_protocol::transactions::{TransactionCheck, encode_placeholder};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::Backoff;
use tokio::time::timeout;

use super::checking::on_disk;
use super::sources::{Sources, Supply};
use super::{Diagnosis, STEP_BYTES, pace};
use crate::partition::Partition;
use crate::partition::removal::{Removal, RemovalError};
use crate::replica_manager::ReplicaManager;
use crate::traffic::rate_limit::RateLimit;
use crate::{AppendCompletion, RequiredAcks};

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
    partition: Arc<Partition>,
    sources: Sources,
    /// The segments that can be improved now.
    repairable: Vec<DamagedSegment>,
}

/// Repairs replicas until the manager is dropped.
pub(crate) async fn run(manager: Weak<ReplicaManager>, limit: Arc<RateLimit>) {
    let repairs = manager
        .upgrade()
        .map(|manager| Arc::clone(&manager.shared().repairs));
    let Some(repairs) = repairs else {
        return;
    };

    let mut rounds = 0;
    loop {
        let Some(manager) = manager.upgrade() else {
            return;
        };

        let mut patients = Vec::new();
        for partition in manager.damaged_partitions() {
            patients.extend(manager.examine(partition).await);
        }

        for patient in patients {
            if patient.repair(&limit).await > 0 {
                rounds = 0;
            }
        }

        let is_healthy = manager.damaged_partitions().is_empty();
        drop(manager);

        let delay = if is_healthy {
            Duration::MAX
        } else {
            BACKOFF.delay_after(rounds)
        };
        let has_new_damage = timeout(delay, repairs.has_new_damage.notified())
            .await
            .is_ok();
        rounds = if has_new_damage {
            0
        } else {
            rounds.saturating_add(1)
        };
    }
}

impl ReplicaManager {
    /// Returns the replicas that still have damage, and forgets the others.
    fn damaged_partitions(&self) -> Vec<Arc<Partition>> {
        let mut damaged = self.shared().repairs.damaged.lock();
        let mut remaining = Vec::new();
        damaged.retain(|_, (partition, _)| {
            let Some(partition) = partition.upgrade().filter(|it| !it.is_closed()) else {
                return false;
            };

            if !partition.needs_repair() {
                self.compactor().on_repaired(&partition);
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
    async fn examine(&self, partition: Arc<Partition>) -> Option<Patient> {
        let image = self.newest_image();
        let placed = image
            .topic_by_id(partition.topic_id())?
            .partition(partition.index())?;
        let others = placed
            .replicas
            .iter()
            .copied()
            .filter(|id| *id != self.node_id());
        let (live, down) =
            others.partition(|id| image.broker(*id).is_some_and(|broker| !broker.fenced));
        let mut sources =
            Sources::new(Arc::clone(self.peers()), Arc::clone(&partition), live, down);

        on_disk(&partition, Partition::forget_refetched_end).await?;

        let unopened = on_disk(&partition, Partition::retry_unopened_segments).await?;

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
                let surveyed = survey(&partition, &segments, &mut sources, &mut diagnosis).await?;
                repairable.extend(surveyed);
            } else if healthy.is_empty() && placed.leader == Some(self.node_id()) {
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
            diagnosis.obstacle = partition.diagnosis().obstacle;
        }

        partition.set_diagnosis(diagnosis);
        Some(Patient {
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
            partition.end_resync_for_repair();
            return Err(
                "a compacted log is copied again once a healthy replica leads, or its leader's loss is accepted",
            );
        };

        if partition.is_resyncing() {
            return Ok(());
        }

        let own = self.node_id();
        if placed.isr.contains(&own) {
            let goes_first = |(id, answer): &(BrokerId, FetchRepairResponse)| {
                answer.has_damage && *id < own && placed.isr.contains(id)
            };
            if answers.iter().any(goes_first) {
                return Err("another damaged replica is copied again first");
            }

            if !partition.can_leave_isr(placed)
                && partition.reader().size_bytes() > QUICK_RESYNC_BYTES
            {
                return Err(
                    "copying the compacted log again would leave fewer in-sync replicas than min.insync.replicas",
                );
            }
        }

        let leader_epoch = placed.leader_epoch;
        let begin = move |partition: &Partition| {
            // If the leader has changed, the next round begins again.
            let _ = partition.as_follower(leader_epoch, |log| {
                partition.begin_resync(log, start..start, "this log has damaged records");
                Ok(())
            });
            partition.directory().notify();
        };

        on_disk(partition, begin).await;
        Ok(())
    }
}

/// Finds the segments for which another replica or the bucket has records, and notes which records none of them has.
async fn survey(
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
                        on_disk(partition, move |it| it.give_up(&accepted))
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

            self.partition.set_diagnosis(Diagnosis {
                obstacle,
                ..self.partition.diagnosis()
            });
        }

        count
    }

    async fn repair_segment(
        &mut self,
        segment: &DamagedSegment,
        limit: &RateLimit,
    ) -> Result<(), RepairError> {
        let damaged = segment.clone();
        let plan = self
            .on_disk(move |partition| partition.plan_repair(&damaged))
            .await?;
        let result = match self.write_segment(&plan, limit).await {
            Ok(repaired) => {
                self.on_disk(move |partition| partition.replace_damaged(repaired))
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
            let advance = move |partition: &Partition| {
                partition.check_room_for_repair(STEP_BYTES)?;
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
        work: impl FnOnce(&Partition) -> Result<T, RepairError> + Send + 'static,
    ) -> Result<T, RepairError> {
        on_disk(&self.partition, work)
            .await
            .unwrap_or(Err(RepairError::Outdated))
    }
}

impl Partition {
    /// Notes what the other replicas have answered, and logs what is new about it.
    fn set_diagnosis(&self, diagnosis: Diagnosis) {
        let before = self.diagnosis();
        if before == diagnosis {
            return;
        }

        let topic_partition = self.topic_partition();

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
        if let Some((_, known)) = self.repairs().damaged.lock().get_mut(&self.key()) {
            *known = diagnosis;
        }

        if has_other_leaders {
            self.directory().notify();
        }
    }

    /// The offset below which this log's records are committed, and its leader epochs are those of the leader.
    fn confirmed_end(&self) -> Offset {
        // The role stays locked, because the high watermark of another one would say nothing about these epochs.
        if let Some(_leader) = self.leader_state() {
            return self.high_watermark();
        }

        match self.follower_state() {
            Some(follower) if follower.is_compared_with_leader() => self.high_watermark(),
            Some(_) | None => Offset(0),
        }
    }

    /// Whether producers can go on without this replica in the ISR.
    pub(crate) fn can_leave_isr(&self, image: &PartitionImage) -> bool {
        image.isr.len() > usize::try_from(self.config().min_insync_replicas).unwrap_or(usize::MAX)
    }

    /// Cancels a running resync. A copy from a damaged leader would never end, and keep this replica from following
    /// meanwhile.
    fn end_resync_for_repair(&self) {
        let leader_epoch = self.followed().map(|it| it.leader_epoch);
        if let Some(leader_epoch) = leader_epoch
            && self.is_resyncing()
        {
            self.cancel_resync(leader_epoch);
            self.mark();
            self.directory().notify();
        }
    }

    /// Forgets a lost end once this follower has all that its leader has committed. Blocks.
    fn forget_refetched_end(&self) {
        let mut log = self.lock_log();
        let has_lost_end = self
            .reader()
            .damage()
            .iter()
            .any(|damage| damage.kind == DamageKind::LostEnd);
        let is_compared = self
            .follower_state()
            .is_some_and(|it| it.is_compared_with_leader());
        if has_lost_end && is_compared && !self.lags() {
            match log.forget_lost_end() {
                Ok(()) => {
                    tracing::info!(topic_partition = %self.topic_partition(), "fetched the lost end of a log again")
                }
                Err(error) => self.fail(&error),
            }
        }
    }

    /// Lets readers skip damaged records. Blocks.
    pub(super) fn give_up(&self, offsets: &Range<Offset>) -> io::Result<()> {
        let _operation = self.directory().operation();
        self.lock_log()
            .accept_loss(offsets)
            .inspect_err(|error| self.fail(error))?;
        tracing::warn!(
            topic_partition = %self.topic_partition(),
            first_offset = offsets.start.0,
            last_offset = offsets.end.0 - 1,
            "gave up damaged offsets, as an operator has decided or because all other replicas have a gap there"
        );

        if offsets.end >= self.reader().log_end_offset() {
            self.append_placeholder();
        }

        self.wake_watchers();
        self.note_damage();
        Ok(())
    }

    /// Appends an empty batch, because a reader only passes a gap when it gets the batch after it. Has no effect unless
    /// this replica leads.
    fn append_placeholder(&self) {
        let mut bytes = encode_placeholder(1, self.environment.clock.now_ms());
        if self.topic_partition().topic.is_internal() {
            // Kafka's transaction coordinator would try to parse the marker.
            let header = BatchHeader::decode(&bytes).expect("built here");
            bytes = without_records(&BatchHeader {
                attributes: 0,
                producer_id: -1,
                producer_epoch: -1,
                ..header
            });
        }

        let batch = ValidatedBatch::own(bytes, TransactionCheck::Nothing).expect("built here");
        self.enqueue_append(
            batch,
            RequiredAcks::Leader,
            &AppendCompletion::new(1),
            0,
            None,
        );
        self.drain_appends_of_others();
    }

    /// Seals and syncs a damaged segment, so that it can be replaced. Blocks.
    fn plan_repair(&self, segment: &DamagedSegment) -> Result<RepairPlan, RepairError> {
        self.check_room_for_repair(segment.size_bytes)?;

        let now_ms = self.environment.clock.now_ms();
        let base_offset = segment.offsets.start;
        if self.reader().sealed_segment(base_offset).is_none() {
            let _operation = self.directory().operation();
            self.with_open_log(|log| log.roll(now_ms))
                .transpose()
                .inspect_err(|error| self.fail(error))?;
        }

        self.flush_log()?;
        self.with_open_log(|log| log.plan_repair(base_offset, now_ms))
            .flatten()
            .ok_or(RepairError::Outdated)
    }

    /// Checks that a repair leaves the room that producers need.
    fn check_room_for_repair(&self, size_bytes: u64) -> Result<(), RepairError> {
        let space = self.directory().read_space(&*self.environment.disk)?;
        // Some file systems do not know their size.
        let is_short =
            space.total_bytes > 0 && space.usable_bytes < space.resume_bytes() + size_bytes;
        if is_short {
            Err(RepairError::NoRoom(size_bytes))
        } else {
            Ok(())
        }
    }

    /// Puts a repaired segment in the place of the damaged one. Blocks.
    fn replace_damaged(&self, repaired: RepairedSegment) -> Result<(), RepairError> {
        match self.lock_log().remove(Removal::Repair(Box::new(repaired))) {
            Ok(()) => {}
            Err(RemovalError::Outdated | RemovalError::Forbidden(_)) => {
                return Err(RepairError::Outdated);
            }
            Err(RemovalError::Storage(error)) => return Err(error.into()),
        }

        self.count_repair();
        self.wake_watchers();
        Ok(())
    }
}

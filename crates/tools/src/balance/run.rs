//! Carries moves out, a few at a time. Every change is in the journal before it is made, so that any later run can
//! finish or undo it.
//!
//! The newest run owns the journal. An older one notices that before its next change, and ends without making it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::admin::balance::{
    Journal, JournalMove, PlannedMove, Progress, RunningMove, RunningMoves,
};
use dohle_client::admin::{
    ElectionType, LogDirMoves, Replicas, ReplicationFactorChange, Results, all, counted,
};
use dohle_client::{Admin, ClientError, PartitionName};
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_seams::live::LiveRandomness;
use dohle_seams::{Backoff, RandomnessExt};
use tokio::time::{Instant, sleep};

use super::absences::{AbsentBrokers, MissingReplicas, Readiness};
use super::options::Common;
use super::progress::ProgressPrinter;
use super::stalls::StallWatch;
use super::throttles::{self, Moves};
use super::{POLL, PROPAGATION_MAX, listed, say, without_retries};
use crate::tool::{Failure, now_ms};

/// How many partitions change only their preferred leader at a time.
const REORDERED_MAX: usize = 100;
/// How long a run that may still be alive gets to finish the step that it has begun.
const HAND_OVER: Duration = Duration::from_secs(1);
/// How often a run makes sure that the brokers still have rates.
const RATES_CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long the moves of a run may make no progress, however short its timeout is. A low throttle lets minutes pass
/// between two fetches.
const STALL_MIN: Duration = Duration::from_secs(300);
/// How often a run writes the journal before it gives up against another one that keeps writing it.
const CLAIMS_MAX: usize = 5;

/// Why a run ends early.
pub(super) enum Halt {
    /// A signal has arrived, for which this is the exit status.
    Interrupted(ExitCode),
    /// Another run owns the journal.
    Superseded,
    /// The moves make no progress, as this sentence says. To cancel them could waste hours of copying.
    Stalled(String),
    Failed(Failure),
}

impl From<ClientError> for Halt {
    fn from(error: ClientError) -> Self {
        Self::Failed(error.into())
    }
}

pub(super) struct Run<'a> {
    admin: &'a Admin,
    journal: Journal,
    /// Whether the cluster can keep the journal.
    can_store_journal: bool,
    /// The brokers that have the rates of this run.
    limited: BTreeSet<i32>,
    rates_checked_at: Instant,
    /// Whether requests that start moves may be on their way.
    is_starting: bool,
    absences: AbsentBrokers,
    missing_replicas: MissingReplicas,
    stalls: StallWatch,
    /// Since when moves have been neither under way nor at their targets.
    missing_since: BTreeMap<PartitionName, Instant>,
    /// The moves that are in the journal and have perhaps never started, such as those of an earlier run.
    maybe_not_started: BTreeSet<PartitionName>,
    printer: ProgressPrinter,
}

impl<'a> Run<'a> {
    /// Begins a run, which inherits the moves and the throttles of an unfinished one. Its moves wait for a broker for
    /// up to `timeout`.
    pub(super) async fn take_over(
        admin: &'a Admin,
        draining: &BTreeSet<i32>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let (journal, can_store_journal) = match claim_journal(admin, draining).await {
            Err(ClientError::Unsupported(_)) => {
                say(
                    "This cluster cannot keep a journal. If the command is killed, its throttles stay in place.",
                );
                (Journal::default(), false)
            }
            claimed => {
                let text =
                    "Another run keeps writing the journal. Stop that one, and repeat the command.";
                (claimed?.ok_or_else(|| Failure::text(text))?, true)
            }
        };

        Ok(Self {
            admin,
            maybe_not_started: journal.running.keys().cloned().collect(),
            journal,
            can_store_journal,
            limited: BTreeSet::new(),
            rates_checked_at: Instant::now(),
            is_starting: false,
            absences: AbsentBrokers::new(timeout),
            missing_replicas: MissingReplicas::new(timeout),
            stalls: StallWatch::new(timeout.max(STALL_MIN)),
            missing_since: BTreeMap::new(),
            printer: ProgressPrinter::new(),
        })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.journal.running.is_empty()
    }

    /// The brokers that were down for so long that the run has given up moves.
    pub(super) fn lost_brokers(&self) -> &BTreeSet<i32> {
        &self.absences.lost
    }

    /// Whether one of the `needed` brokers is not `up`, and may still return.
    pub(super) fn waits_for(&mut self, needed: &BTreeSet<i32>, up: BTreeSet<i32>) -> bool {
        self.absences.observe(up);
        needed
            .iter()
            .filter(|id| self.absences.readiness(&[], [**id]) == Readiness::Waiting)
            .count()
            > 0
    }

    pub(super) async fn check_ownership(&self) -> Result<(), Halt> {
        if self.can_store_journal
            && self
                .admin
                .read_journal()
                .await?
                .is_none_or(|it| it.id != self.journal.id)
        {
            return Err(Halt::Superseded);
        }

        Ok(())
    }

    async fn save(&self) -> Result<(), Halt> {
        self.check_ownership().await?;
        if self.can_store_journal {
            self.admin.write_journal(Some(&self.journal)).await?;
        }

        Ok(())
    }

    /// Finishes the inherited moves and these. Returns whether the plan has proved outdated, because a partition was
    /// not where it was planned from, or a broker has failed.
    pub(super) async fn carry_out(
        &mut self,
        moves: &[PlannedMove],
        options: &Common,
    ) -> Result<bool, Halt> {
        let (mut copying, mut reordering): (VecDeque<&PlannedMove>, VecDeque<_>) =
            moves.iter().partition(|it| it.copies() > 0);
        let Journal {
            moves: count,
            bytes,
            running,
            ..
        } = &mut self.journal;

        count.total = count.done + (running.len() + moves.len()) as u64;
        bytes.total = bytes.done
            + running
                .values()
                .map(|it| it.bytes)
                .chain(moves.iter().map(PlannedMove::copied_bytes))
                .sum::<u64>();

        let Progress { done, total } = *count;

        // The plan had to leave the inherited moves as they are.
        let has_inherited = !self.is_idle();
        self.check_ownership().await?;

        if has_inherited {
            say(format!(
                "Resuming {} of an earlier run.",
                counted(self.journal.running.len(), "move")
            ));
        }

        let mut started: Vec<&PlannedMove> = Vec::new();
        while !copying.is_empty() || !reordering.is_empty() || !self.is_idle() {
            self.absences.observe(self.admin.list_node_ids().await?);

            if copying.is_empty() && self.is_idle() {
                let next = self.next_moves(&mut reordering, REORDERED_MAX).await?;
                if !next.is_empty() {
                    self.save().await?;
                    self.reassign(&next).await?;
                    elect(
                        self.admin,
                        &next.iter().map(|it| it.partition.clone()).collect(),
                    )
                    .await?;
                    self.journal.moves.done += next.len() as u64;
                    continue;
                }
            } else {
                self.cancel_timed_out().await?;
                self.check_disks(&started).await?;

                let room =
                    usize::from(options.max_moves).saturating_sub(self.journal.running.len());
                let next = self.next_moves(&mut copying, room).await?;
                self.limit_brokers(options.throttle).await?;

                if !next.is_empty() {
                    self.start(&next).await?;
                    started.extend(next);
                }
            }

            sleep(POLL).await;
            self.check_ownership().await?;
            self.follow().await?;
            started.retain(|it| self.journal.running.contains_key(&it.partition));
        }

        if self.journal.moves.done > done {
            self.printer
                .report(&self.journal, self.journal.bytes.done, "");
        }

        Ok(has_inherited || self.journal.moves.total < total)
    }

    /// Takes up to `room` moves from the queue that can start. It passes over those that wait for a broker, and drops
    /// those that will not happen.
    async fn next_moves<'m>(
        &mut self,
        queue: &mut VecDeque<&'m PlannedMove>,
        room: usize,
    ) -> Result<Vec<&'m PlannedMove>, ClientError> {
        let mut next = Vec::new();
        let mut waiting = Vec::new();
        while next.len() < room
            && let Some(planned) = queue.pop_front()
        {
            match self
                .absences
                .readiness(&planned.from, planned.to.iter().copied())
            {
                Readiness::Ready => next.push(planned),
                Readiness::Waiting => waiting.push(planned),
                Readiness::TimedOut => self.subtract_from_totals(1, planned.copied_bytes()),
            }
        }

        waiting
            .into_iter()
            .rev()
            .for_each(|planned| queue.push_front(planned));

        if next.is_empty() {
            return Ok(next);
        }

        let bytes = |moves: &[&PlannedMove]| moves.iter().map(|it| it.copied_bytes()).sum::<u64>();
        let mut valid = self.still_valid(next.clone()).await?;

        // Producers may have used up the room since the plan was made.
        let rooms = self.rooms(&valid).await?;
        valid.retain(|planned| {
            rooms
                .iter()
                .all(|(it, _, room)| *it != &planned.partition || *room >= planned.size_bytes)
        });
        self.subtract_from_totals(next.len() - valid.len(), bytes(&next) - bytes(&valid));

        Ok(valid)
    }

    /// The partition, the broker and the room of each disk that gets a copy, if the broker reports it.
    async fn rooms<'m>(
        &self,
        moves: &[&'m PlannedMove],
    ) -> Result<Vec<(&'m PartitionName, i32, u64)>, ClientError> {
        let targets = |it: &PlannedMove| {
            Vec::from_iter(it.added_brokers().chain(it.changed_paths.keys().copied()))
        };
        let brokers: BTreeSet<i32> = moves.iter().flat_map(|it| targets(it)).collect();
        let disks = self
            .admin
            .describe_disks(&(&brokers & self.absences.alive()))
            .await?;
        let room = |it: &'m PlannedMove, id: i32| {
            let disks = disks.get(&id)?;
            let path = it.new_paths.get(&id).or_else(|| it.changed_paths.get(&id));
            // The plan names no disk of a broker that has only one.
            let disk = path.map_or_else(|| disks.values().next(), |path| disks.get(path))?;
            Some((&it.partition, id, disk.room_bytes?))
        };

        Ok(moves
            .iter()
            .flat_map(|it| targets(it).into_iter().filter_map(|id| room(it, id)))
            .collect())
    }

    /// Fails if one of these moves copies to a disk whose room is used up, before its producers are refused.
    async fn check_disks(&self, started: &[&PlannedMove]) -> Result<(), Halt> {
        match self
            .rooms(started)
            .await?
            .into_iter()
            .find(|(.., room)| *room == 0)
        {
            None => Ok(()),
            Some(((topic, index), id, _)) => Err(Halt::Failed(Failure::text(format!(
                "The disk of broker {id} has become too full for {topic}-{index}. The same command plans the rest."
            )))),
        }
    }

    /// Subtracts moves that will not happen from the totals.
    fn subtract_from_totals(&mut self, count: usize, bytes: u64) {
        self.journal.moves.total -= count as u64;
        self.journal.bytes.total -= bytes;
    }

    /// Cancels the moves that have waited too long for a broker.
    async fn cancel_timed_out(&mut self) -> Result<(), Halt> {
        let mut timed_out = self.journal.running.clone();
        timed_out.retain(|_, it| {
            let added = it.to.iter().filter(|id| !it.from.contains(id));
            self.absences.readiness(
                &node_ids(&it.from),
                added.chain(&it.changing_disks).map(|id| id.0),
            ) == Readiness::TimedOut
        });

        if !timed_out.is_empty() {
            self.take_back(&timed_out).await.map_err(Halt::Failed)?;
            self.conclude(&timed_out, &BTreeSet::new()).await?;
        }

        Ok(())
    }

    /// Takes moves that have `ended` out of the throttles and the journal. The moves that have `arrived` count as done.
    async fn conclude(
        &mut self,
        ended: &Moves,
        arrived: &BTreeSet<PartitionName>,
    ) -> Result<(), Halt> {
        throttles::remove_replicas(self.admin, ended).await?;

        for (partition, ours) in ended {
            self.journal.running.remove(partition);
            self.missing_since.remove(partition);
            self.maybe_not_started.remove(partition);

            if arrived.contains(partition) {
                self.journal.moves.done += 1;
                self.journal.bytes.done += ours.bytes;
            } else {
                self.subtract_from_totals(1, ours.bytes);
            }
        }

        self.save().await
    }

    /// The moves of the partitions that no other client has moved or is moving.
    async fn still_valid<'m>(
        &self,
        mut moves: Vec<&'m PlannedMove>,
    ) -> Result<Vec<&'m PlannedMove>, ClientError> {
        let partitions: BTreeSet<_> = moves.iter().map(|it| it.partition.clone()).collect();
        let current = self.replicas_of(partitions.iter()).await?;
        let running = self.admin.describe_moves(&partitions).await?.moves;
        let is_free = |partition| {
            !running.contains_key(partition) && !self.journal.running.contains_key(partition)
        };
        moves.retain(|it| current.get(&it.partition) == Some(&it.from) && is_free(&it.partition));

        Ok(moves)
    }

    async fn replicas_of(
        &self,
        partitions: impl Iterator<Item = &PartitionName>,
    ) -> Result<Replicas, ClientError> {
        let topics: BTreeSet<String> = partitions.map(|(topic, _)| topic.clone()).collect();
        if topics.is_empty() {
            Ok(Replicas::new())
        } else {
            self.admin.list_replicas(&Vec::from_iter(topics)).await
        }
    }

    /// Sets the rates of the brokers that are alive and lack them. Any broker may come to lead a partition that is
    /// being copied.
    async fn limit_brokers(&mut self, rate: u64) -> Result<(), Halt> {
        // `kafka-reassign-partitions --verify` removes the rates of all brokers, no matter who has set them.
        if self.rates_checked_at.elapsed() >= RATES_CHECK_EVERY {
            let unlimited =
                throttles::without_rates(self.admin, &(&self.limited & self.absences.alive()))
                    .await?;
            self.limited = &self.limited - &unlimited;
            self.rates_checked_at = Instant::now();
        }

        let ids = self.absences.alive() - &self.limited;
        if ids.is_empty() {
            return Ok(());
        }

        let ids = throttles::note_rates(self.admin, &mut self.journal, &ids).await?;
        self.journal.throttles.retain(|earlier| *earlier != rate);
        self.journal.throttles.push(rate);
        self.save().await?;
        self.is_starting = true;
        throttles::set_rates(self.admin, &ids, rate).await?;
        self.is_starting = false;
        self.limited.extend(ids);

        Ok(())
    }

    async fn start(&mut self, moves: &[&PlannedMove]) -> Result<(), Halt> {
        let entries = throttles::entries_for(self.admin, moves).await?;
        self.journal.running.extend(entries.clone());
        self.is_starting = true;
        self.save().await?;
        throttles::add_replicas(self.admin, &entries).await?;

        let mut paths = LogDirMoves::new();
        for it in moves {
            let of_move = it.new_paths.iter().chain(&it.changed_paths);
            paths.extend(of_move.map(|(id, path)| ((*id, it.partition.clone()), path.clone())));
        }

        for ((id, partition), placed) in without_retries(self.admin)
            .alter_replica_log_dirs(&paths, Duration::ZERO)
            .await
        {
            match placed {
                // A broker that lacks a replica remembers the directory for it.
                Err(error) if error.code() == Some(ErrorCode::ReplicaNotAvailable) => {}
                // The broker or the disk has just failed, or the topic is deleted. The next plan takes that into
                // account.
                Err(error) if error.is_temporary() => {
                    self.maybe_not_started.insert(partition);
                }
                Err(error) if error.is_authorization_failure() => return Err(error.into()),
                Err(error) => {
                    let (topic, index) = partition;
                    let text = format!(
                        "Broker {id} refuses the directory for {topic}-{index}: {}",
                        error.message()
                    );
                    return Err(Halt::Failed(Failure::text(text)));
                }
                Ok(()) => {}
            }
        }

        let placed: Vec<_> = moves
            .iter()
            .copied()
            .filter(|it| !self.maybe_not_started.contains(&it.partition))
            .collect();
        self.reassign(&placed).await?;
        self.is_starting = false;

        Ok(())
    }

    async fn reassign(&self, moves: &[&PlannedMove]) -> Result<(), Halt> {
        let targets: Replicas = moves
            .iter()
            .filter(|it| it.to != it.from)
            .map(|it| (it.partition.clone(), it.to.clone()))
            .collect();

        if targets.is_empty() {
            return Ok(());
        }

        // The planner keeps the replication factor, and Kafka before 4.1 cannot be asked to check that.
        for ((topic, index), result) in self
            .admin
            .alter_partition_reassignments(&targets, ReplicationFactorChange::Allowed)
            .await?
        {
            match result {
                Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                    let text = format!(
                        "The controller refuses to move {topic}-{index}: {}",
                        error.message()
                    );
                    return Err(Halt::Failed(Failure::text(text)));
                }
                _ => {}
            }
        }

        Ok(())
    }

    /// Looks at the moves under way once, and completes those that have ended.
    async fn follow(&mut self) -> Result<(), Halt> {
        let RunningMoves { moves, answered } = self
            .admin
            .describe_moves(&self.journal.running.keys().cloned().collect())
            .await?;
        let is_under_way = |partition: &PartitionName, ours: &JournalMove| {
            moves.get(partition).is_some_and(|running| {
                is_reassignment_of(running, ours) || changes_disk_of(running, ours)
            }) || ours
                .changing_disks
                .iter()
                .any(|id| !answered.contains(&id.0))
        };

        let mut ended = self.journal.running.clone();
        ended.retain(|partition, ours| !is_under_way(partition, ours));

        let current = self.replicas_of(ended.keys()).await?;
        let mut arrived = BTreeSet::new();
        let mut overruled = None;
        ended.retain(|partition, ours| {
            match current.get(partition) {
                // The next plan finds out whether the replica has changed its disk.
                Some(_) if self.maybe_not_started.contains(partition) && ours.from == ours.to => {}
                Some(replicas)
                    if *replicas == node_ids(&ours.to) && !moves.contains_key(partition) =>
                {
                    arrived.insert(partition.clone());
                }
                // The topic is deleted, or a user's reassignment has replaced ours, or it has never started.
                None => {}
                Some(_) if moves.contains_key(partition) => {}
                Some(replicas)
                    if self.maybe_not_started.contains(partition)
                        && replicas.len() == ours.to.len() => {}
                // The metadata of the broker may be behind.
                Some(_)
                    if self
                        .missing_since
                        .entry(partition.clone())
                        .or_insert_with(Instant::now)
                        .elapsed()
                        < PROPAGATION_MAX / 3 =>
                {
                    return false;
                }
                Some(_) => overruled = Some(partition.clone()),
            }

            true
        });

        if !ended.is_empty() {
            elect(self.admin, &arrived).await?;
            self.conclude(&ended, &arrived).await?;
        }

        if let Some((topic, index)) = overruled {
            let text = format!(
                "Another client has cancelled or replaced the move of {topic}-{index}, so this run stops."
            );
            return Err(Halt::Failed(Failure::text(text)));
        }

        let ours = moves
            .iter()
            .filter(|(name, _)| self.journal.running.contains_key(*name));
        let missing =
            ours.flat_map(|(name, it)| it.lacking_replica.iter().map(|id| (name.clone(), *id)));
        if let Some(((topic, index), id)) = self.missing_replicas.observe(missing, Instant::now()) {
            return Err(Halt::Failed(Failure::text(format!(
                "Broker {id} lacks its new replica of {topic}-{index}, so a disk may have failed. The same command plans the rest."
            ))));
        }

        // The wait for a broker has a limit of its own.
        let copying = moves
            .iter()
            .filter(|(name, _)| self.journal.running.contains_key(*name));

        if self.absences.awaited().next().is_some() {
            self.stalls.pause(Instant::now());
        } else if let Some(stall) = self.stalls.observe(copying, Instant::now()) {
            return Err(Halt::Stalled(stall));
        }

        let copied = self
            .journal
            .running
            .iter()
            .filter_map(|(name, ours)| Some(moves.get(name)?.copied_bytes.min(ours.bytes)));

        let arriving = self
            .journal
            .running
            .keys()
            .filter_map(|name| moves.get(name))
            .map(|it| it.copied_bytes)
            .sum();

        let copied = self.journal.bytes.done + copied.sum::<u64>();
        self.printer.observe(
            &self.journal,
            copied,
            arriving,
            &listed(self.absences.awaited(), ", "),
        );

        Ok(())
    }

    /// Cancels the moves of this run that are under way, and closes it.
    pub(super) async fn cancel(self) -> Result<(), Failure> {
        // A request that was on its way at an interruption would otherwise take effect after it has been undone.
        if self.is_starting {
            sleep(HAND_OVER).await;
        }

        let count = self.take_back(&self.journal.running).await?;
        self.close().await?;

        say(match count {
            0 => "No move was under way.".to_owned(),
            _ => format!(
                "Cancelled {}. The finished ones stay.",
                counted(count, "move")
            ),
        });

        Ok(())
    }

    /// Cancels these moves as far as they are under way, and returns their number.
    async fn take_back(&self, moves: &Moves) -> Result<usize, Failure> {
        let running = self
            .admin
            .describe_moves(&moves.keys().cloned().collect())
            .await?
            .moves;
        let both = || {
            moves
                .iter()
                .filter_map(|(name, ours)| Some((name, running.get(name)?, ours)))
        };
        let mut reassigned: BTreeSet<_> = both()
            .filter(|(_, it, ours)| is_reassignment_of(it, ours))
            .map(|it| it.0.clone())
            .collect();

        let mut orders = Replicas::new();
        let mut refusal = None;
        let refuse = |(topic, index): &PartitionName, reason: &str| {
            Some(format!(
                "Cannot cancel the move of {topic}-{index}: {reason} The throttles stay. Once its brokers are up, run \
                 the command again, or with --cancel."
            ))
        };

        // The controller refuses this only if the topic allows no unclean election. Otherwise, it gives up the records.
        for partition in self.held_by_new_replicas(moves, &reassigned).await? {
            reassigned.remove(&partition);
            refusal = refuse(&partition, "Only its new replicas are in sync.");
        }

        if !reassigned.is_empty() {
            for (partition, result) in self
                .admin
                .cancel_partition_reassignments(&reassigned)
                .await?
            {
                let left = &running[&partition].from;
                let before = &node_ids(&moves[&partition].from);

                match result {
                    Ok(())
                        if left != before
                            && BTreeSet::from_iter(left) == BTreeSet::from_iter(before) =>
                    {
                        orders.insert(partition, before.clone());
                    }
                    Err(error) if error.code() == Some(ErrorCode::InvalidReplicaAssignment) => {
                        refusal = refuse(&partition, &error.message());
                    }
                    Err(error)
                        if !matches!(
                            error.code(),
                            Some(
                                ErrorCode::NoReassignmentInProgress
                                    | ErrorCode::UnknownTopicOrPartition
                            )
                        ) =>
                    {
                        return Err(error.into());
                    }
                    _ => {}
                }
            }
        }

        // A cancellation puts the replicas that were to leave last, which changes the preferred leader. The controller
        // refuses to restore an order that names a cordoned broker.
        if !orders.is_empty() {
            let restored = self
                .admin
                .alter_partition_reassignments(&orders, ReplicationFactorChange::Allowed)
                .await?;
            all_except(
                restored,
                &[
                    ErrorCode::InvalidReplicaAssignment,
                    ErrorCode::UnknownTopicOrPartition,
                ],
            )?;
        }

        let disks = both().flat_map(|(name, it, ours)| {
            let own = ours
                .changing_disks
                .iter()
                .filter(|id| it.changing_disks.contains(&id.0));
            own.map(|id| ((id.0, name.clone()), String::new()))
        });

        let disks: LogDirMoves = disks.collect();
        if !disks.is_empty() {
            let locations = self
                .admin
                .describe_replica_log_dirs(&disks.keys().map(|(id, _)| *id).collect())
                .await?;
            all(self
                .admin
                .alter_replica_log_dirs(&locations.cancellations(&disks), Duration::ZERO)
                .await)?;
        }

        let count = both()
            .filter(|(_, it, ours)| is_reassignment_of(it, ours) || changes_disk_of(it, ours))
            .count();
        refusal.map_or(Ok(count), |text| Err(Failure::text(text)))
    }

    /// The partitions among these whose in-sync replicas are all new ones of their moves.
    async fn held_by_new_replicas(
        &self,
        moves: &Moves,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<Vec<PartitionName>, ClientError> {
        let topics: BTreeSet<String> = partitions.iter().map(|(topic, _)| topic.clone()).collect();
        let mut found = Vec::new();

        if topics.is_empty() {
            return Ok(found);
        }

        for (topic, described) in self.admin.describe_topics(&Vec::from_iter(topics)).await {
            if described
                .as_ref()
                .is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
            {
                continue;
            }

            for it in described?
                .partitions
                .into_iter()
                .filter(|it| !it.isr.is_empty())
            {
                let name = (topic.clone(), it.index);
                if partitions.contains(&name)
                    && !moves[&name].from.iter().any(|id| it.isr.contains(&id.0))
                {
                    found.push(name);
                }
            }
        }

        Ok(found)
    }

    /// Restores the throttles, and deletes the journal.
    pub(super) async fn close(mut self) -> Result<(), Failure> {
        throttles::remove_replicas(self.admin, &self.journal.running).await?;
        self.journal.running = Moves::new();
        throttles::restore_rates(self.admin, &mut self.journal).await?;

        let down = listed(self.journal.former_rates.keys(), ", ");
        if !down.is_empty() {
            say(format!(
                "Brokers that are down keep the rates of this run: {down}. Once they are up, run `dohle rebalance --cancel`."
            ));
        }

        if self.can_store_journal {
            self.admin
                .write_journal((!down.is_empty()).then_some(&self.journal))
                .await?;
        }

        Ok(())
    }
}

/// Makes the journal that of a new run, and returns it. `None` if it does not stay so.
async fn claim_journal(
    admin: &Admin,
    draining: &BTreeSet<i32>,
) -> Result<Option<Journal>, ClientError> {
    let draining: BTreeSet<_> = draining.iter().copied().map(BrokerId).collect();
    for _ in 0..CLAIMS_MAX {
        let earlier = admin.read_journal().await?;
        let mut journal = earlier.clone().unwrap_or_default();
        journal.began_ms = now_ms().max(journal.began_ms + 1);
        journal.id = LiveRandomness.below(u64::MAX);

        if journal.draining != draining {
            journal.moves = Default::default();
            journal.bytes = Default::default();
            journal.draining = draining.clone();
        }

        admin.write_journal(Some(&journal)).await?;

        if let Some(earlier) = &earlier {
            say(format!("Taking over from `{}`.", earlier.command()));
            sleep(HAND_OVER).await;
        }

        let mut retries = Backoff::constant(POLL / 5).retry_until(Instant::now() + PROPAGATION_MAX);
        let mut shown = admin.read_journal().await?;
        while shown == earlier && retries.wait().await {
            shown = admin.read_journal().await?;
        }

        // Otherwise, the earlier run has written once more.
        if shown.is_some_and(|it| it.began_ms >= journal.began_ms) {
            return Ok(Some(journal));
        }
    }

    Ok(None)
}

/// The brokers as [`Admin`] names them.
fn node_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

fn is_reassignment_of(running: &RunningMove, ours: &JournalMove) -> bool {
    running.to == node_ids(&ours.to)
}

fn changes_disk_of(running: &RunningMove, ours: &JournalMove) -> bool {
    running
        .changing_disks
        .iter()
        .any(|id| ours.changing_disks.contains(&BrokerId(*id)))
}

/// The first error that has none of these codes.
fn all_except<K: Ord>(
    mut results: Results<K, ()>,
    harmless: &[ErrorCode],
) -> Result<(), ClientError> {
    results.retain(|_, result| {
        !result
            .as_ref()
            .is_err_and(|error| error.code().is_some_and(|code| harmless.contains(&code)))
    });
    all(results).map(drop)
}

/// Lets the preferred leaders lead. A leader that is out of sync is named, and left to a later election.
pub(super) async fn elect(
    admin: &Admin,
    partitions: &BTreeSet<PartitionName>,
) -> Result<(), ClientError> {
    for together in Vec::from_iter(partitions.iter().cloned()).chunks(REORDERED_MAX) {
        let results = admin
            .elect_leaders(
                ElectionType::Preferred,
                Some(&together.iter().cloned().collect()),
            )
            .await?;

        for ((topic, index), result) in &results {
            if result
                .as_ref()
                .is_err_and(|error| error.code() == Some(ErrorCode::PreferredLeaderNotAvailable))
            {
                say(format!(
                    "The preferred leader of {topic}-{index} is out of sync, and does not lead yet."
                ));
            }
        }

        let harmless = [
            ErrorCode::ElectionNotNeeded,
            ErrorCode::PreferredLeaderNotAvailable,
            ErrorCode::UnknownTopicOrPartition,
        ];
        all_except(results, &harmless)?;
    }

    Ok(())
}

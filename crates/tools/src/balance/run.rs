//! Carries moves out, a few at a time. Every change is in the journal before it is made, so that any later run can finish or undo it.
//!
//! The newest run owns the journal. An older one notices that before its next change, and ends without making it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::admin::balance::{Journal, JournalMove, PlannedMove, RunningMove, RunningMoves};
use dohle_client::admin::{
    ElectionType, LogDirMoves, Replicas, ReplicationFactorChange, Results, all, counted, rounded_time,
};
use dohle_client::{Admin, ClientError, PartitionName};
use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::options::Common;
use super::report::size;
use super::throttles::{self, Moves};
use super::{POLL, PROPAGATION_MAX, listed, say};
use crate::tool::{Failure, now_ms};

/// How many partitions change only their preferred leader at a time.
const REORDERED_MAX: usize = 100;
/// How long a run that may still be alive gets to finish the step that it has begun.
const HAND_OVER: Duration = Duration::from_secs(1);
/// How often the progress is printed.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// After this long without a copied byte, the progress names the usual causes.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// Why a run ends early.
pub(super) enum Halt {
    /// A signal has arrived, for which this is the exit status.
    Interrupted(ExitCode),
    /// Another run owns the journal.
    Superseded,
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
    is_kept: bool,
    /// The brokers that have the rates of this run.
    limited: BTreeSet<i32>,
    /// Since when moves have been neither under way nor at their targets.
    missing_since: BTreeMap<PartitionName, Instant>,
    /// The moves that an earlier run has entered, and perhaps never started.
    inherited: BTreeSet<PartitionName>,
    meter: Meter,
}

impl<'a> Run<'a> {
    /// Begins a run, which inherits the moves and the throttles of an unfinished one.
    pub(super) async fn take_over(admin: &'a Admin, draining: &BTreeSet<i32>) -> Result<Self, Failure> {
        let (journal, is_kept) = match claim_journal(admin, draining).await {
            Err(ClientError::Unsupported(_)) => {
                say("This cluster cannot keep a journal. If the command is killed, its throttles stay in place.");
                (Journal::default(), false)
            }
            claimed => (claimed?, true),
        };
        let inherited = journal.running.keys().cloned().collect();
        let (limited, missing_since) = (BTreeSet::new(), BTreeMap::new());
        Ok(Self { admin, journal, is_kept, limited, missing_since, inherited, meter: Meter::new() })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.journal.running.is_empty()
    }

    async fn check_ownership(&self) -> Result<(), Halt> {
        if self.is_kept && self.admin.read_journal().await?.is_none_or(|it| it.began_ms != self.journal.began_ms) {
            return Err(Halt::Superseded);
        }
        Ok(())
    }

    async fn save(&self) -> Result<(), Halt> {
        self.check_ownership().await?;
        if self.is_kept {
            self.admin.write_journal(Some(&self.journal)).await?;
        }
        Ok(())
    }

    /// Finishes the inherited moves and these. Returns whether the plan has proved outdated, because a partition was not where it
    /// was planned from.
    pub(super) async fn carry_out(&mut self, moves: &[PlannedMove], options: &Common) -> Result<bool, Halt> {
        let (mut copying, reordering): (VecDeque<&PlannedMove>, VecDeque<_>) =
            moves.iter().partition(|it| it.copies() > 0);
        let Journal { moves: count, bytes, running, .. } = &mut self.journal;
        count.total = count.done + (running.len() + moves.len()) as u64;
        bytes.total = bytes.done
            + running.values().map(|it| it.bytes).chain(moves.iter().map(PlannedMove::copied_bytes)).sum::<u64>();
        // The plan had to leave the inherited moves as they are.
        let mut is_outdated = !self.is_idle();
        self.check_ownership().await?;
        if !self.is_idle() {
            say(format!("Resuming {} of an earlier run.", counted(self.journal.running.len(), "move")));
            self.limit_brokers(options.throttle).await?;
        }
        while !copying.is_empty() || !self.is_idle() {
            let room = usize::from(options.max_moves).saturating_sub(self.journal.running.len()).min(copying.len());
            if room > 0 {
                let next = self.still_valid(copying.drain(..room).collect()).await?;
                is_outdated |= next.len() < room;
                self.limit_brokers(options.throttle).await?;
                self.start(&next).await?;
            }
            sleep(POLL).await;
            self.check_ownership().await?;
            self.follow().await?;
        }
        for together in Vec::from(reordering).chunks(REORDERED_MAX) {
            self.save().await?;
            let next = self.still_valid(together.to_vec()).await?;
            is_outdated |= next.len() < together.len();
            self.reassign(&next).await?;
            elect(self.admin, &next.iter().map(|it| it.partition.clone()).collect()).await?;
            self.journal.moves.done += next.len() as u64;
        }
        if !moves.is_empty() {
            self.meter.report(&self.journal, self.journal.bytes.done);
        }
        Ok(is_outdated)
    }

    /// The moves of those partitions that nobody else has moved or is moving.
    async fn still_valid<'m>(&self, mut moves: Vec<&'m PlannedMove>) -> Result<Vec<&'m PlannedMove>, ClientError> {
        let partitions: BTreeSet<_> = moves.iter().map(|it| it.partition.clone()).collect();
        let current = self.replicas_of(partitions.iter()).await?;
        let running = self.admin.describe_moves(&partitions).await?.moves;
        let is_free = |partition| !running.contains_key(partition) && !self.journal.running.contains_key(partition);
        moves.retain(|it| current.get(&it.partition) == Some(&it.from) && is_free(&it.partition));
        Ok(moves)
    }

    async fn replicas_of(&self, partitions: impl Iterator<Item = &PartitionName>) -> Result<Replicas, ClientError> {
        let topics: BTreeSet<String> = partitions.map(|(topic, _)| topic.clone()).collect();
        if topics.is_empty() { Ok(Replicas::new()) } else { self.admin.list_replicas(&Vec::from_iter(topics)).await }
    }

    /// Sets the rates of the brokers that are alive and lack them. Any may come to lead a partition that is being copied.
    async fn limit_brokers(&mut self, rate: u64) -> Result<(), Halt> {
        let ids = &self.admin.list_node_ids().await? - &self.limited;
        if ids.is_empty() {
            return Ok(());
        }
        throttles::note_rates(self.admin, &mut self.journal, &ids).await?;
        self.journal.throttles.retain(|earlier| *earlier != rate);
        self.journal.throttles.push(rate);
        self.save().await?;
        throttles::set_rates(self.admin, &ids, rate).await?;
        self.limited.extend(ids);
        Ok(())
    }

    async fn start(&mut self, moves: &[&PlannedMove]) -> Result<(), Halt> {
        let entries = throttles::entries_for(self.admin, moves).await?;
        self.journal.running.extend(entries.clone());
        self.save().await?;
        throttles::add_replicas(self.admin, &entries).await?;
        let mut paths = LogDirMoves::new();
        for it in moves {
            let of_move = it.new_paths.iter().chain(&it.changed_paths);
            paths.extend(of_move.map(|(id, path)| ((*id, it.partition.clone()), path.clone())));
        }
        // A broker that lacks a replica remembers the directory for it.
        let placed = self.admin.alter_replica_log_dirs(&paths, Duration::ZERO).await;
        all_except(placed, &[ErrorCode::ReplicaNotAvailable, ErrorCode::UnknownTopicOrPartition])?;
        self.reassign(moves).await
    }

    async fn reassign(&self, moves: &[&PlannedMove]) -> Result<(), Halt> {
        let targets: Replicas =
            moves.iter().filter(|it| it.to != it.from).map(|it| (it.partition.clone(), it.to.clone())).collect();
        if targets.is_empty() {
            return Ok(());
        }
        // The planner keeps the replication factor, and Kafka before 4.1 cannot be asked to check that.
        for ((topic, index), result) in
            self.admin.alter_partition_reassignments(&targets, ReplicationFactorChange::Allowed).await?
        {
            match result {
                Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                    let text = format!("The controller refuses to move {topic}-{index}: {}", error.message());
                    return Err(Halt::Failed(Failure::text(text)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Looks at the moves under way once, and completes those that have ended.
    async fn follow(&mut self) -> Result<(), Halt> {
        let RunningMoves { moves, answered } =
            self.admin.describe_moves(&self.journal.running.keys().cloned().collect()).await?;
        let is_under_way = |partition: &PartitionName, ours: &JournalMove| {
            moves
                .get(partition)
                .is_some_and(|running| is_reassignment_of(running, ours) || changes_disk_of(running, ours))
                || ours.changing_disks.iter().any(|id| !answered.contains(id))
        };
        let mut ended = self.journal.running.clone();
        ended.retain(|partition, ours| !is_under_way(partition, ours));
        let current = self.replicas_of(ended.keys()).await?;
        let (mut arrived, mut overruled) = (BTreeSet::new(), None);
        ended.retain(|partition, ours| {
            match current.get(partition) {
                Some(replicas) if *replicas == ours.to && !moves.contains_key(partition) => {
                    arrived.insert(partition.clone());
                }
                // The topic is deleted, or a user's reassignment has replaced ours, or the earlier run did not get to start it.
                None => {}
                Some(_) if moves.contains_key(partition) => {}
                Some(replicas) if self.inherited.contains(partition) && replicas.len() == ours.to.len() => {}
                // The metadata of the broker may be behind.
                Some(_)
                    if self.missing_since.entry(partition.clone()).or_insert_with(Instant::now).elapsed()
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
            throttles::remove_replicas(self.admin, &ended).await?;
            for (partition, ours) in &ended {
                self.journal.running.remove(partition);
                self.missing_since.remove(partition);
                self.inherited.remove(partition);
                self.journal.moves.done += 1;
                self.journal.bytes.done += ours.bytes;
            }
            self.save().await?;
        }
        if let Some((topic, index)) = overruled {
            let text =
                format!("Somebody else has cancelled or replaced the move of {topic}-{index}, so this run stops.");
            return Err(Halt::Failed(Failure::text(text)));
        }
        let copied =
            self.journal.running.iter().filter_map(|(name, ours)| Some(moves.get(name)?.copied_bytes.min(ours.bytes)));
        let arriving = self.journal.running.keys().filter_map(|name| moves.get(name)).map(|it| it.copied_bytes).sum();
        self.meter.observe(&self.journal, self.journal.bytes.done + copied.sum::<u64>(), arriving);
        Ok(())
    }

    /// Cancels the moves of this run that are under way, and closes it.
    pub(super) async fn cancel(self) -> Result<(), Failure> {
        let running = self.admin.describe_moves(&self.journal.running.keys().cloned().collect()).await?.moves;
        let both = || self.journal.running.iter().filter_map(|(name, ours)| Some((name, running.get(name)?, ours)));
        let reassigned: BTreeSet<_> =
            both().filter(|(_, it, ours)| is_reassignment_of(it, ours)).map(|it| it.0.clone()).collect();
        if !reassigned.is_empty() {
            let cancelled = self.admin.cancel_partition_reassignments(&reassigned).await?;
            all_except(cancelled, &[ErrorCode::NoReassignmentInProgress, ErrorCode::UnknownTopicOrPartition])?;
        }
        let disks = both()
            .flat_map(|(name, _, ours)| ours.changing_disks.iter().map(|id| ((*id, name.clone()), String::new())));
        let disks: LogDirMoves = disks.collect();
        if !disks.is_empty() {
            let locations = self.admin.describe_replica_log_dirs(&disks.keys().map(|(id, _)| *id).collect()).await?;
            all(self.admin.alter_replica_log_dirs(&locations.cancellations(&disks), Duration::ZERO).await)?;
        }
        let count = both().filter(|(_, it, ours)| is_reassignment_of(it, ours) || changes_disk_of(it, ours)).count();
        self.close().await?;
        say(format!("Cancelled {}. The finished ones stay.", counted(count, "move")));
        Ok(())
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
        if self.is_kept {
            self.admin.write_journal((!down.is_empty()).then_some(&self.journal)).await?;
        }
        Ok(())
    }
}

/// Makes the journal that of a new run, and returns it.
async fn claim_journal(admin: &Admin, draining: &BTreeSet<i32>) -> Result<Journal, ClientError> {
    loop {
        let earlier = admin.read_journal().await?;
        let mut journal = earlier.clone().unwrap_or_default();
        journal.began_ms = now_ms().max(journal.began_ms + 1);
        if journal.draining != *draining {
            (journal.moves, journal.bytes, journal.draining) =
                (Default::default(), Default::default(), draining.clone());
        }
        admin.write_journal(Some(&journal)).await?;
        if earlier.is_some() {
            sleep(HAND_OVER).await;
        }
        let (began, mut shown) = (Instant::now(), admin.read_journal().await?);
        while shown == earlier && began.elapsed() < PROPAGATION_MAX {
            sleep(POLL / 5).await;
            shown = admin.read_journal().await?;
        }
        // Otherwise, the earlier run has written once more.
        if shown.is_some_and(|it| it.began_ms >= journal.began_ms) {
            return Ok(journal);
        }
    }
}

fn is_reassignment_of(running: &RunningMove, ours: &JournalMove) -> bool {
    running.to == ours.to
}

fn changes_disk_of(running: &RunningMove, ours: &JournalMove) -> bool {
    running.changing_disks.iter().any(|id| ours.changing_disks.contains(id))
}

/// The first error that has none of these codes.
fn all_except<K: Ord>(mut results: Results<K, ()>, harmless: &[ErrorCode]) -> Result<(), ClientError> {
    results.retain(|_, result| {
        !result.as_ref().is_err_and(|error| error.code().is_some_and(|code| harmless.contains(&code)))
    });
    all(results).map(drop)
}

/// Lets the preferred leaders lead. One that is out of sync is named, and left to a later election.
pub(super) async fn elect(admin: &Admin, partitions: &BTreeSet<PartitionName>) -> Result<(), ClientError> {
    for together in Vec::from_iter(partitions.iter().cloned()).chunks(REORDERED_MAX) {
        let results = admin.elect_leaders(ElectionType::Preferred, Some(&together.iter().cloned().collect())).await?;
        for ((topic, index), result) in &results {
            if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::PreferredLeaderNotAvailable)) {
                say(format!("The preferred leader of {topic}-{index} is out of sync, and does not lead yet."));
            }
        }
        let harmless =
            [ErrorCode::ElectionNotNeeded, ErrorCode::PreferredLeaderNotAvailable, ErrorCode::UnknownTopicOrPartition];
        all_except(results, &harmless)?;
    }
    Ok(())
}

/// Prints the progress now and then.
struct Meter {
    /// When the bytes were first observed, and how many they were.
    first: Option<(Instant, u64)>,
    reported_at: Instant,
    /// When the finished moves or the sizes of the copies last changed, and what they are.
    advanced: (Instant, (u64, u64)),
}

impl Meter {
    fn new() -> Self {
        Self { first: None, reported_at: Instant::now(), advanced: (Instant::now(), (0, 0)) }
    }

    /// `copied` counts towards the bytes of the plan. `arriving` is the size of the unfinished copies, which may outgrow it.
    fn observe(&mut self, journal: &Journal, copied: u64, arriving: u64) {
        self.first.get_or_insert((Instant::now(), copied));
        if self.advanced.1 != (journal.moves.done, arriving) {
            self.advanced = (Instant::now(), (journal.moves.done, arriving));
        }
        if self.reported_at.elapsed() >= REPORT_EVERY {
            self.report(journal, copied);
        }
    }

    fn report(&mut self, journal: &Journal, copied: u64) {
        self.reported_at = Instant::now();
        let (moves, total) = (journal.moves, journal.bytes.total);
        let mut line = format!(
            "{} of {} done, {} of {} copied",
            moves.done,
            counted(moves.total, "move"),
            size(copied),
            size(total)
        );
        let waiting = journal.running.keys().next();
        match (waiting, self.first) {
            (Some((topic, index)), _) if self.advanced.0.elapsed() >= STALLED_AFTER => {
                let time = rounded_time(self.advanced.0.elapsed());
                line += &format!(
                    ". {topic}-{index} has not advanced for {time}: a broker is down, or producers use up --throttle"
                );
            }
            (Some((topic, index)), _) if copied >= total => {
                line += &format!(". {topic}-{index} is catching up with its producers, which count towards --throttle");
            }
            (Some(_), Some((at, first))) if copied > first => {
                let seconds = at.elapsed().as_secs_f64() * (total - copied) as f64 / (copied - first) as f64;
                let left = Duration::try_from_secs_f64(seconds.max(2.0)).unwrap_or(Duration::MAX);
                line += &format!(", about {} left", rounded_time(left));
            }
            _ => {}
        }
        say(format!("{line}."));
    }
}

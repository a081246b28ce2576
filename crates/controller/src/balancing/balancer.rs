//! Decides when replicas move, and hands the moves of a plan to the controller a few at a time.
//!
//! Three rules prevent oscillation. An imbalance must last before it counts. A plan aims at half of the imbalance that
//! starts one. And an imbalance does not move a partition that has been moved within the cooldown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dohle_balancer::Goal;
use dohle_config::JOURNAL_SUBSCRIPTION;
use dohle_metadata::dohle_state::{BalanceRun, PlanPreview, Trigger};
use dohle_metadata::{Image, PartitionImage};
use dohle_model::{BrokerId, DirectoryId};

use super::deadlines::Deadlines;
use super::history::{History, Mover};
use super::loads::LoadReports;
use super::pauses::{Obstacle, Pauses};
use super::step::{BalanceStep, own_rates};
use super::survey::{Arrivals, Imbalance, Planned, Survey};
use super::{Move, PartitionKey, copying, find, heads_for, is_exempt, is_open, names};
use crate::own_settings::BalanceSettings;
use crate::partition_reassignments::is_in_progress;

/// The maximum number of moves in a step. Most of them only change a leader.
const STEP_MAX: usize = 100;
/// How many waiting moves are stored for the console. Each is stored and later removed, and a step reads them all.
const SHOWN_MAX: usize = 1000;
/// The delay before planning again, after a plan that has left something undone.
const RETRY: Duration = Duration::from_secs(60);
/// How often the log reports the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// The state of automatic balancing on one controller. Times are measured from any fixed point on a monotonic clock.
#[derive(Debug)]
pub struct Balancer {
    settings: BalanceSettings,
    history: History,
    /// Whether the plan for a new broker has been interrupted by that for an absent one, or has left moves for later.
    has_unfilled_broker: bool,
    /// The state of the active controller. `None` while another controller is active.
    active: Option<ActiveState>,
}

/// What only the active controller keeps. Its successor plans again.
#[derive(Debug, Default)]
struct ActiveState {
    /// When this controller became active.
    began: Duration,
    /// The moves that have not started. `None` without a plan, or if the cluster has changed since.
    queue: Option<VecDeque<(PartitionKey, Move)>>,
    /// The number of moves that the queue began with.
    total: usize,
    /// The replicas that the last step has asked for.
    requested: BTreeMap<PartitionKey, Vec<BrokerId>>,
    /// The moves that the last step has cancelled.
    cancelled: BTreeMap<PartitionKey, Move>,
    /// The moves that were in progress at the last check.
    moving: BTreeSet<PartitionKey>,
    arrivals: Arrivals,
    pauses: Pauses,
    deadlines: Deadlines,
    /// The brokers that have been away for too long, as of the last check.
    lost: BTreeSet<BrokerId>,
    /// What the log has last named as the reason why nothing starts.
    obstacle: Option<Obstacle>,
    next_repair: Duration,
    next_measurement: Duration,
    next_progress: Duration,
    /// Since when each imbalance has been in every measurement.
    imbalanced_since: BTreeMap<Imbalance, Duration>,
}

impl Balancer {
    /// Starts without any history.
    #[must_use]
    pub fn new(settings: BalanceSettings) -> Self {
        Self {
            settings,
            history: History::default(),
            has_unfilled_broker: false,
            active: None,
        }
    }

    /// Uses other settings from the next check on. A plan in progress goes on with them, unless balancing is turned
    /// off.
    pub fn follow_settings(&mut self, settings: BalanceSettings) {
        if !settings.is_enabled
            && let Some(state) = &mut self.active
        {
            state.queue = None;
        }

        self.settings = settings;
    }

    /// Follows the committed metadata while another controller is active.
    pub fn stand_by(&mut self, image: &Arc<Image>, now: Duration) {
        self.active = None;

        let run = image.balance_run();
        let has_run = self.history.had_run || run.is_under_way();
        let mover = |key: PartitionKey, partition: &PartitionImage| {
            let is_own = run
                .moves
                .get(&key)
                .is_some_and(|own| heads_for(partition, &own.to));
            if is_own || (has_run && !is_in_progress(partition)) {
                Mover::Balancer
            } else {
                Mover::User
            }
        };

        self.history.observe(image, &run, &mover, now);
        self.history
            .moved
            .retain(|_, (_, at)| now < *at + self.settings.cooldown);

        // The active controller plans for the new brokers. If it does not finish, the run is in the metadata.
        if run.trigger == Some(Trigger::NewBroker) {
            self.history.forget_new_brokers();
        }
    }

    /// Returns what the active controller should do now, if anything. The image must include the previous step. A check
    /// that plans can take seconds.
    pub fn check(
        &mut self,
        image: &Arc<Image>,
        reports: &LoadReports,
        now: Duration,
    ) -> Option<BalanceStep> {
        let run = image.balance_run();
        let mut state = self.follow(image, &run, now);

        state.arrivals.extend(
            run.moves
                .iter()
                .flat_map(|(key, own)| own.added().map(move |id| ((*key, id), now))),
        );
        state
            .arrivals
            .retain(|(_, id), copied_at| reports.predates(*id, *copied_at));

        // Turning balancing off ends a run. One for a new broker goes on when it is turned on again.
        self.has_unfilled_broker |=
            !self.settings.is_enabled && run.trigger == Some(Trigger::NewBroker);

        let is_over = |key: &PartitionKey| {
            find(image, *key).is_none_or(|(_, partition)| !is_in_progress(partition))
        };
        let remaining = run.moves.keys().filter(|key| !is_over(key)).count();
        let in_progress = copying(image, &run).count();
        let hopeless = copying(image, &run)
            .filter(|(key, own)| self.is_hopeless(image, reports, **key, own, now));
        let trigger = if self.settings.is_enabled {
            run.trigger
        } else {
            None
        };
        let mut step = BalanceStep {
            trigger,
            cancelled: hopeless.map(|(key, _)| *key).collect(),
            moves_max: self.settings.moves_max,
            throttled_rate: self.settings.throttled_rate,
            ..BalanceStep::default()
        };

        state
            .deadlines
            .enforce(&mut step, image, &run, &self.history, &self.settings, now);

        if self.settings.is_enabled {
            self.start_moves(&mut state, &mut step, image, reports, &run, now);
        }

        step.planned = state.queue.as_ref().map_or(0, VecDeque::len);

        let is_idle = in_progress == 0 && step.started.is_empty();
        if is_idle && state.queue.take_if(|queue| queue.is_empty()).is_some() {
            // Not in the arguments of the log, which are only evaluated if its level is on.
            let reason = step.trigger.take().map(Trigger::name);
            tracing::info!(reason, "automatic balancing has finished");
        }

        if let Some(queue) = &state.queue {
            let numbered = queue
                .iter()
                .take(SHOWN_MAX)
                .zip(state.total - queue.len()..);
            let next = numbered
                .map(|((key, planned), position)| (*key, (position, planned.clone())))
                .collect();
            step.preview = PlanPreview {
                total: state.total,
                next,
            };
        }

        // A user's reassignment may rely on the same rates, and a command that was killed restores them when it is
        // resumed. `dohle rebalance` also restores them after its last move.
        let is_used = !self.history.foreign_moves.is_empty()
            || !image.client_metrics(JOURNAL_SUBSCRIPTION).is_empty();
        let are_rates_free = remaining == 0 && !is_used && !state.pauses.expects_user(now);

        step.removes_rates = is_idle && are_rates_free && !run.rates.is_empty();

        if in_progress > 0 && now >= state.next_progress {
            state.next_progress = now + PROGRESS_INTERVAL;

            tracing::info!(
                in_progress,
                planned = step.planned,
                partitions = ?names(image, copying(image, &run).map(|(key, _)| key)),
                throttled_rate = step.throttled_rate,
                "automatic balancing is copying partitions"
            );
        }

        // The next check needs these to distinguish the effects of this step from the changes of users.
        state.cancelled = step
            .cancelled
            .iter()
            .map(|key| (*key, run.moves[key].clone()))
            .collect();
        state.requested = step
            .started
            .iter()
            .map(|(key, own)| (*key, own.to.clone()))
            .collect();
        state.moving = run
            .moves
            .keys()
            .chain(step.started.iter().map(|(key, _)| key))
            .copied()
            .collect();

        if !step.cancelled.is_empty() {
            state.queue = None;
            state.next_repair = now;
            state.pauses.note_change(&self.settings, now);
        }

        self.active = Some(state);

        let has_other_rate = own_rates(image, &run).any(|(_, rate)| *rate != step.throttled_rate);
        let has_moves =
            !step.started.is_empty() || !step.cancelled.is_empty() || !step.unthrottled.is_empty();
        let has_work = has_moves || step.removes_rates || has_other_rate;
        let has_changed = remaining < run.moves.len()
            || (step.trigger, step.planned) != (run.trigger, run.planned);

        (has_work || has_changed || step.preview != run.preview).then_some(step)
    }

    /// Notes what has changed since the last check. Any change by others ends the plan and begins a pause.
    fn follow(&mut self, image: &Arc<Image>, run: &BalanceRun, now: Duration) -> ActiveState {
        let mut state = self.active.take().unwrap_or_else(|| {
            self.stand_by(image, now);

            let mut state = ActiveState {
                began: now,
                ..ActiveState::default()
            };
            state.pauses.note_change(&self.settings, now);
            state
        });

        let mover = |key: PartitionKey, partition: &PartitionImage| {
            // A cancellation may keep some of the new replicas.
            let is_end_of = |own: &Move| {
                let is_known = |id| own.from.contains(id) || own.to.contains(id);
                !is_in_progress(partition) && partition.replicas.iter().all(is_known)
            };

            let is_own = state
                .requested
                .get(&key)
                .is_some_and(|to| heads_for(partition, to))
                || state.cancelled.get(&key).is_some_and(is_end_of);
            if is_own { Mover::Balancer } else { Mover::User }
        };

        let changes = self.history.observe(image, run, &mover, now);

        let settings = &self.settings;
        self.history
            .moved
            .retain(|_, (_, at)| now < *at + settings.cooldown);

        let is_user_reassigning =
            state
                .pauses
                .note_users(image, &self.history, &changes, settings, now);
        if is_user_reassigning {
            state.imbalanced_since.clear();
        }

        let is_overruled = changes
            .reassigned
            .iter()
            .any(|key| state.moving.contains(key));
        if is_overruled {
            state.pauses.note_overruling(settings, now);
        }

        if changes.of_brokers {
            state.pauses.note_change(settings, now);
        }

        let lost = settings
            .absence_max
            .map(|limit| self.history.away_for(limit, now))
            .unwrap_or_default();
        let has_new_loss = !lost.is_subset(&state.lost);
        state.lost = lost;

        if has_new_loss && self.absent_brokers(&state, image).is_empty() {
            tracing::warn!(
                brokers = ?ids(&state.lost),
                "the replicas of absent brokers stay until more than half of the brokers are up"
            );
        }

        if !changes.reassigned.is_empty() || changes.of_brokers || has_new_loss {
            state.queue = None;
            state.next_repair = now;
        }

        state
    }

    /// Whether a move waits for a broker that will not take the replica, or should not.
    fn is_hopeless(
        &self,
        image: &Image,
        reports: &LoadReports,
        key: PartitionKey,
        own: &Move,
        now: Duration,
    ) -> bool {
        let has_lost_disk = |id: BrokerId| {
            let directory = find(image, key).and_then(|(_, partition)| partition.directory_of(id));
            match directory {
                None | Some(DirectoryId::UNASSIGNED | DirectoryId::MIGRATING) => false,
                Some(directory) => image
                    .broker(id)
                    .is_some_and(|broker| !broker.log_directories.contains(&directory)),
            }
        };

        own.added()
            .any(|id| match self.history.away_since.get(&id) {
                Some(since) => now >= *since + self.settings.delay,
                None => {
                    !is_open(image, id) || reports.room_bytes(id) == Some(0) || has_lost_disk(id)
                }
            })
    }

    /// Adds the moves to a step that may start now, and plans if there are none. The log names an obstacle if there is
    /// work.
    fn start_moves(
        &mut self,
        state: &mut ActiveState,
        step: &mut BalanceStep,
        image: &Image,
        reports: &LoadReports,
        run: &BalanceRun,
        now: Duration,
    ) {
        let obstacle = state.pauses.obstacle(&self.history, &self.settings, now);
        let has_work = run.trigger.is_some()
            || self.history.has_new_broker()
            || !self.history.away_since.is_empty();
        let named = if has_work { obstacle } else { None };
        if named != state.obstacle
            && let Some(named) = named
        {
            let reassigned = names(image, &self.history.foreign_moves);
            tracing::info!(obstacle = %named, ?reassigned, "automatic balancing waits");
        }
        state.obstacle = named;

        if obstacle.is_some_and(Obstacle::stops_repairs) {
            return;
        }

        // A new controller lacks reports at first, without which a repair could fill a disk.
        let awaits_reports =
            now < state.began + self.settings.delay && !reports.missing(image).is_empty();
        let is_repair_due = now >= state.next_repair
            && !awaits_reports
            && !self.absent_brokers(state, image).is_empty();

        // A repair that was impossible at first does not wait for the end of a plan that has begun since.
        let is_repairing = state.queue.is_some() && run.trigger == Some(Trigger::AbsentBroker);
        if (is_repair_due && !is_repairing) || (state.queue.is_none() && obstacle.is_none()) {
            step.trigger = self.plan(state, image, reports, run, is_repair_due, now);
        }

        let is_repair = step.trigger == Some(Trigger::AbsentBroker);
        if !is_repair && obstacle.is_some() {
            return;
        }
        let Some(queue) = &mut state.queue else {
            return;
        };

        let in_progress = copying(image, run).count();
        let copies_max = self.settings.moves_max.saturating_sub(in_progress);
        step.started = next_moves(queue, copies_max);

        if is_repair && step.started.is_empty() && !queue.is_empty() {
            // Moves that only even out the cluster may take hours, and make way.
            let optional = copying(image, run)
                .filter(|(_, own)| !own.from.iter().any(|id| state.lost.contains(id)));
            step.cancelled = optional
                .map(|(key, _)| *key)
                .chain(step.cancelled.iter().copied())
                .collect();
            step.cancelled.sort_unstable();
            step.cancelled.dedup();
        }
    }

    /// Fills the queue if there is a reason to plan, and returns the reason. A trigger in `run` belongs to a plan that
    /// has been interrupted.
    fn plan(
        &mut self,
        state: &mut ActiveState,
        image: &Image,
        reports: &LoadReports,
        run: &BalanceRun,
        is_repair_due: bool,
        now: Duration,
    ) -> Option<Trigger> {
        // A plan cannot account for a partition that is between two assignments, or for room that is not yet reported.
        // Only lost replicas are too urgent to wait for that.
        let is_copying = copying(image, run).next().is_some();
        let is_moving =
            |key| find(image, key).is_some_and(|(_, partition)| is_in_progress(partition));
        let absent = self.absent_brokers(state, image);
        self.has_unfilled_broker |= run.trigger == Some(Trigger::NewBroker);

        let trigger = if is_repair_due {
            state.next_repair = now + RETRY;
            Trigger::AbsentBroker
        } else if is_copying || state.arrivals.keys().any(|(key, _)| !is_moving(*key)) {
            return run.trigger;
        } else if self.has_unfilled_broker || self.history.has_new_broker() {
            self.history.forget_new_brokers();
            Trigger::NewBroker
        } else if run.trigger == Some(Trigger::Imbalance)
            || self.has_lasting_imbalance(state, image, reports, now)
        {
            Trigger::Imbalance
        } else {
            return None;
        };

        let cools_down = |key, is_badly_spread: bool| match self.history.moved.get(&key) {
            _ if state.deadlines.is_too_slow(key) => trigger != Trigger::AbsentBroker,
            Some((Mover::User, _)) => trigger != Trigger::AbsentBroker,
            Some((Mover::Balancer, _)) => trigger == Trigger::Imbalance && !is_badly_spread,
            None => false,
        };

        let cooling = self
            .history
            .moved
            .keys()
            .filter(|key| cools_down(**key, false))
            .count();
        if cooling > 0 {
            tracing::info!(
                partitions = cooling,
                "automatic balancing leaves out partitions that were moved within auto.balance.partition.cooldown.ms"
            );
        }

        let stays = |key, is_badly_spread| {
            cools_down(key, is_badly_spread)
                || find(image, key).is_some_and(|(topic, _)| is_exempt(image, topic, Some(trigger)))
        };

        let goal = match trigger {
            Trigger::AbsentBroker => Goal::Drain,
            Trigger::NewBroker | Trigger::Imbalance => Goal::Balance {
                tolerance_percent: u32::try_from(self.settings.imbalance_percentage / 2)
                    .unwrap_or(u32::MAX),
            },
        };

        let Planned {
            mut moves,
            stuck,
            full,
            worse_spread,
        } = Survey::new(image, reports, &state.arrivals, &absent, &stays).plan(goal);
        moves.sort_by_key(|(key, _)| state.deadlines.is_too_slow(*key));

        if !worse_spread.is_empty() {
            tracing::warn!(
                count = worse_spread.len(),
                partitions = ?names(image, &worse_spread),
                "automatic balancing puts more replicas of these partitions into one rack, because no broker in another rack can take them"
            );
        }

        if stuck > 0 && trigger == Trigger::AbsentBroker && !is_copying {
            tracing::warn!(
                brokers = ?ids(&absent),
                replicas = stuck,
                "cannot move some replicas of absent brokers: their partitions have no leader or are being reassigned, or too few brokers, racks or disk space remain"
            );
        }

        if !full.is_empty() {
            tracing::warn!(brokers = ?ids(&full), "automatic balancing may give these brokers less than their share: their disks are too full");
        }

        let copies = moves.iter().filter(|(_, planned)| planned.copies()).count();
        if trigger == Trigger::NewBroker {
            // A broker reports the room on its fullest disk, and may have several.
            let mut gainers = moves.iter().flat_map(|(_, planned)| planned.added());
            self.has_unfilled_broker = gainers.any(|id| full.contains(&id));
        }

        if moves.is_empty() {
            let is_running = is_copying || state.queue.is_some();
            return if is_running { run.trigger } else { None };
        }

        let silent = reports.missing(image);
        if !silent.is_empty() {
            tracing::warn!(brokers = ?silent, "balancing by counts alone: these brokers report no load. Set auto.balance.enable on them");
        }

        tracing::info!(
            reason = trigger.name(),
            copies,
            leader_changes = moves.len() - copies,
            "automatic balancing begins"
        );

        state.total = moves.len();
        state.queue = Some(moves.into());
        state.imbalanced_since = BTreeMap::new();
        state.next_progress = now + PROGRESS_INTERVAL;

        Some(trigger)
    }

    /// The brokers whose replicas are to be replaced. If half of all brokers are absent, a fault of the network is more
    /// likely, and the others could hardly take their replicas.
    fn absent_brokers(&self, state: &ActiveState, image: &Image) -> BTreeSet<BrokerId> {
        let active = image.brokers().filter(|broker| broker.is_active()).count();
        if self.history.away_since.len() < active {
            state.lost.clone()
        } else {
            BTreeSet::new()
        }
    }

    fn has_lasting_imbalance(
        &self,
        state: &mut ActiveState,
        image: &Image,
        reports: &LoadReports,
        now: Duration,
    ) -> bool {
        if now < state.next_measurement {
            return false;
        }

        state.next_measurement = now + self.settings.report_interval();

        let stays = |key, _| {
            matches!(self.history.moved.get(&key), Some((Mover::User, _)))
                || find(image, key)
                    .is_some_and(|(topic, _)| is_exempt(image, topic, Some(Trigger::Imbalance)))
        };
        let survey = Survey::new(image, reports, &state.arrivals, &BTreeSet::new(), &stays);
        let imbalances = survey.imbalances(self.settings.imbalance_percentage);

        let since = |it: &Imbalance| (*it, state.imbalanced_since.get(it).copied().unwrap_or(now));
        state.imbalanced_since = imbalances.keys().map(since).collect();

        let has_lasted =
            |it: &Imbalance| now >= state.imbalanced_since[it] + self.settings.imbalance_duration;
        let Some((_, imbalance)) = imbalances.iter().find(|(it, _)| has_lasted(it)) else {
            return false;
        };

        tracing::info!(
            imbalance,
            "an imbalance has lasted; planning with the partitions that have not been moved lately"
        );

        // Racks or a single large partition may leave nothing to improve.
        state.imbalanced_since = BTreeMap::new();
        state.next_measurement = now + RETRY;
        true
    }
}

fn ids(brokers: &BTreeSet<BrokerId>) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

/// Takes moves from the queue, of which at most `copies_max` copy a partition.
fn next_moves(
    queue: &mut VecDeque<(PartitionKey, Move)>,
    mut copies_max: usize,
) -> Vec<(PartitionKey, Move)> {
    let mut moves = Vec::new();
    while moves.len() < STEP_MAX
        && let Some((_, next)) = queue.front()
    {
        let Some(left) = copies_max.checked_sub(usize::from(next.copies())) else {
            break;
        };
        copies_max = left;
        moves.extend(queue.pop_front());
    }

    moves
}

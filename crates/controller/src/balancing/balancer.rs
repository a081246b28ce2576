//! Decides when replicas move, and hands the moves of a plan to the controller a few at a time.
//!
//! Three rules prevent oscillation. An imbalance must last before it counts. A plan aims at half of the imbalance that starts one. And
//! an imbalance does not move a partition that anybody has moved within the cooldown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dohle_balancer::Goal;
use dohle_metadata::{Image, PartitionImage};
use dohle_model::BrokerId;

use super::history::{History, Mover};
use super::loads::LoadReports;
use super::run::{BalanceRun, Trigger};
use super::step::BalanceStep;
use super::survey::Survey;
use super::{Move, PartitionKey, find, heads_for, is_open};
use crate::own_settings::BalanceSettings;
use crate::partition_reassignments::is_in_progress;

/// The number of moves in a step, most of which only change a leader.
const STEP_MAX: usize = 100;
/// The time before a plan is tried again that has left something undone.
const RETRY: Duration = Duration::from_secs(60);
/// How often the log reports the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// The state of automatic balancing on one controller. Times are measured from any fixed point on a monotonic clock.
#[derive(Debug)]
pub struct Balancer {
    settings: BalanceSettings,
    history: History,
    /// Whether the plan for a new broker has been interrupted, and has to follow that for an absent one.
    has_unfilled_broker: bool,
    /// `None` while another controller is active.
    lead: Option<Lead>,
}

/// What only the active controller keeps. Its successor plans again.
#[derive(Debug, Default)]
struct Lead {
    /// The moves that have not started. `None` without a plan, or if the cluster has changed since.
    queue: Option<VecDeque<(PartitionKey, Move)>>,
    /// The replicas that the last step has asked for.
    requested: BTreeMap<PartitionKey, Vec<BrokerId>>,
    /// The moves that were in progress at the last check.
    moving: BTreeSet<PartitionKey>,
    /// No move starts before this time.
    paused_until: Duration,
    next_drain: Duration,
    next_measurement: Duration,
    next_progress: Duration,
    imbalanced_since: Option<Duration>,
}

impl Balancer {
    /// Starts without any history.
    #[must_use]
    pub fn new(settings: BalanceSettings) -> Self {
        Self { settings, history: History::default(), has_unfilled_broker: false, lead: None }
    }

    /// Follows the committed metadata while another controller is active.
    pub fn stand_by(&mut self, image: &Arc<Image>, now: Duration) {
        self.lead = None;
        let run = BalanceRun::of(image);
        self.history.observe(image, &run, &|_, _| Mover::Balancer, now);
        self.history.moved.retain(|_, (_, at)| now < *at + self.settings.cooldown);
        // The active controller takes care of them. If it does not finish, the run is in the metadata.
        if run.trigger == Some(Trigger::NewBroker) {
            self.history.new_brokers.clear();
        }
    }

    /// Returns what the active controller should do now, if anything. The image must include the previous step. A check that plans
    /// can take seconds.
    pub fn check(&mut self, image: &Arc<Image>, reports: &LoadReports, now: Duration) -> Option<BalanceStep> {
        let run = BalanceRun::of(image);
        let mut lead = self.follow(image, &run, now);
        let is_over = |key: &PartitionKey| find(image, *key).is_none_or(|(_, partition)| !is_in_progress(partition));
        let in_progress = run.moves.keys().filter(|key| !is_over(key)).count();
        let mut step = BalanceStep {
            trigger: run.trigger.filter(|_| self.settings.is_enabled),
            cancelled: run.moves.iter().filter(|(_, own)| self.is_hopeless(image, own, now)).map(|it| *it.0).collect(),
            moves_max: self.settings.moves_max,
            throttled_rate: self.settings.throttled_rate,
            ..BalanceStep::default()
        };
        if self.settings.is_enabled && self.may_start(&lead, now) {
            if lead.queue.is_none() {
                step.trigger = self.plan(&mut lead, image, reports, run.trigger, now);
            }
            if let Some(queue) = &mut lead.queue {
                step.started = next_moves(queue, self.settings.moves_max.saturating_sub(in_progress));
            }
        }
        step.planned = lead.queue.as_ref().map_or(0, VecDeque::len);
        let is_idle = in_progress == 0 && step.started.is_empty();
        if is_idle && lead.queue.take_if(|queue| queue.is_empty()).is_some() {
            tracing::info!(reason = step.trigger.take().map(Trigger::name), "automatic balancing has finished");
        }
        // A user's reassignment may rely on the same rates.
        step.removes_rates = is_idle && !self.history.has_foreign_moves && !run.rates.is_empty();
        if in_progress > 0 && now >= lead.next_progress {
            lead.next_progress = now + PROGRESS_INTERVAL;
            tracing::info!(in_progress, planned = step.planned, "automatic balancing is copying partitions");
        }
        let undone = step.cancelled.iter().map(|key| (*key, run.moves[key].from.clone()));
        lead.requested = step.started.iter().map(|(key, own)| (*key, own.to.clone())).chain(undone).collect();
        lead.moving = run.moves.keys().chain(step.started.iter().map(|(key, _)| key)).copied().collect();
        if !step.cancelled.is_empty() {
            lead.queue = None;
        }
        self.lead = Some(lead);
        let has_work = !step.started.is_empty() || !step.cancelled.is_empty() || step.removes_rates;
        let has_news = in_progress < run.moves.len() || (step.trigger, step.planned) != (run.trigger, run.planned);
        (has_work || has_news).then_some(step)
    }

    /// Notes what has changed since the last check. Any change by others ends the plan and begins a pause.
    fn follow(&mut self, image: &Arc<Image>, run: &BalanceRun, now: Duration) -> Lead {
        let mut lead = self.lead.take().unwrap_or_else(|| {
            self.stand_by(image, now);
            Lead { paused_until: now + self.settings.delay, ..Lead::default() }
        });
        let mover = |key: PartitionKey, partition: &PartitionImage| {
            // A cancellation does not restore the order of the replicas.
            let is_undone = |from: &[BrokerId]| {
                partition.replicas.len() == from.len() && from.iter().all(|id| partition.replicas.contains(id))
            };
            let is_own = lead.requested.get(&key).is_some_and(|to| heads_for(partition, to) || is_undone(to));
            if is_own { Mover::Balancer } else { Mover::User }
        };
        let news = self.history.observe(image, run, &mover, now);
        let BalanceSettings { delay, cooldown, imbalance_duration, .. } = self.settings;
        self.history.moved.retain(|_, (_, at)| now < *at + cooldown);
        let has_user = self.history.has_foreign_moves || !news.reassigned.is_empty();
        if has_user && lead.queue.is_some() {
            tracing::info!("automatic balancing pauses, because a user reassigns partitions");
        }
        if has_user || news.of_brokers {
            // A user who cancels or redirects a move wants to be left alone for longer.
            let is_overruled = news.reassigned.iter().any(|key| lead.moving.contains(key));
            let pause = if is_overruled { delay.max(imbalance_duration) } else { delay };
            lead.paused_until = lead.paused_until.max(now + pause);
            (lead.queue, lead.imbalanced_since, lead.next_drain) = (None, None, now);
        }
        lead
    }

    /// Whether a move waits for a broker that will not take the replica.
    fn is_hopeless(&self, image: &Image, own: &Move, now: Duration) -> bool {
        own.added().any(|id| match self.history.away_since.get(&id) {
            Some(since) => now >= *since + self.settings.delay,
            None => !is_open(image, id),
        })
    }

    /// Nothing starts while a user reassigns partitions, or a broker is away that may only be restarting.
    fn may_start(&self, lead: &Lead, now: Duration) -> bool {
        let is_expected = |since: &Duration| self.settings.absence_max.is_some_and(|limit| now < *since + limit);
        now >= lead.paused_until
            && !self.history.has_foreign_moves
            && !self.history.away_since.values().any(is_expected)
    }

    /// Fills the queue if there is a reason, and returns the reason. `unfinished` is that of a plan which has been interrupted.
    fn plan(
        &mut self,
        lead: &mut Lead,
        image: &Image,
        reports: &LoadReports,
        unfinished: Option<Trigger>,
        now: Duration,
    ) -> Option<Trigger> {
        // A plan cannot account for a partition that is between two assignments.
        if !BalanceRun::of(image).moves.is_empty() {
            return unfinished;
        }
        let absent = self.absent_brokers(image);
        if unfinished == Some(Trigger::NewBroker) {
            self.has_unfilled_broker = true;
        }
        let trigger = if !absent.is_empty() && now >= lead.next_drain {
            lead.next_drain = now + RETRY;
            Trigger::AbsentBroker
        } else if self.has_unfilled_broker || !self.history.new_brokers.is_empty() {
            self.has_unfilled_broker = false;
            self.history.new_brokers.clear();
            Trigger::NewBroker
        } else if unfinished == Some(Trigger::Imbalance) || self.has_lasting_imbalance(lead, image, reports, now) {
            Trigger::Imbalance
        } else {
            return None;
        };
        let stays = |key| match self.history.moved.get(&key) {
            Some((Mover::User, _)) => trigger != Trigger::AbsentBroker,
            Some((Mover::Balancer, _)) => trigger == Trigger::Imbalance,
            None => false,
        };
        let goal = match trigger {
            Trigger::AbsentBroker => Goal::Drain,
            Trigger::NewBroker | Trigger::Imbalance => Goal::Balance {
                tolerance_percent: u32::try_from(self.settings.imbalance_percentage / 2).unwrap_or(u32::MAX),
            },
        };
        let (moves, stuck) = Survey::new(image, reports, &absent, &stays).plan(goal);
        if stuck > 0 && trigger == Trigger::AbsentBroker {
            tracing::warn!(
                brokers = ?absent.iter().map(|id| id.0).collect::<Vec<_>>(),
                replicas = stuck,
                "cannot move some replicas of absent brokers: their partitions have no leader, or too few brokers or racks remain"
            );
        }
        if moves.is_empty() {
            return None;
        }
        let silent = reports.missing(image);
        if !silent.is_empty() {
            tracing::warn!(brokers = ?silent, "balancing by counts alone: these brokers report no load. Set auto.balance.enable on them");
        }
        let copies = moves.iter().filter(|(_, planned)| planned.copies()).count();
        tracing::info!(
            reason = trigger.name(),
            copies,
            leader_changes = moves.len() - copies,
            "automatic balancing begins"
        );
        (lead.queue, lead.imbalanced_since) = (Some(moves.into()), None);
        lead.next_progress = now + PROGRESS_INTERVAL;
        Some(trigger)
    }

    /// The brokers that have been away for too long, given that moves may start. The absence of half of all brokers is rather a fault of
    /// the network, and the others could hardly take their replicas.
    fn absent_brokers(&self, image: &Image) -> BTreeSet<BrokerId> {
        let away = &self.history.away_since;
        let active = image.brokers().filter(|broker| broker.is_active()).count();
        away.keys().copied().filter(|_| self.settings.absence_max.is_some() && away.len() < active).collect()
    }

    fn has_lasting_imbalance(&self, lead: &mut Lead, image: &Image, reports: &LoadReports, now: Duration) -> bool {
        if now < lead.next_measurement {
            return false;
        }
        lead.next_measurement = now + self.settings.report_interval();
        let survey = Survey::new(image, reports, &BTreeSet::new(), &|_| false);
        let Some(imbalance) = survey.imbalance(self.settings.imbalance_percentage) else {
            lead.imbalanced_since = None;
            return false;
        };
        let has_lasted = now >= *lead.imbalanced_since.get_or_insert(now) + self.settings.imbalance_duration;
        if has_lasted {
            tracing::info!(
                imbalance,
                "an imbalance has lasted; planning with the partitions that have not been moved lately"
            );
            // Racks or a single large partition may leave nothing to improve.
            (lead.imbalanced_since, lead.next_measurement) = (None, now + RETRY);
        }
        has_lasted
    }
}

/// Takes moves from the queue, of which at most `copies_max` copy a partition.
fn next_moves(queue: &mut VecDeque<(PartitionKey, Move)>, mut copies_max: usize) -> Vec<(PartitionKey, Move)> {
    let mut moves = Vec::new();
    while let Some((_, next)) = queue.front().filter(|_| moves.len() < STEP_MAX) {
        let Some(left) = copies_max.checked_sub(usize::from(next.copies())) else { break };
        copies_max = left;
        moves.extend(queue.pop_front());
    }
    moves
}

//! Measures cases round by round, with the servers taking turns. A failure costs a server its round, and a second one
//! the case, but never the run.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::interrupt;
use crate::progress::Progress;
use crate::results::{CaseResult, Round};
use crate::rounds::{TimeLeft, need, required};
use crate::rows::Case;
use crate::rows::spec::{Sample, Spec};
use crate::session::{Conditions, Slot, mixed_load_seconds};
use crate::steadiness::{
    WarmUp, count_first_round_as_warming, is_compiling, passes_min, still_warming,
};

const FAILURES_MAX: usize = 2;
/// Approximate time to start Kafka on a new folder.
const START_SECONDS: f64 = 12.0;
/// Warming is given up after this many times its usual duration, so that a run always ends.
const WARMING_PATIENCE: f64 = 4.0;
/// Short cases may be warmed for this many seconds.
const PATIENCE_SECONDS_MIN: f64 = 120.0;
/// Warming needs no long passes: what counts is that the cost of two of them can be compared.
const PASS_SECONDS_MAX: f64 = 25.0;
/// The most rounds of a case that are repeated because the cost was still falling.
const REPEATED_ROUNDS_MAX: usize = 10;

/// The servers of a run, and its time.
pub(crate) struct Measuring<'a> {
    slots: Vec<Slot>,
    conditions: Conditions<'a>,
    progress: Progress,
    /// The number of rounds, if it does not depend on the case.
    rounds: Option<usize>,
    /// Time limit for the whole run.
    time_max: Duration,
}

/// A server that takes part in the current case.
struct Entrant {
    slot: usize,
    name: String,
    /// The figures of its preparation. `None` if it has yet to be prepared, as it has after a failure.
    prepared: Option<Sample>,
    failures: usize,
}

impl Entrant {
    fn is_in(&self) -> bool {
        self.failures < FAILURES_MAX
    }
}

impl<'a> Measuring<'a> {
    /// Begins a run.
    pub(crate) fn new(
        slots: Vec<Slot>,
        conditions: Conditions<'a>,
        rounds: Option<usize>,
        time_max: Duration,
    ) -> Self {
        Self {
            slots,
            conditions,
            progress: Progress::new(0.0),
            rounds,
            time_max,
        }
    }

    /// The progress of the run.
    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Measures the cases, and calls `done` with the results of each and the duration of the run so far.
    ///
    /// # Errors
    /// If a signal has been received, or `done` fails.
    pub(crate) fn measure(
        &mut self,
        cases: &[Box<dyn Case>],
        mut done: impl FnMut(CaseResult, Duration) -> Result<()>,
    ) -> Result<()> {
        let specs: Vec<Spec> = cases.iter().map(|case| case.spec()).collect();
        let preparations: Vec<f64> = specs
            .iter()
            .enumerate()
            .map(|(index, spec)| self.preparation_seconds(spec, &specs[..index]))
            .collect();

        let rounds = specs
            .iter()
            .map(|spec| self.round_seconds(spec) * self.planned_rounds(spec) as f64);
        self.progress
            .add(preparations.iter().copied().chain(rounds).sum());

        for (case, preparation) in cases.iter().zip(preparations) {
            let result = self.measure_case(case.as_ref(), preparation)?;
            done(result, self.progress.elapsed())?;
        }

        Ok(())
    }

    /// Ends the run. The servers are killed as they are dropped.
    pub(crate) fn finish(self) -> Progress {
        self.progress.finish();
        self.progress
    }

    fn planned_rounds(&self, spec: &Spec) -> usize {
        self.rounds.unwrap_or_else(|| required(spec))
    }

    fn round_seconds(&self, spec: &Spec) -> f64 {
        spec.seconds
            * self.conditions.scale
            * self
                .slots
                .iter()
                .filter(|slot| slot.takes_part(spec))
                .count() as f64
    }

    /// Estimates the time to start, prepare and warm the servers for a case that follows the `earlier` ones.
    fn preparation_seconds(&self, spec: &Spec, earlier: &[Spec]) -> f64 {
        let is_new = spec.fresh
            || !earlier
                .iter()
                .any(|other| (other.cluster, other.tls) == (spec.cluster, spec.tls));
        let start = if is_new {
            START_SECONDS + mixed_load_seconds(spec)
        } else {
            0.0
        };

        let warmed = self
            .slots
            .iter()
            .filter(|slot| slot.launcher.wants_warming())
            .count();

        (spec.preparing_seconds + (start + spec.warming_seconds) * warmed as f64)
            * self.conditions.scale
    }

    fn measure_case(&mut self, case: &dyn Case, preparation_seconds: f64) -> Result<CaseResult> {
        let mut result = CaseResult::new(case.spec());
        let mut entrants = Vec::new();
        for (index, slot) in self.slots.iter_mut().enumerate() {
            let discarded = match &result.spec {
                spec if spec.fresh => slot.discard(),
                spec if spec.cluster => Ok(()),
                _ => slot.discard_cluster(),
            };

            if let Err(error) = discarded {
                self.progress.note(&format!("{error:#}"));
            }

            if slot.takes_part(&result.spec) {
                let name = slot.launcher.name().to_owned();
                entrants.push(Entrant {
                    slot: index,
                    name,
                    prepared: None,
                    failures: 0,
                });
            }
        }

        if !result.spec.alone {
            return self.measure_in_turns(case, entrants, preparation_seconds);
        }

        let preparation_seconds = preparation_seconds / entrants.len() as f64;
        for entrant in entrants {
            for error in self
                .slots
                .iter_mut()
                .filter_map(|slot| slot.discard().err())
            {
                self.progress.note(&format!("{error:#}"));
            }

            result.add_servers(self.measure_in_turns(case, vec![entrant], preparation_seconds)?);
        }

        Ok(result)
    }

    fn measure_in_turns(
        &mut self,
        case: &dyn Case,
        mut entrants: Vec<Entrant>,
        preparation_seconds: f64,
    ) -> Result<CaseResult> {
        let mut result = CaseResult::new(case.spec());
        self.prepare_all(case, &mut entrants, &mut result)?;
        self.progress.advance(preparation_seconds);

        let round_seconds = result.spec.seconds * self.conditions.scale * entrants.len() as f64;
        let mut repeated = 0;
        loop {
            if !self.goes_on(&result, &entrants) {
                let may_repeat = repeated < REPEATED_ROUNDS_MAX
                    && self.may_warm_longer(&result.spec, round_seconds);
                if !may_repeat || still_warming(&result).is_empty() {
                    break;
                }

                count_first_round_as_warming(&mut result);
                repeated += 1;
                continue;
            }

            let round = result.rounds.len() + repeated;
            if round >= self.planned_rounds(&result.spec) {
                self.progress.add(round_seconds);
            }

            self.prepare_all(case, &mut entrants, &mut result)?;
            result.rounds.push(Round::default());

            for turn in 0..entrants.len() {
                // Each round starts with a different server.
                let index = (round + turn) % entrants.len();
                let entrant = &mut entrants[index];
                let outcome = self.take_turn(case, entrant, &mut result);
                self.note_failure(outcome, entrant, &mut result)?;
            }

            self.progress.advance(round_seconds);
        }

        for server in still_warming(&result) {
            result
                .warm_ups
                .entry(server)
                .and_modify(|warm_up| warm_up.steady = false);
        }

        for entrant in &mut entrants {
            let Some(prepared) = &entrant.prepared else {
                continue;
            };

            result.add_once(&entrant.name, prepared);

            let outcome = self.slots[entrant.slot]
                .context(self.conditions)
                .and_then(|context| case.clean(&context));
            self.note_failure(outcome, entrant, &mut result)?;
        }

        Ok(result)
    }

    /// Whether the case gets another round.
    fn goes_on(&self, result: &CaseResult, entrants: &[Entrant]) -> bool {
        if let Some(rounds) = self.rounds {
            return result.rounds.len() < rounds;
        }

        let servers: Vec<&str> = entrants
            .iter()
            .filter(|entrant| entrant.is_in())
            .map(|entrant| &*entrant.name)
            .collect();
        need(result, &servers).is_granted(self.round_seconds(&result.spec), self.time_left())
    }

    fn time_left(&self) -> TimeLeft {
        let until_limit = self.time_max.as_secs_f64() - self.progress.elapsed().as_secs_f64();
        TimeLeft {
            until_limit,
            planned: self.progress.left().as_secs_f64(),
        }
    }

    /// Whether the time limit allows these seconds of warming beyond the planned ones. It does not apply to the
    /// README's cases, or to a run with an exact number of rounds.
    fn may_warm_longer(&self, spec: &Spec, seconds: f64) -> bool {
        let is_exempt = spec.headline || spec.is_in_readme() || self.rounds.is_some();
        is_exempt || self.time_left().allows(seconds)
    }

    fn prepare_all(
        &mut self,
        case: &dyn Case,
        entrants: &mut [Entrant],
        result: &mut CaseResult,
    ) -> Result<()> {
        for entrant in entrants {
            while entrant.prepared.is_none() && entrant.is_in() {
                let outcome = self.prepare(case, entrant, result);
                self.note_failure(outcome, entrant, result)?;
            }
        }

        Ok(())
    }

    fn prepare(
        &mut self,
        case: &dyn Case,
        entrant: &mut Entrant,
        result: &mut CaseResult,
    ) -> Result<()> {
        let spec = &result.spec;
        let slot = &mut self.slots[entrant.slot];
        self.progress.show(&format!(
            "row {} {}, preparing {}",
            spec.row, spec.name, entrant.name
        ));
        slot.ensure_running(spec)?;

        let is_warmed = slot.launcher.wants_warming() && spec.warming_seconds > 0.0;
        if is_warmed {
            slot.warm(spec, self.conditions)?;
        }

        let prepared = case.prepare(&slot.context(self.conditions)?)?;

        if is_warmed {
            result
                .warm_ups
                .insert(entrant.name.clone(), self.warm(case, spec, entrant)?);
        }

        entrant.prepared = Some(prepared);
        Ok(())
    }

    /// Repeats the case until its cost is steady, and the server has nearly stopped compiling.
    fn warm(&self, case: &dyn Case, spec: &Spec, entrant: &Entrant) -> Result<WarmUp> {
        let mut warm_up = WarmUp::default();
        let mut compiles = false;
        let began = Instant::now();
        for pass in 0.. {
            let usual = spec.warming_seconds * self.conditions.scale;
            let patience =
                (WARMING_PATIENCE * usual).max(PATIENCE_SECONDS_MIN * self.conditions.scale);
            let is_late = warm_up.seconds >= patience
                || warm_up.seconds >= usual
                    && !self.may_warm_longer(spec, spec.seconds * self.conditions.scale);
            if warm_up.steady && !compiles || is_late && pass >= passes_min(spec) {
                break;
            }

            self.progress.show(&format!(
                "row {} {}, warming {}",
                spec.row, spec.name, entrant.name
            ));
            Slot::await_idle(self.conditions)?;

            let mut context = self.slots[entrant.slot].context(self.conditions)?;
            context.scale *= (PASS_SECONDS_MAX / spec.seconds).min(1.0);

            let sample = case.measure(&context)?;
            warm_up.record(spec, &sample);
            compiles = is_compiling(&sample);
            warm_up.seconds = began.elapsed().as_secs_f64();
        }

        Ok(warm_up)
    }

    /// Measures a server in the latest round, if it is prepared.
    fn take_turn(&self, case: &dyn Case, entrant: &Entrant, result: &mut CaseResult) -> Result<()> {
        let spec = &result.spec;
        let number = result.rounds.len();
        let (Some(_), Some(round)) = (&entrant.prepared, result.rounds.last_mut()) else {
            return Ok(());
        };

        self.progress.show(&format!(
            "row {} {}, round {number}: {}",
            spec.row, spec.name, entrant.name
        ));

        let idle = Slot::await_idle(self.conditions)?;
        let sample = case.measure(&self.slots[entrant.slot].context(self.conditions)?)?;
        round.idle_before.insert(entrant.name.clone(), idle);
        round.samples.insert(entrant.name.clone(), sample);

        Ok(())
    }

    /// If a step has failed, records that and discards the server, whose state is unknown.
    fn note_failure(
        &mut self,
        outcome: Result<()>,
        entrant: &mut Entrant,
        result: &mut CaseResult,
    ) -> Result<()> {
        let Err(error) = outcome else { return Ok(()) };
        interrupt::check()?;

        let slot = &mut self.slots[entrant.slot];
        self.progress.note(&format!(
            "{} failed in {}: {error:#}",
            entrant.name, result.spec.name
        ));
        self.progress.note(&slot.last_words());

        // The first line is the reason. The server's own output is not part of the results.
        let reason = format!("{error:#}")
            .lines()
            .next()
            .unwrap_or_default()
            .to_owned();
        result.failures.insert(entrant.name.clone(), reason);
        entrant.failures += 1;
        entrant.prepared = None;

        if let Err(error) = slot.discard() {
            self.progress.note(&format!("{error:#}"));
        }

        Ok(())
    }
}

//! Runs all cases round by round, with the servers taking turns.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::command_line::RunOptions;
use crate::machine::facts::Facts;
use crate::machine::network;
use crate::progress::Progress;
use crate::results::{CaseResult, FORMAT, LeftOut, Results, Round, ServerInfo};
use crate::rows::spec::Sample;
use crate::rows::{Case, all};
use crate::server::dohle::Dohle;
use crate::server::floor::Floor;
use crate::server::kafka::Kafka;
use crate::server::{Launcher, Role};
use crate::session::{Conditions, SHORT_WARMING_SECONDS, Slot, WARMING_SECONDS};
use crate::{guard, interrupt, report};

const QUICK_ROUNDS: usize = 3;
/// Minimum number of rounds for most cases when time is short. Cases with long rounds have a minimum of one.
const ROUNDS_MIN: usize = 2;
const QUICK_SCALE: f64 = 0.6;
const IDLE_WAIT: Duration = Duration::from_secs(10);
const QUICK_IDLE_WAIT: Duration = Duration::from_secs(1);
/// Approximate time to start a server.
const START_SECONDS: f64 = 4.0;
const REAL_CLIENT: &str = "dohle-bench-librdkafka";
const RESULTS: &str = "results.json";

/// Runs the selected measurements.
///
/// # Errors
/// If the run cannot start, a signal has been received, or the results cannot be written. Failures during measurements
/// are part of the results and of the exit code.
pub(crate) fn run(options: &RunOptions) -> Result<ExitCode> {
    ensure!(
        options.scale > 0.0 && options.scale <= 1.0,
        "--scale must be above 0 and at most 1, not {}",
        options.scale
    );
    interrupt::catch()?;
    raise_open_files()?;
    // Fetches the jars of Kafka while this process still has access to the network.
    let launchers = launchers(options)?;
    let network = network::isolate()?;
    let mut builder = tempfile::Builder::new();
    builder.prefix("dohle-bench-");
    let work = match &options.work {
        Some(parent) => builder.tempdir_in(parent),
        None => builder.tempdir(),
    };
    let work = work.context("create a folder for the brokers' data")?;
    std::fs::create_dir_all(&options.out).with_context(|| format!("create {}", options.out.display()))?;
    let real_client = real_client();
    let (cases, left_out) = chosen(options, real_client.is_some());
    ensure!(!cases.is_empty(), "no rows are selected");

    let servers = launchers.iter().map(|launcher| ServerInfo {
        name: launcher.name().to_owned(),
        role: launcher.role(),
        description: launcher.description(),
    });
    let results = Results {
        format: FORMAT,
        machine: Facts::gather(work.path(), network),
        servers: servers.collect(),
        quick: options.quick,
        scale: if options.quick { options.scale * QUICK_SCALE } else { options.scale },
        seconds: 0.0,
        finished: false,
        cases: Vec::new(),
        left_out,
    };
    let idle_wait = if options.quick { QUICK_IDLE_WAIT } else { IDLE_WAIT };
    let tools = std::path::absolute(&options.dohle)?;
    let conditions = Conditions {
        scale: results.scale,
        idle_wait: options.idle_wait.map_or(idle_wait, Duration::from_secs),
        real_client: real_client.as_deref(),
        tools: &tools,
    };
    let slots = launchers
        .into_iter()
        .enumerate()
        .map(|(number, launcher)| Slot::new(launcher, number, work.path(), options.base_port))
        .collect::<Result<Vec<_>>>()?;
    let time_max = Duration::from_secs(60 * options.minutes);
    let mut run = Run { slots, conditions, progress: Progress::new(0.0), results, out: options.out.clone(), time_max };
    let rounds = |case: &dyn Case| {
        let own = case.spec().rounds;
        options.rounds.unwrap_or(if options.quick { QUICK_ROUNDS.min(own) } else { own })
    };
    run.progress = Progress::new(run.estimate(&cases, rounds));
    run.measure(&cases, rounds)?;
    if options.quick {
        run.measure_crossed_again(cases, rounds)?;
    }
    run.finish()
}

/// Creates the launchers of the servers to measure, in the order of a round.
fn launchers(options: &RunOptions) -> Result<Vec<Box<dyn Launcher>>> {
    let dohle = std::path::absolute(&options.dohle)?;
    let mut launchers: Vec<Box<dyn Launcher>> = vec![Box::new(Floor), Box::new(Dohle::new(dohle)?)];
    if !options.without_kafka && !options.quick {
        let kafka = Kafka::prepare(options.kafka_home.as_deref()).context(
            "Apache Kafka is not available: use --kafka-home to specify a distribution, or --without-kafka to skip it",
        )?;
        launchers.push(Box::new(kafka));
    }
    launchers.extend(options.peers.iter().cloned().map(|peer| Box::new(peer) as Box<dyn Launcher>));
    Ok(launchers)
}

/// Returns the selected cases, and the selected rows that cannot be measured.
fn chosen(options: &RunOptions, real_client: bool) -> (Vec<Box<dyn Case>>, Vec<LeftOut>) {
    const REAL_CLIENT_ROW: u32 = 20;
    let mut left_out = Vec::new();
    let mut cases = all();
    cases.retain(|case| {
        let spec = case.spec();
        options.rows.contains(&spec) && (!options.quick || spec.guard.is_some())
    });
    if !real_client && cases.iter().any(|case| case.spec().row == REAL_CLIENT_ROW) {
        let reason = format!("real-client: {REAL_CLIENT} has not been built (cargo feature librdkafka)");
        left_out.push(LeftOut { row: REAL_CLIENT_ROW, reason });
        cases.retain(|case| case.spec().row != REAL_CLIENT_ROW);
    }
    (cases, left_out)
}

/// Finds the client program next to this one.
fn real_client() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?.with_file_name(REAL_CLIENT);
    program.is_file().then_some(program)
}

/// Five thousand connections and ten thousand partitions need many open files. The servers inherit this limit.
fn raise_open_files() -> Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).context("raise the limit on open files")
}

/// A run in progress.
struct Run<'a> {
    slots: Vec<Slot>,
    conditions: Conditions<'a>,
    progress: Progress,
    results: Results,
    out: PathBuf,
    /// Time limit for the whole run.
    time_max: Duration,
}

impl Run<'_> {
    /// Estimates the duration of the cases in seconds.
    fn estimate(&self, cases: &[Box<dyn Case>], rounds: impl Fn(&dyn Case) -> usize) -> f64 {
        let mut seconds = self.start_estimate(WARMING_SECONDS);
        for case in cases {
            let spec = case.spec();
            let servers = self.slots.iter().filter(|slot| takes_part(slot, case.as_ref())).count();
            seconds += spec.seconds * self.conditions.scale * (servers * rounds(case.as_ref())) as f64;
            if spec.fresh {
                seconds += self.start_estimate(SHORT_WARMING_SECONDS);
            }
        }
        seconds
    }

    /// Estimates the time to start all servers, in seconds.
    fn start_estimate(&self, warming: f64) -> f64 {
        let warmed = self.slots.iter().filter(|slot| slot.launcher.wants_warming()).count();
        warmed as f64 * (START_SECONDS + warming * self.conditions.scale)
    }

    fn measure(&mut self, cases: &[Box<dyn Case>], rounds: impl Fn(&dyn Case) -> usize) -> Result<()> {
        for case in cases {
            let spec = case.spec();
            self.results.cases.push(CaseResult {
                spec: spec.clone(),
                rounds: Vec::new(),
                failures: std::collections::BTreeMap::new(),
                measured: None,
            });
            if spec.fresh {
                for slot in &mut self.slots {
                    slot.discard()?;
                }
            }
            let mut prepared: Vec<Sample> = Vec::new();
            for index in 0..self.slots.len() {
                let sample = self.attempt(index, case.as_ref(), |run, index| run.prepare(index, case.as_ref()))?;
                prepared.push(sample.unwrap_or_default());
            }
            let count = rounds(case.as_ref());
            let least = if count > ROUNDS_MIN { ROUNDS_MIN } else { 1 };
            for round in 0..count {
                if round >= least && self.progress.expected() > self.time_max {
                    let servers = self.slots.iter().filter(|slot| takes_part(slot, case.as_ref())).count();
                    self.progress.leave_out(spec.seconds * self.conditions.scale * (servers * (count - round)) as f64);
                    break;
                }
                self.case().rounds.push(Round::default());
                for turn in 0..self.slots.len() {
                    // Each round starts with a different server.
                    let index = (round + turn) % self.slots.len();
                    self.progress.show(&format!(
                        "row {} {}, round {} of {count}: {}",
                        spec.row,
                        spec.name,
                        round + 1,
                        self.slots[index].launcher.name()
                    ));
                    let shared = prepared[index].clone();
                    self.attempt(index, case.as_ref(), |run, index| run.round(index, case.as_ref(), round, &shared))?;
                }
            }
            for index in 0..self.slots.len() {
                self.attempt(index, case.as_ref(), |run, index| {
                    case.clean(&run.slots[index].context(0, run.conditions)?)
                })?;
            }
            self.results.seconds = self.progress.elapsed().as_secs_f64();
            self.results.save(&self.out.join(RESULTS))?;
        }
        Ok(())
    }

    /// Repeats the cases that seem to exceed their limit. If a change is the cause, they exceed it again. Interference
    /// from other load on the machine is usually gone by then.
    fn measure_crossed_again(
        &mut self,
        mut cases: Vec<Box<dyn Case>>,
        rounds: impl Fn(&dyn Case) -> usize + Copy,
    ) -> Result<()> {
        let (crossed, within): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.results.cases).into_iter().partition(|case| {
                let found = guard::crossed_by(&self.results, case);
                found.iter().for_each(|what| self.progress.note(&format!("measuring again: {what}")));
                found.is_some()
            });
        self.results.cases = within;
        cases.retain(|case| crossed.iter().any(|crossed| crossed.spec.name == case.spec().name));
        if !cases.is_empty() {
            self.progress = Progress::new(self.estimate(&cases, rounds));
            self.measure(&cases, rounds)?;
        }
        Ok(())
    }

    /// Runs a step with a server, if it takes part in the case and has not failed in it. If the step fails, records the
    /// failure and restarts the server for the next case.
    fn attempt<T>(
        &mut self,
        index: usize,
        case: &dyn Case,
        step: impl FnOnce(&mut Self, usize) -> Result<T>,
    ) -> Result<Option<T>> {
        let name = self.slots[index].launcher.name().to_owned();
        if !takes_part(&self.slots[index], case) || self.case().failures.contains_key(&name) {
            return Ok(None);
        }
        match step(self, index) {
            Ok(done) => Ok(Some(done)),
            Err(error) => {
                interrupt::check()?;
                self.progress.note(&format!("{name} failed in {}: {error:#}", case.spec().name));
                self.progress.note(&self.slots[index].last_words());
                // The first line is the reason. The server's own output is not part of the results.
                let reason = format!("{error:#}").lines().next().unwrap_or_default().to_owned();
                self.case().failures.insert(name, reason);
                self.slots[index].discard()?;
                Ok(None)
            }
        }
    }

    fn prepare(&mut self, index: usize, case: &dyn Case) -> Result<Sample> {
        let fresh = case.spec().fresh;
        let slot = &mut self.slots[index];
        if slot.ensure_running(&case.spec())? && slot.launcher.wants_warming() {
            let seconds = if fresh { SHORT_WARMING_SECONDS } else { WARMING_SECONDS };
            self.progress.show(&format!("warming {}", slot.launcher.name()));
            slot.warm(self.conditions, seconds)?;
            self.progress.advance(START_SECONDS + seconds * self.conditions.scale);
        }
        case.prepare(&self.slots[index].context(0, self.conditions)?)
    }

    fn round(&mut self, index: usize, case: &dyn Case, round: usize, shared: &Sample) -> Result<()> {
        let slot = &self.slots[index];
        let idle = Slot::await_idle(self.conditions)?;
        let mut sample = case.measure(&slot.context(round, self.conditions)?)?;
        sample.merge(shared);
        let name = slot.launcher.name().to_owned();
        if let Some(round) = self.case().rounds.last_mut() {
            round.idle_before.insert(name.clone(), idle);
            round.samples.insert(name, sample);
        }
        self.progress.advance(case.spec().seconds * self.conditions.scale);
        Ok(())
    }

    /// The current case.
    fn case(&mut self) -> &mut CaseResult {
        self.results.cases.last_mut().expect("there is a current case while servers are measured")
    }

    /// Stops the servers, shows the results and returns the exit code.
    fn finish(mut self) -> Result<ExitCode> {
        self.progress.finish();
        for slot in &mut self.slots {
            slot.discard()?;
        }
        self.results.finished = true;
        self.results.seconds = self.progress.elapsed().as_secs_f64();
        self.results.save(&self.out.join(RESULTS))?;
        report::show(&self.results, &self.out)?;
        Ok(exit_code(&self.results, &self.out, &self.progress))
    }
}

fn takes_part(slot: &Slot, case: &dyn Case) -> bool {
    match slot.launcher.role() {
        Role::Floor => case.spec().floor,
        // The command of another broker starts a single server with a single listener.
        Role::Peer => !case.spec().cluster && !case.spec().tls,
        Role::Ours | Role::Kafka => true,
    }
}

/// Returns a failure if Dohle or the floor server failed or, in the short form, if a limit was exceeded.
fn exit_code(results: &Results, out: &Path, progress: &Progress) -> ExitCode {
    let own = [results.server(Role::Ours), results.server(Role::Floor)];
    let failed = results.cases.iter().any(|case| case.failures.keys().any(|name| own.contains(&Some(name))));
    let crossed = if results.quick { guard::crossed(results) } else { Vec::new() };
    for line in &crossed {
        progress.note(line);
    }
    progress.note(&format!("{} and the charts are in {}", RESULTS, out.display()));
    if failed || !crossed.is_empty() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

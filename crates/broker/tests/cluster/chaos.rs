//! Runs scenarios: random ones from seeds, and those that were kept in `plans/` because they once showed a fault.
//!
//! `make simulate SEEDS=500` runs many seeds, `make simulate SEED=17` one, and `make simulate PLAN=file` a scenario in
//! a file. A seed that fails leaves its scenario in a file. `make simulate-tiering`, `-mirroring`, `-damage` and
//! `-power-cuts` take the same options, and generate cheaper scenarios for their subjects.
#![expect(clippy::print_stdout, reason = "prints the results of all seeds")]
#![expect(
    clippy::disallowed_methods,
    reason = "the threads and the files are outside the simulations"
)]

use std::cell::RefCell;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, Once};
use std::time::Duration;

use crate::cases::{Cases, Totals};
use crate::generator::{
    damage_scenario, gentle_scenario, mirroring_scenario, scenario, synced_scenario,
    tiering_scenario, unsynced_scenario,
};
use crate::runs::{Report, run};
use crate::scenario::Scenario;
use crate::shrinking::shrink;

/// How much of a reason the file of a failed scenario contains.
const REASON_LINES_MAX: usize = 20;
/// The number of seeds in every run of the tests, and the number that the long tests add.
const QUICK_SEEDS: u64 = 2;
const FURTHER_SEEDS: u64 = 8;

thread_local! {
    /// The first panic of the run on this thread. Others follow from it.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Remembers the first panic of each run instead of printing all of them.
fn remember_panics() {
    static INSTALLED: Once = Once::new();

    INSTALLED.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let is_run = std::thread::current()
                .name()
                .is_some_and(|name| name.starts_with(THREAD));
            if !is_run {
                return print(panic);
            }

            PANIC.with_borrow_mut(|first| {
                let first = first.get_or_insert_with(|| panic.to_string());
                // This one aborts the process, so nobody else will report the first.
                if panic.payload_as_str() == Some("panic in a destructor during cleanup") {
                    println!("A run has aborted after it {first}");
                }
            });
        }));
    });
}

/// Names the threads that run scenarios.
const THREAD: &str = "scenarios";

/// The CPU time that this thread has used.
fn cpu_time() -> Duration {
    let used = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(
        used.split(' ')
            .next()
            .and_then(|used| used.parse().ok())
            .unwrap_or_default(),
    )
}

fn number<T: std::str::FromStr>(name: &str) -> Option<T> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name} must be a number")),
    )
}

/// Runs a scenario. Returns the reason if it fails.
fn attempt(scenario: &Scenario) -> Result<Report, String> {
    PANIC.take();
    catch_unwind(AssertUnwindSafe(|| run(scenario))).map_err(|_| PANIC.take().unwrap_or_default())
}

/// The part of a reason that two runs with the same fault have in common: where it was found.
fn place(reason: &str) -> &str {
    // All waits of a story end in one function, which names its caller.
    let caller = reason
        .lines()
        .nth(1)
        .and_then(|line| line.strip_prefix("timed out at ")?.split(' ').next());
    caller.or(reason.lines().next()).unwrap_or_default()
}

/// Writes a failed scenario to a file, and prints it.
fn save(name: &str, reason: &str, scenario: &Scenario) {
    let file =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{}.plan", name.replace(' ', "-")));
    let comment: String = reason
        .lines()
        .take(REASON_LINES_MAX)
        .map(|line| format!("# {line}\n"))
        .collect();
    let saved = fs::write(&file, format!("# {name}\n{comment}{scenario}"));
    println!(
        "{name} FAILED: {reason}\n{scenario}To replay it: make simulate PLAN={} ({saved:?})",
        file.display()
    );
}

/// Runs a scenario. Prints its result, and returns its cases unless it has failed.
fn run_and_print(name: &str, scenario: &Scenario) -> Option<Cases> {
    let started = cpu_time();
    let report = attempt(scenario);
    let cpu = (cpu_time() - started).as_secs_f64();

    match report {
        Ok(Report {
            acknowledged,
            healing,
            cases,
            ..
        }) => {
            println!(
                "{name}: {acknowledged} values, healed after {:.1} s, {cpu:.2} s of CPU",
                healing.as_secs_f64()
            );
            Some(cases)
        }
        Err(reason) => {
            save(name, &reason, scenario);
            None
        }
    }
}

/// Runs scenarios, `JOBS` at a time (by default as many as there are processors). Panics at the end if any failed.
fn run_all(count: usize, scenario: impl Fn(usize) -> (String, Scenario) + Sync) -> Totals {
    remember_panics();

    let jobs = number("JOBS")
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let next = AtomicUsize::new(0);
    let failed = Mutex::new(Vec::new());
    let totals = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        for _ in 0..jobs.min(count) {
            let work = || {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    if index >= count {
                        return;
                    }

                    let (name, scenario) = scenario(index);
                    match run_and_print(&name, &scenario) {
                        Some(cases) => totals.lock().unwrap().add(&cases),
                        None => failed.lock().unwrap().push(name),
                    }
                }
            };

            std::thread::Builder::new()
                .name(THREAD.to_owned())
                .spawn_scoped(scope, work)
                .unwrap();
        }
    });

    let failed = failed.into_inner().unwrap();
    let totals = totals.into_inner().unwrap();
    print!("{totals}");
    assert!(
        failed.is_empty(),
        "{} of {count} failed: {}",
        failed.len(),
        failed.join(", ")
    );

    totals
}

fn run_seeds(from: u64, count: u64, scenario: impl Fn(u64) -> Scenario + Sync) -> Totals {
    run_all(usize::try_from(count).unwrap(), |index| {
        let seed = from + index as u64;
        (format!("seed {seed}"), scenario(seed))
    })
}

/// Runs the first `count` seeds, and as many again until all `cases` are reached. Any change of timing in a node moves
/// the faults of a seed, so no fixed seeds keep reaching them.
fn run_seeds_reaching(cases: &[&str], count: u64, scenario: impl Fn(u64) -> Scenario + Sync) {
    const ROUNDS_MAX: u64 = 8;

    let mut missing = cases.to_vec();
    for round in 0..ROUNDS_MAX {
        let totals = run_seeds(round * count, count, &scenario);
        missing.retain(|case| !totals.has_reached(case));
        if missing.is_empty() {
            return;
        }
    }

    panic!("no run has reached these cases: {missing:?}");
}

fn read(file: &Path) -> Scenario {
    let text = fs::read_to_string(file).unwrap();
    text.parse()
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Removes what the failure of a scenario does not need. Each attempt is a whole run.
fn shrink_file(file: &Path) {
    let scenario = read(file);
    let name = format!("{} shrunk", file.file_stem().unwrap().to_string_lossy());
    let work = || {
        let reason = attempt(&scenario).err().expect("the scenario fails");
        let fails = |smaller: &Scenario| {
            let fails = attempt(smaller)
                .err()
                .is_some_and(|other| place(&other) == place(&reason));
            print!("{}", if fails { "-" } else { "." });
            fails
        };

        save(&name, &reason, &shrink(&scenario, fails));
    };

    remember_panics();
    std::thread::scope(|scope| {
        std::thread::Builder::new()
            .name(THREAD.to_owned())
            .spawn_scoped(scope, work)
            .unwrap();
    });
}

fn run_files(files: &[PathBuf]) {
    run_all(files.len(), |index| {
        (
            files[index]
                .file_stem()
                .unwrap()
                .to_string_lossy()
                .into_owned(),
            read(&files[index]),
        )
    });
}

#[test]
fn cluster_survives_random_faults() {
    run_seeds(0, QUICK_SEEDS, gentle_scenario);
}

#[test]
fn cluster_survives_random_faults_with_further_seeds() {
    run_seeds(QUICK_SEEDS, FURTHER_SEEDS, gentle_scenario);
}

#[test]
fn tiered_topic_survives_random_faults() {
    let cases = [
        "remote reads",
        "remote reads from followers",
        "aborted remote records hidden",
        "searches by time",
    ];

    run_seeds_reaching(&cases, 6, tiering_scenario);
}

#[test]
fn mirror_survives_random_faults() {
    let cases = [
        "planned stops",
        "forced stops",
        "reversals",
        "batches refused by a mirror",
        "gone: by compaction",
        "damaged batches skipped by a mirror",
        "accesses that a copied ACL allows",
        "accesses that a change of the source revokes",
    ];

    run_seeds_reaching(&cases, 4, mirroring_scenario);
}

#[test]
fn damaged_replicas_are_repaired_after_random_faults() {
    let cases = [
        "repaired segments",
        "replicas damaged at their end",
        "replicas damaged before their end",
    ];
    run_seeds_reaching(&cases, 4, damage_scenario);
}

#[test]
fn power_cuts_take_nothing_by_default() {
    run_seeds(0, 2, |seed| synced_scenario(seed, 2));
}

#[test]
fn power_cuts_lock_no_application_out() {
    run_seeds_reaching(&["lost epochs"], 3, |seed| unsynced_scenario(seed, 1));
}

/// The comment of each scenario says what it is for. Most have shown a fault.
#[test]
fn cluster_survives_kept_scenarios() {
    let entries = fs::read_dir("tests/cluster/plans")
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = entries
        .filter(|path| path.extension().is_some_and(|it| it == "plan"))
        .collect();
    files.sort();
    run_files(&files);
}

#[test]
fn same_scenario_gives_the_same_run() {
    let scenario = gentle_scenario(3);
    let first = run(&scenario).events;
    let second = run(&scenario).events;
    let differs = first
        .lines()
        .zip(second.lines())
        .find(|(first, second)| first != second);
    assert_eq!(differs, None);
    assert_eq!(first.len(), second.len());

    let scenario = mirroring_scenario(1);
    assert_eq!(run(&scenario).cases, run(&scenario).cases);
}

/// Runs the scenario in the file `PLAN`, or shrinks it if `SHRINK` is set. Otherwise runs the seed `SEED`, or `SEEDS`
/// seeds from `FROM` on.
fn run_as_told(scenario: fn(u64) -> Scenario) {
    if let Some(file) = std::env::var_os("PLAN").filter(|file| !file.is_empty()) {
        if number::<u8>("SHRINK").is_some() {
            shrink_file(Path::new(&file))
        } else {
            run_files(&[file.into()])
        }
    } else if let Some(seed) = number("SEED") {
        println!("{}", scenario(seed));
        run_seeds(seed, 1, scenario);
    } else {
        run_seeds(
            number("FROM").unwrap_or(0),
            number("SEEDS").unwrap_or(100),
            scenario,
        );
    }
}

#[test]
#[ignore = "run it with `make simulate`"]
fn simulate() {
    run_as_told(scenario);
}

#[test]
#[ignore = "run it with `make simulate-tiering`"]
fn simulate_tiering() {
    run_as_told(tiering_scenario);
}

#[test]
#[ignore = "run it with `make simulate-mirroring`"]
fn simulate_mirroring() {
    run_as_told(mirroring_scenario);
}

#[test]
#[ignore = "run it with `make simulate-damage`"]
fn simulate_damage() {
    run_as_told(damage_scenario);
}

#[test]
#[ignore = "run it with `make simulate-power-cuts`"]
fn simulate_power_cuts() {
    run_as_told(|seed| match seed % 7 {
        6 => unsynced_scenario(seed, 1 + seed / 28 % 4),
        _ => synced_scenario(seed, 2 + seed % 4),
    });
}

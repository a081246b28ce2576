//! Runs all capabilities together under random faults, for as long as it is told, and looks for what only that shows.
//!
//! This is a plan for the harness. A run (`run.rs`) has a cluster (`cluster.rs`) with a mirror (`mirror.rs`), and a
//! load (`clients.rs`, `churn.rs`) on some topics (`topics.rs`). Each round has one fault (`faults.rs`), and ends with
//! an audit of the records. The logs (`logs.rs`) and the resources (`gauges.rs`, `growth.rs`) are watched all the time.

mod churn;
mod clients;
mod cluster;
mod damage;
mod dice;
mod faults;
mod gauges;
mod growth;
mod logs;
mod mirror;
mod page;
mod run;
mod topics;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use dohle_integration_tests::builds::binary_of;
use dohle_integration_tests::harness::clocks;
use dohle_integration_tests::harness::record::Moment;
use dohle_integration_tests::nodes::Program;
use dohle_integration_tests::requirement::{Missing, program, skip};
use dohle_integration_tests::{hosts, interrupt};

use crate::clients::Programs;
use crate::cluster::Means;
use crate::faults::Kind;
use crate::page::Page;
use crate::run::Run;

/// Runs four nodes with TLS, logins, a memory limit, a bucket and a mirror under load, and disturbs them at random.
///
/// The exit code is 1 if a record is lost, doubled, reordered, read although it was aborted, or revived, if the cluster
/// or a client does not recover from a fault, if a log has an unexplained error, or if a resource keeps growing.
#[derive(Debug, Parser)]
struct Arguments {
    /// The number of minutes after which no round begins.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Chooses the order of the faults, their nodes and their lengths. The default comes from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// The kinds of faults, separated by commas. The default is all that this machine allows.
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Kind>,
    /// The other build for upgrades: the path of its binary, or a commit of this repository, which is built first.
    #[arg(long, value_name = "PATH-OR-COMMIT")]
    from: Option<String>,
    /// The output folder. The page and the logs are written into its folder `seed-SEED`, which is emptied first.
    #[arg(long, value_name = "FOLDER", default_value = "soak-results")]
    out: PathBuf,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let length = Duration::try_from_secs_f64(arguments.minutes * 60.0).context("--minutes")?;
    interrupt::catch()?;

    let seed = arguments
        .seed
        .unwrap_or_else(|| Moment::now().timestamp_ms().unsigned_abs() % 1_000_000);
    let out = std::path::absolute(arguments.out.join(format!("seed-{seed}")))?;
    empty(&out).with_context(|| format!("create {}", out.display()))?;

    let mut page = Page::new(seed, out.join("index.html"));

    // Whatever needs the network comes before this process leaves it.
    let programs = Programs::prepare()?;
    let other_build = arguments
        .from
        .as_deref()
        .map(binary_of)
        .transpose()?
        .map(Program::Dohle);

    let (means, kinds) = equip(&arguments.faults, other_build, &mut page)?;
    say(&format!(
        "seed {seed}: starting the nodes and the clients, with their logs in {}",
        out.display()
    ));

    let mut run = Run::start(means, programs, seed, &out)?;
    let outcome = run.play(&kinds, length, &mut page);
    let has_passed = outcome.is_ok();
    page.verdict = outcome.map_or_else(
        |error| format!("FAILED: {error:#}"),
        |()| "passed".to_owned(),
    );

    page.write(&run.gauges.series)?;
    say(&format!(
        "seed {seed}: {}\nthe plots are in {}",
        page.verdict,
        page.file.display()
    ));

    Ok(if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Finds out what this machine allows, and returns that with the kinds of faults to play. It says which are left out.
///
/// # Errors
/// A kind is impossible although it is in `wanted`, or everything is required.
fn equip(
    wanted: &[Kind],
    other_build: Option<Program>,
    page: &mut Page,
) -> Result<(Means, Vec<Kind>)> {
    let machines = program("mkfs.ext4", "-V", "small disks")
        .and_then(|()| program("ip", "-V", "network namespaces"))
        .and_then(|()| {
            hosts::isolate().map_err(|_| Missing("root, needed by namespaces".to_owned()))
        });

    let libfaketime = clocks::library();
    let mut kinds = Vec::new();
    for kind in if wanted.is_empty() {
        Kind::value_variants()
    } else {
        wanted
    } {
        let missing = match kind {
            Kind::Cut | Kind::Split | Kind::FullDisk => machines.as_ref().err(),
            Kind::Clock => libfaketime.as_ref().err(),
            _ => None,
        };
        missing.map(skip).transpose()?;

        let build = match kind {
            Kind::Upgrade if other_build.is_none() => Some("another build, which --from names"),
            Kind::Damage if other_build.is_some() => Some("repairs in the build that --from names"),
            _ => None,
        };

        match missing.map(|missing| missing.0.as_str()).or(build) {
            Some(missing) => {
                ensure!(
                    wanted.is_empty(),
                    "the fault {kind} is impossible, missing: {missing}"
                );
                page.note(format!("the fault {kind} is left out, missing: {missing}"));
            }
            None => kinds.push(*kind),
        }
    }

    Ok((
        Means {
            has_machines: machines.is_ok(),
            libfaketime: libfaketime.ok(),
            other_build,
        },
        kinds,
    ))
}

fn empty(folder: &Path) -> std::io::Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)
}

#[expect(clippy::print_stderr, reason = "this is the progress of a program")]
fn say(text: &str) {
    eprintln!("{text}");
}

//! A run from its options to its exit code: which servers, clients and cases take part.

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::clients::java::JavaTools;
use crate::clients::librdkafka::Librdkafka;
use crate::clients::{Client, Clients};
use crate::command_line::RunOptions;
use crate::machine::facts::Facts;
use crate::machine::memory::PageCache;
use crate::machine::network;
use crate::machine::slow_disk;
use crate::measuring::Measuring;
use crate::parts::Part;
use crate::progress::Progress;
use crate::results::{Build, FORMAT, LeftOut, Results, ServerInfo};
use crate::rows::{Case, all};
use crate::saving::{RESULTS, Saved};
use crate::server::dohle::Dohle;
use crate::server::floor::Floor;
use crate::server::kafka::Kafka;
use crate::server::{Launcher, Role};
use crate::session::{Conditions, Slot};
use crate::{guard, interrupt, report};

const QUICK_ROUNDS: usize = 3;
/// How often the short form measures a case again while it exceeds its limit. If the host of a virtual machine takes a
/// third of the processor time away, most measurements of row 1 exceed it.
const QUICK_REPETITIONS_MAX: usize = 7;
/// How long to wait for an idle machine. This is long enough for a broker to delete the topic of the previous
/// measurement.
const IDLE_WAIT: Duration = Duration::from_secs(2);
const QUICK_IDLE_WAIT: Duration = Duration::from_secs(1);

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

    let mut cases = selected(options);
    // Fetches the jars of Kafka while this process still has access to the network.
    let kafka = kafka(options, &cases)?;
    let launchers = launchers(options, kafka.as_ref())?;
    let clients = Clients {
        java: kafka.map(JavaTools::new).transpose()?,
        librdkafka: Librdkafka::find(),
        dohle: std::path::absolute(&options.dohle)?,
    };

    let network = network::isolate()?;
    let mut builder = tempfile::Builder::new();
    builder.prefix("dohle-bench-");

    let work = match &options.work {
        Some(parent) => builder.tempdir_in(parent),
        None => builder.tempdir(),
    };
    let work = work.context("create a folder for the brokers' data")?;
    std::fs::create_dir_all(&options.out)
        .with_context(|| format!("create {}", options.out.display()))?;

    let left_out = leave_out(&mut cases, &clients);
    let reasons: String = left_out
        .iter()
        .map(|left_out| format!("\n{}", left_out.reason))
        .collect();
    ensure!(
        !cases.is_empty(),
        "none of the selected rows can be measured{reasons}"
    );

    let page_cache = if options.recycle_memory || options.quick || options.scale < 1.0 {
        PageCache::Recycled(work.path().to_owned())
    } else {
        Progress::new(0.0).note(
            "filling the page cache, which takes about a minute; --recycle-memory skips that",
        );
        PageCache::full_if_possible(work.path())?
    };

    let servers = launchers.iter().map(|launcher| ServerInfo {
        name: launcher.name().to_owned(),
        role: launcher.role(),
        description: launcher.description(),
    });
    let mut machine = Facts::gather(work.path(), network, &page_cache);
    if options.slow_disks {
        machine.file_system = format!("{}; {}", machine.file_system, slow_disk::DESCRIPTION);
    }

    let mut results = Results {
        format: FORMAT,
        machine,
        servers: servers.collect(),
        build: Build::of(&clients.dohle),
        quick: options.quick,
        scale: options.scale,
        seconds: 0.0,
        finished: false,
        cases: Vec::new(),
        left_out,
    };

    let idle_wait = if options.quick {
        QUICK_IDLE_WAIT
    } else {
        IDLE_WAIT
    };
    let idle_wait = options.idle_wait.map_or(idle_wait, Duration::from_secs);
    let conditions = Conditions {
        scale: results.scale,
        idle_wait,
        clients: &clients,
        page_cache: &page_cache,
    };

    let slots = launchers
        .into_iter()
        .enumerate()
        .map(|(number, launcher)| Slot::new(launcher, number, work.path(), options))
        .collect::<Result<Vec<_>>>()?;

    let saved = if options.rows.is_some() || !options.parts.is_empty() {
        Saved::continuing(&options.out, &results)?
    } else {
        Saved::new(&options.out)?
    };

    let rounds = options
        .rounds
        .map(NonZeroUsize::get)
        .or(options.quick.then_some(QUICK_ROUNDS));
    let mut measuring = Measuring::new(
        slots,
        conditions,
        rounds,
        Duration::from_secs(60 * options.minutes),
    );

    for warning in network::warning(&results.machine.network)
        .iter()
        .chain(saved.warning())
    {
        measuring.progress().note(warning);
    }

    measure(&mut measuring, &cases, &mut results, &saved)?;

    let repetitions = if options.quick {
        QUICK_REPETITIONS_MAX
    } else {
        0
    };

    for _ in 0..repetitions {
        // A change that puts a case well above its limit does so every time, while interference from other load comes
        // and goes.
        cases.retain(|case| {
            let found = results
                .case(&case.spec().name)
                .and_then(|case| guard::reason_to_repeat(&results, case));
            found
                .inspect(|what| {
                    measuring
                        .progress()
                        .note(&format!("measuring again: {what}"))
                })
                .is_some()
        });

        if cases.is_empty() {
            break;
        }

        measure(&mut measuring, &cases, &mut results, &saved)?;
    }

    let progress = measuring.finish();
    results.finished = true;
    saved.save(&results)?;
    report::show(&results, &options.out)?;

    Ok(exit_code(&results, &options.out, &progress))
}

/// Measures the cases, and saves the results after each.
fn measure(
    measuring: &mut Measuring<'_>,
    cases: &[Box<dyn Case>],
    results: &mut Results,
    saved: &Saved,
) -> Result<()> {
    measuring.measure(cases, |case, elapsed| {
        results
            .cases
            .retain(|earlier| earlier.spec.name != case.spec.name);
        results.cases.push(case);
        results.cases.sort_by_key(|case| case.spec.row);
        results.seconds = elapsed.as_secs_f64();

        saved.save(results)
    })
}

/// Returns Kafka if it is to be measured, or if its tools are needed and can be had.
fn kafka(options: &RunOptions, cases: &[Box<dyn Case>]) -> Result<Option<Kafka>> {
    let prepare = || Kafka::prepare(options.kafka_home.as_deref());

    if options.without_kafka || options.quick {
        let is_needed = cases.iter().any(|case| {
            matches!(
                case.spec().client,
                Some(Client::Java | Client::JavaAndLibrdkafka)
            )
        });

        return match is_needed.then(prepare).transpose() {
            // Without the tools, their rows are reported as not measured.
            Err(_) if options.kafka_home.is_none() => Ok(None),
            kafka => kafka,
        };
    }

    prepare().map(Some).context(
        "Apache Kafka is not available: use --kafka-home to specify a distribution, or --without-kafka to skip it",
    )
}

/// Creates the launchers of the servers to measure, in the order of a round.
fn launchers(options: &RunOptions, kafka: Option<&Kafka>) -> Result<Vec<Box<dyn Launcher>>> {
    let mut dohle = Dohle::new(std::path::absolute(&options.dohle)?)?;
    if options.quick {
        // The limits are ratios to the floor server, which does not sync.
        dohle = dohle.without_syncs();
    }

    let mut launchers: Vec<Box<dyn Launcher>> = vec![Box::new(Floor), Box::new(dohle.clone())];

    if options.with_unsynced {
        launchers.push(Box::new(dohle.unsynced_peer()));
    }

    if let Some(kafka) = kafka
        && !options.without_kafka
    {
        launchers.push(Box::new(kafka.clone()));
    }

    launchers.extend(
        options
            .other_builds
            .iter()
            .cloned()
            .map(|build| Box::new(build) as Box<dyn Launcher>),
    );

    launchers.extend(
        options
            .peers
            .iter()
            .cloned()
            .map(|peer| Box::new(peer) as Box<dyn Launcher>),
    );

    Ok(launchers)
}

/// Returns the selected cases in the order of the parts.
fn selected(options: &RunOptions) -> Vec<Box<dyn Case>> {
    let mut cases = all();
    cases.retain(|case| {
        let spec = case.spec();
        let is_selected = options.rows.is_none() && options.parts.is_empty()
            || options
                .rows
                .as_ref()
                .is_some_and(|rows| rows.contains(&spec))
            || options
                .parts
                .iter()
                .any(|part| part.rows().contains(&spec.row));

        is_selected && (!options.quick || spec.guard.is_some())
    });

    cases.sort_by_cached_key(|case| Part::all_rows().position(|(_, row)| row == case.spec().row));
    cases
}

/// Removes the cases whose client is not available, and returns them with the reason.
fn leave_out(cases: &mut Vec<Box<dyn Case>>, clients: &Clients) -> Vec<LeftOut> {
    let mut left_out = Vec::new();
    cases.retain(|case| {
        let spec = case.spec();
        let Some(Err(error)) = spec.client.map(|client| clients.require(client)) else {
            return true;
        };

        left_out.push(LeftOut {
            row: spec.row,
            reason: format!("{}: {error}", spec.name),
        });

        false
    });

    left_out
}

/// Five thousand connections and ten thousand partitions need many open files. The servers inherit this limit.
fn raise_open_files() -> Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .context("raise the limit on open files")
}

/// Returns a failure if Dohle or the floor server failed, if another server completed no round of a case or, in the
/// short form, if a limit was exceeded.
fn exit_code(results: &Results, out: &Path, progress: &Progress) -> ExitCode {
    let own = [results.server(Role::Ours), results.server(Role::Floor)];
    let failed = results.cases.iter().any(|case| {
        case.failures
            .keys()
            .any(|name| own.contains(&Some(name)) || case.rounds_of(name) == 0)
    });

    let crossed = if results.quick {
        guard::crossed(results)
    } else {
        Vec::new()
    };

    for line in &crossed {
        progress.note(line);
    }

    progress.note(&format!(
        "{} and the charts are in {}",
        RESULTS,
        out.display()
    ));

    if failed || !crossed.is_empty() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

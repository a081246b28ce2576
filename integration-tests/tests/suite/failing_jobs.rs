//! Java, librdkafka and franz-go work on a queue in which one job in a hundred always fails, and one in ten twice.
//!
//! `DOHLE_JOBS` sets the number of jobs that each partition gets at a time.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::access::Access;
use dohle_integration_tests::events::{Event, Record};
use dohle_integration_tests::families::Family;
use dohle_integration_tests::nodes::{Nodes, sample_cluster};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::requirement::skip;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::dead_letters::tool;
use crate::queues::{PARTITIONS, PROPERTIES};
use crate::stage::{Suite, same, trial_with_brokers};

const FAMILIES: [&str; 3] = ["java-4.4.0", "confluent-kafka", "franz-go"];
const DEAD_LETTERS: &str = "dlq.jobs";
/// The values at which workers always fail, and fail twice.
const ALWAYS: &str = "release";
const TWICE: &str = "twice";
/// The jobs that never fail, in a queue in which some do.
const HEALTHY_PERCENT: f64 = 89.0;

pub(crate) fn trials(suite: &Arc<Suite>) -> Vec<Trial> {
    let trial = |name: &str, body: fn(&mut Nodes, &[Family]) -> Result<()>| {
        let suite = Arc::clone(suite);
        trial_with_brokers(format!("failing_jobs::{name}"), move || run(&suite, body))
    };

    vec![
        trial(
            "only_those_that_always_fail_become_letters_through_kills",
            through_kills,
        ),
        // It only measures.
        trial("throughput", throughput).with_ignored_flag(true),
    ]
}

fn run(suite: &Suite, body: fn(&mut Nodes, &[Family]) -> Result<()>) -> Result<Completion> {
    let families: Vec<Family> = suite
        .families
        .iter()
        .filter(|it| FAMILIES.contains(&it.name()))
        .cloned()
        .collect();

    ensure!(
        families.len() == FAMILIES.len(),
        "one of {FAMILIES:?} is unknown"
    );

    for family in &families {
        if let Err(missing) = family.prepare()? {
            return skip(&missing);
        }
    }

    let _permits: Vec<_> = families.iter().map(|family| family.permits(1)).collect();
    let mut nodes = sample_cluster()?.settings(PROPERTIES).start()?;
    let address = nodes.bootstrap();
    tool(&address, "kafka-features upgrade --feature dohle.version=1")?;
    Observer::new(&address)?.create_topic(
        DEAD_LETTERS,
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    )?;

    body(&mut nodes, &families)
        .with_context(|| format!("the logs end with:\n{}", nodes.last_words()))?;
    Ok(Completion::Completed)
}

fn job_count(default: usize) -> Result<usize> {
    std::env::var("DOHLE_JOBS").map_or(Ok(default), |count| count.parse().context("DOHLE_JOBS"))
}

/// Creates a topic, and configures the group of the same name.
fn prepare(observer: &Observer, address: &str, name: &str, settings: &str) -> Result<()> {
    observer.create_topic(name, PARTITIONS, &[])?;

    let common = format!(
        "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name={DEAD_LETTERS}"
    );
    tool(
        address,
        &format!("kafka-configs --alter --group {name} --add-config {common},{settings}"),
    )
    .map(drop)
}

/// Sends jobs to each partition, in batches of a hundred. The last one is healthy.
fn send(observer: &Observer, topic: &str, count: usize, some_fail: bool) -> Result<Vec<Record>> {
    let job = |left: usize| match left {
        _ if !some_fail => "healthy",
        _ if left % 100 == 51 => ALWAYS,
        _ if left % 10 == 5 => TWICE,
        _ => "healthy",
    };

    let jobs = || (0..count).rev().map(|left| (None, job(left).to_owned()));
    let sent = (0..PARTITIONS)
        .map(|partition| observer.send(topic, partition, jobs(), &[("batch.num.messages", "100")]));
    Ok(sent.collect::<Result<Vec<_>>>()?.concat())
}

fn start(address: &str, family: &Family, name: &str, work_ms: u32) -> Result<Running> {
    let options = [
        ("holds", false.to_string()),
        ("work_ms", work_ms.to_string()),
    ];
    Access::open(address).start(family, "share-worker", (name, name), &options)
}

fn through_kills(nodes: &mut Nodes, families: &[Family]) -> Result<()> {
    let address = nodes.bootstrap();
    let count = job_count(300)?;
    let observer = Observer::new(&address)?;

    // A kill costs the jobs that are in flight a delivery, so the limit must leave room for that.
    prepare(
        &observer,
        &address,
        "jobs",
        "share.delivery.count.limit=10,share.retry.backoff.ms=20,share.retry.backoff.max.ms=200",
    )?;

    let mut workers = families
        .iter()
        .map(|family| start(&address, family, "jobs", 2))
        .collect::<Result<Vec<_>>>()?;
    let mut jobs = Vec::new();
    let mut output = Vec::new();

    // Each round kills a worker that has just received jobs, and a broker.
    for (index, node) in [(0, 2), (1, 3), (2, 1)] {
        let worker = &mut workers[index];
        let before = worker.count_lines("received\t");

        // The others may be faster, until this one has joined.
        let began = Instant::now();
        while worker.count_lines("received\t") == before {
            ensure!(
                began.elapsed() < PATIENCE,
                "{} receives nothing: {}",
                families[index].name(),
                worker.last_words()
            );

            jobs.extend(send(&observer, "jobs", count, true)?);

            let _ = worker.wait_for_lines("received\t", before + 1, Duration::from_secs(3));
        }

        worker.kill();
        nodes[node].kill();
        output.extend(
            std::mem::replace(worker, start(&address, &families[index], "jobs", 2)?).output(),
        );
        jobs.extend(send(&observer, "jobs", count, true)?);
        nodes.start(node)?;
    }

    wait_for("an empty queue", 3 * PATIENCE, || {
        let offsets = tool(&address, "kafka-share-groups --describe --group jobs").ok()?;
        let rows = offsets.iter().filter(|line| {
            line.starts_with("jobs ") && line.split_whitespace().last() == Some("0")
        });
        (rows.count() == PARTITIONS as usize).then_some(())
    })?;

    let name = |job: &Record| format!("jobs:{}:{}", job.partition, job.offset);
    let failing: BTreeSet<String> = jobs
        .iter()
        .filter(|job| job.value == ALWAYS)
        .map(name)
        .collect();

    let listed = tool(&address, "dead-letters --group jobs")?;
    let letters = listed
        .iter()
        .filter(|line| line.starts_with("jobs:"))
        .filter_map(|line| line.split(' ').next());
    let letters: BTreeSet<String> = letters.map(str::to_owned).collect();
    same(
        "the dead letters",
        &Vec::from_iter(&failing),
        &Vec::from_iter(&letters),
    )?;

    for worker in workers {
        output.extend(worker.succeed(PATIENCE)?.output);
    }

    // A killed worker may have left half a line.
    let events = output
        .iter()
        .filter_map(|line| Event::parse_all(std::slice::from_ref(line)).ok())
        .flatten();
    let received: BTreeSet<String> = events
        .filter_map(|event| {
            if let Event::Received(job) = event {
                Some(name(&job))
            } else {
                None
            }
        })
        .collect();

    let lost: Vec<String> = jobs
        .iter()
        .map(name)
        .filter(|job| !received.contains(job))
        .collect();
    ensure!(lost.is_empty(), "no worker has received {lost:?}");

    Ok(())
}

/// Prints how fast the healthy jobs are done among failing ones, compared with a queue in which none fails.
fn throughput(nodes: &mut Nodes, families: &[Family]) -> Result<()> {
    let address = nodes.bootstrap();
    let observer = Observer::new(&address)?;
    for (work_ms, count) in [(1, job_count(2000)?), (0, 10 * job_count(2000)?)] {
        for family in families {
            let mut seconds = [0.0; 2];
            for (pass, some_fail) in [false, true, true, false].into_iter().enumerate() {
                let name = format!("{}-{work_ms}-{pass}", family.name());
                prepare(&observer, &address, &name, "share.retry.backoff.ms=1000")?;
                send(&observer, &name, count, some_fail)?;

                let worker = start(&address, family, &name, work_ms)?;
                worker.wait_for_lines("received\t", 1, PATIENCE)?;

                let began = Instant::now();

                for partition in 0..PARTITIONS {
                    worker.wait_for_line(
                        &Event::Committed(partition, count as i64 - 1).to_string(),
                        5 * PATIENCE,
                    )?;
                }

                seconds[usize::from(some_fail)] += began.elapsed().as_secs_f64();
                worker.succeed(PATIENCE)?;
            }

            let [healthy, mixed] = seconds;
            let kept = HEALTHY_PERCENT * healthy / mixed;
            writeln!(
                std::io::stdout(),
                "{}, {work_ms} ms for a job: {healthy:.1} s without failures, {mixed:.1} s with them: {kept:.0} %",
                family.name()
            )?;
        }
    }

    Ok(())
}

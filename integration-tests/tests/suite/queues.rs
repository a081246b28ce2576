//! Workers of a share group empty a queue while they and the brokers are killed with SIGKILL.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::access::{Access, Login, start_with_access};
use dohle_integration_tests::events::{Event, Record, received};
use dohle_integration_tests::families::Family;
use dohle_integration_tests::nodes::{Nodes, sample_cluster};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use crate::command_line::dohle;

const TOPIC: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
const GROUP: &str = "workers";
pub(crate) const PARTITIONS: i32 = 3;
/// The number of records that each partition gets at a time.
const RECORDS: usize = 50;

/// A killed worker keeps its partitions until its session ends, so sessions are short.
pub(crate) const PROPERTIES: &str = "group.share.min.session.timeout.ms=2500
group.share.session.timeout.ms=2500
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
group.share.assignment.interval.ms=0
share.coordinator.state.topic.num.partitions=3
offsets.topic.num.partitions=3";

pub(crate) fn queue_through_kills(
    family: &Family,
    leaves_out: &BTreeSet<String>,
    login: Option<Login>,
) -> Result<()> {
    ensure!(leaves_out.is_empty(), "cannot leave out {leaves_out:?}");
    let _permit = family.permits(1);
    let (mut nodes, access) = start_with_access(sample_cluster()?.settings(PROPERTIES), login)?;
    play(&mut nodes, &access, family)
        .with_context(|| format!("the logs end with:\n{}", nodes.last_words()))
}

fn play(nodes: &mut Nodes, access: &Access, family: &Family) -> Result<()> {
    let observer = Observer::new(&nodes.bootstrap())?;
    prepare(&observer, &nodes.bootstrap())?;

    let start = |holds: bool| {
        let options = [("holds", holds.to_string()), ("work_ms", 0.to_string())];
        access.start(family, "share-worker", (TOPIC, GROUP), &options)
    };

    let first = send(&observer, "first")?;
    let mut holder = start(true)?;
    holder.wait_for_lines("received\t", 1, PATIENCE)?;
    holder.kill();

    let mut worker = start(false)?;
    wait_until_received(&worker, &first).context("the records of a killed worker")?;
    check_dead_letters(&observer)?;

    // Each of them leads a partition of the queue, and one of the share coordinator.
    for node in [2, 3] {
        let before = send(&observer, &format!("before-{node}"))?;
        nodes[node].kill();

        let after = send(&observer, &format!("after-{node}"))?;
        wait_until_received(&worker, &[before, after].concat())
            .with_context(|| format!("without broker {node}"))?;
        nodes.start(node)?;
    }

    let events = Event::parse_all(&worker.output())?;
    worker.kill();
    nodes[1].kill();

    let confirmed: BTreeSet<(i32, i64)> = events.iter().filter_map(confirmation).collect();
    ensure!(
        confirmed.len() >= first.len(),
        "only {} acknowledgements were confirmed",
        confirmed.len()
    );

    let successor = start(false)?;
    wait_until_received(&successor, &send(&observer, "last")?).context("without broker 1")?;

    let mut again = received(&Event::parse_all(&successor.succeed(PATIENCE)?.output)?);
    again.retain(|record| confirmed.contains(&(record.partition, record.offset)));
    ensure!(
        again.is_empty(),
        "records came again after their acknowledgements were confirmed: {again:?}"
    );

    Ok(())
}

fn prepare(observer: &Observer, bootstrap: &str) -> Result<()> {
    observer.create_topic(TOPIC, PARTITIONS, &[])?;
    observer.create_topic(
        DEAD_LETTERS,
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    )?;

    let settings = format!(
        "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name={DEAD_LETTERS},\
         errors.deadletterqueue.copy.record.enable=true"
    );
    let alter = [
        "kafka-configs",
        "--bootstrap-server",
        bootstrap,
        "--alter",
        "--group",
        GROUP,
        "--add-config",
        &settings,
    ];

    let finished = dohle(&alter)?;
    ensure!(finished.status.success(), "{finished:?}");

    Ok(())
}

/// Sends records to every partition.
fn send(observer: &Observer, value: &str) -> Result<Vec<Record>> {
    let sent =
        (0..PARTITIONS).map(|partition| observer.send_numbered(TOPIC, partition, value, RECORDS));
    Ok(sent.collect::<Result<Vec<_>>>()?.concat())
}

fn wait_until_received(worker: &Running, records: &[Record]) -> Result<()> {
    records.iter().try_for_each(|record| {
        worker.wait_for_line(&Event::Received(record.clone()).to_string(), PATIENCE)
    })
}

/// The partition and the offset of a record whose acknowledgement was confirmed.
fn confirmation(event: &Event) -> Option<(i32, i64)> {
    if let Event::Committed(partition, offset) = event {
        Some((*partition, *offset))
    } else {
        None
    }
}

/// Sends a record that the worker rejects and one that it always releases, and waits for their dead letters.
fn check_dead_letters(observer: &Observer) -> Result<()> {
    observer.send(
        TOPIC,
        0,
        ["reject", "release"].map(|value| (None, value.to_owned())),
        &[],
    )?;

    let letters = wait_for("two dead letters", PATIENCE, || {
        match observer.payloads(DEAD_LETTERS) {
            Ok(letters) if letters.len() < 2 => None,
            read => Some(read),
        }
    })??;

    let found: BTreeSet<_> = letters
        .iter()
        .map(|letter| {
            let cause = letter
                .headers
                .iter()
                .find(|(name, _)| name == "__dlq.errors.message");

            (
                letter.value.as_deref(),
                cause.and_then(|(_, cause)| cause.as_deref()),
            )
        })
        .collect();

    let expected = BTreeSet::from([
        (Some("reject"), Some("Offset rejected by client.")),
        (
            Some("release"),
            Some("Offset delivery count exceeded the threshold."),
        ),
    ]);

    ensure!(found == expected, "unexpected dead letters: {letters:?}");

    Ok(())
}

//! What metrics, `dohle status` and the console say about a mirror, from its creation to the loss of its source.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::monitoring::get;
use crate::stage::trial_with_brokers;

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "mirror_reports::operator_sees_each_trouble",
        || operator_sees_each_trouble().map(|()| Completion::Completed),
    )]
}

fn start(address: &str, line: &str) -> Result<Running> {
    let mut command = Command::new(binary()?);
    let mut words = line.split(' ');
    command
        .args(words.next())
        .args(["--bootstrap-server", address])
        .args(words);

    Running::start(line, command)
}

/// Starts a source, and creates the healthy mirror `main`. It follows the topic `copied`, and has stopped `moved`.
pub(crate) fn start_mirror(destination: &str) -> Result<Broker> {
    let source = Broker::start(BrokerOptions::with(&["offsets.topic.num.partitions=1"]))?;
    let observer = Observer::new(&source.bootstrap())?;
    observer.create_topic("copied", 1, &[("retention.ms", "-1")])?;
    observer.create_topic("moved", 1, &[])?;
    observer.send_numbered("moved", 0, "early", 1)?;

    // The lag of this group would raise an alert, because its next record is older than the replica.
    observer.send_at("copied", 0, "old", &[1000, 2000])?;
    observer.commit("remote", "copied", &[(0, 1, "")])?;

    let intervals = "--config mirror.metadata.refresh.interval.ms=1000 --config mirror.offsets.sync.interval.ms=500";
    let creation = format!(
        "mirror create --mirror main --source {} {intervals}",
        source.bootstrap()
    );
    start(destination, &creation)?.succeed(PATIENCE)?;
    start(destination, "mirror verify --mirror main")?.succeed(PATIENCE)?;

    start(
        destination,
        "mirror stop --mirror main --topics moved --force",
    )?
    .succeed(PATIENCE)?;

    Ok(source)
}

/// Waits until a response has all these parts, and returns it.
fn shows(port: u16, path: &str, parts: &[&str]) -> Result<String> {
    let mut last = String::new();
    let found = wait_for(&format!("{parts:?} in {path}"), PATIENCE, || {
        last = get(port, path).ok()?.1;
        parts.iter().all(|part| last.contains(part)).then_some(())
    });
    found.with_context(|| last.clone())?;

    Ok(last)
}

fn operator_sees_each_trouble() -> Result<()> {
    let monitoring = free_port();
    let console = free_port();
    let destination = Broker::start(BrokerOptions::with(&[
        &format!("monitoring.listener=127.0.0.1:{monitoring}"),
        &format!("console.listener=127.0.0.1:{console}"),
        "offsets.topic.num.partitions=1",
    ]))?;
    let address = destination.bootstrap();
    let metric = |line: &str| shows(monitoring, "/metrics", &[line]);

    let status = |is_healthy: bool, part: &str| {
        let finished = start(&address, "status")?.finish(PATIENCE)?;
        ensure!(
            finished.status.success() == is_healthy && finished.text().contains(part),
            "{}",
            finished.text()
        );

        Ok(finished.text())
    };

    ensure!(!shows(console, "/overview", &["is healthy"])?.contains("Mirror"));
    ensure!(
        !metric("brokerstate 3")?.contains("dohle_mirror_")
            && !status(true, "no problems")?.contains("MIRROR")
    );

    let mut source = start_mirror(&address)?;
    metric(r#"dohle_mirror_lag_records{mirror="main",topic="copied"} 0"#)?;

    let metrics = metric(r#"kafka_consumergroup_current_offset{consumergroup="remote""#)?;
    ensure!(
        !metrics.contains("kafka_consumergroup_lag{")
            && !metrics.contains("dohle_group_lag_unknown_partitions{")
    );

    status(true, "2, 1 stopped")?;
    shows(console, "/topics", &["href=\"/mirrors\""])?;

    let page = shows(console, "/topics/copied", &["read-only copy"])?;
    ensure!(!page.contains("Add partitions") && !page.contains("Delete records"));
    ensure!(!shows(console, "/topics/copied/records", &["Export"])?.contains("Produce a record"));

    shows(
        console,
        "/topics/moved/records?isolation=markers",
        &["Producer reset", "Produce a record"],
    )?;

    let abort = start(
        &address,
        "kafka-transactions abort --topic copied --partition 0 --start-offset 0",
    )?
    .finish(PATIENCE)?;
    ensure!(
        !abort.status.success() && abort.text().contains("at its source"),
        "{}",
        abort.text()
    );

    let observer = Observer::new(&source.bootstrap())?;
    observer.send_numbered("moved", 0, "late", 3)?;
    metric(r#"dohle_mirror_uncopied_records{mirror="main",topic="moved"} 3"#)?;
    status(false, "the source has up to 3 more records")?;

    observer.delete_topic("copied")?;
    metric(r#"dohle_mirror_failed_partitions{mirror="main",topic="copied"} 1"#)?;
    status(false, "has failed in partition copied-0")?;
    shows(
        console,
        "/mirrors/main",
        &["Failed: topic-deleted", "<code>dohle mirror stop"],
    )?;

    drop(observer);
    source.kill();
    metric(r#"dohle_mirror_source_failing{mirror="main"} 1"#)?;
    status(false, "mirror main cannot use its source")?;

    shows(
        console,
        "/mirrors",
        &["Mirror main cannot use its source", "unknown"],
    )
    .map(drop)
}

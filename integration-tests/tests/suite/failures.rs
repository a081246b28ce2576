//! Failures that must be reported where they occur, and must not spread: missing files, too few open files, and
//! signals.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::observer::Observer;
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;

use crate::stage::{Suite, trial_with_brokers};

type Test = fn() -> Result<()>;

pub(crate) fn trials(_: &Arc<Suite>) -> Vec<Trial> {
    let tests: [(&str, Test); 4] = [
        (
            "missing_segment_is_reported_to_consumers_and_in_the_log",
            missing_segment,
        ),
        (
            "more_partitions_than_open_files_are_served",
            many_partitions,
        ),
        (
            "closed_terminal_shuts_the_broker_down_cleanly",
            closed_terminal,
        ),
        ("broker_started_with_nohup_outlives_its_terminal", nohup),
    ];

    let trial = |(name, test): (&str, Test)| {
        trial_with_brokers(format!("failures::{name}"), move || {
            test().map(|()| Completion::Completed)
        })
    };
    tests.into_iter().map(trial).collect()
}

fn missing_segment() -> Result<()> {
    let broker = Broker::start(BrokerOptions::default())?;
    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic("orders", 1, &[("segment.bytes", "1048576")])?;
    observer.send(
        "orders",
        0,
        (0..3000).map(|_| (None, "x".repeat(1000))),
        &[],
    )?;

    let file = broker.data().join("orders-0/00000000000000000000.log");
    std::fs::remove_file(&file)?;

    for _ in 0..3 {
        let error = observer
            .records("orders")
            .err()
            .context("the records of the first segment cannot be read")?;
        ensure!(
            !format!("{error:#}").contains("still missing"),
            "the consumer received no error: {error:#}"
        );
    }

    broker.wait_for_log(&["ERROR", "orders-0", &file.display().to_string()])?;
    broker.wait_for_log(&["ERROR", "orders-0", "dohle recover accept-loss"])?;

    let lines = broker
        .log()
        .into_iter()
        .filter(|line| line.contains("ERROR"))
        .collect::<Vec<_>>();
    ensure!(
        lines.len() == 3,
        "the failed read, its check and the loss are each reported once: {lines:#?}"
    );

    observer.send_numbered("orders", 0, "later", 10)?;
    Ok(())
}

fn many_partitions() -> Result<()> {
    const PARTITIONS: i32 = 400;

    let mut broker = Broker::start(BrokerOptions {
        open_files_max: Some(256),
        ..BrokerOptions::default()
    })?;
    let look = |broker: &Broker, records: usize| -> Result<()> {
        let observer = Observer::new(&broker.bootstrap())?;
        for partition in (0..PARTITIONS).step_by(7) {
            observer.send_numbered("many", partition, "record", 1)?;
        }

        let found = observer.records("many")?.len();
        ensure!(found == records, "{found} records instead of {records}");

        observer.commit("group", "many", &[(0, 1, "")])
    };

    let written = usize::try_from(PARTITIONS)?.div_ceil(7);
    Observer::new(&broker.bootstrap())?.create_topic("many", PARTITIONS, &[])?;
    look(&broker, written)?;
    broker.stop()?;

    // The limit may also be lower than when the partitions were created.
    broker.set_open_files_max(160);
    broker.start_again()?;
    look(&broker, 2 * written)?;

    let failures = broker
        .log()
        .into_iter()
        .filter(|line| line.contains("ERROR"))
        .collect::<Vec<_>>();
    ensure!(failures.is_empty(), "{failures:#?}");

    broker.stop()
}

fn closed_terminal() -> Result<()> {
    let mut broker = Broker::start(BrokerOptions {
        ignores_hangup: Some(false),
        ..BrokerOptions::default()
    })?;
    Observer::new(&broker.bootstrap())?.create_topic("orders", 1, &[])?;

    // Both the kernel and the shell may send it.
    broker.signal(Signal::HUP)?;
    broker.signal(Signal::HUP)?;

    let (status, log) = broker.wait_for_exit()?;
    ensure!(status.success(), "{status}\n{log:#?}");
    ensure!(
        broker.data().join(".kafka_cleanshutdown").exists(),
        "the logs were not closed:\n{log:#?}"
    );

    Ok(())
}

fn nohup() -> Result<()> {
    let mut broker = Broker::start(BrokerOptions {
        ignores_hangup: Some(true),
        ..BrokerOptions::default()
    })?;
    broker.signal(Signal::HUP)?;

    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic("orders", 1, &[])?;
    observer.send_numbered("orders", 0, "record", 10)?;
    broker.stop()
}

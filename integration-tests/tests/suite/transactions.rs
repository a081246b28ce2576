//! A client copies records in transactions while it and its brokers are killed.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::access::{Login, allow, start_with_access};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::families::Family;
use dohle_integration_tests::nodes::sample_cluster;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use crate::kills::Brokers;
use crate::stage::same;

const INPUT: &str = "input";
const OUTPUT: &str = "output";
const GROUP: &str = "copiers";

/// Number of records that are added to the input before each interruption. Drivers copy at most ten in a transaction
/// and abort every fourth transaction, so each addition leads to all kinds of events. Some only copy full batches of
/// ten.
const ADDED: usize = 50;

/// What is killed, and the next event of the driver after which this happens.
const INTERRUPTIONS: [(Killed, &str); 6] = [
    (Killed::Driver, "received\t"),
    (Killed::Broker, "fact\tsent\t"),
    (Killed::Driver, "fact\tsent\t"),
    (Killed::Broker, "received\t"),
    (Killed::Driver, "fact\taborted\t"),
    (Killed::Broker, "committed\t"),
];

#[derive(Clone, Copy, Debug)]
enum Killed {
    Driver,
    Broker,
}

pub(crate) fn transactions(
    family: &Family,
    leaves_out: &BTreeSet<String>,
    login: Option<Login>,
) -> Result<()> {
    ensure!(leaves_out.is_empty(), "cannot leave out {leaves_out:?}");

    let _permits = family.permits(1);
    let mut broker = Broker::start(BrokerOptions {
        login,
        ..BrokerOptions::with_quick_groups()
    })?;

    // It sends the version of AddPartitionsToTxn that is meant for brokers, which needs this right in Apache Kafka,
    // too.
    if login.is_some() && family.name() == "platformatic-kafka" {
        allow(&broker.bootstrap(), &["--cluster"], &["ClusterAction"])?;
    }

    play(&mut broker, family)
        .with_context(|| format!("the broker's log ends with:\n{}", broker.last_words()))
}

/// The same with three brokers, which are killed in turn. The others carry on in the meantime.
pub(crate) fn transactions_through_failovers(family: &Family, login: Option<Login>) -> Result<()> {
    let _permits = family.permits(1);
    let mut cluster = start_with_access(sample_cluster()?, login)?;
    play(&mut cluster, family)
        .with_context(|| format!("the logs end with:\n{}", cluster.0.last_words()))
}

fn play(brokers: &mut dyn Brokers, family: &Family) -> Result<()> {
    let bootstrap = brokers.bootstrap();
    let observer = Observer::new(&bootstrap)?;
    for topic in [INPUT, OUTPUT] {
        observer.create_replicated_topic(topic, 1, brokers.replicas(), &[])?;
    }

    let records = ADDED * (INTERRUPTIONS.len() + 1);
    let parameters = [
        ("output", OUTPUT.to_owned()),
        ("records", records.to_string()),
    ];
    let access = brokers.access();

    let start = || access.start(family, "transactions", (INPUT, GROUP), &parameters);
    let mut input = Vec::with_capacity(records);
    let mut driver = start()?;
    for (number, (killed, event)) in INTERRUPTIONS.into_iter().enumerate() {
        let so_far = driver.count_lines(event);
        input.extend(observer.send_numbered(INPUT, 0, &format!("part-{number}"), ADDED)?);
        driver.wait_for_lines(event, so_far + 1, PATIENCE)?;

        match killed {
            Killed::Driver => {
                driver.kill();
                driver = start()?;
            }
            Killed::Broker => brokers.interrupt(number, &|| {
                carries_on(&observer, input.len()).with_context(|| driver.last_words())
            })?,
        }
    }

    input.extend(observer.send_numbered(INPUT, 0, "rest", ADDED)?);
    driver.succeed(PATIENCE)?;

    // A reader of committed records only receives this one after the end of all transactions.
    let last = observer.send(OUTPUT, 0, [(None, "last".to_owned())], &[])?;
    let last = last.first().context("the last record was not sent")?;
    wait_for("the end of all transactions", PATIENCE, || {
        match observer.watermarks(OUTPUT, 0) {
            Ok((_, end)) => (end > last.offset).then_some(Ok(())),
            Err(error) => Some(Err(error)),
        }
    })??;

    let expected = [values(&input), vec!["last".to_owned()]].concat();
    let committed = values(&observer.records(OUTPUT)?);
    same(
        "records of the input and their committed copies",
        &expected,
        &committed,
    )?;

    // Otherwise, no transaction was aborted after its records had been written.
    let all = Observer::of_uncommitted(&bootstrap)?.records(OUTPUT)?;
    ensure!(
        all.len() > committed.len(),
        "the output has no records of aborted transactions"
    );

    Ok(())
}

/// Waits until this many records of the input have been copied.
fn carries_on(observer: &Observer, records: usize) -> Result<()> {
    let end = i64::try_from(records)?;
    wait_for(
        "the group to commit all records",
        PATIENCE,
        || match observer.committed(GROUP, INPUT) {
            Ok(committed) => committed
                .get(&0)
                .is_some_and(|(offset, _)| *offset == end)
                .then_some(Ok(())),
            Err(error) => Some(Err(error)),
        },
    )?
}

fn values(records: &[Record]) -> Vec<String> {
    records.iter().map(|record| record.value.clone()).collect()
}

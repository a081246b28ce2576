//! Kills a broker under load repeatedly with SIGKILL.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::access::{Access, Login, start_with_access};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::events::{Event, Record, acked, received};
use dohle_integration_tests::families::Family;
use dohle_integration_tests::nodes::{Nodes, sample_cluster};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::scenarios::scenarios;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use crate::group_protocol::Protocol;
use crate::stage::same;

/// Number of kills for librdkafka, the fastest client.
const KILLS: usize = 20;
/// Number of kills for other clients, which only have to show that they recover.
const KILLS_FOR_OTHERS: usize = 5;
/// The producers are the same as with the classic protocol, so only the group has something to show.
const KILLS_FOR_CONSUMER_PROTOCOL: usize = 3;
/// Number of records that must be acknowledged to each producer between kills.
const ACKNOWLEDGED_BETWEEN: usize = 500;
const GROUP: &str = "readers";

pub(crate) fn produce_through_kills(
    family: &Family,
    leaves_out: &BTreeSet<String>,
    login: Option<Login>,
    protocol: Protocol,
) -> Result<()> {
    for left_out in leaves_out {
        ensure!(left_out == "order", "cannot leave out {left_out}");
    }

    let _permits = family.permits(2);
    let mut options = BrokerOptions {
        login,
        ..BrokerOptions::with_quick_groups()
    };

    // The manual calls held heartbeats safe with Java. All other scenarios have the default pace.
    if family.name().starts_with("java") {
        options
            .overrides
            .push("group.consumer.heartbeat.hold.enable=true".to_owned());
    }

    let mut broker = Broker::start(options)?;
    let kills = match protocol {
        Protocol::Consumer => KILLS_FOR_CONSUMER_PROTOCOL,
        Protocol::Classic if family.name() == "librdkafka" => KILLS,
        Protocol::Classic => KILLS_FOR_OTHERS,
    };

    play(
        &mut broker,
        family,
        !leaves_out.contains("order"),
        kills,
        protocol,
    )
    .with_context(|| format!("the broker's log ends with:\n{}", broker.last_words()))
}

/// The same with three brokers, which are killed in turn. The others carry on in the meantime.
pub(crate) fn produce_through_failovers(
    family: &Family,
    login: Option<Login>,
    protocol: Protocol,
) -> Result<()> {
    let _permits = family.permits(2);
    let mut cluster = start_with_access(sample_cluster()?, login)?;
    play(
        &mut cluster,
        family,
        keeps_order(family)?,
        KILLS_FOR_OTHERS,
        protocol,
    )
    .with_context(|| format!("the logs end with:\n{}", cluster.0.last_words()))
}

/// The brokers under load.
pub(crate) trait Brokers {
    /// The open listeners, for observers.
    fn bootstrap(&self) -> String;
    /// The access for drivers.
    fn access(&self) -> Access;
    /// The number of replicas of each partition.
    fn replicas(&self) -> i32;
    /// Kills a broker. With several, waits until the producers continue without it. Then starts it again.
    fn interrupt(&mut self, kill: usize, carries_on: &dyn Fn() -> Result<()>) -> Result<()>;
}

impl Brokers for Broker {
    fn bootstrap(&self) -> String {
        Self::bootstrap(self)
    }

    fn access(&self) -> Access {
        Self::access(self)
    }

    fn replicas(&self) -> i32 {
        1
    }

    fn interrupt(&mut self, _: usize, _: &dyn Fn() -> Result<()>) -> Result<()> {
        self.kill();
        self.start_again()
    }
}

impl Brokers for (Nodes, Access) {
    fn bootstrap(&self) -> String {
        self.0.bootstrap()
    }

    fn access(&self) -> Access {
        self.1.clone()
    }

    fn replicas(&self) -> i32 {
        3
    }

    fn interrupt(&mut self, kill: usize, carries_on: &dyn Fn() -> Result<()>) -> Result<()> {
        let id = 1 + i32::try_from(kill % 3)?;
        self.0[id].kill();

        // The only controller is on node 1: without it, no other leader can be elected.
        if id != 1 {
            carries_on()?;
        }

        self.0.start(id)
    }
}

/// Whether the family's producer preserves the order without idempotence when it retries. That depends on the client
/// alone: librdkafka queues its next request while one is in flight, and sends it before the retry.
pub(crate) fn keeps_order(family: &Family) -> Result<bool> {
    let scenario = scenarios()?
        .into_iter()
        .find(|scenario| scenario.id == "produce-through-kills");
    let leaves_out = scenario
        .context("scenarios.yaml lacks produce-through-kills")?
        .leaves_out;

    Ok(!leaves_out
        .get(family.name())
        .is_some_and(|parts| parts.contains_key("order")))
}

/// Interrupts the brokers `kills` times under two producers and a group, and checks what these have written and read.
/// `keeps_order` says whether the non-idempotent producer preserves the order when it retries.
pub(crate) fn play(
    brokers: &mut dyn Brokers,
    family: &Family,
    keeps_order: bool,
    kills: usize,
    protocol: Protocol,
) -> Result<()> {
    let access = brokers.access();
    let start = |scenario, topic, parameters: &[(&str, String)]| {
        access.start(family, scenario, (topic, GROUP), parameters)
    };

    let observer = Observer::new(&brokers.bootstrap())?;
    for topic in ["idempotent", "plain"] {
        observer.create_replicated_topic(topic, 2, brokers.replicas(), &[])?;
    }

    let reader = start(
        "group-member",
        "idempotent",
        &protocol.parameters(10_000, 1000),
    )?;

    let idempotent = start(
        "produce-until-told",
        "idempotent",
        &[("idempotent", "true".to_owned())],
    )?;
    let plain = start(
        "produce-until-told",
        "plain",
        &[("idempotent", "false".to_owned())],
    )?;
    let producers_continue = || {
        [&idempotent, &plain].into_iter().try_for_each(|producer| {
            let so_far = producer.count_lines("acked\t");
            producer.wait_for_lines("acked\t", so_far + ACKNOWLEDGED_BETWEEN, PATIENCE)
        })
    };

    for kill in 1..=kills {
        producers_continue()?;
        carries_on(&observer, &idempotent, &reader)
            .with_context(|| format!("before kill {kill} of {kills}"))?;
        brokers.interrupt(kill, &producers_continue)?;
    }

    // A new leader may refuse a repeated batch just before it leads, and then accept the next one, because it has
    // copied the first from its predecessor. As with Kafka, a producer with several requests in flight then learns
    // of the later batch first.
    let idempotent = acknowledged(idempotent, brokers.replicas() == 1)?;
    let plain = acknowledged(plain, true)?;

    for partition in 0..2 {
        if let Some(last) = idempotent
            .iter()
            .rev()
            .find(|record| record.partition == partition)
        {
            reader.wait_for_line(&Event::Received(last.clone()).to_string(), PATIENCE)?;
        }
    }

    let read: BTreeSet<Record> = received(&Event::parse_all(&reader.output())?)
        .into_iter()
        .collect();
    let unread: Vec<&Record> = idempotent
        .iter()
        .filter(|record| !read.contains(record))
        .collect();
    ensure!(
        unread.is_empty(),
        "the group did not read {} records, such as {:?}",
        unread.len(),
        unread[0]
    );

    reader.succeed(PATIENCE)?;

    // An idempotent producer that was told to stop has received all acknowledgements, so the topic must contain nothing
    // else.
    same(
        "idempotent: records acknowledged and records in the topic",
        &idempotent,
        &observer.records("idempotent")?,
    )?;

    for partition in 0..2 {
        let values: Vec<i64> = values(&idempotent, partition)?;
        let expected: Vec<i64> = (0..)
            .map(|number| 2 * number + i64::from(partition))
            .take(values.len())
            .collect();
        same(
            &format!("idempotent, partition {partition}: numbers sent and numbers in the topic"),
            &expected,
            &values,
        )?;
    }

    // Without idempotence, records may be duplicated, but each must be at its acknowledged offset, in order.
    let there: BTreeSet<Record> = observer.records("plain")?.into_iter().collect();
    let lost: Vec<&Record> = plain
        .iter()
        .filter(|record| !there.contains(record))
        .collect();
    ensure!(
        lost.is_empty(),
        "{} acknowledged records are lost, such as {:?}",
        lost.len(),
        lost[0]
    );

    for partition in 0..2 {
        let values = values(&plain, partition)?;
        let falls = values.windows(2).find(|pair| pair[0] > pair[1]);
        ensure!(
            falls.is_none() || !keeps_order,
            "plain, partition {partition}: out of order: {falls:?}"
        );
    }

    Ok(())
}

/// Waits until the group has read and committed the latest acknowledged record, which was sent since the last restart.
fn carries_on(observer: &Observer, producer: &Running, reader: &Running) -> Result<()> {
    let last = producer.wait_for("an acknowledgement", PATIENCE, |lines| {
        lines
            .iter()
            .rev()
            .find(|line| line.starts_with("acked\t"))
            .cloned()
    })?;

    let Some(Event::Acked(last)) = Event::parse(&last)? else {
        bail!("no acknowledgement: {last}")
    };

    reader.wait_for_line(&Event::Received(last.clone()).to_string(), PATIENCE)?;

    wait_for(
        "the group to commit what it has read",
        PATIENCE,
        || match observer.committed(GROUP, "idempotent") {
            Ok(committed) => committed
                .get(&last.partition)
                .filter(|(offset, _)| *offset > last.offset)
                .map(|_| Ok(())),
            Err(error) => Some(Err(error)),
        },
    )?
}

/// Stops a producer and returns its acknowledged records by partition and offset. No offset may be acknowledged twice.
/// With `is_in_order`, those of a partition must have been acknowledged in that order; otherwise the broker answered a
/// request before an earlier one.
fn acknowledged(producer: Running, is_in_order: bool) -> Result<Vec<Record>> {
    let mut records = acked(&Event::parse_all(&producer.succeed(PATIENCE)?.output)?);
    records.sort_by_key(|record| (record.partition, (!is_in_order).then_some(record.offset)));

    let falls = records
        .windows(2)
        .find(|pair| (pair[0].partition, pair[0].offset) >= (pair[1].partition, pair[1].offset));
    ensure!(
        falls.is_none(),
        "acknowledged twice, or out of order: {falls:?}"
    );

    Ok(records)
}

fn values(records: &[Record], partition: i32) -> Result<Vec<i64>> {
    let records = records
        .iter()
        .filter(|record| record.partition == partition);
    records
        .map(|record| record.value.parse().with_context(|| record.value.clone()))
        .collect()
}

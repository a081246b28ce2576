//! Quotas in real time and between processes. `crates/broker/tests/node/quotas.rs` has the rules in simulated time.

use std::io::Write;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary};
use dohle_integration_tests::cluster::Cluster;
use dohle_integration_tests::families::Play;
use dohle_integration_tests::nodes::sample_cluster;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, run_to_end};
use dohle_integration_tests::requirement::skip;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::monitoring::get;
use crate::raw_connection::{RawConnection, batch, header, produce_request, produced};
use crate::stage::{Suite, trial, trial_with_brokers};

const FAMILIES: [&str; 3] = ["java-4.4.0", "librdkafka", "franz-go"];
const LIMIT_BYTES: usize = 1_000_000;
const VALUE_BYTES: usize = 5000;
const RECORDS_PER_SECOND: usize = LIMIT_BYTES / VALUE_BYTES;
/// The line that a driver prints for each record.
const MOVED: &str = "fact\tmoved";

pub(crate) fn trials(suite: &Arc<Suite>) -> Vec<Trial> {
    let suite = Arc::clone(suite);
    vec![
        trial_with_brokers("quotas::request_time_is_limited", request_time_is_limited),
        trial_with_brokers(
            "quotas::clients_of_all_brokers_are_limited_but_nodes_are_not",
            nodes_are_not_limited,
        ),
        trial("quotas::clients_stay_at_their_limits", move || {
            clients_stay_at_their_limits(&suite)
        })
        .with_ignored_flag(true),
    ]
}

fn limit(bootstrap: &str, entity: &[&str], limits: &str) -> Result<()> {
    let mut command = Command::new(binary()?);
    command
        .args([
            "kafka-configs",
            "--bootstrap-server",
            bootstrap,
            "--alter",
            "--add-config",
            limits,
        ])
        .args(entity);

    run_to_end(command)
}

/// Sends ApiVersions in version 1, whose response ends with the throttle time.
fn throttle_time_ms(connection: &mut RawConnection) -> Result<i32> {
    Ok(i32::from_be_bytes(
        *connection
            .call(&header(18, 1))?
            .last_chunk()
            .context("a short answer")?,
    ))
}

fn request_time_is_limited() -> Result<Completion> {
    let port = free_port();
    let broker = Broker::start(BrokerOptions::with(&[&format!(
        "monitoring.listener=127.0.0.1:{port}"
    )]))?;

    // The burst is a tenth of a microsecond.
    limit(
        &broker.bootstrap(),
        &["--user", "ANONYMOUS"],
        "request_percentage=0.000001",
    )?;

    let mut connection = RawConnection::to(&broker.bootstrap())?;
    let began = Instant::now();
    let delays = (0..3)
        .map(|_| throttle_time_ms(&mut connection))
        .collect::<Result<Vec<_>>>()?;
    ensure!(delays == [0, 1000, 1000], "{delays:?}");
    ensure!(
        began.elapsed() >= Duration::from_secs(1),
        "the connection was not muted"
    );

    let sample = r#"kafka_server_quota_throttle_time{resource="Request",user="ANONYMOUS",clientId="",ip=""} 1000.0"#;
    let (_, metrics) = get(port, "/metrics")?;
    ensure!(metrics.contains(sample), "{metrics}");

    Ok(Completion::Completed)
}

/// Sends CreateTopics for one partition, in version 5 or 6. Returns the throttle time and the error code.
fn create_topic(broker: &str, version: i16, name: u8) -> Result<(i32, i16)> {
    let topic = [2, name, 0, 0, 0, 1, 0, 1, 1, 1, 0];
    let request = [
        &header(19, version)[..],
        &[0, 2],
        &topic,
        &30_000_i32.to_be_bytes(),
        &[0, 0],
    ]
    .concat();

    let answer = RawConnection::to(broker)?.call(&request)?;
    Ok((
        i32::from_be_bytes(answer[1..5].try_into()?),
        i16::from_be_bytes(answer[8..10].try_into()?),
    ))
}

/// Without logins, nodes and clients are the same user.
fn nodes_are_not_limited() -> Result<Completion> {
    let cluster = sample_cluster()?.start()?;
    let bootstrap = cluster.bootstrap();
    limit(
        &bootstrap,
        &["--user-defaults"],
        "consumer_byte_rate=1,controller_mutation_rate=0.001",
    )?;

    let observer = Observer::new(&bootstrap)?;
    observer.create_topic("orders", 1, &[("min.insync.replicas", "3")])?;

    // Two of them forward to the controller. A muted connection between them would make the second request time out.
    for (broker, name) in bootstrap.split(',').zip(b'a'..) {
        for (version, expected) in [(6, 89), (5, 0)] {
            let (delay_ms, error) = create_topic(broker, version, name)?;
            ensure!(
                delay_ms > 600_000 && error == expected,
                "version {version}: error {error}, {delay_ms} ms"
            );
        }

        observer.send_numbered("orders", 0, "replicated", 100)?;
    }

    Ok(Completion::Completed)
}

/// Sends a record now and then for `time`, as a client without a quota. Returns the median time of a request.
fn bystander(bootstrap: &str, topic: &str, time: Duration) -> Result<Duration> {
    let request = produce_request(topic, &batch(0, 1, &[12, 0, 0, 0, 1, 1, 0]));
    let mut connection = RawConnection::to(bootstrap)?;
    let began = Instant::now();
    let mut times = Vec::new();
    let mut send = || {
        let sent = Instant::now();
        let answer = connection.call(&request)?;
        times.push(sent.elapsed());
        ensure!(
            produced(topic, &answer)?.0 == 0 && answer.ends_with(&[0; 4]),
            "refused or throttled: {answer:?}"
        );

        Ok((began.elapsed() >= time).then_some(()))
    };

    wait_for("the end of the measurement", time + PATIENCE, || {
        send().transpose()
    })??;
    times.sort_unstable();

    Ok(times[times.len() / 2])
}

/// Writes 160 seconds of the quota in small batches. A fetch may end within a batch, whose bytes count although the
/// client drops them.
fn fill(bootstrap: &str, topic: &str) -> Result<()> {
    // Lengths from 64 to 8191 are varints of two bytes.
    let length = |bytes: usize| [(bytes << 1) as u8 | 0x80, (bytes >> 6) as u8];
    let record = |index: u8| {
        [
            &length(VALUE_BYTES + 7)[..],
            &[0, 0, index * 2, 1],
            &length(VALUE_BYTES),
            &[b'x'; VALUE_BYTES],
            &[0],
        ]
        .concat()
    };

    let request = produce_request(topic, &batch(0, 4, &[0, 1, 2, 3].map(record).concat()));
    let mut connection = RawConnection::to(bootstrap)?;
    for _ in 0..160 * RECORDS_PER_SECOND / 4 {
        ensure!(produced(topic, &connection.call(&request)?)?.0 == 0);
    }

    Ok(())
}

/// Producers and consumers run side by side for a minute, each with a quota of its own.
fn clients_stay_at_their_limits(suite: &Suite) -> Result<Completion> {
    let families = || {
        suite
            .families
            .iter()
            .filter(|family| FAMILIES.contains(&family.name()))
    };

    let cluster = Cluster::start(BrokerOptions::with(&[]))?;
    let bootstrap = cluster.bootstrap();
    let observer = Observer::new(bootstrap)?;
    let written = suite.name("quota-written");
    let read = suite.name("quota-read");
    observer.create_topic(&written, 1, &[])?;
    observer.create_topic(&read, 1, &[])?;
    fill(bootstrap, &read)?;

    for family in families() {
        if let Err(missing) = family.prepare()? {
            return skip(&missing);
        }
    }

    let alone = bystander(bootstrap, &written, Duration::from_secs(5))?;

    let mut drivers: Vec<(String, Running)> = Vec::new();
    for family in families() {
        for (role, topic, clients) in [
            ("producer", &written, 1),
            ("producer", &written, 4),
            ("consumer", &read, 1),
            ("consumer", &read, 4),
        ] {
            let id = format!("{}-{role}-x{clients}", family.name());
            limit(
                bootstrap,
                &["--client", &id],
                &format!("{role}_byte_rate={LIMIT_BYTES}"),
            )?;

            let parameters = &[
                ("role", role.to_owned()),
                ("clients", clients.to_string()),
                ("size", VALUE_BYTES.to_string()),
            ];
            let driver = family.start(&Play {
                scenario: "saturate",
                bootstrap,
                topic,
                group: &id,
                parameters,
            })?;

            drivers.push((id, driver));
        }
    }

    // Well beyond the first burst, which is ten seconds of the quota.
    drivers.iter().try_for_each(|(_, driver)| {
        driver.wait_for_lines(MOVED, 20 * RECORDS_PER_SECOND, PATIENCE)
    })?;

    let before: Vec<_> = drivers
        .iter()
        .map(|(_, it)| it.count_lines(MOVED))
        .collect();
    let began = Instant::now();
    let beside = bystander(bootstrap, &written, Duration::from_secs(60))?;
    let allowed = began.elapsed().as_secs_f64() * RECORDS_PER_SECOND as f64;

    let mut out = std::io::stdout();
    let mut outside = Vec::new();
    for ((id, driver), before) in drivers.iter().zip(before) {
        let percent = (driver.count_lines(MOVED) - before) as f64 / allowed * 100.0;
        writeln!(out, "{id}: {percent:.1} % of the limit")?;
        outside.extend(((percent - 100.0).abs() > 5.0).then_some(id));
    }

    writeln!(
        out,
        "a request without a quota: {alone:?} alone, {beside:?} beside them"
    )?;
    ensure!(
        outside.is_empty(),
        "not within 5 % of the limit: {outside:?}"
    );
    ensure!(
        beside < alone + Duration::from_millis(1),
        "the client without a quota was slowed down"
    );

    Ok(Completion::Completed)
}

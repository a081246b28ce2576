//! Metrics and health checks over HTTP.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::nodes::separate;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::stage::trial_with_brokers;

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial_with_brokers("monitoring::metrics_show_the_state_of_a_node", || {
            metrics_show_the_state_of_a_node().map(|()| Completion::Completed)
        }),
        trial_with_brokers("monitoring::metrics_show_the_use_of_memory_budgets", || {
            metrics_show_the_use_of_memory_budgets().map(|()| Completion::Completed)
        }),
        trial_with_brokers(
            "monitoring::controller_without_a_majority_is_not_ready",
            || controller_without_a_majority_is_not_ready().map(|()| Completion::Completed),
        ),
    ]
}

/// Returns the status line and the body.
pub(crate) fn get(port: u16, path: &str) -> Result<(String, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))
        .with_context(|| format!("connect to port {port}"))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    let (head, body) = response
        .split_once("\r\n\r\n")
        .context("a response without a body")?;
    Ok((
        head.lines().next().unwrap_or_default().to_owned(),
        body.to_owned(),
    ))
}

fn metrics_show_the_state_of_a_node() -> Result<()> {
    let port = free_port();
    let listener = format!("monitoring.listener=127.0.0.1:{port}");
    let broker = Broker::start(BrokerOptions::with(&[&listener, "memory.limit.bytes=-1"]))?;
    broker.wait_for_log(&["ready"])?;
    ensure!(get(port, "/health/live")?.0.ends_with("200 OK"));
    ensure!(get(port, "/health/ready")?.0.ends_with("200 OK"));

    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic("orders", 3, &[])?;
    observer.send_numbered("orders", 1, "order", 7)?;

    let (status, text) = get(port, "/metrics")?;
    ensure!(status.ends_with("200 OK"), "{status}");

    let samples = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.rsplit_once(' '));
    let samples: BTreeMap<&str, &str> = samples.collect();

    let expected = [
        (
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1.0",
        ),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "0.0",
        ),
        ("kafka_controller_kafkacontroller_activebrokercount", "1.0"),
        (
            "kafka_server_replicamanager_underreplicatedpartitions",
            "0.0",
        ),
        (
            "kafka_server_raftmetrics_current_state{current_state=\"leader\"}",
            "1.0",
        ),
        (
            "kafka_cluster_partition_insyncreplicascount{topic=\"orders\",partition=\"1\"}",
            "1.0",
        ),
        (
            "kafka_log_log_logendoffset{topic=\"orders\",partition=\"1\"}",
            "7.0",
        ),
    ];

    for (name, value) in expected {
        ensure!(
            samples.get(name) == Some(&value),
            "{name} is {:?}, not {value}",
            samples.get(name)
        );
    }

    ensure!(
        !text.contains("dohle_memory_budget_used_ratio{"),
        "a node without a limit has budgets"
    );

    let page = fs::read_to_string(package_folder().join("../docs/metrics.md"))?;
    for sample in samples.keys() {
        let name = sample.split('{').next().unwrap_or_default();
        // A histogram consists of three metrics.
        let of_histogram = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix));

        let is_listed = |name: &str| page.contains(&format!("`{name}`"));
        ensure!(
            is_listed(name) || of_histogram.is_some_and(is_listed),
            "docs/metrics.md lacks {name}"
        );
    }

    // Monitoring is not worth a refused start.
    let second = Broker::start(BrokerOptions::with(&[&listener]))?;
    second.wait_for_log(&["WARN", "monitoring.listener"])?;
    second.wait_for_log(&["ready"])?;
    Ok(())
}

fn metrics_show_the_use_of_memory_budgets() -> Result<()> {
    let port = free_port();
    let listener = format!("monitoring.listener=127.0.0.1:{port}");
    let broker = Broker::start(BrokerOptions::with(&[
        &listener,
        "memory.limit.bytes=67108864",
    ]))?;
    broker.wait_for_log(&["ready"])?;

    let used = |budget: &str| -> Result<f64> {
        let name = format!("dohle_memory_budget_used_ratio{{budget=\"{budget}\"}} ");
        let text = get(port, "/metrics")?.1;
        Ok(text
            .lines()
            .find_map(|line| line.strip_prefix(&name))
            .context(name)?
            .parse()?)
    };

    for budget in ["partitions", "coordinators", "producers"] {
        ensure!(
            used(budget)? < f64::EPSILON,
            "an empty node uses its budget for {budget}"
        );
    }

    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic("orders", 500, &[])?;

    // The client may cause the creation of the offsets topic at any time before this commit.
    observer.commit("billing", "orders", &[(1, 5, "")])?;
    ensure!(used("coordinators")? > 0.0);

    let first = used("partitions")?;
    ensure!((0.2..0.5).contains(&first), "{first}");

    // What would take the ratio beyond 1 is refused.
    ensure!(observer.create_topic("payments", 2000, &[]).is_err());

    observer.create_topic("payments", 10, &[])?;
    ensure!(used("partitions")? > first);

    Ok(())
}

fn controller_without_a_majority_is_not_ready() -> Result<()> {
    let ports = BTreeMap::from([1, 2].map(|id| (id, free_port())));
    let nodes = separate(2, 0)?.each(|node| {
        node.set(&format!(
            "monitoring.listener=127.0.0.1:{}",
            ports[&node.id]
        ))
    });

    let mut nodes = nodes.start()?;

    let answers = |id: i32, expected: &str| {
        let is_expected =
            || get(ports[&id], "/health/ready").is_ok_and(|(status, _)| status.contains(expected));
        wait_for(&format!("status {expected} of node {id}"), PATIENCE, || {
            is_expected().then_some(())
        })
    };

    for (gone, left) in [(1, 2), (2, 1)] {
        answers(left, "200")?;
        nodes[gone].kill();
        answers(left, "503")?;
        nodes.start(gone)?;
        answers(gone, "200")?;
    }

    Ok(())
}

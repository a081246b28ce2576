//! Prometheus reads a cluster, and every expression of the dashboards and alerts finds data.

mod queues;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::cache::made_once;
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::nodes::sample_cluster;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Running, run_to_end};
use dohle_integration_tests::requirement::{Missing, program, skip};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use serde_json::Value;
use tempfile::TempDir;

use crate::mirror_reports::start_mirror;
use crate::monitoring::get;
use crate::stage::{trial, trial_with_brokers};

/// The labels by which Strimzi's dashboards select a cluster and its nodes.
const STRIMZI: &str =
    r#"namespace="kafka",strimzi_io_cluster="main",kubernetes_pod_name=~"main-.*""#;

/// The metrics that Strimzi's dashboards for Kafka, KRaft and Kafka exporter show, without those of the JVM and of
/// containers.
const GAUGES: [&str; 38] = [
    "kafka_server_replicamanager_leadercount",
    "kafka_server_replicamanager_partitioncount",
    "kafka_server_replicamanager_underreplicatedpartitions",
    "kafka_controller_kafkacontroller_activecontrollercount",
    "kafka_controller_kafkacontroller_offlinepartitionscount",
    "kafka_cluster_partition_atminisr",
    "kafka_cluster_partition_underminisr",
    "kafka_cluster_partition_replicascount",
    "process_open_fds",
    "kafka_network_socketserver_networkprocessoravgidle_percent",
    "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
    "kafka_server_socket_server_metrics_connection_count",
    "kafka_log_log_size",
    "kafka_server_raftmetrics_append_records_rate",
    "kafka_server_raftmetrics_fetch_records_rate",
    "kafka_server_raftmetrics_commit_latency_avg",
    "kafka_server_raftmetrics_current_leader",
    "kafka_server_raftmetrics_current_vote",
    "kafka_server_raftmetrics_current_epoch",
    "kafka_server_raftmetrics_high_watermark",
    "kafka_server_raftmetrics_log_end_offset",
    "kafka_topic_partitions",
    "kafka_topic_partition_replicas",
    "kafka_topic_partition_in_sync_replica",
    "kafka_topic_partition_under_replicated_partition",
    "kafka_topic_partition_leader_is_preferred",
    "kafka_topic_partition_current_offset",
    "kafka_topic_partition_oldest_offset",
    "kafka_consumergroup_current_offset",
    "kafka_consumergroup_lag",
    "kafka_exporter_build_info",
    // Widespread dashboards use the names in the JMX exporter's own rules.
    "kafka_server_raft_metrics_current_leader",
    "kafka_server_raft_metrics_current_epoch",
    "kafka_server_raft_metrics_current_state_info",
    "kafka_network_socketserver_networkprocessoravgidlepercent",
    "kafka_network_requestmetrics_totaltimems",
    "kafka_server_kafkaserver_brokerstate",
    "kafka_consumergroup_lag_seconds",
];
const COUNTERS: [&str; 15] = [
    "kafka_controller_controllerstats_uncleanleaderelections_total",
    "process_cpu_seconds_total",
    r#"kafka_server_brokertopicmetrics_bytesin_total{topic!=""}"#,
    r#"kafka_server_brokertopicmetrics_bytesout_total{topic!=""}"#,
    r#"kafka_server_brokertopicmetrics_messagesin_total{topic!=""}"#,
    r#"kafka_server_brokertopicmetrics_totalproducerequests_total{topic!=""}"#,
    r#"kafka_server_brokertopicmetrics_failedproducerequests_total{topic!=""}"#,
    r#"kafka_server_brokertopicmetrics_totalfetchrequests_total{topic!=""}"#,
    r#"kafka_server_brokertopicmetrics_failedfetchrequests_total{topic!=""}"#,
    "kafka_server_kafkaserver_linux_disk_write_bytes",
    "kafka_server_kafkaserver_linux_disk_read_bytes",
    "kafka_server_raftchannelmetrics_incoming_byte_total",
    "kafka_server_raftchannelmetrics_outgoing_byte_total",
    "kafka_server_raftchannelmetrics_request_total",
    "kafka_server_raftchannelmetrics_response_total",
];

pub(crate) fn trials() -> Vec<Trial> {
    let with_prometheus = |test: fn(&Path) -> Result<()>| {
        move || match prometheus() {
            Ok(program) => test(&program).map(|()| Completion::Completed),
            Err(missing) => skip(&missing),
        }
    };

    vec![
        trial_with_brokers(
            "monitoring::every_panel_and_alert_finds_data",
            with_prometheus(every_panel_and_alert_finds_data),
        ),
        trial(
            "monitoring::every_alert_fires_and_ends",
            with_prometheus(every_alert_fires_and_ends),
        ),
    ]
}

fn every_alert_fires_and_ends(program: &Path) -> Result<()> {
    let rules = monitoring().join("alerts.yml");
    let tests = monitoring().join("alerts.test.yml");

    let rules = fs::read_to_string(rules)?;
    let cases = fs::read_to_string(&tests)?;
    for alert in rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
    {
        ensure!(
            cases.contains(&format!("- alertname: {alert}\n")),
            "monitoring/alerts.test.yml lacks {alert}"
        );
    }

    let mut promtool = Command::new(program.with_file_name("promtool"));
    promtool.args(["test", "rules"]).arg(tests);
    run_to_end(promtool)
}

/// The installed program, or Debian's, which is unpacked into the cache.
fn prometheus() -> Result<PathBuf, Missing> {
    const PACKAGE: &str = "prometheus";

    if program(PACKAGE, "--version", "").is_ok() {
        return Ok(PACKAGE.into());
    }

    let unpacked = made_once(PACKAGE, &["Debian's package"], |folder| {
        let download = || {
            let mut command = Command::new("apt-get");
            command.args(["download", PACKAGE]).current_dir(folder);
            run_to_end(command)
        };

        if download().is_err() {
            let mut update = Command::new("apt-get");
            update.arg("update");
            run_to_end(update)?;
            download()?;
        }

        let mut unpack = Command::new("sh");
        unpack
            .args([
                "-c",
                "dpkg-deb --extract prometheus_*.deb . && rm prometheus_*.deb",
            ])
            .current_dir(folder);

        run_to_end(unpack)
    });

    let unpacked = unpacked.map_err(|error| {
        Missing(format!(
            "{PACKAGE}, needed by the tests of dashboards: {error:#}"
        ))
    })?;
    Ok(unpacked.join("usr/bin/prometheus"))
}

/// The folder with the dashboard, the alerts and the configuration of Prometheus.
fn monitoring() -> PathBuf {
    package_folder().join("../monitoring")
}

/// The expressions of all panels of the dashboard, with its variables replaced.
fn panels() -> Result<Vec<String>> {
    let dashboard: Value =
        serde_json::from_str(&fs::read_to_string(monitoring().join("dashboard.json"))?)?;
    let panels = dashboard["panels"]
        .as_array()
        .context("the dashboard has no panels")?;
    let collapsed = panels
        .iter()
        .flat_map(|row| row["panels"].as_array().into_iter().flatten());
    let targets = panels
        .iter()
        .chain(collapsed)
        .flat_map(|panel| panel["targets"].as_array().into_iter().flatten());

    let expressions = targets.filter_map(|target| target["expr"].as_str());
    Ok(expressions
        .map(|text| {
            text.replace("$job", ".+")
                .replace("$__rate_interval", "10s")
        })
        .collect())
}

/// The expressions of all alerts.
fn alerts() -> Result<Vec<String>> {
    let rules: Value = serde_yaml::from_str(&fs::read_to_string(monitoring().join("alerts.yml"))?)?;
    let rules = rules["groups"][0]["rules"]
        .as_array()
        .context("there are no alerts")?;

    rules
        .iter()
        .map(|rule| {
            rule["expr"]
                .as_str()
                .map(str::to_owned)
                .context("an alert without an expression")
        })
        .collect()
}

/// Reads the nodes with the configuration for `make cluster`, but every second.
fn start_prometheus(program: &Path, ports: [u16; 3], folder: &TempDir) -> Result<(Running, u16)> {
    let mut settings =
        fs::read_to_string(monitoring().join("prometheus.yml"))?.replace(": 10s", ": 1s");
    for (sample, own) in (9404..).zip(ports) {
        let port = format!("localhost:{sample}");
        ensure!(
            settings.contains(&port),
            "monitoring/prometheus.yml lacks {port}"
        );

        settings = settings.replace(&port, &format!("localhost:{own}"));
    }

    fs::write(folder.path().join("prometheus.yml"), settings)?;
    fs::copy(
        monitoring().join("alerts.yml"),
        folder.path().join("alerts.yml"),
    )?;

    let port = free_port();
    let mut command = Command::new(program);
    command
        .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
        .current_dir(folder.path());
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));

    Ok((Running::start("prometheus", command)?, port))
}

/// The number of time series that an expression returns.
fn series(port: u16, expression: &str) -> Result<usize> {
    let mut query = Vec::new();
    for byte in expression.bytes() {
        write!(query, "%{byte:02x}")?;
    }

    let (status, body) = get(
        port,
        &format!("/api/v1/query?query={}", String::from_utf8(query)?),
    )?;
    ensure!(status.ends_with("200 OK"), "{expression}: {status}\n{body}");

    let answer: Value = serde_json::from_str(&body)?;
    Ok(answer["data"]["result"].as_array().map_or(0, Vec::len))
}

/// Adds labels to the selector of a metric.
fn select(metric: &str, labels: &str) -> String {
    match metric.strip_suffix('}') {
        Some(metric) => format!("{metric},{labels}}}"),
        None => format!("{metric}{{{labels}}}"),
    }
}

fn every_panel_and_alert_finds_data(program: &Path) -> Result<()> {
    let ports = [(); 3].map(|()| free_port());
    let folder = TempDir::with_prefix("dohle-test-")?;
    let bucket = format!("rsm.config.dir={}", folder.path().join("bucket").display());
    let mut builder = sample_cluster()?;
    for (id, port) in (1..).zip(ports) {
        builder = builder.node(id, |node| {
            node.set(&format!("monitoring.listener=127.0.0.1:{port}"));
            node.set("remote.log.storage.system.enable=true");
            node.set("remote.log.backup.interval.ms=1000");
            node.set("log.check.interval.ms=1000");
            node.set(&bucket);
        });
    }

    // Only a node with a key store has certificates, and only one with a limit has budgets.
    let certificates = Certificates::make(folder.path(), &[], "unused")?;
    let stores = certificates.node_settings()?;
    let key_store = stores.lines().filter(|line| {
        line.starts_with("ssl.keystore.location") || line.starts_with("ssl.keystore.password")
    });
    let key_store = Vec::from_iter(key_store.map(|line| format!("console.{line}"))).join("\n");
    let mut nodes = builder
        .node(2, |node| {
            node.set("console.listener=127.0.0.1:0");
            node.set(&key_store);
        })
        .node(1, |node| node.set("memory.limit.bytes=1073741824"))
        .start()?;
    let observer = Observer::new(&nodes.bootstrap())?;
    observer.await_tiering()?;
    observer.create_topic("orders", 3, &[("remote.storage.enable", "true")])?;
    observer.send_numbered("orders", 1, "order", 7)?;
    observer.records("orders")?;
    observer.commit("billing", "orders", &[(1, 5, "")])?;

    let (mut process, port) = start_prometheus(program, ports, &folder)?;
    let _source = start_mirror(&nodes.bootstrap())?;
    let conditions = alerts()?;

    // Without the comparison, an alert that does not fire must find data, too.
    let compared = conditions.iter().filter_map(|alert| {
        [" > ", " < ", " == ", " != "]
            .iter()
            .find_map(|operator| Some(alert.rsplit_once(operator)?.0.to_owned()))
    });

    let panels = panels()?;
    let compared = Vec::from_iter(compared);
    ensure!(
        panels.len() >= 27 && compared.len() == conditions.len(),
        "expressions are missing: {panels:?}, {compared:?}"
    );

    let is_about_queues = |expression: &String| expression.contains("sharegroup");
    let (mut of_queues, expressions): (Vec<_>, Vec<_>) = panels
        .into_iter()
        .chain(compared)
        .partition(is_about_queues);

    // These series exist only in trouble.
    let (of_offsets, mut expressions): (Vec<_>, Vec<_>) = expressions
        .into_iter()
        .partition(|expression| expression.starts_with("dohle_group_"));

    // This alert must fire. The other one does so only after a minute.
    of_queues.retain(|expression| !expression.contains("given_up"));
    of_queues.extend(
        conditions
            .iter()
            .filter(|alert| alert.contains("given_up"))
            .cloned(),
    );

    expressions.push("sum(dohle_remote_unknown_partitions) == 0".to_owned());
    expressions.extend(GAUGES.iter().map(|metric| select(metric, STRIMZI)));
    expressions.extend(
        COUNTERS
            .iter()
            .map(|metric| format!("irate({}[10s])", select(metric, STRIMZI))),
    );

    let mut answers = Vec::new();
    let all_answered = wait_for("data for all expressions", PATIENCE, || {
        ensure_running(&mut process).ok()?;
        answers = expressions
            .iter()
            .map(|expression| (expression.clone(), series(port, expression)))
            .collect();

        answers
            .iter()
            .all(|(_, series)| series.as_ref().is_ok_and(|series| *series > 0))
            .then_some(())
    });

    if all_answered.is_err() {
        let empty: Vec<_> = answers
            .iter()
            .filter(|(_, series)| !series.as_ref().is_ok_and(|series| *series > 0))
            .collect();
        anyhow::bail!("no data for {empty:#?}\n{}", process.last_words());
    }

    let lag = series(
        port,
        r#"kafka_consumergroup_lag{consumergroup="billing",topic="orders",partition="1"} == 2"#,
    )?;
    ensure!(
        lag == 1,
        "the group is 2 records behind, reported by one node"
    );

    let seconds =
        r#"kafka_consumergroup_lag_seconds{consumergroup="billing",partition="1"} > 0 < 120"#;
    ensure!(
        series(port, seconds)? == 1,
        "the age of the sixth record is known"
    );

    for alert in &conditions {
        ensure!(
            series(port, alert)? == 0,
            "a healthy cluster raises an alert: {alert}"
        );
    }

    observer.commit("misled", "orders", &[(0, 50, ""), (1, 1, "")])?;

    let offsets = folder.path().join("offsets.json");
    fs::write(
        &offsets,
        r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 1, "offset": 3}]}"#,
    )?;

    let mut deletion = Command::new(binary()?);
    deletion
        .args([
            "kafka-delete-records",
            "--bootstrap-server",
            &nodes.bootstrap(),
            "--offset-json-file",
        ])
        .arg(offsets);

    run_to_end(deletion)?;

    for expression in &of_offsets {
        wait_for(expression, PATIENCE, || {
            series(port, expression).ok().filter(|series| *series == 1)
        })?;
    }

    queues::check_trouble(&mut nodes, port, &of_queues).with_context(|| nodes.last_words())
}

fn ensure_running(process: &mut Running) -> Result<()> {
    ensure!(process.is_running(), "Prometheus has stopped");
    Ok(())
}

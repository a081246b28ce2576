//! The style that Dohle's own commands share, and the notes of `dohle status` about applications.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use serde_json::Value;
use tempfile::TempDir;

use crate::mirror_command::run;
use crate::stage::trial_with_brokers;

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |name: &str, body: fn() -> Result<()>| {
        trial_with_brokers(format!("own_commands::{name}"), move || {
            body().map(|()| Completion::Completed)
        })
    };

    vec![
        trial("closed_port_fails_at_once_unless_told_to_wait", closed_port),
        trial(
            "reports_are_json_and_dry_runs_change_nothing",
            json_and_dry_runs,
        ),
        trial("status_has_notes_about_applications", notes),
        trial("dry_run_of_certificates_writes_no_file", certificates),
    ]
}

fn start(line: &str) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command.args(line.split(' '));
    Running::start(line, command)
}

fn finish(line: &str) -> Result<Finished> {
    start(line)?.finish(PATIENCE)
}

/// What a command prints with `--json`. It must succeed.
fn json(line: &str) -> Result<Value> {
    let output = start(&format!("{line} --json"))?
        .succeed(PATIENCE)?
        .output
        .join("\n");
    serde_json::from_str(&output).with_context(|| format!("{line} has printed {output}"))
}

fn closed_port() -> Result<()> {
    let address = format!("127.0.0.1:{}", free_port());
    for line in [
        "status lag",
        "rebalance",
        "drain 1",
        "mirror list",
        "dead-letters --group g",
        "recover topics",
    ] {
        let finished = finish(&format!("{line} -b {address}"))?;
        // A command that tries again warns first.
        let is_told = matches!(&finished.errors[..], [error] if error.contains(&address) && !error.contains("WARN"));
        ensure!(
            finished.status.code() == Some(1) && is_told,
            "{line}: {finished:?}"
        );
    }

    let waiting = start(&format!("mirror list --wait -b {address}"))?;
    waiting.wait_for_error(&["WARN", &address], PATIENCE)?;
    ensure!(finish("help kafka-topics")?.text().contains("--describe"));

    Ok(())
}

fn json_and_dry_runs() -> Result<()> {
    let source = Broker::start(BrokerOptions::default())?;
    let copy = Broker::start(BrokerOptions::default())?;
    let observer = Observer::new(&source.bootstrap())?;
    observer.create_topic("orders", 1, &[])?;
    observer.send_numbered("orders", 0, "order", 3)?;
    observer.commit("billing", "orders", &[(0, 1, "")])?;

    let at = |broker: &Broker, line: &str| json(&format!("{line} -b {}", broker.bootstrap()));

    let definition = format!("--mirror main --source {}", source.bootstrap());
    ensure!(at(&copy, &format!("mirror check {definition}"))?["topic_count"] == 1);

    run(
        &copy,
        &format!("mirror create {definition} --dry-run"),
        0,
        "would be created. Nothing was changed.",
    )?;

    ensure!(at(&copy, "mirror list")?["mirrors"][0].is_null());

    run(
        &copy,
        &format!("mirror create {definition} --config mirror.offsets.sync.interval.ms=100"),
        0,
        "",
    )?;

    ensure!(at(&copy, "mirror verify --mirror main")?["result"] == "equal");

    run(
        &copy,
        "mirror pause --mirror main --dry-run",
        0,
        "would be paused: orders",
    )?;

    run(
        &copy,
        "mirror alter --mirror main --groups none --dry-run",
        0,
        "would change: groups.include",
    )?;

    run(
        &copy,
        "mirror delete --mirror main --dry-run",
        1,
        "until its topics are stopped: orders",
    )?;

    run(
        &copy,
        "mirror resume --mirror main --dry-run",
        0,
        "would be resumed: none",
    )?;

    run(
        &copy,
        "mirror read-only --topics orders --dry-run",
        1,
        "belongs to a mirror",
    )?;

    run(
        &source,
        "mirror read-only --topics orders --dry-run",
        0,
        "would be read-only: orders",
    )?;

    let mirror = &at(&copy, "mirror list")?["mirrors"][0];
    ensure!(
        mirror["state"] == "mirroring" && mirror["settings"]["groups.include"].is_null(),
        "{mirror:#}"
    );
    ensure!(at(&source, "mirror list")?["read_only_topics"][0].is_null());

    let stored = format!(
        "storage verify {}",
        source.data().join("orders-0").display()
    );
    ensure!(json(&stored)?["checked"]["partitions"] == 1);

    let expected: [(&str, &str, Value); 9] = [
        ("status", "/brokers/0/state", "up".into()),
        (
            "status lag billing",
            "/groups/0/topics/0/partitions/0/lag_records",
            2.into(),
        ),
        ("status rebalances", "/is_complete", true.into()),
        ("status transactions", "/omitted", 0.into()),
        ("status replicas", "/has_authorizer", false.into()),
        ("status tiering", "/is_success", true.into()),
        (
            "status clients",
            "/clients/0/principal",
            "User:ANONYMOUS".into(),
        ),
        ("rebalance", "/copied_bytes", 0.into()),
        (
            "recover check --topic orders",
            "/checked_replicas",
            1.into(),
        ),
    ];

    for (line, pointer, value) in expected {
        let printed = at(&source, line)?;
        ensure!(
            printed.pointer(pointer) == Some(&value),
            "{line} lacks {value} at {pointer}: {printed:#}"
        );
    }

    Ok(())
}

fn notes() -> Result<()> {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = Broker::start(BrokerOptions::with(&[
        authorizer,
        "allow.everyone.if.no.acl.found=true",
    ]))?;
    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic("scans", 1, &[("max.message.bytes", "1000")])?;
    observer.create_topic("prices", 1, &[("cleanup.policy", "compact")])?;

    for topic in ["scans", "prices"] {
        ensure!(
            observer
                .send(topic, 0, [(None, "x".repeat(5000))], &[])
                .is_err(),
            "{topic} has taken the record"
        );
    }

    observer.commit("billing", "scans", &[(0, 5000, "")])?;

    let report = wait_for("the lag", PATIENCE, || {
        run(&broker, "status --wait", 0, "[group-beyond-end]").ok()
    })?;
    for words in [
        "the topic scans has refused 1 batch",
        "Raise the topic's max.message.bytes",
        "the topic is compacted, and a record has no key [records-refused]",
        "no problems",
        "that you may describe",
    ] {
        ensure!(report.contains(words), "no {words:?} in {report}");
    }

    run(&broker, "status clients", 0, "REFUSED RECORDS").map(drop)
}

fn certificates() -> Result<()> {
    let parent = TempDir::with_prefix("dohle-test-")?;
    let folder = parent.path().join("tls");
    let line = format!("certificates --out {} --node kafka-1", folder.display());
    ensure!(
        finish(&format!("{line} --dry-run"))?
            .text()
            .contains("kafka-1: would be new")
            && !folder.exists()
    );

    start(&line)?.succeed(PATIENCE)?;

    let certificate = || std::fs::read(folder.join("kafka-1/node.pem"));
    let before = certificate()?;
    ensure!(
        finish(&format!("{line} --renew --dry-run"))?
            .text()
            .contains("would be renewed")
    );
    ensure!(
        certificate()? == before,
        "a dry run has renewed the certificate"
    );

    Ok(())
}

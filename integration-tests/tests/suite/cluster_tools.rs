//! Apache Kafka's own tools for the cluster as a whole: feature levels, the metadata quorum, brokers, adding
//! partitions, leader elections, reassignments, and what is refused.

use std::fs;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Finished;
use libtest_mimic::Trial;
use serde_json::json;

use crate::stage::{Suite, explained_by, same, trial, with_tools};

type Test = fn(&Suite, &KafkaTools, bootstrap: &str) -> Result<()>;

pub(crate) fn trials(suite: &Arc<Suite>) -> Vec<Trial> {
    let tests: [(&str, Test); 8] = [
        ("features", features),
        ("metadata_quorum", metadata_quorum),
        ("cluster", cluster),
        ("more_partitions", more_partitions),
        ("leader_election", leader_election),
        ("reassign_partitions", reassign_partitions),
        ("acls", acls),
        (
            "users_and_clients_without_settings",
            users_and_clients_without_settings,
        ),
    ];

    let run = |suite: &Arc<Suite>, test: Test| {
        let suite = Arc::clone(suite);
        move || {
            with_tools(|tools| {
                let cluster = suite.cluster()?;
                explained_by(&cluster, test(&suite, tools, cluster.bootstrap()))
            })
        }
    };

    tests
        .into_iter()
        .map(|(name, test)| trial(format!("cluster_tools::{name}"), run(suite, test)))
        .collect()
}

fn run(tools: &KafkaTools, bootstrap: &str, tool: &str, arguments: &[&str]) -> Result<Finished> {
    let broker = &["--bootstrap-server", bootstrap][..];
    // kafka-cluster takes the option after its subcommand, the others before it.
    let arguments = if tool == "kafka-cluster" {
        [arguments, broker].concat()
    } else {
        [broker, arguments].concat()
    };
    tools.run(tool, &arguments, "")
}

/// Runs a tool that must succeed, and returns its output.
fn lines(
    tools: &KafkaTools,
    bootstrap: &str,
    tool: &str,
    arguments: &[&str],
) -> Result<Vec<String>> {
    let finished = run(tools, bootstrap, tool, arguments)?;
    ensure!(
        finished.status.success(),
        "{tool} {arguments:?}: {finished:?}"
    );
    Ok(finished.output)
}

/// Runs a tool that must fail with a message that contains `words`.
fn refused(
    tools: &KafkaTools,
    bootstrap: &str,
    tool: &str,
    arguments: &[&str],
    words: &str,
) -> Result<()> {
    let finished = run(tools, bootstrap, tool, arguments)?;
    ensure!(
        finished.status.code() == Some(1),
        "{tool} {arguments:?} did not fail: {finished:?}"
    );
    ensure!(
        finished.text().contains(words),
        "{tool} {arguments:?} does not print {words:?}: {finished:?}"
    );

    Ok(())
}

/// The value after `Name:` in one of the lines.
fn value<'a>(lines: &'a [String], name: &str) -> Result<&'a str> {
    let value = lines
        .iter()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value
        .map(str::trim)
        .with_context(|| format!("no {name} in {lines:?}"))
}

fn features(_: &Suite, tools: &KafkaTools, bootstrap: &str) -> Result<()> {
    let tool = |arguments: &[&str]| lines(tools, bootstrap, "kafka-features", arguments);
    let described = tool(&["describe"])?;
    let metadata = described
        .iter()
        .find(|line| line.starts_with("Feature: metadata.version"));
    let words: Vec<&str> = metadata
        .context("no metadata.version")?
        .split_whitespace()
        .collect();
    ensure!(words[5] == "4.4-IV2" && words[7] == "4.4-IV2", "{words:?}");

    let epoch: i64 = words[9].parse()?;
    ensure!(epoch > 0, "{words:?}");

    let dry = tool(&["upgrade", "--feature", "metadata.version=33", "--dry-run"])?;
    same(
        "dry run",
        &["metadata.version can be upgraded to 33.".to_owned()],
        &dry,
    )?;

    let upgraded = tool(&["upgrade", "--feature", "metadata.version=33"])?;
    same(
        "upgrade",
        &["metadata.version was upgraded to 33.".to_owned()],
        &upgraded,
    )?;

    let message = "Invalid update version 1 for feature nope. Local controller 1 does not support this feature.";
    refused(
        tools,
        bootstrap,
        "kafka-features",
        &["upgrade", "--feature", "nope=1"],
        message,
    )?;

    let message = "Invalid update version 34 for feature metadata.version. Local controller 1 only supports versions";
    refused(
        tools,
        bootstrap,
        "kafka-features",
        &["upgrade", "--feature", "metadata.version=34"],
        message,
    )?;

    let message = "downgrade from 33 to 32. Refusing to perform the requested downgrade";
    refused(
        tools,
        bootstrap,
        "kafka-features",
        &["downgrade", "--feature", "metadata.version=32"],
        message,
    )?;

    let mapping = tool(&["version-mapping", "--release-version", "4.3-IV0"])?;
    ensure!(
        mapping
            .first()
            .is_some_and(|line| line == "metadata.version=30 (4.3-IV0)"),
        "{mapping:?}"
    );

    let dependencies = tool(&["feature-dependencies", "--feature", "metadata.version=30"])?;
    same(
        "dependencies",
        &["metadata.version=30 (4.3-IV0) has no dependencies.".to_owned()],
        &dependencies,
    )
}

fn metadata_quorum(suite: &Suite, tools: &KafkaTools, bootstrap: &str) -> Result<()> {
    let tool = |arguments: &[&str]| lines(tools, bootstrap, "kafka-metadata-quorum", arguments);
    let status = tool(&["describe", "--status"])?;
    let high_watermark: i64 = value(&status, "HighWatermark")?.parse()?;
    let leader_epoch: i64 = value(&status, "LeaderEpoch")?.parse()?;
    ensure!(
        value(&status, "LeaderId")? == "1" && leader_epoch > 0 && high_watermark > 0,
        "{status:?}"
    );
    ensure!(
        value(&status, "MaxFollowerLag")? == "0" && value(&status, "MaxFollowerLagTimeMs")? == "0",
        "{status:?}"
    );
    ensure!(
        value(&status, "CurrentVoters")?.starts_with(r#"[{"id": 1,"#),
        "{status:?}"
    );
    ensure!(value(&status, "CurrentObservers")? == "[]", "{status:?}");

    Observer::new(bootstrap)?.create_topic(&suite.name("cluster-quorum"), 1, &[])?;

    let replication = tool(&["describe", "--replication"])?;
    ensure!(replication.len() == 2, "{replication:?}");

    let words: Vec<&str> = replication[1].split_whitespace().collect();
    let [id, _, end, lag, last_fetch, last_caught_up, status] = words[..] else {
        anyhow::bail!("{words:?}")
    };

    ensure!(
        (id, lag, status) == ("1", "0", "Leader") && last_fetch == last_caught_up,
        "{words:?}"
    );
    ensure!(
        end.parse::<i64>()? > high_watermark,
        "a topic was created since {high_watermark}: {words:?}"
    );

    Ok(())
}

fn cluster(_: &Suite, tools: &KafkaTools, bootstrap: &str) -> Result<()> {
    let tool = |arguments: &[&str]| lines(tools, bootstrap, "kafka-cluster", arguments);
    let id = tool(&["cluster-id"])?;
    ensure!(
        id.len() == 1 && value(&id, "Cluster ID")?.len() == 22,
        "{id:?}"
    );

    let endpoints = tool(&["list-endpoints"])?;
    let row = endpoints.get(1).with_context(|| format!("{endpoints:?}"))?;
    let (host, port) = bootstrap.split_once(':').context("no port")?;
    let words: Vec<&str> = row.split_whitespace().collect();
    ensure!(words[..3] == ["1", host, port], "{endpoints:?}");
    ensure!(words.ends_with(&["unfenced", "broker"]), "{endpoints:?}");

    let message = "Broker ID 99 is not currently registered";
    refused(
        tools,
        bootstrap,
        "kafka-cluster",
        &["unregister", "--id", "99"],
        message,
    )?;

    let message = "Controller ID 99 is not currently registered";
    refused(
        tools,
        bootstrap,
        "kafka-cluster",
        &["unregister-controller", "--id", "99"],
        message,
    )
}

fn more_partitions(suite: &Suite, tools: &KafkaTools, bootstrap: &str) -> Result<()> {
    let topic = suite.name("cluster-partitions");
    Observer::new(bootstrap)?.create_topic(&topic, 1, &[])?;

    let alter = |count| ["--alter", "--topic", &topic, "--partitions", count];
    same(
        "output",
        &[],
        &lines(tools, bootstrap, "kafka-topics", &alter("3"))?,
    )?;

    // The partitions are served as soon as the tool returns. A client that already knew the topic may notice later, so
    // use a new one.
    let observer = Observer::new(bootstrap)?;
    observer.send_numbered(&topic, 2, "record", 5)?;
    ensure!(
        observer.watermarks(&topic, 2)? == (0, 5),
        "records of the new partition"
    );
    ensure!(
        observer.topics()?.get(&topic) == Some(&3),
        "the new partitions are not in the metadata"
    );

    let message =
        format!("The topic {topic} currently has 3 partition(s); 2 would not be an increase.");
    refused(tools, bootstrap, "kafka-topics", &alter("2"), &message)?;

    let assigned = [&alter("4")[..], &["--replica-assignment", "1,1,1,9"]].concat();
    let message =
        "The manual partition assignment includes broker 9, but no such broker is registered.";
    refused(tools, bootstrap, "kafka-topics", &assigned, message)
}

fn leader_election(suite: &Suite, tools: &KafkaTools, bootstrap: &str) -> Result<()> {
    let topic = suite.name("cluster-election");
    Observer::new(bootstrap)?.create_topic(&topic, 1, &[])?;

    let tool = "kafka-leader-election";
    let all = lines(
        tools,
        bootstrap,
        tool,
        &["--election-type", "preferred", "--all-topic-partitions"],
    )?;

    same("all partitions", &[], &all)?;

    for kind in ["preferred", "unclean"] {
        let one = [
            "--election-type",
            kind,
            "--topic",
            &topic,
            "--partition",
            "0",
        ];

        let expected = format!("Valid replica already elected for partitions {topic}-0");
        same(kind, &[expected], &lines(tools, bootstrap, tool, &one)?)?;
    }

    let unknown = [
        "--election-type",
        "preferred",
        "--topic",
        &topic,
        "--partition",
        "9",
    ];

    refused(
        tools,
        bootstrap,
        tool,
        &unknown,
        &format!("No such partition as {topic}-9"),
    )
}

fn reassign_partitions(suite: &Suite, tools: &KafkaTools, bootstrap: &str) -> Result<()> {
    let topic = suite.name("cluster-reassign");
    Observer::new(bootstrap)?.create_topic(&topic, 2, &[])?;

    let folder = tempfile::tempdir()?;
    let write = |name: &str, replicas: &[i32]| -> Result<String> {
        let partitions = [0, 1]
            .map(|partition| json!({"topic": topic, "partition": partition, "replicas": replicas}));
        let path = folder.path().join(name);
        fs::write(
            &path,
            json!({"version": 1, "partitions": partitions}).to_string(),
        )?;

        Ok(path.to_string_lossy().into_owned())
    };

    let tool = "kafka-reassign-partitions";
    let here = write("here.json", &[1])?;
    let executed = lines(
        tools,
        bootstrap,
        tool,
        &["--reassignment-json-file", &here, "--execute"],
    )?;

    let started = format!("Successfully started partition reassignments for {topic}-0,{topic}-1");
    ensure!(executed.contains(&started), "{executed:?}");

    let listed = lines(tools, bootstrap, tool, &["--list"])?;
    ensure!(
        listed
            .iter()
            .any(|line| line == "No partition reassignments found."),
        "{listed:?}"
    );

    let preserved = [
        "--reassignment-json-file",
        &here,
        "--verify",
        "--preserve-throttles",
    ];

    let verified = lines(tools, bootstrap, tool, &preserved)?;
    ensure!(
        verified.contains(&format!(
            "Reassignment of partition {topic}-1 is completed."
        )),
        "{verified:?}"
    );

    let preserved = [
        "--reassignment-json-file",
        &here,
        "--cancel",
        "--preserve-throttles",
    ];

    let cancelled = lines(tools, bootstrap, tool, &preserved)?;
    let none = "None of the specified partition reassignments are active.";
    ensure!(cancelled.iter().any(|line| line == none), "{cancelled:?}");

    let elsewhere = write("elsewhere.json", &[9])?;
    let message = "Unknown broker id 9";
    refused(
        tools,
        bootstrap,
        tool,
        &["--reassignment-json-file", &elsewhere, "--execute"],
        message,
    )
}

fn acls(suite: &Suite, tools: &KafkaTools, bootstrap: &str) -> Result<()> {
    let topic = suite.name("cluster-acls");
    let message = "SecurityDisabledException: No Authorizer is configured";

    let rule = [
        "--allow-principal",
        "User:somebody",
        "--operation",
        "Read",
        "--topic",
        &topic,
    ];

    for arguments in [
        vec!["--list"],
        [&["--add"], &rule[..]].concat(),
        [&["--remove", "--force"], &rule[..]].concat(),
    ] {
        refused(tools, bootstrap, "kafka-acls", &arguments, message)?;
    }

    Ok(())
}

fn users_and_clients_without_settings(
    suite: &Suite,
    tools: &KafkaTools,
    bootstrap: &str,
) -> Result<()> {
    let user = suite.name("cluster-user");
    for entity in [
        &["users"][..],
        &["users", "--entity-name", &user],
        &["clients", "--entity-default"],
    ] {
        let described = lines(
            tools,
            bootstrap,
            "kafka-configs",
            &[&["--describe", "--entity-type"], entity].concat(),
        )?;

        ensure!(
            !described.iter().any(|line| line.contains(&user)),
            "{described:?}"
        );
    }

    let delete = [
        "--alter",
        "--delete-config",
        "SCRAM-SHA-256",
        "--entity-type",
        "users",
        "--entity-name",
        &user,
    ];

    let message =
        "ResourceNotFoundException: Attempt to delete a user credential that does not exist";
    refused(tools, bootstrap, "kafka-configs", &delete, message)
}

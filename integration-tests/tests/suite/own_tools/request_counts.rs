//! The number of requests of a tool does not grow with the number of topics, partitions, groups or transactional ids.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};
use serde_json::json;

use crate::monitoring::get;
use crate::stage::trial_with_brokers;
use crate::streams_groups::members;
use crate::tool_cluster::{Server, ToolCluster, call, start, until};

/// `TOPICS` and `GROUPS` stand for an option for each one, and `NAMES` for a list of the topics.
const CALLS: [&str; 34] = [
    "status @",
    "kafka-topics @ --list",
    "kafka-topics @ --describe",
    "kafka-get-offsets @",
    "kafka-log-dirs @ --describe",
    "kafka-groups @ --list",
    "kafka-configs @ --describe --entity-type topics",
    "kafka-configs @ --describe --entity-type groups --all",
    "kafka-consumer-groups @ --list --state",
    "kafka-consumer-groups @ --describe --all-groups",
    "kafka-consumer-groups @ --describe GROUPS --state",
    "kafka-consumer-groups @ --reset-offsets GROUPS TOPICS --to-datetime 2001-01-01T00:00:00.000 --dry-run",
    "kafka-consumer-groups @ --reset-offsets --all-groups --all-topics --shift-by 1 --execute",
    "kafka-share-groups @ --describe --all-groups",
    "kafka-share-groups @ --reset-offsets --group share-group-0 --all-topics --to-latest --execute",
    "kafka-share-groups @ --delete-offsets --group share-group-0 TOPICS",
    "kafka-share-groups @ --delete --all-groups",
    "kafka-streams-groups @ --describe --all-groups",
    "kafka-streams-groups @ --reset-offsets --all-groups --all-input-topics --to-earliest --execute",
    "kafka-streams-groups @ --delete --all-groups",
    "kafka-streams-application-reset @ --application-id group-0 --input-topics NAMES --to-offset 0",
    "kafka-acls @ --add --allow-principal User:alice --consumer TOPICS GROUPS",
    "kafka-acls @ --list TOPICS GROUPS",
    "kafka-acls @ --remove --force TOPICS GROUPS",
    "kafka-transactions @ list",
    "kafka-transactions @ find-hanging --broker-id 1 --max-transaction-timeout 0",
    "kafka-delete-records @ --offset-json-file FOLDER/offsets.json",
    "kafka-leader-election @ --election-type preferred --path-to-json-file FOLDER/partitions.json",
    "kafka-reassign-partitions @ --generate --broker-list 1 --topics-to-move-json-file FOLDER/topics.json",
    "kafka-reassign-partitions @ --execute --throttle 1000 --reassignment-json-file FOLDER/plan.json",
    "kafka-reassign-partitions @ --verify --reassignment-json-file FOLDER/plan.json",
    "kafka-consumer-groups @ --delete-offsets --group group-0 TOPICS",
    "kafka-consumer-groups @ --delete --all-groups",
    "kafka-topics @ --delete --topic topic-.*",
];
/// The node sends these to itself, or they open a connection. Connections for commits are opened as they are needed, up
/// to a limit.
const UNCOUNTED: [&str; 4] = [
    "ApiVersions",
    "BrokerHeartbeat",
    "FollowMetadata",
    "AssignReplicasToDirs",
];

pub(super) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "own_tools::number_of_requests_does_not_grow",
        || {
            const MANY: usize = 4;
            let few = requests_of_calls(1)?;
            let many = requests_of_calls(MANY)?;
            for ((line, mut expected), counted) in CALLS.into_iter().zip(few).zip(many) {
                // A commit has room for one group.
                if line.contains("--all-groups") {
                    expected
                        .entry("OffsetCommit".to_owned())
                        .and_modify(|count| *count *= MANY);
                }
                ensure!(
                    !counted.is_empty() && counted == expected,
                    "{line}: {counted:?} instead of {expected:?}"
                );
            }

            Ok(Completion::Completed)
        },
    )]
}

/// The requests of each call by API, in a cluster with `size` groups, open transactions, topics, and partitions in each
/// topic.
fn requests_of_calls(size: usize) -> Result<Vec<BTreeMap<String, usize>>> {
    let port = free_port();
    let cluster = ToolCluster::start(
        Server::Dohle,
        1,
        &[&format!("monitoring.listener=127.0.0.1:{port}")],
    )?;
    let folder = cluster.nodes.folder();

    let [topics, groups] =
        ["topic", "group"].map(|kind| Vec::from_iter((0..size).map(|at| format!("{kind}-{at}"))));
    let expand = |line: &str| {
        line.replace('@', &format!("--bootstrap-server {}", cluster.address()))
            .replace("TOPICS", &format!("--topic {}", topics.join(" --topic ")))
            .replace("GROUPS", &format!("--group {}", groups.join(" --group ")))
            .replace("NAMES", &topics.join(","))
            .replace("FOLDER", &folder.display().to_string())
    };

    let mut producers = Vec::new();
    for topic in &topics {
        call(&expand(&format!(
            "kafka-topics @ --create --topic {topic} --partitions {size}"
        )))?;

        // Its second record is due in a quarter of an hour.
        let pace = "--num-records 2 --throughput 0.001 --reporting-interval 1 --transaction-duration-ms 900000";
        let line = format!(
            "kafka-producer-perf-test @ --topic {topic} --record-size 1 {pace} --transactional-id {topic}"
        );
        let producer = start(&expand(&line))?;
        producer.wait_for(&line, PATIENCE, |lines| (!lines.is_empty()).then_some(()))?;
        producers.push(producer);
    }

    // The transactions stay open until their timeout.
    drop(producers);
    call(&expand(
        "kafka-consumer-groups @ --reset-offsets GROUPS TOPICS --to-earliest --execute",
    ))?;
    until(&expand("kafka-groups @ --list"), |lines| {
        lines.len() == size + 1
    })?;

    for group in &groups {
        call(&expand(&format!(
            "kafka-share-groups @ --reset-offsets --group share-{group} TOPICS --to-earliest --execute"
        )))?;

        for action in ["join", "leave"] {
            members::act(
                &cluster.address(),
                &format!("streams-{group} {action} member"),
            )?;
        }
    }

    let partitions = || {
        topics
            .iter()
            .flat_map(|topic| (0..size).map(move |index| (topic, index)))
    };
    let offsets =
        partitions().map(|(topic, index)| json!({"topic": topic, "partition": index, "offset": 0}));

    let plan = partitions()
        .map(|(topic, index)| json!({"topic": topic, "partition": index, "replicas": [1]}));
    let elected = partitions().map(|(topic, index)| json!({"topic": topic, "partition": index}));
    for (file, content) in [
        (
            "offsets.json",
            json!({"partitions": Vec::from_iter(offsets)}),
        ),
        ("plan.json", json!({"partitions": Vec::from_iter(plan)})),
        (
            "partitions.json",
            json!({"partitions": Vec::from_iter(elected)}),
        ),
        (
            "topics.json",
            json!({"topics": Vec::from_iter(topics.iter().map(|topic| json!({"topic": topic})))}),
        ),
    ] {
        fs::write(folder.join(file), content.to_string())?;
    }

    let requests_of = |line: &str| {
        let before = requests(port)?;
        let output = call(&expand(line))?;
        ensure!(
            !output.iter().any(|line| line.contains("Error")),
            "{line}: {output:?}"
        );

        let mut counts = requests(port)?;
        counts
            .iter_mut()
            .for_each(|(api, count)| *count -= before.get(api).unwrap_or(&0));
        counts.retain(|api, count| *count > 0 && !UNCOUNTED.contains(&api.as_str()));

        Ok(counts)
    };

    CALLS.into_iter().map(requests_of).collect()
}

/// The number of requests that the node has answered, by API.
fn requests(port: u16) -> Result<BTreeMap<String, usize>> {
    let mut counts = BTreeMap::new();
    for line in get(port, "/metrics")?.1.lines() {
        let Some(rest) =
            line.strip_prefix("kafka_network_requestmetrics_requests_total{request=\"")
        else {
            continue;
        };

        let (api, count) = rest
            .split('"')
            .next()
            .zip(rest.split([' ', '.']).nth(1))
            .context(line.to_owned())?;
        *counts.entry(api.to_owned()).or_default() += count.parse::<usize>()?;
    }

    Ok(counts)
}

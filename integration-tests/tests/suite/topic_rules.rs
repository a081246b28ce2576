//! Rules for topics, from the file and from `kafka-configs`, as librdkafka, the tools and `dohle status` show them.

use std::fs;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::mirror_command::run;
use crate::stage::trial_with_brokers;

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "topic_rules::limit_and_protect_topics",
        || limit_and_protect_topics().map(|()| Completion::Completed),
    )]
}

fn limit_and_protect_topics() -> Result<()> {
    let broker = Broker::start(BrokerOptions::with(&["topic.rules.partitions.max=3"]))?;
    let observer = Observer::new(&broker.bootstrap())?;

    let refusal = observer
        .create_topic("wide", 4, &[])
        .err()
        .context("the topic was created")?;
    ensure!(format!("{refusal:#}").contains("Policy"), "{refusal:#}");

    for topic in ["pay-orders", "pay-counts-repartition"] {
        observer.create_topic(topic, 2, &[])?;
        observer.send_numbered(topic, 0, "a", 1)?;
    }

    // The controller registers a moment after its start.
    let rules = "topic.rules.set.pay.prefix=pay-,topic.rules.set.pay.protected=true,topic.rules.set.pay.partitions.max=1";
    let alter = format!("kafka-configs --alter --broker-defaults --add-config {rules}");
    wait_for("the rules", PATIENCE, || {
        run(&broker, &alter, 0, "Completed").ok()
    })?;

    run(
        &broker,
        "kafka-configs --describe --broker-defaults",
        0,
        "topic.rules.set.pay.protected=true",
    )?;
    run(&broker, "status", 0, "[topic-rules-broken]")?;
    run(
        &broker,
        "kafka-topics --alter --topic pay-orders --partitions 3",
        1,
        "allows at most 1",
    )?;
    run(
        &broker,
        "kafka-topics --delete --topic pay-orders",
        1,
        "topic.rules.set.pay.protected",
    )?;

    for (topic, expected) in [("pay-orders", (0, 1)), ("pay-counts-repartition", (1, 1))] {
        let file = NamedTempFile::new()?;
        let offsets = json!({ "version": 1, "partitions": [{ "topic": topic, "partition": 0, "offset": 1 }] });
        fs::write(&file, offsets.to_string())?;

        let line = format!(
            "kafka-delete-records --bootstrap-server {} --offset-json-file {}",
            broker.bootstrap(),
            file.path().display()
        );
        let finished = crate::tool_cluster::start(&line)?.finish(PATIENCE)?;
        ensure!(
            observer.watermarks(topic, 0)? == expected,
            "{topic}: {}",
            finished.text()
        );
    }

    Ok(())
}

//! A cluster moves from Apache Kafka to Dohle and back with MirrorMaker 2, by the steps and the file in
//! `docs/migration.md`.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::java;
use dohle_integration_tests::kafka_tools::mirror_maker_jars;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::Trial;

use crate::stage::{same, trial_with_brokers, with_tools};
use crate::tool_cluster::{Server, ToolCluster, call};

const PARTITIONS: i32 = 3;

pub(crate) fn trials() -> Vec<Trial> {
    let name = "migration::cluster_moves_from_kafka_to_dohle_and_back";
    // It starts more than a dozen JVMs.
    vec![trial_with_brokers(name, || with_tools(|_| there_and_back())).with_ignored_flag(true)]
}

fn there_and_back() -> Result<()> {
    let kafka = ToolCluster::start(Server::Kafka, 3, &[])?;
    let client = Observer::new(&kafka.address())?;
    client.create_replicated_topic("orders", PARTITIONS, 3, &[("retention.ms", "999999999")])?;
    send(&client, "old")?;

    // The copy begins at offset 0, so offsets need a translation.
    let file = kafka.nodes.folder().join("expired.json");
    fs::write(
        &file,
        r#"{"partitions": [{"topic": "orders", "partition": 0, "offset": 40}]}"#,
    )?;

    call(&format!(
        "kafka-delete-records --bootstrap-server {} --offset-json-file {}",
        kafka.address(),
        file.display()
    ))?;
    drop(client);

    let dohle = ToolCluster::start(Server::Dohle, 3, &[])?;
    migrate(kafka, &dohle).context("to Dohle")?;
    migrate(dohle, &ToolCluster::start(Server::Kafka, 3, &[])?).context("back to Kafka")
}

fn send(client: &Observer, value: &str) -> Result<()> {
    (0..PARTITIONS).try_for_each(|partition| {
        client
            .send_numbered("orders", partition, value, 100)
            .map(drop)
    })
}

fn ends(client: &Observer) -> Result<BTreeMap<i32, i64>> {
    (0..PARTITIONS)
        .map(|partition| Ok((partition, client.watermarks("orders", partition)?.1)))
        .collect()
}

/// The lag of a group in each partition that it has an offset for.
fn lags(client: &Observer, group: &str) -> Result<Vec<i64>> {
    let ends = ends(client)?;
    Ok(client
        .committed(group, "orders")?
        .iter()
        .map(|(partition, (offset, _))| ends[partition] - offset)
        .collect())
}

fn commit(client: &Observer, group: &str, lag: i64) -> Result<()> {
    client.commit(
        group,
        "orders",
        &ends(client)?
            .into_iter()
            .map(|(partition, end)| (partition, end - lag, ""))
            .collect::<Vec<_>>(),
    )
}

fn content(client: &Observer) -> Result<Vec<(i32, Option<String>, String)>> {
    let mut records = client.records("orders")?;
    records.sort_by_key(|it| (it.partition, it.offset));
    Ok(records
        .into_iter()
        .map(|it| (it.partition, it.key, it.value))
        .collect())
}

fn mirror(source: &ToolCluster, target: &ToolCluster) -> Result<Running> {
    let page = fs::read_to_string(package_folder().join("../docs/migration.md"))?;
    let settings = page
        .split("```")
        .find_map(|block| block.strip_prefix("properties"))
        .context("the page has no properties")?;

    let file = target.nodes.folder().join("mirror.properties");
    fs::write(
        &file,
        settings
            .replace("old1:9092", &source.address())
            .replace("new1:9092", &target.address()),
    )?;

    let mut command = java(&[mirror_maker_jars()?.join("*")]);
    command
        .arg("org.apache.kafka.connect.mirror.MirrorMaker")
        .arg(file)
        .args(["--clusters", "new"]);

    Running::start("MirrorMaker", command)
}

fn migrate(source: ToolCluster, target: &ToolCluster) -> Result<()> {
    const LAG: i64 = 30;

    let old = Observer::new(&source.address())?;
    let new = Observer::new(&target.address())?;
    let mirror = mirror(&source, target)?;
    let wait = |what: &str, holds: &dyn Fn() -> Result<bool>| {
        let waited = wait_for(what, 3 * PATIENCE, || {
            holds().unwrap_or(false).then_some(())
        });
        waited.with_context(|| {
            format!(
                "lags: {:?}\n{}",
                ["billing", "slow"].map(|it| lags(&new, it)),
                mirror.last_words()
            )
        })
    };

    wait("the topic", &|| Ok(new.topics()?.contains_key("orders")))?;
    send(&old, "during the move")?;
    commit(&old, "billing", 0)?;
    commit(&old, "slow", LAG)?;
    wait("the offsets of the group without lag", &|| {
        Ok(lags(&new, "billing")? == [0; 3] && content(&new)? == content(&old)?)
    })?;

    wait("the offsets of the slow group", &|| {
        Ok(lags(&new, "slow")?.len() == 3)
    })?;
    mirror.terminate();
    mirror.finish(PATIENCE)?;
    same("the records", &content(&old)?, &content(&new)?)?;

    let slow = lags(&new, "slow")?;
    ensure!(
        slow.iter().all(|lag| *lag >= LAG),
        "the slow group would skip records: {slow:?}"
    );
    ensure!(
        new.topic_config("orders", "retention.ms")? == "999999999",
        "the settings were not copied"
    );

    send(&new, "after the move")?;

    let read = call(&format!(
        "kafka-console-consumer --bootstrap-server {} --topic orders --group billing --max-messages 300",
        target.address()
    ))?;
    ensure!(
        read.len() == 300 && lags(&new, "billing")? == [0; 3],
        "the group did not continue with the new records: {read:?}"
    );

    Ok(())
}

//! A client reads a mirror, whose batches have other leader epochs than its metadata, and passes the marker that
//! fills a gap, and the control batch that resets the producers.

use std::fs;

use anyhow::{Context, Result};
use dohle_integration_tests::events::{Event, Record, received};
use dohle_integration_tests::families::{Family, Play};
use dohle_integration_tests::nodes::{Roles, single, with_roles};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::requirement::skip;
use dohle_integration_tests::scenarios::scenarios;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::Completion;
use serde_json::json;

use super::destination::Destination;
use super::eventually;
use crate::group_protocol::Protocol;
use crate::stage::same;
use crate::tool_cluster::call;

const TOPIC: &str = "orders";

pub(super) fn run(family: &Family) -> Result<Completion> {
    if let Err(missing) = family.prepare()? {
        return skip(&missing);
    }

    let _permit = family.permits(1);
    let source = single()?.start()?;
    let builder = with_roles([(1, Roles::Combined), (2, Roles::Broker)])?;
    let destination = Destination::start(builder.settings("offsets.topic.replication.factor=1"))?;
    destination.explain(read(family, &source.bootstrap(), &destination))?;

    Ok(Completion::Completed)
}

fn read(family: &Family, source: &str, destination: &Destination) -> Result<()> {
    let writer = Observer::new(source)?;
    writer.create_topic(TOPIC, 1, &[])?;

    let mut sent = writer.send_numbered(TOPIC, 0, "first", 10)?;
    let settings = "--config mirror.replication.factor=2 --config mirror.topic.properties.exclude=retention.ms";
    destination.mirror(&format!(
        "create --source {source} --topics {TOPIC} {settings}"
    ))?;

    let bootstrap = &destination.cluster.nodes[1].address();
    let start = |scenario, parameters| {
        family.start(&Play {
            scenario,
            bootstrap,
            topic: TOPIC,
            group: "readers",
            parameters,
        })
    };

    let in_group = Protocol::Classic.parameters(30_000, 300);

    // Two consumers read so many records each, and the first one passes the reset.
    let alone = [("start", "0".to_owned()), ("count", "30".to_owned())];
    let lacks_groups = scenarios()?
        .iter()
        .any(|it| it.id == "group-takeover" && it.not_for.contains_key(family.name()));
    let reader = if lacks_groups {
        start("consume-own-offsets", &alone)
    } else {
        start("group-member", &in_group)
    }?;
    reader.wait_for_lines("received\t", sent.len(), PATIENCE)?;

    elect_other_broker(destination)?;
    sent.extend(writer.send_numbered(TOPIC, 0, "elected", 10)?);
    reader
        .wait_for_lines("received\t", sent.len(), PATIENCE)
        .context("after the election")?;

    // As the manual says, this library takes every control record for an ordinary one.
    let control_record = |offset, key: &str| {
        let record = Record {
            partition: 0,
            offset,
            key: Some(key.to_owned()),
            value: "\0".repeat(6),
        };

        (family.name() == "kafka-go").then_some(record)
    };

    skip_offsets(source, &writer, destination)?;
    sent.extend(control_record(24, "\0\0\0\x01"));

    // One at a time, because a new leader epoch makes some clients fetch once without their last epoch.
    for index in 0..5 {
        sent.extend(writer.send_numbered(TOPIC, 0, &format!("later-{index}"), 1)?);
        reader
            .wait_for_lines("received\t", sent.len(), PATIENCE)
            .context("after the gap")?;
    }

    destination.mirror("stop --force")?;
    sent.extend(control_record(30, "\0\0\x27\x10"));
    sent.extend(
        destination
            .observer
            .send_numbered(TOPIC, 0, "stopped", 60 - sent.len())?,
    );

    same(
        "the records of the live reader",
        &sent,
        &finish(reader, sent.len())?,
    )?;

    // This one gets the reset in the middle of a response.
    same(
        "the records of a later reader",
        &sent,
        &finish(start("consume-own-offsets", &alone)?, sent.len())?,
    )
}

/// Ends a driver once it has this many records, and returns all that it has received.
pub(super) fn finish(reader: Running, count: usize) -> Result<Vec<Record>> {
    reader.wait_for_lines("received\t", count, PATIENCE)?;
    Ok(received(&Event::parse_all(
        &reader.succeed(PATIENCE)?.output,
    )?))
}

/// Lets the source delete the offsets 20 to 24 before they are copied. The mirror then ends with their placeholder.
fn skip_offsets(source: &str, writer: &Observer, destination: &Destination) -> Result<()> {
    eventually("the first copy", true, || {
        Ok(destination.describe(TOPIC)?["topics"][0]["has_caught_up"].clone())
    })?;
    destination.mirror("pause")?;
    writer.send_numbered(TOPIC, 0, "skipped", 5)?;

    let file = destination.cluster.nodes.folder().join("offsets.json");
    let partition = json!({"topic": TOPIC, "partition": 0, "offset": 25});
    fs::write(
        &file,
        json!({"version": 1, "partitions": [partition]}).to_string(),
    )?;

    call(&format!(
        "kafka-delete-records --bootstrap-server {source} --offset-json-file {}",
        file.display()
    ))?;
    destination.mirror("resume")?;
    eventually("the failure", "overtaken", || destination.failure(TOPIC))?;
    destination.mirror("recover --yes")?;

    eventually("the gap", (0, 25), || {
        destination.observer.watermarks(TOPIC, 0)
    })
}

fn elect_other_broker(destination: &Destination) -> Result<()> {
    let leader = *destination
        .observer
        .leaders(TOPIC)?
        .first()
        .context("the topic is missing")?;
    let other = 3 - leader;
    let file = destination.cluster.nodes.folder().join("order.json");
    let partition = json!({"topic": TOPIC, "partition": 0, "replicas": [other, leader]});
    fs::write(
        &file,
        json!({"version": 1, "partitions": [partition]}).to_string(),
    )?;

    let address = format!(
        "--bootstrap-server {}",
        destination.cluster.nodes.bootstrap()
    );
    call(&format!(
        "kafka-reassign-partitions {address} --execute --reassignment-json-file {}",
        file.display()
    ))?;

    call(&format!(
        "kafka-leader-election {address} --election-type preferred --topic {TOPIC} --partition 0"
    ))?;
    eventually("the election", [other], || {
        destination.observer.leaders(TOPIC)
    })
}

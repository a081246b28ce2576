//! Consumer groups (KIP-848) in data directories that change hands.

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::Message;

use super::Node;
use crate::raw_connection::{RawConnection, header};

/// Members outlive the restarts, and the only partition of the offsets is compacted at once. The rack is a part of the
/// hash that both brokers must agree on.
const PROPERTIES: &str = "group.consumer.session.timeout.ms=600000\ngroup.consumer.max.session.timeout.ms=600000\n\
    group.consumer.assignment.interval.ms=0\nbroker.rack=north\noffsets.topic.num.partitions=1\nlog.roll.ms=100\n\
    log.cleaner.backoff.ms=100\nlog.cleaner.delete.retention.ms=0\nlog.cleaner.min.cleanable.ratio=0\n\
    log.cleaner.dedupe.buffer.size=2000000\n";
const OFFSETS: &str = "__consumer_offsets";
/// The record of an empty classic group `stale`.
const CLASSIC_KEY: &str = "\0\x02\0\x05stale";
const CLASSIC_VALUE: &str = "\0\0\0\x08consumer\0\0\0\x01\0\0\0\0\0\0\0\0";

/// Sends a complete ConsumerGroupHeartbeat for the topic `orders`, and checks the epoch in the response.
fn heartbeat(address: &str, group: &str, member: &str, sent: u8, expected: u8) -> Result<()> {
    const COORDINATOR_ERRORS: [u8; 3] = [14, 15, 16];

    let text = |text: &str| [&[text.len() as u8 + 1], text.as_bytes()].concat();

    // No instance id or rack, a long rebalance timeout, one topic. Then no expression, assignor or partitions.
    let middle = vec![0, 0, 0, sent, 0, 0, 1, 0, 0, 0, 2];
    let end = vec![0, 0, 1, 0];
    let request = [
        header(68, 1),
        vec![0],
        text(group),
        text(member),
        middle,
        text("orders"),
        end,
    ]
    .concat();

    let answer = wait_for("the coordinator", PATIENCE, || {
        let answer = RawConnection::to(address)
            .and_then(|mut connection| connection.call(&request))
            .ok()?;
        (!COORDINATOR_ERRORS.contains(answer.get(6)?)).then_some(answer)
    })?;

    let start = [vec![0; 8], text(member), vec![0, 0, 0, expected]].concat();
    ensure!(
        answer.starts_with(&start),
        "{member} of {group} is not at epoch {expected}: {}",
        answer.escape_ascii()
    );

    Ok(())
}

fn wait_until_classic_record_is_compacted(observer: &Observer) -> Result<()> {
    wait_for("the compaction", PATIENCE, || {
        // Only a later record seals a segment.
        observer.commit("others", "orders", &[(0, 0, "")]).ok()?;

        let found = observer
            .read(OFFSETS, |record| {
                Ok(record.key() == Some(CLASSIC_KEY.as_bytes()))
            })
            .ok()?;
        (!found.contains(&true)).then_some(())
    })
}

pub(super) fn there_and_back() -> Result<()> {
    let mut node = Node::new(PROPERTIES)?;
    let address = node.address();
    let storage = |node: &Node, command| {
        let finished = node.storage(&[command])?;
        ensure!(finished.status.success(), "{finished:?}");
        Ok(finished.text())
    };

    node.with_kafka(|observer| {
        observer.create_topic("orders", 2, &[])?;
        observer.commit("others", "orders", &[(0, 0, "")])?;
        heartbeat(&address, "living", "first", 0, 2)?;
        heartbeat(&address, "stale", "old", 0, 2)?;

        // Earlier releases wrote this over the consumer group, without tombstones.
        let record = (Some(CLASSIC_KEY.to_owned()), CLASSIC_VALUE.to_owned());
        observer
            .send(OFFSETS, 0, [record], &[("client.id", "__admin_client")])
            .map(drop)
    })?;

    storage(&node, "adopt")?;

    let released = storage(&node, "release")?;
    node.with_kafka(|observer| {
        heartbeat(&address, "stale", "new", 0, 2)?;
        wait_until_classic_record_is_compacted(observer)
    })?;

    storage(&node, "adopt")?;
    node.with_dohle(|_| {
        heartbeat(&address, "living", "first", 2, 2)?;
        heartbeat(&address, "living", "second", 0, 3)?;
        heartbeat(&address, "living", "first", 2, 3)?;
        heartbeat(&address, "living", "second", 3, 3)
    })?;

    storage(&node, "release")?;
    node.with_kafka(|_| {
        heartbeat(&address, "stale", "new", 2, 2)
            .context("Apache Kafka cannot load the compacted log")?;
        heartbeat(&address, "living", "second", 3, 3)
    })?;

    ensure!(
        released.contains("Removed the records of an earlier group stale"),
        "{released}"
    );

    Ok(())
}

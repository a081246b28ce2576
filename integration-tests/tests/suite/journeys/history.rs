//! Gives the cluster of a journey what one has after months: megabytes of offsets, running cleaners, and leaders that
//! move.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::harness::librdkafka::Quiet;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::json;

use super::load::PARTITIONS;
use super::security::{ADMIN, Entrance};
use super::{ask, side_by_side};

pub(super) const OFFSETS: &str = "__consumer_offsets";
pub(super) const TRANSACTIONS: &str = "__transaction_state";

/// The names of these groups differ in the last digit, so each partition of the offsets gets three.
const FORMER_GROUPS: usize = 9;
/// The records of each group that compaction removes. They take 4 MB in all, so a new coordinator loads for a while.
const OUTDATED_OFFSETS: usize = 8000;
/// The size of the metadata in the last offsets of each group.
const METADATA_BYTES: usize = 30_000;
/// What compaction must keep of them, in bytes.
pub(super) const LASTING_BYTES: usize = FORMER_GROUPS * 2 * PARTITIONS * METADATA_BYTES;

/// Commits the offsets of groups that have no members.
pub(super) fn commit_former_offsets(entrance: &Entrance) -> Result<()> {
    side_by_side(0..FORMER_GROUPS, |index| {
        let consumer: BaseConsumer<Quiet> = entrance
            .client_settings()
            .set("group.id", format!("former-{index}"))
            .create_with_context(Quiet)?;

        // A partition that repeats in a request gets a record each time, which spares thousands of requests.
        for (count, metadata) in [
            (OUTDATED_OFFSETS, String::new()),
            (2 * PARTITIONS, "m".repeat(METADATA_BYTES)),
        ] {
            let mut offsets = TopicPartitionList::with_capacity(count);
            for at in 0..count {
                let mut entry = offsets.add_partition(
                    ["orders", "copies"][at % 2],
                    i32::try_from(at / 2 % PARTITIONS)?,
                );
                entry.set_offset(Offset::Offset(0))?;
                entry.set_metadata(&metadata);
            }

            ask("the offsets of a former group", || {
                Ok(consumer.commit(&offsets, CommitMode::Sync)?)
            })?;
        }

        Ok(())
    })
}

/// From now on, all brokers compact the topics of the coordinators every few seconds.
pub(super) fn start_cleaners(entrance: &Entrance) -> Result<()> {
    for topic in [OFFSETS, TRANSACTIONS] {
        let settings = "segment.ms=4000,min.cleanable.dirty.ratio=0";
        entrance.call(&format!(
            "kafka-configs --alter --topic {topic} --add-config {settings}"
        ))?;
    }

    Ok(())
}

/// Reorders the replicas in each partition of a topic, and waits until the first ones lead. Writes a file into
/// `folder`.
pub(super) fn move_leaders(
    entrance: &Entrance,
    folder: &Path,
    topic: &str,
    reorder: fn(&mut [i32]),
) -> Result<()> {
    let describe = || entrance.call(&format!("kafka-topics --describe --topic {topic}"));
    let mut partitions = Vec::new();
    let mut leaders = Vec::new();
    for (index, replicas) in describe()?
        .iter()
        .filter_map(|line| field(line, "Replicas: "))
        .enumerate()
    {
        let mut replicas: Vec<i32> = replicas
            .split(',')
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        reorder(&mut replicas);
        leaders.push(replicas.first().context("no replica")?.to_string());
        partitions.push(json!({ "topic": topic, "partition": index, "replicas": replicas }));
    }

    let file = folder.join("leaders.json");
    fs::write(
        &file,
        json!({ "version": 1, "partitions": partitions }).to_string(),
    )?;
    entrance.call(&format!(
        "kafka-reassign-partitions --execute --reassignment-json-file {}",
        file.display()
    ))?;

    ask(&format!("new leaders of {topic}"), || {
        elect_preferred_leaders(entrance)?;

        let described = describe()?;
        ensure!(
            described
                .iter()
                .filter_map(|line| field(line, "Leader: "))
                .eq(&leaders),
            "{described:#?}"
        );

        Ok(())
    })
}

/// Partitions whose first replica is not in sync keep their leaders.
pub(super) fn elect_preferred_leaders(entrance: &Entrance) -> Result<()> {
    entrance
        .run_as(
            ADMIN,
            "kafka-leader-election --election-type preferred --all-topic-partitions",
        )
        .map(drop)
}

/// A value in a line of `kafka-topics --describe`.
pub(super) fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_once(name)?.1.split('\t').next()
}

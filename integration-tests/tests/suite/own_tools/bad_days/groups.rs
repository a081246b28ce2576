//! The console consumer in groups whose assignors keep partitions with their owners.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rustix::process::Signal;

use super::{Case, consume, with_orders};
use crate::tool_cluster::{call, until};

pub(super) const CASES: [Case; 3] = [
    ("sticky_members_keep_their_partitions", || {
        keeps_partitions("Sticky")
    }),
    ("cooperative_members_keep_their_partitions", || {
        keeps_partitions("CooperativeSticky")
    }),
    (
        "cooperative_member_reads_during_a_rebalance_and_shares_with_librdkafka",
        reads_during_rebalance,
    ),
];

fn member(topic: &str, assignor: &str, name: &str) -> Result<Running> {
    let strategy = format!(
        "partition.assignment.strategy=org.apache.kafka.clients.consumer.{assignor}Assignor"
    );
    let properties = [
        strategy,
        format!("client.id={name}"),
        "heartbeat.interval.ms=100".to_owned(),
    ];

    consume(
        &format!(
            "{topic} --command-property {}",
            properties.join(" --command-property ")
        ),
        "",
    )
}

/// Waits until this number of members have equal shares of the six partitions, and returns the share of the member `m`.
fn share(server: &str, members: usize) -> Result<BTreeSet<String>> {
    let line = format!(
        "kafka-consumer-groups --bootstrap-server {server} --describe --group billing --members --verbose"
    );
    wait_for(&format!("{members} equal shares"), PATIENCE, || {
        let lines = call(&line).ok()?;
        let shares = lines.iter().filter_map(|line| {
            let partitions = line.split_once("orders:")?.1.split_whitespace().next()?;
            Some((
                line.contains(" m "),
                partitions
                    .split(',')
                    .map(str::to_owned)
                    .collect::<BTreeSet<_>>(),
            ))
        });

        let shares: Vec<_> = shares
            .filter(|(_, share)| share.len() == 6 / members)
            .collect();
        (shares.len() == members)
            .then_some(shares)?
            .into_iter()
            .find_map(|(is_own, share)| is_own.then_some(share))
    })
}

fn keeps_partitions(assignor: &str) -> Result<()> {
    let (cluster, topic) = with_orders(1, "1,1,1,1,1,1", &[])?;
    let server = cluster.address();
    let observer = Observer::new(&cluster.address())?;
    let send = |value| {
        (0..6).try_for_each(|partition| {
            observer
                .send_numbered("orders", partition, value, 1)
                .map(drop)
        })
    };

    send("before")?;
    let mut members = vec![member(&topic, assignor, "m")?];
    members[0].wait_for_lines("before", 6, PATIENCE)?;

    let mut former = share(&server, 1)?;
    // Members are sorted by their ids, so these change the place of `m`.
    for name in ["z", "a"] {
        members.push(member(&topic, assignor, name)?);
        let kept = share(&server, members.len())?;
        ensure!(kept.is_subset(&former), "{former:?} became {kept:?}");
        former = kept;
    }

    send("after")?;
    members
        .iter()
        .try_for_each(|member| member.wait_for_lines("after", 2, PATIENCE))?;

    let lines: usize = members.iter().map(|member| member.output().len()).sum();
    ensure!(lines == 12, "{lines} lines for 12 records");

    Ok(())
}

fn reads_during_rebalance() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1,1,1,1,1,1", &[])?;
    let server = cluster.address();
    let observer = Observer::new(&cluster.address())?;
    let own = member(&topic, "CooperativeSticky", "m")?;
    share(&server, 1)?;

    let slow = member(&topic, "CooperativeSticky", "slow")?;
    let partitions = share(&server, 2)?;

    // The next rebalance waits for this member.
    slow.signal(Signal::STOP);

    let other: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &server)
        .set("group.id", "billing")
        .set("partition.assignment.strategy", "cooperative-sticky")
        .set("heartbeat.interval.ms", "100")
        .create()?;

    other.subscribe(&["orders"])?;

    let groups = format!("kafka-consumer-groups --bootstrap-server {server} --list --state");
    let is_rebalancing =
        |lines: &[String]| lines.iter().any(|line| line.contains("PreparingRebalance"));
    until(&groups, is_rebalancing)?;

    // The second round leaves the member the time for the heartbeat that tells it of the rebalance.
    for (round, partition) in partitions.iter().cycle().take(6).enumerate() {
        observer.send_numbered("orders", partition.parse()?, "during", 1)?;
        own.wait_for_lines("during", round + 1, PATIENCE)?;
    }

    ensure!(
        is_rebalancing(&call(&groups)?),
        "the rebalance has ended too early"
    );

    slow.signal(Signal::CONT);

    wait_for("the share of librdkafka", PATIENCE, || {
        let _ = other.poll(Duration::from_millis(20));
        other
            .assignment()
            .ok()
            .filter(|assigned| assigned.count() == 2)
    })?;

    ensure!(share(&server, 3)?.is_subset(&partitions));

    Ok(())
}

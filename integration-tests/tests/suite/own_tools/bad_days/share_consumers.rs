//! The console share consumer when its output, the brokers or their logs fail.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rustix::process::Signal;

use super::{Case, blocked_statistics, folder_of_orders, pipe, produce, with_orders};
use crate::stage::same;
use crate::tool_cluster::{ToolCluster, call, start, until};

pub(super) const CASES: [Case; 12] = [
    (
        "share_consumer_acknowledges_no_record_that_was_not_written",
        full_disk,
    ),
    (
        "share_consumer_acquires_no_more_records_than_it_will_write",
        record_limit,
    ),
    (
        "share_consumer_stays_in_its_group_while_its_output_blocks_and_reports_the_expired_lock",
        blocked_output,
    ),
    (
        "share_consumer_leaves_after_its_poll_interval_and_joins_again",
        poll_interval,
    ),
    (
        "share_consumer_acknowledges_records_that_arrive_after_their_partition_was_revoked",
        revoked_partition,
    ),
    (
        "share_consumer_follows_a_new_leader_and_leaves_after_a_signal",
        new_leader,
    ),
    (
        "share_consumer_outlasts_a_restart_and_a_topic_that_is_created_again",
        restart,
    ),
    (
        "share_consumer_is_not_stopped_by_a_leader_that_hangs",
        hanging_leader,
    ),
    (
        "share_consumer_rejects_a_damaged_batch_and_names_it",
        damaged_batch,
    ),
    (
        "share_consumer_acknowledges_the_offsets_of_transaction_markers",
        markers,
    ),
    (
        "share_consumer_ends_if_its_group_is_a_consumer_group",
        consumer_group,
    ),
    (
        "share_consumer_perf_test_whose_output_blocks_attends_to_its_group_and_to_signals",
        blocked_perf_test,
    ),
];

const SETTINGS: [&str; 3] = [
    "group.share.heartbeat.interval.ms=100",
    "group.share.min.heartbeat.interval.ms=100",
    "group.share.assignment.interval.ms=0",
];
const DELIVERIES: &str = "--formatter-property print.delivery=true";

/// Like [`with_orders`], with the share group `workers`, which begins with the first record. The first node coordinates
/// it.
fn with_queue(nodes: i32, assignment: &str, settings: &[&str]) -> Result<(ToolCluster, String)> {
    let (cluster, topic) = with_orders(nodes, assignment, &[&SETTINGS[..], settings].concat())?;
    let server = format!("--bootstrap-server {}", cluster.address());
    for (name, policy) in [
        ("__consumer_offsets", "compact"),
        ("__share_group_state", "delete"),
    ] {
        call(&format!(
            "kafka-topics {server} --create --topic {name} --replica-assignment 1 --config cleanup.policy={policy}"
        ))?;
    }

    call(&format!(
        "kafka-configs {server} --alter --group workers --add-config share.auto.offset.reset=earliest"
    ))?;
    Ok((cluster, topic))
}

/// Starts a member of `workers`, with a redirection of the shell.
fn work(options: &str, redirection: &str) -> Result<Running> {
    let line = format!(
        r#"exec "$0" kafka-console-share-consumer {options} --group workers {redirection}"#
    );
    let mut shell = Command::new("sh");
    shell.args(["-c", &line]).arg(binary()?);
    Running::start("kafka-console-share-consumer", shell)
}

/// The call that describes `workers`.
fn describe(cluster: &ToolCluster, view: &str) -> String {
    format!(
        "kafka-share-groups --bootstrap-server {} --describe --group workers {view}",
        cluster.address()
    )
}

/// The last column of each row: the lag, or the number of members.
fn last_column(lines: &[String]) -> Vec<i64> {
    let rows = lines.iter().filter(|line| line.starts_with("workers"));
    rows.filter_map(|row| row.split_whitespace().last()?.parse().ok())
        .collect()
}

fn lags(cluster: &ToolCluster) -> Result<Vec<i64>> {
    Ok(last_column(&call(&describe(cluster, "--offsets"))?))
}

fn members(cluster: &ToolCluster) -> Result<Vec<i64>> {
    Ok(last_column(&call(&describe(cluster, "--state"))?))
}

fn wait_until_acknowledged(cluster: &ToolCluster) -> Result<()> {
    until(&describe(cluster, "--offsets"), |lines| {
        last_column(lines) == [0]
    })
}

fn full_disk() -> Result<()> {
    let (_cluster, topic) = with_queue(1, "1", &[])?;
    produce(&topic, "a\nb\n")?;

    let ended = work(&format!("{topic} --max-messages 2"), ">/dev/full")?.finish(PATIENCE)?;
    ensure!(
        ended.status.code() == Some(1) && ended.text().contains("Unable to write"),
        "{ended:?}"
    );

    let next = work(&format!("{topic} --max-messages 2 {DELIVERIES}"), "")?.succeed(PATIENCE)?;
    ensure!(
        next.output == ["Delivery:2\ta", "Delivery:2\tb"],
        "{next:?}"
    );

    Ok(())
}

fn record_limit() -> Result<()> {
    let (cluster, topic) = with_queue(2, "1,2", &[])?;
    let observer = Observer::new(&cluster.address())?;
    observer.send_numbered("orders", 0, "a", 5)?;
    observer.send_numbered("orders", 1, "b", 2)?;

    let mut lines = Vec::new();
    for count in [1, 1, 3, 1, 1] {
        lines.extend(
            work(&format!("{topic} --max-messages {count} {DELIVERIES}"), "")?
                .succeed(PATIENCE)?
                .output,
        );
    }

    lines.sort();

    let expected = ["a-0", "a-1", "a-2", "a-3", "a-4", "b-0", "b-1"]
        .map(|value| format!("Delivery:1\t{value}"));
    same("the records", &expected, &lines)?;
    same("the lags", &[0, 0], &lags(&cluster)?)
}

fn blocked_output() -> Result<()> {
    let settings = [
        "group.share.session.timeout.ms=2000",
        "group.share.min.session.timeout.ms=2000",
        "group.share.record.lock.duration.ms=3000",
        "group.share.min.record.lock.duration.ms=3000",
    ];

    let (cluster, topic) = with_queue(1, "1", &settings)?;
    // The record is more than a pipe holds.
    produce(&topic, &("a".repeat(500_000) + "\n"))?;

    let pipe = pipe(&cluster)?;
    let blocked = work(
        &format!("{topic} --max-messages 1"),
        &format!("1<>{}", pipe.display()),
    )?;

    // Its first byte shows that the write has begun.
    let mut head = Command::new("head");
    head.args(["-c", "1"]).arg(&pipe);
    Running::start("head", head)?.succeed(PATIENCE)?;

    // This one gets the record when the lock expires, which takes longer than a session.
    let options = format!(
        "{topic} --max-messages 1 --release {DELIVERIES} --formatter-property print.value=false"
    );
    let second = work(&options, "")?.succeed(PATIENCE)?;
    ensure!(second.output == ["Delivery:2"], "{second:?}");

    same("the number of members", &[1], &members(&cluster)?)?;

    let mut cat = Command::new("cat");
    cat.arg(&pipe);
    Running::start("cat", cat)?.succeed(PATIENCE)?;

    let text = blocked.succeed(PATIENCE)?.text();
    for words in [
        "orders-0 from offset 0 to 0",
        "InvalidRecordStateException",
        "of 1 records were not confirmed",
    ] {
        ensure!(text.contains(words), "{text}");
    }

    Ok(())
}

fn poll_interval() -> Result<()> {
    let (cluster, topic) = with_queue(1, "1", &[])?;
    produce(&topic, &("a".repeat(500_000) + "\n"))?;

    let pipe = pipe(&cluster)?;
    let options = format!("{topic} --max-messages 2 --command-property max.poll.interval.ms=200");
    let worker = work(&options, &format!("1<>{}", pipe.display()))?;
    worker.wait_for_error(&["poll timeout has expired"], PATIENCE)?;
    until(&describe(&cluster, "--state"), |lines| {
        last_column(lines) == [0]
    })?;
    produce(&topic, "last\n")?;

    let mut cat = Command::new("cat");
    cat.arg(&pipe);

    let read = Running::start("cat", cat)?.succeed(PATIENCE)?.output;
    worker.succeed(PATIENCE)?;
    same(
        "the lengths of the lines",
        &[500_000, 4],
        &read.iter().map(String::len).collect::<Vec<_>>(),
    )?;

    wait_until_acknowledged(&cluster)
}

fn revoked_partition() -> Result<()> {
    let (cluster, topic) = with_queue(2, "1,2", &[])?;
    let observer = Observer::new(&cluster.address())?;
    let send = |name| {
        (0..2).try_for_each(|index| observer.send_numbered("orders", index, name, 1).map(drop))
    };

    let acknowledged = || {
        until(&describe(&cluster, "--offsets"), |lines| {
            last_column(lines) == [0, 0]
        })
    };

    let patient = format!(
        "{topic} --command-property fetch.max.wait.ms=300000 --command-property request.timeout.ms=600000"
    );
    let worker = work(&patient, "")?;
    send("before")?;
    acknowledged()?;

    // This member takes over a partition at which a fetch of the first one waits, but it never gets enough bytes.
    let _other = work(
        &format!("{patient} --command-property fetch.min.bytes=1000000"),
        "",
    )?;

    until(&describe(&cluster, "--members"), |lines| {
        let has = |assignment| {
            lines
                .iter()
                .any(|line| line.trim_end().ends_with(assignment))
        };
        has("orders:0") && has("orders:1")
    })?;

    send("after")?;
    acknowledged()?;
    worker.terminate();

    let ended = worker.finish(PATIENCE)?;
    ensure!(
        ended.output == ["before-0", "before-0", "after-0", "after-0"],
        "{ended:?}"
    );
    ensure!(
        !ended.text().contains("Acknowledgement failed"),
        "{ended:?}"
    );

    Ok(())
}

fn new_leader() -> Result<()> {
    let (mut cluster, topic) = with_queue(2, "2:1", &[])?;
    let worker = work(&topic, "")?;
    produce(&topic, "before\n")?;
    wait_until_acknowledged(&cluster)?;
    cluster.nodes[2].stop()?;
    produce(&topic, "after\n")?;
    worker.wait_for_line("after", PATIENCE)?;
    worker.terminate();

    let ended = worker.finish(PATIENCE)?;
    ensure!(
        ended.status.code() == Some(143) && ended.output == ["before", "after"],
        "{ended:?}"
    );

    same("the lag", &[0], &lags(&cluster)?)?;
    same("the number of members", &[0], &members(&cluster)?)
}

fn restart() -> Result<()> {
    let (mut cluster, topic) = with_queue(1, "1", &["auto.create.topics.enable=false"])?;
    let worker = work(&format!("{topic} --max-messages 3"), "")?;
    produce(&topic, "first\n")?;
    wait_until_acknowledged(&cluster)?;
    cluster.nodes.restart(1)?;
    produce(&topic, "second\n")?;
    wait_until_acknowledged(&cluster)?;
    call(&format!("kafka-topics {topic} --delete"))?;
    call(&format!("kafka-topics {topic} --create"))?;
    produce(&topic, "third\n")?;

    let ended = worker.succeed(PATIENCE)?;
    ensure!(ended.output == ["first", "second", "third"], "{ended:?}");

    Ok(())
}

fn hanging_leader() -> Result<()> {
    // The controller goes on naming the node as a leader.
    let (cluster, topic) = with_queue(2, "2,1", &["broker.session.timeout.ms=600000"])?;
    Observer::new(&cluster.address())?.send_numbered("orders", 1, "online", 1)?;
    cluster.nodes[2].signal(Signal::STOP)?;

    let options = format!("{topic} --max-messages 1 --command-property request.timeout.ms=600000");
    let ended = work(&options, "").and_then(|worker| worker.succeed(PATIENCE));
    cluster.nodes[2].signal(Signal::CONT)?;
    ensure!(ended?.output == ["online-0"]);

    Ok(())
}

fn damaged_batch() -> Result<()> {
    let (cluster, topic) = with_queue(1, "1", &[])?;

    // Like Kafka, the broker sends such a large batch without judging it, while that is in memory from its append.
    let lines = format!("pay 100\npay 200{}\npay 300\n", " ".repeat(70_000));
    produce(&format!("{topic} --sync"), &lines)?;

    let path = folder_of_orders(&cluster)?.join(format!("{:020}.log", 0));
    let mut damaged = fs::read(&path)?;
    let digit = damaged
        .windows(3)
        .position(|bytes| bytes == b"200")
        .context("the second value")?;
    damaged[digit] = b'9';

    // The broker has the file open, so it is changed in place.
    std::io::Write::write_all(
        &mut fs::OpenOptions::new().write(true).open(&path)?,
        &damaged,
    )?;

    let ended = work(&topic, "")?.finish(PATIENCE)?;
    ensure!(
        ended.status.code() == Some(1) && ended.output == ["pay 100"],
        "{ended:?}"
    );

    for words in [
        "orders-0 at offset 1 is invalid",
        "from offset 1 to 1 are rejected",
    ] {
        ensure!(ended.text().contains(words), "{ended:?}");
    }

    // The broker has not taken the rejection, and the jobs wait for the operator.
    wait_for("the loss to be accepted", PATIENCE, || {
        let accepted = start(&format!("recover accept-loss {topic} --yes"))
            .ok()?
            .succeed(PATIENCE)
            .ok()?;
        accepted.text().contains("orders").then_some(())
    })?;

    let next = work(&format!("{topic} --max-messages 2"), "")?.succeed(PATIENCE)?;
    ensure!(next.output == ["pay 100", "pay 300"], "{next:?}");

    wait_until_acknowledged(&cluster)
}

fn markers() -> Result<()> {
    let (cluster, topic) = with_queue(1, "1", &[])?;
    call(&format!(
        "kafka-producer-perf-test {topic} --num-records 1 --throughput -1 --payload-monotonic --transactional-id a"
    ))?;
    until(&format!("kafka-get-offsets {topic}"), |lines| {
        lines == ["orders:0:2"]
    })?;
    produce(&topic, "last\n")?;

    let ended = work(&format!("{topic} --max-messages 2"), "")?.succeed(PATIENCE)?;
    ensure!(ended.output == ["0", "last"], "{ended:?}");

    same("the lag", &[0], &lags(&cluster)?)
}

fn consumer_group() -> Result<()> {
    let (_cluster, topic) = with_queue(1, "1", &[])?;
    produce(&topic, "a\n")?;
    call(&format!(
        "kafka-console-consumer {topic} --group workers --from-beginning --max-messages 1"
    ))?;

    let ended = work(&topic, "")?.finish(PATIENCE)?;
    ensure!(
        ended.output.is_empty() && ended.text().contains("Group workers is not a share group."),
        "{ended:?}"
    );

    Ok(())
}

fn blocked_perf_test() -> Result<()> {
    let (cluster, topic) = with_queue(1, "1", &[])?;
    blocked_statistics(&cluster, "kafka-share-consumer-perf-test", &topic)
}

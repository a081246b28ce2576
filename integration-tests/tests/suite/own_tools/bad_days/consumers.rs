//! The console consumer when its output, the brokers or their logs fail.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rustix::process::Signal;

use super::{Case, blocked_statistics, consume, folder_of_orders, pipe, produce, with_orders};
use crate::monitoring::get;
use crate::stage::same;
use crate::tool_cluster::{ToolCluster, call, start, until};

pub(super) const CASES: [Case; 17] = [
    ("records_that_were_not_written_are_not_committed", full_disk),
    (
        "consumer_reads_without_a_pause_between_commits",
        no_commit_interval,
    ),
    (
        "consumer_goes_on_committing_while_its_output_blocks",
        blocked_output,
    ),
    (
        "consumer_whose_output_blocks_leaves_only_after_its_poll_interval_and_repeats_nothing",
        poll_interval,
    ),
    (
        "consumer_whose_errors_block_still_attends_to_its_group",
        blocked_errors,
    ),
    (
        "consumer_whose_errors_block_ends_after_a_signal",
        signal_while_errors_block,
    ),
    (
        "consumer_perf_test_whose_output_blocks_attends_to_its_group_and_to_signals",
        blocked_perf_test,
    ),
    (
        "properties_of_groups_are_named_where_they_have_no_effect",
        group_properties,
    ),
    (
        "offline_partition_stops_no_other_and_is_read_when_it_returns",
        offline_partition,
    ),
    ("leader_that_hangs_stops_no_other", hanging_leader),
    ("damaged_batch_is_named_and_not_printed", damaged_batches),
    ("records_that_replace_truncated_ones_are_read", truncation),
    (
        "topic_that_is_created_again_is_read_from_its_start",
        recreated_topic,
    ),
    ("consumer_reads_from_the_follower_in_its_rack", follower),
    (
        "number_of_requests_does_not_grow_with_the_partitions",
        many_partitions,
    ),
    (
        "committed_transaction_is_read_by_a_consumer_that_began_within_it",
        open_transaction,
    ),
    (
        "consumer_begins_at_a_time_and_commits_when_its_terminal_closes",
        hangup,
    ),
];

fn committed(observer: &Observer) -> Option<i64> {
    observer
        .committed("billing", "orders")
        .ok()?
        .get(&0)
        .map(|(offset, _)| *offset)
}

/// The sum of the samples of a node's metrics that contain all these words.
fn metric(port: u16, words: &[&str]) -> Result<f64> {
    let (_, text) = get(port, "/metrics")?;
    let samples = text
        .lines()
        .filter(|line| !line.starts_with('#') && words.iter().all(|word| line.contains(word)));

    Ok(samples
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum())
}

fn full_disk() -> Result<()> {
    let (_cluster, topic) = with_orders(1, "1", &[])?;
    produce(&topic, "a\nb\n")?;

    let ended = consume(&format!("{topic} --max-messages 2"), ">/dev/full")?.finish(PATIENCE)?;
    ensure!(
        ended.status.code() == Some(1) && ended.text().contains("Unable to write"),
        "{ended:?}"
    );

    let next = consume(&format!("{topic} --max-messages 2"), "")?.succeed(PATIENCE)?;
    ensure!(next.output == ["a", "b"], "{next:?}");

    Ok(())
}

fn no_commit_interval() -> Result<()> {
    let (_cluster, topic) = with_orders(1, "1", &[])?;
    produce(&topic, "a\n")?;

    // A heartbeat would give the consumer time to fetch.
    let options = "--command-property auto.commit.interval.ms=0 --command-property heartbeat.interval.ms=600000 \
                   --command-property session.timeout.ms=900000";
    let ended = consume(&format!("{topic} --max-messages 1 {options}"), "")?.succeed(PATIENCE)?;
    ensure!(ended.output == ["a"], "{ended:?}");

    Ok(())
}

fn blocked_output() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    // The first record is more than a pipe holds.
    produce(&topic, &("a".repeat(500_000) + "\n"))?;

    let pipe = pipe(&cluster)?;
    let options = format!("{topic} --command-property auto.commit.interval.ms=50");
    let consumer = consume(&options, &format!("1<>{}", pipe.display()))?;

    // Its first byte shows that the write has begun.
    let mut head = Command::new("head");
    head.args(["-c", "1"]).arg(&pipe);
    Running::start("head", head)?.succeed(PATIENCE)?;

    let observer = Observer::new(&cluster.address())?;
    let committed = || committed(&observer);
    same(
        "the offset while the output blocks",
        &[0],
        &[wait_for("a commit", PATIENCE, committed)?],
    )?;

    consumer.terminate();
    same(
        "the status",
        &[Some(143)],
        &[consumer.finish(PATIENCE)?.status.code()],
    )?;

    same("the last offset", &[Some(0)], &[committed()])
}

fn offline_partition() -> Result<()> {
    let (mut cluster, topic) = with_orders(2, "1,2", &[])?;
    let observer = Observer::new(&cluster.address())?;
    observer.send_numbered("orders", 0, "online", 1)?;
    observer.send_numbered("orders", 1, "offline", 1)?;
    cluster.nodes[2].stop()?;

    let consumer = start(&format!(
        "kafka-console-consumer {topic} --from-beginning --max-messages 2"
    ))?;
    consumer.wait_for_line("online-0", PATIENCE)?;
    cluster.nodes.start(2)?;

    let ended = consumer.succeed(PATIENCE)?;
    ensure!(ended.output == ["online-0", "offline-0"], "{ended:?}");

    Ok(())
}

fn poll_interval() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &["group.min.session.timeout.ms=100"])?;
    let lines = ["first".to_owned(), "a".repeat(500_000), "last".to_owned()];
    produce(&topic, &(lines.join("\n") + "\n"))?;

    let pipe = pipe(&cluster)?;
    let properties = "session.timeout.ms=2000 heartbeat.interval.ms=100 max.poll.interval.ms=3000 max.poll.records=1 \
                      auto.commit.interval.ms=600000";
    let properties: String = properties
        .split(' ')
        .map(|property| format!(" --command-property {property}"))
        .collect();
    let consumer = consume(
        &format!("{topic} --max-messages 3{properties}"),
        &format!("1<>{}", pipe.display()),
    )?;
    consumer.wait_for_error(&["poll timeout has expired"], PATIENCE)?;

    let observer = Observer::new(&cluster.address())?;
    same(
        "the offset that a member committed after more than its session",
        &[Some(1)],
        &[committed(&observer)],
    )?;

    until(
        &format!(
            "kafka-consumer-groups --bootstrap-server {} --list --state Empty",
            cluster.address()
        ),
        |lines| lines.iter().any(|line| line.contains("billing")),
    )?;

    let mut cat = Command::new("cat");
    cat.arg(&pipe);

    let read = Running::start("cat", cat)?.succeed(PATIENCE)?.output;
    consumer.succeed(PATIENCE)?;
    ensure!(
        read == lines,
        "lines of these lengths: {:?}",
        read.iter().map(String::len).collect::<Vec<_>>()
    );

    same("the last offset", &[Some(3)], &[committed(&observer)])
}

/// Starts a consumer whose standard error is a full pipe, and waits until it has left its group.
fn with_blocked_errors() -> Result<(ToolCluster, Running, PathBuf)> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    // The reports of these records are more than a pipe holds.
    produce(&topic, &"no number\n".repeat(1000))?;

    let pipe = pipe(&cluster)?;
    let options = "--max-messages 1000 --skip-message-on-error --command-property max.poll.interval.ms=1000 \
                   --command-property session.timeout.ms=600000 \
                   --value-deserializer org.apache.kafka.common.serialization.IntegerDeserializer";
    let consumer = consume(
        &format!("{topic} {options}"),
        &format!("2<>{}", pipe.display()),
    )?;

    // A consumer that hangs as a whole would neither commit nor leave.
    let observer = Observer::new(&cluster.address())?;
    wait_for("a commit", PATIENCE, || committed(&observer))?;
    wait_for("an empty group", PATIENCE, || {
        observer
            .groups()
            .ok()
            .filter(|groups| groups["billing"] == "Empty")
    })?;

    Ok((cluster, consumer, pipe))
}

fn signal_while_errors_block() -> Result<()> {
    let (_cluster, consumer, _) = with_blocked_errors()?;
    consumer.terminate();
    same(
        "the status",
        &[Some(143)],
        &[consumer.finish(PATIENCE)?.status.code()],
    )
}

fn blocked_errors() -> Result<()> {
    let (_cluster, consumer, pipe) = with_blocked_errors()?;
    let mut cat = Command::new("cat");
    cat.arg(&pipe);

    let errors = Running::start("cat", cat)?.succeed(PATIENCE)?.output;
    consumer.succeed(PATIENCE)?;

    same(
        "the reports",
        &[1000],
        &[errors
            .iter()
            .filter(|line| line.contains("skipping this message"))
            .count()],
    )
}

fn blocked_perf_test() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    blocked_statistics(&cluster, "kafka-consumer-perf-test", &topic)
}

fn group_properties() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    produce(&topic, "a\n")?;

    let file = cluster.nodes.folder().join("consumer.properties");
    fs::write(&file, "group.id=billing\n")?;

    let console = "kafka-console-consumer --from-beginning --max-messages 1 --command-property session.timeout.ms=9000 \
                   --command-property enable.auto.commit=false";
    let of_file =
        |tool: &str| format!("{tool} --num-records 1 --command-config {}", file.display());
    for (line, warning) in [
        (
            console.to_owned(),
            Some("These properties have no effect without a group: session.timeout.ms"),
        ),
        (format!("{console} --group billing"), None),
        (
            of_file("kafka-consumer-perf-test"),
            Some("group.id has no effect in this tool, where --group decides"),
        ),
        (
            of_file("kafka-e2e-latency --producer-acks all --record-size 1"),
            Some("These properties have no effect without a group: group.id"),
        ),
    ] {
        let errors = start(&format!("{line} {topic}"))?.succeed(PATIENCE)?.errors;
        let warnings = errors
            .iter()
            .filter_map(|line| Some(line.split_once("WARN ")?.1));
        let found: Vec<&str> = warnings.filter(|text| text.contains("no effect")).collect();
        same(&line, warning.as_slice(), &found)?;
    }

    Ok(())
}

fn hanging_leader() -> Result<()> {
    // The controller goes on naming the node as a leader.
    let (cluster, topic) = with_orders(2, "2,1", &["broker.session.timeout.ms=600000"])?;
    let observer = Observer::new(&cluster.address())?;
    observer.send_numbered("orders", 1, "online", 1)?;
    cluster.nodes[2].signal(Signal::STOP)?;

    let options = "--from-beginning --max-messages 1 --command-property request.timeout.ms=600000";
    let read = call(&format!("kafka-console-consumer {topic} {options}"));
    cluster.nodes[2].signal(Signal::CONT)?;
    ensure!(read? == ["online-0"]);

    Ok(())
}

fn damaged_batches() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    produce(&format!("{topic} --sync"), "pay 100\npay 200\npay 300\n")?;

    let path = folder_of_orders(&cluster)?.join(format!("{:020}.log", 0));
    let intact = fs::read(&path)?;
    let digit = intact
        .windows(3)
        .position(|bytes| bytes == b"200")
        .context("the second value")?;
    let second = dohle_integration_tests::log_file::batches(&folder_of_orders(&cluster)?)?[0].size;

    // In the second batch: the value, the length so that it ends in the next batch or after the log, and the format.
    for (position, byte) in [
        (digit, b'9'),
        (second + 11, 0x60),
        (second + 9, 1),
        (second + 16, 7),
    ] {
        let mut damaged = intact.clone();
        damaged[position] = byte;

        // The broker has the file open, so it is changed in place.
        std::io::Write::write_all(
            &mut fs::OpenOptions::new().write(true).open(&path)?,
            &damaged,
        )?;

        let options = "--from-beginning --command-property fetch.max.wait.ms=20";
        let consumer = start(&format!("kafka-console-consumer {topic} {options}"))?;
        consumer
            .wait_for_error(&["orders-0"], PATIENCE)
            .with_context(|| format!("byte {position}"))?;
        consumer.terminate();

        let ended = consumer.finish(PATIENCE)?;
        ensure!(ended.output == ["pay 100"], "byte {position}: {ended:?}");
    }

    Ok(())
}

fn truncation() -> Result<()> {
    let (mut cluster, topic) = with_orders(3, "2:3", &[])?;
    produce(&topic, "kept\n")?;
    cluster.nodes[3].stop()?;
    produce(&topic, "lost-1\nlost-2\n")?;

    let consumer = start(&format!(
        "kafka-console-consumer {topic} --from-beginning --max-messages 6"
    ))?;
    let strict = "--partition 0 --offset 0 --command-property auto.offset.reset=none";
    let strict = start(&format!("kafka-console-consumer {topic} {strict}"))?;
    for consumer in [&consumer, &strict] {
        consumer.wait_for_line("lost-2", PATIENCE)?;
        // Otherwise it would find the new log shorter than its position, which is the easy case.
        consumer.signal(Signal::STOP);
    }

    cluster.nodes[2].kill();
    cluster.nodes.start(3)?;

    let election = format!("kafka-leader-election {topic} --partition 0 --election-type unclean");
    until(&election, |lines| {
        lines.iter().any(|line| line.contains("Successfully"))
    })?;
    produce(&topic, "new-1\nnew-2\nnew-3\n")?;
    [&consumer, &strict]
        .into_iter()
        .for_each(|consumer| consumer.signal(Signal::CONT));

    let ended = consumer.succeed(PATIENCE)?;
    ensure!(
        ended.output == ["kept", "lost-1", "lost-2", "new-1", "new-2", "new-3"],
        "{ended:?}"
    );
    ensure!(
        ended.text().contains(
            "Truncation detected for partition orders-0 at offset 3, resetting offset to 1"
        ),
        "{ended:?}"
    );

    let ended = strict.finish(PATIENCE)?;
    ensure!(
        ended.output.len() == 3 && ended.text().contains("LogTruncationException"),
        "{ended:?}"
    );

    Ok(())
}

fn recreated_topic() -> Result<()> {
    let (_cluster, topic) = with_orders(1, "1", &["auto.create.topics.enable=false"])?;
    produce(&topic, "old\n")?;

    let consumer = start(&format!(
        "kafka-console-consumer {topic} --from-beginning --max-messages 3"
    ))?;
    consumer.wait_for_line("old", PATIENCE)?;
    call(&format!("kafka-topics {topic} --delete"))?;
    call(&format!("kafka-topics {topic} --create"))?;
    produce(&topic, "new-1\nnew-2\n")?;

    let ended = consumer.succeed(PATIENCE)?;
    ensure!(ended.output == ["old", "new-1", "new-2"], "{ended:?}");

    Ok(())
}

fn follower() -> Result<()> {
    let selector =
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let (mut cluster, topic) = with_orders(2, "1:2", &[selector])?;
    let port = free_port();
    cluster.nodes[2].set(&format!("monitoring.listener=127.0.0.1:{port}"));
    cluster.nodes.restart(2)?;
    until(&format!("kafka-topics {topic} --describe"), |lines| {
        lines.iter().any(|line| line.contains("Isr: 1,2"))
    })?;

    let consumer = start(&format!(
        "kafka-console-consumer {topic} --from-beginning --command-property client.rack=rack2"
    ))?;
    let fetches = || {
        metric(port, &["requestmetrics_requests_total", "FetchConsumer"])
            .ok()
            .filter(|count| *count > 0.0)
    };
    wait_for("a fetch at the follower", PATIENCE, fetches)?;
    produce(&topic, "near\n")?;
    consumer.wait_for_line("near", PATIENCE)?;
    cluster.nodes[2].kill();

    produce(&topic, "far\n")?;
    consumer.wait_for_line("far", PATIENCE)?;
    ensure!(
        consumer.output() == ["near", "far"],
        "{:?}",
        consumer.output()
    );

    Ok(())
}

fn many_partitions() -> Result<()> {
    let port = free_port();
    let (_cluster, topic) = with_orders(
        1,
        &["1"; 200].join(","),
        &[&format!("monitoring.listener=127.0.0.1:{port}")],
    )?;

    // All partitions are ready, so that no request has to be repeated.
    until(&format!("kafka-get-offsets {topic}"), |lines| {
        lines.len() == 200
    })?;

    let requests = || metric(port, &["requestmetrics_requests_total"]);
    let of_clients = || -> Result<f64> {
        Ok(requests()? - metric(port, &["requestmetrics_requests_total", "Broker"])?)
    };
    let before = of_clients()?;

    let keys: String = (0..1000)
        .map(|number| format!("{number}\tvalue\n"))
        .collect();
    produce(&format!("{topic} --reader-property parse.key=true"), &keys)?;
    consume(&format!("{topic} --max-messages 1000"), "")?.succeed(PATIENCE)?;

    let count = of_clients()? - before;
    ensure!((5.0..100.0).contains(&count), "{count} requests");

    Ok(())
}

fn open_transaction() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", cluster.address())
        .set("transactional.id", "payer")
        .create()?;
    producer.init_transactions(PATIENCE)?;
    producer.begin_transaction()?;

    producer
        .send(BaseRecord::<(), str>::to("orders").payload("paid"))
        .map_err(|(error, _)| error)?;
    producer.flush(PATIENCE)?;

    let options = "--group billing --isolation-level read_committed --command-property auto.commit.interval.ms=50";
    let consumer = start(&format!(
        "kafka-console-consumer {topic} {options} --max-messages 1"
    ))?;
    let observer = Observer::of_uncommitted(&cluster.address())?;
    same(
        "the offset at which it begins",
        &[0],
        &[wait_for("a commit", PATIENCE, || committed(&observer))?],
    )?;
    producer.commit_transaction(PATIENCE)?;
    ensure!(consumer.succeed(PATIENCE)?.output == ["paid"]);

    Ok(())
}

fn hangup() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1,1", &["log.retention.ms=-1"])?;
    let observer = Observer::new(&cluster.address())?;

    // The second partition has no record that is recent enough.
    (0..2).try_for_each(|partition| {
        observer
            .send_at("orders", partition, "old", &[1000])
            .map(drop)
    })?;
    observer.send_numbered("orders", 0, "recent", 1)?;

    let options = "--command-property auto.offset.reset=by_duration:PT1H --command-property auto.commit.interval.ms=600000";

    // The suite may run under `nohup`.
    let mut command = Command::new("env");
    command
        .arg("--default-signal=HUP")
        .arg(dohle_integration_tests::broker::binary()?);
    command.args(format!("kafka-console-consumer {topic} --group billing {options}").split(' '));

    let consumer = Running::start("kafka-console-consumer", command)?;
    consumer.wait_for_line("recent-0", PATIENCE)?;
    consumer.signal(Signal::HUP);

    let ended = consumer.finish(PATIENCE)?;
    ensure!(
        ended.status.code() == Some(129) && ended.output == ["recent-0"],
        "{ended:?}"
    );

    same("the offset", &[Some(2)], &[committed(&observer)])?;
    same(
        "the state",
        &["Empty"],
        &[observer.groups()?["billing"].as_str()],
    )
}

//! The console producer when its input or the brokers fail, and its choice of partitions.

use std::time::Duration;

use anyhow::{Result, ensure};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rustix::process::Signal;

use super::{Case, produce, with_orders};
use crate::stage::same;
use crate::tool_cluster::{call, start, until};

const ROUND_ROBIN: &str =
    "--command-property partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner";

pub(super) const CASES: [Case; 11] = [
    ("lines_before_a_bad_one_are_sent", bad_line),
    (
        "producer_without_a_broker_ends_and_names_its_loss",
        no_broker,
    ),
    ("round_robin_partitioner_takes_turns", round_robin),
    ("short_runs_and_new_partitions_get_their_share", shares),
    (
        "offline_partition_delays_no_other_and_gets_its_records_when_it_returns",
        offline_partition,
    ),
    (
        "producer_without_acknowledgements_follows_a_new_leader",
        without_acknowledgements,
    ),
    (
        "leader_that_hangs_is_not_asked_for_its_successor",
        hanging_leader,
    ),
    (
        "time_limits_of_a_producer_end_its_wait_for_a_frozen_broker",
        frozen_broker,
    ),
    (
        "records_are_reported_when_their_retries_or_their_time_are_used_up",
        retries,
    ),
    (
        "lines_around_refused_ones_arrive_once_and_in_order",
        refused_lines,
    ),
    ("compression_level_has_an_effect", compression_level),
];

fn bad_line() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    let ended = produce(
        &format!("{topic} --reader-property parse.key=true --timeout 600000"),
        "a\t1\rb\t2\r\n\n",
    )?;
    ensure!(
        ended.status.code() == Some(1) && ended.text().contains("line number 3"),
        "{ended:?}"
    );

    same(
        "the offsets",
        &[(0, 2)],
        &[Observer::new(&cluster.address())?.watermarks("orders", 0)?],
    )
}

fn no_broker() -> Result<()> {
    let options = format!(
        "--bootstrap-server 127.0.0.1:{} --topic orders",
        free_port()
    );
    let loss = "1 of the first 1 lines may not have arrived";

    let ended = produce(
        &format!("{options} --command-property max.block.ms=200"),
        "a\n",
    )?;
    ensure!(
        ended.status.code() == Some(1) && ended.text().contains(loss),
        "{ended:?}"
    );

    let mut producer = start(&format!(
        "kafka-console-producer {options} --max-block-ms 600000"
    ))?;
    producer.write("a\n")?;
    producer.wait_for_error(&["WARN"], PATIENCE)?;
    producer.terminate();

    let ended = producer.finish(PATIENCE)?;
    ensure!(
        ended.status.code() == Some(143) && ended.text().contains(loss),
        "{ended:?}"
    );

    Ok(())
}

fn round_robin() -> Result<()> {
    let (_cluster, topic) = with_orders(1, "1,1,1", &[])?;
    produce(&format!("{topic} {ROUND_ROBIN}"), &"a\n".repeat(6))?;
    until(&format!("kafka-get-offsets {topic}"), |lines| {
        lines == ["orders:0:2", "orders:1:2", "orders:2:2"]
    })
}

fn shares() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1,1", &[])?;
    let observer = Observer::new(&cluster.address())?;
    let has_records = |partition| {
        observer
            .watermarks("orders", partition)
            .is_ok_and(|(_, end)| end > 0)
    };
    wait_for("runs of one line in both partitions", PATIENCE, || {
        produce(&topic, "a\n").ok()?;
        (has_records(0) && has_records(1)).then_some(())
    })?;

    let options = "--metadata-expiry-ms 100 --timeout 0 --reader-property parse.key=true";
    let mut producer = start(&format!("kafka-console-producer {topic} {options}"))?;
    producer.write("key\tconnected\n")?;

    wait_for("its first record", PATIENCE, || {
        observer
            .records("orders")
            .ok()?
            .into_iter()
            .find(|it| it.value == "connected")
    })?;

    call(&format!("kafka-topics {topic} --alter --partitions 3"))?;

    let keys: String = (0..20).map(|number| format!("{number}\tvalue\n")).collect();
    wait_for("keys in the new partition", PATIENCE, || {
        producer.write(&keys).ok().filter(|()| has_records(2))
    })
}

fn offline_partition() -> Result<()> {
    let (mut cluster, topic) = with_orders(2, "1,2", &[])?;
    let observer = Observer::new(&cluster.address())?;
    let options = "--timeout 0 --batch-size 1 --reader-property parse.key=true";
    let mut producer = start(&format!("kafka-console-producer {topic} {options}"))?;

    // The key `a` belongs to partition 0, and `d` to partition 1.
    producer.write("a\t0\nd\t0\n")?;

    let offsets = format!("kafka-get-offsets {topic}");
    until(&offsets, |lines| lines == ["orders:0:1", "orders:1:1"])?;
    cluster.nodes[2].kill();
    (1..50).try_for_each(|number| producer.write(&format!("d\t{number}\na\t{number}\n")))?;
    wait_for("the records of partition 0", PATIENCE, || {
        observer
            .watermarks("orders", 0)
            .ok()
            .filter(|it| it.1 == 50)
    })?;

    producer.close_input();
    cluster.nodes.start(2)?;

    let ended = producer.succeed(PATIENCE)?;
    ensure!(!ended.text().contains("ERROR"), "{ended:?}");

    let read = call(&format!(
        "kafka-console-consumer {topic} --partition 1 --offset 0 --max-messages 50"
    ))?;
    same(
        "the records of partition 1",
        &(0..50).map(|number| number.to_string()).collect::<Vec<_>>(),
        &read,
    )?;

    until(&offsets, |lines| lines == ["orders:0:50", "orders:1:50"])
}

fn without_acknowledgements() -> Result<()> {
    let (mut cluster, topic) = with_orders(2, "2:1", &[])?;
    let observer = Observer::new(&cluster.address())?;
    let has = |value: &str| {
        observer
            .records("orders")
            .is_ok_and(|records| records.iter().any(|it| it.value == value))
    };

    let described = |words: &str| {
        until(&format!("kafka-topics {topic} --describe"), |lines| {
            lines.iter().any(|line| line.contains(words))
        })
    };
    cluster.nodes[2].stop()?;
    described("Leader: 1")?;

    let mut producer = start(&format!(
        "kafka-console-producer {topic} --request-required-acks 0 --timeout 0"
    ))?;
    producer.write("before\n")?;
    wait_for("the first record", PATIENCE, || has("before").then_some(()))?;
    cluster.nodes.start(2)?;

    let election = format!("kafka-leader-election {topic} --partition 0 --election-type preferred");
    until(&election, |_| true)?;
    described("Leader: 2")?;

    wait_for("a warning, and records at the new leader", PATIENCE, || {
        producer.write("after\n").ok()?;
        producer
            .wait_for_error(&["may be lost"], Duration::ZERO)
            .ok()?;
        producer.write("warned\n").ok().filter(|()| has("warned"))
    })
}

fn hanging_leader() -> Result<()> {
    let settings = [
        "broker.session.timeout.ms=2000",
        "broker.heartbeat.interval.ms=200",
    ];
    let (cluster, _) = with_orders(2, "2:1", &settings)?;
    let observer = Observer::new(&cluster.address())?;

    // Only requests for metadata use this name of the leader.
    let bootstrap = format!(
        "localhost:{}",
        cluster.nodes[2]
            .address()
            .rsplit(':')
            .next()
            .unwrap_or_default()
    );

    let options = "--topic orders --timeout 0 --request-timeout-ms 3000";
    let mut producer = start(&format!(
        "kafka-console-producer --bootstrap-server {bootstrap} {options}"
    ))?;
    producer.write("before\n")?;

    wait_for("the first record", PATIENCE, || {
        observer.watermarks("orders", 0).ok().filter(|it| it.1 == 1)
    })?;
    cluster.nodes[2].signal(Signal::STOP)?;
    producer.write("after\n")?;
    producer.close_input();

    let ended = producer.succeed(PATIENCE);
    cluster.nodes[2].signal(Signal::CONT)?;

    let ended = ended?;
    let mut later = ended
        .errors
        .iter()
        .skip_while(|line| !line.contains("Retrying"));
    ensure!(
        !later.any(|line| line.contains(&bootstrap) || line.contains("ERROR")),
        "{ended:?}"
    );

    until(
        &format!(
            "kafka-get-offsets --bootstrap-server {} --topic orders",
            cluster.address()
        ),
        |lines| lines == ["orders:0:2"],
    )
}

fn frozen_broker() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    let observer = Observer::new(&cluster.address())?;
    let options = format!("{topic} --sync --request-timeout-ms 600000");
    let mut connected = start(&format!(
        "kafka-console-producer {options} --command-property delivery.timeout.ms=2000"
    ))?;
    connected.write("before\n")?;

    wait_for("the first record", PATIENCE, || {
        observer.watermarks("orders", 0).ok().filter(|it| it.1 == 1)
    })?;
    cluster.nodes[1].signal(Signal::STOP)?;
    connected.write("after\n")?;

    let ended = [
        connected.finish(PATIENCE),
        produce(&format!("{options} --max-block-ms 200"), "a\n"),
    ];
    cluster.nodes[1].signal(Signal::CONT)?;

    for (ended, words) in ended
        .into_iter()
        .zip(["Expiring 1 record(s)", "TimeoutException"])
    {
        let ended = ended?;
        ensure!(
            ended.status.code() == Some(1) && ended.text().contains(words),
            "{ended:?}"
        );
    }

    Ok(())
}

fn retries() -> Result<()> {
    let (mut cluster, topic) = with_orders(2, "1:2", &["min.insync.replicas=2"])?;
    cluster.nodes[2].stop()?;
    until(
        &format!("kafka-topics {topic} --describe --under-min-isr-partitions"),
        |lines| !lines.is_empty(),
    )?;

    for (option, words) in [
        (
            "--message-send-max-retries 2",
            "errors.NotEnoughReplicasException",
        ),
        (
            "--command-property delivery.timeout.ms=300",
            "TimeoutException: Expiring 1 record(s) for orders-0",
        ),
    ] {
        let ended = produce(
            &format!("{topic} --sync --retry-backoff-ms 10 {option}"),
            "a\n",
        )?;
        let is_reported = ended.errors.last().is_some_and(|line| line.contains(words));
        ensure!(ended.status.code() == Some(1) && is_reported, "{ended:?}");
    }

    Ok(())
}

fn refused_lines() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &["message.max.bytes=1000"])?;

    // The broker refuses the first of the long lines, and the producer the second.
    let line = |number: usize| match number {
        100 => "x".repeat(1500),
        200 => "x".repeat(20_000),
        _ => number.to_string(),
    };

    let options = "--command-property max.request.size=10000 --command-property max.in.flight.requests.per.connection=5";
    let ended = produce(
        &format!("{topic} --batch-size 2000 {options}"),
        &(0..900).map(|it| line(it) + "\n").collect::<String>(),
    )?;
    let text = ended.text();
    let is_reported = text.matches("ERROR").count() == 2 && text.contains("value: 1500 bytes");
    ensure!(
        is_reported
            && ended.status.code() == Some(1)
            && text.contains("2 of 900 lines were refused")
            && text.contains("larger than 10000, which is the value of the max.request.size"),
        "{text}"
    );

    let stored = Observer::new(&cluster.address())?.records("orders")?;
    let expected: Vec<String> = (0..900)
        .map(line)
        .filter(|line| !line.starts_with('x'))
        .collect();

    same(
        "the records",
        &expected,
        &stored
            .into_iter()
            .map(|record| record.value)
            .collect::<Vec<_>>(),
    )
}

fn compression_level() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1", &[])?;
    let text: String = (0..20_000u64)
        .map(|number| format!("order {} ", number * number % 1009))
        .collect();
    let cases = [("gzip", 1, 9), ("lz4", 9, 12), ("zstd", -50, 12)];
    for (codec, fast, thorough) in cases {
        for level in [fast, thorough] {
            let options = format!(
                "--compression-codec {codec} --command-property compression.{codec}.level={level}"
            );
            produce(&format!("{topic} {options}"), &format!("{text}\n"))?;
        }
    }

    let batches = dohle_integration_tests::log_file::batches(&super::folder_of_orders(&cluster)?)?;
    ensure!(
        batches.len() == 2 * cases.len()
            && batches.chunks(2).all(|pair| pair[0].size > pair[1].size),
        "{batches:?}"
    );

    Ok(())
}

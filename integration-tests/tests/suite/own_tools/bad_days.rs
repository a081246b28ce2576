//! The console producer and consumer when input, output or brokers fail.

use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::stage::{same, trial_with_brokers};
use crate::tool_cluster::{Server, ToolCluster, call, start, until};

pub(super) fn trials() -> Vec<Trial> {
    let plain = |name: &str, body: fn() -> Result<()>| {
        trial_with_brokers(format!("own_tools::bad_days::{name}"), move || body().map(|()| Completion::Completed))
    };
    vec![
        plain("lines_before_a_bad_one_are_sent", bad_line),
        plain("producer_without_a_broker_ends_and_names_its_loss", no_broker),
        plain("round_robin_partitioner_takes_turns", round_robin),
        plain("records_that_were_not_written_are_not_committed", full_disk),
        plain("consumer_goes_on_committing_while_its_output_blocks", blocked_output),
        plain("offline_partition_stops_no_other_and_is_read_when_it_returns", offline_partition),
    ]
}

/// Starts nodes with the topic `orders`, and returns the options that name it.
fn with_orders(nodes: i32, assignment: &str) -> Result<(ToolCluster, String)> {
    let cluster = ToolCluster::start(Server::Dohle, nodes, &[])?;
    let topic = format!("--bootstrap-server {} --topic orders", cluster.address());
    call(&format!("kafka-topics {topic} --create --replica-assignment {assignment}"))?;
    Ok((cluster, topic))
}

fn produce(options: &str, input: &str) -> Result<Finished> {
    let mut producer = start(&format!("kafka-console-producer {options}"))?;
    producer.write(input)?;
    producer.close_input();
    producer.finish(PATIENCE)
}

/// Starts a consumer in the group `billing`, with a redirection of the shell.
fn consume(options: &str, redirection: &str) -> Result<Running> {
    let line = format!(r#"exec "$0" kafka-console-consumer {options} --group billing --from-beginning {redirection}"#);
    let mut shell = Command::new("sh");
    shell.args(["-c", &line]).arg(binary()?);
    Running::start("kafka-console-consumer", shell)
}

fn bad_line() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1")?;
    let ended = produce(&format!("{topic} --reader-property parse.key=true --timeout 600000"), "a\t1\nb\t2\n\n")?;
    ensure!(ended.status.code() == Some(1) && ended.text().contains("line number 3"), "{ended:?}");
    same("the offsets", &[(0, 2)], &[Observer::new(&cluster.address())?.watermarks("orders", 0)?])
}

fn no_broker() -> Result<()> {
    let options = format!("--bootstrap-server 127.0.0.1:{} --topic orders", free_port());
    let loss = "1 of the first 1 lines may not have arrived";
    let ended = produce(&format!("{options} --command-property max.block.ms=200"), "a\n")?;
    ensure!(ended.status.code() == Some(1) && ended.text().contains(loss), "{ended:?}");
    let mut producer = start(&format!("kafka-console-producer {options} --max-block-ms 600000"))?;
    producer.write("a\n")?;
    producer.wait_for_error(&["WARN"], PATIENCE)?;
    producer.terminate();
    let ended = producer.finish(PATIENCE)?;
    ensure!(ended.status.code() == Some(143) && ended.text().contains(loss), "{ended:?}");
    Ok(())
}

fn round_robin() -> Result<()> {
    let (_cluster, topic) = with_orders(1, "1,1,1")?;
    let partitioner = "partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner";
    produce(&format!("{topic} --command-property {partitioner}"), &"a\n".repeat(6))?;
    until(&format!("kafka-get-offsets {topic}"), |lines| lines == ["orders:0:2", "orders:1:2", "orders:2:2"])
}

fn full_disk() -> Result<()> {
    let (_cluster, topic) = with_orders(1, "1")?;
    produce(&topic, "a\nb\n")?;
    let ended = consume(&format!("{topic} --max-messages 2"), ">/dev/full")?.finish(PATIENCE)?;
    ensure!(ended.status.code() == Some(1) && ended.text().contains("Unable to write"), "{ended:?}");
    let next = consume(&format!("{topic} --max-messages 2"), "")?.succeed(PATIENCE)?;
    ensure!(next.output == ["a", "b"], "{next:?}");
    Ok(())
}

fn blocked_output() -> Result<()> {
    let (cluster, topic) = with_orders(1, "1")?;
    // The first record is more than a pipe holds.
    produce(&topic, &("a".repeat(500_000) + "\n"))?;
    let pipe = cluster.nodes.folder().join("pipe");
    ensure!(Command::new("mkfifo").arg(&pipe).status()?.success(), "cannot make {}", pipe.display());
    let options = format!("{topic} --command-property auto.commit.interval.ms=50");
    let consumer = consume(&options, &format!("1<>{}", pipe.display()))?;
    // Its first byte shows that the write has begun.
    let mut head = Command::new("head");
    head.args(["-c", "1"]).arg(&pipe);
    Running::start("head", head)?.succeed(PATIENCE)?;
    let observer = Observer::new(&cluster.address())?;
    let committed = || observer.committed("billing", "orders").ok()?.get(&0).map(|(offset, _)| *offset);
    same("the offset while the output blocks", &[0], &[wait_for("a commit", PATIENCE, committed)?])?;
    consumer.terminate();
    same("the status", &[Some(143)], &[consumer.finish(PATIENCE)?.status.code()])?;
    same("the last offset", &[Some(0)], &[committed()])
}

fn offline_partition() -> Result<()> {
    let (mut cluster, topic) = with_orders(2, "1,2")?;
    let observer = Observer::new(&cluster.address())?;
    observer.send_numbered("orders", 0, "online", 1)?;
    observer.send_numbered("orders", 1, "offline", 1)?;
    cluster.nodes[2].stop()?;
    let consumer = start(&format!("kafka-console-consumer {topic} --from-beginning --max-messages 2"))?;
    consumer.wait_for_line("online-0", PATIENCE)?;
    cluster.nodes.start(2)?;
    let ended = consumer.succeed(PATIENCE)?;
    ensure!(ended.output == ["online-0", "offline-0"], "{ended:?}");
    Ok(())
}

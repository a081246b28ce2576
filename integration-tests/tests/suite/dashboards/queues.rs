//! Share groups in trouble: one loses a dead letter, and one is blocked by a letter that cannot be written yet.

use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::nodes::Nodes;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use super::series;

/// Starts a tool. `line` has its name and its options, without the address.
fn start(address: &str, line: &str) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command
        .args(line.split(' '))
        .args(["--bootstrap-server", address]);
    Running::start(line, command)
}

/// Checks that `expressions` find data in the Prometheus on `port`, and that `dohle status` shows the same.
pub(super) fn check_trouble(nodes: &mut Nodes, port: u16, expressions: &[String]) -> Result<()> {
    let address = nodes[1].address();
    let observer = Observer::new(&address)?;
    let run = |line: &str| start(&address, line)?.succeed(PATIENCE);
    let finds = |expression: &str| {
        wait_for(expression, PATIENCE, || {
            series(port, expression).ok().filter(|it| *it > 0)
        })
    };

    run("kafka-topics --create --topic jobs --replica-assignment 1:2")?;
    run(
        "kafka-topics --create --topic dlq.jobs --replica-assignment 3 --config errors.deadletterqueue.group.enable=true",
    )?;
    observer.send_numbered("jobs", 0, "poison", 1)?;

    for (group, topic) in [("careless", "dlq.missing"), ("workers", "dlq.jobs")] {
        run(&format!(
            "kafka-configs --alter --group {group} --add-config share.auto.offset.reset=earliest,\
             share.partition.max.record.locks=100,share.assignment.interval.ms=0,errors.deadletterqueue.topic.name={topic}"
        ))?;
    }

    finds(r#"dohle_sharegroup_dead_letter_topic_wrong{group="careless",cause="missing"} == 1"#)?;

    let status = run("status")?.text();
    ensure!(
        status
            .contains("the dead-letter topic of careless is wrong: the topic dlq.missing does not"),
        "{status}"
    );

    run("kafka-console-share-consumer --topic jobs --group careless --reject --max-messages 1")?;
    nodes[1].wait_for_log(&[
        "cannot write dead letters yet",
        "careless",
        "dlq.missing does not exist",
    ])?;

    let careless = "kafka-configs --alter --group careless";
    run(&format!(
        "{careless} --delete-config errors.deadletterqueue.topic.name"
    ))?;
    nodes[1].wait_for_log(&["gave up writing dead letters", "careless"])?;
    run(&format!(
        "{careless} --add-config errors.deadletterqueue.topic.name=dlq.missing"
    ))?;

    nodes[3].stop()?;
    run("kafka-console-share-consumer --topic jobs --group workers --reject --max-messages 1")?;
    observer.send_numbered("jobs", 0, "early", 99)?;

    let worker = start(
        &address,
        "kafka-console-share-consumer --topic jobs --group workers",
    )?;
    worker.wait_for_lines("early", 99, PATIENCE)?;
    observer.send_numbered("jobs", 0, "late", 10)?;
    finds(r#"dohle_sharegroup_blocking_offset{group="workers",topic="jobs",partition="0"} == 0"#)?;
    finds(r#"dohle_sharegroup_backlog{group="workers"} == 11"#)?;
    finds(r#"dohle_sharegroup_backlog{group="careless"} == 109"#)?;
    finds(r#"dohle_sharegroup_oldest_record_age_seconds{group="workers"} > 0 < 120"#)?;

    for expression in expressions {
        finds(expression)?;
    }

    let status = start(&address, "status")?.finish(PATIENCE)?.text();
    ensure!(
        status.contains("workers: unwritten dead letters block jobs-0 at offset 0")
            && status.contains("0, 1 given up"),
        "{status}"
    );
    ensure!(
        worker.count_lines("late") == 0,
        "the full window has delivered more records"
    );

    nodes.start(3)?;
    worker.wait_for_lines("late", 10, PATIENCE)?;
    finds(
        r#"kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count{group="workers"} == 1"#,
    )?;

    finds("absent(dohle_sharegroup_blocking_offset)")?;
    ensure!(
        observer.watermarks("dlq.jobs", 0)? == (0, 1),
        "the letter was not written exactly once"
    );

    Ok(())
}

//! A replica of Dohle returns with uncommitted records to a leader of Apache Kafka that has deleted the place where
//! their logs diverge. Kafka names its log start as the divergence, and then leaves the idle partition out of its
//! responses.

use anyhow::{Context, Result};
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::nodes::{self, Nodes, Quorum, Roles, kafka};
use dohle_integration_tests::observer::Observer;
use libtest_mimic::Trial;

use crate::stage::{same, trial_with_brokers, with_tools};
use crate::tool_cluster::{call, until};

const CONTROLLER: i32 = 1;
const KAFKA: i32 = 2;
const DOHLE: i32 = 3;

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "joining_divergence::uncommitted_record_below_kafkas_log_start_is_never_served",
        || with_tools(|_| run()),
    )]
}

fn run() -> Result<()> {
    let kafka = kafka()?;
    let _permits = JvmPermits::acquire(2);

    let mut nodes = nodes::with_roles([
        (CONTROLLER, Roles::Controller),
        (KAFKA, Roles::Broker),
        (DOHLE, Roles::Broker),
    ])?
    .quorum(Quorum::Static)
    .settings("log.cleaner.enable=false")
    .node(CONTROLLER, |node| node.program = kafka.clone())
    .node(KAFKA, |node| node.program = kafka)
    .start()?;

    diverge_and_return(&mut nodes).with_context(|| nodes.last_words())
}

fn diverge_and_return(nodes: &mut Nodes) -> Result<()> {
    let kafka = nodes[KAFKA].address();
    let dohle = nodes[DOHLE].address();

    let has_state = |address: &str, leader: i32, in_sync: &[&str]| {
        until(
            &format!("kafka-topics --bootstrap-server {address} --describe --topic t"),
            |lines| {
                let has = |field: String| {
                    lines
                        .iter()
                        .any(|line| line.split('\t').any(|it| it == field))
                };

                has(format!("Leader: {leader}"))
                    && in_sync
                        .iter()
                        .any(|replicas| has(format!("Isr: {replicas}")))
            },
        )
    };

    let create = "--create --topic t --replica-assignment 3:2 --config min.insync.replicas=2";
    until(
        &format!("kafka-topics --bootstrap-server {dohle} {create}"),
        |_| true,
    )?;
    has_state(&dohle, DOHLE, &["3,2"])?;
    Observer::new(&dohle)?.send_numbered("t", 0, "committed", 2)?;

    nodes[KAFKA].stop()?;
    let uncommitted = ["uncommitted", "uncommitted"].map(|value| (None, value.to_owned()));
    let unsafely = [
        ("enable.idempotence", "false"),
        ("acks", "1"),
        ("batch.num.messages", "1"),
    ];
    Observer::new(&dohle)?.send("t", 0, uncommitted, &unsafely)?;
    nodes[DOHLE].stop()?;

    nodes.start(KAFKA)?;
    has_state(&kafka, KAFKA, &["2"])?;
    call(&format!(
        "kafka-configs --bootstrap-server {kafka} --alter --topic t --add-config min.insync.replicas=1"
    ))?;
    Observer::new(&kafka)?.send_numbered("t", 0, "deleted", 1)?;

    let offsets = nodes.folder().join("offsets.json");
    std::fs::write(
        &offsets,
        r#"{"version":1,"partitions":[{"topic":"t","partition":0,"offset":3}]}"#,
    )?;

    let delete = format!(
        "kafka-delete-records --bootstrap-server {kafka} --offset-json-file {}",
        offsets.display()
    );
    until(&delete, |lines| lines.concat().contains("low_watermark: 3"))?;

    nodes.start(DOHLE)?;
    has_state(&kafka, KAFKA, &["2,3", "3,2"])?;
    nodes[KAFKA].stop()?;
    has_state(&dohle, DOHLE, &["3"])?;

    let observer = Observer::new(&dohle)?;
    let expected = observer.send_numbered("t", 0, "after", 1)?;
    same(
        "the records of the returned replica",
        &expected,
        &observer.records("t")?,
    )
}

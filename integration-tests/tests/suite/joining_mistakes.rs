//! What may go wrong during a migration: the old service starts Kafka, or a transaction cannot end.

use anyhow::{Result, ensure};
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::nodes::{Program, Quorum, Roles, dohle, kafka, with_roles};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::stage::{same, trial_with_brokers, with_tools};
use crate::tool_cluster::{call, start};

const SETTINGS: &str =
    "offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1
transaction.state.log.num.partitions=1\nlog.cleaner.dedupe.buffer.size=2000000
broker.heartbeat.interval.ms=500\nbroker.session.timeout.ms=4000";

pub(crate) fn trials() -> Vec<Trial> {
    let name = |name: &str| format!("joining_mistakes::{name}");
    let with_kafka = |test: &str, body: fn(Program) -> Result<()>| {
        trial_with_brokers(name(test), move || {
            let _permit = JvmPermits::acquire(1);
            with_tools(|_| body(kafka()?))
        })
    };

    vec![
        with_kafka(
            "kafka_under_dohles_controllers_changes_nothing",
            start_kafka_by_mistake,
        ),
        with_kafka(
            "status_waits_for_a_stuck_commit_of_kafka",
            wait_for_stuck_commit,
        ),
        trial_with_brokers(name("status_waits_for_a_stuck_commit_of_dohle"), || {
            wait_for_stuck_commit(dohle()?).map(|()| Completion::Completed)
        }),
    ]
}

fn start_kafka_by_mistake(kafka: Program) -> Result<()> {
    let builder = with_roles([(1, Roles::Combined), (2, Roles::Broker)])?;
    let mut nodes = builder.quorum(Quorum::Static).settings(SETTINGS).start()?;
    let at = format!("--bootstrap-server {}", nodes.bootstrap());
    call(&format!(
        "kafka-topics {at} --create --topic t --replica-assignment 1,2"
    ))?;

    let observer = Observer::new(&nodes.bootstrap())?;
    for partition in 0..2 {
        observer.send_numbered("t", partition, "customer", 100)?;

        let file = nodes.folder().join("deleted.json");
        std::fs::write(
            &file,
            format!(r#"{{"partitions":[{{"topic":"t","partition":{partition},"offset":60}}]}}"#),
        )?;
        call(&format!(
            "kafka-delete-records {at} --offset-json-file {}",
            file.display()
        ))?;
    }

    for (id, last_words) in [(2, "unable to register"), (1, "belong to Dohle")] {
        nodes[id].stop()?;
        nodes[id].program = kafka.clone();

        let mut command = nodes.command(id)?;
        command.args(["--override", "initial.broker.registration.timeout.ms=1000"]);

        let ended = Running::start("Apache Kafka", command)?.finish(PATIENCE)?;
        ensure!(
            !ended.status.success() && ended.text().contains(last_words),
            "{}",
            ended.text()
        );

        nodes[id].program = dohle()?;
        nodes.start(id)?;
    }

    nodes[2].wait_for_log(&["restored a checkpoint", "log-start-offset-checkpoint"])?;
    call(&format!("status {at} --wait"))?;
    same(
        "the logs",
        &[(60, 100); 2],
        &[observer.watermarks("t", 0)?, observer.watermarks("t", 1)?],
    )
}

/// Node 1 runs `coordinator`. Node 2 stops before the commit, which leaves too few in-sync replicas for the marker.
fn wait_for_stuck_commit(coordinator: Program) -> Result<()> {
    let is_migration = matches!(coordinator, Program::Kafka { .. });
    let builder = with_roles([(1, Roles::Combined), (2, Roles::Broker), (3, Roles::Broker)])?
        .quorum(Quorum::Static);
    let mut nodes = builder
        .settings(SETTINGS)
        .node(1, |node| node.program = coordinator)
        .start()?;
    let at = format!("--bootstrap-server {}", nodes[1].address());
    for (topic, replicas) in [
        ("__transaction_state", "1"),
        ("t", "3:2 --config min.insync.replicas=2"),
    ] {
        call(&format!(
            "kafka-topics {at} --create --topic {topic} --replica-assignment {replicas}"
        ))?;
    }

    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", nodes[1].address())
        .set("transactional.id", "billing")
        .create()?;
    producer.init_transactions(PATIENCE)?;
    producer.begin_transaction()?;

    producer
        .send(BaseRecord::<(), str>::to("t").payload("bill"))
        .map_err(|(error, _)| error)?;
    producer.flush(PATIENCE)?;

    // An open transaction is no problem.
    call(&format!("status {at} --wait"))?;

    nodes[2].stop()?;
    producer.commit_transaction(PATIENCE)?;

    let waiting = start(&format!("status {at} --wait"))?;
    let late = start(&format!("status {at} --wait --timeout 0"))?.finish(PATIENCE)?;
    let text = late.text();
    let stuck = "1 stuck transaction: billing in its commit at coordinator 1";
    ensure!(
        late.status.code() == Some(1) && text.contains(&format!("- {stuck}")),
        "{text}"
    );
    ensure!(
        text.contains(&format!("not safe: {stuck}")) == is_migration,
        "{text}"
    );

    waiting.wait_for_error(&["waiting: "], PATIENCE)?;

    nodes.start(2)?;
    let text = waiting.succeed(PATIENCE)?.text();
    ensure!(
        text.contains("no problems") && text.contains("  safe") == is_migration,
        "{text}"
    );

    Ok(())
}

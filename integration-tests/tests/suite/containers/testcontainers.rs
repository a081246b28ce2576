//! What the Kafka modules of Testcontainers do with an image: their variables, and the effects of their start scripts.

use anyhow::{Result, ensure};

use super::engine::{Case, Engine};

const BROKER: &str = "KAFKA_BROKER_ID=1
    KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092
    KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://localhost:9092
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT
    KAFKA_INTER_BROKER_LISTENER_NAME=BROKER
    KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1";
const KRAFT: &str = "KAFKA_NODE_ID=1
    KAFKA_PROCESS_ROLES=broker,controller
    KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094";
const TRANSACT: &str = "kafka-producer-perf-test --bootstrap-server localhost:9092 --topic orders --num-records 1 \
    --record-size 1 --throughput -1 --transactional-id test";

pub(super) const CASES: &[Case] = &[
    (
        "Testcontainers for Java",
        script_calls_the_command_of_the_image,
    ),
    (
        "Testcontainers for Go and Python",
        script_formats_with_an_id_of_its_own,
    ),
    ("Testcontainers for Node.js", script_starts_zookeeper),
    (
        "Testcontainers for Node.js, in a folder of root",
        script_starts_zookeeper_without_its_file,
    ),
    (
        "Testcontainers with a quiet log",
        awaited_lines_are_logged_at_every_level,
    ),
];

fn script_calls_the_command_of_the_image(engine: &Engine<'_>) -> Result<()> {
    let container = engine
        .container()?
        .set_all(BROKER)
        .set_all(KRAFT)
        .set("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw");

    container
        .command("/etc/kafka/docker/run")
        .serves(TRANSACT)
        .map(drop)
}

fn script_formats_with_an_id_of_its_own(engine: &Engine<'_>) -> Result<()> {
    let container = engine.container()?.set_all(BROKER).set_all(KRAFT).set("CLUSTER_ID", "my-tests").command(
        r#"bash -ec 'cd /etc/confluent/docker
        echo "kafka-storage format --ignore-formatted -t $(kafka-storage random-uuid) -c /etc/kafka/kafka.properties" >>configure
        echo >ensure; ./configure; exec ./launch'"#,
    );
    container.serves(TRANSACT).map(drop)
}

fn script_starts_zookeeper(engine: &Engine<'_>) -> Result<()> {
    let container = engine.container()?.set_all(BROKER).set("KAFKA_ZOOKEEPER_CONNECT", "localhost:2181").command(
        "bash -c 'echo clientPort=2181 >/tmp/keeper; zookeeper-server-start /tmp/keeper & exec /etc/confluent/docker/run'",
    );
    container
        .serves(&format!("{TRANSACT} && nc -z localhost 2181"))
        .map(drop)
}

fn script_starts_zookeeper_without_its_file(engine: &Engine<'_>) -> Result<()> {
    let container = engine
        .container()?
        .set_all(BROKER)
        .set("KAFKA_ZOOKEEPER_CONNECT", "localhost:2181");
    let script =
        "bash -c 'zookeeper-server-start zookeeper.properties & exec /etc/confluent/docker/run'";

    container
        .command(script)
        .serves(&format!("{TRANSACT} && nc -z localhost 2181"))
        .map(drop)
}

fn awaited_lines_are_logged_at_every_level(engine: &Engine<'_>) -> Result<()> {
    let container = engine
        .container()?
        .set_all(BROKER)
        .set("DOHLE_LOG_AS_KAFKA", "1")
        .set("DOHLE_LOG", "warn");
    let log = container.serves(TRANSACT)?;
    ensure!(
        log.contains("Transitioning from RECOVERY to RUNNING") && !log.contains("took_ms"),
        "{log}"
    );

    Ok(())
}

//! Variables take effect or are named, and those that start a node in one of Kafka's images start one here.

use anyhow::{Context, Result, ensure};

use super::engine::{CREATE, Case, Engine, FIND};

const NODE: &str = "KAFKA_PROCESS_ROLES=broker,controller
    KAFKA_NODE_ID=1
    KAFKA_LISTENERS=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=localhost:9093";

pub(super) const CASES: &[Case] = &[
    ("variables", variables_reach_the_node),
    (
        "cluster ids",
        cluster_id_is_used_unless_the_data_has_another,
    ),
    ("older variables", variables_for_older_images_start_a_node),
    ("-daemon", script_goes_on_beside_a_node_in_the_background),
    ("commands", every_command_of_the_binary_is_found),
    (
        "quorum",
        formatted_controller_needs_no_options_for_its_quorum,
    ),
];

fn variables_reach_the_node(engine: &Engine<'_>) -> Result<()> {
    // Without roles, with a name that not every shell passes on, and with a password in a file.
    let secrets = engine
        .container()?
        .mount("/etc/kafka/secrets/key", &engine.file("pass\\word")?);
    let secrets = secrets
        .set("KAFKA_SSL_KEY_CREDENTIALS", "key")
        .set("KAFKA_WITH-HYPHEN", "1");
    let secrets = secrets.set_all(
        "CONFLUENT_METRICS_ENABLE=true\nKAFKA_NUM_PARTITIONS=2\nKAFKA_CFG_NUM_PARTITIONS=3",
    );
    let log =
        secrets.serves(r"grep -zxF 'KAFKA_SSL_KEY_PASSWORD=pass\word' /proc/$node/environ")?;
    for words in [
        "KAFKA_WITH-HYPHEN",
        "CONFLUENT_METRICS_ENABLE has no effect",
        "CFG_NUM_PARTITIONS has no effect",
    ] {
        ensure!(log.contains(words), "{log}");
    }

    let missing = engine.container()?.set("KAFKA_SSL_KEY_CREDENTIALS", "key");
    missing.refuses("cannot read /etc/kafka/secrets/key")?;

    let few = engine
        .container()?
        .set("KAFKA_CFG_PROCESS_ROLES", "controller,broker")
        .set("KAFKA_CFG_NODE_ID", "0");
    let few = few
        .set("KAFKA_CLUSTER_ID", "-L6g3nShT-eMCtK--X86sw")
        .set("KAFKA_CFG_MONITORING_LISTENER", "localhost:9500");
    let few = few.set("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "0@localhost:9093");
    few.command("/run.sh --override num.partitions=4").serves(&format!(
        "{CREATE} && kafka-topics --bootstrap-server localhost:9092 --describe | grep 'PartitionCount: 4' && \
         nc localhost 9500 -z && ! nc -z localhost 9404 && grep -q 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt"
    ))?;

    Ok(())
}

fn cluster_id_is_used_unless_the_data_has_another(engine: &Engine<'_>) -> Result<()> {
    let has_id = "kafka-cluster cluster-id --bootstrap-server localhost:9092 | grep 'ID: first$'";
    let container = engine.container()?;
    container
        .clone()
        .set("CLUSTER_ID", "first")
        .serves(has_id)?;

    let log = container
        .clone()
        .set_all(NODE)
        .set("KAFKA_KRAFT_CLUSTER_ID", "second")
        .serves(has_id)?;
    ensure!(log.contains("The cluster id second has no effect"), "{log}");

    container
        .set_all(NODE)
        .set("CLUSTER_ID", "second")
        .refuses("the data belongs to the cluster first: set that id")
}

fn variables_for_older_images_start_a_node(engine: &Engine<'_>) -> Result<()> {
    for variables in [
        "KAFKA_CFG_PROCESS_ROLES=broker,controller",
        "KAFKA_CFG_PROCESS_ROLES=broker,controller\nKAFKA_CFG_CONTROLLER_QUORUM_VOTERS=3@localhost:9093",
        "KAFKA_KRAFT_CLUSTER_ID=first\nKAFKA_CFG_CONTROLLER_QUORUM_VOTERS=1@localhost:9093\n\
         KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093",
        "KAFKA_BROKER_ID=-1\nKAFKA_ZOOKEEPER_CONNECT=zookeeper:2181",
        "KAFKA_LOG_DIRS=/data/records\nKAFKA_METADATA_LOG_DIR=/data/metadata",
    ] {
        engine
            .container()?
            .set_all(variables)
            .serves(CREATE)
            .context(variables)?;
    }

    Ok(())
}

fn script_goes_on_beside_a_node_in_the_background(engine: &Engine<'_>) -> Result<()> {
    let container = engine.container()?.command(
        r#"sh -c 'trap "exit 0" TERM; kafka-server-start -daemon --data /data && touch /tmp/returned; tail -f /dev/null & wait'"#,
    );
    let list = "kafka-run-class kafka.admin.TopicCommand --bootstrap-server localhost:9092 --list | grep -x orders";

    container
        .serves(&format!("{CREATE} && {list} && test -e /tmp/returned"))
        .map(drop)
}

fn every_command_of_the_binary_is_found(engine: &Engine<'_>) -> Result<()> {
    // A shell has the status 126 or 127 for a command that it cannot run. Some of Kafka's tools have 1 after their
    // help.
    let script = r#"names=$(dohle --help | awk '/^  [a-z]/ { print $1 }') && [[ $names == *certificates*kafka-topics* ]] &&
        for name in $names; do entrypoint $name --help >/dev/null; [ $? -le 1 ] || exit 1; done"#;
    engine.container()?.serves(script).map(drop)
}

fn formatted_controller_needs_no_options_for_its_quorum(engine: &Engine<'_>) -> Result<()> {
    let one = engine.container()?.set_all(NODE).set("CLUSTER_ID", "first");
    let several = one.clone().set(
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS",
        "localhost:9093,localhost:9193",
    );
    several.refuses("Set STORAGE_FORMAT_ARGS to --standalone on one controller")?;
    one.serves(CREATE)?;

    several.serves(FIND).map(drop)
}

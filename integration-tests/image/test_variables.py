"""Variables take effect or are named, and what starts a node in one of Kafka's images starts one here."""

import pytest
from container import CREATE, FIND, Container, Host

NODE = {
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_NODE_ID": "1",
    "KAFKA_LISTENERS": "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": "localhost:9093",
}


def test_variables_reach_a_node_without_roles(host: Host) -> None:
    # Not every shell passes this name on.
    container = Container(variables={"KAFKA_WITH-HYPHEN": "1"}).set(
        KAFKA_SSL_KEY_CREDENTIALS="key",
        CONFLUENT_METRICS_ENABLE="true",
        KAFKA_NUM_PARTITIONS="2",
        KAFKA_CFG_NUM_PARTITIONS="3",
    )
    container.refuses("cannot read /etc/kafka/secrets/key")

    container = container.mount("/etc/kafka/secrets/key", host.file(r"pass\word"))
    log = container.serves(r"grep -zxF 'KAFKA_SSL_KEY_PASSWORD=pass\word' /proc/1/environ")
    assert "KAFKA_WITH-HYPHEN" in log
    assert "CONFLUENT_METRICS_ENABLE has no effect" in log
    assert "CFG_NUM_PARTITIONS has no effect" in log


def test_variables_and_options_reach_a_node_with_roles() -> None:
    container = Container().set(
        KAFKA_CFG_PROCESS_ROLES="controller,broker",
        KAFKA_CFG_NODE_ID="0",
        KAFKA_CLUSTER_ID="-L6g3nShT-eMCtK--X86sw",
        KAFKA_CFG_MONITORING_LISTENER="localhost:9500",
        KAFKA_CFG_CONTROLLER_QUORUM_VOTERS="0@localhost:9093",
    )
    container.command("/run.sh --override num.partitions=4").serves(
        f"""{CREATE} && kafka-topics --bootstrap-server localhost:9092 --describe | grep 'PartitionCount: 4' &&
        nc localhost 9500 -z && ! nc -z localhost 9404 &&
        grep -q 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt"""
    )


def test_cluster_id_is_used_unless_the_data_has_another() -> None:
    has_id = "kafka-cluster cluster-id --bootstrap-server localhost:9092 | grep 'ID: first$'"
    container = Container()
    container.set(CLUSTER_ID="first").serves(has_id)

    log = container.set(**NODE, KAFKA_KRAFT_CLUSTER_ID="second").serves(has_id)
    assert "The cluster id second has no effect" in log

    container.set(**NODE, CLUSTER_ID="second").refuses("the data belongs to the cluster first: set that id")


@pytest.mark.parametrize(
    "variables",
    [
        {"KAFKA_CFG_PROCESS_ROLES": "broker,controller"},
        {"KAFKA_CFG_PROCESS_ROLES": "broker,controller", "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "3@localhost:9093"},
        {
            "KAFKA_KRAFT_CLUSTER_ID": "first",
            "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
            "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
        },
        {"KAFKA_LOG_DIRS": "/data/records", "KAFKA_METADATA_LOG_DIR": "/data/metadata"},
    ],
)
def test_variables_for_older_images_start_a_node(variables: dict[str, str]) -> None:
    Container(variables=variables).serves(CREATE)


def test_variables_for_zookeeper_are_named() -> None:
    log = Container().set(KAFKA_BROKER_ID="-1", KAFKA_ZOOKEEPER_CONNECT="zookeeper:2181").serves(CREATE)
    assert "KAFKA_ZOOKEEPER_CONNECT has no effect" in log


def test_awaited_lines_are_logged_at_every_level() -> None:
    log = Container().set(DOHLE_LOG="warn").serves(CREATE)
    assert "Transitioning from RECOVERY to RUNNING" in log
    assert "took_ms" not in log


@pytest.mark.parametrize(
    "command",
    [
        "server --data /data/own --listen localhost:9092",
        "/opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh",
    ],
)
def test_other_commands_start_a_node(command: str) -> None:
    Container().command(command).serves(CREATE)


def test_script_goes_on_beside_a_node_in_the_background() -> None:
    container = Container().script(
        """trap 'exit 0' TERM
        kafka-server-start -daemon --data /data && touch /tmp/returned
        tail -f /dev/null & wait"""
    )
    topics = "kafka-run-class kafka.admin.TopicCommand --bootstrap-server localhost:9092 --list"
    container.serves(f"{CREATE} && {topics} | grep -x orders && test -e /tmp/returned")


def test_every_command_of_the_binary_is_found() -> None:
    # A shell has the status 126 or 127 for a command that it cannot run. Some of Kafka's tools have 1 after their help.
    Container().serves(
        """names=$(dohle --help | awk '/^  [a-z]/ { print $1 }') && [[ $names == *certificates*kafka-topics* ]] &&
        for name in $names; do entrypoint $name --help >/dev/null; [ $? -le 1 ] || exit 1; done"""
    )


def test_formatted_controller_needs_no_options_for_its_quorum() -> None:
    one = Container().set(**NODE, CLUSTER_ID="first")
    several = one.set(KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS="localhost:9093,localhost:9193")
    several.refuses("Set STORAGE_FORMAT_ARGS to --standalone on one controller")

    one.serves(CREATE)
    several.serves(FIND)

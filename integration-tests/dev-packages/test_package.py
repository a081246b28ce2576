"""What the guide does not show of the wheel. These tests run in the guide's project."""

import socket
import subprocess
import time
from pathlib import Path
from urllib.request import urlopen

import dohle
import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition


def produce(cluster: dohle.Cluster, topic: str = "orders") -> int | str:
    """Returns the offset of a new record, or the name of the error."""
    results: list[int | str] = []
    producer = Producer({**cluster.client_settings, "retries": 0})
    producer.produce(
        topic, b"tea", on_delivery=lambda error, record: results.append(error.name() if error else record.offset())
    )
    producer.flush(30)
    return results[0]


def commit(cluster: dohle.Cluster, group: str) -> None:
    consumer = Consumer({**cluster.client_settings, "group.id": group})
    try:
        consumer.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=False)
    finally:
        consumer.close()


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


@pytest.mark.dohle(topics=["orders", "other"], failures=True)
def test_rules_apply_within_their_limits(dohle_cluster: dohle.Cluster) -> None:
    failure = dohle_cluster.fail("Produce", "NOT_ENOUGH_REPLICAS", topic="orders", times=1)
    assert produce(dohle_cluster, "other") == 0
    assert produce(dohle_cluster) == "NOT_ENOUGH_REPLICAS"
    assert produce(dohle_cluster) == 0
    assert failure.fired() == 1

    delay = dohle_cluster.delay("Produce", 0.3)
    before = time.monotonic()
    produce(dohle_cluster)
    assert time.monotonic() - before >= 0.3

    delay.remove()
    produce(dohle_cluster)
    assert delay.fired() == 1

    dohle_cluster.fail("OffsetCommit", "GROUP_AUTHORIZATION_FAILED", group="billing")
    commit(dohle_cluster, "shipping")
    with pytest.raises(KafkaException) as refusal:
        commit(dohle_cluster, "billing")
    assert refusal.value.args[0].code() == KafkaError.GROUP_AUTHORIZATION_FAILED


@pytest.mark.dohle(topics=["orders"], users={"alice": "a:b c"}, tls=True)
def test_settings_reach_a_secured_cluster_before_and_after_a_reset(dohle_cluster: dohle.Cluster) -> None:
    assert dohle_cluster.client_settings["security.protocol"].upper() == "SASL_SSL"
    assert "BEGIN CERTIFICATE" in Path(dohle_cluster.ca_file or "").read_text()
    assert produce(dohle_cluster) == 0

    dohle_cluster.reset()
    assert produce(dohle_cluster) == 0

    tool = [str(dohle.BINARY), "kafka-topics", "--list", "--bootstrap-server", dohle_cluster.bootstrap_servers]
    assert b"orders" in subprocess.check_output([*tool, "--command-config", dohle_cluster.client_config_file])


def test_nodes_have_their_addresses_and_end() -> None:
    with dohle.start(nodes=2, listen="127.0.0.2", port=19092, advertise="localhost") as unreachable:
        assert unreachable.nodes[1] == dohle.Node(2, "127.0.0.2:19093", "localhost:19093")

    with dohle.start(nodes=2, overrides={"registry.listener": ""}) as cluster:
        address = cluster.nodes[1].address
        assert cluster.schema_registry_url is None
        with urlopen(cluster.console or "") as page:
            assert page.status == 200

        cluster.shutdown(2)
        assert not is_listening(address)
        cluster.start(2)
        assert is_listening(address)

    assert not is_listening(address)
    with pytest.raises(dohle.DohleError, match="has stopped"):
        cluster.reset()


def test_mistakes_are_named(dohle_cluster: dohle.Cluster) -> None:
    with pytest.raises(dohle.DohleError, match="--failures"):
        dohle_cluster.lose_response("Produce")
    with pytest.raises(dohle.DohleError, match="--nodes"):
        dohle.start(nodes=10)
    with pytest.raises(TypeError, match="colon"):
        dohle.start(users={"a:b": "c"})

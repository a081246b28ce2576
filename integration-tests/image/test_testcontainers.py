"""The Kafka modules of Testcontainers start the image, and their language's client commits a transaction there.

The programs in `modules` print what a consumer with `read_committed` receives after an aborted and a committed
transaction. `scripts/test-image` has built them, because nothing can be downloaded here.
"""

import os
import time
import warnings
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from engine import PATIENCE_SECONDS, run
from testcontainers.community.kafka import KafkaContainer

# The status of a shell that cannot execute its script yet, and of one that has read it while it was empty.
SCRIPT_INCOMPLETE = {"126", "0"}


@pytest.fixture(autouse=True)
def tag(image: None) -> None:
    """The modules for Python and Node.js read the tag as a version of Confluent's image."""
    run("docker", "tag", "dohle", "dohle:8.0.0")


def built(language: str) -> Path:
    return Path(os.environ[f"DOHLE_MODULE_{language.upper()}"])


def check_module(use_module: Callable[[], str]) -> None:
    """Checks that only the committed record is received.

    Each module copies a start script into a container whose shell already looks for it. With any image, the shell now
    and then finds it before the engine has finished the file. Only that failure gets two more attempts.
    """
    for attempts_left in [2, 1, 0]:
        since = str(time.time())
        try:
            received = use_module()
            break
        except Exception:
            if not attempts_left or not SCRIPT_INCOMPLETE & exit_codes(since):
                raise
            warnings.warn("a container has run its start script before the copy was complete", stacklevel=2)

    assert received == "committed\n"


def check_program(*words: str | Path) -> None:
    check_module(lambda: run(*words))


def exit_codes(since: str) -> set[str]:
    """The modules remove their containers, but the engine's events remain."""
    ended = ["--stream=false", f"--since={since}", "--filter=event=died"]
    return set(run("podman", "events", *ended, "--format={{.ContainerExitCode}}").split())


@pytest.mark.parametrize("original", ["apache/kafka", "confluentinc/cp-kafka"])
def test_java(original: str) -> None:
    classes = f"{built('java')}:{built('java')}/*"
    check_program("java", "-XX:TieredStopAtLevel=1", "-cp", classes, "Transact", original)


def test_go() -> None:
    check_program(built("go") / "transact")


def test_node_with_the_remedy_for_podman() -> None:
    check_program("node", built("node") / "transact.mjs", "dohle:8.0.0", "--publish-all")


def test_node_as_it_is_where_no_other_ports_are_listed() -> None:
    """Docker lists only the published ports, as Podman 4.3 does for an image that exposes none."""
    build = "grep -v ^EXPOSE Containerfile | docker build --tag hidden:7.3.0 --tag hidden:8.0.0 --file - ."
    run("sh", "-c", build, folder=Path(os.environ["DOHLE_PACKAGES"]) / "container")

    # With the earlier tag, the module starts a ZooKeeper in the container.
    for image in ["hidden:7.3.0", "hidden:8.0.0"]:
        check_program("node", built("node") / "transact.mjs", image)


@pytest.mark.parametrize("with_kraft", [False, True])
def test_python(with_kraft: bool) -> None:
    check_module(lambda: transact(with_kraft))


def transact(with_kraft: bool) -> str:
    container = KafkaContainer("dohle:8.0.0")
    if with_kraft:
        container = container.with_kraft()

    with container as kafka:
        server = {"bootstrap.servers": kafka.get_bootstrap_server()}
        producer = Producer({**server, "transactional.id": "shop"})
        producer.init_transactions(PATIENCE_SECONDS)

        producer.begin_transaction()
        producer.produce("orders", b"aborted")
        producer.flush(PATIENCE_SECONDS)
        producer.abort_transaction(PATIENCE_SECONDS)

        producer.begin_transaction()
        producer.produce("orders", b"committed")
        producer.commit_transaction(PATIENCE_SECONDS)

        group = {"group.id": "billing", "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
        consumer = Consumer({**server, **group})
        consumer.subscribe(["orders"])
        first = consumer.poll(PATIENCE_SECONDS)
        consumer.close()

    assert first is not None
    return f"{first.value().decode()}\n"

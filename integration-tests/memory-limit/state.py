"""Cases whose clients make a node store ever more. It has to refuse that with Kafka's errors before it is killed."""

import contextlib
import itertools
import struct
from collections.abc import Callable

from cluster import Cluster
from sharing import sharing
from traffic import mixing, naming_many
from wire import CREATE_TOPICS, DESCRIBE_CONFIGS, INIT_PRODUCER_ID, JOIN_GROUP, OFFSET_COMMIT
from wire import Client, batch, produce, request, sized, text

COORDINATOR_LOAD_IN_PROGRESS, NOT_ENOUGH_REPLICAS, POLICY_VIOLATION = 14, 19, 44
REFUSALS = 300


def fill(cluster: Cluster, frame: Callable[[int], bytes], error_at: int, refusal: int, in_flight: int = 100) -> None:
    """Sends numbered requests until many in a row are refused. `error_at` is the place of the code in a response."""
    numbers, accepted, refused = itertools.count(), 0, 0
    with contextlib.closing(Client()) as client:
        while refused < REFUSALS:
            client.socket.sendall(b"".join(frame(next(numbers)) for _ in range(in_flight)))
            for _ in range(in_flight):
                error_code = int.from_bytes(client.receive()[error_at:][:2], "big")
                if error_code not in (0, refusal):
                    raise OSError(f"error code {error_code}")
                # A coordinator that is still loading gives the same code.
                accepted, refused = (accepted + 1, 0) if error_code == 0 else (accepted, refused + (accepted > 0))
            cluster.measure()
    cluster.stored += accepted


def offsets(cluster: Cluster) -> None:
    """Ever new groups commit 50 offsets each."""
    cluster.create("o", "--partitions 50")
    cluster.create_coordinators()
    committed = struct.pack(">i", 50) + b"".join(struct.pack(">iqh", index, 1, 0) for index in range(50))
    rest = struct.pack(">i", -1) + text("") + struct.pack(">qi", -1, 1) + text("o") + committed
    fill(cluster, lambda it: request(OFFSET_COMMIT, 3, text(f"group-{it}") + rest), -2, COORDINATOR_LOAD_IN_PROGRESS)


def members(cluster: Cluster) -> None:
    """Ever new groups get a member with 1 KB of metadata and a session of 30 minutes."""
    cluster.create_coordinators()
    protocols = text("load") + struct.pack(">i", 1) + text("p") + sized(bytes(1000))
    rest = struct.pack(">i", 1_800_000) + text("") + protocols
    fill(cluster, lambda it: request(JOIN_GROUP, 0, text(f"group-{it}") + rest), 0, COORDINATOR_LOAD_IN_PROGRESS)


def transactions(cluster: Cluster) -> None:
    """Ever new transactional ids get a producer id."""
    cluster.create_coordinators()
    timeout = struct.pack(">i", 60_000)
    fill(cluster, lambda it: request(INIT_PRODUCER_ID, 0, text(f"id-{it}") + timeout), 4, COORDINATOR_LOAD_IN_PROGRESS)


def producer_ids(cluster: Cluster) -> None:
    """Ever new idempotent producers send one record each to 10 partitions."""
    cluster.create("p", "--partitions 10")
    fill(cluster, lambda it: produce("p", batch(1, producer_id=it), 10), -30, NOT_ENOUGH_REPLICAS)


def topics(cluster: Cluster, partitions: int = 10) -> None:
    """Ever new topics of 10 partitions are created."""

    def create(number: int) -> bytes:
        topic = text(f"topic-{number:06}") + struct.pack(">ihii", partitions, 1, 0, 0)
        return request(CREATE_TOPICS, 2, struct.pack(">i", 1) + topic + struct.pack(">i?", 60_000, False))

    fill(cluster, create, 22, POLICY_VIOLATION, in_flight=1)


def configs(cluster: Cluster) -> None:
    """Topics of one partition fill their budget; 30 clients describe all their settings, with documentation."""
    topics(cluster, partitions=1)
    resources = [b"\2" + text(f"topic-{number:06}") + struct.pack(">i", -1) for number in range(cluster.stored)]
    frame = request(DESCRIBE_CONFIGS, 3, struct.pack(">i", len(resources)) + b"".join(resources) + b"\1\1")
    cluster.load((30, Client, lambda client: client.call(frame)))


def everything(cluster: Cluster) -> None:
    """Offsets, producer ids and topics fill their budgets; a mixed load, kill -9 and a start follow."""
    kinds = [*mixing(cluster, 570), *sharing(cluster, 100), *naming_many(cluster, 44)]
    for case in offsets, producer_ids, topics:
        case(cluster)
    cluster.load(*kinds)
    cluster.kill_and_start(1)

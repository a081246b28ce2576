"""A case with share groups, whose fetches a node serves in another way than those of other consumers."""

import base64
import contextlib
import itertools
import re
import struct
import time
from collections.abc import Iterator

from cluster import Clients, Cluster
from traffic import with_tls
from wire import INCREMENTAL_ALTER_CONFIGS, MIB, SHARE_FETCH, SHARE_GROUP_HEARTBEAT
from wire import Client, batch, check, compact, produce, request, text

GROUP_RESOURCE = 32


def create_group(cluster: Cluster, client: Client, group: str) -> None:
    earliest = struct.pack(">i", 1) + text("share.auto.offset.reset") + b"\0" + text("earliest")
    change = struct.pack(">ib", 1, GROUP_RESOURCE) + text(group) + earliest
    check(client.call(request(INCREMENTAL_ALTER_CONFIGS, 0, change + b"\0"))[8:])
    # The first member makes the coordinator create the state of the share partition.
    joining = b"\0" + compact(group) + compact("first") + bytes(5) + b"\2" + compact("jobs") + b"\0"
    for _ in range(cluster.options.patience * 10):
        if client.call(request(SHARE_GROUP_HEARTBEAT, 1, joining))[5:7] == bytes(2):
            return
        time.sleep(0.1)
    raise OSError(f"{group} has no coordinator")


def sharing(cluster: Cluster, count: int) -> list[Clients]:
    cluster.create("jobs")
    cluster.create_coordinators()
    described = cluster.topics("--describe --topic jobs")
    topic_id = base64.urlsafe_b64decode(re.findall(r"TopicId: (\S+)", described)[0] + "==")
    groups, numbers = [f"workers-{index}" for index in range(count // 20)], itertools.count()
    with contextlib.closing(Client()) as client:
        client.produce(produce("jobs", batch(1_000_000)), 200)
        for group in groups:
            create_group(cluster, client, group)
    members: dict[Client, tuple[int, Iterator[int]]] = {}

    def slowly(client: Client) -> None:
        if client not in members:
            members[client] = next(numbers), itertools.count()
        number, epochs = members[client]
        member = b"\0" + compact(groups[number % len(groups)]) + compact(f"member-{number}")
        limits = struct.pack(">iiiiii", next(epochs), 500, 1, 50 * MIB, 1, 1)
        partition = b"\2" + topic_id + b"\2" + bytes(4) + b"\1\0\0"
        client.socket.sendall(request(SHARE_FETCH, 1, member + limits + partition + b"\1\0"))
        response = client.receive(pause_s=0.2)
        check(response[5:])
        if len(response) > 40:
            check(response[34:])

    return [(count // 2, Client, slowly), (count // 2, with_tls(), slowly)]


def share_groups(cluster: Cluster) -> None:
    """800 slow members of 40 share groups with records of 1 MB, half of them with TLS."""
    cluster.load(*sharing(cluster, 800))

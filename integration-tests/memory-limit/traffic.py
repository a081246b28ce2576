"""Cases with more traffic than a node can hold at once. It has to slow its clients, and none may get an error."""

import contextlib
import functools
import signal
import struct
import threading
import time
from collections.abc import Callable

from cluster import Clients, Cluster
from wire import CONSUMER_GROUP_HEARTBEAT, JOIN_GROUP, METADATA, MIB, OFFSET_COMMIT, SYNC_GROUP
from wire import Client, batch, check, compact, fetch, produce, request, sized, text, unsigned_varint


def with_tls(node: int = 1) -> Callable[[], Client]:
    return functools.partial(Client, node, tls=True)


def producing(cluster: Cluster, count: int) -> list[Clients]:
    cluster.create("t")
    frame = produce("t", batch(1_000_000))

    def with_pause(client: Client) -> None:
        client.socket.sendall(frame[:500_000])
        time.sleep(5)
        client.produce(frame[500_000:])

    return [(count - 20, with_tls(), lambda client: client.produce(frame)), (20, with_tls(), with_pause)]


def consuming(cluster: Cluster, count: int) -> list[Clients]:
    for topic, batches in ("small", 1), ("large", 50):
        cluster.create(topic)
        with contextlib.closing(Client()) as client:
            client.produce(produce(topic, batch(1_000_000)), batches)

    def slowly(client: Client) -> None:
        client.socket.sendall(fetch("small", 1))
        client.receive(pause_s=0.2)

    quick = (8, with_tls(), lambda client: client.call(fetch("large", 1)))
    return [(count // 2, Client, slowly), (count // 2, with_tls(), slowly), quick]


def compressing(cluster: Cluster) -> list[Clients]:
    cluster.create("z", "--config cleanup.policy=compact --config segment.ms=500 --config min.cleanable.dirty.ratio=0")
    small, large = (produce("z", batch(100_000, records, compressed=True)) for records in (30, 300))

    def roll_segment(client: Client) -> None:
        time.sleep(0.6)
        client.produce(produce("z", batch(1)))

    senders = (100, Client, lambda it: it.produce(small)), (20, Client, lambda it: it.produce(large))
    return [*senders, (1, Client, roll_segment)]


def naming_many(cluster: Cluster, count: int) -> list[Clients]:
    """Requests that are small on the wire and large once they are decoded. Their partitions are mostly unknown."""
    cluster.create("w")
    partitions = cluster.options.limit_mib * 128 - 1
    offsets = struct.pack(">i", partitions) + b"".join(struct.pack(">iqh", it, 1, 0) for it in range(partitions))
    commit = text("wide") + struct.pack(">i", -1) + text("") + struct.pack(">qi", -1, 1) + text("w") + offsets
    names = unsigned_varint(partitions + 1) + compact("w") * partitions
    joining = b"\0" + compact("wider") + compact("first") + bytes(6) + struct.pack(">i", 30_000) + names + b"\0\1\0"
    frames = [produce("w", b"", partitions), fetch("w", partitions), request(OFFSET_COMMIT, 3, commit)]
    frames.append(request(CONSUMER_GROUP_HEARTBEAT, 0, joining))
    return [(count // len(frames), Client, functools.partial(Client.call, frame=frame)) for frame in frames]


def mixing(cluster: Cluster, producer_count: int) -> list[Clients]:
    return [*producing(cluster, producer_count), *consuming(cluster, 180), *compressing(cluster)]


def producers(cluster: Cluster) -> None:
    """1,000 producers with TLS and requests of 1 MB; 20 of them pause for 5 s within each request."""
    cluster.load(*producing(cluster, 1000))


def consumers(cluster: Cluster) -> None:
    """1,000 slow consumers with fetches of 1 MB, half of them with TLS, and 8 quick ones with fetches of 50 MB."""
    cluster.load(*consuming(cluster, 1000))


def compaction(cluster: Cluster) -> None:
    """120 producers whose gzip batches hold 3 MB and 30 MB, for a topic that is compacted meanwhile."""
    cluster.load(*compressing(cluster))
    cluster.wait_for_log(1, "compacted a log")


def mixed(cluster: Cluster) -> None:
    """The three cases above at once, with 700 of the producers and 180 of the slow consumers."""
    cluster.load(*mixing(cluster, 700))


def partitions(cluster: Cluster) -> None:
    """3,000 partitions; 800 clients with TLS are slow to read their metadata, and 200 wait for records."""
    cluster.create("empty", "--partitions 3000")
    everything = fetch("empty", 3000).replace(struct.pack(">ii", 500, 1), struct.pack(">ii", 2000, MIB), 1)

    def metadata(client: Client) -> None:
        client.socket.sendall(request(METADATA, 1, struct.pack(">i", -1)))
        time.sleep(2)
        client.receive()

    cluster.load((800, with_tls(), metadata), (200, Client, lambda client: client.call(everything)))


def elements(cluster: Cluster) -> None:
    """600 clients produce, fetch, commit and subscribe with as many elements as a request may have."""
    cluster.create_coordinators()
    cluster.load(*naming_many(cluster, 600))


def groups(cluster: Cluster) -> None:
    """1,000 groups that rebalance and commit 50 offsets without a pause."""
    cluster.create("t", "--partitions 50")
    offsets = struct.pack(">i", 50) + b"".join(struct.pack(">iqh", index, 1, 0) for index in range(50))
    members: dict[Client, bytes] = {}

    def rebalance(client: Client) -> None:
        group, one = text(f"group-{id(client)}"), struct.pack(">i", 1)
        protocols = text("load") + one + text("p") + sized(bytes(1000))
        joining = group + struct.pack(">i", 60_000) + members.get(client, text("")) + protocols
        joined = client.call(request(JOIN_GROUP, 0, joining))
        check(joined)
        # The only member is the leader, whose id follows the name of the protocol.
        member = members[client] = joined[9 : 11 + int.from_bytes(joined[9:11], "big")]
        known = group + joined[2:6] + member
        check(client.call(request(SYNC_GROUP, 0, known + one + member + sized(bytes(1000)))))
        check(client.call(request(OFFSET_COMMIT, 3, known + struct.pack(">qi", -1, 1) + text("t") + offsets))[-2:])

    cluster.create_coordinators()
    cluster.load((1000, with_tls(), rebalance))


def pausing(cluster: Cluster) -> Clients:
    def pause(_: Client) -> None:
        cluster.nodes[2].send_signal(signal.SIGSTOP)
        time.sleep(2)
        cluster.nodes[2].send_signal(signal.SIGCONT)
        time.sleep(2)

    return 1, Client, pause


def replication(cluster: Cluster) -> None:
    """Three nodes, each with 100 producers of 1 MB and 100 of 1 KB with acks=all; one is paused for 2 s at times."""
    kinds: list[Clients] = []
    for node, replicas in enumerate(["1:2:3", "2:3:1", "3:1:2"], 1):
        cluster.create(f"t{node}", f"--replica-assignment {replicas} --config min.insync.replicas=3", node)
        for value_bytes, in_flight in (1_000_000, 1), (1000, 300):
            frame = produce(f"t{node}", batch(value_bytes))
            step = functools.partial(Client.produce, frame=frame, in_flight=in_flight)
            kinds.append((100, with_tls(node), step))
    cluster.load(*kinds, pausing(cluster))


def replicated_partitions(cluster: Cluster) -> None:
    """Three nodes, one of them paused at times; 900 producers write to 1,000 partitions in each request."""
    assignment = ",".join(["1:2:3"] * 1000)
    cluster.create("t", f"--replica-assignment {assignment} --config min.insync.replicas=3")
    frame = produce("t", batch(1), 1000)
    cluster.load((900, Client, functools.partial(Client.produce, frame=frame)), pausing(cluster))


def pipelined_errors(cluster: Cluster) -> None:
    """Three nodes, one of them paused at times; 8 producers send 33 large requests that fail behind one that waits."""
    cluster.create("t", "--replica-assignment 1:2:3")
    frames = produce("t", batch(1)) + produce("unknown", b"", cluster.options.limit_mib * 120) * 33

    def send(client: Client) -> None:
        sender = threading.Thread(target=client.socket.sendall, args=(frames,))
        sender.start()
        for _ in range(34):
            client.receive()
        sender.join()

    cluster.load((8, Client, send), pausing(cluster))

"""Nodes in cgroups with a memory limit, and the clients that load them."""

import argparse
import contextlib
import math
import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

from wire import BROKERS_PORT, CONTROLLER_PORT, FIND_COORDINATOR, MIB, PLAIN_PORT, TLS_PORT
from wire import Client, batch, produce, request, text

# How many clients there are, how each connects, and the step that it repeats.
Clients = tuple[int, Callable[[], Client], Callable[[Client], object]]


class Cgroup:
    """A new group with a memory limit: below our own with version 1, and at the root with version 2."""

    def __init__(self, name: str, limit_bytes: int) -> None:
        own = [line.split(":")[2] for line in Path("/proc/self/cgroup").read_text().split() if ":memory:" in line]
        self.is_v1 = bool(own)
        self.path = Path("/sys/fs/cgroup/memory" + own[0] if own else "/sys/fs/cgroup") / name
        self.path.mkdir()
        (self.path / ("memory.limit_in_bytes" if own else "memory.max")).write_text(str(limit_bytes))
        if own:
            # Version 1 counts socket buffers only if they have a limit of their own.
            (self.path / "memory.kmem.tcp.limit_in_bytes").write_text(str(1 << 40))

    def usage(self) -> tuple[int, int]:
        """The bytes of the heap and of the socket buffers, which the kernel cannot reclaim."""
        counts = dict(line.split() for line in (self.path / "memory.stat").read_text().splitlines())
        if self.is_v1:
            return int(counts["rss"]), int((self.path / "memory.kmem.tcp.usage_in_bytes").read_text())
        return int(counts["anon"]), int(counts["sock"])


class Cluster:
    """Nodes with a cgroup each, and what their clients have seen."""

    def __init__(self, options: argparse.Namespace, count: int, stack: contextlib.ExitStack) -> None:
        self.options, self.folder = options, Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
        self.stack = stack
        self.nodes: list[subprocess.Popen[bytes]] = []
        self.groups: list[Cgroup] = []
        self.errors: list[str] = []
        self.waits: list[float] = []
        # The number of accepted requests that made a node store something.
        self.stored = 0
        self.peak = (0, 0)
        key = "req -x509 -newkey ed25519 -nodes -keyout tls.key -out tls.crt -subj /CN=localhost"
        subprocess.run(["openssl", *key.split()], cwd=self.folder, check=True, capture_output=True)
        for node in range(1, count + 1):
            self.start(node, count)
        for node in range(1, count + 1):
            self.wait_for_log(node, " ready")

    def start(self, node: int, count: int) -> None:
        ports = {"PLAINTEXT": PLAIN_PORT, "SSL": TLS_PORT, "CONTROLLER": CONTROLLER_PORT, "BROKERS": BROKERS_PORT}
        settings = [
            "process.roles=broker,controller",
            f"node.id={node}",
            "controller.quorum.voters=" + ",".join(f"{n}@127.0.0.1:{CONTROLLER_PORT + n}" for n in range(1, count + 1)),
            "controller.listener.names=CONTROLLER",
            "inter.broker.listener.name=BROKERS",
            "listeners=" + ",".join(f"{name}://127.0.0.1:{port + node}" for name, port in ports.items()),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT,BROKERS:PLAINTEXT",
            f"ssl.keystore.location={self.folder}",
            f"log.dirs={self.folder}/data-{node}",
            f"offsets.topic.replication.factor={count}",
            f"transaction.state.log.replication.factor={count}",
            "transaction.state.log.min.isr=1",
            f"share.coordinator.state.topic.replication.factor={count}",
            "share.coordinator.state.topic.min.isr=1",
            "group.initial.rebalance.delay.ms=0",
            "log.cleaner.backoff.ms=100",
            *self.options.override,
        ]
        config = self.folder / f"{node}.properties"
        config.write_text("\n".join(settings))
        self.tool("storage", "format", "--cluster-id", "bWVtb3J5LWxpbWl0LXRlcw", "--config", str(config))
        self.groups.append(Cgroup(f"dohle-memory-limit-{os.getpid()}-{node}", self.options.limit_mib * MIB))
        self.stack.callback(self.groups[-1].path.rmdir)
        self.nodes.append(self.spawn(node))

    def spawn(self, node: int) -> subprocess.Popen[bytes]:
        enter = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.groups[node - 1].path / "cgroup.procs")]
        server = [self.options.dohle, "server", str(self.folder / f"{node}.properties")]
        with open(self.folder / f"{node}.log", "wb") as log:
            process = subprocess.Popen([*enter, *server], stdout=log, stderr=log)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def kill_and_start(self, node: int) -> None:
        if self.nodes[node - 1].poll() is not None:
            raise OSError(f"node {node} has ended by itself")
        self.nodes[node - 1].kill()
        self.nodes[node - 1].wait()
        self.nodes[node - 1] = self.spawn(node)
        self.wait_for_log(node, " ready")

    def log(self, node: int) -> str:
        return (self.folder / f"{node}.log").read_text()

    def wait_for_log(self, node: int, words: str) -> None:
        end = time.monotonic() + self.options.patience
        while words not in self.log(node):
            if time.monotonic() > end or self.nodes[node - 1].poll() is not None:
                raise OSError(f"node {node} has not logged '{words}':\n{self.log(node)[-2000:]}")
            self.measure()
            time.sleep(0.1)

    def tool(self, *arguments: str) -> str:
        return subprocess.run([self.options.dohle, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout

    def topics(self, arguments: str) -> str:
        return self.tool("kafka-topics", "--bootstrap-server", f"127.0.0.1:{PLAIN_PORT + 1}", *arguments.split())

    def create(self, topic: str, arguments: str = "", node: int = 1) -> None:
        """Returns once the node leads partition 0."""
        self.topics(f"--create --topic {topic} {arguments}")
        with contextlib.closing(Client(node)) as client:
            for _ in range(self.options.patience * 10):
                with contextlib.suppress(OSError):
                    return client.produce(produce(topic, batch(1)))
                time.sleep(0.1)

    def create_coordinators(self) -> None:
        """Returns once groups and transactions have a coordinator."""
        with contextlib.closing(Client()) as client:
            for key_type in b"\0", b"\1":
                for _ in range(self.options.patience * 10):
                    if client.call(request(FIND_COORDINATOR, 1, text("any") + key_type))[4:6] == bytes(2):
                        break
                    time.sleep(0.1)

    def measure(self) -> None:
        self.peak = max(self.peak, *(group.usage() for group in self.groups), key=sum)

    def load(self, *kinds: Clients) -> None:
        """Connects so many clients of each kind. Then each repeats its step until the time is over."""
        percent = self.options.clients_percent
        clients = [(connect(), step) for count, connect, step in kinds for _ in range(math.ceil(count * percent / 100))]
        go = threading.Event()

        def repeat(client: Client, step: Callable[[Client], object]) -> None:
            go.wait()
            try:
                while True:
                    begin = time.monotonic()
                    step(client)
                    self.waits.append(time.monotonic() - begin)
                    if time.monotonic() > end:
                        break
            except OSError as error:
                self.errors.append(repr(error))

        threads = [threading.Thread(target=repeat, args=client, daemon=True) for client in clients]
        for thread in threads:
            thread.start()
        end = time.monotonic() + self.options.seconds
        go.set()
        for thread in threads:
            while thread.is_alive():
                self.measure()
                thread.join(0.02)
        for client, _ in clients:
            client.close()

"""Starts a Kafka-compatible cluster for tests. It is a thin layer over `dohle dev`, and contains that binary."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

__all__ = ["BINARY", "Cluster", "DohleError", "Node", "Rule", "start"]

BINARY = Path(__file__).with_name("dohle")
"""The binary, which also has Kafka's tools."""

# Enough for the reason of a failed start, with the ends of the logs of all nodes.
_LINES_KEPT = 300


class DohleError(RuntimeError):
    """The cluster could not start, or refused an action."""


@dataclass(frozen=True)
class Node:
    """One node of a cluster."""

    id: int
    """Its id, from 1."""
    address: str
    """Where it listens, as `IP:PORT`. This is the upstream for a proxy such as Toxiproxy."""
    advertised_address: str
    """The address that it gives to clients."""


class Rule:
    """A failure that a test has asked for. It is unknown after `Cluster.reset`."""

    def __init__(self, cluster: Cluster, rule_id: str) -> None:
        self._cluster = cluster
        self._id = rule_id

    def fired(self) -> int:
        """Counts the requests to which the rule has applied, also after it has ended."""
        return int(self._cluster._act("fired", self._id))

    def remove(self) -> None:
        """Ends the rule."""
        self._cluster._act("remove", self._id)


class Cluster:
    """A running cluster, from `start`. It ends with `stop`, a `with` block, or this process.

    An action that it refuses raises `DohleError`.

    `fail`, `delay` and `lose_response` need `failures=True`, and take Kafka's name of an API, such as `Produce`. Their
    rule applies only to the requests for `topic` or `group`, if given. It ends when it has fired `times` times, or else
    when it is removed.
    """

    bootstrap_servers: str
    """The value of a client's `bootstrap.servers`."""
    schema_registry_url: str | None
    """The value of `schema.registry.url`, unless the schema registry is turned off."""
    console: str | None
    """The URL of the web console, unless it is turned off."""
    client_settings: dict[str, str]
    """The settings with which librdkafka connects: the brokers and, as needed, the first user's login and the CA."""
    client_config_file: str
    """The path of a file with the same for Java, as `--command-config` of Kafka's tools takes it."""
    ca_file: str | None
    """The path of the PEM file with the certificate of the cluster's CA, if it has TLS."""
    nodes: list[Node]
    """All nodes in the order of their ids, whether they run or not."""

    def __init__(self, arguments: list[str], port: int = 0) -> None:
        command = [str(BINARY), "dev", f"--port={port}", "--json", *arguments]
        pipe = subprocess.PIPE
        # In its own session, it survives Ctrl-C, after which tests still clean up. It ends with this process anyway.
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, start_new_session=True
        )
        self._owner = os.getpid()
        self._messages: deque[str] = deque(maxlen=_LINES_KEPT)
        self._reader = threading.Thread(target=self._forward_messages, daemon=True)
        self._reader.start()
        assert self._process.stdout
        try:
            with self._process.stdout as output:
                line = output.readline()
        except BaseException:
            # The test has run out of time, or was interrupted.
            self.stop()
            raise
        if not line:
            self.stop()
            raise DohleError("".join(self._messages).strip() or "dohle dev has ended without a message")
        addresses = json.loads(line)
        self.bootstrap_servers = addresses["bootstrap_servers"]
        self.schema_registry_url = addresses["schema_registry_url"]
        self.console = addresses["console"]
        self.client_settings = addresses["client_settings"]["librdkafka"]
        self.client_config_file = addresses["client_config_file"]
        self.ca_file = addresses["ca_file"]
        self.nodes = [Node(node["id"], node["address"], node["advertised_address"]) for node in addresses["nodes"]]
        self._control: str = addresses["control"]

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL. The ids start at 1."""
        self._act("kill", node)

    def freeze(self, node: int) -> None:
        """Freezes a node with SIGSTOP: its connections stay open, and get no answers."""
        self._act("freeze", node)

    def shutdown(self, node: int) -> None:
        """Shuts a node down cleanly, and waits until it has ended."""
        self._act("shutdown", node)

    def start(self, node: int) -> None:
        """Starts a node that has ended or continues a frozen one, and waits until its replicas are in sync."""
        self._act("start", node)

    def reset(self) -> None:
        """Removes all records, groups, transactions, schemas and rules. All nodes then run, and `topics` are empty.

        Close all clients first, because the topics get new ids.
        """
        self._act("reset")

    def fail(
        self, api: str, error: str, *, topic: str | None = None, group: str | None = None, times: int | None = None
    ) -> Rule:
        """Answers requests with an error, which has Kafka's name, such as `NOT_ENOUGH_REPLICAS`."""
        return Rule(self, self._act("fail", api, error, topic=topic, group=group, times=times))

    def delay(
        self, api: str, seconds: float, *, topic: str | None = None, group: str | None = None, times: int | None = None
    ) -> Rule:
        """Delays requests. The time is rounded to milliseconds."""
        return Rule(self, self._act("delay", api, round(seconds * 1000), topic=topic, group=group, times=times))

    def lose_response(
        self, api: str, *, topic: str | None = None, group: str | None = None, times: int | None = None
    ) -> Rule:
        """Carries requests out, and closes their connection in the place of the response."""
        return Rule(self, self._act("lose-response", api, topic=topic, group=group, times=times))

    def stop(self) -> None:
        """Ends all nodes, and deletes their data unless `data` was given. It may be called again."""
        self._process.terminate()
        self._process.wait()
        self._reader.join()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _act(self, action: str, *values: object, **options: object) -> str:
        """Returns what the action has printed."""
        # To a forked child, the process always seems to have ended.
        if os.getpid() == self._owner and self._process.poll() is not None:
            # Its port may belong to another cluster by now.
            raise DohleError("the cluster has stopped")

        command = [str(BINARY), "dev", action, *_options(control=self._control, **options), "--", *map(str, values)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise DohleError(result.stderr.strip())

        return result.stdout.strip()

    def _forward_messages(self) -> None:
        assert self._process.stderr
        with self._process.stderr as messages:
            for raw in messages:
                line = raw.decode(errors="replace")
                self._messages.append(line)
                # A test may have closed the stream with which it has captured the output.
                with suppress(OSError, ValueError):
                    sys.stderr.write(line)


def _options(**values: object) -> list[str]:
    return [f"--{name}={value}" for name, value in values.items() if value is not None]


def start(
    *,
    nodes: int | None = None,
    topics: Iterable[str] = (),
    overrides: Mapping[str, object] | None = None,
    users: Mapping[str, str] | None = None,
    tls: bool = False,
    failures: bool = False,
    advertise: str | Iterable[str] | None = None,
    listen: str | None = None,
    port: int = 0,
    data: str | os.PathLike[str] | None = None,
    verbose: bool = False,
) -> Cluster:
    """Starts a cluster, and returns once all topics have leaders. Raises `DohleError` if it cannot start.

    Args:
        nodes: The number of nodes, from 1 to 9. The default is that of `data`, or 1.
        topics: Topics in the form of `dohle dev --topic`, such as `orders:3`.
        overrides: Broker properties.
        users: Passwords by the names of their users. With any, clients must log in by PLAIN or SCRAM.
        tls: Whether the brokers use TLS, with a CA of their own.
        failures: Whether a proxy stands in front of the brokers, which each `Rule` needs.
        advertise: The addresses that the brokers give to clients: one `HOST` for all nodes, or `HOST:PORT` for each.
        listen: The IP address on which the brokers listen. The default is loopback.
        port: The port of node 1. The others take the next ones. 0 means free ports.
        data: A folder that keeps the data. Without it, the data is deleted at the end.
        verbose: Whether the logs of the nodes go to stderr.
    """
    if isinstance(topics, (str, Mapping)):
        raise TypeError("topics must be a list, such as ['orders:3']")
    if users is not None and (not isinstance(users, Mapping) or any(":" in name for name in users)):
        raise TypeError("users must map names without a colon to passwords, such as {'alice': 'secret'}")

    if advertise is not None and not isinstance(advertise, str):
        advertise = ",".join(advertise)
    folder = None if data is None else os.fspath(data)
    switches = {"--tls": tls, "--failures": failures, "--verbose": verbose}

    arguments = _options(nodes=nodes, advertise=advertise, listen=listen, data=folder)
    arguments += [f"--topic={topic}" for topic in topics]
    arguments += [f"--override={name}={value}" for name, value in (overrides or {}).items()]
    arguments += [f"--user={name}:{password}" for name, password in (users or {}).items()]
    arguments += [switch for switch, is_on in switches.items() if is_on]
    return Cluster(arguments, port)

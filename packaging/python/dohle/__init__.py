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
from pathlib import Path

__all__ = ["BINARY", "Cluster", "DohleError", "start"]

BINARY = Path(__file__).with_name("dohle")
"""The binary, which also has Kafka's tools."""

# Enough for the reason of a failed start, with the ends of the logs of all nodes.
_LINES_KEPT = 300


class DohleError(RuntimeError):
    """The cluster could not start, or refused an action."""


class Cluster:
    """A running cluster, from `start`. It ends with `stop`, a `with` block, or this process."""

    bootstrap_servers: str
    """The value of a client's `bootstrap.servers`."""
    schema_registry_url: str | None
    """The value of `schema.registry.url`, unless the schema registry is turned off."""
    console: str | None
    """The URL of the web console, unless it is turned off."""

    def __init__(self, arguments: list[str]) -> None:
        command = [str(BINARY), "dev", "--port=0", "--json", *arguments]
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
        self._control: str = addresses["control"]

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL. The ids start at 1."""
        self._act("kill", node)

    def freeze(self, node: int) -> None:
        """Freezes a node with SIGSTOP: its connections stay open, and get no answers."""
        self._act("freeze", node)

    def start(self, node: int) -> None:
        """Starts a killed node or continues a frozen one, and waits until its replicas are in sync."""
        self._act("start", node)

    def stop(self) -> None:
        """Ends all nodes, and deletes their data unless `data` was given. It may be called again."""
        self._process.terminate()
        self._process.wait()
        self._reader.join()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _act(self, action: str, node: int) -> None:
        # To a forked child, the process always seems to have ended.
        if os.getpid() == self._owner and self._process.poll() is not None:
            # Its port may belong to another cluster by now.
            raise DohleError("the cluster has stopped")
        command = [str(BINARY), "dev", action, f"--control={self._control}", "--", str(node)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise DohleError(result.stderr.strip())

    def _forward_messages(self) -> None:
        assert self._process.stderr
        with self._process.stderr as messages:
            for raw in messages:
                line = raw.decode(errors="replace")
                self._messages.append(line)
                # A test may have closed the stream with which it has captured the output.
                with suppress(OSError, ValueError):
                    sys.stderr.write(line)


def start(
    *,
    nodes: int | None = None,
    topics: Iterable[str] = (),
    overrides: Mapping[str, object] | None = None,
    data: str | os.PathLike[str] | None = None,
    verbose: bool = False,
) -> Cluster:
    """Starts a cluster on free ports, and returns once all topics have leaders.

    `topics` have the form of `dohle dev --topic`, such as `orders:3`. `overrides` are broker properties. `data` names
    a folder that is kept. `verbose` prints the logs of the nodes. Raises `DohleError` if the cluster cannot start.
    """
    if isinstance(topics, (str, Mapping)):
        raise TypeError("topics must be a list, such as ['orders:3']")
    arguments = [f"--topic={topic}" for topic in topics]
    arguments += [f"--override={name}={value}" for name, value in (overrides or {}).items()]
    if nodes is not None:
        arguments.append(f"--nodes={nodes}")
    if data is not None:
        arguments.append(f"--data={os.fspath(data)}")
    if verbose:
        arguments.append("--verbose")
    return Cluster(arguments)

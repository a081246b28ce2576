"""Overloads nodes in cgroups of 256 MiB, and prints the most memory that each case needed. Needs root and openssl.

A case fails if a node is killed, a client is disconnected or gets an unexpected error, or the heap and the socket
buffers together exceed the limit. Version 2 of cgroups counts both, so both are measured with version 1, too. The nodes
use ports from 29091 to 29393.
"""

import argparse
import contextlib
import os
import resource
import signal
import socket
import sys
from collections.abc import Iterator

from cluster import Cluster
from sharing import share_groups
from state import configs, everything, members, offsets, producer_ids, topics, transactions
from traffic import compaction, consumers, elements, groups, mixed, partitions, producers
from traffic import pipelined_errors, replicated_partitions, replication
from wire import MIB

TRAFFIC = producers, consumers, compaction, mixed, partitions, elements, groups, share_groups
CLUSTERS = replication, replicated_partitions, pipelined_errors
STATE = offsets, members, transactions, producer_ids, topics, configs, everything
CASES = {case.__name__: case for case in TRAFFIC + CLUSTERS + STATE}


def run(name: str, options: argparse.Namespace) -> Iterator[str]:
    """Runs a case, prints its row, and yields its failures."""
    with contextlib.ExitStack() as stack:
        cluster = Cluster(options, 3 if CASES[name] in CLUSTERS else 1, stack)
        try:
            CASES[name](cluster)
        except OSError as error:
            yield repr(error)
        heap, sockets = (size // MIB for size in cluster.peak)
        steps, longest = len(cluster.waits) + cluster.stored, max(cluster.waits, default=0)
        print(f"{name:21} {heap:9} {sockets:12} {steps:8} {longest:15.1f}", flush=True)
        if heap + sockets > options.limit_mib:
            yield "the heap and the socket buffers exceed the limit"
        if cluster.errors:
            yield f"{len(cluster.errors)} clients failed: {set(cluster.errors)}"
        for node, process in enumerate(cluster.nodes, 1):
            if process.poll() is not None:
                yield f"node {node} has ended with status {process.returncode}"
            if cluster.errors:
                yield f"the log of node {node} ends with:\n{cluster.log(node)[-1500:]}"


def main() -> None:
    cases = "\n".join(f"  {name:21} {case.__doc__}" for name, case in CASES.items())
    parser = argparse.ArgumentParser(
        prog="memory-limit",
        description=__doc__,
        epilog=f"cases:\n{cases}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("cases", nargs="*", metavar="CASE", help="the cases to run (default: all)")
    parser.add_argument("--dohle", required=True, help="the binary")
    parser.add_argument("--dir", default="/var/tmp", help="a folder on a disk for the data (default: /var/tmp)")
    parser.add_argument("--limit-mib", type=int, default=256, help="the limit of each node (default: 256)")
    parser.add_argument("--seconds", type=float, default=8, help="the duration of each load (default: 8)")
    parser.add_argument("--clients-percent", type=int, default=100, help="the share of the clients (default: 100)")
    parser.add_argument("--patience", type=int, default=60, help="the seconds that a client waits (default: 60)")
    parser.add_argument("--override", action="append", default=[], metavar="NAME=VALUE", help="a setting of the nodes")
    options = parser.parse_args()
    if unknown := set(options.cases) - set(CASES):
        parser.error(f"unknown cases: {', '.join(unknown)}")
    if os.geteuid() != 0:
        parser.error("only root can create cgroups")
    socket.setdefaulttimeout(options.patience)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print("case                  heap, MiB sockets, MiB    steps longest step, s")
    failures = [f"{name}: {failure}" for name in options.cases or CASES for failure in run(name, options)]
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()

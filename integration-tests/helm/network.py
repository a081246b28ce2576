"""The network of the pods, with stand-ins for cluster DNS and for node ports."""

import contextlib
import itertools
import socket
import struct
import threading
from pathlib import Path

from control_plane import NAMESPACE, Object
from programs import shell

# The address of all Kubernetes nodes, in a range that is reserved for measurements.
HOST = "198.18.0.1"
SUFFIX = f"{NAMESPACE}.svc.cluster.local"


class Network:
    """Routes between pods. No address is used twice, and packets to an address without a pod vanish."""

    def __init__(self, folder: Path) -> None:
        self.resolver_settings = folder / "resolv.conf"
        self.resolver_settings.write_text(
            f"nameserver {HOST}\nsearch {SUFFIX} svc.cluster.local cluster.local\noptions ndots:5\n"
        )
        shell(f"""
            mount --bind {self.resolver_settings} /etc/resolv.conf
            mkdir -p /run/netns && mount -t tmpfs none /run/netns
            echo 1 >/proc/sys/net/ipv4/ip_forward
            ip address add {HOST}/32 dev lo
            ip link add name void arp off type veth peer name void-end
            ip link set void up && ip link set void-end up
            ip route add 198.18.0.0/16 dev void""")
        self._numbers = itertools.count(1)
        self._names: dict[str, list[str]] = {}
        self._node_ports: dict[int, list[tuple[str, int]]] = {}
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((HOST, 53))
        threading.Thread(target=self._answer_names, args=(server,), daemon=True).start()

    def attach(self) -> str:
        """Returns a new address. A network namespace and its interface on this side have the same name."""
        address = f"198.18.1.{next(self._numbers)}"
        shell(f"""
            ip netns add {address}
            ip link add name {address} up type veth peer name eth0 netns {address}
            ip -n {address} link set lo up && ip -n {address} link set eth0 up
            ip -n {address} address add {address}/32 dev eth0
            ip -n {address} route add default via {HOST} dev eth0 onlink
            ip route add {address}/32 dev {address}""")
        return address

    def detach(self, address: str) -> None:
        shell(f"ip link delete dev {address} && ip netns delete {address}")

    def publish(self, services: list[Object], slices: list[Object]) -> None:
        """Follows the endpoints that Kubernetes has chosen. The name of a Service leads straight to its pods."""
        names: dict[str, list[str]] = {}
        for service in services:
            name = service["metadata"]["name"]
            endpoints = [
                endpoint
                for part in slices
                if part["metadata"]["labels"]["kubernetes.io/service-name"] == name
                for endpoint in part.get("endpoints") or []
                if endpoint["conditions"]["ready"]
            ]
            addresses = names[f"{name}.{SUFFIX}"] = [endpoint["addresses"][0] for endpoint in endpoints]
            names |= {f"{it['hostname']}.{name}.{SUFFIX}": it["addresses"] for it in endpoints if "hostname" in it}
            for port in service["spec"]["ports"]:
                if number := port.get("nodePort"):
                    if number not in self._node_ports:
                        listener = socket.create_server((HOST, number))
                        threading.Thread(target=self._forward, args=(listener, number), daemon=True).start()
                    self._node_ports[number] = [(address, port["targetPort"]) for address in addresses]
        self._names = names

    def _answer_names(self, server: socket.socket) -> None:
        while True:
            query, client = server.recvfrom(512)
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode())
                at += 1 + length
            addresses = self._names.get(".".join(labels), [])
            wants_ipv4 = query[at + 1 : at + 3] == b"\0\1"
            records = [
                struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(it) for it in addresses if wants_ipv4
            ]
            found, no_such_name = 0x8580, 0x8583
            header = query[:2] + struct.pack(">5H", found if addresses else no_such_name, 1, len(records), 0, 0)
            with contextlib.suppress(OSError):
                server.sendto(header + query[12 : at + 5] + b"".join(records), client)

    def _forward(self, listener: socket.socket, number: int) -> None:
        while True:
            client, _ = listener.accept()
            try:
                pod = socket.create_connection(self._node_ports[number][0], timeout=2)
            except (OSError, IndexError):
                client.close()
                continue
            pod.settimeout(None)
            for ends in ((client, pod), (pod, client)):
                threading.Thread(target=copy, args=ends, daemon=True).start()


def copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)

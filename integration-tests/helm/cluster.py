"""Runs the chart's clusters on a real control plane with a stand-in for the kubelet, and disturbs them under load."""

import argparse
import base64
import json
import os
import re
import shutil
import socket
import ssl
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from argo_cd import PROGRAMS
from control_plane import CORE, NAMESPACE, ControlPlane
from installations import INSTALLATIONS
from kubelet import Kubelet
from load import TOPIC, Load
from network import HOST, SUFFIX
from programs import (
    CHART,
    CHECKOUT,
    PATIENCE_SECONDS,
    attempt,
    check,
    confine,
    printed,
    refused,
    require,
    run,
    shell,
    wait_for,
)

WAITING = "waiting until the cluster can do without this node"
UNSAFE = "stopping although it is not safe"
EXPIRED = "its session has expired"
HELD = "No server runs"
# By default, only the pod itself gets its metrics.
SCRAPE = r"""exec 3<>/dev/tcp/127.0.0.1/9404
printf 'GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3 && cat <&3"""
UPGRADE = [
    "helm",
    "upgrade",
    "dohle",
    str(CHART),
    "--values=my-values.yaml",
    "--wait",
    f"--timeout={PATIENCE_SECONDS}s",
]
# Leaves room for a busy machine, and is still below the 9 s of a broker's default session.
FAILOVER_SECONDS_MAX = 7


class Cluster:
    """The cluster of the manual, under load. Each step begins with three ready nodes."""

    def __init__(self, api: ControlPlane, kubelet: Kubelet) -> None:
        self.api, self.kubelet = api, kubelet
        self.nodes = 3
        # The pods that are meant to crash.
        self.broken: set[str] = set()
        printed("Install")
        self.await_health(3)
        printed("Topics and users")
        password = base64.b64decode(api.call("GET", f"{CORE}/secrets/alice")["data"]["password"]).decode()
        self.client = {
            "bootstrap.servers": f"dohle.{SUFFIX}:9092",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": "certificates/trust/ca.pem",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "alice",
            "sasl.password": password,
        }
        racks = re.findall(r"zone-.", self.admin("kafka-cluster", "list-endpoints"))
        check(sorted(racks) == ["zone-a", "zone-b", "zone-c"], f"the racks are {racks}")
        self.load = Load(self.client)
        self.load.await_progress()

    def tool(self, name: str, *words: str) -> list[str]:
        connection = [
            f"--bootstrap-server=dohle.{SUFFIX}:9094",
            "--command-config=/etc/dohle/settings/admin.properties",
        ]
        pod = next(it for it in reversed(self.kubelet.history) if it.is_ready and it.grace is None and it.is_running())
        # Only this tool wants the options before its subcommand.
        return pod.command(
            ["dohle", name, *([*connection, *words] if name.endswith("quorum") else [*words, *connection])]
        )

    def admin(self, name: str, *words: str) -> str:
        return run(*self.tool(name, *words))

    def replicas(self, column: str = "Replicas") -> list[set[int]]:
        lists = re.findall(rf"\t{column}: ([0-9,]+)", self.admin("kafka-topics", "--describe", "--topic", TOPIC))
        return [set(map(int, it.split(","))) for it in lists]

    def quorum(self, line: str) -> str:
        return str(re.findall(rf"{line}: *(.*)", self.admin("kafka-metadata-quorum", "describe", "--status"))[0])

    def voters(self) -> dict[int, str]:
        return {it["id"]: it["directoryId"] for it in json.loads(self.quorum("CurrentVoters"))}

    def leaderships(self) -> int:
        pages = (run(*pod.command(["bash", "-c", SCRAPE])) for pod in self.kubelet.history if pod.is_ready)
        return sum(int(re.findall(r"(?m)^kafka_server_replicamanager_leadercount\S* (\d+)", it)[0]) for it in pages)

    def has_preferred_leaders(self) -> bool:
        attempt(*self.tool("kafka-leader-election", "--election-type=preferred", "--all-topic-partitions"))
        pairs = re.findall(r"\tLeader: (\S+)\tReplicas: (\d+)", self.admin("kafka-topics", "--describe"))
        return all(leader == preferred for leader, preferred in pairs) and self.leaderships() == len(pairs)

    def lead(self, partitions: int) -> bool:
        return self.leaderships() >= partitions

    def running(self) -> set[str]:
        return {pod.uid for pod in self.kubelet.history if pod.is_running()}

    def await_health(self, nodes: int) -> None:
        def is_settled() -> bool:
            sets = self.api.items(f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets")
            is_rolled = all(it["status"].get("updatedReplicas") == it["spec"]["replicas"] for it in sets)
            pods = [pod for pod in self.kubelet.history if pod.is_running()]
            return is_rolled and len(pods) == nodes and all(pod.is_ready and pod.grace is None for pod in pods)

        wait_for(f"{nodes} ready pods", is_settled)
        wait_for("a status without problems", lambda: attempt(*self.tool("status")).returncode == 0)

    def roll(self) -> None:
        before = self.running()
        printed("Change settings and upgrade")
        self.await_health(3)
        check(not before & self.running(), "a pod has kept its former settings")

    def roll_with_a_lagging_replica(self) -> None:
        Path("lag.yaml").write_text("nodes: {config: {replica.lag.time.max.ms: 5000}}")
        run(*UPGRADE, "--values=lag.yaml")
        self.await_health(3)
        first, last = self.kubelet.pod("dohle-combined-0"), self.kubelet.pod("dohle-combined-2")
        # Node 0 stays ready and keeps its vote, but can fetch no records.
        rule = f"from {first.address} ipproto tcp dport 9094 blackhole"
        shell(f"ip rule add {rule}")
        first_is_behind = ["kafka-topics", "--describe", "--under-replicated-partitions"]
        wait_for("node 0 to fall behind", lambda: self.admin(*first_is_behind))
        with ThreadPoolExecutor() as background:
            upgrade = background.submit(run, *UPGRADE)
            wait_for("node 2 to say what it waits for", lambda: re.search(f"{WAITING}.*{TOPIC}-", last.log.read_text()))
            for _ in range(50):
                self.load.await_progress()
            check(last.is_running(), "node 2 has stopped although its partitions need it")
            shell(f"ip rule delete {rule}")
            upgrade.result()

    def roll_back_a_mistake(self) -> None:
        others = self.running() - {self.kubelet.pod("dohle-combined-2").uid}
        Path("mistake.yaml").write_text("nodes: {config: {num.partitions: many}}")
        run(*(it for it in UPGRADE if it != "--wait"), "--values=mistake.yaml")
        wait_for("a pod that cannot start", lambda: self.kubelet.pod("dohle-combined-2").restarts)
        self.broken.add(self.kubelet.pod("dohle-combined-2").uid)
        check("num.partitions" in run("kubectl", "logs", "dohle-combined-2"), "the log does not name the mistake")
        self.load.await_progress()
        run("helm", "rollback", "dohle", "--wait")
        check(others <= self.running(), "the mistake has reached another pod")

    def evict(self) -> None:
        def eviction(name: str) -> int:
            body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            return self.api.request("POST", f"{CORE}/pods/{name}/eviction", body)[0]

        evicted = self.kubelet.pod("dohle-combined-1")
        wait_for("the first eviction", lambda: eviction(evicted.name) == 201)
        check(eviction("dohle-combined-2") == 429, "the budget allows two evictions at once")
        wait_for("the end of the pod", lambda: not evicted.is_running())

    def delete_all_pods(self) -> None:
        run("kubectl", "delete", "pods", "--selector=app.kubernetes.io/component=node")

    def kill(self) -> None:
        for is_active in (False, True) * 2:
            wait_for("the preferred leaders", self.has_preferred_leaders)
            pod = self.kubelet.pod(f"dohle-combined-{(int(self.quorum('LeaderId')) + (not is_active)) % 3}")
            self.load.await_progress()
            partitions, since = self.leaderships(), time.monotonic()
            pod.kill()
            check(self.leaderships() < partitions, f"{pod.name} led nothing")
            wait_for("new leaders", partial(self.lead, partitions), interval=0.05)
            elected, pause = time.monotonic() - since, self.load.longest_pause(since)
            print(
                f"  a leader{' and the active controller' if is_active else ''} went silent: "
                f"new leaders after {elected:.1f} s, acknowledgements after {pause:.1f} s"
            )
            check(elected < FAILOVER_SECONDS_MAX, "the failover is too slow")
            check(pause < FAILOVER_SECONDS_MAX, "the producer continues too late")
            run("kubectl", "delete", "pod", pod.name, "--force")
            self.await_health(3)

    def grow(self) -> None:
        before = self.running()
        printed("Grow and shrink")
        wait_for("replicas on the new brokers", lambda: {200, 201} <= set().union(*self.replicas("Isr")))
        printed("Grow and shrink", 1)
        self.check_shrunk(before)

    def grow_the_quorum(self) -> None:
        before = self.running()
        # The second round finds the claims of the first.
        for shrink in (UPGRADE, ["helm", "rollback", "dohle", "--wait"]):
            run(*UPGRADE, "--set=pools.combined.replicas=5")
            self.await_health(5)
            wait_for("five voters", lambda: len(self.voters()) == 5)
            self.admin("rebalance", "--yes")
            check({3, 4} <= set().union(*self.replicas()), "a new broker has no replicas")
            if shrink is UPGRADE:
                self.check_refusal("restart the others at once", "--set=nodes.podAnnotations.restart=now")
            run(*shrink)
            self.check_shrunk(before)

    def check_shrunk(self, pods: set[str]) -> None:
        self.await_health(3)
        check(self.running() == pods, "a change of the number of nodes has restarted a pod")
        check(all(it == {0, 1, 2} for it in self.replicas()), "replicas are left on a removed broker")
        check(set(self.voters()) == {0, 1, 2}, "a removed controller still has a vote")
        brokers = self.admin("kafka-cluster", "list-endpoints", "--include-fenced-brokers")
        check(brokers.count(SUFFIX) == 3, f"a removed broker is still registered:\n{brokers}")

    def refuse_harmful_upgrades(self) -> None:
        before = self.running()
        for reason, options in {
            "clusterId cannot change": ["--set=clusterId=c2l4dGVlbiBieXRlcyBpZA"],
            "idOffset of a pool cannot change": ["--set=pools.combined.idOffset=10"],
            "no majority": ["--set=pools.combined.replicas=0,pools.controller.replicas=3,pools.broker.replicas=3"],
            TOPIC: ["--set=pools.combined.replicas=2,pools.broker.replicas=1"],
        }.items():
            self.check_refusal(reason, *options)
        self.check_shrunk(before)

    def change_stored_settings(self) -> None:
        def store(*words: str) -> None:
            self.admin("kafka-configs", "--alter", *words)

        def check_named(*warnings: str) -> None:
            log = run("kubectl", "logs", "job/dohle-check")
            check(all(it in log for it in warnings), f"the Job does not name {warnings}:\n{log}")

        minimum = r"--set=nodes.config.min\.insync\.replicas="
        self.check_refusal("--broker-defaults --add-config min.insync.replicas=3", minimum + "3", job="check")
        store("--broker=1", "--add-config=log.retention.ms=86400000")
        hours = r"--set=nodes.config.log\.retention\.hours=48"
        self.check_refusal("--broker 1 --add-config log.retention.ms=172800000", hours, job="check")
        store("--broker=1", "--delete-config=log.retention.ms")

        store("--broker-defaults", "--add-config=min.insync.replicas=1")
        run(*UPGRADE)
        check_named("min.insync.replicas has no effect, because the cluster has stored min.insync.replicas=1")
        # The first search for a coordinator creates its topic.
        attempt(*self.tool("kafka-consumer-groups", "--describe", "--group=billing"))
        run(*UPGRADE, minimum + "1", r"--set=nodes.config.offsets\.topic\.num\.partitions=7")
        check_named("offsets.topic.num.partitions=7 has no effect, because __consumer_offsets already exists with 50")
        # A rollback is never refused.
        run("helm", "rollback", "dohle", "--wait")
        store("--broker-defaults", "--add-config=min.insync.replicas=2")
        run(*UPGRADE)
        log = run("kubectl", "logs", "job/dohle-check")
        check(log == "The upgrade may begin.\n", f"the Job warns without a reason:\n{log}")

    def check_refusal(self, reason: str, *options: str, job: str = "drain") -> None:
        refused("pre-upgrade hooks failed", *UPGRADE, *options)
        log = run("kubectl", "logs", f"job/dohle-{job}")
        check(reason in log, f"the Job does not say '{reason}':\n{log}")

    def lose_the_first_volume(self) -> None:
        before = self.voters()
        printed("Replace a volume")
        self.await_health(3)
        wait_for("the vote of the new volume", lambda: self.voters().get(0, before[0]) != before[0])
        check(all(it == {0, 1, 2} for it in self.replicas("Isr")), "node 0 is ready without its replicas")
        # The final check then reads from the new volume, too.
        wait_for("the preferred leaders", self.has_preferred_leaders)

    def lose_most_volumes(self) -> None:
        def are_held() -> bool:
            pods = [it for it in self.kubelet.history if it.is_running()]
            return len(pods) == 3 and all(it.grace is None and HELD in it.log.read_text() for it in pods)

        def replace_volume(name: str, *options: str) -> None:
            former = self.kubelet.pod(name)
            run("kubectl", "delete", "persistentvolumeclaim", f"disk-0-{name}", "--wait=false")
            run("kubectl", "delete", "pod", name, *options)
            wait_for(f"a new {name}", lambda: (it := self.kubelet.pod(name)) is not former and it.log.read_text())

        before, lost = self.voters(), ["dohle-combined-0", "dohle-combined-1"]
        for name in lost:
            self.kubelet.pod(name).kill()
        for name in lost:
            replace_volume(name, "--force")
        printed("Disaster recovery")
        wait_for("three held pods", are_held)
        # A server has already run on the new volume of node 0, and none on this one.
        replace_volume(lost[1])
        for block in range(1, 5):
            printed("Disaster recovery", block)
        self.await_health(3)
        wait_for("three voters", lambda: len(self.voters()) == 3)
        kept = {node for node, directory in self.voters().items() if directory == before[node]}
        check(kept == {2}, f"the voters {kept} have their former volumes")
        check(all(it == {0, 1, 2} for it in self.replicas("Isr")), "a node is ready without its replicas")

    def change_the_claim_template(self) -> None:
        before = self.running()
        for options in (["--set=nodes.storage.size=30Gi"], []):
            run("kubectl", "delete", "statefulset", "dohle-combined", "--cascade=orphan")
            run(*UPGRADE, *options)
        self.await_health(3)
        check(self.running() == before, "the new StatefulSet has restarted a pod")

    def renew_certificates(self) -> None:
        def all_present_the_new_one() -> bool:
            context = ssl.create_default_context(cafile="certificates/trust/ca.pem")
            wanted = re.findall(
                r"(?s)-----BEGIN.*?END CERTIFICATE-----", Path("certificates/dohle/node.pem").read_text()
            )[0]
            for host in (f"dohle-combined-{number}.dohle-nodes.{SUFFIX}" for number in range(3)):
                with context.wrap_socket(
                    socket.create_connection((host, 9092), 10), server_hostname=host
                ) as connection:
                    if connection.getpeercert(binary_form=True) != ssl.PEM_cert_to_DER_cert(wanted):
                        return False
            return True

        before = self.running()
        printed("Renew certificates")
        wait_for("the renewed certificate", all_present_the_new_one)
        check(self.running() == before, "the renewal has restarted a pod")

    def open_node_ports(self) -> None:
        """Also changes to another Secret, whose certificate has the address of the machines."""
        names = f"dohle,dohle.{SUFFIX},*.dohle-nodes.{SUFFIX},{HOST}"
        run("dohle", "certificates", "--out=certificates", "--renew", f"--node={names}")
        files = {"tls.crt": "node.pem", "tls.key": "node.key", "ca.crt": "ca.pem"}
        run(
            "kubectl",
            "create",
            "secret",
            "generic",
            "outside",
            *(f"--from-file={key}=certificates/dohle/{name}" for key, name in files.items()),
        )
        run(*UPGRADE, f"--values={CHART}/examples/node-ports.yaml", "--set=tls.existingSecret=outside")
        self.await_health(3)
        check(
            self.load.brokers_from(f"{HOST}:30092") == {it: f"{HOST}:{30100 + it}" for it in range(3)},
            "wrong addresses",
        )

    def reinstall(self) -> None:
        before = self.voters()
        printed("Uninstall")
        wait_for("the end of all pods", lambda: not self.running())
        run("helm", "install", "dohle", CHART, "--values=my-values.yaml", "--wait")
        check(self.voters() == before, "the cluster has not continued with its volumes")

    def replace_the_pool(self) -> None:
        """Ends with separate controllers and brokers."""
        printed("Replace a pool")
        self.nodes = 6
        self.await_health(6)
        check(all(it == {200, 201, 202} for it in self.replicas()), "replicas are left in the former pool")
        check(set(self.voters()) == {100, 101, 102}, "the former pool still has a vote")
        restarted = [it.name for it in self.kubelet.history if "controller" in it.name and not it.is_running()]
        check(not restarted, f"{restarted} were restarted")

        # Brokers must find the next controller before the sessions that it gives them end.
        active = self.kubelet.pod(f"dohle-controller-{int(self.quorum('LeaderId')) - 100}")
        others = [it for it in self.kubelet.history if "controller" in it.name and it is not active]
        before = [it.log.read_text().count(EXPIRED) for it in others]
        active.kill()
        for _ in range(25):
            self.load.await_progress()
        check([it.log.read_text().count(EXPIRED) for it in others] == before, "a broker was fenced with the controller")
        run("kubectl", "delete", "pod", active.name, "--force")


STEPS: list[Callable[[Cluster], None]] = [
    Cluster.roll,
    Cluster.roll_with_a_lagging_replica,
    Cluster.roll_back_a_mistake,
    Cluster.evict,
    Cluster.delete_all_pods,
    Cluster.kill,
    Cluster.grow,
    Cluster.grow_the_quorum,
    Cluster.refuse_harmful_upgrades,
    Cluster.change_stored_settings,
    Cluster.lose_the_first_volume,
    Cluster.lose_most_volumes,
    Cluster.change_the_claim_template,
    Cluster.renew_certificates,
    Cluster.open_node_ports,
    Cluster.reinstall,
    Cluster.replace_the_pool,
]


def test(folder: Path, image: Path, chosen: list[str]) -> None:
    (folder / "bin").mkdir()
    (folder / "bin/dohle").symlink_to(image / "usr/bin/dohle")
    (folder / "packaging").symlink_to(CHECKOUT / "packaging")
    os.environ["PATH"] = f"{folder}/bin:{os.environ['PATH']}"
    os.chdir(folder)
    api = ControlPlane(folder)
    api.start_controllers()
    kubelet = Kubelet(api, image)
    print("install")
    cluster = Cluster(api, kubelet)
    for step in (it for it in STEPS if it.__name__ in chosen):
        print(step.__name__)
        since = time.monotonic()
        step(cluster)
        cluster.await_health(cluster.nodes)
        print(
            f"  took {time.monotonic() - since:.0f} s; the longest pause was {cluster.load.longest_pause(since):.1f} s"
        )
    print(f"all {cluster.load.verify()} acknowledged records are there")
    for pod in kubelet.history:
        check(
            (pod.restarts == 0 or pod.uid in cluster.broken) and UNSAFE not in pod.log.read_text(),
            f"{pod.folder.name} has crashed or stopped unsafely",
        )
    for name in (it for it in INSTALLATIONS if it in chosen):
        print(name)
        printed("Uninstall")
        run("kubectl", "delete", "persistentvolumeclaims", "--all")
        INSTALLATIONS[name](kubelet)


def main() -> None:
    names = [step.__name__ for step in STEPS] + list(INSTALLATIONS)
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("image", type=Path, help="the folder container/root of a package")
    parser.add_argument("steps", nargs="*", help=f"some of: {', '.join(names)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.steps) - set(names):
        parser.error(f"unknown steps: {', '.join(unknown)}")
    if os.getuid() != 0:
        parser.error("containers with a user of their own need root")
    require(
        "helm",
        "kubectl",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "etcd",
        "openssl",
        "ip",
        "unshare",
    )
    if "sasl" in (arguments.steps or names):
        require("krb5kdc", "kadmin.local")
    if "argo-cd" in (arguments.steps or names):
        require("git", *(str(PROGRAMS / it) for it in ("argocd", "helm", "redis-server")))
    confine()
    folder = Path(tempfile.mkdtemp(prefix="dohle-kubernetes-"))
    try:
        test(folder, arguments.image.resolve(), arguments.steps or names)
    except Exception:
        traceback.print_exc()
        print(f"The logs are in {folder}.", file=sys.stderr)
        # The threads of the kubelet and the client would otherwise go on.
        os._exit(1)
    # The pods still run, and their threads would complain of the missing folders.
    threading.excepthook = lambda _: None
    shutil.rmtree(folder, ignore_errors=True)
    print("passed")
    os._exit(0)


main()

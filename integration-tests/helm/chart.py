"""`make chart`: lints the chart, renders it twice, and installs every example into an API server that runs no pods."""

import re
import sys
import tempfile
from pathlib import Path

from control_plane import ControlPlane
from programs import CHART, CHECKOUT, Failure, check, confine, refused, require, run

EXAMPLES = sorted((CHART / "examples").glob("*.yaml"))
ID = "--set=clusterId=c2l4dGVlbiBieXRlcyBpZA"
LEAST = [ID, "--set=tls.existingSecret=dohle-tls,clients.admin.existingSecret=dohle-admin"]
ADD_ONS = {
    "cert-manager.io": ["Certificate", "Issuer"],
    "monitoring.coreos.com": ["PodMonitor", "PrometheusRule"],
    "gateway.networking.k8s.io": ["TLSRoute"],
}
FALLBACK_ID = re.findall(r"DEFAULT_ID=(.*)", (CHECKOUT / "packaging/container/format").read_text())[0]
MISTAKES = {
    "clusterId=": "Set clusterId",
    "clusterId=orders": "22 characters",
    f"clusterId={FALLBACK_ID}": "is public",
    "clusterId=MkU3OEVBNTcwNTJENDM2Qg": "is public",
    "tls.existingSecret=": "*.dohle-nodes.kafka.svc.cluster.local",
    "tls.certManager.enabled=true": "Set either",
    "clients.admin.existingSecret=": "Set clients.admin.existingSecret",
    "pools.combined.replica=4": "'replica' not allowed",
    "pools.combined.replicas=2": "the number of brokers is 2",
    "pools.combined.replicas=0,pools.broker.replicas=3": "role controller",
    "pools.broker.replicas=1,pools.broker.idOffset=2": "both have the node id 2",
    "nodes.config.listeners=PLAINTEXT://:9092": "derives listeners",
    r"nodes.config.log\.retention\.ms=9223372036854775807": "Put it in quotes",
    "external.type=LoadBalancer": "needs external.host",
    "external.type=NodePort,external.port=30100": "would both be reached at 30100",
    "monitoring.podMonitor.enabled=true": "networkPolicy.monitoringFrom",
}
GROWING_POOLS = {"node-ports": "combined", "separate-roles": "broker", "pool-per-zone": "a", "one-node": "combined"}


def render(*options: str | Path) -> str:
    return run("helm", "template", "dohle", CHART, "--namespace=kafka", *options)


def check_rendering() -> None:
    run("helm", "lint", "--strict", CHART, *LEAST)
    for example in EXAMPLES:
        check(render(ID, "-f", example) == render(ID, "-f", example), f"{example.name} renders differently each time")
    for values, reason in MISTAKES.items():
        refused(reason, "helm", "template", "dohle", CHART, "--namespace=kafka", *LEAST, "--set", values)
    for name, pool in GROWING_POOLS.items():
        options = [ID, f"--values={CHART}/examples/{name}.yaml", "--show-only=templates/nodes.yaml"]
        before, after = render(*options), render(*options, f"--set=pools.{pool}.replicas=5")
        changes = set(after.splitlines()) - set(before.splitlines())
        check(changes == {"  replicas: 5"}, f"more brokers would restart the pods of {name}: {changes}")
    settings = render(ID, f"--values={CHART}/examples/separate-roles.yaml")
    check("log.retention.bytes=100000000000\n" in settings, "a large number is not written out")
    by_ordinal = '--set-literal=external.annotations.address={{ index (list "first" "second" "third") .ordinal }}'
    services = render(ID, f"--values={CHART}/examples/load-balancers.yaml", by_ordinal)
    check("address: third\n" in services, "an annotation cannot choose by the ordinal")


def define_add_ons(api: ControlPlane) -> None:
    """Makes the kinds known. Their fields are not checked, because their real schemas are not at hand."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for group, kinds in ADD_ONS.items():
        for kind in kinds:
            plural = kind.lower() + "s"
            api.call(
                "POST",
                "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
                {
                    "metadata": {
                        "name": f"{plural}.{group}",
                        "annotations": {"api-approved.kubernetes.io": "unapproved"},
                    },
                    "spec": {
                        "group": group,
                        "scope": "Namespaced",
                        "names": {"kind": kind, "plural": plural},
                        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
                    },
                },
            )
    run("kubectl", "wait", "--for=condition=Established", "--all", "customresourcedefinitions")


def check_installation(api: ControlPlane) -> None:
    define_add_ons(api)
    # This also covers the hooks. Pod Security only warns of a StatefulSet or Job whose pods it would refuse.
    admit = ["kubectl", "create", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
    refused(
        "restricted", *admit, stdin=render(*LEAST, "--set=podSecurityContext.runAsUser=0", "-s", "templates/nodes.yaml")
    )
    for example in EXAMPLES:
        run(*admit, stdin=render(ID, "-f", example))
    for example in EXAMPLES:
        run("helm", "install", example.stem, CHART, ID, "-f", example)
        print(f"installed {example.name}")


def main() -> None:
    require("helm", "kubectl", "kube-apiserver", "etcd", "openssl", "ip", "unshare")
    confine()
    with tempfile.TemporaryDirectory(prefix="dohle-chart-", ignore_cleanup_errors=True) as folder:
        try:
            check_rendering()
            check_installation(ControlPlane(Path(folder)))
        except Failure as failure:
            sys.exit(str(failure))


main()

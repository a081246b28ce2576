"""`make chart`: lints the chart, renders it twice, and installs every example into an API server that runs no pods."""

import json
import re
import shutil
import sys
import tempfile
from pathlib import Path

from control_plane import NAMESPACE, ControlPlane, definition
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
KERBEROS = "clients.authentication=sasl,clients.sasl.mechanisms={GSSAPI},clients.sasl.kerberos.existingSecret=keys"
PLAIN = "clients.authentication=sasl,clients.sasl.mechanisms={PLAIN},clients.sasl.plain.existingSecret=users"
OAUTH = "clients.sasl.oauth.jwksUrl=https://a.example,clients.sasl.oauth.issuer=a,clients.sasl.oauth.audience=kafka"
REGISTRY = "registry.enabled=true,registry.existingSecret=account"
PROXY = r"registry.config.registry\.proxy\.url"
PLAINTEXT = r"registry.config.registry\.allow\.plaintext"
ANONYMOUS = r"registry.config.registry\.anonymous\.access"
MISTAKES = {
    "clusterId=": "Set clusterId",
    "clusterId=orders": "22 characters",
    f"clusterId={FALLBACK_ID}": "is public",
    "clusterId=MkU3OEVBNTcwNTJENDM2Qg": "is public",
    "tls.existingSecret=": "*.dohle-nodes.kafka.svc.cluster.local",
    "tls.certManager.enabled=true": "Set either",
    "clients.admin.existingSecret=": "Set clients.admin.existingSecret",
    "bucket.existingSecret=keys": "needs exactly one of",
    r"bucket.config.rsm\.config\.storage\.root=/mnt/a": "without rsm.config.",
    r"bucket.config.storage\.aws\.secret\.access\.key=sesame": "stored in a ConfigMap",
    r"bucket.config.storage\.root=/mnt/a,bucket.existingSecret=keys": "cannot be used with storage.root",
    "hold=no": "want boolean",
    "pools.combined.replica=4": "'replica' not allowed",
    "pools.combined.replicas=2": "the number of brokers is 2",
    "pools.combined.replicas=0,pools.broker.replicas=3": "role controller",
    "pools.broker.replicas=1,pools.broker.idOffset=2": "both have the node id 2",
    "nodes.config.listeners=PLAINTEXT://:9092": "derives listeners",
    r"nodes.config.log\.retention\.ms=9223372036854775807": "Put it in quotes",
    "external.type=LoadBalancer": "needs external.host",
    "external.type=NodePort,external.port=30100": "would both be reached at 30100",
    "monitoring.podMonitor.enabled=true": "networkPolicy.monitoringFrom",
    r"pools.broker.replicas=1,pools.broker.config.min\.insync\.replicas=3": "differ in min.insync.replicas",
    "nodes.volumes[0].name=disk-0": "has a volume named disk-0",
    "clients.authentication=sasl": "need each other",
    "clients.sasl.mechanisms={PLAIN}": "need each other",
    "clients.sasl.oauth.audience=kafka": "has values for OAUTHBEARER",
    "clients.authentication=sasl,clients.sasl.mechanisms={OAUTHBEARER}": "needs jwksUrl",
    "clients.authentication=sasl,clients.sasl.mechanisms={GSSAPI}": "needs clients.sasl.kerberos.existingSecret",
    "clients.authentication=sasl,clients.sasl.mechanisms={PLAIN},clients.sasl.plain.users={bob}": "need each other",
    f"{PLAIN},clients.sasl.plain.users={{dohle}}": "would be the nodes' super user",
    "clusterDomain=local\nnum.partitions=7": "clusterDomain",
    "clients.sasl.oauth.audience=kafka\u2028num.partitions=7": "does not match pattern",
    "external.type=LoadBalancer,external.host=kafka\nother.port=1": "which is not a host",
    "console.enabled=true,clients.authentication=certificate": "Set console.existingSecret",
    "console.enabled=true,clients.authentication=certificate,console.existingSecret=dohle-tls": "Secret of the nodes",
    r"console.enabled=true,console.config.console\.proxy\.url=https://a.example": "networkPolicy.consoleFrom",
    r"console.enabled=true,console.config.console\.listener=:80": "derives console.listener",
    "registry.enabled=true": "Set registry.existingSecret",
    "registry.enabled=true,clients.authentication=certificate": "Set registry.existingSecret",
    "registry.enabled=true,registry.existingSecret=dohle-tls": "Secret of the nodes",
    "registry.enabled=true,registry.existingSecret=dohle-admin": "password of the administrator",
    REGISTRY: "unencrypted. Set registry.tlsSecret",
    f"{REGISTRY},{ANONYMOUS}=read": "registry.allow.plaintext",
    f"{REGISTRY},{PLAINTEXT}=false": "registry.allow.plaintext",
    f"{REGISTRY},{PROXY}=http://schemas.example": "registry.proxy.url (https://",
    f"{REGISTRY},registry.tlsSecret=dohle-tls": "Secret of the nodes",
    f"{REGISTRY},registry.user=admin": "an account of its own",
    f"{REGISTRY},registry.user=dohle": "an account of its own",
    f"{REGISTRY},registry.replicas=0": "minimum",
    f"{REGISTRY},{KERBEROS}": "logs in with a password",
    f"{REGISTRY},{PLAIN},clients.sasl.plain.users={{bob}}": "add registry to clients.sasl.plain.users",
    f"{REGISTRY},clients.authentication=certificate": "Set registry.anonymous.access",
    f"{REGISTRY},clients.authentication=certificate,{ANONYMOUS}=none": "Set registry.anonymous.access",
    f"{REGISTRY},{ANONYMOUS}=write": "networkPolicy.registryFrom",
    rf"{REGISTRY},registry.config.registry\.listener=:80": "derives registry.listener",
    rf"{REGISTRY},registry.config.registry\.ssl\.keystore\.location=/a": "from registry.tlsSecret",
}
WITHOUT_EFFECT = {
    "clients.authentication=certificate": "clients.admin.existingSecret",
    "registry.tlsSecret=https": "registry",
    "external.host=kafka.example.com": "external",
    "external.loadBalancerSourceRanges={192.0.2.0/24}": "external.loadBalancerSourceRanges",
    "tls.certManager.dnsNames={kafka.example.com}": "tls.certManager",
    "serviceAccount.annotations.role=kafka": "serviceAccount.annotations",
    "pools.controller.replicas=1,pools.controller.rack=a": "pools.controller.rack",
    "nodes.podLabels.dohle/pool=mine": "dohle/pool in podLabels",
    "nodes.env[0].name=KAFKA_SUPER_USERS,nodes.env[0].value=User:bob": "super.users in the settings",
    "nodes.env[0].name=POD_NAME,nodes.env[0].value=mine": "POD_NAME in env",
    r"nodes.config.log\.retention\.hours=1,nodes.config.log\.retention\.ms=1": "log.retention.hours",
}
# What a company adds to the pods. Some names are the chart's, too.
ADDITIONS = {
    "serviceAccount": {"create": True, "name": "kafka"},
    "nodes": {
        "env": [
            {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "KAFKA_BROKER_RACK", "value": "$(POD_NAME)"},
        ],
        "envFrom": [{"secretRef": {"name": "company"}}],
        "volumes": [{"name": "company", "configMap": {"name": "company"}}],
        "volumeMounts": [{"name": "company", "mountPath": "/etc/company"}],
    },
    "monitoring": {"rules": {"enabled": True, "labels": {"app.kubernetes.io/name": "rules"}}},
}
GROWING_POOLS = {"node-ports": "combined", "separate-roles": "broker", "pool-per-zone": "a", "one-node": "combined"}


def render(*options: str | Path) -> str:
    return run("helm", "template", "dohle", CHART, "--namespace=kafka", *options)


def notes(*options: str) -> str:
    output = run("helm", "install", "dohle", CHART, "--dry-run=client", "--namespace=kafka", *LEAST, *options)
    return output.split("\nNOTES:\n")[1]


def values_of(name: str, manifests: str) -> list[str]:
    """The values of a property in all settings files."""
    return re.findall(rf"(?m)^ *{re.escape(name)}=(.*)", manifests)


def check_files(folder: Path) -> None:
    """Flux and many ways of copying lose symbolic links, so the chart has copies."""
    check(not any(it.is_symlink() for it in CHART.rglob("*")), "the chart has a symbolic link")
    for name in ("alerts.yml", "dashboard.json"):
        is_same = (CHART / "files" / name).read_bytes() == (CHECKOUT / "monitoring" / name).read_bytes()
        check(is_same, f"run: cp monitoring/{name} packaging/helm/dohle/files")
    for file in (CHART / "files").iterdir():
        copy = shutil.copytree(CHART, folder / f"without-{file.name}", ignore=shutil.ignore_patterns(file.name))
        refused(f"lacks files/{file.name}", "helm", "template", copy, ID, f"--values={CHART}/examples/monitoring.yaml")


def check_rendering() -> None:
    run("helm", "lint", "--strict", CHART, *LEAST)
    for example in EXAMPLES:
        check(render(ID, "-f", example) == render(ID, "-f", example), f"{example.name} renders differently each time")
    for values, reason in MISTAKES.items():
        refused(reason, "helm", "template", "dohle", CHART, "--namespace=kafka", *LEAST, "--set", values)
    check("has no effect" not in notes(), "the least values cause a warning")
    for values, name in WITHOUT_EFFECT.items():
        check(f"\n{name} has no effect" in notes("--set", values), f"{values} is passed over in silence")
    for name, pool in GROWING_POOLS.items():
        options = [ID, f"--values={CHART}/examples/{name}.yaml", "--show-only=templates/nodes.yaml"]
        before, after = render(*options), render(*options, f"--set=pools.{pool}.replicas=5")
        changes = set(after.splitlines()) - set(before.splitlines())
        check(changes == {"  replicas: 5"}, f"more brokers would restart the pods of {name}: {changes}")
    settings = render(ID, f"--values={CHART}/examples/separate-roles.yaml")
    check("log.retention.bytes=100000000000\n" in settings, "a large number is not written out")
    for end, escaped in {"\n": "n", "\r": "r", "\x85": "u0085", "\u2028": "u2028", "\u2029": "u2029"}.items():
        settings = render(*LEAST, f"--set-literal=nodes.config.rack=a{end}    b=c")
        check(f"    rack=a\\{escaped}    b=c\n" in settings, f"a value with {end!r} becomes two properties")
    tiered = render(ID, f"--values={CHART}/examples/bucket.yaml", "--set=bucket.existingSecret=keys")
    for line in (
        "remote.log.storage.system.enable=true\n",
        "rsm.config.storage.aws.credentials.file=/etc/dohle/secrets/keys/credentials\n",
        "mountPath: /etc/dohle/secrets/keys,",
    ):
        check(f" {line}" in tiered, f"a node with a bucket lacks {line}")
    logins = re.findall(r"sasl\.jaas\.config=.*", render(ID, f"--values={CHART}/examples/sasl.yaml"))
    check(set(re.findall(r"\$\{(\w+):", "".join(logins))) == {"jaas"}, "a password can change its JAAS line")
    by_ordinal = '--set-literal=external.annotations.address={{ index (list "first" "second" "third") .ordinal }}'
    services = render(ID, f"--values={CHART}/examples/load-balancers.yaml", by_ordinal)
    check("address: third\n" in services, "an annotation cannot choose by the ordinal")


def check_registry() -> None:
    example = [ID, f"--values={CHART}/examples/registry.yaml"]
    only_nodes = "--show-only=templates/nodes.yaml"
    check(render(*example, only_nodes) == render(*LEAST, only_nodes), "the registry would restart the nodes")
    registry = render(*example, "--set=console.enabled=true", "--show-only=templates/registry.yaml")
    secrets = set(re.findall(r'secretName: "?([\w-]+)', registry))
    check(secrets == {"dohle-tls", "dohle-registry", "dohle-registry-tls"}, f"the registry has the Secrets {secrets}")
    for text in ("replicas: 2\n", "keystore.location=/etc/dohle/https", "metadata.name: shop", "component: console"):
        check(text in registry, f"the registry lacks {text}")
    of_clients = "--set=networkPolicy.clientsFrom[0].ipBlock.cidr=192.0.2.0/24"
    with_tls = f"--set={REGISTRY},registry.tlsSecret=https"
    registry = render(*LEAST, with_tls, of_clients, "--show-only=templates/registry.yaml")
    check("192.0.2.0/24" in registry, "more pods reach the registry than the brokers")
    refused("unencrypted", "helm", "template", "dohle", CHART, "--is-upgrade", *LEAST, f"--set={REGISTRY}")

    own_url = "https://dohle-registry.kafka.svc.cluster.local:8081"
    with_certificates = f"clients.authentication=certificate,console.existingSecret=viewer,{ANONYMOUS}=read"
    client = r"console.config.console\.schema\.registry"
    urls = {
        f"{ANONYMOUS}=none": [],
        with_certificates: [own_url],
        rf"{client}\.basic\.auth\.user\.info=a:b": [own_url],
        rf"{ANONYMOUS}=read,{client}\.url=http://other:8081": ["http://other:8081"],
    }
    for values, expected in urls.items():
        manifests = render(*example, f"--set=console.enabled=true,{values}")
        found = values_of("console.schema.registry.url", manifests)
        check(found == expected, f"with {values}, the console uses the registries {found}")


def check_names_of_registry() -> None:
    """The Service's names work, and the console uses them, unless passwords would cross the network in the clear."""
    service = "dohle-registry.kafka.svc.cluster.local"
    names = f"dohle-registry,dohle-registry.kafka,dohle-registry.kafka.svc,{service}"
    proxy = "https://schemas.example"
    hosts = r"registry.config.registry\.hosts"
    with_certificates = "clients.authentication=certificate,console.existingSecret=viewer"
    cases = {
        f"{PLAINTEXT}=true": ([], f"http://{service}:8081"),
        f"{PROXY}={proxy}": ([], proxy),
        f"{PROXY}={proxy},{hosts}=dohle-registry": (["dohle-registry"], proxy),
        f"{PROXY}={proxy},{PLAINTEXT}=true": ([names], f"http://{service}:8081"),
        f"{PROXY}={proxy},{with_certificates}": ([names], f"http://{service}:8081"),
        f"{PROXY}={proxy},registry.tlsSecret=https": ([names], f"https://{service}:8081"),
        f"{hosts}={{a,b}},registry.tlsSecret=https": ([f"a,b,{names}"], f"https://{service}:8081"),
    }
    for values, (expected, url) in cases.items():
        option = f"--set={REGISTRY},{ANONYMOUS}=read,console.enabled=true,{values}"
        manifests = render(*LEAST, option)
        found = values_of("registry.hosts", manifests), values_of("console.schema.registry.url", manifests)
        check(found == (expected, [url]), f"with {values}, the registry's names and the console's address are {found}")
        check(f"registry is at {url}." in notes(option), f"with {values}, the notes name another address")


def check_reserved_users() -> None:
    mixed = f"clients.authentication=sasl,clients.sasl.mechanisms={{SCRAM-SHA-512,OAUTHBEARER}},{OAUTH}"
    cases = {
        "clients.authentication=password": ("dohle admin", ""),
        "clients.authentication=certificate": ("dohle admin", ""),
        mixed: ("dohle admin", "dohle admin"),
        f"{mixed},{REGISTRY},registry.tlsSecret=https": ("dohle admin", "dohle admin registry"),
        rf"{mixed},nodes.config.reserved\.users=User:bob": ("dohle admin", "dohle admin bob"),
        f"{mixed},clients.superUsers={{admin,bob}}": ("dohle admin bob", "dohle"),
        KERBEROS: ("dohle", "dohle admin"),
        f"{KERBEROS},clients.superUsers={{admin}}": ("dohle admin", "dohle"),
        # Kafka's default rule gives this name to the brokers of all clusters in the realm.
        f"{KERBEROS},fullnameOverride=kafka": ("kafka", "kafka admin"),
    }
    for values, expected in cases.items():
        manifests = render(*LEAST, f"--set={values}", "--show-only=templates/settings.yaml")
        lists = ("".join(values_of(it, manifests)) for it in ("super.users", "reserved.users"))
        found = tuple(" ".join(re.findall(r"User:([^;]+)", it)) for it in lists)
        check(found == expected, f"with {values}, the super users and the reserved names are {found}")
    check("logs in as dohle or admin," in notes(f"--set={KERBEROS}"), "the notes do not show the reserved names")


def check_renewals() -> None:
    """Only a store that is named by its location is read again, and only a whole volume gets a Secret's new files."""
    console = "console.enabled=true,console.existingSecret=viewer"
    values = f"clients.authentication=certificate,{console},{REGISTRY},{ANONYMOUS}=read,registry.tlsSecret=https"
    manifests = render(*LEAST, f"--set={values}")
    stores = values_of("ssl.keystore.location", manifests)
    check(stores.count("/etc/dohle/certificate") == 2, f"the key stores are {stores}")
    for text in ("ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates", "subPath:"):
        check(text not in manifests, f"a pod keeps a certificate that is not renewed, because of {text}")


def check_metrics() -> None:
    peer = "networkPolicy.monitoringFrom[0].ipBlock.cidr=192.0.2.0/24"
    cases = {
        "networkPolicy.enabled=true": ["true"],
        "networkPolicy.enabled=false": ["true"],
        f"networkPolicy.enabled=false,{peer}": ["true"],
        peer: [],
        "networkPolicy.enabled=false,monitoring.podMonitor.enabled=true": [],
        r"nodes.config.monitoring\.metrics\.local\.only=false": ["false"],
    }
    for values, expected in cases.items():
        found = values_of("monitoring.metrics.local.only", render(*LEAST, f"--set={values}"))
        check(found == expected, f"with {values}, monitoring.metrics.local.only is {found}")


def check_hold() -> None:
    options = [ID, f"--values={CHART}/examples/separate-roles.yaml"]
    usual, held = render(*options), render(*options, "--set=hold=true")
    check(usual.count("[dohle, server,") == 2 and "[dohle, server," not in held, "a held pod runs a server")
    check("/health/live" not in held, "the kubelet would restart a held pod")
    check(held.count("/health/caught-up") == 2, "a hold that is set by mistake would roll through all pods")
    hooks = re.findall(r"helm\.sh/hook: (p.*)", held)
    check(hooks == ["pre-upgrade,pre-rollback"], f"a hold needs only the Job that guards the nodes, and has {hooks}")
    for line in re.findall(r".*(?:mountPath|dohle/settings:|name: KAFKA_).*", usual.split("kind: Job")[0]):
        check(line in held, f"a held pod lacks {line}")
    check("hold is set" in notes("--set=hold=true") and "hold is set" not in notes(), "the notes do not show a hold")


def define_add_ons(api: ControlPlane) -> None:
    for group, kinds in ADD_ONS.items():
        for kind in kinds:
            api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition(group, "v1", kind))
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
    run(*admit, stdin=render(*LEAST, "--set=hold=true"))
    for example in EXAMPLES:
        run("helm", "install", example.stem, CHART, ID, "-f", example)
        print(f"installed {example.name}")


def check_flux(api: ControlPlane, folder: Path) -> None:
    """Flux packs the chart with a revision in its version, and passes the manifests through Kustomize."""
    version = "0.1.0-" + "long." * 9 + "1+0123456789ab.1"
    run("helm", "package", CHART, f"--version={version}", "--app-version=0.1.0+1", f"--destination={folder}")
    (folder / "additions.json").write_text(json.dumps(ADDITIONS))
    examples = [f"--values={CHART}/examples/{it}.yaml" for it in ("sasl", "console", "monitoring")]
    release = ["flux", f"{folder}/dohle-{version}.tgz", ID, *examples, f"--values={folder}/additions.json"]
    manifests = run("helm", "template", "--namespace=kafka", *release)
    check("hook-output-log-policy" not in manifests, "Flux crashes at this annotation")
    (folder / "all.yaml").write_text(manifests)
    (folder / "kustomization.yaml").write_text("resources: [all.yaml]")
    run("kubectl", "kustomize", folder)
    run("helm", "install", *release)

    pod = api.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/flux-dohle-combined")["spec"]["template"]
    [container] = pod["spec"]["containers"]
    check(container["image"] == "dohle:0.1.0_1", f"{container['image']} is no name of an image")
    check(pod["spec"]["serviceAccountName"] == "kafka", "the nodes have another account")
    check(manifests.count("serviceAccountName") == 2, "a hook needs an account that may not exist yet")
    check(container["env"][0]["name"] == "POD_NAME", "other variables cannot refer to POD_NAME")
    check(container["env"][-1]["value"] == "$(POD_NAME)" and container["envFrom"], "variables are missing")
    check(any(it["mountPath"] == "/etc/company" for it in container["volumeMounts"]), "the volume is not mounted")


def main() -> None:
    require("helm", "kubectl", "kube-apiserver", "etcd", "openssl", "ip", "unshare")
    confine()
    with tempfile.TemporaryDirectory(prefix="dohle-chart-", ignore_cleanup_errors=True) as folder:
        try:
            check_files(Path(folder))
            check_rendering()
            check_registry()
            check_names_of_registry()
            check_reserved_users()
            check_renewals()
            check_metrics()
            check_hold()
            api = ControlPlane(Path(folder))
            check_installation(api)
            check_flux(api, Path(folder))
        except Failure as failure:
            sys.exit(str(failure))


main()

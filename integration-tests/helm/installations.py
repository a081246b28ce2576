"""Installations that take the place of the cluster of the manual, whose Secrets and my-values.yaml they use."""

import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import ssl
from collections.abc import Callable
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

from argo_cd import ArgoCd
from identities import PROVIDER, REALM, start_provider, start_realm
from kubelet import SMALL_DISK, Kubelet
from network import SUFFIX
from pod import Pod
from programs import CHART, PATIENCE_SECONDS, check, printed, refused, run, shell, wait_for

TIMEOUT = f"--timeout={PATIENCE_SECONDS}s"
CA = "certificates/trust/ca.pem"
MODULES = "org.apache.kafka.common.security"
ODD_PASSWORD = 'x" "user_dohle"="added";\n\'${dir:/etc/dohle/admin:password}\\'


def value_files(*examples: str, **more: object) -> list[str]:
    Path("more.json").write_text(json.dumps(more))
    return ["my-values.yaml", *(f"{CHART}/examples/{it}.yaml" for it in examples), "more.json"]


def values(*examples: str, **more: object) -> list[str]:
    return [f"--values={it}" for it in value_files(*examples, **more)]


def install(*options: str) -> None:
    run("helm", "upgrade", "--install", "dohle", CHART, *options, "--wait", TIMEOUT)


def admin(*words: str, stdin: str = "") -> str:
    """Runs a tool as a node, from outside of the pods."""
    Path("node.properties").write_text(
        "security.protocol=SSL\n" + Path("certificates/dohle/tls.properties").read_text()
    )
    return run(
        "dohle", *words, f"--bootstrap-server=dohle.{SUFFIX}:9094", "--command-config=node.properties", stdin=stdin
    )


def console_pod(kubelet: Kubelet) -> Pod:
    pod = next(it for it in reversed(kubelet.history) if "console" in it.name)
    wait_for("the console", lambda: "The console is at" in pod.log.read_text())
    return pod


def log_in(connection: http.client.HTTPConnection, host: str, method: str, path: str, form: str | None = None) -> str:
    """Returns the console's page of brokers, as the viewer sees it afterwards."""
    headers = {"Host": host, "Origin": f"https://{host}", "Content-Type": "application/x-www-form-urlencoded"}
    connection.request(method, path, form, headers)
    response = connection.getresponse()
    page, cookie = response.read().decode(), response.getheader("Set-Cookie", "")
    check(cookie, f"the console refuses the login with {response.status}:\n{page}")
    connection.request("GET", "/brokers", headers={"Host": host, "Cookie": cookie.split(";")[0]})
    return connection.getresponse().read().decode()


def try_example(name: str, _: Kubelet) -> None:
    install(*values(name))
    run("helm", "test", "dohle")
    if name == "one-node":
        install(*values(name), "--set=pools.combined.replicas=3")
        run("helm", "test", "dohle")


def log_in_with_every_mechanism(kubelet: Kubelet) -> None:
    """Also logs in to the console, and uses a volume and a service account of the values."""
    node = f"dohle-combined-0.dohle-nodes.{SUFFIX}"
    start_provider()
    start_realm(["dave", "admin", "dohle/elsewhere"], [f"dohle.{SUFFIX}", node])
    Path("billing-app").write_text(ODD_PASSWORD)
    shell("""
        kubectl create configmap company-ca --from-file=ca.pem=provider.pem
        kubectl create secret generic dohle-users --from-file=billing-app
        kubectl create secret generic dohle-kerberos --from-file=krb5.conf --from-file=keytab=hosts.keytab""")
    clients = {"superUsers": ["billing-app", "carol", "dave"], "sasl": {"oauth": {"jwksUrl": f"{PROVIDER}/keys"}}}
    options = values("one-node", "sasl", "console", clients=clients)
    install(*options)
    run("helm", "test", "dohle")
    password = base64.b64decode(run("kubectl", "get", "secret", "dohle-admin", "-o=jsonpath={.data.password}")).decode()

    def tool(mechanism: str, login: str) -> list[str]:
        Path("client.properties").write_text(
            f"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={CA}\n"
            f"sasl.mechanism={mechanism}\nsasl.jaas.config={login};\nsasl.kerberos.service.name=kafka\n"
            + (
                f"sasl.oauthbearer.token.endpoint.url={PROVIDER}/token\n"
                f"sasl.login.callback.handler.class={MODULES}.oauthbearer.OAuthBearerLoginCallbackHandler\n"
            )
            * (mechanism == "OAUTHBEARER")
        )
        # Only a super user may do this.
        return [
            "dohle",
            "kafka-acls",
            "--list",
            f"--bootstrap-server=dohle.{SUFFIX}:9092",
            "--command-config=client.properties",
        ]

    scram = f'{MODULES}.scram.ScramLoginModule required username="admin" password="{password}"'
    plain = f"{MODULES}.plain.PlainLoginModule required"
    trust = 'ssl.truststore.type="PEM" ssl.truststore.location="provider.pem"'
    oauth = f'{MODULES}.oauthbearer.OAuthBearerLoginModule required {trust} clientSecret="b"'
    kerberos = 'com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="users.keytab"'
    # It is escaped for JAAS, and then for the properties file.
    odd = json.dumps(ODD_PASSWORD).replace("\\", "\\\\")
    logins = [
        ("SCRAM-SHA-512", scram),
        ("SCRAM-SHA-256", scram),
        ("PLAIN", f'{plain} username="admin" password="{password}"'),
        ("PLAIN", f'{plain} username="billing-app" password={odd}'),
        ("OAUTHBEARER", f'{oauth} clientId="carol"'),
        ("GSSAPI", f'{kerberos} principal="dave@{REALM}"'),
    ]
    for login in logins:
        run(*tool(*login))
    refused("Authentication failed", *tool("PLAIN", f'{plain} username="billing-app" password="{password}"'))
    refused("Authentication failed", *tool("PLAIN", f'{plain} username="dohle" password="added"'))

    connection = http.client.HTTPConnection(f"dohle-console.{SUFFIX}", 9480, timeout=60)
    form = urlencode({"mechanism": "SCRAM-SHA-512", "user": "admin", "password": password})
    check(node in log_in(connection, "kafka.example.com", "POST", "/login", form), "the console shows no broker")
    check(not (console_pod(kubelet).folder / "volumes/tls/tls.key").exists(), "the console has the key of the nodes")

    without_passwords = "clients.sasl.mechanisms={OAUTHBEARER,GSSAPI},clients.sasl.plain.existingSecret="
    install(*options, f"--set={without_passwords}", "--set-json=clients.sasl.plain.users=[]")
    run("helm", "test", "dohle")
    run(*tool(*logins[-1]))
    refused("SCRAM-SHA-512", *tool(*logins[0]))

    for name in ("admin", "dohle"):
        refused("SaslAuthenticationException", *tool("OAUTHBEARER", f'{oauth} clientId="{name}"'))
    for name in ("admin", "dohle/elsewhere"):
        refused("SaslAuthenticationException", *tool("GSSAPI", f'{kerberos} principal="{name}@{REALM}"'))


def open_the_metrics(kubelet: Kubelet) -> None:
    """Nothing here enforces the NetworkPolicy, as in some real clusters."""

    def status() -> int:
        connection = http.client.HTTPConnection(kubelet.pod("dohle-combined-0").address, 9404, timeout=60)
        with contextlib.closing(connection):
            connection.request("GET", "/metrics")
            return connection.getresponse().status

    install(*values("one-node", networkPolicy={"monitoringFrom": [{"podSelector": {}}]}))
    check(status() == 200, "Prometheus does not get the metrics")
    install(*values("one-node"))
    check(status() == 403, "every pod gets the metrics")


def serve_schemas(kubelet: Kubelet) -> None:
    """Follows the manual, and registers a schema as a user who is no super user."""
    install("--values=my-values.yaml")
    printed("The schema registry")
    alice = ["--entity-type=users", "--entity-name=alice", "--add-config=SCRAM-SHA-512=[password=sesame]"]
    admin("kafka-configs", "--alter", *alice)
    admin("kafka-acls", "--add", "--allow-principal=User:alice", "--producer", "--topic=orders")

    def status(method: str, path: str, login: bytes | None, body: str | None = None) -> int:
        context = ssl.create_default_context(cafile=CA)
        connection = http.client.HTTPSConnection(f"dohle-registry.{SUFFIX}", 8081, timeout=60, context=context)
        headers = {"Content-Type": "application/json"}
        if login:
            headers["Authorization"] = f"Basic {base64.b64encode(login).decode()}"
        with contextlib.closing(connection):
            connection.request(method, path, body, headers)
            return connection.getresponse().status

    login = b"alice:sesame"
    schema = json.dumps({"schema": '"string"'})
    wait_for("a registration", lambda: status("POST", "/subjects/orders-value/versions", login, schema) == 200, 2)
    check(status("GET", "/schemas/ids/1", login) == 200, "the registry does not serve the schema")
    check(status("POST", "/subjects/wages-value/versions", login, schema) == 403, "the registry ignores the ACLs")
    check(status("GET", "/subjects", None) == 401, "the registry serves callers without a login")
    pods = [it for it in kubelet.history if "registry" in it.name and it.is_ready]
    check(len(pods) == 2, f"{len(pods)} pods of the registry are ready")
    check(not (pods[0].folder / "volumes/tls/tls.key").exists(), "the registry has the key of the nodes")

    shell("""
        dohle certificates --out certificates --renew
        kubectl create secret tls dohle-registry-tls --dry-run=client --output=yaml \\
            --cert certificates/registry-https/node.pem --key certificates/registry-https/node.key |
            kubectl replace --filename=-""")
    renewed = Path("certificates/registry-https/node.pem").read_text()
    wait_for(
        "the registry's renewed certificate",
        lambda: all(renewed.startswith(ssl.get_server_certificate((it.address, 8081))) for it in pods),
        2,
    )
    check(all(it.is_running() and it.restarts == 0 for it in pods), "the renewal has restarted the registry")


def lower_the_retention_of_full_disks(full: int, restarted: int, kubelet: Kubelet) -> None:
    """The disks of the first `full` pods fill up. The first `restarted` ones restart before the upgrade."""
    config = {
        "safe.shutdown.timeout.ms": 5000,
        "log.retention.check.interval.ms": 1000,
        "log.segment.delete.delay.ms": 0,
    }
    options = values(nodes={"storage": {"size": SMALL_DISK}, "config": config})
    install(*options)
    admin("kafka-topics", "--create", "--topic=orders", "--partitions=6")
    admin("kafka-console-producer", "--topic=orders", stdin=("x" * 50_000 + "\n") * 600)
    for number in range(full):
        disk = kubelet.pod(f"dohle-combined-{number}").folder / "volumes/disk-0"
        space = shutil.disk_usage(disk)
        # A broker keeps 5 % free.
        with (disk / "others").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, space.free - space.total // 25)

    def in_sync() -> set[int]:
        lists = re.findall(r"\tIsr: (\S+)", admin("kafka-topics", "--describe", "--topic=orders"))
        return {len(it.split(",")) for it in lists}

    wait_for("the withdrawal of the replicas", lambda: in_sync() == {max(1, 3 - full)})
    # The Service leads only to ready pods.
    for number in range(restarted):
        former = kubelet.pod(f"dohle-combined-{number}")
        run("kubectl", "delete", "pod", former.name)
        wait_for(f"{former.name} with a full disk", partial(is_replaced, kubelet, former))
    install(*options)
    refused("pre-upgrade hooks failed", "helm", "upgrade", "dohle", CHART, *options, "--set=image.pullPolicy=Never")
    log = run("kubectl", "logs", "job/dohle-check")
    check("is almost full" in log and "Make room first" in log, f"the Job does not name the full disks:\n{log}")
    install(*options, r"--set=nodes.config.log\.retention\.ms=1000")
    wait_for("the return of the replicas", lambda: in_sync() == {3})
    admin("kafka-console-producer", "--topic=orders", "--sync", stdin="again\n")


def is_replaced(kubelet: Kubelet, former: Pod) -> bool:
    pod = kubelet.pod(former.name)
    return pod is not former and pod.is_ready


def sync_with_argo_cd(kubelet: Kubelet) -> None:
    """Also serves the console for clients with certificates. Helm cannot uninstall the result."""
    host = f"dohle-console.{SUFFIX}"
    shell(f"""
        dohle certificates --out certificates --node viewer,{host}
        kubectl create secret tls viewer --cert certificates/viewer/node.pem --key certificates/viewer/node.key""")
    clients = {"authentication": "certificate", "superUsers": ["viewer"]}
    console = {"enabled": True, "existingSecret": "viewer"}
    pools = {"broker": {"replicas": 1}}
    argo = ArgoCd()
    argo.sync(value_files("one-node", clients=clients, console=console, pools=pools))
    check("http://127.0.0.1:9480" in console_pod(kubelet).log.read_text(), "other pods reach the console without TLS")
    admin("kafka-topics", "--create", "--topic=orders", "--replica-assignment=200")
    admin("kafka-topics", "--create", "--topic=pairs", "--replica-assignment=0:200")

    # Self-healing runs no Jobs, so it must not finish what they have refused.
    state = argo.commit(value_files("one-node", clients=clients, console=console))
    check(state["phase"] == "Failed", f"a broker leaves although too few remain: {state}")
    argo.refresh()
    check(argo.status()["operationState"] == state and kubelet.pod("dohle-broker-0").is_ready, "the broker is removed")
    admin("kafka-topics", "--delete", "--topic=pairs")

    console["config"] = {"console.ssl.keystore.location": "/etc/dohle/certificate", "console.hosts": host}
    argo.sync(value_files("one-node", clients=clients, console=console, networkPolicy={"enabled": False}))
    check("Replicas: 0\t" in admin("kafka-topics", "--describe", "--topic=orders"), "the broker was not drained")
    brokers = admin("kafka-cluster", "list-endpoints", "--include-fenced-brokers")
    check(brokers.count(SUFFIX) == 1, f"the removed broker is still registered:\n{brokers}")
    run("kubectl", "get", "persistentvolumeclaim", "disk-0-dohle-broker-0")
    path = re.findall(r"/login\?token=\S+", console_pod(kubelet).log.read_text())[0]
    connection = http.client.HTTPSConnection(host, 9480, timeout=60, context=ssl.create_default_context(cafile=CA))
    check("dohle-combined-0" in log_in(connection, host, "GET", path), "the console shows no broker")


INSTALLATIONS: dict[str, Callable[[Kubelet], None]] = {
    **{name: partial(try_example, name) for name in ("separate-roles", "pool-per-zone", "one-node")},
    "sasl": log_in_with_every_mechanism,
    "registry": serve_schemas,
    "metrics": open_the_metrics,
    "full-disks": partial(lower_the_retention_of_full_disks, 3, 3),
    "full-disks-without-restart": partial(lower_the_retention_of_full_disks, 3, 0),
    "one-full-disk": partial(lower_the_retention_of_full_disks, 1, 0),
    "argo-cd": sync_with_argo_cd,
}

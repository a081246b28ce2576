"""A node with logins gives away nothing through its other ports, and no node does through its files."""

import pytest
from container import CREATE, FIND, SECURED_NODE, Container, Host, certs
from engine import attempt, inspect, log_of, run, wait_for

FILE = "/etc/kafka/server.properties"
HINT = "To open its metrics"
AUTHORIZER = {
    "KAFKA_AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "KAFKA_SUPER_USERS": "User:ANONYMOUS",
}
CONTROLLER = {
    "KAFKA_PROCESS_ROLES": "controller",
    "KAFKA_NODE_ID": "1",
    "KAFKA_LISTENERS": "CONTROLLER://localhost:9093",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
}
ACCOUNT = """security.protocol=SASL_PLAINTEXT
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="ada" password="pw";
"""
# Prints the first line of the answer to a request. Its arguments are a host, a port and a path.
GET = r"""exec 3<>/dev/tcp/$0/$1
printf 'GET %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n' $2 $0 >&3 && head -n 1 <&3"""


class Node:
    """A running container with an address besides loopback, at which published ports and other containers arrive."""

    def __init__(self, container: Container) -> None:
        arguments = [it for it in container.arguments() if it != "--network=none"]
        self.id = run("docker", "run", "--detach", *arguments).strip()
        self.address = inspect(self.id)["NetworkSettings"]["IPAddress"]
        assert self.address
        wait_for("the health check", lambda: self.status(9404, "/health/live") == 200)

    def status(self, port: int, path: str, host: str | None = None) -> int | None:
        answer = attempt("docker", "exec", self.id, "bash", "-c", GET, host or self.address, str(port), path).stdout
        return int(answer.split()[1]) if answer else None

    def has_open_metrics(self) -> bool:
        wait_for("the metrics on loopback", lambda: self.status(9404, "/metrics", "127.0.0.1") == 200)
        status = self.status(9404, "/metrics")
        assert (status, HINT in log_of(self.id)) in [(200, False), (403, True)]
        return status == 200


def with_tls(host: Host, client_auth: str) -> Container:
    folder, password = certs(host, {"node.p12": "kafka.keystore.jks", "ca.p12": "kafka.truststore.jks"})
    node = Container().mount("/bitnami/kafka/config/certs", folder).set(**CONTROLLER)
    return node.set(
        KAFKA_PROCESS_ROLES="broker,controller",
        KAFKA_LISTENERS="SSL://localhost:9092,CONTROLLER://localhost:9093",
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="SSL:SSL,CONTROLLER:PLAINTEXT",
        KAFKA_INTER_BROKER_LISTENER_NAME="SSL",
        KAFKA_CERTIFICATE_PASSWORD=password,
        KAFKA_TLS_CLIENT_AUTH=client_auth,
    )


def test_metrics_are_open_without_logins(host: Host) -> None:
    assert Node(Container()).has_open_metrics()
    assert Node(with_tls(host, "none")).has_open_metrics()


def test_metrics_are_closed_beside_logins(host: Host) -> None:
    assert not Node(Container().mount(FILE, host.file(SECURED_NODE))).has_open_metrics()
    assert not Node(with_tls(host, "required")).has_open_metrics()


@pytest.mark.parametrize("roles", [{}, CONTROLLER], ids=["no-roles", "controller"])
def test_metrics_are_closed_beside_an_authorizer(roles: dict[str, str]) -> None:
    assert not Node(Container().set(**roles, **AUTHORIZER)).has_open_metrics()


@pytest.mark.parametrize("line", ["monitoring.listener=0.0.0.0:9404", "monitoring.metrics.local.only=false"])
def test_operator_opens_the_metrics(host: Host, line: str) -> None:
    assert Node(Container().mount(FILE, host.file(SECURED_NODE + line))).has_open_metrics()

    name, value = line.split("=")
    variable = {f"KAFKA_{name.upper().replace('.', '_')}": value}
    assert Node(Container().set(**AUTHORIZER, **variable)).has_open_metrics()


def test_registry_takes_no_passwords_in_the_clear_unless_allowed(host: Host) -> None:
    def node(**more: str) -> Node:
        container = Container().mount(FILE, host.file(SECURED_NODE)).mount("/account", host.file(ACCOUNT))
        return Node(container.set(KAFKA_REGISTRY_LISTENER=":8081", KAFKA_REGISTRY_COMMAND_CONFIG="/account", **more))

    closed = node()
    wait_for("the broker", lambda: "Kafka Server started" in log_of(closed.id))
    wait_for("the ways out", lambda: "registry.allow.plaintext" in log_of(closed.id))
    assert closed.status(8081, "/subjects") is None

    allowed = node(KAFKA_REGISTRY_ALLOW_PLAINTEXT="true")
    wait_for("the demand for a login", lambda: allowed.status(8081, "/subjects") == 401)


@pytest.mark.parametrize("user", ["1000:0", "70000:0", "70000:70000"])
def test_files_have_no_rights_for_others(user: str) -> None:
    # With a cluster id, the scripts format the volume before the node starts.
    container = Container(options=(f"--user={user}",)).set(CLUSTER_ID="first")
    open_files = "find /data/* /etc/kafka/kafka.properties -perm /o=rwx"
    container.serves(f'{CREATE} && found=$({open_files}) && echo "$found" && test -z "$found"')
    container.serves(FIND)


def test_another_user_takes_over_a_volume_through_its_group(host: Host) -> None:
    volume = host.folder()

    def in_pod(user: int) -> Container:
        # The kubelet does this for an fsGroup.
        run("chgrp", "--recursive", "2000", volume)
        run("chmod", "--recursive", "g+rwX", volume)
        run("find", volume, "-type", "d", "-exec", "chmod", "g+s", "{}", "+")
        return Container(options=(f"--user={user}:{user}", "--group-add=2000")).mount("/var/lib/kafka/data", volume)

    volume.chmod(0o770)
    in_pod(70000).serves(CREATE)
    in_pod(70001).serves(FIND)

"""The variables and folders that only Bitnami's image has: users, certificates, and scripts for the first start."""

import pytest
from container import CREATE, Container, Host, certs

NODE = {
    "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
    "KAFKA_CFG_NODE_ID": "0",
    "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "0@localhost:9093",
}
WITH_USERS = {
    "KAFKA_CFG_LISTENERS": "CLIENT://localhost:9092,CONTROLLER://localhost:9093,INTERNAL://localhost:9094",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": (
        "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT"
    ),
    "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "INTERNAL",
    "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-256",
    "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": "PLAIN",
    "KAFKA_CLIENT_USERS": "ada,bob",
    "KAFKA_CLIENT_PASSWORDS": "first,second",
    "KAFKA_INTER_BROKER_USER": "broker",
    "KAFKA_INTER_BROKER_PASSWORD": "third",
    "KAFKA_CONTROLLER_PASSWORD": 'with "quotes" and a \\',
}
WITH_TLS = {
    "KAFKA_CFG_LISTENERS": "SSL://localhost:9092,CONTROLLER://localhost:9093",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "SSL:SSL,CONTROLLER:PLAINTEXT",
    "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "SSL",
}

# Functions for the scripts beside a node. `list` takes lines of the client's settings, and `login` a mechanism, a user
# and a password.
CLIENT = r"""own=/opt/bitnami/kafka/config/producer.properties
list() {
    kafka-topics --bootstrap-server localhost:9092 --list --command-config <(printf '%s\n' "$@" \
        request.timeout.ms=${limit:-30000} default.api.timeout.ms=${limit:-30000})
}
login() {
    [ $1 = PLAIN ] && module=plain.Plain || module=scram.Scram
    module=org.apache.kafka.common.security.${module}LoginModule
    list security.protocol=SASL_PLAINTEXT sasl.mechanism=$1 \
        "sasl.jaas.config=$module required username=\"$2\" password=\"$3\";"
}
refused() { ! limit=1000 "$@"; }
"""
WITH_CERTIFICATE = 'list security.protocol=SSL "$(<$own)"'
WITHOUT_CERTIFICATE = 'list security.protocol=SSL "$(grep truststore $own)"'


def serves_client(container: Container, *commands: str) -> str:
    return container.serves(CLIENT + " && ".join(commands))


def test_users_log_in_with_their_passwords(host: Host) -> None:
    node = Container().set(**NODE, **WITH_USERS)
    log = serves_client(
        node,
        "login PLAIN ada first",
        "login SCRAM-SHA-256 bob second",
        'list "$(<$own)"',
        "refused login PLAIN ada second",
        "refused login PLAIN user bitnami",
        "refused login SCRAM-SHA-256 user bitnami",
    )
    assert "KAFKA_CLIENT_USERS" not in log

    # As an editor on Windows saves it.
    passwords = host.file("\ufeffnew;newer\r\n")
    changed = node.mount("/run/secrets/users", passwords).set(KAFKA_CLIENT_PASSWORDS_FILE="/run/secrets/users")
    log = serves_client(changed, "login PLAIN ada new", "login PLAIN bob newer", "login SCRAM-SHA-512 ada first")
    assert "only set the users for SCRAM at the first start" in log


def test_passwords_for_scram_are_on_no_command_line(host: Host) -> None:
    """Every user of the machine can read the command line of a process."""
    witness = host.file('#!/bin/sh\necho "called: $*" >&2\nexec /usr/bin/dohle "$@"')
    witness.chmod(0o755)

    options = "--add-scram SCRAM-SHA-256=[name=cy,password=fourth] -r 4.2 -SSCRAM-SHA-512=[name=di,password=fifth]"
    node = Container().mount("/usr/sbin/dohle", witness).set(**NODE, **WITH_USERS, STORAGE_FORMAT_ARGS=options)
    log = serves_client(
        node, "login SCRAM-SHA-512 bob second", "login SCRAM-SHA-256 cy fourth", "login SCRAM-SHA-512 di fifth"
    )

    [call] = [line for line in log.splitlines() if line.startswith("called: storage format")]
    assert " -r 4.2" in call
    assert "password" not in call


def test_no_password_has_a_default() -> None:
    node = Container().set(**NODE, **WITH_USERS)
    node.set(KAFKA_INTER_BROKER_PASSWORD="").refuses("no default password: set KAFKA_INTER_BROKER_PASSWORD")
    node.set(KAFKA_CLIENT_PASSWORDS="first").refuses("has 2 names, but KAFKA_CLIENT_PASSWORDS has 1")
    node.set(KAFKA_CLIENT_PASSWORDS_FILE="/missing").refuses("cannot read /missing")


def test_stores_in_certs_are_used_and_clients_need_certificates(host: Host) -> None:
    folder, password = certs(host, {"node.p12": "kafka.keystore.jks", "ca.p12": "kafka.truststore.jks"})
    node = Container().set(**NODE, **WITH_TLS, KAFKA_CERTIFICATE_PASSWORD_FILE="/run/secrets/stores")
    node = node.mount("/bitnami/kafka/config/certs", folder, "ro").mount("/run/secrets/stores", host.file(password))

    demands_certificates = f"{WITH_CERTIFICATE} && refused {WITHOUT_CERTIFICATE}"
    serves_client(node, demands_certificates)
    serves_client(node.set(KAFKA_TLS_SSL_CLIENT_AUTH="none"), WITHOUT_CERTIFICATE)

    # The variable takes precedence over a file.
    with_file = node.mount("/etc/kafka/server.properties", host.file("ssl.client.auth=none"))
    with_file = with_file.set(KAFKA_CFG_CONTROLLER_LISTENER_NAMES="CONTROLLER", KAFKA_TLS_CLIENT_AUTH="required")
    serves_client(with_file, demands_certificates)

    # A script that only adds to the sample file turns nothing off.
    changed = node.script("echo num.partitions=2 >>/etc/kafka/kraft/server.properties; exec /run.sh")
    changed = changed.set(KAFKA_LOG_DIRS="/data", KAFKA_CFG_ADVERTISED_LISTENERS="SSL://localhost:9092")
    serves_client(changed, demands_certificates)

    node.set(KAFKA_TLS_TYPE="PEM").refuses("has no kafka.keystore.pem")


# Without roles, the settings reach the node as variables.
@pytest.mark.parametrize("roles", [NODE, {"KAFKA_CFG_LISTENERS": "SSL://localhost:9092"}], ids=["roles", "no-roles"])
def test_pem_files_in_certs_are_used(host: Host, roles: dict[str, str]) -> None:
    names = {"node.pem": "kafka.keystore.pem", "node.key": "kafka.keystore.key", "ca.pem": "kafka.truststore.pem"}
    folder, _ = certs(host, names)

    node = Container(variables=WITH_TLS).set(**roles, KAFKA_TLS_TYPE="PEM")
    serves_client(node.mount("/opt/bitnami/kafka/config/certs", folder, "ro"), WITH_CERTIFICATE)


def test_pem_files_in_certs_are_renewed(host: Host) -> None:
    names = {"node.pem": "kafka.keystore.pem", "node.key": "kafka.keystore.key", "ca.pem": "kafka.truststore.pem"}
    folder, _ = certs(host, names)
    renewed, _ = certs(host, names)
    for file in folder.iterdir():
        file.chmod(0o666)

    # The new certificate has another CA, so a client that trusts only that one tells the two apart.
    node = Container(options=("--read-only",)).set(**NODE, **WITH_TLS, KAFKA_TLS_TYPE="PEM")
    node = node.mount("/bitnami/kafka/config/certs", folder).mount("/renewed", renewed, "ro")
    client = "list security.protocol=SSL ssl.truststore.type=PEM ssl.truststore.location=/renewed/kafka.truststore.pem"
    serves_client(
        node.set(KAFKA_TLS_CLIENT_AUTH="none"),
        f"refused {client}",
        "cp /renewed/* /bitnami/kafka/config/certs",
        f"until limit=1000 {client}; do sleep 0.2; done",
    )


def test_mounted_files_are_found_in_both_folders(host: Host) -> None:
    module = (
        'org.apache.kafka.common.security.plain.PlainLoginModule required username="ada" password="pw" user_ada="pw";'
    )
    node = Container(variables=NODE).set(
        KAFKA_CFG_LISTENERS="SASL_PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP="SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        KAFKA_CFG_INTER_BROKER_LISTENER_NAME="SASL_PLAINTEXT",
        KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL="PLAIN",
    )

    with_file = node.mount("/bitnami/kafka/config/users.conf", host.file(f"KafkaServer {{ {module} }};"))
    with_file = with_file.set(KAFKA_OPTS="-Djava.security.auth.login.config=/opt/bitnami/kafka/config/users.conf")
    log = serves_client(with_file, "login PLAIN ada pw")
    assert "has no effect" not in log
    assert "ignored: KAFKA_OPTS" not in log

    # The name of the listener has one underscore, as that image expects it.
    inline = node.set(KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG=module)
    serves_client(inline.set(KAFKA_CFG_SASL_ENABLED_MECHANISMS="PLAIN"), "login PLAIN ada pw")


def test_scripts_run_before_the_first_start(host: Host) -> None:
    folder = host.folder()
    (folder / "first.sh").write_bytes(b"#!/bin/bash\r\ntouch /tmp/ran\r\n")
    (folder / "topics.txt").write_text("orders")

    def with_scripts() -> Container:
        return Container().mount("/docker-entrypoint-initdb.d", folder, "ro")

    node = with_scripts().set(**NODE)
    assert "topics.txt is not run" in node.serves("test -e /tmp/ran")
    assert "first.sh is not run: the node has data" in node.serves("test ! -e /tmp/ran")
    assert "first.sh is not run without" in with_scripts().serves("test ! -e /tmp/ran")

    (folder / "second.sh").write_text("exit 1")
    with_scripts().set(**NODE).refuses("second.sh has failed")


def test_other_variables_take_effect_or_are_named() -> None:
    node = Container().set(
        KAFKA_CFG_PROCESS_ROLES="controller,broker",
        KAFKA_NODE_ID_COMMAND="echo $((3 + 4))",
        KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND="echo 7@localhost:9093",
        KAFKA_MAX_MESSAGE_BYTES="5000",
        KAFKA_TLS_TYPE="PEM",
    )
    describe = "kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 7"
    log = node.serves(f"{CREATE} && {describe} | grep ' message.max.bytes=5000 '")
    assert "KAFKA_TLS_TYPE has no effect: no listener has the protocol" in log

"""A container does not start without a security setting that it was given, but does where it is open on purpose."""

import pytest
from container import CREATE, SECURED_NODE, Container, Host

FILE = "/etc/kafka/server.properties"
OPEN_MAP = {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "USERS:PLAINTEXT,CONTROLLER:PLAINTEXT"}
OPEN_LISTENER = {"KAFKA_LISTENERS": "USERS://:9092,CONTROLLER://:9093,PLAINTEXT://:9094"}
USERS = {"KAFKA_CLIENT_USERS": "ada", "KAFKA_CLIENT_PASSWORDS": "first"}
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
MORE_PROTECTIONS = f"""listeners=USERS://:9092,CONTROLLER://:9093,TLS://:9094,OPEN://:9095
ssl.client.auth=required
listener.security.protocol.map=USERS:SASL_SSL,CONTROLLER:SSL,TLS:SSL,OPEN:PLAINTEXT
{AUTHORIZER}allow.everyone.if.no.acl.found=false"""
# Runs the checks of the image, and then a node that needs nothing.
ONLY_CHECK = "/etc/kafka/docker/configure && exec env -i /usr/bin/dohle server --data /data/own"


def test_variables_take_no_login_from_a_file(host: Host) -> None:
    file = host.file(SECURED_NODE)
    for path in [FILE, "/mnt/shared/config/server.properties", "/bitnami/kafka/config/server.properties"]:
        Container(variables=OPEN_MAP).mount(path, file).refuses("demands SASL, and")

    Container(variables=OPEN_LISTENER).mount(FILE, file).refuses("demands SASL at the listener PLAINTEXT")


def test_variables_take_no_other_protection_from_a_file(host: Host) -> None:
    node = Container().mount(FILE, host.file(SECURED_NODE + MORE_PROTECTIONS))
    without_tls = "USERS:SASL_PLAINTEXT,CONTROLLER:SSL,TLS:SSL,OPEN:PLAINTEXT"
    node.set(KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=without_tls).refuses("demands TLS at the listener USERS")
    node.set(**OPEN_LISTENER).refuses("demands TLS, client certificates at the listener PLAINTEXT")
    node.set(KAFKA_LISTENER_NAME_TLS_SSL_CLIENT_AUTH="none").refuses("demands client certificates at the listener TLS")
    node.set(KAFKA_TLS_CLIENT_AUTH="none").refuses("demands client certificates")
    node.set(KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND="true").refuses("demands an ACL for each access")


def test_no_way_of_starting_loses_a_protection(host: Host) -> None:
    with_file = Container().mount("/node.properties", host.file(SECURED_NODE))
    lost = "/node.properties demands SASL"
    with_file.set(**OPEN_MAP).command("kafka-server-start /node.properties").refuses(lost)
    with_file.command("server /node.properties --override listeners=PLAINTEXT://:9092").refuses(lost)

    unprotected = Container().set(**OPEN_MAP, KAFKA_LISTENERS="USERS://:9092")
    appended = unprotected.script(
        """/etc/kafka/docker/configure
        echo listener.security.protocol.map=USERS:SSL >>/etc/kafka/kafka.properties
        exec /etc/kafka/docker/launch"""
    )
    appended.refuses("kafka.properties demands TLS")

    twice = unprotected.set(KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP="USERS:SSL")
    twice.refuses("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP demands TLS")

    tls = Container().set(KAFKA_LISTENERS="SSL://:9092", KAFKA_SSL_KEYSTORE_LOCATION="/node.jks")
    contradicted = tls.set(KAFKA_TLS_CLIENT_AUTH="required", KAFKA_CFG_SSL_CLIENT_AUTH="none")
    contradicted.refuses("KAFKA_TLS_CLIENT_AUTH demands client certificates")


@pytest.mark.parametrize(
    "variables",
    [
        {"KAFKA_LISTENERS": "USERS://:19092,CONTROLLER://:19093"},
        {"KAFKA_PROCESS_ROLES": "controller", "KAFKA_LISTENERS": "CONTROLLER://:9093"},
        {
            "KAFKA_LISTENERS": "OTHER://:9092,CONTROLLER://:9093",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "OTHER:SASL_SSL",
        },
    ],
)
def test_variables_may_move_and_drop_protected_listeners(host: Host, variables: dict[str, str]) -> None:
    Container(variables=variables).mount(FILE, host.file(SECURED_NODE)).script(ONLY_CHECK).serves(CREATE)


def test_variable_may_set_what_the_file_leaves_open(host: Host) -> None:
    container = Container().mount(FILE, host.file(SECURED_NODE + AUTHORIZER))
    container.set(KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND="true").script(ONLY_CHECK).serves(CREATE)


def test_file_of_a_client_demands_nothing(host: Host) -> None:
    file = host.file("security.protocol=SSL\nssl.client.auth=required")
    Container().mount("/config/client-ssl.properties", file).serves(CREATE)


def test_unused_files_of_any_form_keep_their_protections(host: Host) -> None:
    for path, text, lost in [
        ("/config/server.properties.txt", SECURED_NODE, "SASL"),
        ("/etc/confluent/docker/kafka.properties.template", SECURED_NODE, "SASL"),
        ("/config/stored-by-java.properties", r"listeners=SSL\://\:9092", "TLS"),
        ("/config/tls.properties", "ssl.client.auth=required", "client certificates"),
        ("/config/server.yaml", 'listeners: [A://:9092]\nlistener:\n  security.protocol.map: "A:SSL"\n', "TLS"),
    ]:
        Container().mount(path, host.file(text)).refuses(f"{path} demands {lost}")

    # A variable that names the file does not make the node read it.
    folder = host.folder()
    (folder / "broker-1").mkdir()
    (folder / "broker-1/server.properties").write_text(SECURED_NODE)
    named = Container().mount("/config", folder).set(KAFKA_CONF_FILE="/config/broker-1/server.properties")
    named.refuses("/config/broker-1/server.properties demands SASL")


@pytest.mark.parametrize(
    "text",
    [
        "{listeners: 'USERS://:9092', listener: {security.protocol.map: 'USERS:SSL'}}",
        "x-map: &map USERS:SSL\nlisteners: USERS://:9092\nlistener.security.protocol.map: *map\n",
        "x-tls: &tls\n  security.protocol.map: USERS:SSL\nlisteners: [\n  'USERS://:9092'\n]\nlistener:\n  <<: *tls\n",
    ],
    ids=["braces", "alias", "merge"],
)
def test_yaml_of_any_form_is_checked(host: Host, text: str) -> None:
    container = Container().mount("/node.YML", host.file(text))
    container.refuses("/node.YML demands TLS")
    container.set(**OPEN_MAP).command("server -c/node.YML").refuses("demands TLS")


def test_settings_that_lose_records_or_cannot_be_checked_are_refused(host: Host) -> None:
    with_volume = Container().mount("/var/lib/kafka/data", host.folder())
    beside = with_volume.mount("/node.yaml", host.file("log: {dirs: [/tmp/own]}"))
    beside.command("server /node.yaml").refuses("The records in /tmp/own would be lost")
    with_volume.script("entrypoint server <(echo log.dirs=/tmp/own)").refuses("is a pipe")

    broken = Container().mount("/node.yaml", host.file("listeners: [SSL://:9092"))
    broken.refuses("because /node.yaml cannot be parsed")
    broken.command("server /node.yaml").refuses("/node.yaml: did not find expected")


def test_yaml_of_other_programs_is_left_alone(host: Host) -> None:
    node = host.file(
        """{process.roles: [broker, controller], node.id: 1, log: {dirs: /data},
        listeners: 'PLAINTEXT://:9092,CONTROLLER://:9093', advertised.listeners: 'PLAINTEXT://localhost:9092',
        controller: {listener.names: CONTROLLER, quorum.voters: '1@localhost:9093'}}"""
    )
    other = host.file("log: {level: info}\nservices: {kafka: {environment: {KAFKA_LISTENERS: 'SSL://:9092'}}}")
    container = Container().mount("/node.yaml", node).mount("/kafka-compose.yaml", other)

    start = "dohle storage format -t 4L6g3nShT-eMCtK--X86sw -c /node.yaml && exec kafka-server-start /node.yaml"
    assert "kafka-compose.yaml" not in container.script(start).serves(CREATE)


def test_unreadable_settings_are_refused_and_other_files_named(host: Host) -> None:
    file = host.file(SECURED_NODE)
    file.chmod(0o700)
    folder = host.folder()
    folder.chmod(0o700)
    links = host.folder()
    (links / "server.properties").symlink_to("/on/the/host")

    for path, source, reason in [
        ("/config/broker.properties", file, "because user 1000 cannot read /config/broker.properties"),
        ("/config", folder, "because user 1000 cannot read /config"),
        ("/mounted", links, "because /mounted/server.properties is a link to /on/the/host"),
        ("/mnt/shared/config", links, "server.properties is a link to /on/the/host"),
    ]:
        Container().mount(path, source).refuses(reason)

    others = Container().mount("/config/admin.properties", file).mount("/run/secrets", folder)
    log = others.mount("/config/broker.properties", host.folder()).serves(CREATE)
    for path in ["/config/admin.properties", "/run/secrets", "/config/broker.properties"]:
        assert f"{path} has no effect" in log


def test_credentials_need_a_listener(host: Host) -> None:
    users = Container(variables=USERS)
    users.refuses("open to everybody, and would not use KAFKA_CLIENT_USERS")
    users.command("server").refuses("open to everybody, and would not use KAFKA_CLIENT_USERS")

    node = Container().set(KAFKA_CFG_PROCESS_ROLES="broker,controller")
    node.set(KAFKA_TLS_CLIENT_AUTH="required").refuses("would not use KAFKA_TLS_CLIENT_AUTH")
    node.set(KAFKA_SSL_KEYSTORE_FILENAME="node.jks").refuses("would not use KAFKA_SSL_KEYSTORE_FILENAME")

    for path in ["/bitnami/kafka/config/kafka_jaas.conf", "/bitnami/kafka/config/certs/kafka.keystore.jks"]:
        Container().mount(path, host.file("KafkaServer {\n};")).refuses(f"would not use {path}")

    login = Container().set(KAFKA_LISTENER_NAME_CLIENT_PLAIN_SASL_JAAS_CONFIG="Module required;")
    login.refuses("would not use listener.name.client.plain.sasl.jaas.config")

    secured_controller = users.set(
        KAFKA_CONTROLLER_LISTENER_NAMES="CONTROLLER",
        KAFKA_SSL_KEYSTORE_LOCATION="/node.jks",
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
    )
    secured_controller.refuses("would not use KAFKA_CLIENT_USERS")


def test_node_may_be_open_on_purpose() -> None:
    users = Container(variables=USERS)
    declared = users.set(KAFKA_CFG_LISTENERS="PLAINTEXT://:9092")
    declared.set(ALLOW_PLAINTEXT_LISTENER="no").refuses("is no, but no listener has SASL or TLS")

    for container in [declared, users.set(ALLOW_PLAINTEXT_LISTENER="yes"), users.set(ALLOW_PLAINTEXT_LISTENER='"yes"')]:
        log = container.serves("kafka-topics --bootstrap-server localhost:9092 --list")
        assert "KAFKA_CLIENT_USERS has no effect: no listener has the protocol SASL_" in log

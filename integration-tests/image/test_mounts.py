"""What is mounted into a container takes effect or is named, and any user can run it."""

import pytest
from container import CREATE, FIND, SECURED_NODE, Container, Host

# A client that logs in is turned away by a listener without a login, too.
LOG_IN = r"""kafka-topics --bootstrap-server localhost:9092 --list --command-config <(printf '%s\n' \
    security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN \
    'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="ada" password="pw";')
"""


@pytest.mark.parametrize(
    "path", ["/bitnami/kafka/data", "/var/lib/kafka", "/tmp/kraft-combined-logs", "/tmp/kafka-logs", "/tmp"]
)
def test_volumes_get_the_records(host: Host, path: str) -> None:
    volume = host.folder()
    Container().mount(path, volume).serves(CREATE)
    Container().mount(path, volume).serves(FIND)


def test_new_mounts_hide_no_data(host: Host) -> None:
    """Earlier builds of the image passed over these mounts, and stored the records in /data."""
    earlier = Container()
    earlier.serves(CREATE)

    log = earlier.mount("/tmp/kafka-logs", host.folder()).serves(FIND)
    assert "The volume at /tmp/kafka-logs is not used" in log

    file = host.file(f"{SECURED_NODE}log.dirs=/bitnami/kafka/data")
    earlier.mount("/opt/kafka/config/server.properties", file).refuses("/data holds the data of a node")


def test_records_are_not_lost_beside_a_volume(host: Host) -> None:
    node = Container().mount("/var/lib/kafka/data", host.folder())
    yaml = host.file("log:\n  retention.hours: 1\n  dirs:\n    - /tmp/own # Not on the volume.\n")
    for container in [
        node.set(KAFKA_LOG_DIRS="/tmp/kraft-combined-logs"),
        node.set(KAFKA_METADATA_LOG_DIR="/tmp/metadata"),
        node.set(KAFKA_LOG_DIR="/var/lib/kafka/data", KAFKA_CFG_LOG_DIRS="/tmp/own"),
        node.command("server --data /tmp/own"),
        node.command("dohle server --data /tmp/own"),
        node.command("kafka-run-class -name node kafka.Kafka --data /tmp/own"),
        node.command("/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties"),
        node.mount("/node.yaml", yaml).command("server --config /node.yaml"),
    ]:
        container.refuses("would be lost with the container, although a volume is mounted at /var/lib/kafka/data")

    tiered = node.set(KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE="true", KAFKA_RSM_CONFIG_DIR="/tmp/bucket")
    tiered.refuses("The tiered records in /tmp/bucket would be lost")

    Container().mount("/kafka", host.folder()).refuses("a volume is mounted at /kafka")

    log = Container().mount("/samples/data", host.folder()).serves(CREATE)
    assert "The volume at /samples/data is not used" in log


def test_several_volumes_are_used_or_named(host: Host) -> None:
    second = host.folder()
    both = Container().mount("/var/lib/kafka/data", host.folder()).mount("/mnt/kafka-2", second)
    assert "The volume at /mnt/kafka-2 is not used" in both.serves(CREATE)

    # The node has chosen a cluster id, which the added disk must get, too.
    both.set(KAFKA_LOG_DIRS="/var/lib/kafka/data,/mnt/kafka-2").serves(FIND)
    assert (second / "meta.properties").exists()

    both.set(KAFKA_LOG_DIRS="/var/lib/kafka/data,/tmp/more").refuses("The records in /tmp/more would be lost")

    new = Container().mount("/disks/1", host.folder()).mount("/disks/2", host.folder())
    new.set(KAFKA_LOG_DIRS="/disks/1,/disks/2").serves(CREATE)

    disk = host.folder()
    (disk / "lost+found").mkdir()
    Container().mount("/data", disk).set(KAFKA_LOG_DIRS="/tmp/kafka-logs").refuses("a volume is mounted at /data")


def test_unwritable_volumes_are_refused_with_the_remedy(host: Host) -> None:
    volume = host.folder()
    Container().mount("/var/lib/kafka/data", volume, "ro").refuses("is mounted read-only")

    volume.chmod(0o755)
    Container().mount("/bitnami", volume).refuses("(owner 0:0, mode 755): mount a volume there that")


@pytest.mark.parametrize(
    "path",
    [
        "/opt/bitnami/kafka/config/server.properties",
        "/opt/kafka/config/kraft/server.properties",
        "/etc/kafka/server.properties",
        "/etc/kafka/kafka.properties",
    ],
)
def test_settings_files_take_effect_and_are_not_overwritten(host: Host, path: str) -> None:
    file = host.file(SECURED_NODE)
    Container().mount(path, file).serves(LOG_IN)
    assert file.read_text() == SECURED_NODE


def test_folder_in_the_place_of_the_settings_is_refused(host: Host) -> None:
    Container().mount("/mnt/shared/config/server.properties", host.folder()).refuses("is a folder")


def test_unused_files_are_named_or_refused(host: Host) -> None:
    secured = host.file(SECURED_NODE)
    Container().mount("/config/broker.properties", secured).refuses("broker.properties demands SASL")

    folder = host.folder()
    (folder / "broker.properties").write_text(SECURED_NODE)
    Container().mount("/config-1", folder).refuses("/config-1/broker.properties demands SASL")

    harmless = Container().mount("/config/broker.properties", host.file("num.partitions=3"))
    harmless = harmless.mount("/config/server.properties.orig", secured)
    harmless = harmless.mount("/client.properties", host.file("security.protocol=SASL_SSL"))
    log = harmless.serves(CREATE)
    assert "/config/broker.properties has no effect" in log
    assert "/config/server.properties.orig has no effect" in log
    assert "client.properties" not in log


def test_files_in_utf_16_count_like_others(host: Host) -> None:
    """PowerShell writes files in this encoding."""
    file = host.file("\ufeff" + SECURED_NODE.replace("\n", "\r\n"), "utf-16-le")
    Container().mount("/config/broker.properties", file).refuses("broker.properties demands SASL")

    volume = host.folder()
    Container().mount("/var/lib/kafka/data", volume).mount("/etc/kafka/server.properties", file).serves(LOG_IN)
    assert (volume / "meta.properties").exists()


@pytest.mark.parametrize(
    ("user", "writable"),
    [("root:root", "/tmp"), ("1001:1001", "/opt/bitnami/kafka/config"), ("70000:70000", "/etc/kafka")],
)
def test_any_user_starts_a_node_on_a_read_only_root(host: Host, user: str, writable: str) -> None:
    # The engine's own writable folders are covered, so that only one is left.
    container = Container(options=("--read-only", f"--user={user}"))
    container = container.mount("/tmp", host.folder(), "ro").mount("/dev/shm", host.folder(), "ro")
    container.mount(writable, host.folder()).command("/etc/kafka/docker/run").serves(CREATE)


def test_read_only_root_needs_no_further_mount() -> None:
    container = Container(options=("--read-only", "--user=70000", "--cap-drop=ALL"))
    container.serves(f"{CREATE} && test $UID = 70000 && grep -E '^[^ ]+ / [^ ]+ ro,' /proc/mounts")
    container.serves(FIND)

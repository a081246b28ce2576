"""The commands and Compose files of the manual work as printed, and their records outlast the containers."""

import os
import re
import urllib.request
from pathlib import Path

import manual
import pytest
from engine import (
    CHECKOUT,
    GRACE_SECONDS,
    PATIENCE_SECONDS,
    containers,
    inspect,
    log_of,
    run,
    shell,
    stop_cleanly,
    wait_for,
)
from records import Records

ONE_NODE = "One node with Docker Compose"
THREE_NODES = "Three nodes with Docker Compose"
SERVERS = {ONE_NODE: ["localhost:9092"], THREE_NODES: ["localhost:9092", "localhost:9192", "localhost:9292"]}
PRINTED = {ONE_NODE: "\nhello\n", THREE_NODES: "ReplicationFactor: 3"}
UP = "docker compose up --wait"


def save_file(heading: str, folder: Path, image: str = "dohle") -> None:
    text = manual.blocks(heading)[0]
    (folder / "compose.yaml").write_text(text.replace("image: dohle\n", f"image: {image}\n"))


def exit_codes() -> set[int]:
    return {inspect(container)["State"]["ExitCode"] for container in containers()}


def test_new_container_finds_the_records_in_the_volume() -> None:
    start = manual.blocks("Container")[0].splitlines()[1]
    first = run("sh", "-c", start).strip()
    records = Records(["localhost:9092"])
    records.write()

    stop_cleanly(first)
    run("docker", "rm", first)

    run("sh", "-c", start)
    records.check()


def test_address_in_the_file_opens_the_console() -> None:
    container = run("sh", "-c", manual.blocks("Container")[2]).strip()
    wait_for("the console", lambda: "the console is at" in log_of(container))

    address = re.search(r"http://localhost:9480/\S*token=(\S+)", run("sh", "-c", manual.blocks("Container")[3]))
    assert address
    assert address[1] not in log_of(container)

    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    with browser.open(address[0], timeout=PATIENCE_SECONDS) as page:
        assert "Topics" in page.read().decode()


@pytest.mark.parametrize("heading", [ONE_NODE, THREE_NODES])
def test_records_survive_kills_restarts_and_new_containers(heading: str, tmp_path: Path) -> None:
    save_file(heading, tmp_path)
    assert PRINTED[heading] in shell(manual.blocks(heading)[1], tmp_path)

    records = Records(SERVERS[heading])
    records.write()
    shell("docker compose kill", tmp_path)
    shell(UP, tmp_path)
    records.check()

    records.write()
    shell(f"docker compose stop --timeout {GRACE_SECONDS}", tmp_path)
    assert exit_codes() == {0}
    shell(UP, tmp_path)
    records.check()

    records.write()
    shell("docker compose down", tmp_path)
    assert not containers()
    shell(UP, tmp_path)
    records.check()

    shell("docker compose down --volumes", tmp_path)
    assert not run("docker", "volume", "ls", "--quiet")


def test_three_nodes_go_on_while_one_is_down(tmp_path: Path) -> None:
    save_file(THREE_NODES, tmp_path)
    shell(UP, tmp_path)
    records = Records(SERVERS[THREE_NODES])
    records.write()

    shell("docker compose kill kafka-1", tmp_path)
    records.write()
    records.check()


@pytest.fixture(scope="module")
def earlier_image(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The image with the binary of an earlier release."""
    binary = os.environ.get("DOHLE_EARLIER_BIN")
    if not binary:
        pytest.skip("the upgrade needs the binary of an earlier release: run `make test-image-upgrade`")

    # That binary may need libraries that the present image lacks.
    packages = tmp_path_factory.mktemp("earlier")
    run(CHECKOUT / "scripts" / "package", binary, packages, "container")

    run("docker", "build", "--tag", "dohle:earlier", "--file", "Containerfile", ".", folder=packages / "container")
    return "dohle:earlier"


@pytest.mark.parametrize("heading", [ONE_NODE, THREE_NODES])
def test_records_survive_an_upgrade_node_by_node(heading: str, earlier_image: str, tmp_path: Path) -> None:
    save_file(heading, tmp_path, earlier_image)
    shell(UP, tmp_path)
    records = Records(SERVERS[heading])
    records.write()

    save_file(heading, tmp_path)
    current = run("docker", "run", "--rm", "dohle", "--version")
    for service in run("docker", "compose", "config", "--services", folder=tmp_path).split():
        ask_version = ("docker", "compose", "exec", service, "dohle", "--version")
        assert run(*ask_version, folder=tmp_path) != current

        shell(f"{UP} {service}", tmp_path)
        assert run(*ask_version, folder=tmp_path) == current

        records.write()
        records.check()

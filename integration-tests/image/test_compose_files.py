"""Compose files of the kinds that people have for Kafka's images work once they name our image."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from engine import CHECKOUT, containers, inspect, run, run_health_checks, shell, wait_for
from records import Records

FILES = sorted((CHECKOUT / "integration-tests/compose").glob("*.yaml"))
KAFKAS_IMAGES = re.compile(r"(apache/kafka|confluentinc/cp-kafka|bitnami/kafka):")


def with_our_image(file: Path) -> Any:
    """Reads a file as Compose does. Services with other images, such as ZooKeeper's, are left out."""
    project = json.loads(run("docker", "compose", "--file", file, "config", "--format", "json"))
    services = {name: each for name, each in project["services"].items() if KAFKAS_IMAGES.search(each["image"])}

    for service in services.values():
        service["image"] = "dohle"
        service["depends_on"] = {name: how for name, how in service.get("depends_on", {}).items() if name in services}
        # The checks run more often than the file asks for, and must not use up their retries.
        if "healthcheck" in service:
            service["healthcheck"]["start_period"] = "5m"

    return {**project, "services": services}


def client_address(service: Any) -> str:
    """The published port that a broker advertises, or else its first one."""
    ports = [port["published"] for port in service["ports"]]
    variables = json.dumps(service.get("environment"))
    advertised = [port for port in ports if f"localhost:{port}" in variables]
    return f"localhost:{(advertised or ports)[0]}"


def is_node(service: Any) -> bool:
    return "ports" in service or any(name.endswith("PROCESS_ROLES") for name in service.get("environment", {}))


def has_settled(container: str, services: Any) -> bool:
    """Whether a node is healthy, or another container has ended. Fails if that can no longer happen."""
    found = inspect(container)
    state = found["State"]
    service = services[found["Config"]["Labels"]["com.docker.compose.service"]]

    if not is_node(service):
        assert state["ExitCode"] == 0, f"{found['Name']} has failed"
        return bool(state["Status"] == "exited")

    assert state["Running"], f"{found['Name']} has ended"
    return "healthcheck" not in service or state["Health"]["Status"] == "healthy"


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_file_leads_to_brokers(file: Path, tmp_path: Path) -> None:
    project = with_our_image(file)
    services = project["services"]
    (tmp_path / "compose.yaml").write_text(json.dumps(project))
    shell("docker compose up --detach", tmp_path)

    def have_settled() -> bool:
        run_health_checks()
        return all(has_settled(container, services) for container in containers())

    wait_for("the containers", have_settled)

    records = Records([client_address(service) for service in services.values() if "ports" in service])
    records.write()
    records.check()
    assert have_settled()

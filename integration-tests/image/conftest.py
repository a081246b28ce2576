"""Builds the image once for each Podman, and removes what a test leaves there."""

import os
from collections.abc import Iterator
from pathlib import Path

import manual
import pytest
from container import Host
from engine import containers, inspect, log_of, run


@pytest.fixture(scope="session", autouse=True)
def image() -> None:
    # The tests remove all containers and volumes of their engine.
    if "DOHLE_PODMAN_STATE" not in os.environ:
        pytest.exit("These tests need a Podman of their own: run `make test-image`.")

    build = manual.blocks("Container")[0].splitlines()[0]
    run("sh", "-c", build, folder=Path(os.environ["DOHLE_PACKAGES"]))


@pytest.fixture(autouse=True)
def empty_engine(image: None, request: pytest.FixtureRequest) -> Iterator[None]:
    earlier_failures = request.session.testsfailed
    yield

    if request.session.testsfailed > earlier_failures:
        for container in containers():
            print(f"=== {inspect(container)['Name']}\n{log_of(container)[-4000:]}")

    run("podman", "rm", "--all", "--force", "--time", "0")
    run("podman", "volume", "rm", "--all")


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)

"""The fixture `dohle_cluster`, which pytest finds by itself."""

from collections.abc import Iterator
from typing import Any

import pytest

from . import Cluster, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "dohle(**options): the arguments of dohle.start for the fixture dohle_cluster")


@pytest.fixture
def dohle_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new cluster for this test. `@pytest.mark.dohle(...)` takes the arguments of `dohle.start`."""
    arguments: dict[str, Any] = {}
    # The marker of a test comes before those of its class and its module, and takes precedence.
    for marker in request.node.iter_markers("dohle"):
        if marker.args:
            raise TypeError("the marker dohle takes only keywords, such as nodes=3")
        arguments = {**marker.kwargs, **arguments}
    with start(**arguments) as cluster:
        yield cluster

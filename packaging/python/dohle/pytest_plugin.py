"""The fixture `dohle_cluster`, which pytest finds by itself."""

from collections.abc import Iterator

import pytest

from . import Cluster, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "dohle(nodes, topics, overrides, data, verbose): the cluster of dohle_cluster")


@pytest.fixture
def dohle_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new cluster for this test. `@pytest.mark.dohle(...)` takes the arguments of `dohle.start`."""
    marker = request.node.get_closest_marker("dohle")
    with start(*marker.args, **marker.kwargs) if marker else start() as cluster:
        yield cluster

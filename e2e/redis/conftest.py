"""The cluster that most tests share.

Invariant: each test begins with an empty database 0.
"""

from collections.abc import Iterator

import pytest
from cluster import Cluster

from wire import Wire


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes."""
    nodes = Cluster(tmp_path_factory.mktemp("cluster"), 3, {"SHARDS": "1"}, front_ends=True)
    yield nodes
    nodes.stop()


@pytest.fixture
def wires(cluster: Cluster) -> list[Wire]:
    """A connection to each node."""
    connections = [Wire(address) for address in cluster.redis_addresses]
    assert connections[0]("FLUSHDB") == "+OK"
    return connections

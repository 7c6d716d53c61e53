"""One cluster for all tests; whoever ends a node starts it again."""

import uuid
from collections.abc import AsyncIterator, Iterator

import pytest
import pytest_asyncio
from cluster import Cluster
from deployment import Deployment
from proxy import Proxy

from lockstep import aio


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    yield cluster
    cluster.stop()


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """For tests of the client's timing: one node answers soonest, and has no elections."""
    node = Cluster(tmp_path_factory.mktemp("node"), 1, {"SHARDS": "1"})
    yield node
    node.stop()


@pytest.fixture(scope="session")
def deployment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    deployment = Deployment(tmp_path_factory.mktemp("deployment"))
    yield deployment
    deployment.stop()


@pytest_asyncio.fixture
async def client(cluster: Cluster) -> AsyncIterator[aio.Client]:
    async with aio.connect(*cluster.endpoints) as client:
        yield client


@pytest_asyncio.fixture
async def proxy(node: Cluster) -> AsyncIterator[Proxy]:
    async with Proxy(node.endpoints[0]) as proxy:
        yield proxy


@pytest.fixture
def name() -> str:
    """A name that no other test uses."""
    return f"test/{uuid.uuid4()}"

"""One node for the tests that need nothing special."""

import os
import uuid
from collections.abc import Iterator
from typing import Any
from unittest import mock

import pytest
from cluster import Cluster

import sdk


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Start a node with the default settings."""
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), 1, front_ends=True)
    yield cluster
    cluster.stop()


@pytest.fixture(scope="session", autouse=True)
def environment(cluster: Cluster) -> Iterator[None]:
    """Keep the user's AWS settings and credentials from all tests."""
    with mock.patch.dict(os.environ, sdk.environment(cluster.sqs_addresses[0]), clear=True):
        yield


@pytest.fixture(scope="session")
def sqs(cluster: Cluster) -> Any:
    """Return a client of the node."""
    return sdk.client(cluster.sqs_addresses[0])


@pytest.fixture
def name() -> str:
    """Return a name that no other test uses."""
    return f"test-{uuid.uuid4()}"

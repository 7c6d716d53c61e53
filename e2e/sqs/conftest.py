"""The clusters that tests share."""

import os
import uuid
from collections.abc import Iterator
from typing import Any
from unittest import mock

import pytest
from cluster import Cluster
from deployment import Deployment, User

import sdk


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """Start three nodes behind one address, with TLS and users."""
    cluster = Deployment(tmp_path_factory.mktemp("cluster"))
    yield cluster
    cluster.stop()


@pytest.fixture(scope="session")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Start a node without TLS and authentication."""
    cluster = Cluster(
        tmp_path_factory.mktemp("plain"), 1, {"ALLOWED_HOSTS": "Demo.default., *.corp.internal"}, front_ends=True
    )
    yield cluster
    cluster.stop()


@pytest.fixture(scope="session")
def user(cluster: Deployment) -> User:
    """Add a user who manages queues, and nothing else."""
    return cluster.user("tests", "queue admin *")


@pytest.fixture(scope="session", autouse=True)
def environment(user: User) -> Iterator[None]:
    """Keep the developer's AWS settings and credentials from all tests."""
    with mock.patch.dict(os.environ, sdk.environment(user), clear=True):
        yield


@pytest.fixture(scope="session")
def sqs(cluster: Deployment, user: User) -> Any:
    """Return that user's client."""
    return sdk.connect(cluster, user)


@pytest.fixture
def name() -> str:
    """Return a name that no other test uses."""
    return f"test-{uuid.uuid4()}"

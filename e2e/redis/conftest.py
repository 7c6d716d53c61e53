"""The cluster that most tests share, and the Redis that they compare it with.

Invariant: each test begins with an empty database 0.
"""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from cluster import Cluster, until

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


@pytest.fixture
def real(tmp_path: Path) -> Iterator[Wire]:
    """A connection to a Redis 8 of its own."""
    program = os.environ.get("LOCKSTEP_REDIS_8")
    if not program:
        pytest.skip("it needs Redis 8.8: set LOCKSTEP_REDIS_8")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [program, "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--logfile", "log", "--hz", "500"]
    server = subprocess.Popen(command, cwd=tmp_path, env={**os.environ, "LC_ALL": "C"})

    def is_ready() -> bool:
        with suppress(FileNotFoundError):
            return "Ready to accept" in (tmp_path / "log").read_text()
        return False

    try:
        until("Redis is ready", is_ready)
        yield Wire(f"127.0.0.1:{port}")
    finally:
        server.kill()
        server.wait()

"""A command that its client has given up does not run after a later one."""

import json
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import Cluster
from relay import RelayedCluster

from wire import Wire, encode

# Seconds after which these clients give up.
TIMEOUT = 2


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path, 3, {"SHARDS": "1"}, front_ends=True)
    yield cluster
    cluster.stop()


def leader(cluster: Cluster) -> int:
    assert Wire(cluster.redis_addresses[0])("SET", "state", "new") == "+OK"
    status = json.loads(cluster.ctl("status", "-o", "json"))
    name = next(it["name"] for it in status["nodes"] if it["node_id"] == status["shards"][-1]["leader"])
    return int(name.removeprefix("node-")) - 1


def give_up(*wires: Wire, after: float = TIMEOUT) -> None:
    """Only one direction is closed, so that the test sees when the node is done with a connection."""
    time.sleep(after)
    for wire in wires:
        wire.socket.shutdown(socket.SHUT_WR)


def test_a_node_that_has_stood_still_runs_only_the_input_of_clients_that_wait(nodes: Cluster) -> None:
    home = leader(nodes)
    paused = (home + 1) % 3
    old, patient = (Wire(nodes.redis_addresses[paused]) for _ in range(2))
    assert old("PING") == patient("PING") == "+PONG"
    nodes.signal(paused, signal.SIGSTOP)
    try:
        unaccepted = Wire(nodes.redis_addresses[paused])
        old.socket.sendall(encode("SET", "state", "pending"))
        unaccepted.socket.sendall(encode("FLUSHDB"))
        patient.socket.sendall(encode("INCR", "n"))
        give_up(old, unaccepted)
        assert Wire(nodes.redis_addresses[home])("SET", "state", "paid") == "+OK"
    finally:
        nodes.signal(paused, signal.SIGCONT)
    assert [old.read(), unaccepted.read(), patient.read()] == [None, None, 1]
    assert Wire(nodes.redis_addresses[home])("GET", "state") == b"paid"


def test_the_end_of_the_input_is_seen_behind_a_long_pipeline(nodes: Cluster) -> None:
    home = leader(nodes)
    paused = (home + 1) % 3
    old = Wire(nodes.redis_addresses[paused])
    assert old("PING") == "+PONG"
    old.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
    nodes.signal(paused, signal.SIGSTOP)
    try:
        old.socket.sendall(encode("SET", "state", "pending") + encode("SET", "more", "x" * 1_000) * 300)
        give_up(old)
        assert Wire(nodes.redis_addresses[home])("SET", "state", "paid") == "+OK"
    finally:
        nodes.signal(paused, signal.SIGCONT)
    assert [old.read(), Wire(nodes.redis_addresses[home])("GET", "state")] == [None, b"paid"]


def test_a_command_is_not_sent_to_the_next_leader_once_its_client_has_gone(nodes: Cluster) -> None:
    home = leader(nodes)
    gone, patient = (Wire(nodes.redis_addresses[(home + 1) % 3]) for _ in range(2))
    assert gone("SET", "state", "new") == patient("SET", "n", 0) == "+OK"
    nodes.signal(home, signal.SIGSTOP)
    try:
        gone.socket.sendall(encode("SET", "state", "pending"))
        gone.socket.shutdown(socket.SHUT_WR)
        assert [patient("INCR", "n"), gone.read(), patient("GET", "state")] == [1, None, b"new"]
    finally:
        nodes.kill(home)


@pytest.mark.parametrize("late", ["SET state pending", "FLUSHDB"])
def test_a_command_that_is_delayed_on_its_way_to_the_leader_does_nothing(tmp_path: Path, late: str) -> None:
    cluster = RelayedCluster(tmp_path)
    try:
        home = leader(cluster)
        follower = (home + 1) % 3
        gone, patient = (Wire(cluster.redis_addresses[follower]) for _ in range(2))
        assert gone("SET", "state", "new") == patient("SET", "n", 0) == "+OK"
        link = cluster.relays[follower, home]
        # Any longer, and the nodes would close the connection for its late pings.
        link.delay = 1.9
        gone.socket.sendall(encode(*late.split()))
        patient.socket.sendall(encode("INCR", "n"))
        give_up(gone, after=1.1)
        assert Wire(cluster.redis_addresses[home])("SET", "state", "paid") == "+OK"
        link.drain()
        assert [gone.read(), patient.read(), patient("GET", "state")] == [None, 1, b"paid"]
    finally:
        cluster.stop()

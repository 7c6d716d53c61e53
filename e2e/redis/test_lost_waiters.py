"""Nothing is taken for a blocked client that cannot get it."""

import contextlib
import signal
import socket
from collections.abc import Iterator
from typing import Any

import pytest
from cluster import Cluster

from test_runner import leader_of
from test_waiters import await_blocked, start
from wire import Wire

ENTRY = [[b"k", [[b"1-1", [b"f", b"job"]]]]]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("nodes"), 3, {"SHARDS": "1"}, front_ends=True)
    yield cluster
    cluster.stop()


@pytest.fixture
def home(nodes: Cluster) -> int:
    """The leader of an empty database, at which nobody waits."""
    nodes.wait_ready()
    wire = Wire(nodes.redis_addresses[0])
    assert wire.pipeline([["SET", "k", 1], ["FLUSHDB"]]) == ["+OK"] * 2
    await_blocked(wire, 0)
    return leader_of(nodes)


@contextlib.contextmanager
def hanging(nodes: Cluster, node: int) -> Iterator[None]:
    nodes.signal(node % 3, signal.SIGSTOP)
    try:
        yield
    finally:
        nodes.signal(node % 3, signal.SIGCONT)


@pytest.mark.parametrize(
    ("command", "push", "reply"),
    [
        ("BLPOP k 10", "RPUSH k job", [b"k", b"job"]),
        ("BRPOP k 10", "EVAL return(redis.call('RPUSH','k','job')) 0", [b"k", b"job"]),
        ("BLMPOP 10 1 k LEFT", "RPUSH k job", [b"k", [b"job"]]),
        ("BLMOVE k to LEFT LEFT 10", "RPUSH k job", b"job"),
        ("BRPOPLPUSH k to 10", "RPUSH k job", b"job"),
        ("BZPOPMIN k 10", "ZADD k 1 job", [b"k", b"job", b"1"]),
        ("BZPOPMAX k 10", "ZADD k 1 job", [b"k", b"job", b"1"]),
        ("BZMPOP 10 1 k MIN", "ZADD k 1 job", [b"k", [[b"job", b"1"]]]),
        ("XREADGROUP GROUP g c BLOCK 10000 STREAMS k >", "XADD k 1-1 f job", ENTRY),
        ("XREADGROUP GROUP g c BLOCK 10000 NOACK STREAMS k >", "XADD k 1-1 f job", ENTRY),
    ],
)
def test_the_waiters_of_a_node_that_hangs_are_passed_over(
    nodes: Cluster, home: int, command: str, push: str, reply: Any
) -> None:
    wire = Wire(nodes.redis_addresses[home])
    if reply == ENTRY:
        assert wire("XGROUP", "CREATE", "k", "g", "$", "MKSTREAM") == "+OK"
    waiters = []
    for node in [1, 1, 2]:
        waiters.append(start(nodes, home + node, *command.split()))
        await_blocked(wire, len(waiters))
    try:
        with hanging(nodes, home + 1):
            assert wire(*push.split()) in {1, b"1-1"}
            assert waiters[-1].read() == reply
    finally:
        for waiter in waiters:
            waiter.socket.shutdown(socket.SHUT_WR)
            waiter.read()


def test_a_node_that_comes_back_serves_only_the_clients_that_still_wait(nodes: Cluster, home: int) -> None:
    wire, waiters = Wire(nodes.redis_addresses[home]), []
    for count in range(1, 6):
        waiters.append(start(nodes, home + 1, "BLPOP", "k", 0))
        await_blocked(wire, count)
    with hanging(nodes, home + 1):
        for gone in waiters[:-1]:
            gone.socket.shutdown(socket.SHUT_WR)
        assert wire.pipeline([["RPUSH", "k", *"abcde"], ["LLEN", "k"]]) == [5, 5]
    assert [waiter.read() for waiter in waiters] == [None] * 4 + [[b"k", b"a"]]
    assert wire("LLEN", "k") == 4

"""What a request multiplies, or builds beside its reply, is charged before it takes a node's memory."""

import contextlib
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest
from cluster import Cluster, until
from lockstep.connection.wire import CACHE

from test_buffers import LIMIT_MIB, Node, deaf, node, nodes  # noqa: F401
from test_crowds import names
from wire import encode

OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]


@pytest.fixture
def sharded(tmp_path: Path) -> Iterator[list[Node]]:
    cluster = Cluster(tmp_path, 3, {"SHARDS": "8", "MEMORY_MIB": str(LIMIT_MIB)}, front_ends=True)
    try:
        yield [Node(cluster, index) for index in range(3)]
    finally:
        cluster.stop()


def channel(node: Node) -> grpc.Channel:  # noqa: F811
    return grpc.insecure_channel(node.cluster.endpoints[node.index], OPTIONS)


def at_once(node: Node, count: int, method: Any, **fields: Any) -> list[Any]:  # noqa: F811
    """The answers to so many simultaneous calls, without those that the node was too busy for."""
    with channel(node) as connection:
        call = connection.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        calls = [call.future(method.request(**fields)) for _ in range(count)]
        return [it.result() for it in calls if it.exception() is None]


def test_scans_of_all_shards_take_turns(sharded: list[Node]) -> None:
    first, keys = sharded[0], names("k" * 100, 8_000)
    first.cluster.ctl("cache", "ns", "create", "redis-1", "--spread")
    assert first.wire.pipeline([["SELECT", 1], *(["SET", key, "v"] for key in keys)]) == ["+OK"] * 8_001
    pages = at_once(first, 250, CACHE.Scan, namespace="redis-1", page_size=1_000)
    assert {tuple(it.key.decode() for it in page.entries) for page in pages} == {tuple(keys[:1_000])}
    assert first.peak_mib() < LIMIT_MIB


def test_subscribers_that_lag_and_leave_together_do_not_each_copy_their_backlog(nodes: list[Node]) -> None:  # noqa: F811
    node = nodes[0]  # noqa: F811
    subscribers = [deaf(node, "SUBSCRIBE", "news") for _ in range(140)]
    assert all(it.read() == [b"subscribe", b"news", 1] for it in subscribers)
    assert [node.wire("PUBLISH", "news", b"m" * 50_000) for _ in range(250)] == [140] * 250

    def leave(nth: int) -> None:
        with contextlib.suppress(OSError):
            subscribers[nth].socket.sendall(encode("UNSUBSCRIBE"))
            while (subscribers[nth].read() or [None])[0] == b"message":
                pass

    with ThreadPoolExecutor(len(subscribers)) as pool:
        # Confirmations wait for that node, and the copies with them.
        node.cluster.signal(2, signal.SIGSTOP)
        list(pool.map(leave, range(len(subscribers))))
        node.cluster.signal(2, signal.SIGCONT)
    until("all have left", lambda: node.wire("PUBSUB", "NUMSUB", "news") == [b"news", 0])
    assert node.peak_mib() < LIMIT_MIB


def test_unions_take_turns(node: Node) -> None:  # noqa: F811
    for database in range(8):
        node.wire("SELECT", database)
        for first in range(0, 300_000, 50_000):
            assert node.wire("SADD", "s", *range(first, first + 50_000)) == 50_000
    union = ["EVAL_RO", "return #redis.call('SUNION', KEYS[1], KEYS[1])", 1, "s"]
    assert node.together(8, lambda wire, nth: wire.pipeline([["SELECT", nth], union])[1]) == [300_000] * 8
    assert node.peak_mib() < LIMIT_MIB


def test_the_scripts_that_connections_remember_are_counted(node: Node) -> None:  # noqa: F811
    loaded = node.wire.pipeline([["SCRIPT", "LOAD", f"return {nth}"] for nth in range(500)])
    of_one, other = node.clients_mib("seen_scripts"), node.connect()
    assert other("SCRIPT", "EXISTS", *loaded) == [1] * 500
    assert node.clients_mib("seen_scripts") == 2 * of_one > 0

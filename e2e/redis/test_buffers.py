"""No number of clients takes more of a node's memory than its pool of buffers."""

import contextlib
import json
import re
import resource
import socket
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, until

from wire import Wire, encode

MIB = 1 << 20
LIMIT_MIB = 256


class Node:
    """One node with little memory."""

    def __init__(self, cluster: Cluster, index: int = 0) -> None:
        """Connect, and create database 0."""
        self.cluster, self.index = cluster, index
        self.wire = self.connect()
        assert self.wire("SET", "small", 1) == "+OK"

    def connect(self) -> Wire:
        """A new connection."""
        return Wire(self.cluster.redis_addresses[self.index])

    def together(self, count: int, talk: Callable[[Wire, int], Any]) -> list[Any]:
        """What so many simultaneous clients get."""
        wires = [self.connect() for _ in range(count)]
        with ThreadPoolExecutor(count) as pool:
            return list(pool.map(talk, wires, range(count)))

    def mib(self, field: str) -> int:
        """A figure of the process: `RssAnon`, or its peak with the program's own pages, `VmHWM`."""
        status = Path(f"/proc/{self.cluster.pids[self.index]}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) >> 10

    def peak_mib(self) -> int:
        """The most memory that it has used for itself."""
        return self.mib("VmHWM") - self.mib("RssFile")

    def metric(self, name: str) -> float:
        """A gauge of the pool."""
        with urllib.request.urlopen(f"http://{self.cluster.http_addresses[self.index]}/metrics") as page:
            return float(page.read().decode().split(f"\nlockstep_buffers_{name} ")[1].split()[0])

    def clients_mib(self, kind: str = r"\w+") -> float:
        """What the permits of a kind count for, or those of all."""
        with urllib.request.urlopen(f"http://{self.cluster.http_addresses[self.index]}/metrics") as page:
            found = re.findall(
                rf'^lockstep_memory_clients_bytes{{\w+="{kind}"}} (\S+)', page.read().decode(), re.MULTILINE
            )
        return sum(map(float, found)) / MIB


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    cluster = Cluster(tmp_path, 1, {"SHARDS": "1", "MEMORY_MIB": str(LIMIT_MIB)}, front_ends=True)
    try:
        yield Node(cluster)
    finally:
        cluster.stop()


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[Node]]:
    cluster = Cluster(tmp_path, 3, {"SHARDS": "1", "MEMORY_MIB": str(LIMIT_MIB)}, front_ends=True)
    try:
        yield [Node(cluster, index) for index in range(3)]
    finally:
        cluster.stop()


def deaf(node: Node, *command: Any) -> Wire:
    """A client that sends a command, and does not read."""
    wire = node.connect()
    wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
    wire.socket.sendall(encode(*command))
    return wire


def test_idle_connections_keep_no_buffers(node: Node) -> None:
    value, count = b"v" * 100_000, 1_000
    assert node.wire("SET", "k", value) == "+OK"
    before = node.mib("RssAnon")
    wires = [node.connect() for _ in range(count)]
    assert all(wire("GET", "k") == wire("ECHO", value) == value for wire in wires)
    until("each takes at most 16 KiB", lambda: node.mib("RssAnon") - before <= count * 16 >> 10, 10)


def test_many_large_writes_and_reads_take_turns(node: Node) -> None:
    value = b"v" * 2 * MIB
    assert node.together(100, lambda wire, nth: wire("SET", nth % 4, value)) == ["+OK"] * 100
    assert node.together(300, lambda wire, nth: wire("GET", nth % 4) == value) == [True] * 300
    assert node.peak_mib() < LIMIT_MIB
    until("the pool is empty", lambda: node.metric("used_bytes") == 0)


def test_reads_of_more_values_than_the_node_has_memory(node: Node) -> None:
    value, keys = b"v" * 1_000_000, range(LIMIT_MIB + 20)
    assert all(node.wire("SET", key, value) == "+OK" for key in keys)
    assert node.wire("EXISTS", *keys, "absent") == len(keys)
    assert node.wire.pipeline([["STRLEN", key] for key in keys]) == [len(value)] * len(keys)
    assert node.wire.pipeline([["TYPE", key] for key in keys]) == ["+string"] * len(keys)
    assert "a reply may have" in node.wire("MGET", *keys)
    assert f"{32 * MIB} bytes" in node.wire.pipeline([["MULTI"], *[["GET", key] for key in keys], ["EXEC"]])[-1]
    for count in (10, 20):
        assert node.wire("MGET", *keys[:count]) == [value] * count
    node.wire.socket.sendall(b"".join(encode("GET", key) for key in keys))
    assert all(node.wire.read() == value for _ in keys)
    assert node.peak_mib() < LIMIT_MIB
    until("the pool is empty", lambda: node.metric("used_bytes") == 0)


def test_a_watch_of_large_values_notices_only_writes(node: Node) -> None:
    keys, other = range(40), node.connect()
    assert all(node.wire("SET", key, b"v" * MIB) == "+OK" for key in keys)
    for is_written in (False, True):
        assert node.wire("WATCH", *keys, "absent") == "+OK"
        if is_written:
            assert other("SET", keys[-1], "new") == "+OK"
        assert node.wire.pipeline([["MULTI"], ["GET", "small"], ["EXEC"]])[-1] == ("*-1" if is_written else [b"1"])


def test_commands_that_grow_in_steps_do_not_deadlock(node: Node) -> None:
    transaction = [["MULTI"], *[["EXISTS", *[b"k" * 1_000] * 200]] * 10, ["EXEC"]]
    assert node.together(40, lambda wire, _: wire.pipeline(transaction)[-1]) == [[0] * 10] * 40


def test_the_largest_request_and_reply_work_alone(node: Node) -> None:
    value = b"v" * 16 * MIB
    assert node.metric("capacity_bytes") < 2 * len(value)
    assert node.wire("SET", "k", value) == "+OK"
    assert node.wire("GET", "k") == value
    assert node.wire("GETDEL", "k") == value


@pytest.mark.parametrize(
    "command",
    [["LRANGE", "l", 0, -1], ["EVAL", "return redis.call('LRANGE', KEYS[1], 0, -1)", 1, "l"]],
    ids=["read", "script"],
)
def test_clients_that_do_not_read_give_way(node: Node, command: list[Any]) -> None:
    for _ in range(10):
        node.wire("RPUSH", "l", *[b"e" * 10_000] * 100)
    slow = [deaf(node, *command) for _ in range(30)]
    until("the pool is in use", lambda: node.metric("used_bytes") >= 10_000_000)
    assert node.wire("ECHO", b"e" * 50_000) == b"e" * 50_000
    assert len(node.wire("LRANGE", "l", 0, 99)) == 100
    assert node.peak_mib() < LIMIT_MIB
    assert len(slow) == 30


def test_large_replies_from_another_node_take_turns(nodes: list[Node]) -> None:
    elements = [b"e" * 100_000] * 60
    assert nodes[0].wire("RPUSH", "l", *elements) == len(elements)
    # At least one of the two does not lead the shard.
    for node in nodes[:2]:
        assert node.together(60, lambda wire, _: (it := wire("LRANGE", "l", 0, -1)) == elements or it) == [True] * 60
    assert max(node.peak_mib() for node in nodes) < LIMIT_MIB * 0.75
    until("the pools are empty", lambda: not any(node.metric("used_bytes") for node in nodes))


def test_a_write_whose_reply_waits_for_room_is_applied_once(nodes: list[Node]) -> None:
    script = "return {redis.call('INCR', KEYS[1]), redis.call('LRANGE', KEYS[2], 0, -1)}"
    elements = [b"e" * 100_000] * 60
    assert nodes[0].wire("RPUSH", "l", *elements) == len(elements)
    for count, node in enumerate(nodes, 1):
        assert node.wire("EVAL", script, 2, "count", "l") == [count, elements]
    for node in nodes:
        assert node.wire("RPUSH", "popped", *elements, "last") == len(elements) + 1
        assert node.wire("LPOP", "popped", len(elements)) == elements
        assert node.wire("LPOP", "popped", 2) == [b"last"]


def test_writes_with_large_replies_leave_memory_for_others(nodes: list[Node]) -> None:
    script = "return {redis.call('INCR', KEYS[1]), redis.call('LRANGE', KEYS[2], 0, -1)}"
    assert nodes[0].wire("RPUSH", "l", *[b"e" * 60_000] * 5) == 5

    def loop(wire: Wire, _: int) -> list[int]:
        # Enough for a snapshot, if all replies were logged.
        replies = (wire("EVAL", script, 2, "count", "l") for _ in range(80))
        # On a slow machine, some calls pass their deadline.
        return [reply[0] for reply in replies if isinstance(reply, list)]

    counts = [it for replies in nodes[0].together(30, loop) for it in replies]
    assert len(set(counts)) == len(counts) > 2_000
    # The leader and the clients' node also have the replies in their pools, so the third node shows what is stored.
    least, _, most = sorted(node.peak_mib() for node in nodes)
    assert least < LIMIT_MIB * 0.5
    assert most < LIMIT_MIB * 0.82


def test_a_client_that_stops_in_a_command_gives_way(node: Node) -> None:
    stalled = node.connect()
    stalled.socket.sendall(encode("SET", "k", b"v" * 10 * MIB)[:1_000])
    until("its command is charged", lambda: node.metric("used_bytes") > 10 * MIB)
    assert node.wire("SET", "k", b"v" * MIB) == "+OK"
    with contextlib.suppress(ConnectionError):
        assert stalled.read() is None


def test_a_reply_of_many_small_elements_takes_little_more_than_its_encoding(node: Node) -> None:
    count, before = 2_000_000, node.peak_mib()
    node.wire("SADD", "s", "m")
    node.wire.socket.sendall(encode("SRANDMEMBER", "s", -count))
    expected = b"*%d\r\n" % count + b"$1\r\nm\r\n" * count
    assert node.wire.socket.makefile("rb").read(len(expected)) == expected
    assert node.peak_mib() - before < 80


def test_subscribers_take_turns_with_a_large_message(node: Node) -> None:
    payload = b"p" * 4 * MIB

    def listen(wire: Wire, nth: int) -> bool:
        wire("SUBSCRIBE", "c")
        if nth == 0:
            until("all have subscribed", lambda: node.wire("PUBSUB", "NUMSUB", "c") == [b"c", 100])
            node.wire("PUBLISH", "c", payload)
        return bool(wire.read() == [b"message", b"c", payload])

    assert node.together(100, listen) == [True] * 100
    assert node.peak_mib() < LIMIT_MIB


def test_the_gateway_waits_for_the_same_pool(node: Node) -> None:
    stalled = node.connect()
    stalled.socket.sendall(encode("SET", "k", b"v" * 10 * MIB)[:1_000])
    until("its command is charged", lambda: node.metric("used_bytes") > 10 * MIB)
    body = json.dumps({"namespace": "redis-0", "key": "aw==", "value": "dnZ2" * 100_000}).encode()
    url = f"http://{node.cluster.http_addresses[0]}/lockstep.cache.v1.CacheService/Put"
    urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"})).close()
    assert node.wire("STRLEN", "k") == 300_000
    until("the stalled client has given way", lambda: node.metric("used_bytes") == 0, 10)


def test_publishing_beside_many_patterns_reaches_those_that_match(wires: list[Wire]) -> None:
    """Patterns without a prefix are too many for a worker of the runtime, on the publisher's node and on the other."""
    patterns = [f"app:user:{user}:*" for user in range(20_000)] + [f"*:{user}:mail" for user in range(2_800)]
    wires[1].socket.sendall(encode("PSUBSCRIBE", *patterns))
    assert [wires[1].read()[-1] for _ in patterns][-1] == len(patterns)
    for wire in (wires[0], wires[2]):
        assert wire.pipeline([["PUBLISH", f"app:user:{user}:mail", "m"] for user in (7, 5_000, 20_000)]) == [2, 1, 0]
        assert [wires[1].read()[1] for _ in range(3)] == [b"*:7:mail", b"app:user:7:*", b"app:user:5000:*"]
    wires[1]("QUIT")
    until("the patterns are gone", lambda: wires[0]("PUBSUB", "NUMPAT") == 0)

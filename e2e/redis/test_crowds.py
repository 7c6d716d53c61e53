"""Clients that wait, track or subscribe take only memory that is counted, and their work is linear."""

import contextlib
import select
import threading
from collections.abc import Callable, Iterator
from typing import Any

import grpc
import pytest
from cluster import Cluster, until
from lockstep.connection.wire import QUEUES

from test_buffers import LIMIT_MIB, Node, node, nodes  # noqa: F401
from test_waiters import await_blocked
from wire import Wire, encode

MANY = 10_000


def names(prefix: object, count: int) -> list[str]:
    return [f"{prefix}:{nth:06}" for nth in range(count)]


def test_waiters_of_all_nodes_are_refused_before_they_fill_their_leader(nodes: list[Node]) -> None:  # noqa: F811
    waiting: list[Wire] = []

    def all_wait_or_are_refused() -> bool:
        for wire in [it for it in waiting if select.select([it.socket], [], [], 0)[0]]:
            assert wire.read().startswith("-OOM command not allowed: a node has no memory left for blocked clients")
            waiting.remove(wire)
        return b"blocked_clients:%d\r" % len(waiting) in nodes[0].wire("INFO", "clients")

    for nth in range(210):
        waiting.append(nodes[nth % 3].connect())
        waiting[-1].socket.sendall(encode("BLPOP", *names(nth, 3_000), 0))
        if nth % 6 == 5:
            until("all wait or are refused", all_wait_or_are_refused)
    assert max(it.peak_mib() for it in nodes) < LIMIT_MIB
    assert 50 < len(waiting) < 210
    worker = nodes[1].connect()
    worker.socket.sendall(encode("BLPOP", "jobs", 0))
    await_blocked(nodes[0].wire, len(waiting) + 1)
    assert [nodes[0].wire("RPUSH", "jobs", "job"), worker.read()] == [1, [b"jobs", b"job"]]


@pytest.mark.parametrize("command", ["XREAD", "XREADGROUP", "BLPOP", "BZPOPMIN"])
def test_a_waiter_on_many_keys_does_not_stop_its_database(wires: list[Wire], command: str) -> None:
    keys = names("k", MANY)
    last, entry = keys[-1], [[keys[-1].encode(), [[b"1-1", [b"f", b"v"]]]]]
    wait, write, reply = {
        "XREAD": (["BLOCK", 0, "STREAMS", *keys, *"$" * MANY], ["XADD", last, "1-1", "f", "v"], entry),
        "XREADGROUP": (
            ["GROUP", "g", "c", "BLOCK", 0, "STREAMS", *keys, *">" * MANY],
            ["XADD", last, "1-1", "f", "v"],
            entry,
        ),
        "BLPOP": ([*keys, 0], ["RPUSH", last, "v"], [last.encode(), b"v"]),
        "BZPOPMIN": ([*keys, 0], ["ZADD", last, 1, "v"], [last.encode(), b"v", b"1"]),
    }[command]
    is_stream = command.startswith("X")
    if is_stream:
        wires[0].pipeline([["XGROUP", "CREATE", key, "g", 0, "MKSTREAM"] for key in keys])
    wires[1].socket.sendall(encode(command, *wait))
    await_blocked(wires[0], 1)
    useless = [["XGROUP", "CREATECONSUMER", key, "g", "other"] if is_stream else ["SETNX", key, "v"] for key in keys]
    assert wires[2].pipeline(useless) == [1] * MANY
    assert is_stream or wires[2]("DEL", *keys) == MANY
    assert wires[2](*write) in (1, b"1-1")
    assert wires[1].read() == reply


def test_readers_of_one_stream_are_served_by_their_own_ids(wires: list[Wire], cluster: Cluster) -> None:
    readers = {after: Wire(cluster.redis_addresses[0]) for after in (256, "+", 3, 1)}
    for after, reader in readers.items():
        reader.socket.sendall(encode("XREAD", "BLOCK", 0, "STREAMS", "", "s", 999, after))
    for new, served, left in [(2, ["+", 1], 4), (4, [3], 2), (257, [256], 1)]:
        await_blocked(wires[0], left)
        added = wires[0]("XADD", "s", new, "f", "v")
        assert [readers[after].read() for after in served] == [[[b"s", [[added, [b"f", b"v"]]]]]] * len(served)


def test_clients_that_track_all_keys_share_one_copy_of_their_names(node: Node) -> None:  # noqa: F811
    clients, keys = [node.connect() for _ in range(1_000)], names("k" * 29, 4_000)
    for client in clients:
        assert client.pipeline([["HELLO", 3], ["CLIENT", "TRACKING", "ON", "BCAST"]])[1] == "+OK"
    before = node.peak_mib()
    assert node.wire("MSET", *(word for key in keys for word in (key, "v"))) == "+OK"
    assert node.peak_mib() - before < LIMIT_MIB // 4
    for client in clients[::100]:
        assert client.read() == ("push", b"invalidate", [key.encode() for key in keys])


def wait_on_keys(node: Node, _: contextlib.ExitStack) -> list[Wire]:  # noqa: F811
    wires = [node.connect() for _ in range(150)]
    for nth, wire in enumerate(wires):
        wire.socket.sendall(encode("XREAD", "BLOCK", 0, "STREAMS", *names(nth, 1_000), *[0] * 1_000))
        await_blocked(node.wire, nth + 1)
    return wires


def subscribe(node: Node, _: contextlib.ExitStack) -> list[Wire]:  # noqa: F811
    wires = [node.connect() for _ in range(100)]
    for nth, wire in enumerate(wires):
        wire.socket.sendall(encode("SUBSCRIBE", *names(nth, 1_000)))
        assert [wire.read()[0] for _ in range(1_000)] == [b"subscribe"] * 1_000
    return wires


def track_keys(node: Node, _: contextlib.ExitStack) -> list[Wire]:  # noqa: F811
    wire = node.connect()
    wire.pipeline([["HELLO", 3], ["CLIENT", "TRACKING", "ON"]])
    for nth in range(200):
        assert wire("XREAD", "STREAMS", *names(nth, 1_000), *[0] * 1_000) == "_"
    return [wire]


def connect(node: Node, _: contextlib.ExitStack) -> list[Wire]:  # noqa: F811
    wires = [node.connect() for _ in range(2_000)]
    assert all(wire("GET", "small") == b"1" for wire in wires)
    return wires


def consume(node: Node, stack: contextlib.ExitStack) -> list[Any]:  # noqa: F811
    node.cluster.ctl("queue", "create", "jobs")
    channel = stack.enter_context(grpc.insecure_channel(node.cluster.endpoints[0], [("grpc.enable_http_proxy", 0)]))
    method, left = QUEUES.Consume, threading.Event()
    stack.callback(left.set)
    call = channel.stream_stream(method.path, method.request.SerializeToString, method.response.FromString)

    def requests() -> Iterator[Any]:
        yield method.request(open={"queue": "jobs", "credit": 1})
        left.wait()

    streams = [call(requests()) for _ in range(500)]
    assert all(next(stream).HasField("opened") for stream in streams)
    return streams


@pytest.mark.parametrize("arrive", [wait_on_keys, subscribe, track_keys, connect, consume])
def test_what_a_node_counts_for_clients_is_about_what_they_take(
    node: Node,  # noqa: F811
    arrive: Callable[[Node, contextlib.ExitStack], list[Any]],
) -> None:
    before = node.mib("RssAnon")
    with contextlib.ExitStack() as stack:
        clients = arrive(node, stack)
        print(f"{node.clients_mib():.0f} MiB are counted, and {node.mib('RssAnon') - before} taken")
        until("the estimate covers what they take", lambda: node.mib("RssAnon") - before < 1.25 * node.clients_mib())
        assert node.clients_mib() < 3 * (node.mib("RssAnon") - before)
        del clients

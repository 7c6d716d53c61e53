"""`FLUSHDB` takes many log entries, and still happens at one moment."""

import itertools
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import lockstep
import pytest
from cluster import Cluster, until

from test_runner import leader_of
from wire import Wire, encode

PAGE = 2_000


def fill(wire: Wire, count: int) -> None:
    """A flush deletes `a` first, and `z` last."""
    for first in range(0, count - 2, PAGE):
        keys = range(first, min(first + PAGE, count - 2))
        assert wire("MSET", *(word for key in keys for word in (f"k{key}", 1))) == "+OK"
    assert wire("MSET", "a", 1, "z", 1) == "+OK"


def during_flush(wire: Wire, command: str, *clients: Callable[[int], Any]) -> list[list[Any]]:
    """Each client's results, from before the flush until after it."""
    results: list[list[Any]] = [[client(0)] for client in clients]
    with ThreadPoolExecutor(len(clients) + 1) as threads:
        flush = threads.submit(wire, command)

        def repeat(client: Callable[[int], Any], found: list[Any]) -> None:
            found.extend(client(turn) for turn in itertools.takewhile(lambda _: not flush.done(), itertools.count(1)))
            found.append(client(len(found)))

        list(threads.map(repeat, clients, results))
    assert flush.result() == "+OK"
    return results


@pytest.mark.parametrize("command", ["FLUSHDB", "FLUSHALL"])
def test_a_write_of_two_keys_comes_before_a_flush_or_after_it(wires: list[Wire], command: str) -> None:
    fill(wires[0], 20_000)
    (replies,) = during_flush(wires[0], command, lambda turn: wires[1]("MSET", f"a{turn}", 1, f"z{turn}", 1))
    assert set(replies) == {"+OK"}
    left = [wires[2]("EXISTS", f"a{turn}", f"z{turn}") for turn in range(len(replies))]
    assert left == sorted(left)
    assert set(left) == {0, 2}


def test_no_reader_sees_half_a_flush(cluster: Cluster, wires: list[Wire]) -> None:
    def reader(node: int, *commands: str) -> Callable[[int], Any]:
        wire = Wire(cluster.redis_addresses[node])
        return lambda _: [wire(*command.split()) for command in commands]

    fill(wires[0], 20_000)
    with lockstep.connect(cluster.endpoints) as client:
        cache = client.cache("redis-0")
        *gets, counts, scans = during_flush(
            wires[0],
            "FLUSHDB",
            *(reader(node, "GET a", "GET z") for node in range(3)),
            lambda _: [cache.get("a"), cache.get("z")],
            reader(1, "DBSIZE", "EXISTS a z"),
            reader(2, "KEYS a*", "KEYS z*"),
        )
    for results in [*gets, scans]:
        found = [reply not in (None, "$-1", []) for replies in results for reply in replies]
        assert found == sorted(found, reverse=True)
        assert (found[0], found[-1]) == (True, False)
    assert [set(column) for column in zip(*counts, strict=True)] == [{20_000, 0}, {2, 0}]


def test_the_next_leader_finishes_a_flush_whose_client_is_gone(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    nodes = Cluster(tmp_path, 3, {"SHARDS": "1"}, front_ends=True)
    request.addfinalizer(nodes.stop)
    fill(Wire(nodes.redis_addresses[0]), 100_000)
    home = leader_of(nodes)
    flusher, wire = (Wire(nodes.redis_addresses[(home + it) % 3]) for it in range(2))
    flusher.socket.sendall(encode("FLUSHDB"))
    until("the flush has begun", lambda: b"keys=100000," not in wire("INFO", "keyspace"))
    nodes.kill(home)

    def size() -> list[int] | None:
        reply = Wire(nodes.redis_addresses[(home + 1) % 3])("DBSIZE")
        return [reply] if isinstance(reply, int) else None

    assert until("the database answers", size) == [0]
    assert wire.pipeline([["SET", "z", 2], ["KEYS", "*"]]) == ["+OK", [b"z"]]

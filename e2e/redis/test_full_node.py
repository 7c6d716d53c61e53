"""A node whose memory is full can be emptied, and whatever it still accepts needs little more."""

import itertools
import re
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import lockstep
import pytest
from cluster import Cluster, until

from wire import Wire

MEMORY = 128 << 20
PAGE = 1_000
# For log entries, and the pages that a snapshot keeps: 5 % of a node of 512 MiB.
FLUSH_RESERVE = 25 << 20
TAKE_JOB = """
local job = redis.call('RPOP', KEYS[1])
redis.call('ZADD', KEYS[2], 1, job)
return job
"""


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Cluster]:
    small = Cluster(tmp_path, 1, {"SHARDS": "1", "MEMORY_MIB": str(MEMORY >> 20)}, front_ends=True)
    yield small
    small.stop()


def used(node: Cluster) -> float:
    """The share of its memory that the node uses."""
    with urllib.request.urlopen(f"http://{node.http_addresses[0]}/metrics") as metrics:
        found = re.search(rb"^lockstep_memory_used_bytes (\S+)", metrics.read(), re.MULTILINE)
    assert found
    return float(found[1]) / MEMORY


def names(page: int, length: int = 16) -> list[str]:
    return [f"{nth:0{length}}" for nth in range(page * PAGE, (page + 1) * PAGE)]


def small_keys(page: int) -> tuple[str, ...]:
    return ("MSET", *(word for name in names(page) for word in (name, "12345678")))


def is_refused(reply: Any) -> bool:
    return isinstance(reply, str) and reply.startswith("-OOM")


def fill(wire: Wire, command: Callable[[int], tuple[Any, ...]]) -> int:
    """Send numbered commands until one is refused, and return how many were not."""
    return next(page for page in itertools.count() if is_refused(wire(*command(page))))


def test_a_small_node_starts_without_huge_pages(node: Cluster) -> None:
    found = re.search(r"AnonHugePages: +(\d+) kB", Path(f"/proc/{node.pids[0]}/smaps_rollup").read_text())
    assert found
    # The main thread allocates before it has read the limit.
    assert int(found[1]) << 10 <= MEMORY // 10


def test_flushing_a_full_node_takes_little_memory_and_makes_room(node: Cluster) -> None:
    wire = Wire(node.redis_addresses[0])
    pages = fill(wire, small_keys)
    shares = [used(node)]
    with ThreadPoolExecutor() as threads:
        flush = threads.submit(wire, "FLUSHDB")
        until("the flush has ended", lambda: shares.append(used(node)) or flush.done(), 120)
    assert flush.result() == "+OK"
    assert (max(shares) - shares[0]) * MEMORY < FLUSH_RESERVE
    # Well within the minute for which a deletion is otherwise remembered.
    for page in range(pages, pages + pages // 2):
        until("there is room again", lambda page=page: wire(*small_keys(page)) == "+OK", 20)


def test_deleting_keys_with_long_names_makes_room(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    node = Cluster(tmp_path, 1, {"SHARDS": "4", "MEMORY_MIB": "192"}, front_ends=True)
    request.addfinalizer(node.stop)
    wires, keys = [Wire(node.redis_addresses[0]) for _ in range(16)], names(0, 1_000) + names(1, 1_000)[:500]
    for database, wire in enumerate(wires):
        assert wire("SELECT", database) == "+OK"
        assert wire("MSET", *(word for name in keys for word in (name, ""))) == "+OK"
    fill(wires[0], lambda page: ("RPUSH", "list", *names(page, 200)))
    # Fewer keys than the shards remember for watches.
    assert [wire("DEL", *keys) for wire in wires] == [len(keys)] * len(wires)
    until("there is room again", lambda: not is_refused(wires[0]("RPUSH", "list", "more")), 30)


def test_a_ttl_for_every_key_of_a_full_node_leaves_memory_to_locks(node: Cluster) -> None:
    wire = Wire(node.redis_addresses[0])
    pages = fill(wire, small_keys)
    for page in range(pages):
        if is_refused(wire.pipeline([("EXPIRE", name, 3_600) for name in names(page)])[-1]):
            break
    until("snapshots and trimming have ended", lambda: used(node) < 0.75, 30)
    assert wire("DEL", *names(0)) == PAGE


def test_a_watch_notices_a_deletion_among_many_and_no_earlier_one(node: Cluster) -> None:
    wire, early, late = (Wire(node.redis_addresses[0]) for _ in range(3))
    assert [wire("SET", "other", 1), early("WATCH", "k")] == ["+OK", "+OK"]
    assert [wire("SET", "k", 1), wire("DEL", "k")] == ["+OK", 1]

    def delete_many(first: int) -> None:
        # Several times what a shard remembers, so the writer has to wait until some are forgotten.
        for page in range(first, first + 10):
            assert wire("MSET", *(word for name in names(page, 1_000) for word in (name, ""))) == "+OK"
            assert wire("DEL", *names(page, 1_000)) == PAGE

    delete_many(0)
    assert late("WATCH", "k") == "+OK"
    transaction = [("MULTI",), ("INCR", "other"), ("EXEC",)]
    assert [early.pipeline(transaction)[-1], late.pipeline(transaction)[-1]] == ["*-1", [2]]


def test_workers_drain_a_full_database_with_scripts_and_transactions(node: Cluster) -> None:
    wire = Wire(node.redis_addresses[0])
    fill(wire, lambda page: ("LPUSH", "jobs", *names(page, 200)))
    jobs = [name.encode() for name in names(0, 200)]
    assert wire("EVAL", TAKE_JOB, 2, "jobs", "reserved") == jobs[0]
    assert wire.pipeline([("MULTI",), ("RPOP", "jobs"), ("HSET", "taken", "by", "me"), ("EXEC",)])[-1] == [jobs[1], 1]
    assert wire("LMOVE", "jobs", "active", "RIGHT", "LEFT") == jobs[2]
    assert is_refused(wire("LPUSH", "jobs", "more"))


def test_a_consumer_group_drains_a_full_database(node: Cluster) -> None:
    wire = Wire(node.redis_addresses[0])
    assert wire("XGROUP", "CREATE", "jobs", "workers", 0, "MKSTREAM") == "+OK"
    pages = fill(wire, lambda page: ("XADD", "jobs", page + 1, *names(page, 200)))
    ((_, entries),) = wire("XREADGROUP", "GROUP", "workers", "new", "COUNT", 2, "STREAMS", "jobs", ">")
    assert [entry[0] for entry in entries] == [b"1-0", b"2-0"]
    assert wire("XAUTOCLAIM", "jobs", "workers", "other", 0, 0, "JUSTID") == [b"0-0", [b"1-0", b"2-0"], []]
    assert [wire("XACK", "jobs", "workers", 1, 2), wire("XDEL", "jobs", 1)] == [2, 1]
    assert wire("XTRIM", "jobs", "MAXLEN", 0) == pages - 1
    until("there is room again", lambda: not is_refused(wire("XADD", "jobs", "*", "f", 1)), 60)


def test_short_lived_keys_do_not_fill_a_node(node: Cluster) -> None:
    def write(first: int) -> None:
        wire = Wire(node.redis_addresses[0])
        for page in range(first, 300, 3):
            assert wire.pipeline([("SET", name, 1, "PX", 100) for name in names(page, 100)]) == ["+OK"] * PAGE

    with ThreadPoolExecutor() as threads:
        list(threads.map(write, range(3)))
    wire = Wire(node.redis_addresses[0])
    until("all keys are gone", lambda: wire("DBSIZE") == 0)


def test_an_evicting_database_takes_writes_after_another_has_filled_the_node(node: Cluster) -> None:
    node.ctl("cache", "ns", "create", "redis-0", "--one-shard", "--max-bytes", "1000000000", "--eviction", "lru")
    wire, other = Wire(node.redis_addresses[0]), Wire(node.redis_addresses[0])

    def write(pages: range) -> None:
        for page in pages:
            assert wire.pipeline([("SET", name, 1, "EX", 3_600) for name in names(page, 100)]) == ["+OK"] * PAGE

    write(range(20))
    assert other("SELECT", 1) == "+OK"
    fill(other, lambda page: ("RPUSH", "list", *names(page, 200)))
    with lockstep.connect(node.endpoints) as client:
        cache = client.cache("redis-0")
        for name in names(20)[:300]:
            cache.put(name, b"native")
    write(range(21, 120))
    assert [wire("EXISTS", names(page, 100)[-1]) for page in (0, 119)] == [0, 1]
    # It may take half of what the other has left below the hard limit.
    until("snapshots and trimming have ended", lambda: used(node) < 0.8, 30)


def test_a_full_node_refuses_huge_values_even_in_an_empty_database(node: Cluster) -> None:
    wire, other = (Wire(node.redis_addresses[0]) for _ in range(2))
    assert [other("SELECT", 1), other("SET", "small", 1)] == ["+OK", "+OK"]
    fill(wire, lambda page: ("RPUSH", page, *names(page, 500)))
    # Three copies of 15 MB are over a third of the node's memory.
    refusal = other("SETBIT", "bits", 120_000_000, 1)
    assert is_refused(refusal)
    assert "a write of 15 MiB is too large" in refusal
    until("small writes go on", lambda: other("SET", "small", 2) == "+OK", 20)
    assert [other("EXISTS", "bits"), wire("DEL", 0)] == [0, 1]

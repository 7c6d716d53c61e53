"""More collections than a node's memory holds: hashes stay on disk, and an evicting database evicts."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import Cluster

from wire import Wire


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Cluster]:
    node = Cluster(tmp_path, 1, {"SHARDS": "1", "MEMORY_MIB": "256"}, front_ends=True)
    yield node
    node.stop()


def test_hashes_beyond_the_memory_stay_on_disk(small: Cluster) -> None:
    wire, page, count = Wire(small.redis_addresses[0]), b"x" * 40_000, 7_000
    for start in range(0, count, 10):
        assert wire.pipeline([("HSET", nth, "page", page, "n", 0) for nth in range(start, start + 10)]) == [2] * 10
    for start in range(0, count, 70):
        assert wire.pipeline([("HINCRBY", nth, "n", 1) for nth in range(start, start + 70, 7)]) == [1] * 10
    assert [wire("HGETALL", nth) for nth in (0, count - 7)] == [[b"page", page, b"n", b"1"]] * 2


def test_an_evicting_database_evicts_when_memory_is_short_of_its_limit(small: Cluster) -> None:
    small.ctl("cache", "ns", "create", "redis-0", "--one-shard", "--max-bytes", "1000000000", "--eviction", "lru")
    wire, element, count = Wire(small.redis_addresses[0]), b"x" * 40_000, 7_000
    for start in range(0, count, 5):
        assert wire.pipeline([("RPUSH", nth, element) for nth in range(start, start + 5)]) == [1] * 5
    assert [wire("LLEN", 0), wire("LLEN", count - 1)] == [0, 1]

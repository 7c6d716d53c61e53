"""A leader takes the results of heavy commands from its view, and all other replicas compute them from the log."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster

from wire import Wire

# More than a heavy entry has.
COUNT = 20_000
PAGE = 2_000


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Cluster]:
    alone = Cluster(tmp_path, 1, {"SHARDS": "1"}, front_ends=True)
    yield alone
    alone.stop()


def contents(wire: Wire) -> list[Any]:
    """The elements of all keys, and what the sorted sets' indexes know."""
    reads: list[tuple[Any, ...]] = [("ZRANGE", key, 0, -1, "WITHSCORES") for key in ("board", "sum")]
    reads += [("ZMSCORE", key, *range(0, COUNT, 7)) for key in ("board", "sum")]
    reads += [("SMEMBERS", "union"), ("LRANGE", "list", 0, -1), ("LRANGE", "copy", 0, -1)]
    return [wire(*read) for read in reads]


def test_a_restart_computes_what_heavy_commands_have_left(node: Cluster) -> None:
    wire = Wire(node.redis_addresses[0])
    for first in range(0, COUNT, PAGE):
        page = range(first, first + PAGE)
        assert wire("ZADD", "board", *(word for nth in page for word in (nth // 3, nth))) == PAGE
        assert wire("SADD", "set", *page) == PAGE
        assert wire("RPUSH", "list", *(nth % 4 for nth in page)) == first + PAGE
    for command, reply in [
        (("ZUNIONSTORE", "sum", 2, "board", "set"), COUNT),
        (("ZREMRANGEBYRANK", "board", 1_000, -1_001), COUNT - 2_000),
        (("ZREMRANGEBYSCORE", "sum", 1, 1_000), 3_000),
        (("SUNIONSTORE", "union", "set"), COUNT),
        (("COPY", "list", "copy"), 1),
        (("LREM", "list", -100, 1), 100),
        (("LREM", "copy", 0, 2), COUNT // 4),
    ]:
        assert wire(*command) == reply, command
    popped = wire("SPOP", "union", COUNT - 1_000)
    before = contents(wire)
    assert sorted(map(int, before[4] + popped)) == list(range(COUNT))
    node.kill(0)
    node.restart(0)
    assert contents(Wire(node.redis_addresses[0])) == before

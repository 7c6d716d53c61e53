"""Collections are values like any other: for the native API, limits, eviction, snapshots, backups and encryption."""

import subprocess
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, until

from wire import Wire

SECRET = b"an element that no disk may show"


def fill(wire: Wire, count: int) -> None:
    """One collection of each kind."""
    members = [b"%d %s" % (nth, SECRET) for nth in range(count)]
    pairs = [word for pair in enumerate(members) for word in pair]
    commands = [("HSET", "h", *pairs), ("SADD", "s", *members), ("ZADD", "z", *pairs), ("RPUSH", "l", *members)]
    assert wire.pipeline(commands) == [count] * 4


def contents(wire: Wire) -> list[Any]:
    """What `fill` wrote."""
    reads = [("HGETALL", "h"), ("SMEMBERS", "s"), ("ZRANGE", "z", 0, -1, "WITHSCORES"), ("LRANGE", "l", 0, -1)]
    return [wire(*read) for read in reads]


def test_native_writes_and_expiry_end_a_collection(cluster: Cluster, wires: list[Wire]) -> None:
    fill(wires[0], 3)
    types = [("TYPE", key) for key in "hszl"]
    for wire in wires * 2:
        assert [wire(*command) for command in types] == ["+hash", "+set", "+zset", "+list"]
    with pytest.raises(subprocess.CalledProcessError):
        cluster.ctl("cache", "incr", "redis-0", "s")
    cluster.ctl("cache", "put", "redis-0", "s", "native")
    cluster.ctl("cache", "del", "redis-0", "z")
    assert wires[1]("PEXPIRE", "l", 1) == 1
    until("the list has expired", lambda: wires[2]("DBSIZE") == 2)
    for wire in wires:
        assert wire.pipeline(types) == ["+hash", "+string", "+none", "+none"]
    assert wires[2].pipeline([("RPUSH", "l", "new"), ("TTL", "l")]) == [1, -1]


def test_a_full_namespace_refuses_elements_or_evicts(cluster: Cluster, wires: list[Wire]) -> None:
    wire, element = wires[0], b"x" * 3_000
    cluster.ctl("cache", "ns", "create", "redis-41", "--one-shard", "--max-bytes", "10000")
    cluster.ctl("cache", "ns", "create", "redis-42", "--one-shard", "--max-bytes", "10000", "--eviction", "lru")
    assert wire("SELECT", 41) == "+OK"
    assert [wire("RPUSH", "l", element) for _ in range(3)] == [1, 2, 3]
    assert wire("RPUSH", "l", element).startswith("-OOM")
    assert wire("COPY", "l", "copy").startswith("-OOM")
    assert wire("RPUSH", "l", *[""] * 100).startswith("-OOM"), "empty elements take memory too"
    assert [wire("LPOP", "l"), wire("RPUSH", "l", element)] == [element, 3]
    assert wire("SELECT", 42) == "+OK"
    assert [wire("SADD", nth, element) for nth in range(6)] == [1] * 6
    until("the oldest sets are evicted", lambda: wire("DBSIZE") <= 3)
    assert [wire("SCARD", 0), wire("SCARD", 5)] == [0, 1]
    assert [wire("FLUSHDB"), wire("SELECT", 41), wire("FLUSHDB")] == ["+OK"] * 3


def test_collections_survive_a_backup_and_a_crash_encrypted(
    cluster: Cluster, wires: list[Wire], tmp_path: Path
) -> None:
    fill(wires[0], 6_000)
    long_key = b"k" * 8_000
    assert wires[1]("LPUSH", "l", b"x" * (2 << 20)) == 6_001
    assert wires[1].pipeline([("EXPIRE", "z", 10**11), ("SET", long_key, "long")]) == [1, "+OK"]
    expected = contents(wires[2])
    backup, keys = str(tmp_path / "backup"), str(tmp_path / "keys")
    cluster.ctl("backup", "save", backup)
    cluster.ctl("encryption", "keygen", keys)
    other = Cluster(tmp_path, 1, {"SHARDS": "2", "ENCRYPTION_KEY_FILE": keys}, front_ends=True)
    try:
        other.ctl("backup", "restore", backup)
        assert Wire(other.redis_addresses[0])("RPOP", "l") == expected[3].pop()
        other.kill(0)
        assert not [file for file in (tmp_path / "node-1").rglob("*") if file.is_file() and SECRET in file.read_bytes()]
        other.restart(0)
        wire = Wire(other.redis_addresses[0])
        assert contents(wire) == expected
        assert (wire("TTL", "z") > 10**10, wire("GET", long_key)) == (True, b"long")
    finally:
        other.stop()


def test_copies_that_would_exhaust_the_memory_are_refused(tmp_path: Path) -> None:
    small = Cluster(tmp_path, 1, {"SHARDS": "1", "MEMORY_MIB": "320"}, front_ends=True)
    try:
        wire = Wire(small.redis_addresses[0])
        assert wire("RPUSH", "l", b"x" * (1 << 20)) == 1
        refused = wire.pipeline([("MULTI",), *[("COPY", "l", nth) for nth in range(240)], ("EXEC",)])[-1]
        assert "OOM" in refused
        assert [wire("COPY", "l", "one"), wire("DBSIZE")] == [1, 2]
    finally:
        small.stop()

"""The TTLs of a hash's fields: on every node, without a reader, and through a change of leader and a backup."""

import time
from collections.abc import Callable
from pathlib import Path

from cluster import Cluster, until

from test_listeners import listener, notify  # noqa: F401
from test_scripts import change_leader
from wire import Wire

HOUR = 3_600


def test_a_field_keeps_its_ttl_until_it_is_overwritten(wires: list[Wire]) -> None:
    end = int(time.time()) + HOUR
    assert wires[0]("HSETEX", "h", "EXAT", end, "FIELDS", 4, "n", 1, "kept", 1, "set", 1, "persisted", 1) == 1
    changes = "HINCRBY h n 1|HSETEX h KEEPTTL FIELDS 1 kept 2|HSET h set 2|HGETEX h PERSIST FIELDS 1 persisted|COPY h c"
    assert wires[1].pipeline([it.split() for it in changes.split("|")]) == [2, 1, 0, [b"1"], 1]
    for wire in wires:
        ends = wire("HPEXPIRETIME", "c", "FIELDS", 5, "n", "kept", "set", "persisted", "missing")
        assert ends == [end * 1_000, end * 1_000, -1, -1, -2]


def test_no_node_shows_a_field_that_another_has_missed(wires: list[Wire]) -> None:
    for at, wire in enumerate(wires):
        wire("HSET", "h", "stays", 1)
        assert wire("HSETEX", "h", "PX", 50, "FIELDS", 1, "goes", 1) == 1
        until("it expires", lambda wire=wire: wire("HEXISTS", "h", "goes") == 0)
        assert wires[at - 1].pipeline([("HGETALL", "h"), ("HLEN", "h")]) == [[b"stays", b"1"], 1]


def test_fields_that_nobody_reads_are_deleted_with_their_events(
    cluster: Cluster,
    wires: list[Wire],
    notify: Callable[[str], None],  # noqa: F811
) -> None:
    notify("AK")
    events = listener(cluster.redis_addresses[2], "__keyspace@0__:h")
    wires[0]("HSET", "h", "first", 1, "last", 1)
    for field in ("first", "last"):
        wires[0]("HPEXPIRE", "h", 20, "FIELDS", 1, field)
        expected = [b"hset"] * (field == "first") + [b"hexpire", b"hexpired"]
        assert [events.read()[-1] for _ in expected] == expected
    assert events.read()[-1] == b"del"
    assert [wire("EXISTS", "h") for wire in wires] == [0] * 3


def test_a_new_leader_sweeps_many_hashes_and_a_large_one(cluster: Cluster, wires: list[Wire]) -> None:
    fields = [word for at in range(20_000) for word in (at, "v")]
    commands = [("HSETEX", f"small:{at}", "EX", 3, "FIELDS", 1, "f", "v") for at in range(5_000)]
    commands += [("HSETEX", "large", "EX", 3, "FIELDS", 20_000, *fields), ("HSET", "large", "stays", 1)]
    assert set(wires[0].pipeline(commands)) == {1}
    change_leader(cluster)
    until("only one key is left", lambda: wires[1]("DBSIZE") == 1 and wires[1]("HLEN", "large") == 1)


def test_a_restored_field_has_the_time_that_is_left(tmp_path: Path) -> None:
    ends = []
    for name in ("old", "new"):
        (directory := tmp_path / name).mkdir()
        cluster = Cluster(directory, 1, {"SHARDS": "1"}, front_ends=True)
        try:
            wire = Wire(cluster.redis_addresses[0])
            if name == "old":
                wire.pipeline([("HSET", "h", "a", 1, "b", 2), ("HEXPIRE", "h", HOUR, "FIELDS", 1, "a")])
                cluster.ctl("backup", "save", str(tmp_path / "backup"))
            else:
                cluster.ctl("backup", "restore", str(tmp_path / "backup"))
            ends.append(wire("HEXPIRETIME", "h", "FIELDS", 2, "a", "b"))
        finally:
            cluster.stop()
    assert abs(ends[0][0] - ends[1][0]) <= 2
    assert ends[0][1] == ends[1][1] == -1


def test_a_full_database_takes_ttls(cluster: Cluster, wires: list[Wire]) -> None:
    cluster.ctl("cache", "ns", "create", "redis-43", "--one-shard", "--max-bytes", "2000")
    wire = wires[0]
    assert wire("SELECT", 43) == "+OK"
    added = wire.pipeline([["HSET", "h", at, "x" * 20] for at in range(100)])
    assert str(added[-1]).startswith("-OOM")
    assert wire("HEXPIRE", "h", HOUR, "FIELDS", 2, 0, 1) == [1, 1]

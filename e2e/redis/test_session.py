"""Pipelines, transactions, and what the server says of itself."""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, until

from wire import Wire, encode

MIB = 1 << 20


def transact(wire: Wire, *commands: list[Any]) -> Any:
    return wire.pipeline([["MULTI"], *commands, ["EXEC"]])[-1]


def info(wire: Wire) -> dict[str, str]:
    return dict(line.split(":", 1) for line in wire("INFO").decode().splitlines() if ":" in line)


def log_index(cluster: Cluster) -> int:
    def read() -> int:
        shard = json.loads(cluster.ctl("status", "-o", "json"))["shards"][-1]
        return int(shard["committed_index"])

    return until("the shard reports its log", read)


def test_pipelined_transactions_share_log_entries(cluster: Cluster, wires: list[Wire]) -> None:
    before = log_index(cluster)
    replies = wires[0].pipeline([["MULTI"], ["INCR", "n"], ["EXPIRE", "n", 5_000], ["EXEC"]] * 1_000)
    assert replies == [reply for n in range(1, 1_001) for reply in ["+OK", "+QUEUED", "+QUEUED", [n, 1]]]
    assert log_index(cluster) - before < 200


def test_pipelined_large_values_share_log_entries(cluster: Cluster, wires: list[Wire]) -> None:
    before = log_index(cluster)
    assert wires[0].pipeline([["RPUSH", nth, b"v" * 16_000] for nth in range(500)]) == [1] * 500
    assert log_index(cluster) - before < 200


@pytest.mark.parametrize(
    "excess",
    [["SETRANGE", "big", 17 * MIB, "v"], ["SET", "k" * 70_000, 1], ["EVAL", "while true do end", 0]],
    ids=["value", "key", "script"],
)
def test_a_limit_undoes_its_whole_transaction_and_no_other(wires: list[Wire], excess: list[Any]) -> None:
    good = [["MULTI"], ["INCR", "n"], ["HGETALL", "h"], ["EXEC"]]
    wires[0].pipeline([["HELLO", 3], ["HSET", "h", "f", "*1\r\n"]])
    replies = wires[0].pipeline([*good, ["MULTI"], ["DEL", "n", "h"], excess, ["EXEC"], *good])
    assert [replies[3], replies[7][:2], replies[11]] == [[1, {b"f": b"*1\r\n"}], "-E", [2, {b"f": b"*1\r\n"}]]


def test_a_transaction_may_have_thousands_of_keys(wires: list[Wire]) -> None:
    keys = [f"k{number}" for number in range(5_000)]
    assert transact(wires[0], *(["SET", key, 1, "EX", 5_000] for key in keys)) == ["+OK"] * len(keys)
    assert transact(wires[1], *(["GET", key] for key in keys)) == [b"1"] * len(keys)
    assert transact(wires[2], *(["DEL", key] for key in keys)) == [1] * len(keys)


def test_a_pipeline_may_have_more_replies_than_a_node_buffers(wires: list[Wire]) -> None:
    wires[0]("SETRANGE", "large", MIB - 1, "v")
    replies = wires[0].pipeline([["MGET", "large", "absent"]] * 110)
    assert [len(reply[0]) for reply in replies] == [MIB] * 110


def test_a_transaction_may_select_but_uses_one_database(wires: list[Wire]) -> None:
    wire = wires[0]
    commands: list[Any] = [["SELECT", 21], ["SET", "k", 1], ["CLIENT", "GETNAME"], ["GET", "k"], ["SELECT", 0]]
    assert transact(wire, *commands) == ["+OK", "+OK", "$-1", b"1", "+OK"]
    assert "one database" in transact(wire, ["SET", "k", 2], ["SELECT", 21], ["SET", "k", 2])
    assert wire.pipeline([["GET", "k"], ["WATCH", "k"], ["SET", "k", 3], ["SELECT", 21]])[0] == "$-1"
    assert transact(wire, ["SELECT", 0]) == "*-1"
    assert wire("GET", "k") == b"1"
    commands = [["SADD", "s", 1], ["KEYS", "*"], ["FLUSHDB"], ["DBSIZE"]]
    assert transact(wire, *commands) == [1, [b"k", b"s"], "+OK", 0]


def test_a_database_made_by_hand_takes_large_values_and_shows_in_info(cluster: Cluster, wires: list[Wire]) -> None:
    wire = wires[0]
    cluster.ctl("cache", "ns", "create", "redis-22", "--one-shard", "--max-bytes", "9000000", "--eviction", "lru")
    assert wire("CONFIG", "GET", "*-POLICY", "databases") == [b"maxmemory-policy", b"noeviction", b"databases", b"64"]
    assert wire.pipeline([["SELECT", 22], ["SETRANGE", "k", MIB, "v"], ["RPUSH", "l", 1]]) == ["+OK", MIB + 1, 1]
    until("INFO shows the policy", lambda: info(wire).get("maxmemory_policy") == "allkeys-lru")
    until("INFO counts the keys", lambda: info(wire).get("db22", "").startswith("keys=2,"))
    assert min(int(info(wire)[name]) for name in ["used_memory", "connected_clients"]) > 0
    assert wire.pipeline([["WAIT", 1, 0], ["FLUSHDB"], ["DBSIZE"]]) == [1, "+OK", 0]


def test_clients_are_listed_until_they_leave(cluster: Cluster, wires: list[Wire]) -> None:
    other = Wire(cluster.redis_addresses[0])
    number = other.pipeline([["CLIENT", "SETNAME", "worker"], ["SELECT", 3], ["CLIENT", "ID"]])[-1]
    for wire in wires:
        # A starved node may be left out of one answer.
        line = until("it is listed", lambda wire=wire: wire("CLIENT", "LIST", "ID", number))
        assert {b"id=%d" % number, b"name=worker", b"db=3"} <= set(line.split())
        assert line.count(b"\n") == 1
    other("QUIT")
    until("it is gone", lambda: all(b"name=worker " not in wire("CLIENT", "LIST") for wire in wires))


def test_clients_are_listed_by_type(cluster: Cluster, wires: list[Wire]) -> None:
    other = Wire(cluster.redis_addresses[0])
    mark = b"id=%d " % other("CLIENT", "ID")

    def is_listed(wire: Wire, kind: str) -> bool:
        return mark in wire("CLIENT", "LIST", "TYPE", kind)

    for command, kind, opposite in [("SUBSCRIBE", "pubsub", "normal"), ("UNSUBSCRIBE", "normal", "pubsub")]:
        other(command, "news")
        for wire in wires:
            until(f"it is listed as {kind}", partial(is_listed, wire, kind))
            assert not is_listed(wire, opposite)
    assert wires[0]("CLIENT", "LIST", "TYPE", "replica") == b""
    assert wires[0]("CLIENT", "LIST", "TYPE", "other") == "-ERR Unknown client type 'other'"
    other("QUIT")


def test_a_client_is_listed_with_its_last_command(wires: list[Wire]) -> None:
    client, _ = wires[1].pipeline([["CLIENT", "ID"], ["GET", "k"]])
    assert b" cmd=get " in wires[0]("CLIENT", "LIST", "ID", client)


def test_what_would_be_ignored_or_changed_is_refused_by_name(wires: list[Wire]) -> None:
    assert "class m" in wires[0]("CONFIG", "SET", "notify-keyspace-events", "Em")
    assert "FILTERBY" in wires[0]("COMMAND", "LIST", "FILTERBY", "PATTERN", "x*")
    assert wires[0]("CLIENT", "SETINFO", "LIB-NAME", "a b").startswith("-ERR LIB-NAME cannot contain spaces")


def test_no_touch_is_refused_where_reads_would_still_count(tmp_path: Path) -> None:
    node = Cluster(tmp_path, 1, {"SHARDS": "1"}, front_ends=True)
    try:
        wire = Wire(node.redis_addresses[0])
        assert wire.pipeline([["SET", "k", 1], ["CLIENT", "NO-TOUCH", "ON"]]) == ["+OK", "+OK"]
        node.ctl("cache", "ns", "create", "redis-1", "--one-shard", "--max-bytes=100000", "--eviction=lru")
        assert "does not serve CLIENT NO-TOUCH" in wire("CLIENT", "NO-TOUCH", "ON")
        assert wire("CLIENT", "NO-TOUCH", "OFF") == "+OK"
    finally:
        node.stop()


def test_a_client_gets_only_the_replies_that_it_wants(wires: list[Wire]) -> None:
    commands = (
        "ECHO first; CLIENT REPLY SKIP; INCR n; INCR n; CLIENT REPLY SKIP; BLPOP absent 0.001; ECHO second;"
        "CLIENT REPLY OFF; INCR n; PING; NONSENSE; CLIENT REPLY SKIP; GET n; GET n; UNSUBSCRIBE; PING; CLIENT REPLY ON;"
        "GET n; CLIENT REPLY OFF; PING; RESET; ECHO last"
    )
    expected = [b"first", 2, b"second", [b"unsubscribe", "$-1", 0], "+OK", b"3", "+RESET", b"last"]
    wires[0].socket.sendall(b"".join(encode(*command.split()) for command in commands.split(";")))
    assert [wires[0].read() for _ in expected] == expected


def test_replies_may_be_turned_off_inside_a_transaction_as_redisson_does(wires: list[Wire]) -> None:
    commands = "MULTI; INCR n; INCR n; CLIENT REPLY OFF; EXEC; CLIENT REPLY ON; GET n"
    wires[0].socket.sendall(b"".join(encode(*command.split()) for command in commands.split(";")))
    # As in Redis, the reply to `ON` completes the array.
    expected = ["+OK", *["+QUEUED"] * 3, [1, 2, "+OK"], b"2"]
    assert [wires[0].read() for _ in expected] == expected


def test_the_keyspace_counts_the_keys_with_a_ttl_and_their_mean(wires: list[Wire]) -> None:
    def keyspace() -> tuple[int, int, int]:
        keys, expires, mean = (int(field.split("=")[1]) for field in info(wires[1])["db0"].split(","))
        return keys, expires, round(mean / 3_600_000)

    wire = wires[0]
    wire.pipeline([["SET", "a", 1], ["SET", "b", 1, "EX", 3_600], ["RPUSH", "c", 1], ["EXPIRE", "c", 5 * 3_600]])
    assert keyspace() == (3, 2, 3)
    wire.pipeline([["PERSIST", "b"], ["RENAME", "c", "d"]])
    assert keyspace() == (3, 1, 5)
    wire("PEXPIRE", "d", 1)
    until("the expired key is not counted", lambda: keyspace() == (2, 0, 0))


@pytest.fixture
def unused(tmp_path: Path) -> Iterator[Cluster]:
    """Thousands of deletions by earlier tests may count as a change of any absent key."""
    cluster = Cluster(tmp_path, 3, {"SHARDS": "1"}, front_ends=True)
    yield cluster
    cluster.stop()


def test_a_watch_notices_its_key_come_and_expire_but_no_other(unused: Cluster) -> None:
    watcher, bystander, writer = map(Wire, unused.redis_addresses)
    assert writer("SET", "stays", 1) == watcher("WATCH", "k") == bystander("WATCH", "other") == "+OK"
    assert writer("SET", "k", 1, "PX", 1) == "+OK"
    until("its row is swept", lambda: writer("DBSIZE") == 1)
    assert [transact(watcher, ["PING"]), transact(bystander, ["PING"])] == ["*-1", ["+PONG"]]
    assert watcher("WATCH", "k") == "+OK"
    assert transact(watcher, ["PING"]) == ["+PONG"]


def test_a_key_that_has_expired_before_its_watch_is_not_changed_by_the_sweep(wires: list[Wire]) -> None:
    wire = wires[0]
    for _ in range(5):
        assert wire("SET", "k", 1, "PX", 1) == "+OK"
        until("it has expired", lambda: wire("PTTL", "k") == -2)
        assert wire("WATCH", "k") == "+OK"
        until("its row is swept", lambda: wire("DBSIZE") == 0)
        assert transact(wire, ["PING"]) == ["+PONG"]

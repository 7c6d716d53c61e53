"""Streams where Redis's own tests do not reach: limits, failover, and the bounds that Redis lacks."""

import time
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, until

from test_waiters import await_blocked, start
from wire import Wire

MIB = 1 << 20


def ids(entries: list[Any]) -> list[tuple[int, ...]]:
    return [tuple(map(int, entry[0].split(b"-"))) for entry in entries]


def take(wire: Wire, consumer: str, *options: Any) -> list[Any]:
    reply = wire("XREADGROUP", "GROUP", "g", consumer, *options, "STREAMS", "s", ">")
    return [] if reply == "*-1" else reply[0][1]


def test_a_stream_is_a_key_like_any_other(wires: list[Wire]) -> None:
    first, second, third = wires
    assert first.pipeline([("XADD", "s", "1-1", "f", 1), ("XGROUP", "CREATE", "s", "g", 0)]) == [b"1-1", "+OK"]
    assert len(take(second, "ada")) == 1
    assert third.pipeline([("EXPIRE", "s", 3_600), ("XDEL", "s", "1-1"), ("TYPE", "s")]) == [1, 1, "+stream"]
    assert first.pipeline([("COPY", "s", "copy"), ("RENAME", "s", "moved")]) == [1, "+OK"]
    assert second("XACK", "copy", "g", "1-1") == 1
    assert [third("XPENDING", key, "g")[0] for key in ("copy", "moved")] == [0, 1]
    assert third("TTL", "moved") > 0
    assert "equal or smaller" in first("XADD", "moved", "1-1", "f", 1)
    assert sorted(first("SCAN", 0, "TYPE", "stream")[1]) == [b"copy", b"moved"]
    assert first("COMMAND", "GETKEYS", "XREADGROUP", "GROUP", "streams", "c", "STREAMS", "a", "b", 0, 0) == [b"a", b"b"]
    assert second("PEXPIRE", "moved", 1) == 1
    until("the stream has expired", lambda: third("XLEN", "moved") == third("EXISTS", "moved") == 0)


@pytest.mark.parametrize(
    "steps",
    [
        [("read 2", 2, 8), ("XTRIM s MAXLEN 3", 2, 3), ("read 1", 8, 2), ("read 9", 10, 0)],
        [("read 2", 2, 8), ("XTRIM s MAXLEN 0", 2, 0), ("XADD s 11 f v", 2, 1), ("read 9", 11, 0)],
        [("read 2", 2, 8), ("XDEL s 3", 2, None), ("read 1", None, None), ("read 9", 10, 0)],
        [("read 2", 2, 8), ("XDEL s 3", 2, None), ("XTRIM s MINID 6", 2, 5), ("read 1", 6, 4)],
        [("XGROUP SETID s g 5 ENTRIESREAD 99", 10, 0), ("XGROUP SETID s g 0", None, 10)],
    ],
)
def test_a_group_counts_what_it_has_read_and_lacks_as_in_redis_8(
    wires: list[Wire], steps: list[tuple[str, int | None, int | None]]
) -> None:
    wire = wires[0]
    wire.pipeline([*(("XADD", "s", number, "f", "v") for number in range(1, 11)), ("XGROUP", "CREATE", "s", "g", 0)])
    for command, *expected in steps:
        if command.startswith("read"):
            take(wire, "ada", "COUNT", command.split()[1])
        else:
            wire(*command.split())
        *_, read, _, lag = wire("XINFO", "GROUPS", "s")[0]
        assert [None if it == "$-1" else it for it in (read, lag)] == expected, command


def test_only_reads_are_allowed_in_a_read_only_script(wires: list[Wire]) -> None:
    wires[0].pipeline([("XADD", "s", "1-1", "f", 1), ("XGROUP", "CREATE", "s", "g", 0)])
    script = "return redis.call(unpack(ARGV))"
    for read in ("XLEN s", "XRANGE s - +", "XREAD STREAMS s 0", "XPENDING s g", "XINFO GROUPS s"):
        assert not str(wires[1]("EVAL_RO", script, 1, "s", *read.split())).startswith("-")
    for write in ("XREADGROUP GROUP g c STREAMS s >", "XACK s g 1-1", "XAUTOCLAIM s g c 0 0", "XGROUP DESTROY s g"):
        assert "not allowed" in wires[1]("EVAL_RO", script, 1, "s", *write.split())


def test_an_entry_goes_to_every_reader_and_to_the_longest_waiter_of_each_group(
    cluster: Cluster, wires: list[Wire]
) -> None:
    wire = wires[0]
    wire.pipeline([("XADD", "s", "1-1", "f", 0), *(("XGROUP", "CREATE", "s", group, "$") for group in "gh")])
    reads = ["XREAD BLOCK 0 STREAMS s 2-2", "XREAD BLOCK 0 STREAMS absent s $ $", "XREAD BLOCK 0 STREAMS s 1-1"]
    reads += [f"XREADGROUP GROUP {member} BLOCK 0 STREAMS s >" for member in ("g ada", "g bob", "h eve")]
    waiters = []
    for node, read in enumerate(reads):
        waiters.append(start(cluster, node, *read.split()))
        await_blocked(wire, node + 1)
    ahead, newest, behind, ada, bob, eve = waiters
    # The trim comes too late to take the entry from them.
    assert wire.pipeline([("XADD", "s", "2-2", "f", 1), ("XTRIM", "s", "MAXLEN", 0)]) == [b"2-2", 2]
    assert [it.read() for it in (newest, behind, ada, eve)] == [[[b"s", [[b"2-2", [b"f", b"1"]]]]]] * 4
    await_blocked(wire, 2)
    assert wire("XADD", "s", "3-3", "f", 2) == b"3-3"
    assert [it.read() for it in (ahead, bob)] == [[[b"s", [[b"3-3", [b"f", b"2"]]]]]] * 2
    assert wire("XPENDING", "s", "g")[3] == [[b"ada", b"1"], [b"bob", b"1"]]


def test_a_waiting_read_ends_with_its_timeout_key_or_group(cluster: Cluster, wires: list[Wire]) -> None:
    wire = wires[0]
    assert wire("XREAD", "BLOCK", 1, "STREAMS", "s", "$") == "*-1"
    for ending, error in (("DEL s", "-NOGROUP"), ("XGROUP DESTROY s g", "-NOGROUP"), ("SET s text", "-WRONGTYPE")):
        assert wire("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") == "+OK"
        waiter = start(cluster, 1, "XREADGROUP", "GROUP", "g", "ada", "BLOCK", 0, "STREAMS", "s", ">")
        await_blocked(wire, 1)
        wire(*ending.split())
        assert waiter.read().startswith(error)
        await_blocked(wire, 0)
    assert wire("XREAD", "BLOCK", 0, "STREAMS", "s", "$").startswith("-WRONGTYPE")


def test_a_consumer_that_polls_an_empty_stream_seldom_writes(wires: list[Wire]) -> None:
    wire, polls = wires[0], 100
    assert wire("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") == "+OK"
    seen = set()
    began = time.monotonic()
    for _ in range(polls):
        assert take(wire, "ada") == []
        seen.add(wire("XINFO", "STREAM", "s", "FULL")[-1][0][-1][0][3])
    assert len(seen) <= 2 + (time.monotonic() - began) / 0.1


def test_a_consumer_that_is_removed_while_it_waits_stays_removed(cluster: Cluster, wires: list[Wire]) -> None:
    wire = wires[0]
    assert wire("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") == "+OK"
    waiter = start(cluster, 1, "XREADGROUP", "GROUP", "g", "ada", "BLOCK", 0, "STREAMS", "s", ">")
    await_blocked(wire, 1)
    assert len(wire("XINFO", "CONSUMERS", "s", "g")) == 1
    assert wire.pipeline([("XGROUP", "DELCONSUMER", "s", "g", "ada"), ("XINFO", "CONSUMERS", "s", "g")]) == [0, []]
    assert wire("XADD", "s", 1, "f", 1) == b"1-0"
    assert ids(waiter.read()[0][1]) == [(1, 0)]


def test_an_acked_trim_goes_past_pending_entries_but_not_past_unread_ones(wires: list[Wire]) -> None:
    wire = wires[0]
    wire.pipeline([*(("XADD", "s", number, "f", 1) for number in range(1, 501)), ("XGROUP", "CREATE", "s", "g", 0)])
    assert len(take(wire, "ada", "COUNT", 498)) == 498
    assert wire("XACK", "s", "g", *(number for number in range(1, 499) if number not in {2, 300})) == 496
    assert wire("XTRIM", "s", "MAXLEN", "~", 0, "LIMIT", 200, "ACKED") == 200
    assert wire("XADD", "s", "ACKED", "MAXLEN", "~", 1, 501, "f", 1) == b"501-0"
    assert [it[0] for it in ids(wires[1]("XRANGE", "s", "-", "+"))] == [2, 300, 499, 500, 501]
    assert wire("XINFO", "GROUPS", "s")[0][-3:] == [498, b"lag", 3]


def test_an_approximate_trim_keeps_few_large_entries(wires: list[Wire]) -> None:
    wires[0].pipeline([("XADD", "s", "MAXLEN", "~", 3, "*", "f", "x" * 10_000)] * 20)
    assert wires[0]("XLEN", "s") == 3


def test_a_group_without_a_count_takes_a_backlog_that_no_reply_could_hold(wires: list[Wire]) -> None:
    wire = wires[0]
    assert wire("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") == "+OK"
    for number in range(1, 34):
        assert wire("XADD", "s", number, "f", b"x" * MIB) == b"%d-0" % number
    assert "a reply may have" in wire("XRANGE", "s", "-", "+")
    taken = []
    while entries := take(wire, "ada"):
        taken += ids(entries)
    assert taken == [(number, 0) for number in range(1, 34)]
    assert wire("XPENDING", "s", "g")[0] == 33


def test_a_group_drains_a_database_that_is_at_its_limit(tmp_path: Path) -> None:
    node = Cluster(tmp_path, 1, {"SHARDS": "1"}, front_ends=True)
    try:
        node.ctl("cache", "ns", "create", "redis-0", "--one-shard", "--max-bytes=20000", "--max-value-bytes=100")
        wire = Wire(node.redis_addresses[0])
        assert "max_value_bytes" in wire("XADD", "s", "*", "a", "x" * 60, "b", "x" * 60)
        assert wire("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") == "+OK"
        added = 0
        while not str(reply := wire("XADD", "s", "*", "f", "x" * 50)).startswith("-"):
            added += 1
        assert reply.startswith("-OOM")
        taken = [entry[0] for entry in take(wire, "ada")]
        assert len(taken) == added > 100
        assert wire("XGROUP", "CREATECONSUMER", "s", "g", "bob").startswith("-OOM")
        assert [wire("XACK", "s", "g", *taken), wire("XDEL", "s", *taken)] == [added, added]
        until("there is room again", lambda: isinstance(wire("XADD", "s", "*", "f", 1), bytes))
    finally:
        node.stop()


def test_new_consumers_cannot_grow_a_full_database_without_end(tmp_path: Path) -> None:
    def history(consumer: str | int) -> list[Any]:
        return ["XREADGROUP", "GROUP", "g", consumer, "STREAMS", "s", 0]

    node = Cluster(tmp_path, 1, {"SHARDS": "1"}, front_ends=True)
    try:
        node.ctl("cache", "ns", "create", "redis-0", "--one-shard", "--max-bytes=20000", "--max-value-bytes=1000")
        wire, nothing = Wire(node.redis_addresses[0]), [[b"s", []]]
        assert wire("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") == "+OK"
        assert wire.pipeline([history(number) for number in range(1_023)]) == [nothing] * 1_023
        assert wire(*history("n" * 257)).startswith("-OOM")
        assert wire(*history("last")) == nothing
        assert wire(*history("one more")).startswith("-OOM")
        assert wire(*history(0)) == nothing
    finally:
        node.stop()


def test_ids_and_deliveries_go_on_whichever_node_dies(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3, {"SHARDS": "1"}, front_ends=True)
    try:
        wire = Wire(cluster.redis_addresses[0])
        # As if the first leader's clock had been centuries ahead.
        future = 10**13
        assert wire("XADD", "s", f"{future}-0", "f", 1) == b"%d-0" % future
        assert wire("XGROUP", "CREATE", "s", "g", "$") == "+OK"
        for at in range(3):
            cluster.kill(at)
            wire = Wire(cluster.redis_addresses[(at + 1) % 3])
            until("a leader answers", lambda at=at: Wire(cluster.redis_addresses[(at + 1) % 3])("XLEN", "s") == 1)
            assert wire("XADD", "s", "MAXLEN", 1, "*", "f", at) == b"%d-%d" % (future, at + 1)
            assert ids(take(wire, "ada")) == [(future, at + 1)]
            cluster.start(at)
            cluster.wait_ready()
        assert wire("XPENDING", "s", "g")[0] == 3
    finally:
        cluster.stop()

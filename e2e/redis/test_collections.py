"""What a comparison with Redis cannot show: random choices, scans in pages, and Lockstep's own limits."""

from typing import Any

import pytest

from wire import Wire, Word

MIB = 1 << 20
LONG_KEY = "k" * 8_001
NAMES = [b"name:%d" % number for number in range(1_500)]


def fill(wire: Wire, names: list[bytes]) -> None:
    fields = [word for name in names for word in (name, b"1")]
    commands = [["HSET", "h", *fields], ["SADD", "s", *names], ["ZADD", "z", *reversed(fields)]]
    assert wire.pipeline(commands) == [len(names)] * 3


@pytest.mark.parametrize("key", ["", LONG_KEY], ids=["empty", "long"])
def test_a_name_that_no_key_can_have_is_a_miss(wires: list[Wire], key: str) -> None:
    wires[0].pipeline([["SET", "a", 1], ["SADD", "s", "m"]])
    cases: list[tuple[list[Word], Any]] = [
        (["GET", key], "$-1"),
        (["MGET", "a", key], [b"1", "$-1"]),
        (["TTL", key], -2),
        (["DEL", key], 0),
        (["EXPIRE", key, 9], 0),
        (["HGETALL", key], []),
        (["SREM", key, "m"], 0),
        (["SUNION", key, "s"], [b"m"]),
        (["LPOP", key], "$-1"),
        (["BLPOP", key, 0.001], "*-1"),
        (["RENAME", key, "a"], "-ERR no such key"),
        (["EVAL", "return redis.call('EXISTS', KEYS[1], 'a')", 1, key], 1),
        (["WATCH", key], "+OK"),
    ]
    for wire in wires:
        assert [wire(*command) for command, _ in cases] == [reply for _, reply in cases]


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (["SET", "", 1], "8000 bytes"),
        (["RPOPLPUSH", "l", LONG_KEY], "8000 bytes"),
        (["RENAME", "l", ""], "8000 bytes"),
        (["EXPIRE", "l", 10**13], "a TTL may be"),
        (["SETRANGE", "b", 16 * MIB, "x"], "maximum allowed size"),
        (["SETBIT", "b", 128 * MIB, 1], "maximum allowed size"),
        (["SRANDMEMBER", "s", -(10**12)], "a reply may have"),
        (["SRANDMEMBER", "s", -1_000], "a reply may have"),
        (["SSCAN", "s", 0, "MATCH", "?" * 20_000], "a pattern may have"),
        (["COPY", "l", "m", "DB", 1], "another database"),
        (["OBJECT", "FREQ", "l"], "does not serve"),
    ],
)
def test_a_limit_that_redis_lacks_undoes_everything(wires: list[Wire], command: list[Word], words: str) -> None:
    wire = wires[0]
    wire.pipeline([["SET", "session", "kept"], ["RPUSH", "l", "job"], ["SADD", "s", "m" * 100_000]])
    assert words in wire(*command)
    assert words in wire.pipeline([["MULTI"], ["DEL", "session"], command, ["EXEC"]])[-1]
    script = "redis.call('DEL', 'session') pcall(redis.pcall, unpack(ARGV)) return 'went on'"
    before, error, after = wire.pipeline([["INCR", "n"], ["EVAL", script, 0, *command], ["INCR", "n"]])
    assert (before, error[:4], after) == (1, "-ERR", 2)
    assert wire.pipeline([["GET", "session"], ["LRANGE", "l", 0, -1], ["DBSIZE"]]) == [b"kept", [b"job"], 4]


def test_a_scan_finds_what_stays_while_the_rest_is_removed(wires: list[Wire]) -> None:
    fill(wires[0], NAMES)
    for scan, remove, key, step in [("HSCAN", "HDEL", "h", 2), ("SSCAN", "SREM", "s", 1), ("ZSCAN", "ZREM", "z", 2)]:
        found, cursor, pages = [], 0, 0
        while cursor != b"0":
            cursor, page = wires[pages % 3](scan, key, cursor, "COUNT", 300)
            wires[0](remove, key, *page[:: 2 * step])
            found, pages = found + page[::step], pages + 1
        assert (sorted(found), pages) == (sorted(NAMES), 5)


def test_random_elements_are_distinct_unless_the_count_is_negative(wires: list[Wire]) -> None:
    wire, names = wires[0], NAMES[:10]
    fill(wire, names)
    for command, key in [("HRANDFIELD", "h"), ("SRANDMEMBER", "s"), ("ZRANDMEMBER", "z")]:
        samples = wire.pipeline([[command, key, 7]] * 50)
        assert {len(set(sample)) for sample in samples} == {7}
        assert {name for sample in samples for name in sample} == set(names)
        repeated = wire(command, key, -20_000)
        assert (len(repeated), set(repeated)) == (20_000, set(names))
    assert sorted([wire("SPOP", "s"), *wire("SPOP", "s", 4), *wire("SMEMBERS", "s")]) == names


def test_scripts_list_keys_and_share_cursors_with_clients(wires: list[Wire]) -> None:
    wire, keys = wires[0], NAMES[:400]
    assert wire("RANDOMKEY") == "$-1"
    wire("MSET", *(word for key in keys for word in (key, 1)))
    chosen = set(wire.pipeline([["RANDOMKEY"]] * 30))
    assert len(chosen) > 1
    assert chosen <= set(keys)
    found, cursor, turn = [], 0, 0
    while cursor != b"0":
        scan = ["SCAN"] if turn % 2 else ["EVAL", "return redis.call('SCAN', ARGV[1])", 0]
        cursor, page = wires[turn % 3](*scan, cursor)
        found, turn = found + page, turn + 1
    assert sorted(found) == sorted(keys)
    clear = "redis.call('DEL', unpack(redis.call('KEYS', 'name:??*'))) return redis.call('DBSIZE')"
    assert wire("EVAL", clear, 0) == 10
    replies = wire.pipeline([["MULTI"], ["FLUSHDB"], ["SADD", "s", 1], ["KEYS", "*"], ["RANDOMKEY"], ["EXEC"]])
    assert replies[-1] == ["+OK", 1, [b"s"], b"s"]


def test_a_copy_may_name_its_own_database_in_a_script_and_after_a_queued_select(wires: list[Wire]) -> None:
    wire, script = wires[0], "return redis.call('COPY', 'a', 'b', 'DB', ARGV[1], 'REPLACE')"
    commands = [["MULTI"], ["SELECT", 7], ["SET", "a", 1], ["COPY", "a", "b", "DB", 7], ["EXEC"]]
    assert wire.pipeline(commands)[-1] == ["+OK", "+OK", 1]
    assert wire("EVAL", script, 0, 7) == 1
    for other in (0, 71, -1):
        assert "another database" in wire("EVAL", script, 0, other)
    assert wire("FLUSHDB") == "+OK"


def test_a_copy_may_name_its_own_database_and_counts_its_own_memory(wires: list[Wire]) -> None:
    wire = wires[0]
    wire("HSET", "a", "page", "v" * 100_000)
    assert wire.pipeline([["COPY", "a", "b", "DB", 0], ["HSET", "b", "page", ""]]) == [1, 0]
    assert wire("MEMORY", "USAGE", "a") - wire("MEMORY", "USAGE", "b", "SAMPLES", 0) == 100_000

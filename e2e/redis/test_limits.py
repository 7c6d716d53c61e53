"""Limits of scripts, scans and CPU time that Redis lacks."""

import pytest

from wire import Wire

SCRIPTS = {
    "select": ("redis.pcall('SELECT', 3)", "not allowed"),
    "info": ("redis.pcall('INFO')", "not allowed"),
    "command": ("local s = ('x'):rep(9 * 2^20) redis.pcall('RPUSH', 'l', s, s)", "a command may have"),
    "pattern": ("redis.pcall('PUBSUB', 'CHANNELS', ('?'):rep(3000))", "a pattern may have"),
    "pcall": ("pcall(string.rep, 'x', 1e8)", "bytes of memory"),
    "xpcall": ("xpcall(function() return ('x'):rep(1e8) end, type)", "bytes of memory"),
    "find": ("pcall(string.find, ('x'):rep(2^20), ('x'):rep(2^19))", "too long to search"),
    "source": ("--" + "x" * 140_000, "a script may have"),
}


@pytest.mark.parametrize(("script", "words"), list(SCRIPTS.values()), ids=list(SCRIPTS))
def test_a_script_at_a_limit_undoes_its_transaction(wires: list[Wire], script: str, words: str) -> None:
    replies = wires[0].pipeline([["SET", "a", "kept"], ["MULTI"], ["DEL", "a"], ["EVAL", script, 0], ["EXEC"]])
    assert words in str(replies)
    assert wires[0]("GET", "a") == b"kept"


@pytest.mark.parametrize(("start", "end"), [("[", "]"), ('{"a":', "}")])
def test_json_nests_as_deep_as_in_redis(wires: list[Wire], start: str, end: str) -> None:
    text = start * 1_000 + "1" + end * 1_000
    assert wires[0]("EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", 0, text) == text.encode()


def test_one_command_is_stopped_at_the_cpu_limit(wires: list[Wire]) -> None:
    wires[0]("ZADD", "z", *(word for number in range(512) for word in (1, f"user:{number:05}:x")))
    assert "ms of CPU time" in str(wires[0]("ZINTERCARD", 30_000, *["z"] * 30_000))


@pytest.mark.parametrize("command", ["'SCAN'", "'SSCAN', 's'"])
def test_a_cursor_survives_being_a_lua_number(wires: list[Wire], command: str) -> None:
    wires[0].pipeline([["SADD", "s", *range(2_001)], ["MSET", *range(4_000)]])
    script = f"""local cursor, count = 0, 0
        repeat
            local page = redis.call({command}, tostring(cursor))
            cursor, count = tonumber(page[1]), count + #page[2]
        until cursor == 0
        return count"""
    assert wires[0]("EVAL", script, 0) == 2_001


def test_few_large_fields_are_scanned_in_pages(wires: list[Wire]) -> None:
    fields = [b"%d" % number for number in range(6)]
    wires[0].pipeline([["HSET", "h", field, "x" * 1_000_000] for field in fields])
    cursor, first = wires[0]("HSCAN", "h", 0)
    assert cursor != b"0"
    cursor, second = wires[1]("HSCAN", "h", cursor)
    assert (cursor, sorted((first + second)[::2])) == (b"0", fields)

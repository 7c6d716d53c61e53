"""What outside suites cannot know: several nodes, bounds, the sandbox, and the native API."""

import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster import Cluster, until

from wire import Wire, encode

MIB = 1 << 20


def test_no_node_is_stale_and_keys_are_shared_with_the_native_api(cluster: Cluster, wires: list[Wire]) -> None:
    for number in range(9):
        assert wires[number % 3]("SET", "k", number) == "+OK"
        assert [wire("GET", "k") for wire in wires] == [b"%d" % number] * 3
    assert cluster.ctl("cache", "get", "redis-0", "k").strip() == "8"
    cluster.ctl("cache", "put", "redis-0", "k", "native")
    assert wires[1]("GET", "k") == b"native"
    with urllib.request.urlopen(f"http://{cluster.http_addresses[0]}/metrics") as page:
        assert 'lockstep_redis_commands_total{command="get"}' in page.read().decode()


def test_watch_sees_the_writes_of_other_nodes(wires: list[Wire]) -> None:
    def increment(wire: Wire) -> None:
        done = 0
        while done < 10:
            _, old = wire.pipeline([["WATCH", "n"], ["GET", "n"]])
            new = 1 if old == "$-1" else int(old) + 1
            done += wire.pipeline([["MULTI"], ["SET", "n", new], ["EXEC"]])[-1] == ["+OK"]

    with ThreadPoolExecutor() as pool:
        list(pool.map(increment, wires))
    assert wires[0]("GET", "n") == b"30"


def test_cursors_and_scripts_work_through_any_node(wires: list[Wire]) -> None:
    keys = [b"key:%d" % number for number in range(350)]
    wires[0].pipeline([["SET", key, 1] for key in keys])
    found, cursor, turn = [], 0, 0
    while cursor != b"0":
        cursor, page = wires[turn % 3]("SCAN", cursor)
        found, turn = found + page, turn + 1
    assert (sorted(found), turn) == (sorted(keys), 4)
    sha = wires[0]("SCRIPT", "LOAD", "return 7")
    # A client waits only a second for a starved node.
    until("all nodes have it", lambda: all(wire("SCRIPT", "EXISTS", sha) == [1] for wire in wires))
    assert [wire("EVALSHA", sha, 0) for wire in wires] == [7, 7, 7]
    assert wires[1].pipeline([["SELECT", 1], ["EVALSHA", sha, 0]]) == ["+OK", 7]


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("while true do end", "1000 ms of CPU"),
        ("while true do pcall(function() while true do end end) end", "1000 ms of CPU"),
        ("return string.find(string.rep('a', 5000), string.rep('.-', 30) .. 'b')", "1000 ms of CPU"),
        ("return #string.rep('x', 2^27)", "bytes of memory"),
        ("local t = {} for i = 1, 60 do t = {t, t} end return t", "stopped"),
    ],
)
def test_a_stopped_script_writes_nothing_and_spares_its_neighbors(wires: list[Wire], script: str, words: str) -> None:
    stopped = ["EVAL", f"redis.call('INCRBY', KEYS[1], 100) {script}", 1, "n"]
    before, error, after = wires[0].pipeline([["INCR", "n"], stopped, ["INCR", "n"]])
    assert (before, after) == (1, 2)
    assert words in error


def test_library_calls_that_cannot_be_interrupted_are_refused(wires: list[Wire]) -> None:
    search = "return string.rep('a', 1400000):find(string.rep('a', 700000) .. 'b', 1, true)"
    assert "too long to search" in wires[0]("EVAL", search, 0)
    assert "too many elements" in wires[0]("EVAL", "table.move({}, 1, 3e7, 2)", 0)


def test_a_transaction_without_scripts_has_a_time_limit_too(wires: list[Wire]) -> None:
    costly = [["SETRANGE", "big", 16_000_000, "x"], *[["APPEND", "big", "x"]] * 20_000]
    assert "CPU time" in wires[0].pipeline([["MULTI"], *costly, ["EXEC"]])[-1]
    assert wires[0]("DBSIZE") == 0


def test_large_replies_that_travel_together_all_arrive(cluster: Cluster, wires: list[Wire]) -> None:
    wires[0]("SETRANGE", "big", 15 * MIB, "x")
    for address in cluster.redis_addresses:
        transaction = [["MULTI"], ["INCR", "n"], ["GET", "big"], ["EXEC"]]
        with ThreadPoolExecutor(6) as pool:
            calls = [pool.submit(Wire(address).pipeline, transaction) for _ in range(6)]
        assert [len(call.result()[-1]) for call in calls] == [2] * 6
    assert wires[0]("GET", "n") == b"%d" % (6 * len(wires))


def test_scripts_stay_in_their_sandbox(wires: list[Wire]) -> None:
    wire = wires[0]
    for name in ["io", "require", "loadstring", "getfenv", "setfenv", "debug", "coroutine", "print"]:
        assert f"nonexistent global variable '{name}'" in wire("EVAL", f"return {name}", 0)
    assert wire("EVAL", "return {next(os), next(os, 'clock')}", 0) == [b"clock"]
    changes = ["x = 1", "redis.call = 1", "string.rep = 1", "rawset(_G, 'x', 1)", "getmetatable('').__index = 1"]
    for change in [*changes, "getmetatable(_G).__index = 1", "setmetatable(cjson, {})", "bit.band = 1", "os.clock = 1"]:
        assert "readonly" in wire("EVAL", change, 0), change
    for source in ["return " + "(" * 50_000, "return " + "{" * 50_000, "return 1" + "+1" * 50_000, b"\x06\x03\x00"]:
        assert wire("EVAL", source, 0).startswith("-ERR Error compiling script")
    for recursion in ["local function f() return 1 + f() end f()", "local function f() ('a'):gsub('a', f) end f()"]:
        assert wire("EVAL", recursion, 0).startswith("-ERR")
    assert wire("DBSIZE") == 0


def test_bounds_are_named_and_leave_no_partial_write(wires: list[Wire]) -> None:
    wire, many = wires[0], [f"k{number}" for number in range(5_000)]
    assert "8000 bytes" in wire("MSET", "small", 1, "k" * 8_001, 1)
    assert "a TTL may be" in wire("SET", "k", 1, "EX", 10**13)
    assert "16777216" in wire("HSET", "h", "small", 1, "large", b"v" * (16 * MIB + 1))
    assert "16777216" in wire("MSET", "small", 1, "large", b"v" * (16 * MIB + 1))
    ranges = [["SETRANGE", key, 9 * MIB, "v"] for key in "ab"]
    assert "16777216 bytes" in wire.pipeline([["MULTI"], *ranges, ["EXEC"]])[-1]
    assert wire("GEOADD", "k", 1, 1, "a").startswith("-ERR unknown command 'GEOADD': Lockstep has no geospatial")
    assert wire("DBSIZE") == 0
    wire("MSET", many[0], 1, many[-1], 2)
    assert wire("MGET", *many) == [b"1", *["$-1"] * 4_998, b"2"]
    assert wire("DEL", *many) == 2


def test_a_pipeline_may_be_sent_whole_before_any_reply_is_read(wires: list[Wire]) -> None:
    value = b"v" * 100_000
    assert wires[0].pipeline([["ECHO", value]] * 300) == [value] * 300
    wires[0]("SET", "large", b"v" * MIB)
    assert wires[0].pipeline([["INCR", "n"], *[["GET", "large"]] * 40]) == [1, *[b"v" * MIB] * 40]


def test_a_client_that_never_reads_or_speaks_http_is_closed(wires: list[Wire]) -> None:
    flood = encode("ECHO", b"v" * MIB)
    with pytest.raises(ConnectionError):
        [wires[0].socket.sendall(flood) for _ in range(200)]
    wires[1].socket.sendall(b"POST / HTTP/1.1\r\n\r\nSET k 1\r\n")
    assert ["not HTTP" in wires[1].read(), wires[1].read()] == [True, None]
    wires[2].socket.sendall(b"GET k\r\nINCR n\r\n*2\r\n$4\r\nINCR\r\n$1\r\n")
    wires[2].socket.shutdown(socket.SHUT_WR)
    assert [wires[2].read() for _ in range(3)] == ["$-1", 1, None]


def test_namespaces_that_were_made_natively(cluster: Cluster, wires: list[Wire]) -> None:
    wire = wires[0]
    cluster.ctl("cache", "ns", "create", "redis-5", "--spread")
    replies = wire.pipeline([["SELECT", 5], ["SET", "a", 1], ["SET", "b", 2], ["MGET", "a", "b"], ["GET", "b"]])
    assert [*replies[:3], replies[3][:10], replies[4]] == ["+OK", "+OK", "+OK", "-CROSSSLOT", b"2"]
    cluster.ctl("cache", "ns", "rm", "redis-5")
    assert wire.pipeline([["GET", "b"], ["MSET", "a", 1, "b", 2]]) == ["$-1", "+OK"]


def test_a_full_namespace_refuses_only_what_would_grow_it(cluster: Cluster, wires: list[Wire]) -> None:
    cluster.ctl("cache", "ns", "create", "redis-6", "--one-shard", "--max-bytes", "2000")
    commands = [["SELECT", 6], ["SET", "a", "v" * 900], ["SET", "b", "v" * 5_000], ["STRLEN", "a"], ["DEL", "a"]]
    replies = wires[0].pipeline(commands)
    assert [*replies[:2], replies[2][:4], *replies[3:]] == ["+OK", "+OK", "-OOM", 900, 1]


def test_a_backup_restores_a_database(cluster: Cluster, wires: list[Wire], tmp_path: Path) -> None:
    wires[0].pipeline([["SET", "s", "v", "EX", 5_000], ["HSET", "h", "f", 1]])
    cluster.ctl("backup", "save", str(tmp_path / "backup"))
    other = Cluster(tmp_path, 1, {"SHARDS": "3"}, front_ends=True)
    try:
        other.ctl("backup", "restore", str(tmp_path / "backup"))
        wire = Wire(other.redis_addresses[0])
        assert wire.pipeline([["HGETALL", "h"], ["MGET", "s", "h"]]) == [[b"f", b"1"], [b"v", "$-1"]]
        assert 4_000 < wire("TTL", "s") <= 5_000
    finally:
        other.stop()


def test_values_hashes_and_ttls_survive_a_power_failure(cluster: Cluster, wires: list[Wire]) -> None:
    wires[0].pipeline([["SET", "s", "v", "EX", 5_000], ["HSET", "h", "f", 1], ["INCR", "n"]])
    for node in range(3):
        cluster.kill(node)
    for node in range(3):
        cluster.start(node)
    cluster.wait_ready()
    wire = Wire(cluster.redis_addresses[1])
    until("the cache serves", lambda: wire("GET", "s") == b"v")
    assert wire.pipeline([["HGETALL", "h"], ["INCR", "n"]]) == [[b"f", b"1"], 2]
    assert 4_000 < wire("TTL", "s") <= 5_000
